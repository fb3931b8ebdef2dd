"""Tokens are removed with their records, and a known token takes precedence over other errors."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.errors import ExpectedOffsetMismatch, FencedEpoch
from lakelog.ingest.staging import spark as staging
from lakelog.log import bulk
from tests.interleaving import run_before_first_call

if TYPE_CHECKING:
    from collections.abc import Callable

    from lakelog import Lake, Topic


@pytest.fixture
def topic(lake: Lake) -> Topic:
    return lake.create_topic("t", key="STRING", value="STRING")


def read_values(topic: Topic) -> list[int]:
    return sorted(int(row["value"]) for row in topic.read().collect())


def write_numbered_records(folder: Path, count: int) -> str:
    """Write a file with the given number of records."""
    file = folder / "long.ndjson"
    file.write_text("".join(json.dumps({"key": f"k{index}", "value": str(index)}) + "\n" for index in range(count)))
    return str(file)


def take_snapshot(lake: Lake) -> None:
    """Take a snapshot as another process would during a load."""
    other = lake.topic("t")
    other.merge()
    other.snapshot("first")


def run_during_staging(monkeypatch: pytest.MonkeyPatch, what: Callable[[], Any]) -> None:
    """Run an action once, while the next append reads its records."""
    staged = staging.stage_request

    def slow(*args: Any, **kwargs: Any) -> Any:
        monkeypatch.setattr(staging, "stage_request", staged)
        what()
        return staged(*args, **kwargs)

    monkeypatch.setattr(staging, "stage_request", slow)


@pytest.mark.long
def test_restore_keeps_tokens_of_surviving_chunks(lake: Lake, topic: Topic, tmp_path: Path) -> None:
    file = write_numbered_records(tmp_path, 30)

    def tell(done: int, total: int) -> None:
        if done == 10:
            take_snapshot(lake)

    topic.load(file, identity="long", chunk=10, tell=tell)
    topic.restore("first")
    assert topic.ends() == {0: 10}

    again = topic.load(file, identity="long", chunk=10)

    assert (again.found, again.chunks, again.offsets, read_values(topic)) == (1, 3, {0: (0, 30)}, list(range(30)))


@pytest.mark.long
def test_load_does_not_resume_after_removed_chunks(
    lake: Lake, topic: Topic, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The restore happens after the load has looked up its chunks and before it writes the next one."""
    file = write_numbered_records(tmp_path, 6)

    def tell(done: int, total: int) -> None:
        if done == 2:
            take_snapshot(lake)
        if done == 4:
            raise InterruptedError

    with pytest.raises(InterruptedError):
        topic.load(file, identity="long", chunk=2, tell=tell)
    with (
        monkeypatch.context() as patch,
        pytest.raises(FencedEpoch, match=r"the log was restored during the load \(expected epoch 0, found 1\)"),
    ):
        run_before_first_call(patch, bulk, "_slice_batch", lambda: lake.topic("t").restore("first"))
        topic.load(file, identity="long", chunk=2)
    assert read_values(topic) == [0, 1]
    assert (topic.load(file, identity="long", chunk=2).found, read_values(topic)) == (1, list(range(6)))


@pytest.mark.long
def test_concurrent_token_takes_precedence_over_expected_offset(
    lake: Lake, topic: Topic, monkeypatch: pytest.MonkeyPatch
) -> None:
    records = [{"key": "a", "value": "1"}]
    first = []
    run_during_staging(
        monkeypatch, lambda: first.append(lake.topic("t").append(records, token="one", expected_offset={0: 0}))
    )

    again = topic.append(records, token="one", expected_offset={0: 0})

    assert (again.repeated, again.offsets, again.batch, topic.ends()) == (True, {0: (0, 1)}, first[0].batch, {0: 1})
    run_during_staging(monkeypatch, lambda: lake.topic("t").append(records, token="two"))
    with pytest.raises(ExpectedOffsetMismatch):
        topic.append(records, token="three", expected_offset={0: 1})


@pytest.mark.long
def test_two_processes_share_one_bulk_load(lake: Lake, topic: Topic, tmp_path: Path) -> None:
    file = write_numbered_records(tmp_path, 3)

    def beside(done: int, total: int) -> None:
        if done == 1:
            lake.topic("t").load(file, identity="long", chunk=1)

    loaded = topic.load(file, identity="long", chunk=1, tell=beside)

    assert (loaded.found, loaded.chunks, loaded.offsets, read_values(topic)) == (0, 3, {0: (0, 3)}, [0, 1, 2])


@pytest.mark.soak
def test_surviving_token_takes_precedence_over_concurrent_restore(
    lake: Lake, topic: Topic, monkeypatch: pytest.MonkeyPatch
) -> None:
    records = [{"key": "a", "value": "1"}]

    def first() -> None:
        other = lake.topic("t")
        other.append(records, token="one")
        other.merge()
        other.snapshot("s")
        other.restore("s")

    run_during_staging(monkeypatch, first)
    assert topic.append(records, token="one", epoch=0).repeated
    with pytest.raises(FencedEpoch):
        topic.append(records, token="two", epoch=0)
    assert read_values(topic) == [1]


@pytest.mark.long
def test_token_may_equal_a_load_identity(topic: Topic, tmp_path: Path) -> None:
    file = tmp_path / "x.ndjson"
    file.write_text(json.dumps({"key": "a", "value": "1"}) + "\n", encoding="utf-8")
    topic.load(str(file), identity="orders")
    assert topic.append([{"key": "b", "value": "2"}], token="orders").offsets == {0: (1, 2)}
    assert topic.append([{"key": "b", "value": "2"}], token="orders").repeated
    assert topic.load(str(file), identity="orders").found == 1
    assert read_values(topic) == [1, 2]
