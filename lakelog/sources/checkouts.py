"""Keep the identity of a source with a relative path when the directory of lakelog.toml changes.

The ledger knows an unnamed source by its absolute path. A topic remembers the directory from which it was first loaded,
and in any other directory a relative source takes the name that it would have had there.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.log import ledger
from lakelog.model.topic_properties import ANCESTORS, CHECKOUT
from lakelog.sources.protocol import Source

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def describe_checkout(sources: Sequence[Source]) -> dict[str, str]:
    """Return the property for a topic that these sources are the first to load."""
    for source in sources:
        if source.checkout and not source.name:
            return {CHECKOUT: source.checkout}
    return {}


def keep_identities(context: TopicContext, sources: Sequence[Source]) -> Sequence[Source]:
    """Return the sources under the names that the topic knows them by. Only after a move is the ledger read."""
    first = context.properties.get(CHECKOUT)
    if first is None or describe_checkout(sources).get(CHECKOUT) in (None, first):
        return sources
    loaded = set(ledger.list_sources(context.log))
    if not loaded and ANCESTORS not in context.properties:
        # The topic was only created there.
        return sources
    kept = []
    for source in sources:
        if source.checkout and not source.name and loaded.isdisjoint(source.identities):
            relative = os.path.relpath(str(source), source.checkout)
            source = replace(source, name=os.path.normpath(os.path.join(first, relative)))
        kept.append(source)
    declared = tuple(source.identity for source in kept)
    return [replace(source, declared=declared) if getattr(source, "declared", ()) else source for source in kept]


def record_checkout(context: TopicContext, sources: Sequence[Source]) -> dict[str, str]:
    """Return the property to store before the result of `keep_identities` loads, unless the topic has it."""
    current = describe_checkout(sources)
    if not current or current.items() <= context.properties.items():
        return {}
    return {} if CHECKOUT in context.properties and ledger.list_sources(context.log) else current
