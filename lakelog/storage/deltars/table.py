"""One version of a Delta table, read with delta-rs: properties, history, files and SQL queries."""

from __future__ import annotations

import contextlib
import datetime
import os
import sys
import time
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote

from lakelog.errors import NotFound, NotReady
from lakelog.model import delta_types
from lakelog.model.delta_types import DeltaType
from lakelog.model.json_values import EPOCH
from lakelog.model.names import TableRef, to_local_path
from lakelog.storage.commit_file import get_operation_parameters
from lakelog.storage.commit_names import COMMIT_NAME, parse_version
from lakelog.storage.deltars import commits, mirror
from lakelog.storage.deltars.commits import Commit
from lakelog.storage.deltars.dialect import translate
from lakelog.storage.deltars.opening import FILE_NAME, open_mirror, open_table, translate_deltars_errors
from lakelog.storage.deltars.reuse import open_or_reuse
from lakelog.storage.deltars.stores import explain_unreadable, get_table_uri

if TYPE_CHECKING:
    import pyarrow
    from deltalake import DeltaTable

# Table properties for in-commit timestamps. The second is set only if they were enabled after version 0.
IN_COMMIT_TIMESTAMPS = "delta.enableInCommitTimestamps"
IN_COMMIT_TIMESTAMPS_VERSION = "delta.inCommitTimestampEnablementVersion"
# Spark writes INT96 timestamps by default, for example in a manual OPTIMIZE. DataFusion would read them as
# nanoseconds, which overflow silently before 1677 and after 2262.
INT96_AS_MICROSECONDS = "SET datafusion.execution.parquet.coerce_int96 = 'us'"
# A query on an object store copies at most this many data files and bytes. One that needs more reads them in place.
MAX_COPIED_FILES = 64
MAX_COPIED_BYTES = 16 << 20
# In a table without partitions, files up to this size are copied in parallel, before the query asks for them.
TINY_FILE_BYTES = 256 << 10


