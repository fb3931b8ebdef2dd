"""Pause and resume a topic's runs, and accept a hazard. None reads the log's rows, so all work on a damaged topic."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.errors import NOTHING_WRITTEN, Invalid, InvalidRequest, LakelogError, NotFound, Refused, extend_message
from lakelog.metadata.pause import format_pause
from lakelog.model.acceptance import add_ids, parse_ids
from lakelog.model.hints import name_option
from lakelog.model.results import Pause
from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_properties import ACCEPTED, PAUSED
from lakelog.model.warning import log_warning
from lakelog.storage import table_properties
from lakelog.storage.statement import small_statement

MAX_REASON_LENGTH = 500


def pause_topic(context: TopicContext, reason: str) -> Pause:
    """Pause a topic. One that is paused already keeps its start, and its reason unless another is given."""
    if not isinstance(reason, str) or len(reason) > MAX_REASON_LENGTH:
        raise InvalidRequest(
            f"{name_option('reason')} is {reason!r:.60}.",
            effect=NOTHING_WRITTEN,
            fix=f"Give a text of up to {MAX_REASON_LENGTH} characters.",
        )
    reason = " ".join(reason.split())
    context.refresh()
    earlier = context.pause
    if earlier is None or earlier.since is None:
        _store(context, format_pause(reason, context.clock()))
    elif reason not in ("", earlier.reason):
        _store(context, format_pause(reason, round(earlier.since.timestamp() * 1000)))
    return replace(context.pause or Pause(context.name, paused=False), repeated=earlier is not None)


def resume_topic(context: TopicContext, accept: str | Sequence[str] | None = None) -> Pause:
    """End a topic's pause, if it has one. With ``accept``, end a stop at these hazards instead."""
    if accept:
        return _accept_hazards(context, parse_ids(accept))
    context.refresh()
    pause = context.pause
    if pause is None:
        return Pause(context.name, paused=False, repeated=True)
    _store(context, None)
    return replace(pause, paused=False)


def _accept_hazards(context: TopicContext, ids: Sequence[str]) -> Pause:
    """Store the ids of hazards. A pause stays, because whoever set it may not know of the stop."""

    def store() -> None:
        context.refresh()
        table_properties.require_writable(context.name, context.properties)
        stored = " ".join(add_ids(context.accepted, ids))
        table_properties.change(context.spark, context.bronze, {ACCEPTED: stored})

    with small_statement(context.spark):
        retry_on_conflict(context.name, store)
    context.refresh()
    return replace(context.pause or Pause(context.name, paused=False), accepted=list(ids))


@contextlib.contextmanager
def pause_for_restore(context: TopicContext, to: object, *, pause: bool, dry_run: bool) -> Iterator[None]:
    """Pause a topic before the restore in the block, and take the pause back if the restore is rejected."""
    if not isinstance(pause, bool):
        raise InvalidRequest(f"pause is {pause!r}.", effect=NOTHING_WRITTEN, fix="Give True or False.")
    if dry_run or not pause:
        yield
        return
    context.refresh()
    reason = "" if context.pause else f"restore to {getattr(to, 'id', to)}"
    state = pause_topic(context, reason[:MAX_REASON_LENGTH])
    try:
        yield
    except (Invalid, NotFound, Refused):
        if not state.repeated:
            resume_topic(context)
        raise
    except LakelogError as error:
        extend_message(error, after=f"{context.name} is {state.describe()}")
        raise
    log_warning("%s: %s", context.name, state.describe())


def _store(context: TopicContext, text: str | None) -> None:
    table_properties.require_writable(context.name, context.properties)
    with small_statement(context.spark):
        retry_on_conflict(context.name, lambda: table_properties.change(context.spark, context.bronze, {PAUSED: text}))
    context.refresh()
