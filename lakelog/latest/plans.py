"""The plans of merges, publishes and reverts, and the rules for choosing among them.

A step asks `choose` about its cheaper plans in turn, and otherwise takes a plain one, which needs only MERGE and
ordinary joins. All plans of a step give the same rows. A cheaper plan relies on details of one engine, so
``merge.plan=plain`` rules it out, and `run_with_fallback` repeats a step whose plan the engine rejects.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from lakelog.model.config import MERGE_PLAN
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.storage import commit_cache, engines, tables
from lakelog.storage.errors import find_rejection, summarize_error

# A step makes a few commits at most, so a longer history than this has those of other writers too.
RECENT_COMMITS = 20
# The beginnings of the Delta operations that change a table's definition and no row.
DEFINING_OPERATIONS = ("SET TBLPROPERTIES", "UNSET TBLPROPERTIES", "ADD COLUMN", "CHANGE COLUMN", "UPGRADE PROTOCOL")


class Plan(Enum):
    """A way to perform one step. The value names it in the self-test and in warnings."""

    # Comparing the unmerged records with the latest table.
    COMPARE_IN_ONE_TASK = "comparison in one task"
    RANK_BY_SHUFFLE = "ranking by a shuffle"
    RANK_REPEATED_KEYS = "ranking of the repeated keys"
    COMPARE_BY_JOINS = "comparison within key ranges"
    # Committing a merge.
    FIRST_LOAD = "overwrite of the empty table"
    OVERWRITE_SMALL = "overwrite in one task"
    OVERWRITE_RANGE = "replaceWhere by key range"
    REPLACE_OFFSETS = "replaceWhere by offsets"
    REPLACE_KEYS = "replaceOn by keys"
    MERGE_FILTERED = "MERGE with a filter of offsets"
    MERGE = "plain MERGE"
    # Committing a revert.
    REVERT_OFFSETS = "revert by offsets"
    REVERT_MERGE = "revert by MERGE"
    # Finding what to publish.
    TRACE_RESTORE = "changes from bitmaps of two versions"
    COMPARE_ALL = "comparison of all rows"
    NARROW_BY_LITERAL = "scan with a filter of keys"
    NARROW_BY_JOIN = "scan joined with the keys"
    # Committing a publish.
    PUBLISH_FILL = "first publish"
    PUBLISH_SMALL = "publish to a small table"
    PUBLISH_FILTERED = "publish with a filter of keys"
    PUBLISH_MERGE = "publish within key ranges"


PLAIN_PLANS = frozenset(
    {
        Plan.RANK_BY_SHUFFLE,
        Plan.RANK_REPEATED_KEYS,
        Plan.COMPARE_BY_JOINS,
        Plan.FIRST_LOAD,
        Plan.MERGE,
        Plan.REVERT_MERGE,
        Plan.COMPARE_ALL,
        Plan.NARROW_BY_JOIN,
        Plan.PUBLISH_FILL,
        Plan.PUBLISH_SMALL,
        Plan.PUBLISH_MERGE,
    }
)
# These look up each row in an array literal that grows with the changes. A native engine may copy it for each row.
LARGE_LITERAL_PLANS = frozenset(
    {
        Plan.OVERWRITE_SMALL,
        Plan.REPLACE_OFFSETS,
        Plan.MERGE_FILTERED,
        Plan.REVERT_OFFSETS,
        Plan.NARROW_BY_LITERAL,
        Plan.PUBLISH_FILTERED,
    }
)


class Fallback(NamedTuple):
    """The cheaper plans of a step that had to be repeated plainly, and the engine's reason."""

    plans: list[Plan]
    reason: str

    def describe(self) -> str:
        """Say what was rejected, and why."""
        return f"this Spark does not support the {' or '.join(plan.value for plan in self.plans)} ({self.reason})"


@dataclass
class Trace:
    """The plans that a block has taken, in order, and its fallbacks."""

    plans: list[Plan] = field(default_factory=list)
    fallbacks: list[Fallback] = field(default_factory=list)


