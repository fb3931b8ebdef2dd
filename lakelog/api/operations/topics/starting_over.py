"""Delete a topic that is to be adopted again, without forgetting which input must stay out.

The adopted table has neither the reverted changes nor the erased keys. Its sources still do, and would deliver them as
events that the table does not show yet.
"""

from __future__ import annotations

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics import inheritance, lifecycle
from lakelog.errors import Damaged
from lakelog.latest.erasure import erased, erased_keys
from lakelog.log import reverted_input
from lakelog.model.warning import warn


def build_erasure_properties(topic: TopicContext, *, is_readable: bool = True) -> dict[str, str]:
    """Return the properties that make a topic's erasures apply to its successor, or nothing if it has none."""
    stored = topic.properties
    lineage = erased_keys.list_lineage(topic.log, stored)
    if is_readable:
        has_erasures = bool(erased_keys.count_erased(topic.log, stored))
    else:
        has_erasures = bool(erased.read_erasures(topic.spark, topic.root, *lineage))
    if not has_erasures:
        return {}
    return erased_keys.build_ancestry(topic.log, topic.uuid, stored)


def delete_for_adoption(lake: LakeContext, name: str) -> None:
    """Delete a topic. The next one of its name inherits its reverted input and its erased keys, and nothing else."""
    topic = lake.open_topic(name)
    properties = build_erasure_properties(topic)
    try:
        properties |= reverted_input.build_properties(topic.log, topic.read_end(), topic.properties)
    except Damaged as error:
        # Adopting again is also the way out of a damaged topic.
        warn(f"Reverted input may be loaded again, because the log cannot be read: {error}", subject=name)
    if properties:
        inheritance.store(lake, name, inheritance.Inheritance(topic.uuid, properties=properties))
    lifecycle.delete_topic(lake, name, dry_run=False, is_replaced=bool(properties))
