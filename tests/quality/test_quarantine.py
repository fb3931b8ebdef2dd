"""List, correct and drop quarantined records."""

from __future__ import annotations

import datetime
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import InvalidRequest
from lakelog.api.binding.access import get_context
from lakelog.quality.quarantine import find_used_tokens
from tests.conftest import NOON, CliResult, Clock
from tests.quality.folders import rows, write
from tests.tables import write_lines

if TYPE_CHECKING:
    from lakelog import Lake, Topic

DAY = 86_400_000


def create_gated_topic(lake: Lake, folder: Path, **config: Any) -> Topic:
    suites = write(folder / "suites", "t", append=[rows("positive", "_tombstone OR n > 0")])
    config |= {"quality.suites": suites, "quality.on.failure": "quarantine"}
    return lake.create_topic("t", key="STRING", value="n INT, text STRING", settings=config)


def make_record(key: str, n: int, text: str = "x") -> dict[str, Any]:
    return {"key": key, "value": {"n": n, "text": text}}


def to_datetime(ms: int) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(ms / 1000, datetime.UTC)


@pytest.fixture
def answer(
    lake: Lake, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[[str], CliResult]:
    """The CLI, using the test's lake and clock."""
    monkeypatch.setattr("lakelog.project.settings.Settings.open_lake", lambda self: lake)
    monkeypatch.setenv("LAKELOG_ROOT", lake.root)
    monkeypatch.chdir(tmp_path)
    return cli


@pytest.mark.long
def test_list_filters_by_quarantine_time(
    lake: Lake, tmp_path: Path, clock: Clock, answer: Callable[[str], CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The range is [since, until), to the millisecond, in any time zone."""
    topic = create_gated_topic(lake, tmp_path)
    for day in range(3):
        topic.append([make_record(f"day-{day}", -day)])
        clock.tick(DAY)
    first, second, third = (NOON + day * DAY for day in range(3))

    def keys(**bounds: datetime.datetime) -> list[str]:
        return sorted(row["key"] for row in topic.quarantined(**bounds).select("key").collect())

    assert keys() == keys(since=to_datetime(first)) == keys(until=to_datetime(third + 1)) == ["day-0", "day-1", "day-2"]
    assert keys(since=to_datetime(second)) == ["day-1", "day-2"]
    assert keys(since=to_datetime(second + 1)) == ["day-2"]
    assert keys(until=to_datetime(second)) == ["day-0"]
    assert keys(since=to_datetime(second), until=to_datetime(third)) == ["day-1"]
    assert keys(since=to_datetime(third), until=to_datetime(second)) == []
    there = to_datetime(second).astimezone(datetime.timezone(datetime.timedelta(hours=-5)))
    assert keys(since=there, until=there + datetime.timedelta(milliseconds=1)) == ["day-1"]
    with monkeypatch.context() as patched:
        patched.setenv("TZ", "America/New_York")
        time.tzset()
        naive = to_datetime(second).replace(tzinfo=None)
        assert keys(since=naive, until=naive + datetime.timedelta(milliseconds=1)) == ["day-1"], (
            "a naive datetime means UTC"
        )
    time.tzset()

    def told(bounds: str) -> list[str]:
        result = answer(f"quarantine list t --format json {bounds}")
        assert result.code == 0, result.err
        return [json.loads(line)["key"] for line in result.out.splitlines()]

    assert told("--since 2023-11-15T22:13:20Z") == ["day-1", "day-2"]
    assert told("--since 2023-11-15T17:13:20-05:00 --until 2023-11-16T22:13:20Z") == ["day-1"]
    assert told("--until 2023-11-15") == ["day-0"]
    assert told("--since 2033-01-01") == []
    for wrong in ("--since yesterday", "--until 5"):
        assert (
            answer(f"quarantine list t {wrong}").code,
            "is not a timestamp such as" in answer(f"quarantine list t {wrong}").err,
        ) == (2, True)


@pytest.mark.long
def test_corrected_file_replaces_selected_records(
    lake: Lake, tmp_path: Path, clock: Clock, answer: Callable[[str], CliResult]
) -> None:
    """The file needs one record per selected record, in listing order. Its path is recorded."""
    topic = create_gated_topic(lake, tmp_path)
    topic.append(
        [make_record("a", -1), make_record("b", 2), make_record("c", -3), {"key": "d", "value": {"n": "many"}}]
    )
    clock.tick(1)
    topic.append([make_record("e", -5)])

    def file(name: str, *records: dict[str, Any]) -> str:
        return write_lines(tmp_path / f"{name}.ndjson", *map(json.dumps, records))

    for named, code, message in (
        (
            file("few", make_record("a", 1), make_record("c", 3)),
            2,
            "2 corrected records for 3 selected records. Nothing was written. Supply one for each",
        ),
        (
            file("bad", make_record("a", 1), make_record("c", 0), make_record("e", 5)),
            3,
            "positive (1 of 3 break it) failed",
        ),
        (file("none", make_record("a", 1), {"key": None, "value": None}, make_record("e", 5)), 2, "line 2"),
        (str(tmp_path / "missing.ndjson"), 5, "missing.ndjson"),
    ):
        refused = answer(f"quarantine requeue t --rule positive --corrected {named}")
        assert (refused.code, message in refused.err) == (code, True), refused.err
    with pytest.raises(InvalidRequest, match="2 corrected records for 3 selected records"):
        topic.requeue(rule="positive", corrected=str(tmp_path / "few.ndjson"))
    assert (topic.ends(), topic.quarantined().count()) == ({0: 1}, 4)
    mended = file("all", make_record("a", 1, "first"), make_record("c", 3), make_record("e", 5))
    assert topic.requeue(rule="positive", corrected=mended).offsets == {0: (1, 4)}
    result = answer(f"quarantine requeue t --corrected {file('d', make_record('d', 4))}")
    assert (result.code, result.out) == (0, "t: requeued 1 record: offsets [4, 5) of partition 0\n"), result.err
    topic.merge()
    assert {row["key"]: (row["n"], row["text"]) for row in topic.latest().collect()} == {
        "a": (1, "first"),
        "b": (2, "x"),
        "c": (3, "x"),
        "d": (4, "x"),
        "e": (5, "x"),
    }
    notes = [row["note"] for row in topic.quarantined(closed=True).select("note").collect()]
    assert sorted(notes) == sorted([f"corrected by {mended}"] * 3 + [f"corrected by {tmp_path / 'd.ndjson'}"])


@pytest.mark.long
def test_drop_requires_reason(lake: Lake, tmp_path: Path, answer: Callable[[str], CliResult]) -> None:
    topic = create_gated_topic(lake, tmp_path)
    topic.append([make_record("a", -1)])
    for reason in ("", " \t"):
        for dry_run in (False, True):
            with pytest.raises(InvalidRequest, match="dropping records requires a reason, which is stored"):
                topic.drop(reason, dry_run=dry_run)
    result = answer("quarantine drop t --reason '' --yes")
    assert (result.code, "requires a reason, which is stored" in result.err) == (2, True)
    assert answer("quarantine drop t --yes").code == 2
    assert (topic.quarantined().count(), topic.quarantined(closed=True).count()) == (1, 0)


@pytest.mark.long
def test_oversized_record_is_quarantined(lake: Lake, tmp_path: Path) -> None:
    """It is stored in full, so that it can be corrected."""
    topic = create_gated_topic(lake, tmp_path, **{"max.message.bytes": 300})
    appended = topic.append(
        [make_record("a", 1), make_record("b", 2, "x" * 400), make_record("c", -3, "x" * 400), make_record("d", 4)]
    )
    assert (appended.records, appended.quarantined) == (2, 2)
    quarantined = {row["key"]: row for row in topic.quarantined().collect()}
    assert {
        key: (row["rules"], row["reason"].split(":")[0], len(row["value"]["text"]), row["raw"])
        for key, row in quarantined.items()
    } == {
        "b": (["MESSAGE_TOO_LARGE"], "MESSAGE_TOO_LARGE", 400, None),
        "c": (["MESSAGE_TOO_LARGE"], "MESSAGE_TOO_LARGE", 400, None),
    }
    assert topic.requeue(rule="MESSAGE_TOO_LARGE", fix={"text": "left(text, 10)", "n": "abs(n)"}).records == 2
    topic.merge()
    assert {row["key"]: (row["n"], len(row["text"])) for row in topic.latest().collect()} == {
        "a": (1, 1),
        "b": (2, 10),
        "c": (3, 10),
        "d": (4, 1),
    }


@pytest.mark.long
def test_a_token_is_not_read_as_sql(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = create_gated_topic(lake, tmp_path)
    token = r"0:9 it's `a` \ ${b}"
    topic.append([make_record("a", -1)], token=token)
    for reader in ("delta-rs", "spark"):
        monkeypatch.setenv("LAKELOG_METADATA_READER", reader)
        assert find_used_tokens(get_context(topic).log, [token, "0:10"]) == {token}
    assert topic.append([make_record("b", 1)], token="0:10").records == 1
