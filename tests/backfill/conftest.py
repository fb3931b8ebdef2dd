import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema


@pytest.fixture
def catalog(spark, clock):
    """A lake in a new catalog schema."""
    with create_schema(spark) as schema:
        yield Lake(spark, schema, clock=clock)
