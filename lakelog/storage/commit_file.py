"""Read the commit files in a ``_delta_log`` directly, to detect table changes without a Spark job.

This works on a local disk, and in an object store that delta-rs can reach. Other tables count as remote. In an object
store, finding out whether a commit is the latest costs one listing, and each commit file is read once.
"""

from __future__ import annotations

import contextlib
import datetime
import json
import logging
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.model.names import TableRef
from lakelog.storage.catalog_files import is_unlisted, locate
from lakelog.storage.commit_names import COMMIT_NAME, LOG, name_commit, parse_version
from lakelog.storage.deltars import mirror
from lakelog.storage.deltars.stores import READER_VARIABLE
from lakelog.storage.location import resolve_local_path

if TYPE_CHECKING:
    from pyspark.sql import Row, SparkSession

# A repair leaves this empty file for a lost commit, so that the commit before it is not taken for the latest.
GAP_MARKER = ".{version:020}.lost"
# From this version on, a process avoids listing a local log twice. A continuous run adds 35,000 files to it in a day.
LONG_LOG_VERSIONS = 200
# The DESCRIBE HISTORY columns that are copied unchanged from ``commitInfo``.
HISTORY_COLUMNS = (
    "userId",
    "userName",
    "operation",
    "job",
    "notebook",
    "clusterId",
    "readVersion",
    "isolationLevel",
    "isBlindAppend",
    "operationMetrics",
    "userMetadata",
    "engineInfo",
)


@dataclass(frozen=True)
class CommitFile:
    """A commit's version and file identity, which distinguishes it from the same version of a recreated table."""

    version: int
    inode: int
    size_bytes: int
    modified_ns: int


# By directory, the newest commit that was found in a long log.
_last_found: dict[str, CommitFile] = {}


def find_latest(spark: SparkSession | None, table: TableRef) -> CommitFile | None:
    """Find the latest commit of a table.

    Returns:
        None if the table is remote or has no commit. The caller must then ask Delta.

    Cost: one directory listing, or a few stat calls for a long local log. `is_current` checks a known commit.
    """
    folder = _get_log_directory(spark, table)
    if folder is None:
        listed = _find_mirror(spark, table)
        return None if listed is None or listed.version is None else _get_listed(listed, listed.version)
    version = _find_latest_version(folder)
    latest = None if version is None else get_if_latest(spark, table, version)
    if latest is not None and latest.version >= LONG_LOG_VERSIONS:
        _last_found[folder] = latest
    return latest


def _find_latest_version(folder: str) -> int | None:
    known = _last_found.get(folder)
    if known is not None and known == _stat_commit(folder, known.version):
        version = known.version
        while _stat_commit(folder, version + 1) is not None:
            version += 1
        if not _has_successor(folder, version):
            return version
    try:
        name = max(filter(COMMIT_NAME.fullmatch, os.listdir(folder)), default=None)
    except OSError:
        return None
    return None if name is None else parse_version(name)


def get_if_latest(spark: SparkSession | None, table: TableRef, version: int) -> CommitFile | None:
    """Return the commit file of ``version`` if it is the latest, otherwise None. Cost: three stat calls."""
    folder = _get_log_directory(spark, table)
    if folder is None:
        latest = find_latest(spark, table)
        return latest if latest is not None and latest.version == version else None
    return None if _has_successor(folder, version) else _stat_commit(folder, version)


def _has_successor(folder: str, version: int) -> bool:
    names = (name_commit(version + 1), GAP_MARKER.format(version=version + 1))
    return any(os.path.exists(os.path.join(folder, name)) for name in names)


def is_current(spark: SparkSession | None, table: TableRef, seen: CommitFile | None) -> bool:
    """Return whether a commit is still the latest. Cost: three stat calls, whereas Delta lists the directory."""
    return seen is not None and seen == get_if_latest(spark, table, seen.version)


def is_unchanged(spark: SparkSession | None, table: TableRef, seen: CommitFile) -> bool:
    """Return whether a commit file is unchanged, so the table was not recreated. Cost: one stat call."""
    # In an object store, only a new listing shows that.
    _find_mirror(spark, table)
    return seen == find_commit(spark, table, seen.version)


def find_commit(spark: SparkSession | None, table: TableRef, version: int) -> CommitFile | None:
    """Return the commit file of a version, or None if it is missing or remote. Cost: one stat call."""
    folder = _get_log_directory(spark, table)
    if folder is not None:
        return _stat_commit(folder, version)
    listed = _find_mirror(spark, table, version)
    return None if listed is None else _get_listed(listed, version)


def read_user_metadata(spark: SparkSession | None, table: TableRef, version: int) -> str | None:
    """Read a commit's ``userMetadata``. Return None if it has none, does not exist or is remote."""
    info = read_commit_info(spark, table, version)
    metadata = None if info is None else info.get("userMetadata")
    return None if metadata is None else str(metadata)


