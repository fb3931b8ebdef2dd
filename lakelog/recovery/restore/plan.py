"""Plan and validate a restore from the target's control rows and the log state. Nothing here writes."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, InvalidRequest, LogIncomplete, NotFound, OffsetOutOfRange, Refused
from lakelog.latest import silver
from lakelog.latest.erasure import erased
from lakelog.log import bronze
from lakelog.log.loads import Appends
from lakelog.log.truncation import Truncation
from lakelog.metadata import snapshot_registry
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.progress import (
    Progress,
    get_positions,
    is_changed_by_hand,
    parse_control_rows,
    read_progress,
    read_stored_progress,
)
from lakelog.metadata.tail import LogEnd
from lakelog.model.loads import BatchRow
from lakelog.model.records import build_lookup
from lakelog.model.results import Restored
from lakelog.model.snapshot_id import SnapshotId, find_common_end, is_on_epoch_history
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import time_travel
from lakelog.snapshots.time_travel import Point, StateLocation
from lakelog.storage import joins, tables
from lakelog.storage.reader import open_table
from lakelog.storage.statement import plan_once_if_narrow

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

TRUNCATE = "truncate"
KEEP = "keep"


@dataclass(frozen=True)
class UndoPoint:
    """The versions that the latest table and the log had before a restore or revert, written as ``7+log12``."""

    version: int
    log_version: int

    def __str__(self) -> str:
        return f"{self.version}+log{self.log_version}"

    @classmethod
    def parse(cls, point: Point) -> UndoPoint | None:
        """Parse a restore point. Return None if it has another form."""
        match = re.fullmatch(r"(\d+)\+log(\d+)", point) if isinstance(point, str) else None
        return cls(int(match[1]), int(match[2])) if match else None


@dataclass(frozen=True)
class RestoreTarget:
    """The state to restore: its location and its merge progress."""

    place: StateLocation
    version: int
    state: Progress

    @property
    def id(self) -> SnapshotId:
        """The end offsets and epoch."""
        return self.state.snapshot_id

    @property
    def text(self) -> str:
        """The snapshot name, or the id if there is no name."""
        entry = self.place.entry
        return entry.name if entry is not None and entry.name is not None else self.id.text


def resolve_target(log: TopicLog, to: Point) -> RestoreTarget:
    """Resolve the target of a restore and check that it is readable.

    Raises:
        NotFound: the snapshot does not exist or is no longer readable (SNAPSHOT_NOT_FOUND).
        Refused: it was built with a different ordering rule (RULE_CHANGED).
        Damaged: it belongs to another topic.
    """
    place = time_travel.resolve(log, to)
    if place.version is None:
        raise InvalidRequest("Restore needs a target. Specify a snapshot, a version of the latest table, or a time.")
    try:
        if place.copy is not None:
            time_travel.require_copy_files(log, place.copy)
            state = read_stored_progress(log.spark, place.copy)
        else:
            with time_travel.translate_read_errors(lambda path: [log], [place.version], log.silver):
                # Raises if the version has expired or no longer holds the snapshot.
                time_travel.read_stored(log, place)
                time_travel.require_files(log, place.version)
                state = read_progress_from(log, place)
    except NotFound as error:
        raise NotFound(
            f"{log.name}: {to} cannot be restored: {error}",
            effect="Nothing was changed.",
            fix="Choose another snapshot or version.",
            name="SNAPSHOT_NOT_FOUND",
        ) from error
    if state.uuid != log.uuid:
        raise Damaged(
            f"{log.name}: version {place.version} of {log.silver} is the latest table of another log.",
            expected=log.uuid,
        )
    if state.rule != log.rule:
        raise Refused(
            f"{log.name}: the restore target was built with the ordering rule {state.rule}, but the topic now uses"
            f" {log.rule}.",
            effect="Nothing was changed.",
            fix=f"Choose a snapshot taken under the current rule, or configure the topic to use {state.rule}, restore,"
            " and then change the rule back with a rebuild.",
            name="RULE_CHANGED",
            expected=str(log.rule),
            actual=str(state.rule),
        )
    return RestoreTarget(place, place.version, state)


def read_progress_from(log: TopicLog, place: StateLocation) -> Progress:
    """Read the merge progress of a table version or a snapshot copy."""
    table = open_table(log.spark, place.copy) if place.copy else open_table(log.spark, log.silver, place.version)
    return parse_control_rows(log.silver, collect_control_rows(table), remedy="Choose another version.")


def is_on_history(target: RestoreTarget, end: LogEnd) -> bool:
    """Return whether no restore or revert has taken a record of the target out of this log."""
    marks = target.state.marks
    return all(
        marks[index].offset < tail.end
        and marks[index].epoch <= tail.epoch
        and is_on_epoch_history(
            tail.state.epochs, marks[index].epoch, marks[index].offset + 1, forgotten=tail.state.forgotten
        )
        for index, tail in end.tails.items()
    )


def plan_truncations(log: TopicLog, target: RestoreTarget, end: LogEnd, *, damaged: bool) -> dict[int, Truncation]:
    """Plan how a truncating restore changes each partition.

    The log is truncated at the snapshot's end offset. A partition that does not contain the snapshot's records is
    emptied and restarts at that offset, like a Kafka replica that loads a snapshot.

    Args:
        damaged: the log was restored manually, so only its rows can be trusted.
    """
    truncations = {}
    to_check = []
    appends = None
    for index, mark in sorted(target.state.marks.items()):
        stop = mark.offset + 1
        tail = end.tails[index]
        shared = find_common_end(tail.state.epochs, mark.epoch, stop, forgotten=tail.state.forgotten)
        restart = shared < stop or stop < tail.state.start or stop > tail.end
        if tail.state.start <= shared < stop:
            appends = appends or Appends(log, end.version)
            shared = _skip_reverts([row for row in appends.rows if row.partition == index], shared, mark.epoch)
        truncations[index] = (
            Truncation(min(shared, stop), 0, stop, stop)
            if restart
            else Truncation(stop, stop, min(tail.state.start, stop), stop)
        )
        if not restart and stop > tail.state.start and (damaged or tail.state.cleaned > tail.state.start):
            to_check.append(index)
    for index in find_incomplete_partitions(log, target, end, to_check):
        truncations[index] = Truncation(truncations[index].leave, 0, truncations[index].end, truncations[index].end)
    return truncations


def _skip_reverts(rows: Sequence[BatchRow], diverged: int, epoch: int) -> int:
    """Return the first offset that a snapshot of ``epoch`` lacks, given where it leaves the log's history.

    If that is at a reverted load, the snapshot also has the loads that followed in its epoch.
    """
    if not any(row.is_reverted(diverged) for row in rows):
        return diverged
    later = [row.first for row in rows if row.epoch > epoch]
    return max(diverged, min(later, default=max(row.end for row in rows)))


def find_incomplete_partitions(
    log: TopicLog, target: RestoreTarget, end: LogEnd, partitions: Sequence[int]
) -> list[int]:
    """Return the ``partitions`` whose log is missing a record of the snapshot at or above the log start offset."""
    if not partitions:
        return []
    start = build_lookup([end.tails[index].state.start for index in range(log.partitions)], F.col("partition"))
    snapshot_rows = silver.select_visible_rows(log, time_travel.read_stored(log, target.place)).filter(
        F.col("partition").isin(list(partitions)) & (F.col("offset") >= start)
    )
    snapshot_rows = erased.exclude_erased(snapshot_rows, log.uuid, erased.read_erasures(log.spark, log.root, log.uuid))
    log_offsets = bronze.read_records(log, at=end.version).select("partition", "offset")
    with tables.translate_errors(log.table), plan_once_if_narrow(log.spark):
        rows = (
            snapshot_rows.select("partition", "offset")
            .join(joins.hint_shuffle(log_offsets), ["partition", "offset"], "left_anti")
            .select("partition")
            .distinct()
            .collect()
        )
    return sorted(row["partition"] for row in rows)


def require_replayable(log: TopicLog, target: RestoreTarget, end: LogEnd) -> None:
    """Check that the log can be replayed on top of the snapshot, as ``log="keep"`` requires.

    See `Topic.restore` for the errors.
    """
    option = choose_hint("log='truncate'", "--log truncate")
    for index, mark in sorted(target.state.marks.items()):
        stop = mark.offset + 1
        tail = end.tails[index]
        if tail.state.start > stop:
            raise OffsetOutOfRange(
                f"{log.name}: cannot replay partition {index} from offset {stop}: its log starts at"
                f" {tail.state.start}.",
                effect="Nothing was changed.",
                fix=f"Restore with {option}, or choose a later snapshot.",
                offset=stop,
                start=tail.state.start,
                end=tail.end,
            )
        if tail.state.records_from > stop:
            raise LogIncomplete(
                f"{log.name}: {tail.state.missing_description}, so the log cannot be replayed from offset {stop}.",
                effect="Nothing was changed.",
                fix=f"Restore with {option}, or choose a later snapshot.",
                expected=stop,
                actual=tail.state.records_from,
                partition=index,
            )
        if tail.state.deletes_from > stop:
            raise LogIncomplete(
                f"{log.name}: deletes between offsets {stop} and {tail.state.deletes_from} of partition {index} were"
                " removed from the log, so a replay would bring back deleted keys.",
                effect="Nothing was changed.",
                fix=f"Restore with {option}, or choose a later snapshot.",
                expected=stop,
                actual=tail.state.deletes_from,
                partition=index,
            )
        shared = min(find_common_end(tail.state.epochs, mark.epoch, stop, forgotten=tail.state.forgotten), tail.end)
        if shared < stop:
            raise LogIncomplete(
                f"{log.name}: the log of partition {index} diverges from the snapshot at offset {shared} because of an"
                " earlier restore or repair.",
                effect="Nothing was changed.",
                fix=f"Restore with {option}.",
                expected=stop,
                actual=shared,
                partition=index,
            )


def is_already_restored(log: TopicLog, target: RestoreTarget, end: LogEnd, *, mode: str) -> bool:
    """Return whether the topic was already restored to ``target``, and has not changed since."""
    try:
        state = read_progress(log)
    except Damaged:
        return False
    if state.restore is None or get_positions(state) != get_positions(target.state):
        return False
    if mode != KEEP and state.next != end.ends():
        return False
    return not is_changed_by_hand(log, state)


def build_result(
    log: TopicLog,
    target: RestoreTarget,
    truncations: Mapping[int, Truncation],
    end: LogEnd,
    group_offsets: Mapping[str, Mapping[int, int]],
    *,
    mode: str,
) -> Restored:
    """Build the result of a restore, without the row counts that `add_dry_run_counts` adds.

    Args:
        end: the log end before the restore.
        group_offsets: the committed offsets of each consumer group.
        mode: ``truncate`` or ``keep``.
    """
    target_id = target.id
    later = [
        entry.name or entry.id.text
        for entry in snapshot_registry.filter_visible(snapshot_registry.read_entries(log.spark, log.root, log.uuid))
        if entry.id.epoch > target_id.epoch
        or any(entry.id.ends[index] > stop for index, stop in target_id.ends.items())
    ]
    restarted = [index for index, cut in sorted(truncations.items()) if cut.restarts_log]
    ends = dict(sorted(target_id.ends.items())) if mode == TRUNCATE else end.ends()
    epoch = end.epoch + 1 if mode == TRUNCATE else end.epoch
    fenced = sorted(
        group
        for group, offsets in group_offsets.items()
        if any(offsets.get(index, 0) > cut.leave for index, cut in truncations.items())
    )
    return Restored(
        log.name,
        target.text,
        target_id.text,
        target.version,
        mode,
        epoch,
        ends,
        get_truncated_ranges(truncations, end),
        restarted,
        later,
        fenced,
    )


def add_replay_counts(log: TopicLog, target: RestoreTarget, end: LogEnd, result: Restored) -> Restored:
    """Add the offset ranges and the number of records that the next merge will replay."""
    starts = target.state.next
    ends = end.ends()
    replay = {index: (first, ends[index]) for index, first in sorted(starts.items()) if ends[index] > first}
    if not replay:
        return result
    with tables.translate_errors(log.table):
        records = bronze.read_range(log, starts, ends, end.version).count()
    return dataclasses.replace(result, replay=replay, replay_records=records)


def add_dry_run_counts(
    log: TopicLog, target: RestoreTarget, result: Restored, staying: DataFrame | None = None
) -> Restored:
    """Add the key and record counts of a dry run. Records that are also in ``staying`` do not leave the log."""
    changes = time_travel.diff_locations(log, target.place, StateLocation(None))
    counts = [F.count_if(F.col("change") == name).alias(name) for name in ("added", "changed", "removed")]
    with tables.translate_errors(log.silver):
        # A restore reverses the diff: keys added since the snapshot will be removed.
        keys = changes.agg(*counts).collect()[0]
        truncate_from = {index: first for index, (first, _) in result.leaving.items()}
        first = build_lookup([truncate_from.get(index, 0) for index in range(log.partitions)], F.col("partition"))
        rows = bronze.read_records(log).filter(
            F.col("partition").isin(sorted(truncate_from)) & (F.col("offset") >= first)
        )
        if staying is not None:
            rows = rows.join(staying, ["partition", "offset", "epoch"], "left_anti")
        records = rows.count() if result.leaving else 0
    return dataclasses.replace(
        result, dry_run=True, records=records, added=keys["removed"], changed=keys["changed"], removed=keys["added"]
    )


def get_truncated_ranges(truncations: Mapping[int, Truncation], end: LogEnd) -> dict[int, tuple[int, int]]:
    """Return the [first, end) offset range to truncate for each partition that loses records."""
    return {
        index: (cut.leave, end.tails[index].end)
        for index, cut in sorted(truncations.items())
        if cut.leave < end.tails[index].end
    }
