"""DataFrame helpers use their own session, not the active one, and keep checkpoints out of the heap."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from lakelog.errors import InvalidConfig
from lakelog.storage import frames
from tests.conftest import CONNECT
from tests.sessions import create_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def test_checkpoint_belongs_to_its_own_session(spark: SparkSession) -> None:
    active, other = type(spark).getActiveSession(), create_session(spark)
    assert active is not other
    rows = frames.checkpoint_lazily(other.range(3))
    assert rows.sparkSession is other
    assert [row.id for row in rows.unionAll(other.range(1)).orderBy("id").collect()] == [0, 0, 1, 2]
    assert type(spark).getActiveSession() is active


@pytest.mark.classic("reads the blocks in the JVM")
def test_checkpoint_takes_no_heap(spark: SparkSession) -> None:
    rows = frames.checkpoint_lazily(spark.range(1000))
    assert rows.count() == 1000
    level = rows._jdf.queryExecution().logical().rdd().getStorageLevel()
    assert (level.useMemory(), level.useDisk()) == (False, True)


def test_type_is_parsed_without_an_active_session(spark: SparkSession) -> None:
    active: Any = type(spark)._active_session if CONNECT else None  # type: ignore[attr-defined]
    try:
        if CONNECT:
            active.session = None
        assert (
            frames.parse_type(spark, "order_id BIGINT, region STRING", what="key").simpleString()
            == "struct<order_id:bigint,region:string>"
        )
        for wrong in ("STRINGS", "DECIMAL(99,1)", "a", ""):
            with pytest.raises(InvalidConfig, match="is not a valid type"):
                frames.parse_type(spark, wrong, what="key")
        assert frames.checkpoint_lazily(spark.range(2)).count() == 2
    finally:
        if CONNECT:
            active.session = spark
