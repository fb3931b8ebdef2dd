"""A revert takes one load out of the table, the log and the history, and keeps the others."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import FencedEpoch, InvalidRequest, LogIncomplete, NotFound, OffsetOutOfRange, Refused
from lakelog.recovery.revert import changes, steps
from tests.interleaving import run_before_first_call
from tests.recovery.revert.lakes import COLUMN, append, compact, create, read, read_versions, vacuum, without_spark

DAY = 86_400_000


def test_a_load_with_future_versions_is_taken_out(lake, cli):
    topic = create(lake, COLUMN)
    append(topic, "first", [1, 2, 3, 4])
    topic.merge()
    before = topic.position()
    bad = append(topic, "bad", [1, -2, 3, 5], rev=9999, token="night")
    append(topic, "good", [3, 4, 6], rev=2)
    merged = topic.merge()
    after = topic.position()
    assert read(topic) == {1: "bad", 3: "bad", 4: "good", 5: "bad", 6: "good"}

    versions = read_versions(topic)
    plan = json.loads(cli(["revert", "t", bad.batch[:6], "--dry-run", "--json", "--root", lake.root]).out)
    assert [plan[name] for name in ("records", "added", "changed", "removed", "version")] == [4, 1, 2, 1, None]
    assert [(row["key"]["id"], row["change"], row["after"] and row["after"]["v"]) for row in plan["samples"]] == [
        (1, "changed", "first"),
        (2, "added", "first"),
        (3, "changed", "good"),
        (5, "removed", None),
    ]
    assert read_versions(topic) == versions

    result = topic.revert(bad)
    assert (result.added, result.changed, result.removed, result.epoch) == (1, 2, 1, 1)
    assert result.version == merged.version + 1, "readers see one commit"
    assert read(topic) == {1: "first", 2: "first", 3: "good", 4: "good", 6: "good"}
    assert topic.verify().problems == []
    feed = [(row["id"], row["_change_type"], row["v"]) for row in topic.changes(merged.version).collect()]
    assert sorted(change for change in feed if change[1] != "update_preimage") == [
        (1, "update_postimage", "first"),
        (2, "insert", "first"),
        (3, "update_postimage", "good"),
        (5, "delete", "bad"),
    ]
    assert {row["v"] for row in without_spark(topic).history().collect()} == {"first", "good"}
    aside = topic.quarantined().select("reason", "source", "load", "offset").collect()
    assert sorted(aside) == [("REVERTED", result.source, bad.batch, offset) for offset in range(4, 8)]
    assert [(load.records, load.reverted) for load in topic.loads()] == [(3, False), (4, True), (4, False)]

    assert topic.validate(before).answer == "VALID"
    with pytest.raises(FencedEpoch) as fenced:
        topic.read(since=after)
    assert fenced.value.details["offset"] == 4
    assert append(topic, "bad", [1], token="night").repeated
    assert topic.revert(bad.batch).repeated


@pytest.mark.long
def test_bad_names_are_rejected(shared_lake):
    topic = shared_lake.create_topic("names", key="id INT", value="v STRING")
    for loads, message in [((), "No load was given"), ((7,), "7 does not name a load"), (("",), "does not name")]:
        with pytest.raises(InvalidRequest, match=message):
            topic.revert(*loads)
    with pytest.raises(NotFound, match=r"no load or file 'abcd'\. Nothing was changed") as error:
        topic.revert("abcd")
    assert error.value.name == "LOAD_NOT_FOUND"


@pytest.mark.long
def test_unmerged_load_is_never_merged_and_can_be_requeued(lake):
    topic = create(lake)
    append(topic, "first", [1, 2])
    topic.merge()
    bad = append(topic, "bad", [1, 2])
    append(topic, "good", [2])
    result = topic.revert(bad)
    assert (result.records, result.changed, read(topic)) == (2, 0, {1: "first", 2: "first"})
    assert topic.merge().records == 1
    assert read(topic) == {1: "first", 2: "good"}
    with pytest.raises(Refused, match="would overwrite newer records of 1 key"):
        topic.requeue(source=result.source)
    topic.requeue(key={"id": 1}, fix={"v": "'fixed'"})
    # The log is still complete.
    topic.merge(rebuild=True)
    assert (read(topic), topic.verify().problems) == ({1: "fixed", 2: "good"}, [])


@pytest.mark.long
def test_compacted_rows_come_from_time_travel_or_the_revert_is_rejected(lake):
    topic = create(lake, COLUMN)
    append(topic, "first", [1, 2, 3])
    topic.merge()

    bad = append(topic, "bad", [1, 2], rev=9999)
    worse = append(topic, "worse", [3], rev=9999)
    append(topic, "good", [2, 3, 4], rev=2)
    compact(topic)
    position = topic.bootstrap().position
    topic.revert(bad)
    assert read(topic) == {1: "first", 2: "good", 3: "worse", 4: "good"}
    assert topic.verify().problems == []
    # This consumer may have passed the offset of key 1 while it was empty.
    with pytest.raises(OffsetOutOfRange, match="Bootstrap from the latest table"):
        topic.read(since=position)
    assert topic.validate(topic.bootstrap().position).answer == "VALID"

    vacuum(topic.bronze)
    versions = read_versions(topic)
    with pytest.raises(LogIncomplete, match=r"removed 1 record .*Nothing was changed.*min\.compaction\.lag\.ms"):
        topic.revert(worse)
    assert read_versions(topic) == versions
    assert topic.quarantined().count() == 2


@pytest.mark.long
def test_old_loads_without_time_travel(lake, clock):
    """The setting that the error names keeps a load revertible. A superseded load needs nothing."""
    topic = create(lake, {**COLUMN, "min.compaction.lag.ms": 10 * DAY})
    append(topic, "first", [1, 2])
    old = append(topic, "old", [2], rev=2)
    append(topic, "second", [2], rev=3)
    clock.tick(11 * DAY)
    bad = append(topic, "bad", [1], rev=9999)
    # The lag keeps the bad record, but not the old one that it replaced.
    assert compact(topic).records == 3
    assert [row["value"]["v"] for row in without_spark(topic).read().collect()] == ["second", "bad"]
    vacuum(topic.bronze)
    vacuum(topic.silver)
    assert topic.revert(old).changed == 0
    append(topic, "third", [3])
    topic.merge()
    with pytest.raises(LogIncomplete):
        topic.revert(bad)
    newer = append(topic, "worse", [2, 3], rev=9999)
    compact(topic)
    vacuum(topic.bronze)
    assert topic.revert(newer).changed == 2
    assert (read(topic), topic.verify().problems) == ({1: "bad", 2: "second", 3: "third"}, [])


@pytest.mark.long
def test_a_superseded_unversioned_delete_needs_the_records_that_it_hides(lake, clock):
    topic = create(lake, {**COLUMN, "min.compaction.lag.ms": 10 * DAY})
    append(topic, "first", [1], rev=5)
    clock.tick(11 * DAY)
    bad = append(topic, "bad", [-1], rev=None)
    append(topic, "good", [1], rev=1)
    assert (compact(topic).records, read(topic)) == (1, {1: "good"})
    vacuum(topic.bronze)
    with pytest.raises(LogIncomplete, match="removed 1 record"):
        topic.revert(bad)


@pytest.mark.long
def test_expired_deletes_are_undone_and_erased_keys_stay_erased(lake, clock):
    topic = create(lake, {"delete.retention.ms": 0})
    append(topic, "first", [1, 2, 3])
    topic.merge()
    bad = append(topic, "bad", [-1, 2, 3])
    append(topic, "good", [-3])
    for _ in range(2):
        clock.tick(1)
        compact(topic)
    assert topic.rows().count() == 1
    topic.erase({"id": 2})
    assert topic.revert(bad).added == 1
    assert (read(topic), topic.verify().problems) == ({1: "first"}, [])
    assert [row["key"]["id"] for row in without_spark(topic).read().collect()] == [1]


@pytest.mark.long
def test_truncated_log_stays_verifiable_and_exportable(lake, tmp_path):
    topic = create(lake)
    gone = append(topic, "first", [1, 2])
    topic.snapshot("old")
    topic.roll()
    topic.truncate("old")
    bad = append(topic, "bad", [1])
    append(topic, "good", [2])
    topic.snapshot("tainted")
    topic.delete_snapshot("old")
    # The truncation kept the batch row that marked the log end, so the load is still known.
    with pytest.raises(LogIncomplete, match=r"removed the records below offset 2 .*Nothing was changed.*retention\.ms"):
        topic.revert(gone)
    assert topic.revert(bad).snapshots == ["tainted"]
    verified = topic.verify()
    assert (verified.problems, verified.keys, read(topic)) == ([], 2, {1: "first", 2: "good"})
    topic.export(str(tmp_path / "export"))
    copy = lake.import_topic(str(tmp_path / "export"), name="copy")
    assert (copy.verify().problems, read(copy)) == ([], read(topic))


@pytest.mark.long
def test_restoring_a_snapshot_returns_to_its_rows(lake, tmp_path):
    topic = create(lake)
    append(topic, "first", [1, 2])
    topic.snapshot("before")
    bad = append(topic, "bad", [1, 3])
    append(topic, "good", [2], token="good")
    topic.snapshot("with")
    topic.revert(bad)
    assert topic.snapshot("without").id != topic.describe_snapshot("with").id
    topic.export(str(tmp_path / "export"), "before")
    copy = lake.import_topic(str(tmp_path / "export"), name="copy")
    copy.merge()
    assert (copy.verify().problems, read(copy)) == ([], {1: "first", 2: "good"})

    with pytest.raises(LogIncomplete, match="diverges from the snapshot"):
        topic.restore("with", log="keep")
    topic.restore("before", log="keep")
    topic.merge()
    assert read(topic) == {1: "first", 2: "good"}, "a replay omits the load"
    assert topic.restore("with").returning == {0: (2, 5)}
    assert (read(topic), topic.verify().problems) == ({1: "bad", 2: "good", 3: "bad"}, [])
    assert append(topic, "good", [2], token="good").repeated, "the snapshot has that load"
    topic.restore("without")
    assert (read(topic), topic.verify().problems) == ({1: "first", 2: "good"}, [])


@pytest.mark.long
def test_a_rewound_table_must_replay_a_compacted_log_first(lake):
    topic = create(lake)
    append(topic, "first", [1])
    version = topic.merge().version
    bad = append(topic, "bad", [1])
    compact(topic)
    topic.restore(version, log="keep")
    with pytest.raises(Refused, match=r"Run merge\(\), then revert"):
        topic.revert(bad)
    topic.merge()
    topic.revert(bad)
    assert (read(topic), topic.verify().problems) == ({1: "first"}, [])


@pytest.mark.long
def test_keys_derived_from_the_load_are_reported(lake):
    topic = create(lake, {"sync.max.delete.ratio": 1})
    append(topic, "first", [1, 2, 3, 4])
    bad = append(topic, "bad", [1, 2, 3])
    append(topic, "good", [2])
    topic.merge()
    topic.append([{"id": number, "rev": 5} for number in (1, 2, 4)], partial=True)
    assert topic.revert(bad, dry_run=True).derived_keys == [{"id": 1}]
    rows = {1: "dump", 2: "dump", 3: "bad", 4: "dump"}
    topic.sync([{"id": number, "v": v, "rev": 1} for number, v in rows.items()])
    topic.merge()
    result = topic.revert(bad)
    assert (result.derived, result.kept, read(topic)) == (0, 1, rows), "the dump agreed with the load"


@pytest.mark.long
def test_writers_between_the_plan_and_the_intent_are_kept(lake, monkeypatch):
    topic, other = create(lake, COLUMN), lake.topic("t")
    append(topic, "first", [1, 2])
    bad = append(topic, "bad", [1, 2], rev=9999)
    topic.merge()
    run_before_first_call(monkeypatch, steps, "begin", lambda: (append(other, "good", [2], rev=2), other.merge()))
    # The other writer also finishes the revert, while this one is about to commit.
    run_before_first_call(
        monkeypatch, changes, "commit", lambda: (other.merge(), append(other, "last", [3]), other.merge())
    )
    assert topic.revert(bad).changed == 2
    assert (read(topic), topic.verify().problems) == ({1: "first", 2: "good", 3: "last"}, [])
    assert topic.quarantined().count() == 2


@pytest.mark.long
def test_interrupted_revert_is_abandoned_if_its_rows_are_vacuumed(lake, monkeypatch):
    topic = create(lake)
    append(topic, "first", [1])
    bad = append(topic, "bad", [1])
    compact(topic)
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        run_before_first_call(patch, changes, "commit", lambda: 1 / 0)
        topic.revert(bad)
    assert without_spark(topic).status().intent == "revert"
    vacuum(topic.bronze)
    topic.merge()
    assert (read(topic), topic.verify().problems) == ({1: "bad"}, [])
    assert not any(load.reverted for load in topic.loads())


@pytest.mark.long
def test_the_log_supplies_the_earlier_rows_after_a_vacuum_or_a_rebuild_of_the_latest_table(lake):
    topic = create(lake, {"deletion.vectors": False})
    append(topic, "first", [1, 2])
    topic.merge()
    bad = append(topic, "bad", [1, 3])
    worse = append(topic, "worse", [-2])
    topic.merge()
    # Without the file of the rows, the version still shows how far it had merged.
    for file in set(DeltaTable(topic.silver.path, 1).file_uris()) - set(DeltaTable(topic.silver.path).file_uris()):
        if "bucket=0" in file:
            Path(file).unlink()
    topic.revert(bad)
    assert read(topic) == {1: "first"}
    topic.merge(rebuild=True)
    topic.revert(worse)
    assert (read(topic), topic.verify().problems) == ({1: "first", 2: "first"}, [])


@pytest.mark.long
def test_a_revert_is_planned_again_after_a_concurrent_one(lake, monkeypatch):
    topic = create(lake)
    append(topic, "first", [1])
    bad = append(topic, "bad", [1])
    worse = append(topic, "worse", [1])
    topic.merge()
    run_before_first_call(monkeypatch, steps, "begin", lambda: lake.topic("t").revert(bad))
    topic.revert(worse)
    assert (read(topic), topic.verify().problems) == ({1: "first"}, [])


@pytest.mark.long
def test_an_interrupted_revert_does_not_block_the_repair_of_a_lost_latest_table(lake, monkeypatch):
    topic = create(lake)
    append(topic, "first", [1])
    bad = append(topic, "bad", [1])
    topic.merge()
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        run_before_first_call(patch, steps, "_update_log", lambda: 1 / 0)
        topic.revert(bad)
    shutil.rmtree(topic.silver.path)
    topic.repair()
    assert read(topic) == {1: "bad"}
    reverted = topic.revert(bad)
    assert (read(topic), topic.verify().problems) == ({1: "first"}, [])
    assert topic.quarantined().select("source", "offset").collect() == [(reverted.source, 1)]
