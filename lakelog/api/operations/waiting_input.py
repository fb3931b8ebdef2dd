"""Ask a topic's sources what waits in them, so that it cannot bring erased keys back. See `latest.erasure.waiting`."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.rewindable import Rewindable
from lakelog.latest.erasure import waiting
from lakelog.latest.erasure.erased_inputs import read_positions
from lakelog.model.hints import spell_command
from lakelog.model.warning import log_warning

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def has_unreached(context: TopicContext, sources: Sequence[Rewindable]) -> bool:
    """Return whether an erasure has yet to learn what waits in one of the sources."""
    return bool(waiting.find_unreached(context.log, context.properties, [source.identity for source in sources]))


def read_waiting_records(context: TopicContext) -> list[DataFrame]:
    """Read what waits in each declared source, for the condition of an erasure. Warn of one that cannot be read."""
    found = []
    for source in context.declared_sources.get(context.name, ()):
        try:
            if (records := source.read_waiting(context)) is not None:
                found.append(records)
        except Exception:
            # An erasure must not wait for a source. The error may quote a row, so it is left to the run.
            log_warning(
                "%s: the condition has not searched the input that waits in %s, which cannot be read. Repeat the"
                " erasure once `%s` has loaded it.",
                context.name,
                source,
                spell_command("run", context.name),
            )
    return found


def record_waiting(context: TopicContext, sources: Sequence[Rewindable]) -> dict[str, bool]:
    """Record what waits in the sources that an erasure has not reached. Return, for each, whether it has answered."""
    by_identity = {source.identity: source for source in sources}
    unreached = waiting.find_unreached(context.log, context.properties, by_identity)
    found = {}
    for identity in unreached:
        try:
            positions = by_identity[identity].list_waiting(context.log)
        except Exception as error:
            # An erasure must not wait for a source. A run reports the cause when it loads.
            logging.getLogger("lakelog").debug("%s: cannot ask %s what waits: %s", context.name, identity, error)
            continue
        if positions is not None:
            found[identity] = positions
    waiting.record(context.log, unreached, found)
    return {identity: identity in found for identity in unreached}


def record_loaded(context: TopicContext, identity: str) -> None:
    """Record that a source which gave no answer has been loaded to its end, and thus all that waited in it."""
    unreached = waiting.find_unreached(context.log, context.properties, [identity])
    waiting.record(context.log, unreached, {identity: read_positions(context.log, context.read_end())})
