"""Erase a key from the log, latest table, quarantine, snapshots and verdicts, and check the receipt."""

from __future__ import annotations

import datetime
import json
import shutil
from pathlib import Path

import pyarrow.parquet
import pytest
from pyspark.sql.types import StringType

from lakelog import Lake, Topic
from lakelog.erasure import erase, redaction
from lakelog.errors import GateFailed, InvalidRequest, OffsetOutOfRange, Refused
from lakelog.latest.erasure import erased
from lakelog.model.names import TableRef
from lakelog.storage import tables
from tests.compaction.topics import DAY, append, read_people
from tests.conftest import Clock
from tests.job.catalogs import create_schema
from tests.job.kills import Killed, die_after
from tests.job.runs import run
from tests.platforms.connect_server import connect_to
from tests.quality.folders import rows, stock, write
from tests.snapshots.topics import copy_backdated
from tests.tables import read_versions


@pytest.mark.long
def test_erased_records_never_come_back(lake: Lake, clock: Clock, tmp_path: Path) -> None:
    topic = lake.create_topic("people", key="STRING", value="mail STRING", partitions=2)
    append(topic, ann="a1", bob="b1", eve="e1")
    first, early = topic.merge().version, topic.position()
    topic.export(tmp_path / "export")
    shutil.copytree(tmp_path / "export", tmp_path / "moved")
    topic.snapshot("before", keep="90 days")
    append(topic, ann="a2", kim="k1")
    topic.merge()
    append(topic, ann="a3", bob="b2")
    assert topic.read(since=early).records.count() == 4

    ends, version = topic.ends(), topic.status().bronze_version
    planned = topic.erase("ann", dry_run=True)
    assert planned.removed == {"log": 3, "silver": 1, "quarantine": 0, "verdicts": 0, "runs": 0, "exports": 1}
    assert (planned.snapshots, planned.was_live, planned.erased_at) == (["before"], True, None)
    assert (topic.status().bronze_version, read_people(topic)["ann"]) == (version, "a2"), "a dry run changes nothing"

    result = topic.erase("ann")
    assert (result.removed, result.snapshots, result.complete) == (planned.removed, ["before"], False)
    assert {holder.where.split(" of ")[0] for holder in result.held} == {"old files", "commit files"}, (
        "the key is the minimum of a silver file"
    )
    assert "ann" in read_commit_files(topic, "silver") and "ann" not in read_commit_files(topic, "bronze")
    assert all(holder.files and holder.until is not None for holder in result.held)
    assert "ann" not in str(result)
    assert read_people(topic) == {"bob": "b1", "eve": "e1", "kim": "k1"}
    assert read_people(topic, at="before") == {"bob": "b1", "eve": "e1"}, "the snapshot is copied without the key"
    assert topic.describe_snapshot("before").form == "table"
    assert topic.ends() == ends
    topic.merge()
    assert read_people(topic) == {"bob": "b2", "eve": "e1", "kim": "k1"}
    assert topic.verify().problems == []
    with pytest.raises(OffsetOutOfRange):
        topic.read(since=early)

    again = topic.erase("ann")
    assert set(again.removed.values()) == {0}
    assert not again.complete, "the old files still exist"
    append(topic, ann="new")
    topic.merge()
    assert read_people(topic)["ann"] == "new", "new records of the key are accepted"

    topic.restore(first)
    assert read_people(topic) == {"bob": "b1", "eve": "e1"}, "a restore does not bring the key back"
    assert topic.verify().problems == []
    copy = lake.import_topic(tmp_path / "moved", name="copy")
    assert read_people(copy) == {"bob": "b1", "eve": "e1"}, "nor does an untracked copy of an export"
    assert copy.verify().problems == []

    aside = topic.erase("kim")
    assert aside.removed == {"log": 0, "silver": 0, "quarantine": 1, "verdicts": 0, "runs": 0, "exports": 0}, (
        "the restore quarantined it"
    )
    assert topic.quarantined().filter("key = 'kim'").isEmpty()
    assert "kim" not in read_commit_files(topic, "quarantine"), "the quarantine has no key statistics"
    nobody = topic.erase("nobody")
    assert (set(nobody.removed.values()), nobody.complete) == ({0}, True)
    assert len(erased.read_erasures(topic.spark, topic.root, topic.uuid)) == 3
    with pytest.raises(InvalidRequest):
        topic.erase(None)


