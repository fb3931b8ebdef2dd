"""Verify a topic: check the log's commits, offsets and state, and compare the latest table with a recomputation."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, NotFound
from lakelog.latest import evolution, merge, recompute, silver
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure
from lakelog.latest.recompute import SnapshotBase
from lakelog.metadata import inspection
from lakelog.metadata.commit_effects import find_harmful_commits
from lakelog.metadata.commit_metadata import (
    FULL_HISTORY_LIMIT,
    describe_commit,
)
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.progress import Progress, parse_control_rows
from lakelog.metadata.tail import LogEnd, check_latest_commit, scan_log_end
from lakelog.model import positions
from lakelog.model.hints import rebuild_hint
from lakelog.model.log_state import CONFIGURE, TRUNCATE
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Verified
from lakelog.model.segments import Tail
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.reader import open_table

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


# Attempts to read both table versions without a concurrent write to silver.
MAX_READ_ATTEMPTS = 5


@dataclass(frozen=True)
class TopicView:
    """The log and the latest table at consistent versions, with the erasures up to that moment."""

    end: LogEnd
    held: Progress
    gone: Sequence[Erasure]

    @classmethod
    def of(cls, log: TopicLog) -> TopicView:
        """Read the log's end (`scan_log_end`) and the merge progress from the rows of each table.

        Raises:
            NotFound: Silver is missing.
            Damaged: The log has no state, or silver has no merge progress.
        """
        for _ in range(MAX_READ_ATTEMPTS):
            version = tables.read_latest_version(log.spark, log.silver)
            erasures = erased.read_erasures(log.spark, log.root, log.uuid)
            log_version = tables.read_latest_version(log.spark, log.table)
            if tables.read_latest_version(log.spark, log.silver) == version:
                break
        # Even if every attempt raced, silver's version was read first, so the log contains all that silver does.
        rows = collect_control_rows(open_table(log.spark, log.silver, version))
        return cls(scan_log_end(log, at=log_version), parse_control_rows(log.silver, rows, version), erasures)


@dataclass(frozen=True)
class BaseSnapshot:
    """The snapshot that replaces missing log records, if one is needed and usable. ``lost`` lists unreadable ones."""

    place: SnapshotPosition | None = None
    base: SnapshotBase | None = None
    lost: Sequence[SnapshotPosition] = ()


@dataclass(frozen=True)
class Snapshots:
    """A topic's live snapshots, and a function that reads one.

    ``rows`` raises `NotFound` if the snapshot's files are missing, and `Damaged` if its control rows are invalid.
    """

    live: Sequence[SnapshotPosition]
    rows: Callable[[SnapshotPosition], DataFrame]

    def base(self, log: TopicLog, view: TopicView) -> BaseSnapshot:
        """Choose the oldest snapshot after which the log is complete, and remove the keys erased since."""
        end = view.end
        progress = view.held
        if not end.needs_snapshot:
            return BaseSnapshot()
        states = end.states()
        usable = [
            snapshot
            for snapshot in positions.find_usable_snapshots(states, end.ends(), self.live)
            if all(snapshot.ends[index] <= progress.next.get(index, -1) for index in states)
        ]
        for tried, snapshot in enumerate(usable):
            # Skip a snapshot whose data or progress files are missing.
            with contextlib.suppress(NotFound, Damaged):
                return BaseSnapshot(
                    snapshot,
                    SnapshotBase(erased.exclude_erased(self.rows(snapshot), log.uuid, view.gone), snapshot.ends),
                    usable[:tried],
                )
        return BaseSnapshot(lost=usable)


def verify(log: TopicLog, snapshots: Snapshots, share: float = 1.0) -> Verified:
    """Check every commit and offset, the state of both tables, and the rows of the latest table.

    Args:
        snapshots: Its live snapshots. If the log is incomplete, the oldest one after which it is complete replaces the
            missing records. If deletes newer than every snapshot have left the log, that is not a problem, but nothing
            is recomputed (see ``unproved``): silver is checked only for missing files and duplicate keys.

    Cost: The log's history, one scan of its offsets, one fold of the merged records and a full join with silver. With
    several partitions, one more shuffle of silver's keys.
    """
    commits = open_log(log).history(FULL_HISTORY_LIMIT)
    problems = [f"another writer changed the log: {describe_commit(row)}" for row in find_harmful_commits(log, commits)]
    if not problems:
        # Report appends lost to a Delta RESTORE, with the error that the next writer would get.
        problems += find_commit_problems(log)
    with tables.translate_errors(log.table):
        records, new_problems = inspection.check_log(log)
    problems += new_problems
    new_problems, view = _check_state(log)
    problems += new_problems
    if view is None:
        return Verified(log.name, records, 0, len(commits), problems, share=0.0)
    chosen = snapshots.base(log, view)
    if not log.config.policy("delete"):
        problems += _check_snapshot_coverage(
            view.end, [snapshot for snapshot in snapshots.live if snapshot not in chosen.lost], chosen.lost
        )
    warnings = [] if problems else _check_key_placement(log, view.held)
    if chosen.base is None and view.end.needs_snapshot:
        problems += recompute.check_duplicate_keys(log, view.held)
        unproved = None if problems else _explain_unverified(view.end, chosen.lost)
        return Verified(log.name, records, 0, len(commits), problems, share=0.0, unproved=unproved, warnings=warnings)
    compared = recompute.compare_with_log(log, view.held, view.end, chosen.base, share)
    base_name = None if chosen.place is None else str(chosen.place)
    return Verified(
        log.name,
        records,
        compared.keys,
        len(commits),
        [*problems, *compared.problems],
        compared.differences,
        share,
        base_name,
        warnings=warnings,
    )


def _check_key_placement(log: TopicLog, progress: Progress) -> list[str]:
    """Warn about keys that are live in one partition and also occur, live or deleted, in another."""
    if log.partitions == 1:
        return []
    position = F.struct("partition", "offset")
    with tables.translate_errors(log.silver):
        keys = silver.read_rows(log, progress.version).groupBy("key")
        spread = keys.agg(
            F.min(position).alias("low"), F.max(position).alias("high"), F.bool_and("tombstone").alias("deleted")
        ).filter("low.partition <> high.partition AND NOT deleted")
        count, example = spread.agg(F.count(F.lit(1)), F.min(F.struct("low", "high"))).collect()[0]
    if not count:
        return []
    records = " and ".join(f"partition {partition} offset {offset}" for partition, offset in example)
    return [
        f"Found {format_count(count, 'key')} in more than one partition, for example at {records}. The latest table has"
        " one row per partition and key, so an outdated or deleted row can stay live. For one row per key, load a new"
        " topic that is partitioned by key: use BatchAppender(partition_by_key=True), a Kafka source without mirror, or"
        " records without a partition."
    ]


def find_commit_problems(log: TopicLog) -> list[str]:
    """Return the error that a writer would get from the log's recent commits, if any."""
    try:
        check_latest_commit(log)
    except Damaged as error:
        return [str(error)]
    return []


