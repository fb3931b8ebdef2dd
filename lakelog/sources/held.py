"""Stop before the sources load again what a restore has removed, or anything after it. See `recovery.restore.hold`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass

from lakelog.api.binding.context import TopicContext
from lakelog.errors import InvalidRequest, extend_message
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata import skipped_input
from lakelog.metadata.pause import stop_if_paused
from lakelog.metadata.tail import read_log_end
from lakelog.model.hazards import Hazard, allow_hint, apply_policy
from lakelog.model.hints import spell_command
from lakelog.model.input_settings import RESTORED_INPUT
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.recovery.restore.hold import Hold, list_names, read_hold
from lakelog.sources.protocol import Removed, Source

MAX_NAMED = 10


@dataclass
class _Load:
    """A load from a topic's sources, which no restore held in ``epoch``."""

    context: TopicContext
    sources: Sequence[Source]
    epoch: int


class _HeldMeanwhileError(Exception):
    """Carries a stop past a source's own error handling, which would take it for a fault of one file."""

    def __init__(self, stop: InvalidRequest) -> None:
        self.stop = stop


_load: ContextVar[_Load | None] = ContextVar("lakelog_unheld_load", default=None)


@contextlib.contextmanager
def obey_holds(context: TopicContext, sources: Sequence[Source]) -> Iterator[None]:
    """Apply `require_released` now, and to each append of the block that follows another process's restore."""
    load = _Load(context, sources, read_log_end(context.log).epoch)
    if load.epoch:
        require_released(context, sources)
    token = _load.set(load)
    try:
        yield
    except _HeldMeanwhileError as held:
        raise held.stop from None
    finally:
        _load.reset(token)


def check_epoch(topic: str, epoch: int) -> None:
    """Before an append that was planned in ``epoch``, stop if a restore has begun a hold during `obey_holds`."""
    load = _load.get()
    # A database's stream also appends to other topics.
    if load is None or load.context.name != topic or load.epoch == epoch:
        return
    try:
        require_released(load.context, load.sources)
    except InvalidRequest as stop:
        raise _HeldMeanwhileError(stop) from None
    load.epoch = epoch


def require_released(context: TopicContext, sources: Sequence[Source]) -> None:
    """Raise `InvalidRequest` if a restore holds input that the sources still have, and none of it is corrected."""
    log = context.log
    hold = read_hold(log, read_log_end(log), context.properties)
    if hold is None or not hold.is_in_force(log):
        return
    # Another process may have released it since this one read the properties.
    context.refresh()
    # A restore that pauses the topic wants its runs to wait, and not to fail.
    stop_if_paused(context.name, context.properties)
    waiting: set[str] = set()
    for source in sources:
        entries = [entry for entry in hold.entries if entry.source in source.identities]
        verdict = source.judge_removed(log, entries) if entries else Removed.GONE
        if verdict is Removed.CORRECTED:
            return
        if verdict is Removed.WAITING:
            waiting.update(source.identities)
    entries = [entry for entry in hold.entries if entry.source in waiting]
    try:
        apply_policy(context.log, {_describe(context, hold, entries): 0} if entries else {})
    except InvalidRequest as stop:
        for source in sources:
            extend_message(stop, after=source.describe_expiry())
        raise


def _describe(context: TopicContext, hold: Hold, entries: Sequence[LedgerRow]) -> Hazard:
    skipped = skipped_input.read_all(context.properties)
    names = []
    labels = []
    for entry in entries:
        own = [name for name in list_names(entry) if name not in skipped.get(entry.source, {})]
        names += own
        if entry.position is None or entry.held_versions:
            labels += own
        else:
            labels.append(f"load {entry.batch[:SHORT_ID_LENGTH]} ({entry.position.describe(entry.name)})")
    listed = ", ".join(labels[:MAX_NAMED])
    if len(labels) > MAX_NAMED:
        listed += f" and {len(labels) - MAX_NAMED:,} more"
    revert = spell_command("revert", context.name, names[0])
    return Hazard(
        f"A restore of {context.name} removed {listed}, which would now be loaded again. Later input waits too.",
        kind=RESTORED_INPUT,
        fix=f"Correct the bad one in its source, or revert it, as in `{revert}`. The rest then loads in order. To let"
        f" runs reload after every restore, run {allow_hint(context.log, RESTORED_INPUT)}.",
        binding=hold.binding,
        always_stops=True,
    )
