"""Tell from metadata alone, and so without Spark, until when a run's clean has nothing to do."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass, replace

from lakelog.compaction.cleaning_plan import CleaningPlan
from lakelog.compaction.expiry import KnownExpiry, recall_next_expiry
from lakelog.compaction.removals import Removals
from lakelog.compaction.retention import apply_blockers
from lakelog.compaction.roll import is_old, simulate_roll
from lakelog.compaction.truncate import LogDependents
from lakelog.compaction.winners import estimate_live_keys
from lakelog.metadata import segments
from lakelog.metadata.progress import open_silver, read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.cleaning_policy import Decision, PartitionLog, compute_retention_start, decide
from lakelog.model.results import Cleaned
from lakelog.model.topic_log import TopicLog


@dataclass(frozen=True)
class NothingToClean:
    """An empty plan. It holds before the time ``until`` while the ``versions`` of bronze and silver are current."""

    plan: Cleaned
    until: int
    versions: tuple[int, int | None]
    expiry: KnownExpiry


def confirm_nothing_due(
    log: TopicLog, read_dependents: Callable[[], LogDependents], *, now: int, horizon_ms: int, known: KnownExpiry | None
) -> NothingToClean | None:
    """Return the empty plan of a run's clean, which rolls idle segments and may postpone, or None if it may have work.

    Args:
        read_dependents: Reads what can block retention. It is called only if retention would delete something.
        horizon_ms: How far to look ahead.
        known: The next expiry that an earlier run has found.
    """
    silver = open_silver(log)
    config = log.config
    progress = read_progress(log, silver=silver)
    end = read_log_end(log, pin=True)
    layout, errors = segments.read_available(log, end)
    if errors or any(progress.next[index] > stop for index, stop in end.ends().items()):
        return None
    expiry = recall_next_expiry(log, silver, progress, known=known, now=now)
    live_keys = estimate_live_keys(progress)

    def roll(at: int) -> dict[int, PartitionLog]:
        tails = simulate_roll(end, lambda tail: is_old(tail, config.roll_ms(), at)).tails
        return {index: replace(partition, active=tails[index].active) for index, partition in layout.logs.items()}

    def find_starts(at: int) -> dict[int, int]:
        return {index: compute_retention_start(partition, config, now=at) for index, partition in roll(at).items()}

    def decide_all(at: int) -> dict[int, Decision]:
        logs = roll(at).items()
        return {index: decide(partition, config, now=at, live_keys=live_keys[index]) for index, partition in logs}

    def compacts(at: int) -> bool:
        is_selected = any(decision.selected for decision in decide_all(at).values())
        return is_selected or (expiry.at is not None and expiry.at <= at)

    if compacts(now):
        return None
    blocked: dict[int, list[str]] = {}
    if find_starts(now) != end.starts():
        moves = apply_blockers(log, end, find_starts(now), read_dependents())
        if moves.starts != end.starts():
            return None
        blocked = moves.blocked
    # Blocked retention gives ``now``, because a blocker can go away without a commit to the topic's tables.
    wait = bisect_left(
        range(now, now + horizon_ms), True, key=lambda at: compacts(at) or find_starts(at) != end.starts()
    )
    if progress.next != end.ends():
        # Another writer has appended since the merge, so the next run has work.
        wait = 0
    plan = CleaningPlan(
        end, replace(layout, logs=roll(now)), decide_all(now), Removals(), {}, now, {}, {}, end.ends(), {}
    )
    result = plan.to_result(log.name, dry_run=True, starts=end.starts(), retired={}, errors={}, blocked=blocked)
    return NothingToClean(result, now + wait, (end.version, progress.version), expiry)
