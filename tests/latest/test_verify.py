"""Check that `verify` detects each kind of damage. Many other tests rely on it reporting nothing."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from deltalake import DeltaTable

from lakelog import Damaged
from lakelog.api.binding.access import get_context
from lakelog.latest.verify import _check_partition
from lakelog.metadata import inspection
from lakelog.model.log_state import PartitionState
from lakelog.model.segments import Tail
from lakelog.recovery.restore import restore
from tests.storage.deltars.damages import UNREADABLE, append_external_row, delete_rows

if TYPE_CHECKING:
    from lakelog import Lake, Topic

SIX = {"origin": 0, "start": 0, "cleaned": 0, "deletes_from": 0}


def list_state_problems(
    merged: int | None = 6, end: int = 6, epochs: tuple[tuple[int, int], ...] = ((0, 0),), epoch: int = 0, **state: int
) -> list[str]:
    """Return the problems of a fully merged six-record partition with the given state."""
    return _check_partition(
        Tail(0, end, 0, 0, None, "b", PartitionState(0, 1, "b", epoch, epochs, **{**SIX, **state})), merged
    )


def test_inconsistent_partition_state_is_reported() -> None:
    assert (
        list_state_problems()
        == list_state_problems(merged=0)
        == list_state_problems(epochs=((0, 0), (2, 6)), epoch=2)
        == list_state_problems(start=6, cleaned=6, deletes_from=6)
        == []
    )
    for epochs, epoch in (
        (((0, 0), (0, 3)), 0),
        (((1, 0), (0, 3)), 0),
        (((0, 0), (1, 3)), 0),
        (((0, 0), (1, 3)), 2),
        (((0, 4), (1, 3)), 1),
        (((0, 0), (1, 7)), 1),
    ):
        listed = [list(pair) for pair in epochs]
        assert list_state_problems(epochs=epochs, epoch=epoch) == [
            f"its epochs {listed} are not an ascending sequence up to {epoch}"
        ]
    assert list_state_problems(start=7, merged=7)[0] == "the log start 7 lies outside [0, 6]"
    assert list_state_problems(origin=3, start=2) == ["the log start 2 lies outside [3, 6]"]
    assert (
        list_state_problems(cleaned=7)
        == list_state_problems(deletes_from=7)
        == list_state_problems(cleaned=3, deletes_from=7)
        == ["it was cleaned up to 7, beyond its end 6"]
    )
    assert list_state_problems(records_from=7) == ["it lacks records below 7, beyond its end 6"]
    assert list_state_problems(merged=None) == ["the latest table has no merge progress for it"]
    assert list_state_problems(merged=7) == ["it is merged up to 7, outside the log [0, 6)"]
    assert list_state_problems(merged=2, start=3) == ["it is merged up to 2, outside the log [3, 6)"]
    assert len(list_state_problems(epochs=((0, 9),), start=7, cleaned=8, merged=None)) == 4, "all problems are reported"


def append_records(topic: Topic, *keys: str) -> None:
    """Append a record of each of these keys to every partition."""
    topic.append([{"key": key, "value": "1", "partition": index} for index in range(topic.partitions) for key in keys])


def list_batch_ids(bronze: Path, partition: int) -> list[str]:
    """Return a partition's batch IDs in order."""
    rows = (
        DeltaTable(str(bronze))
        .to_pyarrow_dataset()
        .to_table(columns=["partition", "segment", "offset", "control", "batch"])
        .to_pylist()
    )
    ends = [row for row in rows if row["partition"] == partition and row["segment"] >= 0 and row["control"]]
    return [row["batch"] for row in sorted(ends, key=lambda row: row["offset"])]


