"""Interrupted and concurrent topic deletions, and what a deletion leaves alone."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.binding.access import get_context
from lakelog.errors import Conflict, Damaged, InvalidConfig, InvalidRequest, TopicNotFound
from lakelog.latest import upsert
from lakelog.log import guard
from lakelog.maintenance import delete, maintain
from tests.publishing.tables import create_customers, put, read_published

if TYPE_CHECKING:
    from lakelog import Lake


class SimulatedCrash(Exception):
    pass


def crash(*_: Any, **__: Any) -> None:
    raise SimulatedCrash


@pytest.mark.long
def test_next_write_completes_interrupted_deletion(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    for number, write in enumerate(("append", "merge", "create", "delete")):
        name = f"t{number}"
        topic = lake.create_topic(name, key="STRING", value="STRING", partitions=2)
        topic.append([{"key": "a", "value": "1"}])
        with monkeypatch.context() as patch, pytest.raises(SimulatedCrash):
            remove = delete.remove
            patch.setattr(
                delete,
                "remove",
                lambda spark, path, remove=remove: crash() if path.endswith("bronze") else remove(spark, path),
            )
            lake.delete_topic(name)
        assert (Path(topic.bronze.path or "").exists(), Path(topic.silver.path or "").exists()) == (True, False)
        assert topic.read().count() == 1, "a read must not complete the deletion"
        if write == "create":
            assert lake.create_topic(name, key="STRING", value="INT").status().records == 0
            assert name in lake.topics()
            continue
        if write == "delete":
            lake.delete_topic(name)
        else:
            with pytest.raises(TopicNotFound, match="The deletion is now complete"):
                topic.append([{"key": "b"}]) if write == "append" else topic.merge()
        assert not Path(lake.root, name).exists()
        with pytest.raises(TopicNotFound):
            lake.topic(name)
        assert lake.create_topic(name, key="STRING", value="STRING").status().records == 0


@pytest.mark.long
def test_running_writers_do_not_recreate_deleted_topic(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """A rebuild, merge or append that is about to commit creates no table, and the name can be reused."""
    for module, name, write in (
        (upsert.tables, "overwrite", lambda topic: topic.merge(rebuild=True)),
        (upsert.tables, "replace", lambda topic: topic.merge()),
        (guard, "_write_rows", lambda topic: topic.append([{"key": "c", "value": "1"}])),
    ):
        topic = lake.create_topic("t", key="STRING", value="STRING")
        topic.append([{"key": "a", "value": "1"}])
        topic.merge()
        topic.append([{"key": "b", "value": "1"}])
        original, seen = getattr(module, name), []

        def first(*args: Any, original: Any = original, seen: list[int] = seen, **kwargs: Any) -> Any:
            if not seen:
                seen.append(1)
                lake.delete_topic("t")
            return original(*args, **kwargs)

        with monkeypatch.context() as patch, pytest.raises((TopicNotFound, Conflict)):
            patch.setattr(module, name, first)
            patch.setattr(upsert, "OVERWRITE_THRESHOLD", 10)
            write(topic)
        assert seen
        # Delta may leave an empty directory, which has no commits and does not block the name.
        assert list(Path(lake.root, "t").rglob("*.json")) == []
        assert lake.topics() == []
    assert lake.create_topic("t", key="STRING", value="STRING").status().records == 0


@pytest.mark.soak
def test_slow_deletion_spares_recreated_topic(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The topic is recreated before the intent, before the drop, between two tables, or during recovery."""
    for number, (step, by) in enumerate(
        (("require_droppable", "delete"), ("drop", "delete"), ("remove", "delete"), ("drop", "append"))
    ):
        name = f"t{number}"
        topic = lake.create_topic(name, key="STRING", value="STRING")
        topic.append([{"key": "old", "value": "1"}])
        if by == "append":
            with monkeypatch.context() as patch, pytest.raises(SimulatedCrash):
                patch.setattr(delete, "remove", crash)
                lake.delete_topic(name)
        original, seen = getattr(delete, step), []

        def later(
            *args: Any, name: str = name, step: str = step, original: Any = original, seen: list[int] = seen
        ) -> Any:
            first, deletion = not seen, None
            seen.append(1)
            if step == "remove":
                deletion = original(*args)
            if first:
                lake.delete_topic(name)
                recreated = lake.create_topic(name, key="STRING", value="STRING")
                recreated.append([{"key": "new", "value": "1"}])
                recreated.merge()
            return deletion if step == "remove" else original(*args)

        with monkeypatch.context() as patch:
            patch.setattr(delete, step, later)
            if by == "delete":
                lake.delete_topic(name)
            else:
                with pytest.raises(TopicNotFound, match="The deletion is now complete"):
                    topic.append([{"key": "b", "value": "1"}])
        assert seen
        again = lake.topic(name)
        assert ([row["key"] for row in again.read().collect()], again.status().intent) == (["new"], None)
        assert [row["key"] for row in again.latest().collect()] == ["new"]
        lake.delete_topic(name)
        assert (lake.topics(), Path(lake.root, name).exists()) == ([], False)


@pytest.mark.long
@pytest.mark.parametrize("lost", ["bronze/_delta_log", "bronze"])
def test_create_does_not_overwrite_topic_with_lost_log(lost: str, lake: Lake, tmp_path: Path) -> None:
    """The remaining data files or latest table may be the only copy of the data."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    topic.merge()
    # Work on a copy, because this process has cached the tables at their original paths.
    again = type(lake)(lake.spark, str(shutil.copytree(lake.root, tmp_path / "copy")), clock=lake.clock)
    shutil.move(Path(again.root, "t", lost), tmp_path / "lost")
    before = sorted(Path(again.root, "t").rglob("*"))
    for _ in range(2):
        with pytest.raises(
            Damaged,
            match="the Delta log of .*/bronze is missing, but data remains in .*silver.*remove it with delete_topic",
        ):
            again.create_topic("t", key="STRING", value="STRING")
    assert sorted(Path(again.root, "t").rglob("*")) == before
    if lost == "bronze":
        assert len(again.delete_topic("t").tables) == 1
        assert again.create_topic("t", key="STRING", value="STRING").status().records == 0
    else:
        shutil.move(tmp_path / "lost", Path(again.root, "t", lost))
        assert [row["key"] for row in again.topic("t").latest().collect()] == ["a"]


@pytest.mark.long
def test_other_tables_and_files_in_the_topics_directory_stay(lake: Lake) -> None:
    folder = Path(lake.root, "sales")
    customers = create_customers(lake, str(folder / "customers"))
    put(customers, k1="a")
    customers.publish()
    sales = lake.create_topic("sales", key="STRING", value="STRING")
    with pytest.raises(InvalidConfig, match="is in the lake's directory sales"):
        customers.configure({"publish.table": str(folder / "other")})
    unused = maintain.derive_copy_name("unused")
    for name in ("incoming", "snapshot_may", unused):
        (folder / name).mkdir()
        (folder / name / "1.csv").write_text("id\n1\n")
    assert maintain.drop_unused_copies(get_context(sales).log) == [unused]
    for name in (unused, "quarantine"):
        shutil.copytree(folder / "silver", folder / name)
    lake.delete_topic("sales")
    assert sorted(entry.name for entry in folder.iterdir()) == ["customers", "incoming", "snapshot_may"]
    assert read_published(customers) == [(1, "a")]

    shutil.copytree(folder / "customers", Path(lake.root, "clients"))
    with pytest.raises(InvalidRequest, match="clients, which already exists"):
        lake.create_topic("clients")
