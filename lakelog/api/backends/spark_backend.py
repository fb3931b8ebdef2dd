"""Read a topic through Spark. `native_backend` has the same reads for delta-rs."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from lakelog.api.backends.native_backend import NativeBackend
from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.read_state import read_fresh_state, read_history_state
from lakelog.api.operations.inspection import list_snapshot_positions
from lakelog.errors import Damaged, NotFound, NotReady
from lakelog.latest import checks, derived_views, history, views
from lakelog.latest.fresh import plan_pinned_query, read_fresh_rows
from lakelog.latest.key_filter import KeyFilter
from lakelog.log import bronze, validate_position
from lakelog.model import delta_types
from lakelog.snapshots import time_travel
from lakelog.snapshots.time_travel import Point
from lakelog.storage import frames, own_session
from lakelog.storage.deltars.rows import Rows
from lakelog.storage.reader import FallbackReader, open_table
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class SparkBackend:
    """The reads of a topic that has a Spark session. Methods reload the configuration they depend on."""

    def __init__(self, context: TopicContext) -> None:
        self._context = context

    def read_latest(self, at: Point, *, fresh: bool, deleted: bool) -> DataFrame:
        """Return the live rows, or the tombstones if ``deleted``."""
        select = views.select_deleted if deleted else views.select_live
        return select(self._read_rows(at, fresh), self._context.types)

    def collect_key(self, key: Any, at: Point, *, fresh: bool) -> list[dict[str, Any]]:
        """Return a key's live rows. Like a metadata query, they are read through delta-rs where possible."""
        context = self._context
        if isinstance(open_table(context.spark, context.silver), FallbackReader):
            with contextlib.suppress(NotReady, NotFound, Damaged):
                native = TopicContext(None, context.root, context.name, context.clock, context.lake_defaults)
                return NativeBackend(native).collect_key(key, at, fresh=fresh)
        frame = self.read_keys([key], at, fresh=fresh)
        with self.translate_read_errors([at]), plan_once(context.spark):
            batches = frame.toArrow().to_batches()
        rows = Rows(delta_types.from_json(frame.schema.json()), lambda _order_by, _limit: iter(batches))
        return [row.asDict() for row in rows]

    def read_keys(self, keys: Iterable[Any], at: Point, *, fresh: bool) -> DataFrame:
        """Return the live rows of some keys."""
        rows = self._read_rows(at, fresh)
        return views.select_live(
            rows.filter(KeyFilter.parse(keys, self._context.types.key).to_spark_sql()), self._context.types
        )

    def read_history(self, key: Any, *, fresh: bool, ordered: bool) -> DataFrame:
        """Return the history of one key, or of all keys if ``key`` is None."""
        self._context.refresh()
        where = "true" if key is None else KeyFilter.parse([key], self._context.types.key).to_spark_sql()
        state = read_history_state(self._context, fresh=fresh)
        return plan_pinned_query(
            self._context.log,
            history.build_history_sql(self._context.log, state, fresh=fresh, where=where, ordered=ordered),
        )

    def read_records(self, partition: int | None, offset: int | None, limit: int | None) -> DataFrame:
        """Read log records, tombstones included, ordered by partition and offset."""
        if offset is None:
            self._context.refresh()
            rows = bronze.read_records(self._context.log, partition=partition)
        else:
            end = self._context.read_end()
            rows = bronze.read_records(self._context.log, partition=partition, offset=offset, at=end.version)
            validate_position.require_within(
                self._context.log, end, partition, offset, partial(list_snapshot_positions, self._context)
            )
        rows = rows.orderBy("partition", "offset")
        return rows if limit is None else frames.limit_rows(rows, limit)

    def translate_read_errors(self, points: Sequence[Point]) -> contextlib.AbstractContextManager[None]:
        """Translate Spark's errors from evaluating reads at ``points``."""
        return time_travel.translate_read_errors(lambda _: [self._context.log], points or (None,), self._context.name)

    def _read_rows(self, at: Point, fresh: bool) -> DataFrame:
        """Reload the configuration, and return the live rows and tombstones in their stored form."""
        self._context.refresh()
        if fresh:
            return read_fresh_rows(self._context.log, read_fresh_state(self._context, at)).filter("control IS NULL")
        if at is None:
            checks.require_valid_progress(self._context.log)
        return time_travel.read_rows(self._context.log, at)


def register_views(context: TopicContext, at: Point) -> None:
    """Register the topic's temporary views, for example ``orders``, ``orders_deleted`` and ``orders_log``."""
    live, deleted, log = views.list_view_names(context.name)
    context.refresh()
    rows = own_session.hand_over(time_travel.read_rows(context.log, at))
    views.select_live(rows, context.types).createOrReplaceTempView(live)
    views.select_deleted(rows, context.types).createOrReplaceTempView(deleted)
    own_session.hand_over(bronze.read_records(context.log)).createOrReplaceTempView(log)
    if at is None:
        derived_views.create(context.log, temporary=True)