def damage(bronze: Path) -> None:
    """Damage every partition but the first in a different way. Each has batches of three, two and one records."""
    first, second, third = list_batch_ids(bronze, 0)
    # Use a record segment, not the state segment.
    defaults = {"segment": 0, "epoch": 0, "tombstone": False}
    delete_rows(bronze, "partition = 1 AND segment = -1")
    append_external_row(bronze, **defaults, partition=2, offset=1, batch=first)
    for offset in (6, 7):
        append_external_row(bronze, **defaults, partition=3, offset=offset, batch=third)
    append_external_row(bronze, **defaults, partition=4, offset=6)
    append_external_row(bronze, segment=0, tombstone=False, partition=4, offset=7, batch="no epoch")
    delete_rows(bronze, f"partition = 5 AND batch = '{second}' AND control IS NOT NULL")
    delete_rows(bronze, 'partition = 6 AND "offset" = 1')
    delete_rows(bronze, f"partition = 7 AND batch = '{second}'")
    control = {
        "type": "state",
        "sequence": 2,
        "epochs": [[0, 0]],
        "origin": 0,
        "start": 2,
        "cleaned": 2,
        "deletes_from": 2,
    }
    append_external_row(
        bronze, segment=-1, partition=8, offset=-3, epoch=0, tombstone=True, batch="later", control=json.dumps(control)
    )
    append_external_row(bronze, **defaults, partition=9, offset=0, batch=first)
    append_external_row(bronze, **defaults, offset=0, batch=first)


FOUND = [
    "partition None: the topic has no such partition, but the log has 1 record in it",
    "partition 1: there is no state row",
    "partition 2: 1 offset given twice",
    "partition 3: 1 batch with records beyond the batch's last offset",
    "partition 4: 2 records added by another writer",
    "partition 5: 2 records without a batch row",
    "partition 6: 1 record missing from committed batches",
    "partition 7: entire batches are missing (2 offsets)",
    "partition 8: offset 0 is below the log start offset 2",
    "partition 9: the topic has no such partition, but the log has 1 record in it",
]


@pytest.mark.long
def test_log_damage_is_reported(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=9)
    for keys in ("abc", "de", "f"):
        append_records(topic, *keys)
    assert inspection.check_log(get_context(topic).log) == (54, [])
    bronze = Path(topic.bronze.path or "")
    before = DeltaTable(str(bronze)).version()
    damage(bronze)
    assert inspection.check_log(get_context(topic).log) == (58, FOUND)

    verified = topic.verify()
    commits = DeltaTable(str(bronze)).version() - before
    foreign, rest = verified.problems[:commits], verified.problems[commits:]
    by = r"another writer changed the log: version (\d+) at .* \((?:WRITE|DELETE) by "
    assert [int(match[1]) for text in foreign if (match := re.match(by, text))] == list(
        range(before + commits, before, -1)
    )
    assert rest == [*FOUND, f"{topic.bronze}: partition 1 has no state row. The log was modified outside lakelog."]
    assert (verified.records, verified.keys, verified.share, verified.ok) == (58, 0, 0.0, False)


