"""Inspect a local lake's tables through their files, without lakelog."""

from __future__ import annotations

import json
import os
import tarfile
import time
from pathlib import Path
from typing import Any


def read_table_version(table: Path) -> int:
    """Return the version of a Delta table's newest commit file."""
    return max((int(file.stem) for file in (table / "_delta_log").glob("*.json")), default=-1)


def read_versions(root: str, topic: str) -> dict[str, int]:
    """Return the version of each of a topic's tables, to check that an operation wrote nothing."""
    return {
        folder.name: read_table_version(folder)
        for folder in sorted(Path(root, topic).iterdir())
        if (folder / "_delta_log").is_dir()
    }


def read_commits(table: Path) -> list[dict[str, Any]]:
    """Return the ``commitInfo`` of each commit, oldest first."""
    history = []
    for file in sorted((table / "_delta_log").glob("*.json")):
        lines = [json.loads(line) for line in file.read_text(encoding="utf-8").splitlines()]
        history += [line["commitInfo"] for line in lines if "commitInfo" in line]
    return history


def read_append_metadata(bronze: Path) -> list[dict[str, Any]]:
    """Return each append's commit metadata. Assert that none was blind, which would skip conflict detection."""
    annotated = [
        (json.loads(commit["userMetadata"]), commit) for commit in read_commits(bronze) if "userMetadata" in commit
    ]
    appends = [
        (metadata, commit["isBlindAppend"]) for metadata, commit in annotated if metadata.get("lakelog") == "append"
    ]
    assert [metadata for metadata, blind in appends if blind is not False] == [], f"{bronze}: blind appends"
    return [metadata for metadata, _ in appends]


def find_int96_files(root: Path) -> list[Path]:
    """List the Parquet data files that use INT96 timestamps, Spark's default."""
    import pyarrow.parquet

    def read_physical_types(file: Path) -> set[str]:
        schema = pyarrow.parquet.read_metadata(file).schema
        return {schema.column(index).physical_type for index in range(len(schema))}

    return [
        file
        for file in sorted(root.rglob("*.parquet"))
        if "_delta_log" not in file.parts and "INT96" in read_physical_types(file)
    ]


def unpack_lake(archive: Path, folder: Path) -> None:
    """Unpack a stored lake and shift its file times so that the newest file was written a minute ago.

    Delta dates a commit by its file's modification time, so the lake's versions would otherwise leave the time travel
    retention as the archive ages.
    """
    with tarfile.open(archive) as files:
        if hasattr(tarfile, "data_filter"):
            files.extractall(folder, filter="data")
        else:
            files.extractall(folder)
        shift = time.time() - 60 - max(member.mtime for member in files)
        for member in files:
            os.utime(folder / member.name, (member.mtime + shift, member.mtime + shift))


def write_lines(path: Path, *lines: str) -> str:
    """Write lines to a file and return its path as a string."""
    path.write_text("".join(line + "\n" for line in lines), encoding="utf-8")
    return str(path)


def expire_history(table: Path) -> None:
    """Describe a table with delta-rs, and remove all earlier commits, as Delta's log cleanup does after a month."""
    from deltalake import DeltaTable

    DeltaTable(table).alter.set_table_description("Looked after by the platform team")
    DeltaTable(table).create_checkpoint()
    newest = read_table_version(table)
    for file in (table / "_delta_log").glob("0*"):
        if int(file.name[:20]) < newest:
            file.unlink()
