"""How often a large merge reads and shuffles the latest table, according to Spark's own metrics."""

from itertools import pairwise

import pytest
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog import Lake
from lakelog.latest import compare, layout
from lakelog.model import limits
from tests.scale.metrics import record_stages
from tests.scale.sizes import lower_limits

pytestmark = pytest.mark.classic("Spark Connect has no stage metrics")
ROWS = 20_000
FILE_ROWS = ROWS // 4
STRIDE = 100
KEYS = {"BIGINT": "id", "STRING": "md5(string(id))"}


def count_passes(stages):
    """Count the records that were read and that were shuffled, in whole multiples of the table."""
    tasks = [task for stage in stages.values() for task in stage]
    read = sum(task.inputMetrics().recordsRead() for task in tasks)
    shuffled = sum(task.shuffleWriteMetrics().recordsWritten() for task in tasks)
    return read // ROWS, shuffled // ROWS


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
        "t", key=f"id {key_type}", value="rev INT", order_by="rev", config={"deletion.vectors": True}
    )

    def merge(stride, rev, end=ROWS):
        topic.append(session.range(0, end, stride, 2).selectExpr(f"{KEYS[key_type]} AS id", f"{rev} AS rev"))
        with record_stages(session.sparkContext) as stages:
            topic.merge()
        return count_passes(stages)

    # To find repeated keys, the hashes of texts are shuffled too. Integers share a few bitmaps.
    _, shuffled = merge(1, rev=1)
    assert shuffled == (0 if key_type == "BIGINT" else 2)
    paths = [path for path in DeltaTable(topic.silver.path).file_uris() if "bucket=0" in path]
    files = sorted([key["id"] for key in parquet.ParquetFile(path).read()["key"].to_pylist()] for path in paths)
    assert len(files) == ROWS // FILE_ROWS
    assert all(low < high for low, high in pairwise(key for file in files for key in file))

    assert merge(STRIDE, rev=2) == (2, 0)
    assert dict(topic.latest().groupBy("rev").count().collect()) == {1: ROWS - ROWS // STRIDE, 2: ROWS // STRIDE}

    if key_type == "BIGINT":
        assert merge(1, rev=3, end=ROWS // STRIDE) == (0, 0), "each scan skips the three files outside the key range"
