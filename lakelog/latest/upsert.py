"""Commit changed rows and merge progress to the latest table, keeping its files in key order.

The expensive part of an upsert is matching keys against a large table, which a plain MERGE does three times. Here a
single narrow scan of keys and ranks finds the matches and drops the losers. The commit then identifies each replaced
row by its offset or its key. If every record loses, no data file is touched. `Upsert.commit` chooses the statement.
A small table has a plan of its own, in `small_merge`.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import Conflict
from lakelog.latest import evolution, layout, plans, silver, small_merge
from lakelog.latest.compare import CHANGE_COUNTS, ChangeSet, build_duplicate_keys_error, compare
from lakelog.latest.fold import RankedRange, rank_range
from lakelog.latest.initial_load import (
    build_scan_conf,
    compute_initial_changes,
    count_initial_files,
    is_divided_by_key,
)
from lakelog.latest.offset_filters import build_bitmap_filter, build_offset_filter
from lakelog.latest.plans import Plan, Written
from lakelog.metadata.control_rows import CONTROL_BUCKET, PROGRESS_MOVED, build_fingerprint_sql
from lakelog.metadata.progress import ROW_DIGEST_SQL, LogPosition, Progress
from lakelog.model import limits
from lakelog.model.records import as_datetime, round_offset_down
from lakelog.model.retry import raise_if_locked
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import joins, replace_on, tables
from lakelog.storage.errors import get_condition
from lakelog.storage.markers import build_assertion_sql, build_raise_sql, has_error_marker, raise_marker
from lakelog.storage.reader import TableReader, open_table
from lakelog.storage.statement import plan_once, scan_short_rows, small_statement
from lakelog.storage.workarounds.long_conditions import PRINTING_CONF

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

LOGGER = logging.getLogger("lakelog")
# A merge may sort the affected buckets again if it has to rewrite at least this fraction of their bytes anyway.
OVERWRITE_THRESHOLD = 0.5
# It does so whenever about this fraction of rows has changed.
SORT_FRACTION = 0.1
# The most offsets that a commit's predicate lists. Delta stores the predicate in the commit file.
MAX_PREDICATE_OFFSETS = 100_000
# A merge that replaces more rows than that overwrites their key range, if this has at most so many rows per change.
MAX_RANGE_ROWS_PER_CHANGE = 10
# Suggest deletion vectors if a merge rewrites more than this many rows per change.
ADVICE_ROWS_PER_CHANGE = 50
# The action of a MERGE for a new control row that finds no stored one to replace.
ABORT_ACTION = f"INSERT (bucket) VALUES (CAST({build_raise_sql(PROGRESS_MOVED, 's.offset')} AS INT))"  # noqa: S608
ABORT_CLAUSE = f"WHEN NOT MATCHED THEN {ABORT_ACTION}"


@dataclass(frozen=True)
class MergeStep:
    """A merge step's offset range, per-partition counts and late-after-delete examples."""

    start: dict[int, int]
    ends: dict[int, int]
    counts: dict[int, dict[str, int]]
    late_after_delete: list[dict[str, Any]] = field(default_factory=list)

    def total(self, name: str) -> int:
        """Sum one count over all partitions."""
        return sum(counts.get(name, 0) for counts in self.counts.values())


@dataclass(frozen=True)
class PendingChanges:
    """The changes that a merge is about to commit, as shown to a quality gate.

    Attributes:
        rows: The winning records with their versions. Unless the table is empty or being rebuilt, they include the
            ``old_offset`` and ``old_tombstone`` of the replaced rows.
        step: The offset range and counts.
        version: The version of the latest table that the merge started from, if any.
        places: The log position that each partition is merged up to.
        rebuild: Whether this is a rebuild.
    """

    rows: DataFrame
    step: MergeStep
    version: int | None
    places: Mapping[int, LogPosition]
    rebuild: bool = False


