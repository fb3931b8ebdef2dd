"""Bring back the log of a state whose records an earlier restore, revert or compaction removed.

The version of the log from just before that removal still has them. One commit replaces the rows that differ with that
version's, so records keep their offsets, epochs and loads, and the ledger returns with them. The log then continues
that version's epoch history in a new epoch.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, LogIncomplete, NotFound, OffsetOutOfRange
from lakelog.latest.erasure import erased
from lakelog.log.loads import Appends
from lakelog.log.tokens import TOKEN_PARTITION
from lakelog.log.truncation import Truncation
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, get_metadata
from lakelog.metadata.log_rows import STATE_SEGMENT, any_of, build_log_schema, open_log
from lakelog.metadata.tail import LogEnd, scan_log_end
from lakelog.model.loads import BatchRow
from lakelog.model.log_state import ERASE, RESTORE, REVERT, PartitionState
from lakelog.model.segments import Tail
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.recovery.restore.plan import RestoreTarget, is_on_history, plan_truncations, require_replayable
from lakelog.storage import history, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@dataclass(frozen=True)
class Reinstatement:
    """What a restore takes from an earlier version of the log.

    Attributes:
        version: The earlier Delta version of the log.
        cuts: The partitions that get their rows from ``drop`` to ``end`` back. Other partitions are only truncated.
        is_undo: The log returns to that version as a whole, with the records that were not merged yet.
    """

    version: int
    cuts: Mapping[int, Truncation]
    is_undo: bool

    def add_rows(self, log: TopicLog, control_rows: DataFrame) -> DataFrame:
        """Add the returning records and batch rows, without erased keys. Returning tokens get their original times."""
        tokens = history.read_pinned(log.spark, log.table, self.version)
        tokens = tokens.filter(f"`partition` = {TOKEN_PARTITION} AND segment >= 0")
        place = ["partition", "segment", "offset", "batch"]
        times = tokens.groupBy(*place).agg(F.min("appended_at").alias("original"))
        dated = control_rows.join(times, place, "left").withColumn("appended_at", F.coalesce("original", "appended_at"))
        rows = erased.exclude_erased(self._read_all(log), log.uuid, erased.read_erasures(log.spark, log.root, log.uuid))
        return rows.unionByName(dated.drop("original"))

    def read_positions(self, log: TopicLog) -> DataFrame:
        """Read each returning record's ``partition``, ``offset`` and ``epoch``, which identify it across restores."""
        return self._read_all(log).filter("control IS NULL").select("partition", "offset", "epoch")

    def read_tails(self, log: TopicLog) -> dict[int, Tail]:
        """Read the tails that the partitions had. Their states account for the records that were erased since."""
        earlier = scan_log_end(log, at=self.version).tails
        tails = {index: earlier[index] for index in self.cuts}
        if erasures := erased.read_erasures(log.spark, log.root, log.uuid):
            gone = erased.mark_erased(self._read_all(log), log.uuid, erasures).filter("erased")
            with tables.translate_errors(log.table):
                for (index,) in gone.select("partition").distinct().collect():
                    end = self.cuts[index].end
                    tails[index] = replace(
                        tails[index], state=replace(tails[index].state, cleaned=end, deletes_from=end)
                    )
        return tails

    def require_readable(self, log: TopicLog) -> None:
        """Open each file that has such rows. Raise `NotFound` or `Damaged` if VACUUM has removed one."""
        with tables.translate_errors(log.table):
            self._read_all(log).agg(F.max(F.length("batch"))).collect()

    def _read_all(self, log: TopicLog) -> DataFrame:
        rows = history.read_pinned(log.spark, log.table, self.version)
        # The batch row that marks the end of a restore has the offset just before its segment.
        spans = [
            F.expr(
                f"`partition` = {index} AND segment BETWEEN 0 AND {cut.end - 1} AND `offset` < {cut.end}"
                f" AND (`offset` >= {cut.drop} OR segment >= {cut.drop})"
            )
            for index, cut in sorted(self.cuts.items())
        ]
        value = widen_column(F.col("value"), rows.schema["value"].dataType, log.types.value)
        rows = rows.filter(any_of([F.lit(False), *spans])).withColumn("value", value)
        return rows.select(*build_log_schema(log.types).names)


