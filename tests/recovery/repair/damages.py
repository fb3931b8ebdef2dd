"""The ways in which a table on a local disk loses files."""

from __future__ import annotations

import shutil
from pathlib import Path

from deltalake import DeltaTable


def find_data_file(table: Path, folder: str = "") -> Path:
    """Return the oldest live file in a folder. By default, that is one with rows rather than bookkeeping."""
    files = [Path(uri) for uri in DeltaTable(table).file_uris()]
    names = {file: str(file.relative_to(table)) for file in files}
    chosen = [file for file, name in names.items() if (folder in name if folder else "=-" not in name)]
    return min(chosen, key=lambda file: file.stat().st_mtime_ns)


def find_newest(table: Path, pattern: str) -> Path:
    return max(table.glob(f"_delta_log/0{pattern}"))


def cut(file: Path) -> None:
    content = file.read_bytes()
    file.write_bytes(content[: len(content) // 2].rstrip(b"}\n"))


def cut_commit(table: Path) -> None:
    """Cut the last commit. After a crash, it has no checksum file or checkpoint that could stand in."""
    commit = find_newest(table, "*.json")
    cut(commit)
    commit.with_suffix(".crc").unlink(missing_ok=True)
    # A table of one commit would have no definition left.
    if int(commit.stem) and (checkpoint := commit.with_suffix(".checkpoint.parquet")).exists():
        checkpoint.unlink()
        commit.with_name("_last_checkpoint").unlink()


def put_back(table: Path, backup: Path) -> None:
    """Replace a table by its copy in the backup of a lake."""
    shutil.rmtree(table)
    shutil.copytree(backup / table.parent.name / table.name, table)


FILE_DAMAGES = {
    "missing-data": lambda table: find_data_file(table).unlink(),
    "cut-data": lambda table: cut(find_data_file(table)),
    "missing-commit": lambda table: find_newest(table, "*.json").unlink(),
    "cut-commit": cut_commit,
    "missing-checkpoint": lambda table: find_newest(table, "*.checkpoint.parquet").unlink(),
    "cut-checkpoint": lambda table: cut(find_newest(table, "*.checkpoint.parquet")),
}
