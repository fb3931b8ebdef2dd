"""Read a topic and append small batches through delta-rs. `spark_backend` has the same reads for Spark."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from functools import cached_property
from typing import TYPE_CHECKING, Any, cast

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.read_state import read_fresh_state, read_history_state
from lakelog.api.operations.inspection import list_snapshot_positions
from lakelog.errors import NotFound
from lakelog.latest import native_scan as latest_scan
from lakelog.latest import views
from lakelog.latest.key_filter import KeyFilter
from lakelog.latest.native_ranking import NativeReader
from lakelog.log import native_scan as log_scan
from lakelog.log import validate_position
from lakelog.metadata.progress import read_progress
from lakelog.metadata.retained_versions import find_retained_version
from lakelog.metadata.tail import read_log_end
from lakelog.model.arguments import require_partition
from lakelog.model.delta_types import DeltaType
from lakelog.model.point_in_time import At, is_snapshot_reference
from lakelog.model.results import Snapshot
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import native_scan as snapshot_scan
from lakelog.snapshots.time_travel import Point, find_snapshot, resolve_version
from lakelog.storage.deltars import time_travel
from lakelog.storage.deltars.rows import Rows
from lakelog.storage.deltars.table import Table
from lakelog.storage.errors import translate_errors

if TYPE_CHECKING:
    from lakelog.api.operations.appending.native_writer import NativeWriter


class NativeBackend:
    """The reads and appends of a topic without a Spark session. Methods reload the configuration they depend on."""

    def __init__(self, context: TopicContext) -> None:
        self._context = context

    def __getstate__(self) -> dict[str, Any]:
        return {"_context": self._context}

    @property
    def log(self) -> TopicLog:
        """The topic's tables, types and configuration."""
        return self._context.log

    @cached_property
    def writer(self) -> NativeWriter:
        """The writer, which keeps the log open between appends."""
        # Imported lazily because it loads pyarrow.
        from lakelog.api.operations.appending.native_writer import NativeWriter

        return NativeWriter(self._context)

    def read_latest(self, at: Point, *, fresh: bool, deleted: bool) -> Rows:
        """Return the live rows, or the tombstones if ``deleted``."""
        self._context.refresh()
        if not fresh:
            return latest_scan.read_flat_rows(self._open_latest(at), self._key, self._value, deleted=deleted)
        state = read_fresh_state(self._context, at)
        return NativeReader(self._context.log).read_fresh(lambda: state, deleted=deleted)

    def read_keys(self, keys: Iterable[Any], at: Point, *, fresh: bool) -> Rows:
        """Return the live rows of some keys."""
        self._context.refresh()
        reader = NativeReader(self._context.log, KeyFilter.parse(keys, self._key))
        if not fresh:
            return reader.read_merged(self._open_latest(at))
        state = read_fresh_state(self._context, at)
        return reader.read_fresh(lambda: state)

    def collect_key(self, key: Any, at: Point, *, fresh: bool) -> list[dict[str, Any]]:
        """Return a key's live rows, one for each partition that has it."""
        return [row.asDict() for row in self.read_keys([key], at, fresh=fresh)]

    def read_history(self, key: Any, *, fresh: bool, ordered: bool) -> Rows:
        """Return the history of one key, or of all keys if ``key`` is None. It is always ordered."""
        self._context.refresh()
        reader = NativeReader(self._context.log, None if key is None else KeyFilter.parse([key], self._key))
        state = read_history_state(self._context, fresh=fresh)
        return reader.read_history(lambda: state, fresh=fresh)

    def translate_read_errors(self, points: Sequence[Point]) -> AbstractContextManager[None]:
        """Translate errors from converting rows to Python. `Rows` translates file errors itself."""
        return translate_errors(self._context.name)

    def read_records(self, partition: int | None, offset: int | None, limit: int | None) -> Rows:
        """Return log records, tombstones included, ordered by partition and offset."""
        self._context.refresh()
        bronze = Table(self._context.bronze)
        if partition is not None:
            require_partition(self._context.name, partition, self._context.partitions)
        if offset is not None:
            end = read_log_end(self._context.log, bronze=bronze)
            validate_position.require_within(
                self._context.log, end, partition, offset, lambda: list_snapshot_positions(self._context)
            )
        rows = log_scan.read_records(bronze, self._value, partition=partition, offset=offset)
        rows = rows.orderBy(*log_scan.POSITION_COLUMNS)
        return rows if limit is None else rows.limit(limit)

    def read_views(self, names: Sequence[str], at: At = None) -> dict[str, Rows]:
        """Return the named views, without reloading the configuration. Both latest-table views share one version.

        Raises:
            Damaged: The latest table is damaged.
            NotFound: ``at`` does not exist, even if only the log view is requested (SNAPSHOT_NOT_FOUND).
        """
        live_view, deleted_view, log_view = views.list_view_names(self._context.name)
        rows_by_view: dict[str, Rows] = {}
        # Open the latest table first, so that it is never ahead of the log view.
        if at is not None or live_view in names or deleted_view in names:
            silver = self._open_latest(at)
            for view, deleted in ((live_view, False), (deleted_view, True)):
                rows_by_view[view] = latest_scan.read_flat_rows(silver, self._key, self._value, deleted=deleted)
        if log_view in names:
            rows_by_view[log_view] = log_scan.read_records(Table(self._context.bronze), self._value).orderBy(
                *log_scan.POSITION_COLUMNS
            )
        # The derived views check the topic's state only when rows are read, so they can always be described.
        fresh_view, history_view = views.list_derived_view_names(self._context.name)
        reader = NativeReader(self._context.log)
        rows_by_view[fresh_view] = reader.read_fresh(lambda: read_fresh_state(self._context, at))
        rows_by_view[history_view] = reader.read_history(lambda: read_history_state(self._context, at))
        return {name: rows_by_view[name] for name in names}

    @property
    def _key(self) -> DeltaType:
        return cast("DeltaType", self._context.types.key)

    @property
    def _value(self) -> DeltaType:
        return cast("DeltaType", self._context.types.value)

    def _open_latest(self, at: Point) -> Table:
        """Open the latest table at a snapshot, version or timestamp, or open and validate its current version.

        Raises:
            NotFound: The snapshot or version does not exist (SNAPSHOT_NOT_FOUND).
        """
        if isinstance(at, str) and at.lower() == "now":
            at = None
        if isinstance(at, Snapshot):
            at = at.name or at.id
        if is_snapshot_reference(at):
            entry = find_snapshot(self._context.log, str(at), any_point=True)
            return snapshot_scan.open_snapshot(self._context.name, self._context.root, self._context.silver, entry)
        point = resolve_version(self._context.log, at)
        if point is None:
            table = latest_scan.open_latest_table(self._context.silver)
            read_progress(self._context.log, silver=table)
            return table
        try:
            return time_travel.open_table_at(self._context.silver, point, now=self._context.clock())
        except NotFound:
            retained = find_retained_version(None, self._context.silver, point)
            if retained is None:
                raise
        return Table(self._context.silver, retained)
