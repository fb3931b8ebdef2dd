"""Tell from metadata alone, and so without Spark, until when a run's clean has nothing to do."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable
from dataclasses import dataclass, replace

from lakelog.compaction.cleaning_plan import CleaningPlan
from lakelog.compaction.retention import apply_blockers
from lakelog.compaction.roll import is_old, simulate_roll
from lakelog.compaction.truncate import LogDependents
from lakelog.compaction.winners import estimate_live_keys
from lakelog.metadata import segments
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.progress import open_silver, read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.cleaning_policy import Decision, PartitionLog, compute_retention_start, decide
from lakelog.model.results import Cleaned
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.reader import TableReader


@dataclass(frozen=True)
class NothingToClean:
    """An empty plan. It holds before the time ``until`` while the ``versions`` of bronze and silver are current."""

    plan: Cleaned
    until: int
    versions: tuple[int, int | None]


def confirm_nothing_due(
    log: TopicLog, read_dependents: Callable[[], LogDependents], *, now: int, horizon_ms: int
) -> NothingToClean | None:
    """Return the empty plan of a run's clean, which rolls idle segments and may postpone, or None if it may have work.

    Args:
        read_dependents: Reads what can block retention. It is called only if retention would delete something.
        horizon_ms: How far to look ahead.
    """
    silver = open_silver(log)
    config = log.config
    progress = read_progress(log, silver=silver)
    end = read_log_end(log, pin=True)
    layout, errors = segments.read_available(log, end)
    if errors or any(progress.next[index] > stop for index, stop in end.ends().items()):
        return None
    expiry = _recall_next_expiry(log, silver, progress.version or 0, now)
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
        return is_selected or (expiry is not None and expiry <= at)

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
    plan = CleaningPlan(end, replace(layout, logs=roll(now)), decide_all(now), {}, {}, now, {}, {}, end.ends(), {})
    result = plan.to_result(log.name, dry_run=True, starts=end.starts(), retired={}, errors={}, blocked=blocked)
    return NothingToClean(result, now + wait, (end.version, progress.version))


def build_expiry_key(log: TopicLog) -> Hashable:
    """Return the key of the next expiry in the commit cache, which has the settings that it depends on."""
    return ("expiry", log.config.cleans_by("compact"), log.config.number("tombstone.version.retention.ms"))


def _recall_next_expiry(log: TopicLog, silver: TableReader, version: int, now: int) -> int | None:
    """Return a time before which nothing expires. A merge can remove a tombstone's deadline, but never sets one."""

    def read() -> int | None:
        return _find_next_expiry(log, silver.at_version(version))

    newest = commit_cache.find_in_run(log.silver, version)
    if newest is None:
        return read()
    key = build_expiry_key(log)
    if (newest.values.get(key) or now + 1) <= now:
        del newest.values[key]
    return newest.recall(key, read, lasting=True)


def _find_next_expiry(log: TopicLog, silver: TableReader) -> int | None:
    """Return the time at which the first tombstone or remembered version expires, or None if none will."""
    if not log.config.cleans_by("compact"):
        return None
    (first,) = silver.select(f"""
        SELECT min(CASE WHEN control IS NULL THEN unix_millis(delete_horizon) END) AS tombstone_ms,
               min(CASE WHEN control IS NOT NULL THEN unix_millis(delete_horizon) END) AS version_ms
        FROM t WHERE bucket > {CONTROL_BUCKET} AND delete_horizon IS NOT NULL AND tombstone
    """)  # noqa: S608
    times = [first["tombstone_ms"]]
    version_retention = log.config.number("tombstone.version.retention.ms")
    if first["version_ms"] is not None and version_retention >= 0:
        times.append(first["version_ms"] + version_retention)
    return min((int(time) for time in times if time is not None), default=None)