class Table:
    """A Delta table pinned to version ``at``, or to the version that was current when it was opened.

    A caller that has just found the ``newest`` commit of a local table passes its version. The Delta log is then
    replayed only when more than the history is read, and the errors below are raised then.

    Raises:
        NotFound: The table or the version (SNAPSHOT_NOT_FOUND) does not exist.
        Damaged: The Delta log cannot be read.
    """

    def __init__(self, ref: TableRef, at: int | None = None, *, newest: int | None = None) -> None:
        self.ref = ref
        self.at = at
        self._mirror: mirror.Mirror | None = None
        self._is_copy = False
        if newest is not None:
            self.version = newest
            return
        with translate_deltars_errors(ref):
            self._mirror = mirror.find(None, ref, at)
            copy = None if self._mirror is None else open_mirror(ref, self._mirror, at)
        self._is_copy = copy is not None
        self._opened = open_or_reuse(ref, at) if copy is None else copy
        self.version = int(self._opened.version())
        commits.require_contiguous_commits(ref, self.version, at)

    @cached_property
    def _opened(self) -> DeltaTable:
        return Table(self.ref).at_version(self.version)._opened

    @cached_property
    def _original(self) -> DeltaTable:
        """The table where it is stored, with all its data files."""
        return open_table(self.ref, self.version) if self._is_copy else self._opened

    @property
    def properties(self) -> dict[str, str]:
        """The table's properties."""
        return {name: str(text) for name, text in self._opened.metadata().configuration.items()}

    @property
    def id(self) -> str:
        """Delta's table id, which changes if the table is recreated."""
        return str(self._opened.metadata().id)

    @property
    def protocol(self) -> Any:
        """The table's protocol versions and features."""
        return self._opened.protocol()

    @property
    def partition_columns(self) -> list[str]:
        """The columns by which the table is partitioned."""
        return list(self._opened.metadata().partition_columns)

    @property
    def schema_json(self) -> str:
        """The table's schema in Spark's JSON format."""
        return str(self._opened.schema().to_json())

    @property
    def metadata_action(self) -> dict[str, Any]:
        """The table's ``metaData``, as a commit file has it."""
        metadata = self._opened.metadata()
        return {
            "id": self.id,
            "name": metadata.name,
            "description": metadata.description,
            "format": {"provider": "parquet", "options": {}},
            "schemaString": self.schema_json,
            "partitionColumns": self.partition_columns,
            "configuration": self.properties,
            "createdTime": metadata.created_time,
        }

    @cached_property
    def schema(self) -> DeltaType:
        """The table's schema."""
        return delta_types.from_json(self.schema_json)

    def history(self, limit: int) -> list[dict[str, Any]]:
        """Return this version's commit and those before it, newest first, in the format of DESCRIBE HISTORY.

        Cost: opens up to ``limit`` commit files.
        """
        with translate_deltars_errors(self.ref, self.at):
            return [_to_history_row(commit) for commit in commits.read_recent_commits(self.ref, self.version, limit)]

    def read_commit_time(self) -> float | None:
        """Read this version's commit time in epoch seconds. Return None if its commit file is missing."""
        with translate_deltars_errors(self.ref, self.at):
            (newest,) = commits.read_recent_commits(self.ref, self.version, 1)
        return newest.ms / 1000 if newest.is_there else None

    def _read_actions(self) -> Any:
        """Return the ``add`` actions, with a column for each nested field."""
        try:
            return self._opened.get_add_actions(flatten=True)
        except TypeError:
            # delta-rs 1.7 cannot flatten them after a commit in which every file got a deletion vector.
            import pyarrow

            actions = pyarrow.table(self._opened.get_add_actions(flatten=False))
        while any(pyarrow.types.is_struct(field.type) for field in actions.schema):
            actions = actions.flatten()
        return actions

    def size(self) -> int:
        """Return the total size of this version's data files in bytes. Reads only the Delta log."""
        with translate_deltars_errors(self.ref, self.at):
            return sum(int(size or 0) for size in self._read_actions()["size_bytes"].to_pylist())

    def files(self) -> list[str]:
        """Return the URIs of this version's data files. Reads only the Delta log."""
        with translate_deltars_errors(self.ref, self.at):
            paths = self._read_actions()["path"].to_pylist()
        folder = quote(get_table_uri(self.ref), safe=":/")
        return [path if ":/" in path else f"{folder}/{path}" for path in paths]

    def list_file_fields(self, *names: str) -> list[tuple[Any, ...]]:
        """Return fields of each data file's ``add`` action, such as ``min.offset``. A missing statistic is None."""
        with translate_deltars_errors(self.ref, self.at):
            actions = self._read_actions()
            unknown = [None] * actions.num_rows
            columns = [actions[name].to_pylist() if name in actions.schema.names else unknown for name in names]
        return list(zip(*columns, strict=True))

    def list_files_without_vectors(self) -> set[str]:
        """Return the paths of the data files that are known to have no deletion vector."""
        with translate_deltars_errors(self.ref, self.at):
            actions = self._read_actions()
        paths = actions["path"].to_pylist()
        column = "deletion_vector.storageType"
        if column not in actions.schema.names:
            return set()
        return {path for path, kind in zip(paths, actions[column].to_pylist(), strict=True) if kind is None}

    def read_deletion_vectors(self) -> dict[str, pyarrow.BooleanArray]:
        """Return which rows to keep in each file that has a deletion vector, by the file's URI."""
        import pyarrow

        with translate_deltars_errors(self.ref, self.at):
            vectors = pyarrow.table(self._original.deletion_vectors())
        uris = vectors["filepath"].to_pylist()
        masks = vectors["selection_vector"]
        return {uri: mask.values for uri, mask in zip(uris, masks, strict=True)}

    def list_record_files(self) -> list[tuple[int, int, int, int]]:
        """Return the sorted (partition, minimum offset, rows, bytes) of each file that holds log records.

        The minimum offset is 0 for a file without statistics. Reads only the Delta log.
        """
        files = self.list_file_fields(
            "partition.partition", "partition.segment", "min.offset", "num_records", "size_bytes"
        )
        return sorted(
            (int(partition), int(min_offset or 0), int(rows or 0), int(size or 0))
            for partition, segment, min_offset, rows, size in files
            if int(segment or 0) >= 0 and partition is not None
        )

    def find_version_at(self, at: datetime.datetime) -> int:
        """Return the last version committed at or before a timestamp.

        Raises:
            NotFound: The timestamp is before the earliest available commit.
        """
        ms = (at - EPOCH) // datetime.timedelta(milliseconds=1)
        times = self._read_commit_times()
        versions = [version for version, commit_ms in times if commit_ms <= ms]
        if not versions:
            oldest = datetime.datetime.fromtimestamp(times[0][1] / 1000, tz=datetime.UTC).isoformat()
            raise NotFound(
                f"{self.ref}: there is nothing to read at {at.isoformat()}: its versions go back to {oldest}.",
                name="SNAPSHOT_NOT_FOUND",
            )
        return versions[-1]

    def query_batches(self, query: str, **others: Table) -> Iterator[pyarrow.RecordBatch]:
        """Run a DataFusion SQL query, in which this table is named ``t``, and yield the result in batches.

        ``others`` are further tables, by their names in the query.

        Raises:
            Damaged: A file is missing or corrupt.
            NotFound: A file of the requested past version has been removed (SNAPSHOT_NOT_FOUND).
            NotReady: The table uses a feature that delta-rs does not support.
        """
        with translate_deltars_errors(self.ref, self.at):
            yield from _run_query(self._original, query, **{name: other._original for name, other in others.items()})

    def query_rows(self, query: str) -> list[dict[str, Any]]:
        """Run a query with a small result and return its rows as dicts. See `query_batches`."""
        batches = self._query_copy(query)
        return [
            row for batch in (self.query_batches(query) if batches is None else batches) for row in batch.to_pylist()
        ]

    def _query_copy(self, query: str) -> list[pyarrow.RecordBatch] | None:
        """Run a query on the local copy. Return None if it needs more than a few small files, or fails.

        Only the query knows which files its filters rule out, so each file is copied when the query misses it.
        """
        # The copy of an earlier version would hide that VACUUM has removed its files.
        if self._mirror is None or not self._is_copy or self.version != self._mirror.version:
            return None
        sizes = {unquote(path): size for path, size in self.list_file_fields("path", "size_bytes")}
        paths = {path.rpartition("/")[2]: path for path in sizes}
        tiny = [path for path, size in sizes.items() if size <= TINY_FILE_BYTES]
        copied_bytes = 0
        with contextlib.suppress(Exception):  # the query on the original reports it
            if not self.partition_columns and len(tiny) <= MAX_COPIED_FILES:
                self._mirror.fetch_all(tiny)
            for _ in range(MAX_COPIED_FILES):
                try:
                    return list(_run_query(self._opened, query))
                except Exception as error:
                    missed = paths.pop(FILE_NAME.findall(str(error))[0].rpartition("/")[2])
                copied_bytes += sizes[missed]
                if copied_bytes > MAX_COPIED_BYTES:
                    break
                self._mirror.fetch(missed)
        return None

    def copy_files(self, paths: Sequence[str]) -> mirror.Mirror | None:
        """Copy data files from an object store. Return the mirror that has them, or None if the table has none."""
        if self._mirror is not None:
            self._mirror.fetch_all(paths)
        return self._mirror

    def select(self, query: str, **strings: str) -> list[dict[str, Any]]:
        """Run a metadata query. See `TableReader.select`."""
        return self.query_rows(translate(query, strings))

    @property
    def columns(self) -> list[str]:
        """The column names."""
        return list(self.schema.names)

    def at_version(self, version: int) -> Table:
        """Return the table at a version, reopening it only if that differs from this one."""
        return self if version == self.version else Table(self.ref, version)

    def aged_history(self) -> list[dict[str, Any]]:
        """Return all commits, newest first, each with its ``age`` in milliseconds by the system clock."""
        times = dict(self._read_commit_times())
        now = time.time_ns() // 1_000_000
        return [{**commit, "age": now - times[commit["version"]]} for commit in self.history(self.version + 1)]

    def _read_commit_times(self) -> list[tuple[int, int]]:
        """Return (version, milliseconds) for every available commit, oldest first.

        As in Spark, a local table uses in-commit timestamps where enabled, and otherwise file modification times,
        adjusted to be strictly increasing.

        Cost: lists ``_delta_log`` and opens the commits with in-commit timestamps (all commits in an object store).
        """
        path = to_local_path(self.ref.path or "")
        if path is None:
            with translate_deltars_errors(self.ref, self.at):
                return [
                    (commit.version, commit.ms)
                    for commit in reversed(commits.read_recent_commits(self.ref, self.version, self.version + 1))
                ]
        times: list[tuple[int, int]] = []
        folder = os.path.join(path, "_delta_log")
        enabled_from = self._find_in_commit_timestamps_start()
        for name in sorted(
            name for name in os.listdir(folder) if COMMIT_NAME.fullmatch(name) and parse_version(name) < enabled_from
        ):
            modified_ms = os.stat(os.path.join(folder, name)).st_mtime_ns // 1_000_000
            times.append((parse_version(name), max(modified_ms, times[-1][1] + 1) if times else modified_ms))
        if enabled_from > self.version:
            return times
        with translate_deltars_errors(self.ref, self.at):
            in_commit_times = [
                (commit.version, commit.ms)
                for commit in commits.read_recent_commits(self.ref, self.version, self.version + 1 - enabled_from)
                if commit.is_there
            ]
        return times + in_commit_times[::-1]

    def _find_in_commit_timestamps_start(self) -> int:
        """Return the first version with an in-commit timestamp, or ``sys.maxsize`` if they are disabled."""
        stored = self.properties
        if stored.get(IN_COMMIT_TIMESTAMPS, "").lower() != "true":
            return sys.maxsize
        return int(stored.get(IN_COMMIT_TIMESTAMPS_VERSION, 0))