def find_reinstatement(
    log: TopicLog, target: RestoreTarget, cuts: Mapping[int, Truncation], end: LogEnd, version: int | None
) -> Reinstatement | None:
    """Find the newest readable version of the log that still has the target's records, and plan their return.

    Args:
        cuts: What the restore would do with the current log alone.
        version: The version that an undo names, which is then the only one to try.
    """
    commits = {int(row["version"]): get_metadata(row) for row in open_log(log).history(FULL_HISTORY_LIMIT)}
    was_only_compacted = version is None and is_on_history(target, end)
    rewrites = [
        number
        for number, metadata in commits.items()
        if metadata.get("lakelog") in ("clean", ERASE) or "reinstated" in metadata
    ]
    for candidate in _list_candidates(commits, target) if version is None else [version]:
        try:
            earlier = scan_log_end(log, at=candidate)
            # What retention or the user has cut from the start of this history stays deleted.
            if was_only_compacted and earlier.starts() != end.starts():
                return None
            if not _has_target(log, target, earlier, is_undo=version is not None):
                continue
            stops = target.state.next if version is None else earlier.ends()
            needed = {
                index: replace(cut, end=stops[index])
                for index, cut in cuts.items()
                if cut.restarts_log or stops[index] > cut.end
            }
            planned = _plan_cuts(log, needed, end, earlier, was_rewritten=max([min(commits), *rewrites]) > candidate)
            found = Reinstatement(candidate, planned, is_undo=version is not None)
            found.require_readable(log)
        except (Damaged, NotFound):
            continue
        return found
    return None


def _list_candidates(commits: Mapping[int, Mapping[str, Any]], target: RestoreTarget) -> Iterator[int]:
    """Yield the version before each restore, revert and clean, newest first, unless it ends before the target."""
    for number, metadata in commits.items():
        before = commits.get(number - 1)
        operation = metadata.get("lakelog")
        if before is None or operation not in (RESTORE, REVERT, "clean"):
            continue
        # A clean has several commits.
        if operation == before.get("lakelog") == "clean":
            continue
        if all(stop >= target.state.next.get(int(index), 0) for index, stop in before.get("ends", {}).items()):
            yield number - 1


def _has_target(log: TopicLog, target: RestoreTarget, earlier: LogEnd, *, is_undo: bool) -> bool:
    """Return whether a version of the log belongs to this topic, and has all that the target needs."""
    if not is_on_history(target, earlier):
        return False
    query = f"SELECT min_by(control, `offset`) AS control FROM t WHERE `partition` = 0 AND segment = {STATE_SEGMENT}"  # noqa: S608
    if json.loads(open_log(log, earlier.version).select(query)[0]["control"]).get("topic") != log.uuid:
        return False
    if is_undo:
        # No record is cut off, so it does not matter which ones a compaction has replaced with later ones.
        with contextlib.suppress(LogIncomplete, OffsetOutOfRange):
            require_replayable(log, target, earlier)
            return True
    return not any(cut.restarts_log for cut in plan_truncations(log, target, earlier, damaged=False).values())


def _plan_cuts(
    log: TopicLog, cuts: Mapping[int, Truncation], end: LogEnd, earlier: LogEnd, *, was_rewritten: bool
) -> dict[int, Truncation]:
    """Find where each partition differs from the earlier version. ``was_rewritten`` refers to the time since."""
    current_rows = Appends(log, end.version).rows
    earlier_rows = Appends(log, earlier.version).rows
    planned = {}
    for index, cut in cuts.items():
        tail = end.tails[index]
        state = earlier.tails[index].state
        have = {row.batch: row for row in current_rows if row.partition == index}
        want = {row.batch: row for row in earlier_rows if row.partition == index and row.end <= cut.end}
        differing = [
            row.first for row in (*have.values(), *want.values()) if have.get(row.batch) != want.get(row.batch)
        ]
        # Below its start, the earlier version does not show which loads it had.
        leaving = [
            row.first
            for row in have.values()
            if row.end > min(state.start, cut.leave) and _loses_records(row, want.get(row.batch))
        ]
        # A compaction may have removed a shared record in favor of one that now leaves.
        is_alike = _get_losses(state) == _get_losses(tail.state) and (state.is_complete or not was_rewritten)
        planned[index] = Truncation(
            leave=min(leaving, default=tail.end),
            drop=min([*differing, tail.end, cut.end]) if is_alike else 0,
            start=state.start,
            end=cut.end,
        )
    return planned


def _loses_records(row: BatchRow, wanted: BatchRow | None) -> bool:
    return wanted is None or any(revert not in row.reverts for revert in wanted.reverts)


def _get_losses(state: PartitionState) -> tuple[int, ...]:
    return state.start, state.cleaned, state.deletes_from, state.records_from
