"""Merge the log into the latest table."""

from __future__ import annotations

import logging

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.errors import Conflict, InvalidRequest, NotFound
from lakelog.latest import derived_views
from lakelog.latest.erasure import erased
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.merge import MergeOptions, StaleMerge, commit_merge, plan_merge, require_no_gap, require_same_log
from lakelog.maintenance import configure
from lakelog.metadata.extent import count_in_ranges
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.results import Merged
from lakelog.model.retry import Attempts
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.quality import suite_loader
from lakelog.quality.merge_gate import Acceptance, MergeGate
from lakelog.snapshots import retention, take
from lakelog.storage import commit_cache
from lakelog.storage.lost_executors import survives_lost_executors

LOGGER = logging.getLogger("lakelog")


@operation
@survives_lost_executors
def merge_topic(
    context: TopicContext,
    *,
    max_records: int | None = None,
    rebuild: bool = False,
    expected_version: int | None = None,
    accept: str | None = None,
    reason: str | None = None,
    if_due: bool = False,
) -> Merged:
    """Plan a merge, check quality, commit, record the verdict, and take a snapshot if one is due."""
    if if_due:
        if rebuild or accept is not None:
            option = choose_hint("if_due", "--if-due")
            raise InvalidRequest(f"A rebuild or an accepted run cannot be deferred. Leave out {option}.")
        if (deferred := _defer_merge(context)) is not None:
            return deferred
    acceptance = None if accept is None else Acceptance.of(context.log, accept, reason)
    options = MergeOptions(max_records, rebuild, expected_version, None if acceptance is None else acceptance.span)
    attempts = Attempts(
        context.name,
        "the merge failed",
        effect="Nothing was changed.",
        reason="commit conflict with another merge",
    )
    while attempts.start_next():
        end = context.prepare_write(pin=True)
        log = context.log
        gate = _create_gate(log, acceptance, now=context.clock())

        try:
            # That takes a commit, after which the table would not be at the expected version.
            if not rebuild and expected_version is None and configure.enable_due_vectors(log, end):
                end = context.prepare_write(pin=True)
                log = context.log
            plan = plan_merge(log, options, now=context.clock(), known=end, from_rows=attempts.is_retry)
            if plan.pending is not None and expected_version is None and retention.renew_quiet_state(log):
                continue
            if gate is not None and plan.winners is not None:
                gate.admit(plan.winners)
            merged = commit_merge(log, plan)
        except StaleMerge:
            continue
        except Conflict as error:
            attempts.retry_after(error)
            continue
        except NotFound:
            # Raises TopicNotFound if the topic was deleted during the merge.
            context.refresh()
            raise
        context.cached_end = plan.end

        LOGGER.info(
            "%s: merged %s up to %s, version %s",
            log.name,
            format_count(merged.records, "record"),
            merged.to_offsets,
            merged.version,
        )
        if gate is not None:
            merged = gate.written(merged)
        if plan.pending is not None and (plan.winners is None or plan.winners.rebuild):
            derived_views.create(log)
        if not take.has_automatic_snapshots(log):
            return merged
        with commit_cache.read_afresh():
            return take.snapshot_if_due(log, merged, end, now=context.clock())


def _defer_merge(context: TopicContext) -> Merged | None:
    """Return the result of not merging if the unmerged records are few and recent, or None if a merge is due."""
    known = context.prepare_write(pin=True)
    log = context.log
    state = read_topic_state(log, known)
    ranges = [("tail", index, start, state.end.tails[index].end) for index, start in state.tail_starts.items()]
    records, oldest_ms = count_in_ranges(open_log(log, state.end.version), ranges).get("tail", (0, None))
    if oldest_ms is None or records >= log.config.number("merge.due.records"):
        return None
    if context.clock() - oldest_ms >= log.config.number("merge.due.ms"):
        return None
    return Merged(log.name, None, state.progress.next, state.progress.next, remaining=records)


def confirm_merged(log: TopicLog) -> Merged | None:
    """Return the result of a merge that has nothing to do or to report, and otherwise None. This needs no Spark."""
    state = read_progress(log)
    end = read_log_end(log, pin=True)
    if state.next != end.ends() or state.rule != log.rule or end.intent is not None:
        return None
    require_same_log(log, state, end)
    require_no_gap(log, state, end)
    if state.has_open_restore and erased.read_erasures(log.spark, log.root, log.uuid):
        return None
    return Merged(log.name, None, state.next, state.next)


def merge_all(context: TopicContext) -> None:
    """Merge until no records remain."""
    while merge_topic(context).remaining:
        pass


def _create_gate(log: TopicLog, acceptance: Acceptance | None, *, now: int) -> MergeGate | None:
    """Create the merge gate, or return None if the topic has no merge suite."""
    suite = suite_loader.load_gate_suite(log, "merge")
    return None if suite is None else MergeGate(log, suite, now, acceptance)