@pytest.mark.soak
def test_missing_records_are_located_above_the_cleaned_offset(lake: Lake) -> None:
    """Logs that begin at offset 3, or were cleaned up to 4: the appends are [0, 3), [3, 5) and [5, 6)."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=5)
    for keys in ("abc", "de", "f"):
        append_records(topic, *keys)
    bronze = Path(topic.bronze.path or "")
    first, second, _ = list_batch_ids(bronze, 0)
    state = {
        "type": "state",
        "sequence": 2,
        "epochs": [[0, 0]],
        "origin": 0,
        "start": 3,
        "cleaned": 3,
        "deletes_from": 3,
    }
    for index, control in ((1, state), (2, state), (4, {**state, "start": 0, "cleaned": 4})):
        append_external_row(
            bronze,
            segment=-1,
            partition=index,
            offset=-3,
            epoch=0,
            tombstone=True,
            batch="later",
            control=json.dumps(control),
        )
    delete_rows(bronze, f"partition IN (1, 2) AND batch = '{first}'")
    assert inspection.check_log(get_context(topic).log)[1] == []
    delete_rows(bronze, 'partition = 1 AND "offset" = 3')
    delete_rows(bronze, f"partition IN (2, 4) AND batch = '{second}'")
    delete_rows(bronze, f"partition = 3 AND batch = '{second}' AND control IS NOT NULL")
    assert inspection.check_log(get_context(topic).log)[1] == [
        "partition 1: 1 record missing from committed batches",
        "partition 2: entire batches are missing (2 offsets)",
        "partition 3: 2 records without a batch row",
        "partition 4: entire batches are missing (1 offset)",
    ]
    assert inspection.find_missing_ranges(get_context(topic).log) == {1: (3, 5), 2: (3, 5), 4: (4, 5)}
    # Offset 3 is in the second batch: incomplete in partition 1, missing in 2, and without a batch row in 3.
    assert inspection.find_batch_mismatches(get_context(topic).log, dict.fromkeys(range(5), (3, "another"))) == [
        0,
        1,
        3,
    ]
    assert inspection.find_batch_mismatches(get_context(topic).log, dict.fromkeys(range(5), (3, second))) == []


@pytest.mark.long
def test_latest_table_differences_are_reported_by_key(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    for keys in ("abcd", "ab"):
        append_records(topic, *keys)
    topic.merge()
    silver = topic.silver.sql()
    lake.spark.sql(f"UPDATE {silver} SET offset = 0 WHERE key = 'a'")
    lake.spark.sql(f"UPDATE {silver} SET tombstone = true WHERE key = 'c'")
    lake.spark.sql(f"DELETE FROM {silver} WHERE key = 'd'")
    append_external_row(
        Path(topic.silver.path or ""), bucket=0, partition=0, key="z", value="1", offset=9, epoch=0, tombstone=False
    )
    verified = topic.verify()
    assert verified.problems == [
        "1 key missing from the latest table",
        "1 key in the latest table but not in the log",
        "1 key with the wrong record in the latest table",
        "1 key whose content differs between the latest table and the log",
    ]
    assert {
        difference["key"]: (difference["difference"], difference["expected"], difference["found"])
        for difference in verified.differences
    } == {
        "a": ("other", 4, 0),
        "c": ("changed", 2, 2),
        "d": ("missing", 3, None),
        "z": ("unknown", None, 9),
    }
    assert verified.keys == 5


@pytest.mark.soak
def test_inconsistent_merge_progress_is_reported(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    append_records(topic, "a")
    topic.snapshot("s")
    append_records(topic, "b")
    sound = topic.verify()
    assert (sound.problems, sound.keys, sound.commits) == ([], 2, 3), "unmerged records are not a problem"
    silver = topic.silver.sql()
    lake.spark.sql(f"UPDATE {silver} SET offset = 7 WHERE bucket = -1 AND partition = 1")
    assert topic.verify().problems[0] == "partition 1: it is merged up to 8, outside the log [0, 2)"
    lake.spark.sql(f"DELETE FROM {silver} WHERE bucket = -1 AND partition = 1")
    assert topic.verify().problems[0] == "partition 1: the latest table has no merge progress for it"
    lake.spark.sql(f"RESTORE TABLE {silver} TO VERSION AS OF {topic.describe_snapshot('s').version}").collect()
    lake.spark.sql(f"UPDATE {silver} SET control = replace(control, '{topic.uuid}', 'other') WHERE bucket = -1")
    assert topic.verify().problems == ["the latest table belongs to another topic (other)"]
    lake.spark.sql(f"RESTORE TABLE {silver} TO VERSION AS OF {topic.describe_snapshot('s').version}").collect()
    topic.configure({"compaction.strategy": "timestamp"})
    assert topic.verify().problems == [
        "the latest table was built with the ordering rule offset, but the topic now uses timestamp. Run"
        " merge(rebuild=True)"
    ]
    topic.configure({"compaction.strategy": None})

    def cut(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(restore, "finish", cut)
        topic.restore("s")
    begun = topic.verify()
    assert begun.problems == ["the operation restore is unfinished; the next write will complete it"]
    assert (begun.keys, begun.share) == (0, 0.0)
    topic.merge()
    assert topic.verify().problems == []


@pytest.mark.long
@pytest.mark.parametrize("damage", ["silver-control-garbage", "silver-plain-table"])
def test_externally_written_latest_table_is_rebuilt(lake: Lake, damage: str) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    topic.append([{"key": "a", "value": "1"}, {"key": "b", "value": "1"}])
    topic.merge()
    UNREADABLE[damage](Path(lake.root), Path(lake.root, "t"))
    with pytest.raises(Damaged, match="the control rows that track merge progress are missing or invalid"):
        topic.latest(at=0 if damage == "silver-plain-table" else None)
    assert len(topic.repair().problems) == 1
    assert sorted(row["key"] for row in topic.latest().collect()) == ["a", "b"]
    assert topic.verify().ok
