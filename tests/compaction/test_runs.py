"""What daily runs remove from the log, and when."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import unquote, urlparse

import pytest
from pyarrow import parquet

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.compaction import clean, expiry
from lakelog.metadata import segments
from lakelog.metadata.log_rows import open_log
from lakelog.model import limits
from lakelog.storage.local_tables import READER_VARIABLE
from tests.compaction.topics import DAY
from tests.job.catalogs import act_as_another_process, create_schema
from tests.job.runs import run
from tests.scale.metrics import record_stages
from tests.scale.test_large_batches import record_broadcasts

pytestmark = pytest.mark.long
CONFIG = {"compaction.strategy": "timestamp", "max.compaction.lag.ms": 30 * DAY}


def run_clean(lake):
    """Run the topic in a new process, and return its clean's reason for the first partition."""
    with act_as_another_process():
        report = run(lake, "t")
    assert report.error is None
    return report.step("clean").report["partitions"][0]["reason"]


def read_offsets(topic):
    return sorted(topic.read().toArrow()["offset"].to_pylist())


@pytest.mark.required
def test_runs_wait_for_the_lag_and_keep_the_files_of_a_first_load(lake, clock, monkeypatch):
    monkeypatch.setattr(limits, "SINGLE_TASK_MAX_BYTES", 0)
    topic = lake.create_topic("t", key="INT", value="INT", settings={**CONFIG, "maintenance.interval.ms": 0})
    native = Lake(lake.root, clock=clock).topic("t")
    native.append([{"key": key, "value": key} for key in range(100)])
    untouched = set(open_log(get_context(topic).log).files())
    native.append([{"key": key, "value": key} for key in range(100, 140)])
    native.append([{"key": 120, "value": 0}, {"key": 139, "value": None}])

    for days in (8, 22):
        clock.tick(days * DAY)
        assert (run_clean(lake), read_offsets(native)) == ("postponed", list(range(142)))
    clock.tick(1)
    kept = [offset for offset in range(142) if offset not in (120, 139)]
    assert (run_clean(lake), read_offsets(native)) == ("max-compaction-lag", kept)
    clock.tick(DAY)
    assert (run_clean(lake), read_offsets(native)) == ("nothing-dirty", kept[:-1])

    assert untouched <= set(open_log(get_context(topic).log).files())
    status = native.status()
    assert (status.records, status.live, status.tombstones) == (139, 139, 0)
    assert native.ends() == {0: 142}


def test_an_explicit_clean_does_not_wait(lake, clock):
    topic = lake.create_topic("t", key="INT", value="INT", settings={**CONFIG, "maintenance.interval.ms": 0})
    topic.append([{"key": key % 9, "value": key} for key in range(10)])
    clock.tick(8 * DAY)
    assert run_clean(lake) == "postponed"
    assert topic.clean().records == 1


def test_daily_runs_in_a_catalog_read_no_data_file_until_a_clean(spark, clock, monkeypatch):
    """Each run merges and maintains, and the next one is a new process."""
    monkeypatch.setenv(READER_VARIABLE, "spark")
    with create_schema(spark) as schema:
        lake = Lake(spark, schema, clock=clock)
        topic = lake.create_topic("t", key="INT", value="INT", settings={**CONFIG, "delete.retention.ms": 3 * DAY})
        topic.append([{"key": key, "value": key or None} for key in range(10)])
        run_clean(lake)
        with monkeypatch.context() as patch:
            patch.setattr(expiry, "_find_next_expiry", lambda *args: pytest.fail("searched the latest table"))
            with monkeypatch.context() as inner:
                inner.setattr(segments, "_read_appended_segments", lambda *args: pytest.fail("searched the log"))
                for _ in range(2):
                    clock.tick(8 * DAY)
                    assert run_clean(lake) == "postponed"
            topic.append([{"key": 10, "value": 10}])
            assert run_clean(lake) == "postponed"

        # Another writer's clean sets a horizon, which the runs must not miss.
        assert topic.clean().stamped == 1
        clock.tick(3 * DAY)
        run_clean(lake)
        assert read_offsets(topic) == list(range(1, 11))


def test_only_files_with_a_batch_row_are_opened_for_the_status(lake, spark, clock):
    topic = lake.create_topic("t", key="INT", value="INT", settings=CONFIG)
    topic.append(spark.range(1000).selectExpr("int(id) AS key", "0 AS value"))
    topic.merge()
    # Split the segment into files as a large load has them.
    folder = Path(lake.root, "t", "bronze")
    rows = spark.read.format("delta").load(str(folder)).filter("segment = 0").coalesce(1).sortWithinPartitions("offset")
    options = {"dataChange": "false", "maxRecordsPerFile": 100, "replaceWhere": "segment = 0"}
    rows.write.format("delta").mode("overwrite").options(**options).save(str(folder))
    topic.append([{"key": 0, "value": 1}])
    files = [
        Path(unquote(urlparse(uri).path)) for uri in open_log(get_context(topic).log).files() if "segment=0" in uri
    ]
    without_batch_row = [file for file in files if parquet.ParquetFile(file).read()["control"].null_count == 100]
    assert len(without_batch_row) >= 9
    for file in without_batch_row:
        file.unlink()

    status = Lake(lake.root, clock=clock).topic("t").status()
    assert (status.records, status.live) == (1001, 1000)


@pytest.mark.classic("reads task metrics in the JVM")
@pytest.mark.parametrize("limit", [limits.BROADCAST_MAX_ROWS, 0], ids=["broadcast", "shuffled"])
def test_a_clean_of_many_commits_scans_the_latest_table_once(lake, spark, monkeypatch, limit):
    keys = 20_000
    topic = lake.create_topic("t", key="INT", value="INT", settings={"segment.bytes": 14})
    for first in range(0, keys, keys // 4):
        topic.append(spark.range(first, first + keys // 4).selectExpr("int(id) AS key", "0 AS value"))
    topic.append([{"key": key, "value": 1} for key in range(0, keys, 1000)])
    topic.merge()
    monkeypatch.setattr(clean, "MAX_COMMIT_SEGMENTS", 1)
    monkeypatch.setattr(limits, "BROADCAST_MAX_ROWS", limit)

    with record_stages(spark.sparkContext) as stages, record_broadcasts(spark) as broadcasts:
        assert topic.clean().records == 20

    # Each commit also broadcasts the one row of its guard.
    assert max(broadcasts) == (keys // 64 + 1 if limit else 1)
    read = sum(task.inputMetrics().recordsRead() for tasks in stages.values() for task in tasks)
    assert read < 3.5 * keys, "the latest table once, and the log to count and to rewrite"
    assert read_offsets(topic) == [offset for offset in range(keys + 20) if offset >= keys or offset % 1000]