def _run_query(table: DeltaTable, query: str, **others: DeltaTable) -> Iterator[pyarrow.RecordBatch]:
    import pyarrow
    from deltalake import QueryBuilder

    builder = QueryBuilder()
    builder.execute(INT96_AS_MICROSECONDS)
    for name, other in others.items():
        builder.register(name, other)
    yield from pyarrow.RecordBatchReader.from_stream(builder.register("t", table).execute(query))


def _to_history_row(commit: Commit) -> dict[str, Any]:
    """Convert a commit to a DESCRIBE HISTORY row with the columns that lakelog uses."""
    info = commit.info
    columns = {name: info.get(name) for name in ("userMetadata", "engineInfo", "userName", "userId", "readVersion")}
    metrics = info.get("operationMetrics")
    return {
        **columns,
        "version": commit.version,
        "operation": info.get("operation") or "",
        # Naive local time, as PySpark returns it.
        "timestamp": datetime.datetime.fromtimestamp(commit.ms / 1000),  # noqa: DTZ006
        "operationParameters": get_operation_parameters(info),
        "operationMetrics": {
            name: str(value) for name, value in (metrics if isinstance(metrics, dict) else {}).items()
        },
    }


def append(ref: TableRef, rows: pyarrow.Table) -> None:
    """Append rows to a lakelog metadata table in one commit.

    Raises:
        NotReady: delta-rs is not installed or cannot access the table.
    """
    reason = "catalog tables require Spark" if ref.path is None else explain_unreadable(ref.path)
    if reason:
        raise NotReady(f"{ref} cannot be written without Spark: {reason}.")
    from deltalake import write_deltalake

    with translate_deltars_errors(ref):
        write_deltalake(open_table(ref, None), rows, mode="append")
