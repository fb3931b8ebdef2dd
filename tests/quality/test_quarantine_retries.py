"""Retried and concurrent appends never lose or duplicate a quarantined record."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.errors import Conflict, Refused
from lakelog.log import append
from lakelog.quality.gate import AppendGate
from tests.conftest import Clock
from tests.interleaving import run_before_first_call
from tests.quality.folders import rows, write

if TYPE_CHECKING:
    from lakelog import Lake, Topic

POSITIVE = rows("positive", "_tombstone OR value > 0")


class SimulatedCrash(BaseException):
    """Simulates the process being killed."""


def create_gated_topic(lake: Lake, folder: Path, name: str = "t", **config: Any) -> Topic:
    suites = write(folder / "suites", name, append=[POSITIVE])
    return lake.create_topic(
        name,
        key="STRING",
        value="INT",
        settings={"quality.suites": suites, "quality.on.failure": "quarantine", **config},
    )


def make_records(**values: int) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key, value in values.items()]


def read_quarantine(topic: Topic) -> list[str]:
    return sorted(row["key"] for row in topic.quarantined().select("key").collect())


def interrupt_append(
    topic: Topic, patch: pytest.MonkeyPatch, records: list[dict[str, Any]], token: str | None = None
) -> None:
    """Interrupt an append between its quarantine commit and its log commit."""

    def gone(*_: Any) -> Any:
        raise SimulatedCrash

    with patch.context() as patched, pytest.raises(SimulatedCrash):
        patched.setattr(append, "_commit_batch", gone)
        topic.append(records, token=token)


@pytest.mark.long
def test_identical_batch_is_not_a_retry(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """This holds whether the first batch was fully quarantined, dropped, or removed by a restore."""
    topic = create_gated_topic(lake, tmp_path)
    assert topic.append(make_records(pear=-5)).quarantined == 1
    assert topic.append(make_records(pear=-5)).quarantined == 1
    assert read_quarantine(topic) == ["pear", "pear"]
    topic.drop("known")
    assert topic.append(make_records(pear=-5)).quarantined == 1
    assert (read_quarantine(topic), topic.ends()) == (["pear"], {0: 0})

    topic.append([*make_records(p=-5), *make_records(p=-5)])
    topic.append([*make_records(q=-7), *make_records(q=-7)])
    assert read_quarantine(topic) == ["p", "p", "pear", "q", "q"]
    topic.drop("known")

    # Same failing record, different accepted ones. Then empty the log and repeat the first batch.
    topic.snapshot("empty")
    topic.append(make_records(a=1, bad=-1))
    topic.append(make_records(b=1, bad=-1))
    topic.restore("empty")
    topic.append(make_records(a=1, bad=-1))
    assert read_quarantine(topic) == ["a", "b", "bad", "bad", "bad"]
    assert (topic.ends(), topic.verify().problems) == ({0: 1}, [])


@pytest.mark.long
def test_retry_does_not_quarantine_twice(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a token, a record requeued in between stays closed. Without one, it is quarantined again."""
    topic = create_gated_topic(lake, tmp_path)
    interrupt_append(topic, monkeypatch, make_records(bad=-1))
    assert (topic.append(make_records(bad=-1)).quarantined, read_quarantine(topic)) == (1, ["bad"])
    assert (topic.append(make_records(bad=-1)).quarantined, read_quarantine(topic)) == (1, ["bad", "bad"])
    topic.drop("known")

    interrupt_append(topic, monkeypatch, make_records(good=1, bad=-1))
    assert topic.requeue(fix={"value": "abs(value)"}).records == 1
    appended = topic.append(make_records(good=1, bad=-1))
    assert (appended.offsets, appended.token, read_quarantine(topic)) == ({0: (1, 2)}, None, ["bad"])

    interrupt_append(topic, monkeypatch, make_records(good=1, worse=-1, mended=-2), "day")
    assert topic.requeue(key="worse", fix={"value": "abs(value)"}).records == 1
    assert topic.append(make_records(good=1, worse=-1, mended=2), token="day").offsets == {0: (3, 5)}
    assert read_quarantine(topic) == ["bad"], "one was requeued and the other now passes"
    interrupt_append(topic, monkeypatch, make_records(fine=1, late=-3), "night")
    assert read_quarantine(topic) == ["bad", "late"]
    assert topic.append(make_records(fine=1, late=3), token="night").offsets == {0: (5, 7)}
    assert read_quarantine(topic) == ["bad"], "the earlier attempt's record is removed"
    clock.tick(topic.config.number("producer.id.expiration.ms"))
    topic.append(make_records(bad=-2), token="day")
    assert read_quarantine(topic) == ["bad", "bad"], "an expired token starts a new batch"


