import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to


@pytest.fixture
def catalog(spark, clock):
    """A lake in a new catalog schema."""
    with create_schema(spark) as schema:
        yield Lake(spark, schema, clock=clock)


@pytest.fixture
def connected(spark, clock):
    """A lake in a new catalog schema, over Spark Connect."""
    with create_schema(spark) as schema, connect_to(spark) as client:
        yield Lake(client, schema, clock=clock)