class Written(NamedTuple):
    """The table that a step writes, and its version before the step."""

    table: TableRef
    version: int | None


_forced: ContextVar[Collection[Plan] | None] = ContextVar("forced_plans", default=None)
_is_falling_back: ContextVar[bool] = ContextVar("is_falling_back", default=False)
_traces: ContextVar[tuple[Trace, ...]] = ContextVar("plan_traces", default=())


def is_allowed(log: TopicLog, plan: Plan) -> bool:
    """Return whether the topic's setting and the engine permit a plan."""
    if plan in PLAIN_PLANS:
        return True
    if _is_falling_back.get() or log.config.text(MERGE_PLAN) == "plain":
        return False
    return plan not in LARGE_LITERAL_PLANS or not engines.is_native(log.spark)


def choose(log: TopicLog, plan: Plan, *, if_cheaper: bool | Callable[[], bool] = True) -> bool:
    """Return whether to take a plan, and record it if so. Ask only about a plan that would give the right rows.

    Args:
        if_cheaper: Whether the plan pays off for this step. Pass a function if it takes a query to find out.
    """
    if not is_allowed(log, plan):
        return False
    if (forced := _forced.get()) is not None:
        is_taken = plan in forced
    else:
        is_taken = if_cheaper() if callable(if_cheaper) else if_cheaper
    if is_taken:
        record(plan)
    return is_taken


def record(plan: Plan) -> None:
    """Record a plan that a step takes without a choice."""
    for trace in _traces.get():
        trace.plans.append(plan)


@contextlib.contextmanager
def trace_plans() -> Iterator[Trace]:
    """Collect the plans and fallbacks of a block."""
    trace = Trace()
    token = _traces.set((*_traces.get(), trace))
    try:
        yield trace
    finally:
        _traces.reset(token)


@contextlib.contextmanager
def force_plans(plans: Collection[Plan]) -> Iterator[None]:
    """Make `choose` take exactly these plans where they are allowed, whatever the size of the tables."""
    token = _forced.set(plans)
    try:
        yield
    finally:
        _forced.reset(token)


def run_with_fallback[T](log: TopicLog, step: Callable[[], T], *, writes: Written | None = None) -> T:
    """Run a step. If the engine rejects one of its cheaper plans as unsupported, repeat it plainly and warn.

    Such an error can also come after a commit, for example from a platform's hook. A step that ``writes`` is
    therefore repeated only if the table's history proves that no row has changed.
    """
    try:
        with trace_plans() as trace:
            return step()
    except Exception as error:
        cheaper = [plan for plan in dict.fromkeys(trace.plans) if plan not in PLAIN_PLANS]
        rejection = find_rejection(error)
        if not cheaper or rejection is None or (writes is not None and _may_have_written(log, writes)):
            raise
    token = _is_falling_back.set(True)
    try:
        result = step()
    finally:
        _is_falling_back.reset(token)
    # If the plain plan had failed too, the cause would be another.
    _report(log, Fallback(cheaper, summarize_error(rejection).rstrip(".")))
    return result


def _may_have_written(log: TopicLog, written: Written) -> bool:
    if written.version is None:
        return True
    with commit_cache.read_afresh():
        commits = tables.read_history(log.spark, written.table, RECENT_COMMITS)
    newer = [commit for commit in commits if commit["version"] > written.version]
    return len(newer) == RECENT_COMMITS or not all(
        commit["operation"].startswith(DEFINING_OPERATIONS) for commit in newer
    )


def _report(log: TopicLog, fallback: Fallback) -> None:
    for trace in _traces.get():
        trace.fallbacks.append(fallback)
    log_warning(
        "%s: %s, so the step was repeated with a plain plan. To save the first attempt, run %s.",
        log.name,
        fallback.describe(),
        command_hint(f"configure({{{MERGE_PLAN!r}: 'plain'}})", "topic configure", log.name, f"{MERGE_PLAN}=plain"),
    )
