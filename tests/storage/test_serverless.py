"""The main operations on a session with serverless restrictions."""

from __future__ import annotations

import gc
import os
import re
import shutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog import Damaged, Lake, NotReady, Refused
from lakelog.api.binding.access import get_context
from lakelog.log import guard
from lakelog.metadata.tail import read_log_end
from lakelog.model.names import TableRef
from lakelog.snapshots import time_travel
from lakelog.sources.append import append_from
from lakelog.sources.configured import TableSource
from lakelog.sources.kafka import reader as kafka
from lakelog.storage import commits, frames, history, scratch, tables
from lakelog.storage.statement import override_conf
from tests.cluster.main_path import check_main_path
from tests.conftest import CONNECT
from tests.serverless import simulate_serverless
from tests.sources.table.bronze import deny_commit_files

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@pytest.mark.long
def test_main_operations_work_on_serverless(spark: SparkSession, tmp_path: Path) -> None:
    with simulate_serverless(spark) as session:
        with pytest.raises(Exception, match="CONFIG_NOT_AVAILABLE"):
            session.conf.set("spark.databricks.delta.commitInfo.userMetadata", "x")
        with pytest.raises(Exception, match="NOT_SUPPORTED_WITH_SERVERLESS"):
            session.range(1).cache()

        check_main_path(Lake(session, str(tmp_path / "lake")), tmp_path)


@pytest.mark.long
def test_checkpoints_fall_back_to_the_scratch_space(spark, tmp_path, clock):
    folder, inbox = tmp_path / "scratch", tmp_path / "inbox"
    inbox.mkdir()
    (inbox / "a.txt").write_text("a")
    rows = spark.sql("SELECT uuid() AS a, NULL AS a, DATE '0001-01-01' AS `b.c`, map('k', array(1)) AS d")
    with simulate_serverless(spark):
        scratch.current.set(scratch.ScratchSpace("spark_catalog.default", "", clock))
        with pytest.raises(NotReady, match="set scratch.directory"):
            frames.checkpoint_lazily(rows)
        scratch.current.set(scratch.ScratchSpace("spark_catalog.default", str(folder), clock))
        assert kafka._report_end_offsets(spark.readStream.text(str(inbox))) == {"logOffset": 0}
        assert list(folder.iterdir()) == []
        derived = frames.checkpoint_lazily(rows).limit(1)
        gc.collect()
        assert derived.dtypes == rows.dtypes and derived.collect()[0][1:] == rows.collect()[0][1:]
        del derived
        gc.collect()
        assert len(list(folder.iterdir())) == (0 if CONNECT else 1)
        # Spark reads the largest file first.
        uneven = frames.checkpoint_lazily(spark.range(0, 300, 1, 3).filter("id % 50 = 0 OR id > 200"))
        numbered = uneven.selectExpr("monotonically_increasing_id()", "id").collect()
        assert [row["id"] for row in sorted(numbered)] == [0, 50, 100, 150, *range(200, 300)]
        assert frames.checkpoint_lazily(spark.range(0)).count() == 0


@pytest.mark.long
def test_commits_are_found_without_a_unique_tag(spark, tmp_path, monkeypatch):
    """Covers auto compaction, a predicate that the history has shortened, and an untagged RESTORE."""
    table = TableRef(path=str(tmp_path / "t"))
    spark.range(1).write.format("delta").save(table.path)

    def insert(key):
        rows, metadata = spark.range(key, key + 1), '{"lakelog": "merge"}'
        return tables.merge(
            rows, table, on="t.id = s.id", clauses="WHEN NOT MATCHED THEN INSERT *", user_metadata=metadata
        )

    prefix = "spark.databricks.delta.autoCompact"
    with override_conf(spark, {f"{prefix}.enabled": "true", f"{prefix}.minNumFiles": "1"}):
        assert (insert(1), tables.read_latest_version(spark, table)) == (1, 2)
    monkeypatch.setattr(tables, "build_tag_predicate", lambda *args: commits.build_tag_predicate(*args)[:-21] + "...')")
    with simulate_serverless(spark):
        assert insert(2) == 3
        assert commits.get_commit_tag(tables.read_history(spark, table, 1)[0]).startswith('{"commit"')
        assert history.restore(spark, table, 0) == 4


@pytest.mark.long
def test_idle_table_source_and_stale_guard(lake, spark, tmp_path, monkeypatch):
    deny_commit_files(monkeypatch)
    topic, table = lake.create_topic("t", key="STRING", value="STRING"), tmp_path / "raw"
    for key in "ab":
        spark.sql(f"SELECT '{key}' AS key, 'v' AS value").write.format("delta").mode("append").save(str(table))
    for checksum in table.rglob("*.crc"):
        checksum.unlink()
    # Delta caches by path, so each state is a copy. In the first, the old file appears to be new.
    sources = []
    for name in ("ambiguous", "idle"):
        first = shutil.copytree(table, tmp_path / name) / "_delta_log" / f"{0:020}.json"
        if name == "idle":
            first.write_text(re.sub(r'"modificationTime":\d+', '"modificationTime":1000', first.read_text()))
        os.utime(first, (2, 2))
        sources.append(TableSource(str(tmp_path / name), starting_version=1))
    stale = read_log_end(get_context(topic).log)
    with override_conf(spark, {"spark.databricks.delta.optimizeWrite.enabled": "true"}), simulate_serverless(spark):
        with pytest.raises(Refused, match="expired"):
            append_from(get_context(topic), sources[:1])
        append_from(get_context(topic), sources[1:])
        rows = tables.read(spark, topic.bronze).filter("key IS NOT NULL")
        assert [row["key"] for row in rows.collect()] == ["b"]
        assert guard.insert(get_context(topic).log, rows, stale.tails, None, now=0, count=1, user_metadata="{}") is None
    assert tables.read_latest_version(spark, topic.bronze) == 1


@pytest.mark.long
def test_a_snapshot_is_scanned_without_the_noop_format(lake, spark):
    topic = lake.create_topic("t", key="id INT", value="tags MAP<STRING, INT>")
    topic.append([{"id": 1, "tags": {"a": 1}}])
    topic.merge()
    topic.snapshot("kept")
    entry = time_travel.find_snapshot(get_context(topic).log, "kept")
    with simulate_serverless(spark):
        time_travel.require_readable(get_context(topic).log, entry)
        for file in Path(topic.silver.path).glob("bucket=0/*.parquet"):
            # The footer stays intact.
            file.write_bytes(b"PAR1" + bytes(20) + file.read_bytes()[24:])
        with pytest.raises(Damaged, match="kept"):
            time_travel.require_readable(get_context(topic).log, entry)
