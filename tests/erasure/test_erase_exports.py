"""Erasure rewrites registered exports, and reports those that it cannot rewrite."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from unittest.mock import Mock

import pyarrow.parquet
import pytest

from lakelog import Conflict, Damaged, Lake, OffsetOutOfRange, Position, Topic
from lakelog.api.binding.access import get_context
from lakelog.latest.erasure.erased import build_key_digest_sql
from lakelog.maintenance.transfer import export_registry, manifest
from tests.compaction.topics import append, read_people
from tests.interleaving import run_before_first_call


def read_export_keys(export: Path) -> set[str]:
    """Read the keys of all files in an export, including those not in the manifest."""
    return {
        key
        for file in export.rglob("*.parquet")
        for key in pyarrow.parquet.read_table(file)["key"].to_pylist()
        if key is not None
    }


def create_people_topic(lake: Lake) -> Topic:
    """Create a topic that has ann both in a snapshot and in the log after it."""
    topic = lake.create_topic(
        "people", key="STRING", value="mail STRING", partitions=2, settings={"compaction.strategy": "timestamp"}
    )
    append(topic, ann="a1", bob="b1", eve="e1")
    topic.merge()
    topic.snapshot("s")
    append(topic, bob="b2", ann="a2", kim="k1")
    return topic


@pytest.mark.long
def test_erase_rewrites_exports(lake: Lake, tmp_path: Path) -> None:
    topic = create_people_topic(lake)
    topic.export(tmp_path / "whole", "s")
    version = topic.merge().version
    topic.export(tmp_path / "latest")
    before = (tmp_path / "whole" / manifest.NAME).read_text()
    planned = topic.erase("ann", dry_run=True)
    assert (planned.removed["exports"], read_export_keys(tmp_path / "latest")) == (3, {"ann", "bob", "eve", "kim"})
    assert (tmp_path / "whole" / manifest.NAME).read_text() == before, "a dry run writes nothing"

    erased = topic.erase("ann")
    assert erased.removed == planned.removed
    assert [read_export_keys(tmp_path / export_name) for export_name in ("whole", "latest")] == [
        {"bob", "eve", "kim"}
    ] * 2
    assert not any("the export" in holder.where for holder in erased.held)
    assert topic.erase("ann").removed["exports"] == 0

    topic.export(tmp_path / "old", version)
    assert read_export_keys(tmp_path / "old") == {"bob", "eve", "kim"}, "an export of an old version excludes the key"

    other = Lake(lake.spark, str(tmp_path / "other"), clock=lake.clock)
    imported = other.import_topic(tmp_path / "whole")
    assert read_people(imported) == {"bob": "b1", "eve": "e1"}
    assert [(row["key"], row["offset"]) for row in imported.read().collect()] == [("bob", 3), ("kim", 5)]
    assert imported.verify().problems == []
    with pytest.raises(OffsetOutOfRange):
        imported.read(since=Position({0: 3, 1: 0}, 0))
    imported.merge()
    append(imported, ann="new")
    imported.merge()
    assert read_people(imported) == {"ann": "new", "bob": "b2", "eve": "e1", "kim": "k1"}
    assert imported.verify().problems == []
    metadata = json.loads((tmp_path / "latest" / manifest.NAME).read_text())
    assert (metadata["rows"], metadata["records"]) == (3, 0)


@pytest.mark.soak
def test_concurrent_erase_aborts_export(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = create_people_topic(lake)
    run_before_first_call(monkeypatch, manifest, "list_files", lambda: lake.topic("people").erase("ann"))
    with pytest.raises(Conflict, match="erased during the export"):
        topic.export(tmp_path / "out")
    assert read_export_keys(tmp_path / "out") == set()
    topic.merge()
    topic.export(tmp_path / "out")
    assert read_export_keys(tmp_path / "out") == {"bob", "eve", "kim"}


@pytest.mark.soak
def test_failed_export_rewrite_is_reported_and_retried(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers an interrupted rewrite, and exports that are incomplete, corrupt, missing or replaced."""
    topic = create_people_topic(lake)
    for name in ("cut", "half", "broken", "gone", "of_another"):
        topic.export(tmp_path / name)
    (tmp_path / "half" / manifest.NAME).unlink()
    (tmp_path / "broken" / manifest.NAME).write_text("{")
    shutil.rmtree(tmp_path / "gone")
    shutil.rmtree(tmp_path / "of_another")
    other = lake.create_topic("others", key="STRING", value="mail STRING")
    append(other, ann="theirs")
    other.merge()
    other.export(tmp_path / "of_another")

    write = manifest.write
    with monkeypatch.context() as patched:
        patched.setattr(export_registry.manifest, "write", lambda *_: (_ for _ in ()).throw(OSError("interrupted")))
        erased = topic.erase("ann")
    assert manifest.write is write
    export_holders = {
        Path(holder.where.split(",")[0].removeprefix("the export ")).name: holder.where
        for holder in erased.held
        if "the export" in holder.where
    }
    assert (
        sorted(export_holders) == ["broken", "cut", "half"]
        and "incomplete: not searched" in export_holders["half"]
        and "interrupted" in export_holders["cut"]
    )
    with pytest.raises(Damaged, match="is not in the manifest"):
        lake.import_topic(tmp_path / "cut", name="copy")

    shutil.rmtree(tmp_path / "broken")
    shutil.rmtree(tmp_path / "half")
    again = topic.erase("ann")
    assert not any("the export" in holder.where for holder in again.held)
    assert again.removed["exports"] == 2, "one silver row and one log record in the interrupted rewrite"
    assert (read_export_keys(tmp_path / "cut"), read_export_keys(tmp_path / "of_another")) == (
        {"bob", "eve", "kim"},
        {"ann"},
    )
    assert read_people(lake.import_topic(tmp_path / "cut", name="copy")) == {"bob": "b1", "eve": "e1"}


