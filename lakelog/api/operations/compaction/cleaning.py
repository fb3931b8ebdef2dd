"""Plan and run the log cleaner."""

from __future__ import annotations

import logging

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.compaction.truncation import read_log_holds
from lakelog.api.operations.merge import merge_all
from lakelog.compaction import clean, retention
from lakelog.compaction.cleaning_plan import CleaningPlan
from lakelog.compaction.due import NothingToClean, confirm_nothing_due
from lakelog.compaction.expiry import KnownExpiry
from lakelog.compaction.roll import is_old, roll, simulate_roll
from lakelog.compaction.winners import estimate_live_keys
from lakelog.errors import Conflict, LakelogError
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.results import Cleaned, still_overdue_ms
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.storage.lost_executors import repeat_if_lost, survives_lost_executors

LOGGER = logging.getLogger("lakelog")


@survives_lost_executors
def preview_clean(context: TopicContext, *, force: bool, max_bytes: int | None) -> Cleaned:
    """Return what `clean_log` would do now, without writing anything."""
    context.refresh()
    log = context.log
    now = context.clock()
    state = read_progress(log)
    end = read_log_end(log, pin=True)
    end = simulate_roll(end, lambda tail: is_old(tail, log.config.roll_ms(), now))
    moves = retention.plan_retention(log, end, read_log_holds(context), now=now)
    rows = clean.load_winners(log, state, end, ahead=True)
    planned = clean.plan(log, end, rows, end.ends(), starts=moves.starts, force=force, max_bytes=max_bytes, now=now)
    retired = moves.list_deleted_segments(end.starts(), moves.starts)
    return planned.to_result(
        context.name, dry_run=True, starts=end.starts(), retired=retired, errors={}, blocked=moves.blocked
    )


def confirm_clean(context: TopicContext, *, horizon_ms: int, known: KnownExpiry | None = None) -> NothingToClean | None:
    """Return the empty plan of a run's clean, or None if it may have work. This needs no Spark."""
    context.refresh()
    return confirm_nothing_due(
        context.log, lambda: read_log_holds(context), now=context.clock(), horizon_ms=horizon_ms, known=known
    )


def clean_log(context: TopicContext, *, force: bool, max_bytes: int | None, may_postpone: bool = False) -> Cleaned:
    """Compact the log: remove superseded records, expired tombstones and unkeyed records from closed segments.

    With ``may_postpone``, as in a run, a partition that would lose few records waits for ``max.compaction.lag.ms``.
    """
    context.prepare_write(pin=True)
    merge_all(context)
    log = context.log
    now = context.clock()
    roll(log, lambda tail: is_old(tail, log.config.roll_ms(), now), now=now)
    known = context.prepare_write(pin=True)
    end = read_log_end(log, pin=True, known=known)
    before = end.starts()
    moves = retention.plan_retention(log, end, read_log_holds(context), now=now)
    state = read_progress(log, from_rows=True)
    # Segments with records appended since the merge are left for the next clean.
    starts = {index: start if start <= state.next[index] else before[index] for index, start in moves.starts.items()}
    if starts != before:
        retention.advance_log_start(log, end, starts, state.next, now=now)
        # Read the progress after the log end, so that it reflects a restore that runs in between.
        end = read_log_end(log, pin=True)
        state = read_progress(log, from_rows=True)

    def compact(is_repeat: bool) -> tuple[CleaningPlan, dict[int, LakelogError]]:
        current = read_log_end(log, pin=True) if is_repeat else end
        merged = read_progress(log, from_rows=True) if is_repeat else state
        rows = clean.load_winners(log, merged, current, ahead=False)
        live = estimate_live_keys(merged) if may_postpone else None
        plan = clean.plan(log, current, rows, merged.next, live_keys=live, force=force, max_bytes=max_bytes, now=now)
        return clean.execute(log, plan, lambda: _require_same_rule(context, log, merged))

    planned, errors = repeat_if_lost(context.name, compact)
    retired = moves.list_deleted_segments(before, starts)
    result = planned.to_result(
        context.name, dry_run=False, starts=before, retired=retired, errors=errors, blocked=moves.blocked
    )
    message = "%s: cleaned; records: %d dropped, %d past retention; tombstones: %d expired, %d stamped"
    LOGGER.info(message, context.name, result.records, result.past_retention, result.expired, result.stamped)
    for index, error in errors.items():
        LOGGER.warning("%s: partition %d was not cleaned: %s", context.name, index, error)
    for outcome in result.partitions:
        if overdue := still_overdue_ms(vars(outcome)):
            message = "%s: compaction of partition %d is overdue by %d s (max.compaction.lag.ms) and did not run: %s"
            log_warning(message, context.name, outcome.partition, overdue // 1000, outcome.error or outcome.reason)
    return result


def _require_same_rule(context: TopicContext, log: TopicLog, state: Progress) -> None:
    """Raise `Conflict` if the ordering rule changed or silver was rebuilt, since other records may now win."""
    context.refresh()
    current = read_progress(log)
    if {context.log.rule, current.rule} != {log.rule} or current.generation != state.generation:
        raise Conflict(
            f"{context.name}: the ordering rule was changed or the latest table was rebuilt while the clean was being"
            " planned. No record was removed. Run clean again."
        )