@pytest.mark.long
def test_retry_updates_position_and_rules(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The position determines whether a requeue would overwrite a newer record."""
    topic = create_gated_topic(lake, tmp_path)
    for token, first in (
        ("day", [*make_records(k=1), *make_records(k=-2)]),
        (None, [*make_records(k=3), *make_records(k=-2)]),
    ):
        interrupt_append(topic, monkeypatch, first, token)
        [since] = topic.quarantined().select("time").collect()
        clock.tick(1)
        write(tmp_path / "suites", "t", append=[rows(f"above_{token}", POSITIVE["kwargs"]["expression"])])
        topic.append([*make_records(k=-2), *make_records(k=3)], token=token)
        [quarantined] = topic.quarantined().select("record", "rules", "time").collect()
        assert (quarantined["record"], quarantined["rules"], quarantined["time"]) == (
            0,
            [f"above_{token}"],
            since["time"],
        )
        with pytest.raises(Refused) as refused:
            topic.requeue(fix={"value": "abs(value)"})
        assert refused.value.name == "WOULD_OVERWRITE"
        topic.drop("known")
        write(tmp_path / "suites", "t", append=[POSITIVE])


@pytest.mark.long
def test_passing_retry_clears_quarantine(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The retry runs in refuse mode, with expected offsets, or after the suite was removed."""
    records = make_records(good=1, bad=-1)
    for name, ends in (("refuses", None), ("expects", {0: 0}), ("open", None)):
        topic = create_gated_topic(lake, tmp_path, name)
        interrupt_append(topic, monkeypatch, records, "day")
        write(tmp_path / "suites", name, append=[rows("positive", "value > -10")])
        if name != "expects":
            topic.configure({"quality.on.failure": "refuse"})
        if name == "open":
            (tmp_path / "suites" / name / "append.json").unlink()
        assert read_quarantine(topic) == ["bad"]
        appended = topic.append(records, token="day", expected_offset=ends)
        assert (appended.offsets, read_quarantine(topic), topic.verify().problems) == ({0: (0, 2)}, [], []), name
        assert topic.append(records, token="day").repeated


@pytest.mark.long
def test_slow_append_remains_a_separate_batch(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An identical append adopts its quarantined records and commits first."""
    topic, other, written = create_gated_topic(lake, tmp_path), lake.topic("t"), append._commit_batch

    def slow(*args: Any) -> Any:
        monkeypatch.setattr(append, "_commit_batch", written)
        other.append(make_records(good=1, bad=-1))
        return written(*args)

    monkeypatch.setattr(append, "_commit_batch", slow)
    topic.append(make_records(good=1, bad=-1))
    assert (topic.ends(), read_quarantine(topic)) == ({0: 2}, ["bad", "bad"])


@pytest.mark.soak
@pytest.mark.parametrize("token", ["day", None])
def test_adopted_records_survive_first_attempts_failure(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch, token: str | None
) -> None:
    """The first attempt fails between the second one's two commits, or after both."""
    topic, other, records = create_gated_topic(lake, tmp_path), lake.topic("t"), make_records(good=1, bad=-1)
    failed: list[tuple[AppendGate, str]] = []

    def fails(*_: Any) -> Any:
        raise Conflict("an operation is under way")

    def failing(*, slow: bool) -> None:
        with monkeypatch.context() as patched, pytest.raises(Conflict):
            patched.setattr(append, "_commit_batch", fails)
            if slow:
                patched.setattr(AppendGate, "withdraw", lambda gate, batch_id: failed.append((gate, batch_id)))
            topic.append(records, token=token)

    failing(slow=False)
    assert read_quarantine(topic) == [], "no other attempt adopted the record"
    failing(slow=True)
    [(gate, batch_id)] = failed
    run_before_first_call(monkeypatch, append, "_commit_batch", lambda: gate.withdraw(batch_id))
    assert (other.append(records, token=token).quarantined, read_quarantine(topic)) == (1, ["bad"])
    gate.withdraw(batch_id)
    assert (topic.ends(), read_quarantine(topic)) == ({0: 1}, ["bad"])


@pytest.mark.long
def test_retry_recognizes_record_with_invalid_timestamp(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The quarantine reason contains the append time, which differs between attempts."""
    topic = create_gated_topic(lake, tmp_path, **{"message.timestamp.after.max.ms": 3_600_000})
    times = (clock.now + 7_200_000, clock.now + 7_200_001)
    batch = [*make_records(good=1), *({"key": "early", "value": 2, "timestamp": time} for time in times)]
    for token in (None, "day"):
        interrupt_append(topic, monkeypatch, batch, token)
        clock.tick(1)
        assert (topic.append(batch, token=token).quarantined, read_quarantine(topic)) == (2, ["early", "early"])
        topic.drop("known")


@pytest.mark.soak
def test_slow_append_survives_retry_with_other_records(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The retry has the same token and removes a quarantined record. It is then interrupted, or commits first."""
    topic, other = create_gated_topic(lake, tmp_path), lake.topic("t")
    run_before_first_call(
        monkeypatch,
        append,
        "_commit_batch",
        lambda: interrupt_append(other, monkeypatch, make_records(good=1, mended=1, bad=-2), "day"),
    )
    appended = topic.append(make_records(good=1, mended=-1, bad=-2), token="day")
    assert (appended.quarantined, appended.repeated, topic.ends(), read_quarantine(topic)) == (
        2,
        False,
        {0: 1},
        ["bad", "mended"],
    )
    run_before_first_call(
        monkeypatch,
        append,
        "_commit_batch",
        lambda: other.append(make_records(fine=1, mended=1, worse=-3), token="night"),
    )
    appended = topic.append(make_records(fine=1, mended=-1, worse=-3), token="night")
    assert (appended.quarantined, appended.repeated, topic.ends(), read_quarantine(topic)) == (
        1,
        True,
        {0: 3},
        ["bad", "mended", "worse"],
    )
    # A fully quarantined batch commits while the other attempt is reading its input.
    run_before_first_call(monkeypatch, AppendGate, "admit", lambda: other.append(make_records(worst=-4), token="dawn"))
    appended = topic.append(make_records(worst=-4), token="dawn")
    assert (appended.quarantined, appended.repeated, read_quarantine(topic)) == (
        1,
        True,
        ["bad", "mended", "worse", "worst"],
    )
    run_before_first_call(monkeypatch, AppendGate, "admit", lambda: other.append(make_records(last=-5), token="noon"))
    appended = topic.append(make_records(last=5), token="noon")
    assert (appended.quarantined, appended.repeated, topic.ends(), read_quarantine(topic)) == (
        1,
        True,
        {0: 3},
        ["bad", "last", "mended", "worse", "worst"],
    )
    assert topic.verify().problems == []


@pytest.mark.long
def test_token_that_a_restore_removed_quarantines_its_record_once(lake: Lake, tmp_path: Path) -> None:
    topic = create_gated_topic(lake, tmp_path)
    topic.snapshot("empty")
    topic.append(make_records(good=1, bad=-1), token="day")
    topic.restore("empty")
    again = topic.append(make_records(good=1, bad=-1), token="day")
    assert (again.offsets, again.quarantined, read_quarantine(topic)) == ({0: (0, 1)}, 1, ["bad", "good"])
