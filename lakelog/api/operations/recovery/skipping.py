"""Keep the list of the reverted versions and offsets that a topic's sources read past. See `skipped_input`."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from lakelog.api.binding.context import TopicContext
from lakelog.log.loads import Appends
from lakelog.log.reverted_input import list_reverted_loads
from lakelog.metadata import skipped_input
from lakelog.metadata.skipped_input import Skipped
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_properties import SKIPPED_INPUT
from lakelog.storage import table_properties


def change_skipped(context: TopicContext, added: Mapping[str, Skipped], *, without: Collection[str] = ()) -> None:
    """Add places to the list by source, and take out names. Write nothing if that changes nothing."""

    def store() -> None:
        context.refresh()
        by_source = skipped_input.read_all(context.properties)
        for source, places in added.items():
            by_source[source] = {**by_source.get(source, {}), **places}
        text = skipped_input.build_property(by_source, without=without).get(SKIPPED_INPUT)
        if text != context.properties.get(SKIPPED_INPUT):
            table_properties.change(context.spark, context.bronze, {SKIPPED_INPUT: text})
            context.refresh()

    retry_on_conflict(context.name, store)


def follow_restore(context: TopicContext, before: Appends, mirror: str | None) -> None:
    """Skip the reverted loads that a restore has removed from the log, and no longer those that it has brought back."""
    reverted = list_reverted_loads(before, mirror)
    if not reverted and SKIPPED_INPUT not in context.properties:
        return
    after = Appends(context.log)
    remaining = list_reverted_loads(after, mirror)
    removed = {}
    for source, places in reverted.items():
        if left := {name: place for name, place in places.items() if name not in remaining.get(source, {})}:
            removed[source] = left
    returned = set()
    for load in after.list_loads():
        if not load.reverted:
            returned |= {load.id[:SHORT_ID_LENGTH], *load.files} - set(load.reverted_files)
    change_skipped(context, removed, without=returned)