def read_commit_files(topic: Topic, table: str) -> str:
    return "".join(
        file.read_text(encoding="utf-8") for file in Path(topic.root, topic.name, table, "_delta_log").glob("*.json")
    )


@pytest.mark.long
def test_erase_redacts_verdicts_and_run_reports(lake: Lake, clock: Clock, tmp_path: Path) -> None:
    """The key is removed from key lists. Observed values and error messages are removed entirely."""
    suites = write(
        tmp_path / "suites",
        "people",
        append=[stock("expect_groups_to_be_unique", columns=["key"])],
        merge=[stock("expect_column_values_to_not_be_null", column="mail"), rows("mail_there", "mail IS NOT NULL")],
    )
    topic = lake.create_topic("people", key="STRING", value="mail STRING", settings={"quality.suites": suites})
    topic.append([{"key": "bob", "value": {"mail": "b1"}}])
    topic.merge()
    with pytest.raises(GateFailed):
        topic.append([{"key": "ann@example.org", "value": {"mail": mail}} for mail in ("a1", "a2")])
    topic.append([{"key": "ann@example.org", "value": {"mail": None}}])
    clock.tick(1)
    assert run(lake, "people").exit_code == GateFailed.exit_code
    runs = TableRef.of(lake.root, "_lakelog", "runs")

    def texts() -> str:
        reports = [row["report"] for row in tables.read(lake.spark, runs).collect()]
        return "".join([*reports, *(verdict.to_json() for verdict in topic.verdicts())])

    assert texts().count("ann@example.org") >= 3
    planned = topic.erase("ann@example.org", dry_run=True)
    assert (planned.removed["log"], planned.removed["runs"]) == (1, 1) and planned.removed["verdicts"] >= 2
    result = topic.erase("ann@example.org")
    assert result.removed == planned.removed
    assert "ann@example.org" not in texts()
    assert "ann@example.org" not in "".join(
        file.read_text(encoding="utf-8")
        for file in Path(lake.root, "_lakelog", "verdicts", "_delta_log").glob("*.json")
    )
    assert {holder.where for holder in result.held} >= {
        "old files of the lake's verdicts",
        "old files of the lake's runs",
    }
    failed = next(verdict for verdict in topic.verdicts() if verdict.door == "merge" and not verdict.ok)
    assert any(finding.failing == 1 and not finding.observed for finding in failed.findings), "counts are kept"
    again = topic.erase("ann@example.org")
    assert set(again.removed.values()) == {0}
    assert {holder.where for holder in again.held} >= {
        "old files of the lake's verdicts",
        "old files of the lake's runs",
    }, "the old files still exist"


def test_redaction_keeps_counts_and_retryable_errors() -> None:
    finding = {
        "type": "expect_groups_to_be_unique",
        "observed": '1 groups have several rows: {"key":"ann"}',
        "keys": ["ann", "bob"],
    }
    counted = {
        "type": "expect_rows_to_satisfy",
        "observed": "1 of 3 break it: 66.6667% satisfy it, 90.0000% must",
        "keys": [],
    }
    error = {"error": "GATE_FAILED", "message": "people: … Keys: ann.", "retry": False, "keys": ["ann"], "run": "r1"}
    reported = {"steps": [{"report": {"findings": [finding, counted]}}], "error": error, "counts": {"merged": 3}}
    left = json.loads(redaction.redact_report(json.dumps(reported), lambda text: text == "ann") or "")
    assert left["steps"][0]["report"]["findings"] == [{**finding, "observed": "", "keys": ["bob"]}, counted]
    assert left["error"] == {**error, "message": redaction.REMOVED, "keys": []}
    assert left["counts"] == reported["counts"]
    warned = {"warnings": ["'ann '"], "batches": [{"warnings": {"'ann '": 1, "rule": 2}, "failed_rules": ["rule"]}]}
    quiet = redaction.redact_report(json.dumps(warned), lambda text: False)
    assert "ann" not in quiet and '"rule": 2' in quiet and redaction.redact_report(quiet, lambda text: False) is None
    conflict = {"error": {"error": "CONFLICT", "message": "people: commit conflict.", "retry": True}}
    assert redaction.redact_report(json.dumps(conflict), lambda text: True) is None
    assert redaction.redact_report(json.dumps(left), lambda text: text == "ann") is None, "redaction is idempotent"


