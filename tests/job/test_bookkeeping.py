"""Run records, tokens and Delta logs do not pile up, and nothing that is still needed is dropped."""

import logging
import os
import time
from dataclasses import replace
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Conflict, Lake
from lakelog.api.binding.access import get_context
from lakelog.maintenance import small_files
from lakelog.run.leases import lease, runs_table
from lakelog.run.run import build_unstarted
from lakelog.sources.configured import DirectorySource
from lakelog.storage.deltars import writing
from tests.interleaving import run_before_first_call
from tests.job.lazy_runs import deliver, run_lazily
from tests.quality.test_quarantine import create_gated_topic, make_record
from tests.sources.inputs import DAY


def record_run(lake, topic, run_id):
    held = lease.acquire(get_context(lake), topic, run_id)
    result = replace(build_unstarted(lake.root, topic, Conflict("x"), lake.clock(), run_id), lease=held.number)
    assert runs_table.record(lake.root, [result], get_context(lake).session) is True
    lease.compact_if_due(get_context(lake))
    return held


def check_expiry(lake, clock, count):
    record_run(lake, "rare", "rare")
    for number in range(count):
        clock.tick(10 * DAY)
        record_run(lake, "often", str(number))
    table = DeltaTable(f"{lake.root}/_lakelog/runs")
    rows = table.to_pyarrow_dataset().to_table().to_pylist()
    assert len(table.file_uris()) <= 2
    assert {row["run_id"] for row in rows if row["verb"] == "run"} == {"rare", *map(str, range(count - 4, count))}
    assert {row["run_id"] for row in rows if row["verb"] == "lease"} == {"rare", str(count - 1)}
    held = record_run(lake, "rare", "again")
    assert (held.number, held.report["run"]) == (2, "rare")


def test_run_records_expire(stored, clock, monkeypatch):
    monkeypatch.setattr(runs_table, "COMPACTION_INTERVAL", 3)
    check_expiry(stored, clock, 7)


def test_large_files_of_leases_expire_before_the_reports(stored, clock, monkeypatch):
    record_run(stored, "often", "first")
    table = DeltaTable(f"{stored.root}/_lakelog/runs")
    monkeypatch.setattr(runs_table, "SMALL_FILE_BYTES", 0)
    monkeypatch.setattr(runs_table, "COMPACTION_INTERVAL", -1)
    clock.tick(2 * DAY)
    record_run(stored, "often", "second")
    table.update_incremental()
    rows = {(row["verb"], row["run_id"]) for row in table.to_pyarrow_dataset().to_table().to_pylist()}
    assert rows == {("run", "first"), ("run", "second"), ("lease", "second")}


@pytest.mark.long
def test_run_records_expire_on_spark(lake, clock, monkeypatch):
    monkeypatch.setenv("LAKELOG_METADATA_READER", "spark")
    monkeypatch.setattr(runs_table, "COMPACTION_INTERVAL", 2)
    lake.create_topic("t")
    check_expiry(lake, clock, 5)


def test_leases_of_several_topics_take_one_commit(stored):
    busy, table = lease.acquire(get_context(stored), "b", "other"), f"{stored.root}/_lakelog/runs"
    before = DeltaTable(table).version()
    leases = lease.acquire_free(get_context(stored), {"a": "1", "b": "2", "c": "3"})
    assert (leases["a"].run, leases["b"], leases["c"].run) == ("1", busy, "3")
    assert DeltaTable(table).version() == before + 1


def list_versions(topic):
    return sorted(int(file.stem) for file in Path(topic.bronze.path, "_delta_log").glob("[0-9]*.json"))


def append(topic, count):
    for number in range(count):
        topic.append([{"key": {"id": number}, "value": {"status": "new"}}])


@pytest.mark.parametrize(("retention", "is_cleaned"), [(None, True), ("30 days", True), ("100 days", False)])
def test_native_writer_cleans_the_delta_log(stored, monkeypatch, retention, is_cleaned):
    monkeypatch.setattr(writing, "CHECKPOINT_INTERVAL", 4)
    topic = stored.topic("orders")
    if retention:
        DeltaTable(topic.bronze.path).alter.set_table_properties({"delta.logRetentionDuration": retention})
    append(topic, 6)
    old, long_ago = list_versions(topic), time.time() - 90 * 86_400
    for file in Path(topic.bronze.path, "_delta_log").iterdir():
        os.utime(file, (long_ago, long_ago))
    append(topic, 4)
    first = old[-1] // 4 * 4 if is_cleaned else 0
    assert list_versions(topic) == list(range(first, old[-1] + 5))
    assert min(file.name.lstrip(".") for file in Path(topic.bronze.path, "_delta_log").iterdir()) >= f"{first:020}"
    assert DeltaTable(topic.bronze.path, version=old[-1]).version() == old[-1]
    assert sum(Lake(stored.root).topic("orders").ends().values()) == 18


