"""Manual changes to the log (RESTORE, DELETE, external writes) are detected and can be repaired."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from pyspark.sql import functions as F

from lakelog.errors import Conflict, Damaged, FencedEpoch
from lakelog.log import guard
from lakelog.metadata import commit_metadata
from lakelog.metadata.commit_metadata import describe_reverted_appends, filter_unreverted, find_destructive_restore
from lakelog.recovery.repair import repair
from lakelog.recovery.restore import restore
from tests.interleaving import run_before_first_call
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic


def make_record(key: str, value: str = "v", partition: int = 0) -> dict[str, Any]:
    return {"key": key, "value": value, "partition": partition}


def read_live(topic: Topic) -> dict[str, str]:
    return {row["key"]: row["value"] for row in topic.latest().collect()}


@pytest.mark.long
def test_reused_offsets_are_never_skipped(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """After an unnoticed manual RESTORE, new records get offsets that were already merged."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    topic.append([make_record("a"), make_record("p", partition=1)])
    topic.append([make_record("b"), make_record("c")])
    topic.merge()
    lake.spark.sql(f"RESTORE TABLE {topic.bronze.sql()} TO VERSION AS OF 1")
    before = read_versions(lake.root, "t")
    for verb in (
        topic.merge,
        lambda: topic.append([make_record("x")]),
        lambda: lake.topic("t").append([make_record("x")], token="once"),
    ):
        with pytest.raises(Damaged, match=r"restored manually: version 3 .*RESTORE.*repair"):
            verb()
    assert read_versions(lake.root, "t") == before
    with monkeypatch.context() as patch:
        patch.setattr(commit_metadata, "find_destructive_restore", lambda rows: None)
        assert topic.append([make_record("d"), make_record("e")]).offsets == {0: (1, 3)}, (
            "the same offsets as b and c had"
        )
    # A later lakelog commit now hides the RESTORE, but the latest table has the ID of its last merged batch.
    with pytest.raises(Damaged, match=r"offsets were reused.*repair"):
        topic.merge()
    repaired = topic.repair()
    assert (repaired.epoch, repaired.ends, read_live(topic)) == (
        1,
        {0: 3, 1: 1},
        {"a": "v", "d": "v", "e": "v", "p": "v"},
    )
    assert topic.verify().problems == []
    with pytest.raises(FencedEpoch):
        topic.append([make_record("f")], epoch=0)
    topic.append([make_record("a", "w")], epoch=1)
    assert (topic.merge().updated, topic.repair().done) == (1, [])
    rows = topic.read().orderBy("partition", "offset").collect()
    assert [(row["partition"], row["offset"], row["epoch"]) for row in rows] == [
        (0, 0, 0),
        (0, 1, 0),
        (0, 2, 0),
        (0, 3, 1),
        (1, 0, 0),
    ]