def _check_state(log: TopicLog) -> tuple[list[str], TopicView | None]:
    """Check the state of the log and silver. Return the problems and a view, or None if they cannot be compared."""
    try:
        view = TopicView.of(log)
    except (Damaged, NotFound) as error:
        return [str(error)], None
    end = view.end
    progress = view.held
    intent = end.intent
    pending = [f"the operation {intent.operation} is unfinished; the next write will complete it"] if intent else []
    if intent is not None and intent.operation not in (CONFIGURE, TRUNCATE):
        return pending, None
    problems = [
        f"partition {index}: {text}"
        for index, tail in sorted(end.tails.items())
        for text in _check_partition(tail, progress.next.get(index))
    ]
    problems += pending
    if problems:
        return problems, view
    for check in (
        lambda: merge.require_same_log(log, progress, end),
        lambda: evolution.validate_schema(log, progress.version),
    ):
        try:
            check()
        except Damaged as error:
            problems.append(str(error))
    if progress.uuid != log.uuid:
        problems.append(f"the latest table belongs to another topic ({progress.uuid})")
    if progress.rule != log.rule and not progress.empty:
        problems.append(
            f"the latest table was built with the ordering rule {progress.rule}, but the topic now uses {log.rule}."
            f" Run {rebuild_hint(log.name)}"
        )
        return problems, None
    return problems, view


def _check_partition(tail: Tail, merged: int | None) -> list[str]:
    """List the inconsistencies in a partition's state and merge progress."""
    state = tail.state
    problems = []
    firsts = [first for _, first in state.epochs]
    numbers = [number for number, _ in state.epochs]
    if (
        numbers != sorted(set(numbers))
        or numbers[-1] != state.epoch
        or firsts != sorted(firsts)
        or firsts[-1] > tail.end
    ):
        problems.append(
            f"its epochs {[list(pair) for pair in state.epochs]} are not an ascending sequence up to {state.epoch}"
        )
    if not state.origin <= state.start <= tail.end:
        problems.append(f"the log start {state.start} lies outside [{state.origin}, {tail.end}]")
    if max(state.cleaned, state.deletes_from) > tail.end:
        problems.append(f"it was cleaned up to {max(state.cleaned, state.deletes_from)}, beyond its end {tail.end}")
    if state.records_from > tail.end:
        problems.append(f"it lacks records below {state.records_from}, beyond its end {tail.end}")
    if merged is None:
        problems.append("the latest table has no merge progress for it")
    elif not state.start <= merged <= tail.end:
        problems.append(f"it is merged up to {merged}, outside the log [{state.start}, {tail.end})")
    return problems


def _check_snapshot_coverage(
    end: LogEnd, snapshots: Sequence[SnapshotPosition], lost: Sequence[SnapshotPosition]
) -> list[str]:
    """Report records that are missing from the log and are not covered by a readable snapshot."""
    states = end.states()
    incomplete = [state for state in states.values() if state.needs_snapshot]
    if not incomplete or positions.find_covering_snapshots(states, end.ends(), snapshots):
        return []
    return [
        f"{incomplete[0].missing_description}, and {_describe_missing_snapshot(lost)} covers the missing records,"
        " so the latest table cannot be verified. If you trust it, take a snapshot so that later merges can be verified"
    ]


def _describe_missing_snapshot(lost: Sequence[SnapshotPosition]) -> str:
    """Describe the lack of a snapshot, naming those whose files are missing."""
    names = ", ".join(str(snapshot.point) for snapshot in lost)
    return f"no readable snapshot (files of {names} are missing)" if lost else "no snapshot"


def _explain_unverified(end: LogEnd, lost: Sequence[SnapshotPosition]) -> str:
    incomplete = [tail.state for _, tail in sorted(end.tails.items()) if tail.state.needs_snapshot]
    return (
        f"{incomplete[0].missing_description}, and there is {_describe_missing_snapshot(lost)} after which the log is"
        " complete, so the latest table was not recomputed. Take a snapshot so that later merges can be verified"
    )