@dataclass(frozen=True)
class PendingCommit:
    """A merge or rebuild that is computed but not yet written.

    Attributes:
        winners: The changes for a quality gate to check, or None for the rebuild of an empty log.
        step: The offset range and counts.
        commit: Writes the changes and returns the new version, or None if the merge progress has changed since it was
            read. It raises `Conflict` if a concurrent commit changed the same buckets.
        advice: How to make such a merge cheaper, if it rewrites far more than it changes.
    """

    winners: PendingChanges | None
    step: MergeStep
    commit: Callable[[], int | None]
    advice: str | None = None


class Comparison(NamedTuple):
    """A range of the log, compared with the latest table.

    Attributes:
        ranked: The ranked records, unless a large first load avoided ranking them.
        compared: The changes.
        rows: The argument of `small_statement` for the commit.
    """

    ranked: RankedRange | None
    compared: ChangeSet
    rows: int | None = None


def prepare_upsert(
    log: TopicLog,
    state: Progress,
    positions: Mapping[int, LogPosition],
    *,
    bronze_version: int,
    now: int,
    octets: int = 0,
) -> PendingCommit:
    """Compute the commit that merges the log up to ``positions`` into the latest table.

    The log is read at ``bronze_version``, and the latest table at the version in ``state``. The commit succeeds only if
    all control rows still match ``state``; every merge, rebuild and restore changes them. ``octets``
    estimates the size of the records, so that wide ones are not left to a single task.

    Raises:
        Damaged: The latest table has duplicates of a merged key.

    Cost: reads the log range once, and the keys and ranks within its key ranges once. The commit then rewrites the
    files with replaced rows, or writes deletion vectors. A first merge reads no stored rows, but reads a large log
    up to four times and sorts it.
    """
    ends = {index: position.end for index, position in positions.items()}
    reader = open_table(log.spark, log.silver)
    ranked, compared, rows = plans.run_with_fallback(
        log, partial(_compare_range, log, reader, state, ends, bronze_version, octets)
    )
    step = MergeStep(state.next, ends, compared.counts, compared.late_after_delete)
    winners = PendingChanges(compared.changes, step, state.version, positions)
    after = state.after(positions, compared.counts, all_versioned=compared.all_versioned and not state.empty)
    upsert = Upsert(log, reader, ranked, compared, state, after, now)

    def commit() -> int | None:
        try:
            with tables.translate_errors(log.silver), small_statement(log.spark, rows):
                return plans.run_with_fallback(log, upsert.commit, writes=Written(log.silver, state.version))
        except Exception as error:
            if get_condition(error).startswith("DELTA_MULTIPLE_SOURCE_ROW"):
                raise build_duplicate_keys_error(log, "two identical rows") from error
            if not has_error_marker(error, PROGRESS_MOVED):
                evolution.require_same_types(log)
                raise
            return None

    return PendingCommit(winners, step, commit, upsert.suggest_deletion_vectors())


def _compare_range(
    log: TopicLog, reader: TableReader, state: Progress, ends: Mapping[int, int], bronze_version: int, octets: int
) -> Comparison:
    """Compare the unmerged records up to ``ends`` with the latest table, by the plan that suits their sizes."""
    records = sum(ends.values()) - sum(state.next.values())
    weight = limits.weigh_records(records, octets)
    is_small = plans.choose(log, Plan.COMPARE_IN_ONE_TASK, if_cheaper=lambda: small_merge.is_small(reader, weight))
    LOGGER.debug("%s: merging with the plan for a %s table", log.name, "small" if is_small else "large")
    if is_small:
        table_bytes = reader.size()
        rows = limits.estimate_rows(records, table_rows=state.totals()["inserted"], table_bytes=table_bytes)
        with small_statement(log.spark, rows):
            ranked, compared = small_merge.compare(log, state, ends, bronze_version, table_bytes=table_bytes)
        return Comparison(ranked, compared, rows)
    if state.empty and plans.choose(log, Plan.RANK_REPEATED_KEYS, if_cheaper=weight > limits.SINGLE_TASK_MAX_RECORDS):
        compared = compute_initial_changes(log, state.next, ends, bronze_version)
        return Comparison(None, replace(compared, is_divided_by_key=is_divided_by_key(log, compared)))
    plans.record(Plan.COMPARE_BY_JOINS)
    ranked = rank_range(log, state.next, ends, bronze_version, octets=octets)
    return Comparison(ranked, compare(log, ranked, None if state.empty else state.version))


