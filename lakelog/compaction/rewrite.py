"""Rewrite closed segments without the records that compaction removes."""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from itertools import groupby
from typing import TYPE_CHECKING

from lakelog.compaction.bitmaps import WORD, has_bit, hint_join
from lakelog.compaction.removals import Removals
from lakelog.errors import Conflict
from lakelog.log.guard import STATE_MOVED, build_states_match_sql
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import STATE_SEGMENT, any_of, build_segment_filter
from lakelog.metadata.tail import LogEnd
from lakelog.model import limits
from lakelog.model.cleaning_policy import Segment, group_segments
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.markers import has_error_marker, raise_marker
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def plan_commits(
    segments: Sequence[tuple[int, Segment]], removals: Removals, *, max_bytes: int, max_segments: int
) -> list[list[tuple[int, Segment]]]:
    """Group (partition, segment) pairs into commits, in the given order.

    A barrier must not leave the log before the earlier records that it hides. Segments that keep their head get
    commits of their own, because Delta reads the files of such a commit a second time.
    """
    runs = groupby(segments, lambda pair: _keeps_head(pair[0], pair[1], removals))
    return [group for _, run in runs for group in group_segments(list(run), max_bytes, max_segments)]


def _keeps_head(partition: int, segment: Segment, removals: Removals) -> bool:
    """Return whether a segment is large and loses nothing in its first half, whose files can then stay as they are.

    That is typical of a first load, which shares its segment with the changes and tombstones of the next days.
    """
    first = removals.counts[partition, segment.base].first
    return segment.octets > limits.SINGLE_TASK_MAX_BYTES and first - segment.base > segment.end - first


def rewrite(log: TopicLog, removals: Removals, end: LogEnd, run: Sequence[tuple[int, Segment]]) -> int:
    """Rewrite closed segments in one commit, without their removable records. Batch rows are kept to locate offsets.

    The commit succeeds only if the partitions' state still matches ``end``, so a concurrent restore or truncation
    aborts it. Appends to active segments are not affected.

    Args:
        end: the log end, including the state written by this clean.
        run: the (partition, segment) pairs to rewrite, from `plan_commits`.

    Returns:
        The new bronze version.

    Raises:
        Conflict: another writer changed these segments or the log state.
    """
    assert removals.bitmaps is not None
    bases = {index: [segment.base for partition, segment in run if partition == index] for index, _ in run}
    counts = {(index, segment.base): removals.counts[index, segment.base] for index, segment in run}
    where = build_segment_filter(bases)
    removed = hint_join(removals.bitmaps.filter(where), sum(counted.words for counted in counts.values()))
    if all(_keeps_head(index, segment, removals) for index, segment in run):
        # Delta finds conflicts by the conditions that have only partition columns, so the first one stays.
        where &= any_of(
            [
                build_segment_filter({index: [base]}) & (F.col("offset") >= counted.first)
                for (index, base), counted in counts.items()
            ]
        )
    table = tables.read(log.spark, log.table)
    rows = table.filter(where).withColumn("word", F.expr(WORD))
    joined = rows.join(removed, ["partition", "segment", "word"], "left")
    kept = joined.filter(F.col("control").isNotNull() | ~has_bit("removed")).select(*table.columns)
    guarded = _add_state_guard(kept, log, end, list(bases))
    small = sum(segment.octets for _, segment in run) <= limits.SINGLE_TASK_MAX_BYTES
    written = guarded.coalesce(1) if small else guarded
    metadata = build_metadata("clean", id=uuid.uuid4().hex, checked=end.version, ends=end.ends())
    try:
        with small_statement(log.spark, sum(segment.records for _, segment in run) if small else None):
            return tables.replace(written, log.table, where, user_metadata=metadata)
    except Exception as error:
        if not has_error_marker(error, STATE_MOVED):
            raise
        raise Conflict(
            f"{log.name}: another writer changed the log state during the clean. Segments cleaned so far stay"
            " cleaned. Run clean again."
        ) from error


def _add_state_guard(rows: DataFrame, log: TopicLog, end: LogEnd, partitions: Sequence[int]) -> DataFrame:
    """Make the write fail unless each partition's newest state row, read in the same transaction, matches ``end``."""
    tails = {index: end.tails[index] for index in partitions}
    states = tables.read(log.spark, log.table).filter(
        F.col("partition").isin(partitions) & (F.col("segment") == STATE_SEGMENT)
    )
    state_matches = F.broadcast(states.agg(F.expr(build_states_match_sql(tails)).alias("g_held")))
    abort = raise_marker(STATE_MOVED, "g_held").cast("int")
    checked = rows.join(state_matches, F.lit(True), "left").withColumn(
        "epoch", F.when(F.col("g_held"), F.col("epoch")).otherwise(abort)
    )
    return checked.select(*rows.columns)
