"""Detect a missing or mistyped configuration: a topic that was loaded from sources but has none configured."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.api.binding.context import TopicContext
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.log import ledger
from lakelog.metadata.tail import read_log_end
from lakelog.sources.configured import SOURCE_TYPES, Lookup

# Streams are left out because they are not configured as sources.
SOURCE_PREFIXES = tuple(f"{kind} " for kind in SOURCE_TYPES)


def require_configured(topic: TopicContext, lookup: Lookup) -> None:
    """Reject an unconfigured topic that was loaded from sources. An explicit ``sources = []`` is accepted."""
    if lookup.missing is None:
        return
    mirrored = {tail.state.mirror for tail in read_log_end(topic.log).tails.values() if tail.state.mirror is not None}
    loaded = {source for source in ledger.list_sources(topic.log) if source.startswith(SOURCE_PREFIXES)}
    require_no_earlier_sources(topic.name, sorted(loaded | mirrored), lookup.missing)


def require_no_earlier_sources(topic: str, taken: Sequence[str], missing: str) -> None:
    """Raise the error of `require_configured` if there are earlier sources."""
    if taken:
        more = f" and {len(taken) - 3} more" if len(taken) > 3 else ""
        raise InvalidConfig(
            f"{topic} has no sources configured, but was loaded from {', '.join(taken[:3])}{more}. {missing}",
            effect=NOTHING_WRITTEN,
            fix=f"If the sources were removed on purpose, set [topics.{topic}] sources = [].",
            setting=f"topics.{topic}.sources",
            taken=list(taken),
        )