def read_commit_info(spark: SparkSession | None, table: TableRef, version: int) -> dict[str, Any] | None:
    """Read a commit's ``commitInfo``. Return None if the commit does not exist or is remote."""
    folder = _get_log_directory(spark, table)
    if folder is not None:
        return _read_commit_info(folder, version)
    listed = _find_mirror(spark, table, version)
    with contextlib.suppress(Exception):  # as in `_find_mirror`
        return None if listed is None else parse_commit_info(listed.read_commit(version).splitlines())
    return None


def read_content(spark: SparkSession | None, table: TableRef, version: int) -> bytes | None:
    """Read a whole commit file. Return None if the table is remote."""
    folder = _get_log_directory(spark, table)
    if folder is not None:
        with open(os.path.join(folder, name_commit(version)), "rb") as file:
            return file.read()
    listed = _find_mirror(spark, table, version)
    return None if listed is None else listed.read_commit(version)


def read_latest_commit(spark: SparkSession | None, table: TableRef) -> Row | None:
    """Build the DESCRIBE HISTORY row of the latest commit from its file, or return None if impossible."""
    from pyspark.sql import Row

    file = find_latest(spark, table)
    if file is None:
        return None
    info = read_commit_info(spark, table, file.version)
    # With in-commit timestamps, the history does not use the file's modification time.
    if info is None or not isinstance(info.get("operation"), str) or "inCommitTimestamp" in info:
        return None
    # Match PySpark rows: millisecond precision, in the local time zone.
    time = datetime.datetime.fromtimestamp(file.modified_ns // 1_000_000 / 1000)  # noqa: DTZ006
    fields = {name: info.get(name) for name in HISTORY_COLUMNS}
    return Row(version=file.version, timestamp=time, **fields, operationParameters=get_operation_parameters(info))


def is_absent(spark: SparkSession | None, table: TableRef) -> bool:
    """Return whether a table certainly does not exist. An unreadable path does not count."""
    if table.path is None:
        return is_unlisted(spark, table)
    path = resolve_local_path(spark, table.path)
    if path is None:
        listed = _find_mirror(spark, table, mirror.ANY_VERSION)
        return listed is not None and listed.is_empty
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def is_table_missing(spark: SparkSession | None, table: TableRef) -> bool:
    """Return whether a local table's ``_delta_log`` is missing. Always False for remote tables."""
    folder = _get_log_directory(spark, table)
    return folder is not None and not os.path.isdir(folder)


def _find_mirror(spark: SparkSession | None, table: TableRef, version: int | None = None) -> mirror.Mirror | None:
    if spark is not None and os.environ.get(READER_VARIABLE) == "spark":
        return None
    try:
        return mirror.find(spark, locate(spark, table), version)
    except Exception as error:
        # The caller asks Delta, which reports what is wrong with the store.
        logging.getLogger("lakelog").debug("%s: cannot list its Delta log: %s", table, error)
        return None


def _get_listed(listed: mirror.Mirror, version: int) -> CommitFile | None:
    file = listed.commits.get(version)
    if file is None:
        return None
    return CommitFile(version, hash(file.tag), file.size_bytes, file.modified_ms * 1_000_000)


def _stat_commit(folder: str, version: int) -> CommitFile | None:
    try:
        stat = os.stat(os.path.join(folder, name_commit(version)))
    except OSError:
        return None
    return CommitFile(version, stat.st_ino, stat.st_size, stat.st_mtime_ns)


def _read_commit_info(folder: str, version: int) -> dict[str, Any] | None:
    """Read a version's ``commitInfo``, or return None if it is unavailable."""
    with contextlib.suppress(OSError), open(os.path.join(folder, name_commit(version)), "rb") as lines:
        return parse_commit_info(lines)
    return None


def parse_commit_info(lines: Iterable[bytes]) -> dict[str, Any] | None:
    """Parse ``commitInfo`` from the lines of a commit file, or return None if it has none."""
    # Delta writes it on the first line.
    line = next((action for action in lines if action.startswith(b'{"commitInfo"')), b"{}")
    with contextlib.suppress(ValueError):
        info = json.loads(line).get("commitInfo")
        return info if isinstance(info, dict) else None
    return None


def get_operation_parameters(info: Mapping[str, Any]) -> dict[str, str | None]:
    """Return a commit's operation parameters as strings, as DESCRIBE HISTORY does."""
    parameters = info.get("operationParameters")
    items = parameters.items() if isinstance(parameters, dict) else ()
    return {name: value if value is None or isinstance(value, str) else json.dumps(value) for name, value in items}


def is_local(spark: SparkSession | None, table: TableRef) -> bool:
    """Return whether a table's commit files are read from a local disk."""
    return _get_log_directory(spark, table) is not None


def _get_log_directory(spark: SparkSession | None, table: TableRef) -> str | None:
    location = locate(spark, table).path
    path = None if location is None else resolve_local_path(spark, location)
    return None if path is None else f"{path}/{LOG}"
