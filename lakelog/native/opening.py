"""Open Delta tables with delta-rs and translate its errors into lakelog errors."""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.delta.errors import damaged, files_removed, no_version
from lakelog.errors import UNSUPPORTED_FEATURE, Damaged, LakelogError, NotFound, NotReady
from lakelog.model.names import TableRef, local_path
from lakelog.native import commits
from lakelog.native.stores import location, misread, options
from lakelog.text import choose_hint

if TYPE_CHECKING:
    from deltalake import DeltaTable

# The table is valid, but uses a feature that delta-rs does not support.
BEYOND = re.compile(
    r"(?i)reader feature|unsupported.*(feature|protocol|version)|not (yet )?(supported|implemented)"
    r"|invalid data type|variant|Unsupported"
)
# Transient errors from listing _delta_log during a commit, and the delays between retries in seconds.
UNSETTLED = re.compile(r"CRC file version \d+ is newer than|[Ee]xpected contiguous commit files")
PAUSES = (0.02, 0.05, 0.1, 0.2, 0.4)
# Spark falls back to earlier commits when a checkpoint is missing (but not when it is corrupt).
NO_CHECKPOINT = re.compile(r"Invalid Checkpoint: Had a _last_checkpoint hint but didn't find any")
# Spark reads invalid UTF-8 by substituting replacement characters.
NO_TEXT = re.compile(r"(?i)non[- ]UTF-?8|invalid UTF-?8")
# A data file written before a field was added inside a map.
EVOLVED_MAP = re.compile(r"Cannot cast (struct field|column) .* from (type |')Map\(")
LOST = re.compile(r"[^\s\"'(]+\.parquet|(?<=_delta_log/)\d{20}[\w.-]*")
FORBIDDEN = re.compile(r"Permission denied|os error 13\b")
MISSING = re.compile(r"(?i)no such file|not found|NotFound|does not exist")


@contextlib.contextmanager
def door(ref: TableRef, at: int | None = None) -> Iterator[None]:
    """Translate known delta-rs errors and let others propagate. ``at`` is the requested version, if any."""
    try:
        yield
    except LakelogError:
        raise
    except Exception as error:
        translated = _translated(error, ref, at)
        if translated is None:
            raise
        raise translated from error


def opened(ref: TableRef, at: int | None) -> DeltaTable:
    """Open a table at version ``at``, or at its current version if ``at`` is None.

    Raises:
        NotFound: The table or the version (SNAPSHOT_NOT_FOUND) does not exist.
        Damaged: The Delta log cannot be read.
        NotReady: Access is denied, or delta-rs does not support a table feature or the path (UNSUPPORTED_FEATURE).
    """
    from deltalake.exceptions import DeltaError, TableNotFoundError

    path = local_path(ref.path or "")
    if path is not None and (problem := misread(path)):
        raise _unsupported(ref, f"{problem}.")
    with door(ref):
        try:
            if at is not None:
                _require_known(ref, at)
            return _settled(ref, at)
        except TableNotFoundError as error:
            if at is None and _commits(ref):
                raise Damaged(
                    f"{ref}: its Delta log cannot be read. A file is missing or corrupt. Restore it from a backup."
                ) from error
            if at is None:
                raise NotFound(f"{ref}: there is no Delta table or file of that name.") from error
            raise _no_version(ref, at, error) from error
        except (DeltaError, OSError, ValueError, OverflowError) as error:
            if at is not None and _is_there(ref):
                raise _no_version(ref, at, error) from error
            if NO_CHECKPOINT.search(str(error)):
                raise _unsupported(ref, "_last_checkpoint in its Delta log refers to a missing checkpoint.") from error
            raise


def _commits(ref: TableRef) -> list[str]:
    """List a local table's ``_delta_log``. Return an empty list if it is missing or the table is remote.

    Raises:
        PermissionError: The directory cannot be listed, so the table may or may not exist.
    """
    path = local_path(ref.path or "")
    try:
        return os.listdir(os.path.join(path, "_delta_log")) if path is not None else []
    except (FileNotFoundError, NotADirectoryError):
        return []


def _settled(ref: TableRef, at: int | None) -> DeltaTable:
    """Open a table, retrying if a listing taken during a commit contained the checksum file but not the commit.

    If this persists for a local table, the checksum is an orphan. Use the last existing commit then, as Spark does.
    """
    from deltalake import DeltaTable
    from deltalake.exceptions import DeltaError

    storage_options = options(ref) or None
    for delay in PAUSES:
        try:
            return DeltaTable(location(ref), version=at, storage_options=storage_options)
        except DeltaError as error:
            if not UNSETTLED.search(str(error)):
                raise
        time.sleep(delay)
    path = local_path(ref.path or "")
    if at is None and path is not None:
        at = commits.newest_version(os.path.join(path, "_delta_log"))
    return DeltaTable(location(ref), version=at, storage_options=storage_options)


