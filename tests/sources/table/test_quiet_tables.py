"""A Delta source that is only looked after keeps its place."""

import os

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from tests.quality.folders import make_metric_rule, write
from tests.tables import expire_history


def age_commits(table):
    """Make a table's commits old enough to be recorded as read, even if they have no records."""
    for commit in (table / "_delta_log").glob("*.json"):
        old = commit.stat().st_mtime - 2 * 86_400
        os.utime(commit, (old, old))


def test_commits_without_records_do_not_stop_a_topic_with_a_history(lake, tmp_path):
    table = tmp_path / "events"
    topic = lake.create_topic("t", key="id BIGINT", value="rev BIGINT", order_by="rev", settings={"history.keep": True})

    def insert(rev):
        write_deltalake(table, pyarrow.table({"id": [1], "rev": [rev]}), mode="append")

    def load():
        (taken,) = append_from(get_context(topic), [TableSource(str(table), removed_rows="ignore")])
        return taken.records

    insert(1)
    assert load() == 1
    DeltaTable(table).delete()
    insert(2)
    assert load() == 1
    DeltaTable(table).delete()
    age_commits(table)
    assert load() == 0
    records = topic.read().toArrow().to_pylist()
    assert sorted(record["value"]["rev"] for record in records) == [1, 2]
    assert all([header["key"] for header in record["headers"]] == ["lakelog.change.time"] for record in records)


@pytest.mark.long
@pytest.mark.parametrize("feed", ["false", "true"])
def test_upkeep_and_expired_history_stop_nothing(lake, tmp_path, feed):
    table = tmp_path / "raw"
    write_deltalake(table, pyarrow.table({"id": [1], "v": ["a"]}), configuration={"delta.enableChangeDataFeed": feed})
    suites = write(tmp_path / "suites", "t", append=[make_metric_rule("not_empty", "records", min_value=1)])
    topic = lake.create_topic("t", key="id BIGINT", value="v STRING", settings={"quality.suites": suites})

    def load():
        (taken,) = append_from(get_context(topic), [TableSource(str(table))])
        return taken.records

    assert load() == 1
    rows = lake.spark.read.format("delta").load(str(table))
    rows.write.format("delta").option("dataChange", False).mode("overwrite").save(str(table))
    assert load() == 0
    DeltaTable(table).alter.set_table_description("Raw")
    age_commits(table)
    assert load() == 0
    expire_history(table)
    write_deltalake(table, pyarrow.table({"id": [2], "v": ["b"]}), mode="append")
    assert load() == 1
