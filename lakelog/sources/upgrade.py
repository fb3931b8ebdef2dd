"""Describe the rules of sources that change when a topic of format 1 or 2 is upgraded.

To add one, write a function that yields sentences about one source, and list it in `RULES`. It may read the topic's
log, but not the source, and may be called without a Spark session. An upgrade can run without the configuration, so
what it must convert belongs in `maintenance.upgrade.rules`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from lakelog.api.binding.context import TopicContext
from lakelog.sources.configured import Source

RULES: Sequence[Callable[[TopicContext, Source], Iterable[str]]] = ()


def describe_changes(context: TopicContext, sources: Sequence[Source]) -> list[str]:
    """Apply each of the `RULES` to each source."""
    changes: list[str] = []
    for source in sources:
        for rule in RULES:
            changes += rule(context, source)
    return changes
