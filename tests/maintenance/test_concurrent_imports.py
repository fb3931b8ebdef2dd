"""Two concurrent imports under one name: the one that creates the log also owns the latest table."""

from __future__ import annotations

import shutil
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Conflict, Damaged, InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.api.operations.topics import lifecycle
from lakelog.maintenance.transfer import load
from lakelog.metadata.progress import read_progress
from lakelog.storage import table_properties
from lakelog.storage.table_properties import IDENTITY
from tests.interleaving import run_before_first_call
from tests.snapshots.topics import append_records, read_live
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Topic

ROWS = {"a": "1", "b": "1"}


@pytest.fixture
def exported(lake: Lake, tmp_path: Path) -> Path:
    """Create an export with two keys in the latest table and an empty log."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, **ROWS)
    topic.merge()
    topic.export(tmp_path / "out")
    return tmp_path / "out"


def reopen_lake(lake: Lake) -> Lake:
    """Open a second handle on the lake."""
    return Lake(lake.spark, lake.root, clock=lake.clock)


def crash(*_: object, **__: object) -> None:
    raise KeyboardInterrupt


def assert_usable(topic: Topic, rows: dict[str, str]) -> None:
    """Assert that the topic has the given rows and accepts more."""
    assert (read_live(topic), topic.verify().problems) == (rows, [])
    assert not read_progress(get_context(topic).log).external, "the recovery must not look like a manual RESTORE"
    append_records(topic, z="1")
    topic.merge()
    assert (read_live(topic), topic.verify().problems, topic.repair().done) == ({**rows, "z": "1"}, [], [])


@pytest.mark.long
def test_second_import_waits_for_first(lake: Lake, exported: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a local disk, the second import waits for the lock, finds the topic and changes nothing."""
    answers: list[BaseException] = []

    def second() -> None:
        with pytest.raises((InvalidRequest, Conflict)) as caught:
            reopen_lake(lake).import_topic(exported, name="i")
        answers.append(caught.value)

    thread = threading.Thread(target=second)

    def begin() -> None:
        thread.start()
        thread.join(5)
        assert thread.is_alive(), f"the second import did not wait: {answers}"

    run_before_first_call(monkeypatch, load.bronze, "create", begin)
    topic = lake.import_topic(exported, name="i")
    thread.join(300)
    assert [getattr(answer, "name", "") for answer in answers] == ["TOPIC_ALREADY_EXISTS"]
    assert read_versions(lake.root, "i") == {"bronze": 0, "silver": 0}
    assert_usable(topic, ROWS)


@pytest.mark.soak
def test_winner_recovers_its_latest_table(lake: Lake, exported: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other import overwrites the table and is interrupted. Both run in one thread, and the lock is reentrant."""
    create, calls = load.bronze.create, []

    def create_log(*args: Any, **kwargs: Any) -> None:
        calls.append(kwargs["properties"][IDENTITY])
        if len(calls) > 1:
            raise KeyboardInterrupt
        with pytest.raises(KeyboardInterrupt):
            reopen_lake(lake).import_topic(exported, name="i")
        create(*args, **kwargs)

    monkeypatch.setattr(load.bronze, "create", create_log)
    topic = lake.import_topic(exported, name="i")
    assert topic.uuid == calls[0] != calls[1]
    assert [snapshot.version for snapshot in topic.snapshots()] == [0]
    assert_usable(topic, ROWS)


@pytest.mark.soak
@pytest.mark.parametrize("end", ["recovers", "interrupted"])
def test_late_import_cannot_take_over_latest_table(
    lake: Lake, exported: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    """The slow import finds no log, and overwrites the latest table after the topic is already in use."""
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(load.bronze, "create", crash)
        lake.import_topic(exported, name="i")

    def first() -> None:
        topic = reopen_lake(lake).import_topic(exported, name="i")
        append_records(topic, c="1")
        topic.merge()
        if end == "interrupted":
            monkeypatch.setattr(load.bronze, "create", crash)

    run_before_first_call(monkeypatch, load.tables, "create", first)
    with pytest.raises(Conflict if end == "recovers" else KeyboardInterrupt):
        lake.import_topic(exported, name="i")
    topic = lake.topic("i")
    if end == "interrupted":
        with pytest.raises(Damaged, match=r"another log.*run repair\(\)"):
            topic.merge()
        assert topic.repair().problems != []
    assert_usable(topic, {**ROWS, "c": "1"})


@pytest.mark.soak
def test_loser_leaves_winner_unchanged(lake: Lake, exported: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run_before_first_call(
        monkeypatch, load.bronze, "create", lambda: reopen_lake(lake).import_topic(exported, name="i")
    )
    with pytest.raises(Conflict):
        lake.import_topic(exported, name="i")
    before = read_versions(lake.root, "i")
    assert before == {"bronze": 0, "silver": 1}
    assert_usable(lake.topic("i"), ROWS)


@pytest.mark.soak
@pytest.mark.parametrize("lost", ["gone", "another's"])
def test_lost_imported_table_is_not_recreated_empty(
    lake: Lake, exported: Path, monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    """The import is interrupted after creating the log. Then the latest table, which has the only rows, is lost."""
    monkeypatch.setattr(table_properties, "CREATE_TIMEOUT_SECONDS", 0.1)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(lifecycle, "_complete_topic", crash)
        lake.import_topic(exported, name="i")
    silver = Path(lake.root, "i", "silver")
    shutil.rmtree(silver)
    if lost == "another's":
        shutil.copytree(Path(lake.root, "t", "silver"), silver)
    for call in (
        lambda: lake.import_topic(exported, name="i"),
        lambda: lake.create_topic("i", key="STRING", value="STRING"),
    ):
        with pytest.raises(Damaged, match="Delete the topic .*, then import the export again"):
            call()
        assert silver.exists() == (lost == "another's")
    lake.delete_topic("i")
    assert_usable(lake.import_topic(exported, name="i"), ROWS)


@pytest.mark.soak
def test_unlisted_topic_without_latest_table_is_repairable(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log end offset shows that the topic has had records, even if they were removed."""
    monkeypatch.setattr(table_properties, "CREATE_TIMEOUT_SECONDS", 0.1)
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, **ROWS)
    topic.merge()
    shutil.rmtree(topic.silver.path or "")
    get_context(lake).table.register_topic("t", None)
    with pytest.raises(Damaged, match=r"Run repair\(\)"):
        lake.create_topic("t", key="STRING", value="STRING")
    assert not Path(topic.silver.path or "").exists()
    topic = lake.topic("t")
    assert topic.repair().done == ["the latest table was rebuilt"]
    assert_usable(topic, ROWS)
