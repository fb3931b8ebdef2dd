"""An idle run reads a published table in a catalog, because others can change it between runs."""

from __future__ import annotations

import uuid

import pytest

from tests.job.lazy_runs import run_lazily


@pytest.mark.long
def test_an_idle_run_creates_a_dropped_table_again(lake, spark):
    table = f"default.published_{uuid.uuid4().hex}"
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"publish.table": table})
    topic.append([{"key": "a", "value": "1"}])
    try:
        assert [run_lazily(lake)[0] for _ in range(2)] == [["merge", "publish"], []]
        spark.sql(f"DROP TABLE {table}")
        assert run_lazily(lake)[0] == ["publish"]
        assert [tuple(row) for row in spark.table(table).collect()] == [("a", "1")]
    finally:
        spark.sql(f"DROP TABLE IF EXISTS {table}")
