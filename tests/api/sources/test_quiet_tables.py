"""A Delta source that is only looked after keeps its place."""

import os

import pyarrow
from deltalake import DeltaTable, write_deltalake

from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from tests.tables import expire_history


def test_upkeep_and_expired_history_stop_nothing(lake, tmp_path):
    table = tmp_path / "raw"
    write_deltalake(table, pyarrow.table({"id": [1], "v": ["a"]}))
    topic = lake.create_topic("t", key="id BIGINT", value="v STRING")

    def load():
        (taken,) = append_from(topic, [TableSource(str(table))])
        return taken.records

    assert load() == 1
    rows = lake.spark.read.format("delta").load(str(table))
    rows.write.format("delta").option("dataChange", False).mode("overwrite").save(str(table))
    assert load() == 0
    DeltaTable(table).alter.set_table_description("Raw")
    for commit in (table / "_delta_log").glob("*.json"):
        old = commit.stat().st_mtime - 2 * 86_400
        os.utime(commit, (old, old))
    assert load() == 0
    expire_history(table)
    write_deltalake(table, pyarrow.table({"id": [2], "v": ["b"]}), mode="append")
    assert load() == 1
