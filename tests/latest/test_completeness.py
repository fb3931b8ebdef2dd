"""A merge that has not read every row commits nothing, whatever made Spark leave rows out."""

from pathlib import Path

import pytest

from lakelog import Damaged, Lake
from lakelog.api.binding.access import get_context
from lakelog.latest.merge import MergeOptions, StaleMerge, commit_merge, plan_merge
from lakelog.storage import tables
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.operation_conf import RESULT_CONF
from lakelog.storage.statement import override_conf
from tests.administrator import list_data_files, take_away
from tests.table_sizes import set_table_size

SKIP_MISSING = {"spark.sql.files.ignoreMissingFiles": "true"}


def write(topic, *keys):
    topic.append([{"key": key, "value": "v"} for key in keys])


def plan(topic):
    return plan_merge(get_context(topic).log, MergeOptions(), now=get_context(topic).clock(), known=None)


@pytest.mark.long
@pytest.mark.parametrize("reader", ["spark", pytest.param("", id="delta-rs")])
def test_skipped_files_stop_the_merge(lake, monkeypatch, reader):
    topic = lake.create_topic("t", key="INT", value="STRING", settings={"deletion.vectors": True})
    write(topic, 1, 2, 3)
    topic.merge()
    (stored,) = list_data_files(lake.spark, topic.silver, "bucket=0")
    write(topic, 3)
    with monkeypatch.context() as patch:
        set_table_size(patch, "small")
        version = topic.merge().version
    assert list(Path(topic.silver.path).glob("**/deletion_vector_*"))
    merged = list_data_files(lake.spark, topic.bronze, "segment=0")
    write(topic, 1, 4)
    (unmerged,) = list_data_files(lake.spark, topic.bronze, "segment=0") - merged
    write(topic, 5)
    monkeypatch.setenv(READER_VARIABLE, reader)
    # It stands for a cause that lakelog does not know, and so does not override.
    monkeypatch.delitem(RESULT_CONF, *SKIP_MISSING)

    with override_conf(lake.spark, SKIP_MISSING):
        with take_away(stored), pytest.raises(Damaged, match="only 2 of 3 files"):
            plan(topic)
        with take_away(unmerged), pytest.raises(Damaged, match="2 records of partition 0 could not be read"):
            plan(topic)
        planned = plan(topic)
        with take_away(stored), pytest.raises(Damaged, match="only a part of 3 stored rows"):
            commit_merge(get_context(topic).log, planned)

    assert topic.merge().version == version + 1
    assert sorted(row["key"] for row in topic.latest().collect()) == [1, 2, 3, 4, 5]


@pytest.mark.long
def test_rows_that_another_commit_removed_are_no_damage(lake):
    topic = lake.create_topic("t", key="INT", value="STRING")
    topic.append([{"key": 1, "value": "v"}, {"key": 2, "tombstone": True}])
    topic.merge()
    write(topic, 3)
    planned = plan(topic)
    tables.merge(lake.spark.range(2, 3), topic.silver, on="t.key = s.id", clauses="WHEN MATCHED THEN DELETE")

    with pytest.raises(StaleMerge):
        commit_merge(get_context(topic).log, planned)
    assert topic.merge().inserted == 1


@pytest.mark.long
def test_records_that_lakelog_removed_are_no_damage(lake):
    topic = lake.create_topic("t", key="INT", value="STRING", settings={"deletion.vectors": True})
    writer = Lake(lake.root, clock=lake.clock).topic("t")
    write(writer, 1, 2)
    topic.snapshot("first")
    write(writer, 1, 3)
    wrong = writer.append([{"key": 4, "value": "v"}])
    write(writer, 5)
    topic.revert(wrong)
    topic.restore("first", log="keep")
    assert topic.merge().records == 3
    write(writer, 2, 6)
    topic.erase(2)
    topic.merge()
    assert sorted(row["key"] for row in topic.latest().collect()) == [1, 3, 5, 6]