def write_progress(log: TopicLog, before: Progress, after: Progress, *, now: int) -> bool:
    """Replace only the control rows, in one commit. Return False if they no longer match ``before``."""
    control = silver.build_progress_frame(log, after, now, replaces=before)
    try:
        with small_statement(log.spark):
            tables.merge(
                control,
                log.silver,
                on=f"t.bucket = {CONTROL_BUCKET} AND t.bucket = s.bucket AND t.partition = s.partition"
                f" AND s.match_digest = {ROW_DIGEST_SQL}",
                clauses=f"WHEN MATCHED THEN UPDATE SET * {ABORT_CLAUSE}",
                scatter=False,
                user_metadata=after.to_commit_metadata(),
            )
    except Conflict as error:
        raise_if_locked(error)
        return False
    except Exception as error:
        if not has_error_marker(error, PROGRESS_MOVED):
            raise
        return False
    return True


@dataclass(frozen=True)
class Upsert:
    """A pending commit: the changed rows, and the progress before and after."""

    log: TopicLog
    reader: TableReader
    ranked: RankedRange | None
    compared: ChangeSet
    before: Progress
    after: Progress
    now: int

    def commit(self) -> int | None:
        """Commit with the cheapest statement that suits the changes, and return the new version."""
        log = self.log
        compared = self.compared
        # Only MERGE reports an update as such to the change data feed.
        has_feed = self._is_enabled("delta.enableChangeDataFeed")
        # The overwrite needs the comparison's count of every stored row.
        can_overwrite = compared.is_of_whole_table and not has_feed
        if can_overwrite and plans.choose(log, Plan.OVERWRITE_SMALL, if_cheaper=self.rewrites_most):
            return small_merge.commit(log, compared, self.before, self.after, self.now)
        if self.before.empty:
            plans.record(Plan.FIRST_LOAD)
            return self.commit_by_overwrite(count_initial_files(log, compared))
        if has_feed:
            return self.commit_by_merge()
        if self._is_sort_due() and plans.choose(log, Plan.OVERWRITE_RANGE):
            return self.commit_by_overwrite(self._count_files(self._count_stored_rows("TRUE")))
        replaced = {} if compared.least is None else compared.replaced
        if replaced is not None:
            is_short = sum(map(len, replaced.values())) <= MAX_PREDICATE_OFFSETS
            if plans.choose(log, Plan.REPLACE_OFFSETS, if_cheaper=is_short):
                return self.commit_by_offsets(replaced)
        if self._can_replace_by_keys() and plans.choose(log, Plan.REPLACE_KEYS, if_cheaper=self._is_join_cheaper):
            return self.commit_by_keys()
        if plans.choose(log, Plan.OVERWRITE_RANGE, if_cheaper=self._is_dense):
            return self.commit_by_overwrite(self._count_files(self._rows_in_range), compared.build_key_filter())
        return self.commit_by_merge()

    @property
    def rewrites_most(self) -> bool:
        """Whether overwriting the table writes little more than the other statements would."""
        is_tiny = self._table_bytes <= limits.REWRITTEN_TABLE_BYTES
        return is_tiny or (
            self._rewrites_files and sum(self.compared.touched) >= OVERWRITE_THRESHOLD * self._table_bytes
        )

    def suggest_deletion_vectors(self) -> str | None:
        """Return advice if the commit rewrites far more rows than it changes, unless that is cheap anyway."""
        rewritten = sum(self.compared.touched)
        changes = self.compared.size
        if rewritten <= limits.REWRITTEN_TABLE_BYTES or self._touched_rows <= ADVICE_ROWS_PER_CHANGE * changes:
            return None
        return (
            f"The merge rewrote {rewritten / 1e6:,.0f} MB, about {self._touched_rows // changes:,} times what changed."
            " To write only the changes, set deletion.vectors=true, provided that all readers of the latest table"
            " support deletion vectors."
        )

    @cached_property
    def _current(self) -> DataFrame:
        return silver.read_for_rewrite(self.log)

    @cached_property
    def _table_bytes(self) -> int:
        return max(1, self.reader.size())

    @cached_property
    def _table_rows(self) -> int:
        """A low estimate of the table's rows, from the merge counts."""
        totals = self.before.totals()
        return max(1, totals["inserted"] - totals["deleted"])

    @cached_property
    def _rewrites_files(self) -> bool:
        # A catalog can enable deletion vectors regardless of the topic's setting.
        return bool(self.compared.touched) and not self._is_enabled("delta.enableDeletionVectors")

    @property
    def _touched_rows(self) -> int:
        """An estimate of the rows in the files that have to be rewritten."""
        return self._table_rows * sum(self.compared.touched) // self._table_bytes if self._rewrites_files else 0

    @property
    def _bucket_filter(self) -> str:
        return f"bucket IN ({', '.join(map(str, [CONTROL_BUCKET, *self.compared.buckets]))})"

    def _is_enabled(self, name: str) -> bool:
        return self.reader.properties.get(name, "").lower() == "true"

    def _can_replace_by_keys(self) -> bool:
        """Return whether `commit_by_keys` is available, and needs no rewrite of stored rows."""
        return (
            self.ranked is not None
            and self._is_enabled("delta.enableDeletionVectors")
            and replace_on.is_supported(self.log.spark)
        )

    def _is_join_cheaper(self) -> bool:
        """Return whether finding the replaced rows by their keys costs less than overwriting their key range."""
        return (self.ranked is not None and self.ranked.can_broadcast("key")) or not self._is_dense()

    @cached_property
    def _rows_in_range(self) -> int:
        return self._count_stored_rows(self.compared.build_key_filter())

    def _is_dense(self) -> bool:
        """Return whether overwriting the changes' key range writes little more than a MERGE would."""
        return (
            self._rows_in_range <= MAX_RANGE_ROWS_PER_CHANGE * self.compared.size
            or self._touched_rows >= OVERWRITE_THRESHOLD * self._rows_in_range
        )

    def _is_sort_due(self) -> bool:
        """Return whether to sort the affected buckets, which absorbs the files that earlier merges added."""
        fraction = len(self.compared.buckets) / self.log.config.number("silver.buckets")
        if not self._rewrites_files or sum(self.compared.touched) < OVERWRITE_THRESHOLD * fraction * self._table_bytes:
            return False
        # A power of two, so that the interval stays the same from one merge to the next.
        interval = 1 << int(self._table_rows * SORT_FRACTION).bit_length()
        earlier = sum(self.before.totals()[name] for name in CHANGE_COUNTS)
        return earlier % interval + self.compared.size >= interval

    def _count_stored_rows(self, key_filter: str) -> int:
        return self._current.filter(f"{self._bucket_filter} AND {key_filter}").count()

    def _count_files(self, stored_rows: int) -> int:
        """Return the number of files for the changes and the stored rows that are rewritten with them."""
        rows = max(
            self.compared.size, stored_rows + sum(counts["inserted"] for counts in self.compared.counts.values())
        )
        size = max(sum(self.compared.touched) if stored_rows else 0, self.ranked.octets["value"] if self.ranked else 0)
        has_vectors = self.log.config.flag("deletion.vectors")
        return layout.count_files(rows, size, table_rows=self._table_rows, has_vectors=has_vectors)

    def commit_by_offsets(self, replaced: Mapping[int, Collection[int]]) -> int:
        """Commit by removing the replaced rows from their files, and adding the changes in new, sorted files.

        Delta finds those rows in one scan without a join. It either writes deletion vectors or copies the other rows in
        order. The predicate also has to match the new rows, which have unmerged offsets and this merge's time.
        """
        LOGGER.debug("%s: committing by replacing the changed rows", self.log.name)
        log = self.log
        compared = self.compared
        where = self._bucket_filter
        if compared.buckets:
            # Unlike numbers, array literals do not change the generated code. Delta checks the predicate like a CHECK
            # constraint, in which it allows neither get nor unix_millis.
            starts = ", ".join(f"{self.before.next[index]}L" for index in range(log.partitions))
            is_new = (
                f"offset >= element_at(array({starts}), partition + 1)"
                f" AND array_contains(array(TIMESTAMP_LTZ '{as_datetime(self.now).isoformat()}'), merged_at)"
            )
            offsets = [mark.offset for mark in self.before.marks.values()]
            floor = round_offset_down(min(offsets if compared.least is None else [compared.least, *offsets])) or -1
            # The offsets identify the rows, so the keys serve only to skip files.
            where += (
                f" AND {compared.build_key_filter()} AND offset >= {floor}L"
                f" AND (bucket = {CONTROL_BUCKET} OR ({is_new}) OR {build_offset_filter(replaced, log.partitions)})"
            )
        rows = silver.to_stored_rows(log, compared.changes, self.now)
        has_short_keys = self.ranked is not None and self.ranked.has_short_keys
        # With deletion vectors, Delta reads only the columns of the predicate.
        with scan_short_rows(log.spark, has_short_keys and self._is_enabled("delta.enableDeletionVectors")):
            return self._replace(rows, self._count_files(0), where)

    def commit_by_keys(self) -> int:
        """Commit like `commit_by_offsets`, but find the replaced rows by joining the table with the changed keys.

        Delta does not promise to evaluate the new rows, and so their guard, inside its transaction. The condition
        therefore checks the stored control rows again, in the scan that replaces them. From Spark 4.3 on, that
        happens in the join, where each of them meets its successor.
        """
        LOGGER.debug("%s: committing by replacing the changed keys", self.log.name)
        log = self.log
        ranked = self.ranked
        assert ranked is not None
        digests = ", ".join(f"'{self.before.marks[index].digest}'" for index in range(log.partitions))
        is_unchanged = f"t.bucket > {CONTROL_BUCKET} OR {ROW_DIGEST_SQL} = get(array({digests}), t.partition)"
        guard = build_assertion_sql(is_unchanged, PROGRESS_MOVED, "t.offset")
        # Delta opens every file, but Parquet skips the row groups outside the key ranges.
        in_range = f"t.{self._bucket_filter} AND {self.compared.build_key_filter('t.')}"
        changes = silver.to_stored_rows(log, self.compared.changes, self.now)
        rows = self._sort_and_add_progress(changes, self._count_files(0))
        with plan_once(log.spark, ranked.can_broadcast("key")), scan_short_rows(log.spark, ranked.has_short_keys):
            return replace_on.replace_matches(
                ranked.hint_join(rows, "key"),
                log.silver,
                on=f"t.partition = s.partition AND t.key <=> s.key AND {in_range} AND {guard}",
                user_metadata=self.after.to_commit_metadata(),
                conf=layout.KEEP_ORDER_CONF,
            )

    def commit_by_merge(self) -> int | None:
        """Commit with one MERGE that joins on the offsets of the replaced rows. It writes unsorted files."""
        LOGGER.debug("%s: committing with a MERGE", self.log.name)
        match = F.col("old_offset").alias("match_offset"), F.lit(None).cast("string").alias("match_digest")
        control = silver.build_progress_frame(self.log, self.after, self.now, replaces=self.before)
        source = silver.to_stored_rows(self.log, self.compared.changes, self.now, *match).unionAll(control)
        progress = [mark.offset for mark in self.before.marks.values()]
        target_filter, conf = _build_target_filter(self.log, self.compared, progress)
        return tables.merge(
            joins.hint_shuffle(source) if self.ranked is None else self.ranked.hint_join(source, "key", "value"),
            self.log.silver,
            on=(
                f"t.{self._bucket_filter} AND t.bucket = s.bucket{target_filter}"
                " AND t.partition = s.partition AND t.offset = s.match_offset"
                f" AND (s.match_digest IS NULL OR s.match_digest = {ROW_DIGEST_SQL})"
            ),
            clauses="WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED"
            f" AND s.bucket > {CONTROL_BUCKET} THEN INSERT * {ABORT_CLAUSE}",
            scatter=self.log.config.number("silver.buckets") > 1,
            adaptive=True,
            user_metadata=self.after.to_commit_metadata(),
            conf=conf,
        )

    def commit_by_overwrite(self, files: int, key_filter: str = "TRUE") -> int:
        """Commit by overwriting the affected buckets, or a key range of them, with the surviving rows and the changes.

        The surviving rows are read in the same transaction.
        """
        LOGGER.debug("%s: committing by overwriting buckets or a key range", self.log.name)
        log = self.log
        compared = self.compared
        names = silver.build_latest_schema(log).names
        join_keys = ("bucket", "partition", "offset")
        surviving = self._current.filter(F.col("bucket").isin(compared.buckets)).filter(key_filter)
        if self.ranked is not None and compared.least is not None:
            replaced = compared.changes.filter("old_offset IS NOT NULL").select(
                "bucket", "partition", F.col("old_offset").alias("offset")
            )
            surviving = surviving.join(self.ranked.hint_join(replaced), list(join_keys), "left_anti")
        rows = surviving.select(*names).unionAll(silver.to_stored_rows(log, compared.changes, self.now))
        return self._replace(rows, files, f"{self._bucket_filter} AND {key_filter}")

    def _sort_and_add_progress(self, rows: DataFrame, files: int) -> DataFrame:
        """Sort rows into files, and add the new control rows, which fail if the stored control rows have changed."""
        control = silver.build_progress_frame(self.log, self.after, self.now)
        guarded = guard_control_rows(control, self._current, self.before.fingerprint)
        if self.compared.is_divided_by_key:
            return rows.sortWithinPartitions(*layout.list_key_order(self.log.types.key)).unionAll(guarded)
        return layout.sort_into_files(self.log.config, rows, files).unionAll(guarded)

    def _replace(self, rows: DataFrame, files: int, where: str) -> int:
        """Replace the rows that match ``where``, provided that the control rows are unchanged."""
        log = self.log
        conf = layout.build_rewrite_conf(max(self.compared.touched)) if self._rewrites_files else layout.KEEP_ORDER_CONF
        options = None
        if self.compared.is_divided_by_key:
            conf = conf | build_scan_conf(log)
            options = {"maxRecordsPerFile": str(math.ceil(self.compared.size / files))}
        with plan_once(log.spark, self.ranked is not None and self.ranked.fits_one_task):
            return tables.replace(
                self._sort_and_add_progress(rows, files),
                self.log.silver,
                where,
                user_metadata=self.after.to_commit_metadata(),
                options=options,
                conf=conf,
            )