@pytest.mark.long
def test_next_writer_finishes_interrupted_repair(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a"), make_record("b"), make_record("c")])
    topic.merge()
    topic.append([make_record("d")])
    # Delete some rows manually, including the last append's batch row but not its record.
    lake.spark.sql(f"DELETE FROM {topic.bronze.sql()} WHERE offset = 0 AND control IS NULL AND partition = 0")
    lake.spark.sql(f"DELETE FROM {topic.bronze.sql()} WHERE offset = 3 AND control IS NOT NULL AND partition = 0")
    for verb in (topic.merge, lambda: topic.append([make_record("x")])):
        with pytest.raises(Damaged):
            verb()

    class Cut(Exception):
        pass

    def cut(*_: Any, **__: Any) -> None:
        raise Cut

    for module, name in ((repair.rebuild, "prepare_rebuild"), (repair.state, "complete_intent")):
        with monkeypatch.context() as patch, pytest.raises(Cut):
            patch.setattr(module, name, cut)
            lake.topic("t").repair()
    assert lake.topic("t").status().intent == "repair"
    assert topic.append([make_record("e")]).offsets == {0: (4, 5)}
    assert topic.status().intent is None
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == (dict.fromkeys("bcde", "v"), [])


@pytest.mark.long
def test_timestamp_restore_is_checked_by_rows(lake: Lake) -> None:
    """The timestamp's zone is unknown, so only the rows show whether the external write was reverted."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a"), make_record("b")])
    bronze = topic.bronze.sql()
    at = (
        lake.spark.sql(f"DESCRIBE HISTORY {bronze} LIMIT 1")
        .select(F.expr("timestamp + INTERVAL 1 MILLISECOND").cast("string"))
        .collect()[0][0]
    )

    def foreign() -> None:
        copied = lake.spark.read.table(bronze).filter("control IS NULL").limit(1).collect()
        rows = lake.spark.createDataFrame(copied, lake.spark.read.table(bronze).schema)
        rows.write.format("delta").mode("append").save(topic.bronze.path)

    before = lake.spark.conf.get("spark.sql.session.timeZone")
    try:
        for zone in ("America/New_York", "Asia/Tokyo"):
            lake.spark.conf.set("spark.sql.session.timeZone", zone)
            foreign()
            with pytest.raises(Damaged, match="another writer changed the log"):
                topic.append([make_record("x")])
            lake.spark.conf.set("spark.sql.session.timeZone", before)
            lake.spark.sql(f"RESTORE TABLE {bronze} TO TIMESTAMP AS OF '{at}'")
            lake.spark.conf.set("spark.sql.session.timeZone", zone)
            assert lake.topic("t").ends() == {0: 2}, "the reverted rows are gone"
    finally:
        lake.spark.conf.set("spark.sql.session.timeZone", before)
    # The RESTORE reverts one external commit but leaves another in effect.
    lake.spark.sql(f"UPDATE {bronze} SET value = 'forged' WHERE partition = 0 AND key = 'a'")
    forged = lake.spark.sql(f"DESCRIBE HISTORY {bronze} LIMIT 1").select(
        F.expr("timestamp + INTERVAL 1 MILLISECOND").cast("string"), "version"
    )
    text, version = forged.collect()[0]
    foreign()
    lake.spark.sql(f"RESTORE TABLE {bronze} TO TIMESTAMP AS OF '{text}'")
    for verb in (lambda: lake.topic("t").append([make_record("x")]), lambda: lake.topic("t").merge()):
        with pytest.raises(Damaged, match=f"another writer changed the log: version {version} .*UPDATE"):
            verb()
    assert f"version {version}" in lake.topic("t").verify().problems[0]
    lake.spark.sql(f"RESTORE TABLE {bronze} TO VERSION AS OF {version - 1}")
    assert lake.topic("t").ends() == {0: 2}
    foreign()
    version = lake.spark.sql(f"DESCRIBE HISTORY {bronze} LIMIT 1").collect()[0]["version"]
    now = (
        lake.spark.sql(f"DESCRIBE HISTORY {bronze} LIMIT 1")
        .select(F.expr("timestamp + INTERVAL 1 MILLISECOND").cast("string"))
        .collect()[0][0]
    )
    lake.spark.sql(f"OPTIMIZE {bronze}")
    lake.spark.sql(f"DELETE FROM {bronze} WHERE partition = 77")
    lake.spark.sql(f"ALTER TABLE {bronze} SET TBLPROPERTIES ('a.user' = 'was here')")
    lake.spark.sql(f"RESTORE TABLE {bronze} TO TIMESTAMP AS OF '{now}'")
    with pytest.raises(Damaged, match="another writer|restored manually"):
        lake.topic("t").append([make_record("x")])
    assert version


@pytest.mark.long
def test_verify_reports_restore_of_unmerged_records(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a")])
    topic.append([make_record("b")])
    lake.spark.sql(f"RESTORE TABLE {topic.bronze.sql()} TO VERSION AS OF 1")
    (message,) = topic.verify().problems
    assert "the log was restored manually: version 3" in message and "Run repair()" in message


@pytest.mark.soak
def test_timestamp_restore_across_epochs_with_equal_ends_is_detected(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a")])
    topic.snapshot("s")
    topic.append([make_record("b"), make_record("c")])
    history = lake.spark.sql(f"DESCRIBE HISTORY {topic.bronze.sql()} LIMIT 1")
    at = history.select(F.expr("timestamp + INTERVAL 1 MILLISECOND").cast("string")).collect()[0][0]
    topic.restore("s")
    topic.append([make_record("x"), make_record("y")])
    lake.spark.sql(f"RESTORE TABLE {topic.bronze.sql()} TO TIMESTAMP AS OF '{at}'")
    with pytest.raises(Damaged, match="restored manually"):
        lake.topic("t").append([make_record("z")])
    assert lake.topic("t").repair().epoch == 2


def test_reverted_commits_are_identified_by_version() -> None:
    def commit(version: int, operation: str = "WRITE", **kwargs: Any) -> dict[str, Any]:
        note = '{"lakelog": "append"}' if kwargs.get("ours") else None
        return {
            "version": version,
            "operation": operation,
            "operationParameters": {"version": kwargs.get("to")},
            "userMetadata": note,
        }

    rows = [commit(6), commit(5, "RESTORE", to="2"), commit(4, ours=True), commit(3), commit(2, ours=True), commit(1)]
    assert [row["version"] for row in filter_unreverted(rows)] == [6, 5, 2, 1]
    assert (find_destructive_restore(rows) or {})["version"] == 5
    rows[1] = commit(5, "RESTORE", to="4")
    assert find_destructive_restore(rows) is None
    unknown = [commit(5, "RESTORE"), *rows[2:]]
    assert [row["version"] for row in filter_unreverted(unknown)] == [5, 4, 3, 2, 1], (
        "a timestamp may have reverted none"
    )
    assert [row["version"] for row in filter_unreverted(unknown, surely=True)] == [5]


def test_advice_omits_appends_already_truncated() -> None:
    def commit(version: int, kind: str, *ends: int, to: int = 0) -> dict[str, Any]:
        metadata = {"lakelog": kind, "batch": f"b{version}", "ends": dict(enumerate(ends))} | (
            {"tails": {str(to): []}} if kind == "append" else {}
        )
        return {
            "version": version,
            "operation": "WRITE",
            "operationParameters": {},
            "userMetadata": json.dumps(metadata),
        }

    # An append's ends for other partitions may be stale. Those of version 5 are too low.
    rows = [
        commit(6, "append", 9, 4, to=1),
        commit(5, "append", 2, 3, to=1),
        commit(4, "restore", 6, 2),
        commit(3, "append", 9, 2),
        commit(2, "append", 6, 2),
    ]
    description = describe_reverted_appends([*rows, commit(1, "append", 1, 2)], 1)
    assert [part[:9] for part in description.split("; ")] == ["version 2", "version 5", "version 6"]


@pytest.mark.soak
def test_repair_does_not_abandon_concurrent_operation(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic, other = lake.create_topic("t", key="STRING", value="STRING"), lake.topic("t")
    topic.append([make_record("a")])
    topic.merge()
    topic.snapshot("s")
    for key in "bc":
        topic.append([make_record(key)])
    topic.merge()
    newest = lake.spark.sql(f"DESCRIBE HISTORY {topic.bronze.sql()} LIMIT 1").collect()[0]["version"]
    lake.spark.sql(f"RESTORE TABLE {topic.bronze.sql()} TO VERSION AS OF {newest - 1}")

    def begin() -> None:
        with monkeypatch.context() as cut:
            cut.setattr(restore, "finish", lambda *args, **kwargs: None)
            other.restore("s")

    with monkeypatch.context() as patch:
        run_before_first_call(patch, repair.inspection, "classify_problems", begin)
        with pytest.raises(Conflict, match="another process started the operation restore"):
            topic.repair()
    assert topic.append([make_record("d")]).offsets == {0: (1, 2)}, "it is finished first"
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == (dict.fromkeys("ad", "v"), [])


@pytest.mark.soak
def test_restore_advice_lists_appends_it_would_revert(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The external commit lands just before an append, so reverting it also reverts that acknowledged append."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    topic.append([make_record("a"), make_record("p", partition=1)])

    def foreign() -> None:
        rows = lake.spark.read.table(topic.bronze.sql()).filter("partition = 1 AND segment >= 0 AND control IS NULL")
        rows.withColumns({"offset": F.col("offset") + 50, "batch": F.lit(None).cast("string")}).write.format(
            "delta"
        ).mode("append").save(topic.bronze.path)

    with monkeypatch.context() as patch:
        run_before_first_call(patch, guard, "_write_rows", foreign)
        appended = topic.append([make_record("mine")])
    assert appended.offsets == {0: (1, 2)}
    named = (
        rf"version 3 \(batch {appended.batch}: up to offset 2 of partition 0\)\. Read their records from those versions"
        r" and append them again"
    )
    with pytest.raises(Damaged, match=rf"RESTORE to version 1\).* will also revert these appends: {named}"):
        topic.append([make_record("n")])
    lake.spark.sql(f"RESTORE TABLE {topic.bronze.sql()} TO VERSION AS OF 1")
    with pytest.raises(Damaged, match=f"restored manually: version 4 .*The RESTORE reverted these appends: {named}"):
        topic.append([make_record("n")])
    repaired = topic.repair()
    assert appended.batch in repaired.problems[0]
    stored_rows = lake.spark.sql(
        f"SELECT key FROM {topic.bronze.sql()} VERSION AS OF 3 WHERE batch = '{appended.batch}' AND control IS NULL"
    ).collect()
    assert [row["key"] for row in stored_rows] == ["mine"]


@pytest.mark.soak
def test_consumers_of_deleted_rows_must_rewind(lake: Lake) -> None:
    """A consumer that read manually deleted rows would disagree with the rebuilt latest table."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    topic.append([make_record("a"), make_record("p", partition=1)])
    before = topic.position()
    topic.append([make_record("k", "1"), make_record("p", "w", partition=1)])
    topic.append([make_record("k", "2"), make_record("z")])
    topic.merge()
    behind, reader = topic.read(since=before), topic.position()
    assert behind.records.count() == 4
    lake.spark.sql(f"DELETE FROM {topic.bronze.sql()} WHERE partition = 0 AND offset = 2 AND control IS NULL")
    repaired = topic.repair()
    assert repaired.done[:2] == [
        "epoch 1 begins at offset 2 of partition 0",
        "epoch 1 begins at offset 2 of partition 1",
    ]
    assert read_live(topic) == {"a": "v", "k": "1", "p": "w", "z": "v"}
    assert topic.validate(before).answer == "VALID", "it has read nothing that is gone"
    validated = topic.validate(reader)
    assert (validated.answer, validated.position.offsets) == ("DIVERGING", {0: 2, 1: 2})
    with pytest.raises(FencedEpoch):
        topic.read(since=reader)
    assert [row["key"] for row in topic.read(since=validated.position).records.collect()] == ["z"]
    topic.append([make_record("n")])
    topic.merge()
    assert (topic.validate(topic.position()).answer, topic.verify().problems) == ("VALID", [])
