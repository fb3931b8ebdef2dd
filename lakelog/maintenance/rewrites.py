"""Decide which files of the latest and the published tables to rewrite, so that the cost follows their changes.

Each table gets the cheapest of three rewrites that is due:

- **Combine** its small files, once it has many. See `small_files`.
- **Purge** the files with deletion vectors, before a hidden value is older than ``max.compaction.lag.ms``.
- **Sort** the whole table, once a fifth of its rows have changed. Delta hides a rewrite from streams only if it
  replaces whole partitions, so a key range cannot be sorted alone.

The decisions use the merge progress, the `baselines` and the tables' metadata. A tiny table is sorted
whenever it has more files than it needs.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from functools import cached_property

from lakelog.errors import Conflict
from lakelog.latest import silver
from lakelog.latest.ordering_sql import build_from_offsets_sql
from lakelog.maintenance import baselines, small_files
from lakelog.maintenance.baselines import Baseline
from lakelog.maintenance.hidden_rows import may_have_hidden_rows
from lakelog.maintenance.keyed_tables import KeyedTable
from lakelog.metadata.progress import Progress, read_progress
from lakelog.model import limits
from lakelog.model.config import LONG_MAX, MAINTENANCE_INTERVAL, MAX_LAG
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.owner_layout import ZOrder
from lakelog.snapshots.retention import DAY_MS
from lakelog.storage import purging, table_properties, tables
from lakelog.storage.catalog import build_restricted_error, skip_if_restricted

# A table is sorted once this fraction of its rows has changed. Over time, each change is thus written six times.
SORT_FRACTION = 0.2
# If records keep changing the same rows, those are counted again after each further fraction of the table.
RECOUNT_FRACTION = 0.05
# A table is also sorted if it has this many files beyond twice those after its last sort. That bounds their number
# where small files cannot be combined.
MAX_EXTRA_FILES = 100
# If runs do no maintenance, the user is to schedule it at least this often.
MAX_MANUAL_INTERVAL_MS = 7 * DAY_MS


class Rewrites:
    """The rewrites of one maintenance. With ``full``, every table is sorted and purged if it needs that.

    Attributes:
        idle_ms: In a run, the time since the last maintenance.
        files: The numbers of files (removed, added) by table.
        skipped: The reasons for the statements that the platform did not allow.
    """

    def __init__(self, log: TopicLog, *, now: int, full: bool, idle_ms: int = 0) -> None:
        self.log = log
        self.now = now
        self.full = full
        self.idle_ms = idle_ms
        self.files: dict[str, tuple[int, int]] = {}
        self.skipped: list[str] = []
        self._changed_rows: dict[tuple[int, ...], int] = {}

    def run(self, keyed_tables: Sequence[KeyedTable]) -> None:
        """Rewrite what is due in each table, and store the baselines that have changed."""
        stored = baselines.parse(table_properties.read(self.log.spark, self.log.silver) or {})
        updated = dict(stored)
        for table in keyed_tables:
            with skip_if_restricted(self.skipped):
                if table.facts.size <= limits.REWRITTEN_TABLE_BYTES:
                    self._maintain_tiny(table)
                else:
                    updated[table.name] = self._maintain(table, stored.get(table.name) or self._derive_baseline(table))
        if updated != stored:
            # Without the new baselines, the next maintenance only checks again.
            with skip_if_restricted(self.skipped), contextlib.suppress(Conflict):
                baselines.store(self.log, updated)

    @cached_property
    def _progress(self) -> Progress:
        return read_progress(self.log)

    @cached_property
    def _first_baseline(self) -> Baseline:
        return baselines.derive(self.log, self._progress, now=self.now)

    def _derive_baseline(self, table: KeyedTable) -> Baseline:
        """Derive a table's first baseline. The latest table cannot tell when an older table's rows were hidden."""
        if table.predates(self._progress):
            return self._first_baseline._replace(purged_at=0)
        return self._first_baseline

    def _maintain_tiny(self, table: KeyedTable) -> None:
        facts = table.facts
        hides_rows = table.may_hide_rows and (
            self.full or may_have_hidden_rows(facts.commits, is_clustered=facts.is_clustered)
        )
        if facts.files <= table.fewest_files and not (hides_rows or self.full or table.keeps_layout):
            return
        z_order = table.find_z_order(None)
        is_purged = self._sort(table, z_order)
        self._combine(table)
        if hides_rows and not is_purged and self._is_purge_due(table, purged_at=0):
            self._purge(table, z_order)

    def _maintain(self, table: KeyedTable, baseline: Baseline) -> Baseline:
        """Rewrite what is due in a table, and return its new baseline."""
        if baseline.table != table.facts.detail["id"]:
            # The owner's Z-order and the number of files were those of another table, if of any.
            baseline = Baseline(
                baseline.offsets,
                counted=baseline.counted,
                purged_at=baseline.purged_at,
                table=table.facts.detail["id"],
                files=table.facts.files,
                layout=table.layout,
            )
        z_order = table.find_z_order(ZOrder(baseline.z_order, baseline.z_order_bytes) if baseline.z_order else None)
        if z_order is not None:
            baseline = baseline._replace(z_order=z_order.columns, z_order_bytes=z_order.file_bytes)
        offsets = baselines.list_offsets(self._progress)
        is_due = self.full or _has_lost_layout(table, baseline, offsets)
        if not is_due and self._may_have_changed(table, baseline, sum(offsets)):
            is_due = table.grows_with_records or self._has_changed(baseline.offsets)
            baseline = baseline._replace(counted=sum(offsets))
        is_purged = is_due and self._sort(table, z_order)
        if not is_purged:
            self._combine(table)
        if not is_purged and self._is_purge_due(table, baseline.purged_at):
            is_purged = self._purge(table, z_order)
        if is_due:
            files = tables.read_detail(self.log.spark, table.table)["numFiles"]
            baseline = baseline._replace(offsets=offsets, counted=sum(offsets), files=files, layout=table.layout)
        return baseline._replace(purged_at=self.now) if is_purged else baseline

    def _estimate_rows(self, *, of_history: bool = False) -> int:
        totals = self._progress.totals()
        return max(1, totals["records"] if of_history else totals["inserted"] - totals["deleted"])

    def _may_have_changed(self, table: KeyedTable, baseline: Baseline, merged: int) -> bool:
        """Return whether enough records were merged to have changed `SORT_FRACTION` of the rows."""
        rows = self._estimate_rows(of_history=table.grows_with_records)
        is_enough = merged - sum(baseline.offsets) >= SORT_FRACTION * rows
        return is_enough and merged - baseline.counted >= RECOUNT_FRACTION * rows

    def _has_changed(self, offsets: Sequence[int]) -> bool:
        """Return whether `SORT_FRACTION` of the rows are from these offsets on. File statistics skip the others."""
        since = tuple(offsets)
        if since not in self._changed_rows:
            is_new = build_from_offsets_sql(dict(enumerate(since)))
            with tables.translate_errors(self.log.silver):
                self._changed_rows[since] = silver.read_for_rewrite(self.log).filter(is_new).count()
        return self._changed_rows[since] >= SORT_FRACTION * self._estimate_rows()

    def _is_purge_due(self, table: KeyedTable, purged_at: int) -> bool:
        """Return whether a hidden value could be older than the maximum lag by the next maintenance."""
        if not table.may_hide_rows:
            return False
        lag = self.log.config.number(MAX_LAG)
        interval = self.log.config.number(MAINTENANCE_INTERVAL)
        return self.full or is_purge_due(self.now - purged_at, lag=lag, interval=interval, idle=self.idle_ms)

    def _sort(self, table: KeyedTable, z_order: ZOrder | None, *, force: bool = False) -> bool:
        """Restore a table's layout, and return whether that rewrote all its files."""
        rewrite = table.sort(z_order, force=force)
        self._count(table, rewrite.removed, rewrite.added)
        return rewrite.is_whole

    def _combine(self, table: KeyedTable) -> None:
        with skip_if_restricted(self.skipped):
            self._count(table, *table.combine())

    def _purge(self, table: KeyedTable, z_order: ZOrder | None) -> bool:
        """Rewrite the files with deletion vectors, and return whether the platform allowed it.

        Without a size limit, REORG would combine them regardless of their keys, so a sort is tried first.
        """
        is_purged = False
        with skip_if_restricted(self.skipped):
            with small_files.limit_file_sizes(table.facts, small_files.MIN_LIMIT) as is_limited:
                is_purged = is_limited and self._purge_files(table)
            is_purged = is_purged or self._sort(table, z_order, force=True)
            is_purged = is_purged or (not is_limited and self._purge_files(table))
            if not is_purged:
                raise build_restricted_error(table.table, purging.CANNOT_PURGE)
        return is_purged

    def _purge_files(self, table: KeyedTable) -> bool:
        files = purging.purge_files(self.log.spark, table.table, is_clustered=table.facts.is_clustered)
        self._count(table, *(files or (0, 0)))
        return files is not None

    def _count(self, table: KeyedTable, removed: int, added: int) -> None:
        earlier_removed, earlier_added = self.files.get(table.name, (0, 0))
        self.files[table.name] = (earlier_removed + removed, earlier_added + added)


def is_purge_due(age: int, *, lag: int, interval: int, idle: int = 0) -> bool:
    """Return whether a value that has been hidden for ``age`` could outlast the lag by the next maintenance.

    That comes with the first run after the ``interval``, and runs may be as far apart as the ``idle`` time since the
    last maintenance. With an interval of 0, it may be a week away. Neither allowance exceeds half of the lag.
    """
    if interval:
        wait = max(interval, min(interval + idle, lag // 2))
    else:
        wait = max(DAY_MS, min(MAX_MANUAL_INTERVAL_MS, lag // 2))
    return lag != LONG_MAX and not 0 <= age < lag - wait


def _has_lost_layout(table: KeyedTable, baseline: Baseline, offsets: Sequence[int]) -> bool:
    """Return whether the baseline no longer says how the table is laid out."""
    return (
        table.layout != baseline.layout
        or table.facts.files > 2 * baseline.files + MAX_EXTRA_FILES
        or len(offsets) != len(baseline.offsets)
        or sum(offsets) < sum(baseline.offsets)
    )
