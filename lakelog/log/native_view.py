"""A view of the log that follows appends by reading only their commit files, so its cost does not grow with the log."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple, cast
from urllib.parse import unquote

from lakelog.log import native_scan
from lakelog.log.ledger import SourceToken
from lakelog.log.tokens import TOKEN_PARTITION, Token
from lakelog.metadata.log_rows import RECORD_COLUMNS
from lakelog.metadata.tail import advance_log_end, read_log_end
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_file
from lakelog.storage.deltars import writing
from lakelog.storage.deltars.arrow_types import to_arrow_type
from lakelog.storage.deltars.commits import read_recent_commits
from lakelog.storage.deltars.opening import translate_deltars_errors
from lakelog.storage.deltars.rows import Rows, sort_table
from lakelog.storage.deltars.table import Table

if TYPE_CHECKING:
    import pyarrow

# Reads of up to this many of the newest files and offsets do not open the table.
RECENT_FILES = 256
RECENT_OFFSETS = 200_000


class RecentFile(NamedTuple):
    """A file of records, with its partition and the offsets [start, end) of the append that wrote it."""

    partition: int
    start: int
    end: int
    path: str


class LogView:
    """The log's end, tokens and newest files. It stays valid while every new commit is an append. Not thread-safe.

    Attributes:
        log: The topic.
        table: The log table as it was opened. Its schema and properties are still current.
        end: The log end as of the last `advance`.
    """

    def __init__(self, log: TopicLog, table: Table) -> None:
        self.log = log
        self.table = table
        end = read_log_end(log, bronze=table)
        self.end = replace(end, file=commit_file.find_commit(log.spark, log.table, end.version))
        self._recent: deque[RecentFile] = deque(maxlen=RECENT_FILES)
        self._token_hashes: set[int] = set()
        self._has_older_tokens = False

    def advance(self) -> bool:
        """Follow the appends since the last call. Return False if the log has to be opened again."""
        end = advance_log_end(self.log, self.end)
        if end is None:
            return False
        added = []
        with translate_deltars_errors(self.log.table):
            for version in range(self.end.version + 1, end.version + 1):
                for add in writing.read_added_files(self.log.table, version):
                    partition = int(add["partitionValues"]["partition"])
                    statistics = json.loads(add.get("stats", "{}"))
                    low, high = (statistics.get(side, {}).get("offset") for side in ("minValues", "maxValues"))
                    if partition == TOKEN_PARTITION:
                        self._index_tokens(add["path"], low, high)
                    elif low is not None and statistics["numRecords"] == high - low + 2:
                        # The file holds every record of its range, and the batch row.
                        added.append(RecentFile(partition, low, high + 1, add["path"]))
        self.end = end
        self._recent.extend(added)
        return True

    def find_token(self, token: Token, now: int) -> dict[str, Any] | None:
        """Return the original result of a committed token. Only a token that was used before costs a query."""
        if isinstance(token, SourceToken):
            # Its rows are at the hashes of its entries, not at its own.
            return token.remembered(self.log, now)
        if not self._has_older_tokens:
            with translate_deltars_errors(self.log.table):
                for partition, *file in self.table.list_file_fields(
                    "partition.partition", "path", "min.offset", "max.offset"
                ):
                    if partition == TOKEN_PARTITION:
                        self._index_tokens(*file)
            self._has_older_tokens = True
        return token.remembered(self.log, now) if token.hash in self._token_hashes else None

    def find_batch_version(self, batch_id: str) -> int | None:
        """Return the version that committed a batch, or None if it is no longer in the table history."""
        for version in range(self.end.version, -1, -1):
            (commit,) = read_recent_commits(self.log.table, version, 1)
            if not commit.is_there:
                break
            if commit.info.get("operation") != "OPTIMIZE" and batch_id in (commit.info.get("userMetadata") or ""):
                return version
        return None

    def _index_tokens(self, path: str, low: int | None, high: int | None) -> None:
        if low is not None and low == high:
            self._token_hashes.add(low)
        else:
            self._token_hashes.update(self._read_file(path, ["offset"])["offset"].to_pylist())

    def read_range(self, partition: int, start: int, end: int) -> Rows:
        """Return a partition's records in the offsets [start, end), in order, as of the last `advance`."""
        value = cast(DeltaType, self.log.types.value)
        end = min(end, self.end.tails[partition].end)
        files = [file for file in self._recent if file.partition == partition and file.end > start and file.start < end]
        if start < end and not (_cover(files, start, end) and self.table.schema["value"].dataType == value):
            table = self.table.at_version(self.end.version)
            rows = native_scan.read_records(table, value, partition=partition, offset=start, end=end)
            return rows.orderBy(*native_scan.POSITION_COLUMNS)
        schema = build_struct([(name, self.table.schema[name].dataType) for name in RECORD_COLUMNS])

        def read(order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
            import pyarrow

            types = {field.name: to_arrow_type(field.dataType) for field in schema.fields}
            with translate_deltars_errors(self.log.table):
                parts = [self._read_records(file, types, start, end) for file in files]
            if parts:
                yield from sort_table(pyarrow.concat_tables(parts), order_by).slice(0, limit).to_batches()

        return Rows(schema, read, native_scan.POSITION_COLUMNS)

    def _read_records(self, file: RecentFile, types: Mapping[str, Any], start: int, end: int) -> pyarrow.Table:
        import pyarrow
        from pyarrow import compute

        rows = self._read_file(file.path, [*RECORD_COLUMNS[1:], "control"])
        in_range = compute.and_(compute.greater_equal(rows["offset"], start), compute.less(rows["offset"], end))
        rows = rows.filter(compute.and_(in_range, rows["control"].is_null()))
        rows = rows.append_column("partition", pyarrow.repeat(file.partition, rows.num_rows))
        return pyarrow.table({name: rows[name].cast(data_type) for name, data_type in types.items()})

    def _read_file(self, path: str, columns: list[str]) -> pyarrow.Table:
        from pyarrow import parquet

        location = writing.get_file(self.log.table, unquote(path))
        with parquet.ParquetFile(location, coerce_int96_timestamp_unit="us") as file:
            return file.read(columns, use_threads=False)


def _cover(files: Sequence[RecentFile], start: int, end: int) -> bool:
    """Return whether files hold all of the offsets [start, end), and are small enough to read at once."""
    return (
        bool(files)
        and files[0].start <= start
        and end <= files[-1].end <= files[0].start + RECENT_OFFSETS
        and all(left.end == right.start for left, right in zip(files, files[1:], strict=False))
    )
