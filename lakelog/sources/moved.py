"""Detect a source that has moved. The ledger knows an unnamed source by its location, so it would load again."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.metadata.tail import LogEnd
from lakelog.model.hints import locate_source_option
from lakelog.sources.protocol import Source

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def require_unmoved(
    topic: TopicContext,
    source: Source,
    *,
    declared: Collection[str],
    end: LogEnd,
    has_entry: Callable[[LedgerEntry], bool],
) -> None:
    """Reject the first load of a source in lakelog.toml if it has input that came from a source no longer listed.

    Loading that input again would bring back reverted files and outdated rows.

    Args:
        source: A source that has no ledger entry yet.
        declared: The ledger keys of the topic's sources in lakelog.toml. Empty if ``source`` is not among them.
        has_entry: Whether the source has the input that an entry of another source describes.
    """
    if source.name or not declared or not any(tail.end for tail in end.tails.values()):
        return
    for identity in ledger.list_sources(topic.log):
        kind, _, former = identity.partition(" ")
        if kind != source.KIND or identity in declared:
            continue
        if any(map(has_entry, ledger.read_entries(topic.log, identity).values())):
            raise Refused(
                f"{topic.name}: {source} has data that was already loaded from {former}.",
                effect=NOTHING_WRITTEN,
                fix=f"If the {kind} has moved, add {locate_source_option('name', former)}, so that it continues"
                " where it was. To load everything again, give it any other name.",
                name="SOURCE_REPLACED",
                expected=former,
                actual=str(source),
                source=str(source),
            )
