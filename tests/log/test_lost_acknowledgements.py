"""If a commit succeeds but reports an error, the writer finds the commit and does not repeat it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.binding.access import get_context
from lakelog.api.operations import quarantine as api_quarantine
from lakelog.errors import OUTCOME_UNKNOWN, Conflict, Damaged, NotReady
from lakelog.log import guard
from lakelog.storage import tables
from tests.quality.folders import rows, write

if TYPE_CHECKING:
    from lakelog import Lake, Topic

POSITIVE = rows("positive", "_tombstone OR value > 0")
# Connection failures: one that lakelog does not recognize and one that it translates.
RAW, OURS = (
    RuntimeError("Connection reset"),
    RuntimeError("java.net.UnknownHostException: bucket.example: Name or service not known"),
)


def lose_acknowledgement(
    patch: pytest.MonkeyPatch,
    error: Exception,
    owner: Any = guard,
    name: str = "_write_rows",
    *,
    unreadable: bool = False,
) -> None:
    """Lose the next commit's acknowledgement. With ``unreadable``, later reads of the log fail too."""
    function = getattr(owner, name)

    def unread(*_: Any) -> Any:
        raise OURS

    def answered(*args: Any, **kwargs: Any) -> Any:
        patch.setattr(owner, name, function)
        function(*args, **kwargs)
        if unreadable:
            patch.setattr(guard, "read_log_rows", unread)
        raise error

    patch.setattr(owner, name, answered)


def create_gated_topic(lake: Lake, folder: Path, failure: str) -> Topic:
    suites = write(folder / failure, failure, append=[POSITIVE])
    return lake.create_topic(
        failure, key="STRING", value="INT", settings={"quality.suites": suites, "quality.on.failure": failure}
    )


def make_records(**values: int) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key, value in values.items()]


def read_quarantine(topic: Topic) -> list[str]:
    return sorted(row["key"] for row in topic.quarantined().collect())


@pytest.mark.long
@pytest.mark.parametrize("error", [RAW, OURS])
def test_unacknowledged_append_is_written_once(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    """Runs without a gate, and with a gate that checks during the write and would retry after an error."""
    plain = lake.create_topic("plain", key="STRING", value="INT")
    lose_acknowledgement(monkeypatch, error)
    appended = plain.append(make_records(a=1, b=2))
    assert (appended.offsets, appended.version, appended.repeated) == ({0: (0, 2)}, 1, False)
    topic = create_gated_topic(lake, tmp_path, "refuse")
    lose_acknowledgement(monkeypatch, error)
    appended = topic.append(make_records(a=1, b=2))
    assert (appended.offsets, appended.version, appended.run is not None) == ({0: (0, 2)}, 1, True)
    assert (topic.ends(), topic.verify().problems) == ({0: 2}, [])


@pytest.mark.long
@pytest.mark.parametrize("error", [RAW, OURS])
def test_unacknowledged_append_keeps_quarantined_records(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    """If every record is quarantined, the log has only the batch's token or marker."""
    topic = create_gated_topic(lake, tmp_path, "quarantine")
    for token, batch, end in (
        ("day", make_records(bad=-1), 0),
        (None, make_records(worse=-2), 0),
        (None, make_records(good=1, worst=-3), 1),
    ):
        lose_acknowledgement(monkeypatch, error)
        appended = topic.append(batch, token=token)
        assert (appended.quarantined, appended.repeated, topic.ends()) == (1, False, {0: end})
    again = topic.append(make_records(bad=-1), token="day")
    assert (again.quarantined, again.repeated, again.offsets) == (1, True, {})
    assert read_quarantine(topic) == ["bad", "worse", "worst"]


@pytest.mark.long
def test_unknown_outcome_is_reported_without_further_changes(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There is no retry and no quarantine rollback. Repeating the token returns the original result."""
    refusing, splitting = create_gated_topic(lake, tmp_path, "refuse"), create_gated_topic(lake, tmp_path, "quarantine")
    for topic, batch in ((refusing, make_records(a=1)), (splitting, make_records(bad=-1))):
        with (
            monkeypatch.context() as patched,
            pytest.raises(Damaged, match=r"failed \(Connection reset\), and so did the check .* unknown host") as error,
        ):
            lose_acknowledgement(patched, RAW, unreadable=True)
            topic.append(batch, token=None if topic is refusing else "day")
        assert error.value.name == OUTCOME_UNKNOWN
        assert (
            get_context(topic)
            .log.spark.read.table(get_context(topic).log.table.sql())
            .filter(f"batch = '{error.value.details['batch']}'")
            .count()
        )
    assert (refusing.ends(), read_quarantine(splitting)) == ({0: 1}, ["bad"])
    again = splitting.append(make_records(bad=-1), token="day")
    assert (again.quarantined, again.repeated, read_quarantine(splitting)) == (1, True, ["bad"])


@pytest.mark.long
def test_unacknowledged_quarantine_write_is_not_duplicated(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A commit that conflicts with its own retry is harmless. Other failures leave nothing in quarantine."""
    topic = create_gated_topic(lake, tmp_path, "quarantine")
    lose_acknowledgement(monkeypatch, Conflict("another writer committed first"), tables, "merge")
    assert (topic.append(make_records(good=1, bad=-1)).quarantined, read_quarantine(topic)) == (1, ["bad"])
    lose_acknowledgement(monkeypatch, NotReady("there is no host"), tables, "merge")
    with pytest.raises(NotReady):
        topic.append(make_records(worse=-2))
    assert (read_quarantine(topic), topic.ends()) == (["bad"], {0: 1})


@pytest.mark.long
def test_unacknowledged_requeue_reports_what_was_written(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = create_gated_topic(lake, tmp_path, "quarantine")
    topic.append(make_records(bad=-1))
    lose_acknowledgement(monkeypatch, RAW, api_quarantine, "append_prepared")
    requeued = topic.requeue(fix={"value": "abs(value)"})
    assert (requeued.records, requeued.offsets, read_quarantine(topic)) == (1, {0: (0, 1)}, [])
    assert [row["note"] for row in topic.quarantined(closed=True).collect()] == ["value = abs(value)"]
    assert (topic.requeue().records, topic.ends()) == (0, {0: 1})
