import uuid

import pytest

from lakelog import Lake


@pytest.fixture
def catalog(spark, clock):
    """A lake in a new catalog schema."""
    schema = f"backfill_{uuid.uuid4().hex[:8]}"
    spark.sql(f"CREATE SCHEMA {schema}")
    yield Lake(spark, schema, clock=clock)
    spark.sql(f"DROP SCHEMA {schema} CASCADE")
