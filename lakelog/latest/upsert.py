"""Commit changed rows and merge progress to the latest table, by MERGE or by overwriting buckets.

The expensive part of an upsert is matching keys against a large table, which a plain MERGE does three times. Here a
single narrow scan of keys and ranks finds the matches and drops the losers. The MERGE then joins on the numeric offset
of each replaced row. If every record loses, no data file is touched.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.errors import TABLE_LOCKED, Conflict
from lakelog.latest import silver
from lakelog.latest.compare import ChangeSet, build_duplicate_keys_error, compare
from lakelog.latest.fold import RankedRange, rank_range
from lakelog.latest.initial_load import compute_initial_changes, is_large_range
from lakelog.metadata.control_rows import CONTROL_BUCKET, select_fingerprint
from lakelog.metadata.progress import LogPosition, Progress, build_row_digest_sql
from lakelog.model.names import TableRef
from lakelog.model.records import round_offset_down
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.errors import get_condition, has_error_marker
from lakelog.storage.reader import open_table

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Error marker that aborts the MERGE if a control row has changed since it was read. The check needs no extra read.
PROGRESS_MOVED = "LAKELOG_PROGRESS_MOVED"
# Overwrite the affected buckets if a MERGE would rewrite at least this fraction of their bytes.
OVERWRITE_THRESHOLD = 0.5
ABORT_CLAUSE = f"WHEN NOT MATCHED THEN INSERT (bucket) VALUES (CAST(raise_error('{PROGRESS_MOVED}') AS INT))"  # noqa: S608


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
        anew: Whether this is a rebuild.
    """

    rows: DataFrame
    step: MergeStep
    version: int | None
    places: Mapping[int, LogPosition]
    anew: bool = False


@dataclass(frozen=True)
class PendingCommit:
    """A merge or rebuild that is computed but not yet written.

    Attributes:
        winners: The changes for a quality gate to check, or None for the rebuild of an empty log.
        step: The offset range and counts.
        commit: Writes the changes and returns the new version, or None if the merge progress has changed since it was
            read. It raises `Conflict` if a concurrent commit changed the same buckets.
    """

    winners: PendingChanges | None
    step: MergeStep
    commit: Callable[[], int | None]


def prepare_upsert(
    log: TopicLog, state: Progress, positions: Mapping[int, LogPosition], *, bronze_version: int, now: int
) -> PendingCommit:
    """Compute the commit that merges the log up to ``positions`` into the latest table.

    The log is read at ``bronze_version``, and the latest table at the version in ``state``. The commit succeeds only if
    all control rows still match ``state``; every merge, rebuild and restore changes them.

    Raises:
        Damaged: The latest table has duplicates of a merged key.

    Cost: reads the log range once, and the keys and ranks of the affected buckets once. A MERGE then rewrites the files
    with replaced rows, or writes deletion vectors. If that would rewrite most of those buckets, they are overwritten in
    one pass instead. A first merge reads no stored rows, but reads a large log twice.
    """
    table, ends = log.silver, {index: position.end for index, position in positions.items()}
    initial_load = state.empty and is_large_range(state.next, ends)
    folded = None if initial_load else rank_range(log, state.next, ends, bronze_version)
    silver_version = None if state.empty else state.version
    compared = (
        compute_initial_changes(log, state.next, ends, bronze_version)
        if folded is None
        else compare(log, folded, silver_version)
    )
    winners = PendingChanges(compared.changes, MergeStep(state.next, ends, compared.counts), state.version, positions)
    after = state.after(positions, compared.counts)
    upsert = Upsert(log, table, folded, compared, state, after, now)

    def commit() -> int | None:
        try:
            return (
                upsert.commit_by_overwrite()
                if initial_load or _should_overwrite(log, table, compared)
                else upsert.commit_by_merge()
            )
        except Exception as error:
            if get_condition(error).startswith("DELTA_MULTIPLE_SOURCE_ROW"):
                raise build_duplicate_keys_error(log, "two identical rows") from error
            if not has_error_marker(error, PROGRESS_MOVED):
                raise
            return None

    return PendingCommit(winners, MergeStep(state.next, ends, compared.counts, compared.late_after_delete), commit)


def write_progress(log: TopicLog, before: Progress, after: Progress, *, now: int) -> bool:
    """Replace only the control rows, in one commit. Return False if they no longer match ``before``."""
    control = silver.build_progress_frame(log, after, now, replaces=before)
    try:
        tables.merge(
            control,
            log.silver,
            on=f"t.bucket = {CONTROL_BUCKET} AND t.bucket = s.bucket AND t.partition = s.partition"
            f" AND s.match_digest = {build_row_digest_sql('t')}",
            clauses=f"WHEN MATCHED THEN UPDATE SET * {ABORT_CLAUSE}",
            scatter=False,
            user_metadata=after.to_commit_metadata(),
        )
    except Conflict as error:
        if error.name == TABLE_LOCKED:
            raise
        return False
    except Exception as error:
        if not has_error_marker(error, PROGRESS_MOVED):
            raise
        return False
    return True


def _should_overwrite(log: TopicLog, table: TableRef, compared: ChangeSet) -> bool:
    """Return whether the files with replaced rows make up most of the affected buckets."""
    if compared.least is None or log.config.flag("deletion.vectors"):
        return False
    fraction = len(compared.buckets) / log.config.number("silver.buckets")
    return compared.touched >= OVERWRITE_THRESHOLD * fraction * open_table(log.spark, table).size()