@pytest.mark.long
def test_receipt_lists_unreadable_file(lake: Lake) -> None:
    """A failed merge can leave a partial file, which may contain any key."""
    topic = lake.create_topic("people", key="STRING", value="mail STRING")
    append(topic, ann="a1", bob="b1")
    topic.merge()
    Path(topic.silver.path or "", "bucket=0", "part-00000-cut-off.c000.zstd.parquet").write_bytes(b"PAR1")
    clean = topic.erase("nobody")
    assert [(holder.where.split(":")[0], holder.files) for holder in clean.held] == [
        (f"old files of {topic.silver}", 1)
    ]
    result = topic.erase("ann")
    assert [
        (holder.where.split(":")[0], holder.files)
        for holder in result.held
        if holder.where.startswith("old files of " + str(topic.silver))
    ] == [(f"old files of {topic.silver}", 2)]
    assert read_people(topic) == {"bob": "b1"}


@pytest.mark.long
def test_erase_distinguishes_microseconds(lake: Lake) -> None:
    topic = lake.create_topic("t", key="at TIMESTAMP, by STRING", value="n INT", settings={"deletion.vectors": True})
    moment = datetime.datetime(2026, 5, 6, 10, 0, 0, 1, tzinfo=datetime.UTC)
    first_key, other, nobody = (
        {"at": at, "by": by} for at, by in ((moment, None), (moment.replace(microsecond=2), None), (moment, "x"))
    )
    topic.append([{"key": key, "value": {"n": n}} for n, key in enumerate((first_key, other, nobody))])
    version = topic.merge().version
    result = topic.erase(first_key)
    assert (result.removed["log"], result.removed["silver"]) == (1, 1)
    assert sorted(row["n"] for row in topic.latest().collect()) == [1, 2]
    assert topic.verify().problems == []
    assert topic.snapshot("old", at=version, keep="9 days").created
    assert sorted(row["n"] for row in topic.latest("old").collect()) == [1, 2], (
        "a later snapshot of an old version excludes the key"
    )


@pytest.mark.long
def test_erase_matches_negative_zero_and_quoted_fields(lake: Lake) -> None:
    """0.0 and -0.0 are the same key, also in a STRUCT. Digests of keys without floats are unchanged."""
    topic = lake.create_topic("t", key="`order-id` STRING, `größe` DOUBLE", value="n INT")
    keys = [{"order-id": "a", "größe": size} for size in (-0.0, 0.0, 1.5)]
    topic.append([{"key": key, "value": {"n": n}, "partition": 0} for n, key in enumerate(keys)])
    topic.merge()
    result = topic.erase(keys[1])
    assert (result.removed["log"], result.removed["silver"]) == (2, 1)
    assert [row["n"] for row in topic.latest().collect()] == [2]
    assert not result.complete and {holder.files for holder in result.held if "bronze" in holder.where} == {1}
    assert erased.build_key_digest_sql("u", StringType()).startswith(
        "sha2(concat('u ', to_json(struct(key AS key), map("
    )


@pytest.mark.soak
def test_erase_requires_rebuild_after_rule_change(lake: Lake) -> None:
    """A rebuild needs the complete log, so it must come before the erasure."""
    topic = lake.create_topic("people", key="STRING", value="mail STRING")
    append(topic, ann="a1", bob="b1")
    topic.merge()
    topic.configure({"compaction.strategy": "timestamp"})
    before = read_versions(lake.root, "people")
    with pytest.raises(
        Refused, match=r"rule offset, but the topic now uses timestamp.* merge\(rebuild=True\)"
    ) as raised:
        topic.erase("bob")
    assert (raised.value.name, read_versions(lake.root, "people")) == ("RULE_CHANGED", before)
    topic.merge(rebuild=True)
    topic.erase("bob")
    assert read_people(topic) == {"ann": "a1"}


