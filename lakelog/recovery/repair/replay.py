"""Rebuild the latest table from a snapshot and the log after it, when the log alone is not sufficient.

This is a restore that keeps the log. If it is interrupted, the next write finishes it and the next merge replays.
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Mapping, Sequence

from lakelog.errors import Damaged, LogIncomplete, NotFound, Refused
from lakelog.latest import merge
from lakelog.metadata import inspection
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model import positions
from lakelog.model.log_state import RESTORE, Intent
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Merged
from lakelog.model.retry import Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.restore import plan, restore
from lakelog.recovery.restore.plan import RestoreTarget
from lakelog.storage.lost_executors import survives_lost_executors


def choose_snapshot(
    log: TopicLog, end: LogEnd, snapshots: Sequence[SnapshotPosition], missing: Mapping[int, tuple[int, int]]
) -> RestoreTarget | None:
    """Choose the snapshot to replay from, or return None if there is no candidate.

    A candidate is readable, matches the log (`_matches_log`) and is followed by a complete log. Pick the oldest one
    that covers all ``missing`` offset ranges, or else the newest, which covers the most.
    """
    newest = None
    for snapshot in positions.find_usable_snapshots(end.states(), end.ends(), snapshots):
        with contextlib.suppress(NotFound, Refused, Damaged):
            candidate = plan.resolve_target(log, snapshot.point)
            if not _matches_log(log, candidate, end):
                continue
            if all(snapshot.ends[index] >= stop for index, (_, stop) in missing.items()):
                return candidate
            newest = candidate
    return newest


def _matches_log(log: TopicLog, candidate: RestoreTarget, end: LogEnd) -> bool:
    """Return whether each partition has either the snapshot's last append, or no append at that offset."""
    mismatches = merge.find_mismatched_batches(log, candidate.state, end)
    absent = {
        index: (candidate.id.ends[index] - 1, mismatch.merged)
        for index, mismatch in mismatches.items()
        if mismatch.held is None
    }
    return len(absent) == len(mismatches) and not (absent and inspection.find_batch_mismatches(log, absent))


def require_rebuildable(log: TopicLog, end: LogEnd, base: RestoreTarget | None) -> None:
    """Raise `LogIncomplete` if records were removed from the log and there is no snapshot to start from."""
    for index, tail in sorted(end.tails.items()):
        if base is None and tail.state.needs_snapshot:
            raise LogIncomplete(
                f"{log.name}: cannot rebuild the latest table: {tail.state.missing_description}, and there is no"
                " usable snapshot to start from.",
                effect="Nothing was changed.",
                fix="Restore the topic to a snapshot or an earlier version, truncating the log. If none is readable,"
                " import an export of the topic under another name.",
                expected=tail.state.origin,
                actual=tail.state.complete_from,
                partition=index,
            )


def build_intent(base: RestoreTarget) -> Intent:
    """Build the intent of a restore that keeps the log."""
    return Intent(RESTORE, uuid.uuid4().hex, restore.build_plan(base, {}, None).to_arguments())


def restore_and_replay(log: TopicLog, intent: Intent, *, now: int) -> tuple[Merged, int | None]:
    """Restore the snapshot and merge the log after it. Return the merge result and silver's version."""
    restore.finish(log, read_log_end(log), intent, now=now)
    return _replay(log, now)


@survives_lost_executors
def _replay(log: TopicLog, now: int) -> tuple[Merged, int | None]:
    attempts = Attempts(log.name, "the snapshot was restored, but the log could not be replayed", "Merge again.")
    while attempts.start_next():
        with contextlib.suppress(merge.StaleMerge):
            planned = merge.plan_merge(log, merge.MergeOptions(), now=now, known=None, from_rows=attempts.is_retry)
            merged = merge.commit_merge(log, planned)
            version = merged.version if merged.version is not None else read_progress(log).version
            return merged, version


def describe(base: RestoreTarget, ends: Mapping[int, int]) -> str:
    """Describe the replay for the repair report."""
    replayed = sum(end - base.id.ends[index] for index, end in ends.items())
    count = format_count(replayed, "log offset")
    return f"restored the latest table to the snapshot {base.text} and replayed {count}"
