"""How often a large merge or publish reads and shuffles its table, according to Spark's own metrics."""

from itertools import pairwise

import pytest
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog import Lake
from lakelog.latest import compare, layout
from lakelog.model import limits
from lakelog.model.config import ALL_VECTORS
from lakelog.publishing import changes
from tests.scale.metrics import record_stages
from tests.scale.sizes import lower_limits

pytestmark = pytest.mark.classic("Spark Connect has no stage metrics")
ROWS = 20_000
FILE_ROWS = ROWS // 4
STRIDE = 100
KEYS = {"BIGINT": "id", "STRING": "md5(string(id))"}


def list_keys_by_file(topic):
    paths = [path for path in DeltaTable(topic.silver.path).file_uris() if "bucket=0" in path]
    return sorted([key["id"] for key in parquet.ParquetFile(path).read()["key"].to_pylist()] for path in paths)


def count_shuffled(stages):
    return sum(task.shuffleWriteMetrics().recordsWritten() for stage in stages.values() for task in stage)


def count_passes(stages):
    """Count the records that were read and that were shuffled, in whole multiples of the table."""
    tasks = [task for stage in stages.values() for task in stage]
    read = sum(task.inputMetrics().recordsRead() for task in tasks)
    return read // ROWS, count_shuffled(stages) // ROWS


@pytest.mark.long
@pytest.mark.parametrize("key_type", ["BIGINT", "STRING"])
def test_a_merge_reads_the_table_twice_and_only_unsorted_input_is_shuffled(spark, tmp_path, monkeypatch, key_type):
    session = spark.newSession()
    session.conf.set("spark.sql.autoBroadcastJoinThreshold", "-1")
    session.conf.set("spark.sql.sources.partitionOverwriteMode", "dynamic")
    session.conf.set("spark.sql.files.minPartitionNum", "8")
    lower_limits(monkeypatch, BROADCAST_MAX_ROWS=ROWS // 10, BROADCAST_MAX_BYTES=limits.BROADCAST_MAX_BYTES)
    monkeypatch.setattr(compare, "MAX_LISTED_OFFSETS", 0)
    monkeypatch.setattr(layout, "compute_file_rows", lambda *_, **__: FILE_ROWS)
    topic = Lake(session, str(tmp_path)).create_topic(
        "t", key=f"id {key_type}", value="rev INT", order_by="rev", settings={"deletion.vectors": True}
    )

    def merge(stride, rev, end=ROWS):
        topic.append(session.range(0, end, stride, 2).selectExpr(f"{KEYS[key_type]} AS id", f"{rev} AS rev"))
        with record_stages(session.sparkContext) as stages:
            topic.merge()
        return count_passes(stages)

    # To find repeated keys, the hashes of texts are shuffled too. Integers share a few bitmaps.
    _, shuffled = merge(1, rev=1)
    assert shuffled == (0 if key_type == "BIGINT" else 2)
    files = list_keys_by_file(topic)
    assert len(files) == ROWS // FILE_ROWS
    assert all(low < high for low, high in pairwise(key for file in files for key in file))

    assert merge(STRIDE, rev=2) == (2, 0)
    assert dict(topic.latest().groupBy("rev").count().collect()) == {1: ROWS - ROWS // STRIDE, 2: ROWS // STRIDE}

    if key_type == "BIGINT":
        assert merge(1, rev=3, end=ROWS // STRIDE) == (0, 0), "each scan skips the three files outside the key range"


@pytest.mark.long
def test_sorted_input_is_not_shuffled_if_its_first_and_last_file_fit_into_one_task(spark, tmp_path, monkeypatch):
    session = spark.newSession()
    session.conf.set("spark.sql.files.openCostInBytes", "1")
    lower_limits(monkeypatch)
    monkeypatch.setattr(layout, "compute_file_rows", lambda *_, **__: FILE_ROWS)
    topic = Lake(session, str(tmp_path)).create_topic("t", key="id BIGINT", value="note STRING")
    for start, end in pairwise([0, ROWS // 10, ROWS - ROWS // 10, ROWS]):
        topic.append(session.range(start, end, 1, 1).selectExpr("id", "md5(string(id)) AS note"))
    tasks = topic.read().selectExpr("spark_partition_id()").filter(f"offset IN (0, {ROWS - 1})")
    assert tasks.distinct().count() == 1

    with record_stages(session.sparkContext) as stages:
        topic.merge()
    assert count_shuffled(stages) < ROWS // 10
    assert [key for file in list_keys_by_file(topic) for key in file] == list(range(ROWS))


@pytest.mark.long
@pytest.mark.parametrize("key_type", ["BIGINT", "STRING"])
def test_a_publish_with_deletion_vectors_shuffles_little_more_than_its_changes(spark, tmp_path, monkeypatch, key_type):
    session = spark.newSession()
    session.conf.set("spark.sql.autoBroadcastJoinThreshold", "-1")
    lower_limits(monkeypatch, BROADCAST_MAX_ROWS=ROWS // 10, BROADCAST_MAX_BYTES=limits.BROADCAST_MAX_BYTES)
    monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", 0)
    topic = Lake(session, str(tmp_path)).create_topic(
        "t", key=f"id {key_type}", value="rev INT", order_by="rev", settings={**ALL_VECTORS, "publish.table": True}
    )
    key = f"{KEYS[key_type]} AS id"
    topic.append(session.range(ROWS).selectExpr(key, "1 AS rev"))
    topic.merge()
    topic.publish()
    is_delete = f"id < {ROWS} AND id % {2 * STRIDE} = 0 AS _tombstone"
    topic.append(session.range(0, ROWS + 10 * STRIDE, STRIDE).selectExpr(key, "2 AS rev", is_delete))
    changed = topic.merge().records

    with record_stages(session.sparkContext) as stages:
        published = topic.publish()
    # Delta shuffles the matches, the changes and the stored rows that pass the filter.
    assert count_shuffled(stages) < 5 * changed < ROWS // 10
    feed = session.read.format("delta").options(readChangeFeed=True, startingVersion=published.version)
    kinds = dict(feed.load(published.table).groupBy("_change_type").count().collect())
    assert kinds == {"insert": 10, "delete": 100, "update_preimage": 100, "update_postimage": 100}
    rows = session.read.format("delta").load(published.table).select("id", "rev")
    assert sorted(rows.collect()) == sorted(topic.latest().select("id", "rev").collect())