def _require_known(ref: TableRef, version: int) -> None:
    """Reject a version above the current one, for which delta-rs would probe every version in between.

    Cost: lists ``_delta_log``. In an object store, opens the table.
    """
    path = local_path(ref.path or "")
    folder = None if path is None else os.path.join(path, "_delta_log")
    if folder is None:
        newest: int | None = int(_settled(ref, None).version())
    else:
        newest = commits.newest_version(folder) if os.path.isdir(folder) else None
    if newest is not None and version > newest:
        # Like Spark, omit the available range if the version does not fit a BIGINT.
        raise no_version(
            ref, version, None if folder is None or version >= 1 << 63 else (commits.oldest(folder), newest)
        )


def _is_there(ref: TableRef) -> bool:
    try:
        opened(ref, None)
    except LakelogError:
        return False
    return True


def _is_older(ref: TableRef, version: int, message: str) -> bool:
    """Return whether the file that delta-rs reported missing is needed only by an old version."""
    match = LOST.search(message)
    with contextlib.suppress(LakelogError, OSError):
        current = opened(ref, None)
        if version >= int(current.version()):
            return False
        file = _within(ref, match[0]) if match else ""
        if file not in {_within(ref, uri) for uri in current.file_uris()}:
            return True
        path = local_path(ref.path or "")
        # If the data file exists, the missing file is its deletion vector, which has since been replaced.
        return path is not None and os.path.exists(os.path.join(path, file))
    return False


def _no_version(ref: TableRef, version: int, error: Exception) -> NotFound:
    """Build the error for an unreadable version of a readable table."""
    if isinstance(error, OverflowError):
        return no_version(ref, version)
    return NotFound(
        f"{ref}: that version cannot be read any more or does not exist: {_first(error)}",
        name="SNAPSHOT_NOT_FOUND",
    )


def _translated(error: Exception, ref: TableRef, at: int | None) -> LakelogError | None:
    from deltalake.exceptions import DeltaError

    first_line = _first(error)
    if first_line.startswith("Schema error"):
        return Damaged(f"{ref}: the table does not have the expected columns ({first_line}). Restore it from a backup.")
    if first_line.startswith("SQL error"):
        return None
    if isinstance(error, PermissionError) or FORBIDDEN.search(str(error)):
        file = LOST.search(str(error))
        prefix = f"{_within(ref, file[0])}: " if file else ""
        return NotReady(
            f"{ref} cannot be read ({prefix}Permission denied). Grant this user read access, or use another root."
        )
    if EVOLVED_MAP.search(str(error)):
        return _unsupported(ref, "a field was added inside a map.")
    if NO_TEXT.search(str(error)) or (
        isinstance(error, DeltaError) and BEYOND.search(first_line) and not MISSING.search(first_line)
    ):
        return _unsupported(ref, first_line)
    if isinstance(error, (DeltaError, OSError, ValueError)) or type(error).__module__.startswith(
        ("deltalake", "pyarrow", "_internal")
    ):
        if at is not None and MISSING.search(str(error)) and _is_older(ref, at, str(error)):
            return files_removed(ref, at)
        return damaged(ref, _lost_file(ref, str(error)) or first_line)
    return None


def _lost_file(ref: TableRef, message: str) -> str:
    """Describe the missing file named in a delta-rs message. Return "" for other messages."""
    match = LOST.search(message) if MISSING.search(message) else None
    return f"{_within(ref, match[0])} is missing" if match else ""


def _within(ref: TableRef, file: str) -> str:
    """Convert a path reported by delta-rs, which starts at the store's root, to one relative to the table."""
    return unquote(file).split("/".join((ref.path or "").split("/")[-2:]) + "/")[-1]


def _unsupported(ref: TableRef, reason: str) -> NotReady:
    hint = choose_hint("Open the lake with a Spark session: Lake(spark, root).", "Use --engine spark.")
    return NotReady(f"{ref} cannot be read without Spark: {reason} {hint}", name=UNSUPPORTED_FEATURE)


def _first(error: Exception) -> str:
    """Return the first line of an error message, truncated to 300 characters."""
    return (str(error).strip().splitlines() or [type(error).__name__])[0][:300]
