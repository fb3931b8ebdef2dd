"""Which records a requeue would overwrite, by ordering rule and under concurrent changes."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import GateFailed, Refused
from lakelog.ingest.inputs.keys import parse_key
from lakelog.log import bronze
from tests.conftest import Clock
from tests.quality.folders import rows, write
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

AMOUNT = rows("amount", "_tombstone OR amount > 0")


def create_gated_topic(
    lake: Lake, folder: Path, rule: dict[str, Any] = AMOUNT, value: str = "amount INT, at INT", **kwargs: Any
) -> Topic:
    suites = write(folder / "suites", "t", append=[rule])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine", **kwargs.pop("settings", {})}
    return lake.create_topic("t", key="STRING", value=value, settings=config, **kwargs)


def make_record(key: str, amount: int = 1, at: int | None = None) -> dict[str, Any]:
    return {"key": key, "value": {"amount": amount, "at": at}}


def make_tombstone(key: str) -> dict[str, Any]:
    return {"key": key, "tombstone": True}


MENDED = {"fix": {"amount": "abs(amount)"}}


@pytest.mark.soak
def test_later_epoch_is_newer(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Offsets are not comparable across epochs. A gate failure leaves the log unchanged."""
    topic = create_gated_topic(lake, tmp_path)
    topic.append([make_record("x")])
    topic.snapshot("s")
    topic.append([make_record("y0"), make_record("y1"), make_record("y2")])
    topic.append([make_record("k", -1)])
    topic.restore("s")
    topic.append([make_record("k", 7)])
    assert topic.requeue(key="k", dry_run=True, **MENDED).overwritten == ["k"]
    before = read_versions(lake.root, "t")
    with pytest.raises(GateFailed):
        topic.requeue(key="k", overwrite=True)
    after = read_versions(lake.root, "t")
    assert (after["bronze"], topic.quarantined().filter("key = 'k'").count()) == (before["bronze"], 1)
    with pytest.raises(Refused) as error:
        topic.requeue(key="k", **MENDED)
    assert error.value.name == "WOULD_OVERWRITE"


@pytest.mark.long
@pytest.mark.required
def test_versioned_rule_conflicts_when_offset_decides(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Offsets decide against an unversioned delete, and between missing or equal versions."""
    topic = create_gated_topic(
        lake, tmp_path, settings={"compaction.strategy": "column", "compaction.strategy.column": "at"}
    )
    aside = [
        make_record("deleted", -1, 5),
        make_record("bare", -1),
        make_record("equal", -1, 5),
        make_record("late", -1, 5),
        make_record("early", -1, 5),
    ]
    topic.append([*aside, make_record("risen", -1, 5), {"key": "wall", "partition": 7, "tombstone": True}])
    topic.append(
        [
            make_tombstone("deleted"),
            make_record("bare"),
            make_record("equal", 2, 5),
            make_record("late", 2, 4),
            make_record("early", 2, 6),
            make_tombstone("risen"),
        ]
    )
    topic.append([make_record("risen", 3, 1), make_record("wall", 4, 1)])
    topic.merge()
    asked = topic.requeue(dry_run=True, fix={**MENDED["fix"], "_partition": "0"})
    assert asked.overwritten == ["bare", "deleted", "equal", "risen", "wall"]
    with pytest.raises(Refused):
        topic.requeue(key="deleted", **MENDED)
    assert topic.requeue(key="late", **MENDED).overwritten == []
    topic.merge()
    actual = {row["key"]: row["amount"] for row in topic.latest().collect()}
    assert actual == {"bare": 1, "equal": 2, "late": 1, "early": 2, "risen": 3, "wall": 4}


@pytest.mark.long
def test_fixed_key_moves_to_its_partition(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """The key ends up with one live row. Requeuing also works after a field is added to the value."""
    topic = create_gated_topic(lake, tmp_path, rows("trimmed", "key = trim(key)"), partitions=4)
    elsewhere = (parse_key(lake.spark, " plum", topic.types.key).hash + 1) % 4
    topic.append([make_record(" apple", 2), {**make_record(" plum"), "partition": elsewhere}])
    topic.append([make_record("apple")])
    fix = {"key": "trim(key)"}
    assert topic.requeue(key=" apple", dry_run=True, fix=fix).overwritten == ["apple"]
    topic.configure(value="amount INT, at INT, note STRING")
    assert topic.requeue(key=" apple", dry_run=True, fix={**fix, "note": "concat(key, note)"}).overwritten == ["apple"]
    assert topic.requeue(key=" apple", fix={**fix, "note": "'mended'"}, overwrite=True).records == 1
    assert list(topic.requeue(fix=fix).offsets) == [elsewhere], "an explicit partition is kept"
    topic.merge()
    assert {(row["key"], row["amount"], row["note"]) for row in topic.latest().collect()} == {
        ("apple", 2, "mended"),
        ("plum", 1, None),
    }


@pytest.mark.soak
def test_key_erased_during_requeue_stays_erased(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, other, real = create_gated_topic(lake, tmp_path), lake.topic("t"), bronze.append
    topic.append([make_record("alice", -1), make_record("bob", -1)])

    def erasing(*args: Any, **kwargs: Any) -> Any:
        monkeypatch.setattr(bronze, "append", real)
        other.erase("alice")
        return real(*args, **kwargs)

    monkeypatch.setattr(bronze, "append", erasing)
    assert topic.requeue(**MENDED).records == 1
    assert [row["key"] for row in topic.read().collect()] == ["bob"]
    assert topic.quarantined().count() == 0