def guard_control_rows(control: DataFrame, current: DataFrame, expected: str) -> DataFrame:
    """Make writing ``control`` fail unless the control rows of ``current`` have the expected fingerprint."""
    stop = raise_marker(PROGRESS_MOVED, "fingerprint").cast("int")
    gate = F.when(F.col("fingerprint") == F.lit(expected), F.col("bucket")).otherwise(stop)
    stored = current.filter(F.col("bucket") == CONTROL_BUCKET).selectExpr(f"{build_fingerprint_sql()} AS fingerprint")
    rows = control.join(F.broadcast(stored), F.lit(True), "left").withColumn("bucket", gate)
    return rows.select(*control.columns)


def _build_target_filter(log: TopicLog, compared: ChangeSet, progress: list[int]) -> tuple[str, Mapping[str, str]]:
    """Build a target-only predicate that matches every replaced row, so that the scan can drop most others.

    With deletion vectors, MERGE shuffles the entire target in an outer join to find new keys. A bitmap of the replaced
    offsets leaves little to shuffle. Without deletion vectors, every row of an affected file is rewritten anyway.

    Returns:
        The predicate, and the session settings for its MERGE.
    """
    has_vectors = log.config.flag("deletion.vectors")
    if compared.replaced is not None and plans.choose(log, Plan.MERGE_FILTERED, if_cheaper=has_vectors):
        offsets = set(progress).union(*compared.replaced.values())
        return f" AND {build_bitmap_filter('t.offset', offsets)}", PRINTING_CONF
    plans.record(Plan.MERGE)
    floor = round_offset_down(min([*([compared.least] if compared.least is not None else []), *progress]))
    return f" AND t.offset >= {floor}" if floor else "", joins.HINTED_BROADCASTS_CONF if has_vectors else {}
