"""Truncation blockers and export manifests, without Spark."""

from __future__ import annotations

from pathlib import Path

import pytest

from lakelog import Damaged, InvalidConfig, NotFound, Position
from lakelog.compaction.truncate import LogDependents, compute_new_starts, find_blockers
from lakelog.maintenance.transfer import manifest
from lakelog.maintenance.transfer.manifest import File, Manifest
from lakelog.metadata.positions import Registration
from lakelog.model.positions import SnapshotPosition
from tests.metadata.states import make_state


def make_registration(group: str, *offsets: int) -> Registration:
    return Registration(group, Position(dict(enumerate(offsets)), 0), 0, 1000)


def test_only_affected_readers_and_snapshots_block() -> None:
    states = {0: make_state(), 1: make_state(start=3)}
    target = SnapshotPosition(0, {0: 5, 1: 2})
    starts = compute_new_starts(states, target)
    assert starts == {0: 5, 1: 3}, "a start beyond the snapshot's end stays"

    readers = [
        make_registration("behind", 4, 3),
        make_registration("there", 5, 3),
        make_registration("ahead", 9, 9),
        make_registration("too late", 1, 2),
        make_registration("at the start", 0, 3),
    ]
    kept = [
        SnapshotPosition(0, {0: 4, 1: 3}, "old", 1, "0@4,3"),
        SnapshotPosition(0, {0: 5, 1: 3}, "new", 2),
        SnapshotPosition(0, {0: 4, 1: 2}, "gone", 0),
    ]
    blockers = find_blockers(states, {0: 9, 1: 9}, starts, LogDependents([], kept, readers), versioned=False)

    assert blockers == [
        "the group behind is at offset 4 of partition 0",
        "the group at the start is at offset 0 of partition 0",
        "the snapshot old (epoch 0, end offsets 0: 4, 1: 3) needs the log from offset 4 of partition 0",
    ]


def test_diverged_reader_blocks_from_rewind_offset() -> None:
    states = {0: make_state(epochs=((0, 0), (1, 5)))}
    readers = [make_registration(group, offset) for group, offset in (("ahead", 8), ("back before", 5), ("behind", 2))]

    def found(start: int) -> list[str]:
        return find_blockers(states, {0: 9}, {0: start}, LogDependents([], [], readers), versioned=False)

    ahead, before, behind = (
        "the group ahead is at offset 8 of partition 0 and must rewind to 5",
        "back before is at offset 5",
        "is at offset 2",
    )
    assert found(2) == []
    assert [behind in message for message in found(3)] == [True]
    assert found(5) == found(3)
    assert (found(6)[0], [before in message for message in found(6)], [behind in message for message in found(6)]) == (
        ahead,
        [False, True, False],
        [False, False, True],
    )
    moved = {0: make_state(epochs=((0, 0), (1, 5)), start=6)}
    assert find_blockers(moved, {0: 9}, {0: 9}, LogDependents([], [], readers), versioned=False) == [], (
        "the rewind offset is already gone, so the reader must load a snapshot anyway"
    )


def test_diverged_snapshot_does_not_block() -> None:
    """After a restore to offset 5, the log does not continue a snapshot that ends at 7."""
    states = {0: make_state(epochs=((0, 0), (1, 5)))}
    before, after = SnapshotPosition(0, {0: 4}, "before", 1, "0@4"), SnapshotPosition(0, {0: 7}, "after", 2, "0@7")
    blockers = find_blockers(states, {0: 9}, {0: 9}, LogDependents([], [before, after], []), versioned=False)
    assert [blocker.split(" (")[0] for blocker in blockers] == ["the snapshot before"]


def test_registration_expires() -> None:
    assert [make_registration("g", 0).is_active(now) for now in (0, 999, 1000, 2000)] == [True, True, False, False]


def make_export(folder: Path) -> Manifest:
    for name in ("silver/a.parquet", "log/b.parquet", "log/_SUCCESS"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(name.encode())
    metadata = Manifest("t", "id", "{}", 1, {}, "{}", 0, "s", {}, {}, 0, 0, 3, manifest.list_files(str(folder)))
    manifest.write(str(folder), metadata)
    return metadata


def test_manifest_lists_files_with_checksums(tmp_path: Path) -> None:
    assert not manifest.is_occupied(str(tmp_path / "none"))
    metadata = make_export(tmp_path / "out")

    assert [file.path for file in metadata.files] == ["log/b.parquet", "silver/a.parquet"]
    assert (
        metadata.files[0] == File("log/b.parquet", 13, metadata.files[0].sha256) and len(metadata.files[0].sha256) == 64
    )
    assert manifest.read(str(tmp_path / "out")) == metadata
    assert manifest.is_occupied(str(tmp_path / "out"))
    manifest.verify_files(str(tmp_path / "out"), metadata)


def test_manifest_mismatches_are_reported(tmp_path: Path) -> None:
    metadata = make_export(tmp_path)
    (tmp_path / "log" / "b.parquet").write_bytes(b"LOG/b.parquet")
    (tmp_path / "log" / "c.parquet").write_bytes(b"")
    (tmp_path / "silver" / "a.parquet").unlink()

    with pytest.raises(Damaged) as raised:
        manifest.verify_files(str(tmp_path), metadata)
    for message in ("log/b.parquet was changed", "log/c.parquet is not in the manifest", "silver/a.parquet is missing"):
        assert message in str(raised.value)


def test_invalid_export_directory_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(NotFound, match="interrupted"):
        manifest.read(str(tmp_path))
    assert not manifest.is_occupied(str(tmp_path)), "an empty directory is available"
    (tmp_path / "log").mkdir()
    assert not manifest.is_occupied(str(tmp_path)), "so is one with an interrupted export"
    (tmp_path / "letter.txt").write_text("mine")
    assert manifest.is_occupied(str(tmp_path))
    for text, error in (("{}", Damaged), ("[]", Damaged), ("not json", Damaged), ('{"format": 99}', InvalidConfig)):
        (tmp_path / manifest.NAME).write_text(text)
        with pytest.raises(error):
            manifest.read(str(tmp_path))