@pytest.mark.long
def test_bootstrap_requires_merge_after_erase(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("people", key="STRING", value="mail STRING")
    append(topic, ann="a1", bob="b1")
    topic.merge()
    append(topic, ann="a2", bob="b2")
    topic.erase("ann")
    for begin in (topic.bootstrap, lambda: topic.export(tmp_path / "out")):
        with pytest.raises(OffsetOutOfRange, match=r"\bMerge, "):
            begin()
    topic.merge()
    assert {row["key"]: row["mail"] for row in topic.bootstrap().latest.collect()} == {"bob": "b2"}
    assert topic.export(tmp_path / "out").rows == 1


def check_bootstrap_from_before_an_erasure(lake, erase_key=Topic.erase):
    topic = lake.create_topic("people", key="STRING", value="mail STRING")
    append(topic, ann="a1", bob="b1")
    version = topic.merge().version
    erase_key(topic, "ann")
    start = topic.bootstrap(version)
    assert [[row["key"] for row in frame.collect()] for frame in (start.rows, start.latest)] == [["bob"], ["bob"]]

    append(topic, ann="a2")
    topic.merge()
    assert {row["key"]: row["mail"] for row in topic.bootstrap().latest.collect()} == {"ann": "a2", "bob": "b1"}


def test_new_consumer_gets_no_erased_key(lake, monkeypatch):
    """The erasure is killed before it deletes from the log, so the next write has to finish it."""

    def erase_with_a_kill(topic, key):
        with monkeypatch.context() as patch, pytest.raises(Killed):
            patch.setattr(erase, "_erase_from_log", die_after(erase._erase_from_log, 0))
            topic.erase(key)
        lake.topic(topic.name).merge()
        assert [row["key"] for row in topic.read().collect()] == ["bob"]

    check_bootstrap_from_before_an_erasure(lake, erase_with_a_kill)


@pytest.mark.long
@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_new_consumer_gets_no_erased_key_over_spark_connect_in_a_catalog(spark):
    with create_schema(spark) as root, connect_to(spark) as client:
        check_bootstrap_from_before_an_erasure(Lake(client, root))


def find_tables_with_key(lake: Lake, key: str) -> set[str]:
    """Return the tables with a current or old Parquet file that contains the key, using only pyarrow."""
    locations = set()
    for file in Path(lake.root).rglob("*.parquet"):
        if "_delta_log" not in file.parts and "key" in pyarrow.parquet.read_schema(file).names:
            keys = pyarrow.parquet.ParquetFile(file).read(columns=["key"])["key"].to_pylist()
            locations |= {file.relative_to(lake.root).parts[1]} if key in keys else set()
    return locations


@pytest.mark.long
def test_erasure_completes_after_file_retention(lake: Lake, clock: Clock) -> None:
    """The key is never a file's minimum or maximum, so it does not appear in commit files."""
    topic = lake.create_topic("people", key="STRING", value="mail STRING", settings={"snapshot.retention.ms": 20 * DAY})
    append(topic, abe="x1", ann="a1", bob="b1", eve="e1")
    older = topic.snapshot()
    append(topic, ann="a2")
    newer = topic.snapshot()
    result = topic.erase("bob")
    times = {days: datetime.datetime.fromtimestamp((clock.now + days * DAY) / 1000, datetime.UTC) for days in (7, 20)}
    reported = [(holder.where, holder.files, holder.until) for holder in result.held]
    assert reported == [
        (f"old files of {topic.bronze}: readable by time travel", 1, times[7]),
        (f"old files of {topic.silver}: readable by time travel", 2, times[20]),
        (f"snapshot {older.id}, table version {older.version}", None, None),
    ]
    assert (result.complete, result.snapshots, find_tables_with_key(lake, "bob")) == (
        False,
        [newer.id],
        {"bronze", "silver"},
    )
    erased_at, lake = clock.now, copy_backdated(lake, clock, 40)
    assert find_tables_with_key(lake, "bob") == {"bronze", "silver"}
    topic = lake.topic("people")
    again = topic.erase("bob")
    assert (again.complete, again.held, set(again.removed.values())) == (True, [], {0})
    assert again.erased_at == datetime.datetime.fromtimestamp(erased_at / 1000, datetime.UTC)
    assert find_tables_with_key(lake, "bob") == set() and find_tables_with_key(lake, "eve") >= {"bronze", "silver"}
    assert read_people(topic) == {"abe": "x1", "ann": "a2", "eve": "e1"}
    assert topic.verify().problems == []