@pytest.mark.long
def test_erasure_does_not_hide_damage(lake: Lake, tmp_path: Path) -> None:
    """The key is only in the silver part, so this covers damage in a rewritten part and in an untouched one."""
    log = get_context(lake.create_topic("people", key="STRING", value="STRING")).log
    export = tmp_path / "export"

    def write(name: str, *names: str) -> None:
        (export / name).parent.mkdir(parents=True, exist_ok=True)
        rows = pyarrow.table({"key": names, "control": pyarrow.nulls(len(names), pyarrow.string())})
        pyarrow.parquet.write_table(rows, export / f"{name}.parquet")

    write("silver/intact", "ann", "bob")
    for name in ("silver/lost", "silver/changed", "log/lost", "log/changed", "log/intact"):
        write(name, "eve")
    files = manifest.list_files(str(export))
    manifest.write(str(export), manifest.Manifest("people", log.uuid, "", 1, {}, "", 0, "s", {}, {}, 4, 3, 0, files))
    export_registry.register(log, str(export), now=0)
    for part in ("silver", "log"):
        (export / part / "lost.parquet").unlink()
        write(f"{part}/changed", "kim")
    [[digest]] = lake.spark.sql(
        f"SELECT {build_key_digest_sql(log.uuid, log.types.key)} FROM (SELECT 'ann' AS key)"
    ).collect()

    assert export_registry.erase_keys(log, [digest]) == export_registry.ExportOccurrences(1, [])
    assert read_export_keys(export) == {"bob", "eve", "kim"}
    with pytest.raises(Damaged) as caught:
        manifest.verify_files(str(export), manifest.read(str(export)))
    assert (
        ": log/changed.parquet was changed; log/lost.parquet is missing;"
        " silver/changed.parquet is missing; silver/lost.parquet is missing. "
    ) in str(caught.value)


def test_error_without_message_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(export_registry, "_list_directories", lambda log: ["/export"])
    monkeypatch.setattr(export_registry, "_find_originals", lambda log: {})
    monkeypatch.setattr(manifest, "read", Mock(side_effect=TimeoutError()))
    [holder] = export_registry.find_keys(Mock(), ["digest"]).held
    assert holder.where == "the export /export, which could not be searched or rewritten: TimeoutError"


@pytest.mark.parametrize("content", [b'{"topic": "\xff"}', b"", b"[]", b'{"format": 1}'])
def test_invalid_manifest_is_damaged(tmp_path: Path, content: bytes) -> None:
    (tmp_path / manifest.NAME).write_bytes(content)
    with pytest.raises(Damaged, match="is not a valid manifest"):
        manifest.read(str(tmp_path))