def test_no_checkpoint_that_would_forget_removed_files(stored, monkeypatch, caplog):
    monkeypatch.setattr(writing, "CHECKPOINT_INTERVAL", 1)
    topic, name = stored.topic("orders"), "delta.deletedFileRetentionDuration"
    for retention, has_checkpoint in (("30 days", False), ("interval 30 days", True)):
        DeltaTable(topic.bronze.path).alter.set_table_properties({name: retention})
        caplog.clear()
        with caplog.at_level(logging.WARNING):
            append(topic, 1)
        checkpoint = Path(topic.bronze.path, "_delta_log", f"{list_versions(topic)[-1]:020}.checkpoint.parquet")
        assert (checkpoint.exists(), "'interval 30 days'" in caplog.text) == (has_checkpoint, not has_checkpoint)


@pytest.mark.long
def test_compaction_keeps_tokens_ledger_and_restore(lake, clock, tmp_path):
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"min.cleanable.dirty.ratio": 0.5})
    source = DirectorySource(str(tmp_path / "in"))
    native = Lake(lake.root, clock=clock).topic("t")
    deliver(tmp_path / "in", "1.ndjson", "a")
    run_lazily(lake, source)
    native.append([{"key": "early", "value": "x"}], token="early")
    topic.snapshot("before")
    for number in range(60):
        native.append([{"key": "late", "value": "x"}], token=str(number))
    deliver(tmp_path / "in", "2.ndjson", "b")
    assert run_lazily(lake, source) == (["append", "merge", "maintain"], True)
    assert sum("partition=-1" in uri for uri in DeltaTable(topic.bronze.path).file_uris()) <= 17
    assert run_lazily(lake, source) == ([], False)
    for writer in (topic, Lake(lake.root, clock=clock).topic("t")):
        assert writer.append([{"key": "late", "value": "x"}], token="7").offsets == {0: (9, 10)}
    topic.resume(accept=topic.restore("before").accept)
    assert [topic.append([{"key": "late", "value": "x"}], token=name).repeated for name in ("early", "7")] == [
        True,
        False,
    ]
    # The restore has closed the segment, so a clean is due too.
    assert run_lazily(lake, source)[0] == ["append", "merge", "clean"]
    assert [row["key"] for row in topic.read().orderBy("offset").collect()] == ["a", "early", "late", "b"]
    assert topic.verify().problems == []


@pytest.mark.long
def test_small_files_of_the_quarantine_are_combined(lake, tmp_path, monkeypatch):
    topic = create_gated_topic(lake, tmp_path)
    for key in "ab":
        topic.append([make_record(key, -1)])
    monkeypatch.setattr(small_files, "MIN_SMALL_FILES", 2)
    assert (
        small_files.combine_small_files(get_context(topic).log, get_context(topic).prepare_write())["quarantine"][1]
        == 1
    )
    assert topic.quarantined().count() == 2


@pytest.mark.long
def test_a_lease_through_spark_is_conditional_and_all_or_nothing(lake, monkeypatch):
    monkeypatch.setenv("LAKELOG_METADATA_READER", "spark")
    get_context(lake).table.create()
    run_before_first_call(monkeypatch, lease, "_try_insert", lambda: lease.acquire(get_context(lake), "b", "rival"))

    leases = lease.acquire_free(get_context(lake), {"a": "1", "b": "2"})

    assert {topic: held.run for topic, held in leases.items()} == {"a": "1", "b": "rival"}
    table = DeltaTable(f"{lake.root}/_lakelog/runs")
    assert sorted(table.to_pyarrow_dataset().to_table()["run_id"].to_pylist()) == ["1", "rival"]
    # Delta checks a commit against concurrent ones only if it has read the table.
    assert [commit["isBlindAppend"] for commit in table.history(2)] == [False, False]
