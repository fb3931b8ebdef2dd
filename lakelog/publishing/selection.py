"""Choose the rows to publish from the history of the latest table, which saves comparing both tables.

A MERGE rewrites every file with a matching key, even if no value differs. Unless the merge counts show a new key or a
newer version, a publish therefore first looks for one differing row, so that a repeated delivery writes no file.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, NotFound
from lakelog.latest import plans
from lakelog.latest.offset_filters import build_bitmap_filter
from lakelog.latest.plans import Plan
from lakelog.metadata.progress import parse_commit_progress
from lakelog.model import limits
from lakelog.model.targets import HISTORY
from lakelog.publishing import columns, new_versions, periods, restored, rows
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.changes import Changes, build_key_hash_sql
from lakelog.storage import joins, tables
from lakelog.storage.local_tables import scan_files
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# In a table of up to this many rows, the rows of a few keys need no adaptive execution.
MAX_UNPLANNED_ROWS = 20_000_000


def read_changes(attempt: Attempt) -> Changes | None:
    """Read the changes from the latest table, or return None if all rows have to be compared."""
    if attempt.is_untimed:
        return None
    if attempt.previewed is not None and attempt.previewed.hashes is not None:
        return _read_previewed(attempt, attempt.previewed.hashes)
    if attempt.log.target == HISTORY:
        return None if attempt.pending.since is None else _read_periods(attempt, attempt.pending.since)
    try:
        with tables.translate_errors(attempt.log.silver):
            return (
                _read_restored(attempt)
                if attempt.pending.since is None
                else _read_merged(attempt, attempt.pending.since)
            )
    except (Damaged, NotFound):
        # That version has been vacuumed. The comparison reports any real damage.
        return None


def _read_previewed(attempt: Attempt, hashes: Sequence[int]) -> Changes | None:
    """Compare only the rows whose keys a preview has found to differ, and the few others that pass their filter."""
    log = attempt.log
    conversion = attempt.conversion
    live = attempt.live
    if not hashes:
        return Changes(attempt.stored, keys=(), count=0, hashes=(), ranges={}, has_null=False)
    if not plans.choose(log, Plan.NARROW_BY_LITERAL, if_cheaper=True):
        return None
    live = live.filter(build_bitmap_filter(build_key_hash_sql(columns.list_row_key(log)), hashes))
    stored = attempt.stored.filter(build_bitmap_filter(build_key_hash_sql(conversion.list_key_sql()), hashes))
    with plan_once(
        log.spark, when=len(hashes) <= limits.SMALL_MERGE_RECORDS and attempt.table_rows <= MAX_UNPLANNED_ROWS
    ):
        return Changes.compute(log, rows.compare(conversion, live, stored), len(hashes))


def _read_periods(attempt: Attempt, since: Sequence[int]) -> Changes:
    """Compute the periods of the keys that the unpublished merges touched, and compare them with the stored ones."""
    log = attempt.log
    conversion = attempt.conversion
    if not attempt.records:
        return Changes(attempt.stored, keys=(), count=0, hashes=(), ranges={}, has_null=False)
    touched = periods.find_touched_keys(log, attempt.pending, since)
    # The filter lets a few other keys pass. They are the same on both sides, so their periods are equal.
    wanted = periods.read_periods(log, attempt.pending, attempt.erasures, touched)
    stored = touched.narrow(log, attempt.stored, conversion.list_key_sql()[: len(touched.keys)])
    is_few = attempt.records <= limits.SMALL_MERGE_RECORDS and attempt.table_rows <= MAX_UNPLANNED_ROWS
    with plan_once(log.spark, when=is_few):
        # A record changes only the periods next to it, so the differences are few too.
        at_most = attempt.records if is_few else None
        return Changes.compute(log, rows.compare(conversion, wanted, stored), at_most)


def _read_merged(attempt: Attempt, since: Sequence[int]) -> Changes | None:
    """Read the rows of the unpublished merges."""
    log = attempt.log
    version = attempt.pending.read_version
    merged = rows.read_merged(log, version, since, attempt.erasures)
    # Any number of records may change only columns that are not published.
    has_excluded = columns.select_types(log) != log.types
    may_repeat = not attempt.writes_vectors and (has_excluded or not _has_new_values(attempt))
    if may_repeat and attempt.is_small and log.partitions == 1:
        return _drop_applied_in_one_task(attempt, merged)
    changes = Changes.compute(log, merged.coalesce(1) if attempt.is_small else merged, attempt.records)
    if rows.has_shared_keys(log, version, since, changes):
        return None
    if attempt.writes_vectors:
        return replace(changes, all_differ=new_versions.have_all_risen(attempt, since))
    if not may_repeat:
        return changes
    return _drop_applied(attempt, changes) if has_excluded and changes.count else _drop_repeated(attempt, changes)


def _read_restored(attempt: Attempt) -> Changes | None:
    """Read the rows that restores and reverts changed. A small table is cheaper to compare."""
    log = attempt.log
    cursor = attempt.pending.cursor
    has_columns = attempt.state.cursor is not None and attempt.state.cursor.has_columns_of(log)
    if not has_columns:
        return None
    if not plans.choose(log, Plan.TRACE_RESTORE, if_cheaper=attempt.table_bytes > limits.SMALL_TABLE_BYTES):
        return None
    if not restored.is_traceable(log, attempt.pending):
        return None
    if (changed := restored.read_changes(log, attempt.pending, attempt.erasures)) is None:
        return None
    changes = Changes.compute(log, changed)
    if rows.has_shared_keys(log, cursor.version, cursor.offsets, changes):
        return None
    return changes if attempt.writes_vectors else _drop_repeated(attempt, changes)


def _has_new_values(attempt: Attempt) -> bool:
    """Whether the merge counts show a new key, or a new value in the ordering column."""
    before = parse_commit_progress(attempt.pending.base)
    if before is None:
        return False
    added = {name: count - before.totals()[name] for name, count in attempt.pending.merged.totals().items()}
    return added["inserted"] > 0 or (attempt.log.rule.strategy == "column" and added["updated"] > added["duplicates"])


def _drop_repeated(attempt: Attempt, changes: Changes) -> Changes:
    """Drop a delivery that repeats the published rows. A MERGE would rewrite their files and change nothing."""
    if not changes.count:
        return changes
    if changes.can_broadcast and rows.replaces_any(attempt.log, attempt.conversion, changes, attempt.stored):
        return changes
    return _drop_applied(attempt, changes)


def _drop_applied(attempt: Attempt, changes: Changes) -> Changes:
    conversion = attempt.conversion
    candidates = changes.narrow(attempt.log, attempt.stored, conversion.list_key_sql())
    # The candidates are about as many as the changes.
    candidates = joins.hint_batch(candidates, can_broadcast=changes.can_broadcast)
    return Changes.compute(attempt.log, rows.drop_applied(conversion, changes.rows, candidates), changes.count)


def _drop_applied_in_one_task(attempt: Attempt, merged: DataFrame) -> Changes:
    """Join the merged rows with all of a small table. Two single partitions need no shuffle or broadcast."""
    stored = scan_files(attempt.log.spark, attempt.table, attempt.state.version)
    stored = attempt.stored if stored is None else stored
    differing = rows.drop_applied(attempt.conversion, merged.coalesce(1), stored.coalesce(1).hint("merge"))
    with plan_once(attempt.log.spark):
        return Changes.compute(attempt.log, differing, attempt.records)