@dataclass(frozen=True)
class Upsert:
    """A pending commit: the changed rows, and the progress before and after. It can be written in two ways."""

    log: TopicLog
    table: TableRef
    folded: RankedRange | None
    compared: ChangeSet
    before: Progress
    after: Progress
    now: int

    def commit_by_merge(self) -> int | None:
        """Commit with one MERGE that joins on the offsets of the replaced rows."""
        from pyspark.sql import functions as F

        match = F.col("old_offset").alias("match_offset"), F.lit(None).cast("string").alias("match_digest")
        control = silver.build_progress_frame(self.log, self.after, self.now, replaces=self.before)
        source = silver.to_stored_rows(self.log, self.compared.changes, self.now, *match).unionAll(control)
        return tables.merge(
            source if self.folded is None else self.folded.broadcast_if_small(source, "key", "value"),
            self.table,
            on=(
                f"t.bucket IN ({', '.join(map(str, [CONTROL_BUCKET, *self.compared.buckets]))}) AND t.bucket = s.bucket"
                f"{_build_target_filter(self.log, self.compared, [mark.offset for mark in self.before.marks.values()])}"
                " AND t.partition = s.partition AND t.offset = s.match_offset"
                f" AND (s.match_digest IS NULL OR s.match_digest = {build_row_digest_sql('t')})"
            ),
            clauses="WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED"
            f" AND s.bucket > {CONTROL_BUCKET} THEN INSERT * {ABORT_CLAUSE}",
            scatter=self.log.config.number("silver.buckets") > 1,
            adaptive=True,
            user_metadata=self.after.to_commit_metadata(),
        )

    def commit_by_overwrite(self) -> int | None:
        """Commit by overwriting the affected buckets with their surviving rows plus the changes.

        This needs no shuffle or outer join. The surviving rows and control rows are read in the same transaction, and
        the control rows must be unchanged.
        """
        from pyspark.sql import functions as F

        log, compared = self.log, self.compared
        current = tables.read(log.spark, self.table)
        names = silver.build_latest_schema(log.types.key, log.types.value, log.rule.version_type(log.types.value)).names
        join_keys = ("bucket", "partition", "offset")
        surviving = current.filter(F.col("bucket").isin(compared.buckets))
        if self.folded is not None:
            replaced = compared.changes.filter("old_offset IS NOT NULL").select(
                "bucket", "partition", F.col("old_offset").alias("offset")
            )
            surviving = surviving.join(self.folded.broadcast_if_small(replaced), list(join_keys), "left_anti")
        rows = surviving.select(*names).unionAll(silver.to_stored_rows(log, compared.changes, self.now))
        rows = rows.unionAll(
            guard_control_rows(silver.build_progress_frame(log, self.after, self.now), current, self.before.fingerprint)
        )
        where = F.col("bucket").isin([CONTROL_BUCKET, *compared.buckets])
        return tables.replace(rows, self.table, where, user_metadata=self.after.to_commit_metadata())


def guard_control_rows(control: DataFrame, current: DataFrame, expected: str) -> DataFrame:
    """Make writing ``control`` fail unless the control rows of ``current`` have the expected fingerprint."""
    from pyspark.sql import functions as F

    stop = F.raise_error(F.lit(PROGRESS_MOVED)).cast("int")
    gate = F.when(F.col("fingerprint") == F.lit(expected), F.col("bucket")).otherwise(stop)
    rows = control.join(F.broadcast(select_fingerprint(current)), F.lit(True), "left").withColumn("bucket", gate)
    return rows.select(*control.columns)


def _build_target_filter(log: TopicLog, compared: ChangeSet, progress: list[int]) -> str:
    """Build a target-only predicate that matches every replaced row, so that the scan can drop most others.

    With deletion vectors, MERGE shuffles the entire target in an outer join to find new keys. A bitmap of the replaced
    offsets leaves little to shuffle. Without deletion vectors, every row of an affected file is rewritten anyway.
    """
    if log.config.flag("deletion.vectors") and compared.replaced is not None:
        return f" AND {build_bitmap_filter('t.offset', {*progress, *compared.replaced})}"
    floor = round_offset_down(min([*([compared.least] if compared.least is not None else []), *progress]))
    return f" AND t.offset >= {floor}" if floor else ""


def build_bitmap_filter(column: str, offsets: Collection[int]) -> str:
    """Build a SQL predicate that matches the given offsets, with few false positives, using their low bits.

    The bitmap is a single literal. An ``IN`` list with thousands of literals takes longer to plan than to run.
    """
    bits = min(max(64, 1 << (64 * len(offsets) - 1).bit_length()), 1 << 21)
    words = [0] * (bits // 64)
    for offset in offsets:
        words[(offset & (bits - 1)) >> 6] |= 1 << (offset & 63)
    signed = ",".join(str(word - (1 << 64) if word >> 63 else word) for word in words)
    word = f"CAST(split('{signed}', ',') AS ARRAY<BIGINT>)[CAST(shiftright({column} & {bits - 1}, 6) AS INT)]"
    return f"getbit({word}, CAST({column} & 63 AS INT)) = 1"
