"""The checks that precede a fresh read or a history query, on either engine."""

from __future__ import annotations

from lakelog.api.binding.context import TopicContext
from lakelog.errors import InvalidRequest, Refused
from lakelog.latest.fresh import TopicState, format_merge_hint, read_topic_state
from lakelog.latest.history import warn_if_incomplete
from lakelog.quality import suite_loader
from lakelog.snapshots.time_travel import Point


def read_fresh_state(context: TopicContext, at: Point = None) -> TopicState:
    """Pin the tables for a read that includes unmerged records. See `read_topic_state` for its other errors.

    Raises:
        InvalidRequest: ``at`` is in the past.
        Refused: The topic's merge suite has yet to validate some records (NOT_VALIDATED).
    """
    log = context.log
    state = _read_state(context, at, "a fresh read")
    if state.tail_size and suite_loader.load_gate_suite(log, "merge") is not None:
        raise Refused(
            f"{log.name}: a fresh read would include records that the topic's merge suite has not validated. Run"
            f" {format_merge_hint(log)} first, or read the merged table.",
            name="NOT_VALIDATED",
            expected=state.end.ends(),
            actual=state.progress.next,
        )
    return state


def read_history_state(context: TopicContext, at: Point = None, *, fresh: bool = False) -> TopicState:
    """Pin the tables for a history query, and warn if the history is incomplete."""
    state = read_fresh_state(context, at) if fresh else _read_state(context, at, "the history")
    warn_if_incomplete(context.log, state)
    return state


def _read_state(context: TopicContext, at: Point, subject: str) -> TopicState:
    if at is not None and str(at).lower() != "now":
        raise InvalidRequest(
            f"{context.name}: {subject} uses the current log, so it cannot be combined with time travel (at {at})."
            " Use one or the other."
        )
    return read_topic_state(context.log, None if context.session is None else context.cached_end)
