"""Keep erased keys out of dumps, full reads and comparisons, whose source may still have them.

Those inputs repeat old rows as new records, which `erased` would accept. So they leave out each key that was erased and
is not live. An append brings the key back on purpose, and they then update it like any other.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.latest import erased
from lakelog.metadata.tail import LogEnd
from lakelog.model.names import quote_literal
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage.table_properties import PREFIX

if TYPE_CHECKING:
    from pyspark.sql import Column

# The ids of the topics that this one was made from or has replaced, separated by spaces. Their erasures apply.
ANCESTORS = f"{PREFIX}topic.ancestors"
ADVICE = "Remove such keys from the source. To load one again, append a record for it."
LEFT_OUT = f"Rows were left out because their keys have been erased. {ADVICE}"


def describe_erased(count: int) -> str:
    """Return the warning, to follow a topic's name, about the keys that a read of its table has left out."""
    return f"lacks {format_count(count, 'erased key')} that its table still has. {ADVICE}"


def build_ancestry(parent: str, properties: Mapping[str, str]) -> dict[str, str]:
    """Return the property of a topic that is made from the one with this id and these properties."""
    return {ANCESTORS: " ".join([parent, *properties.get(ANCESTORS, "").split()])}


def count_erased(log: TopicLog, properties: Mapping[str, str]) -> int:
    """Count the keys that were erased in a topic and in each of its ancestors."""
    digests = erased.read_digests(log.spark, log.root, [log.uuid, *properties.get(ANCESTORS, "").split()])
    return sum(len(set(listed)) for listed in digests.values())


def select_is_erased(log: TopicLog, end: LogEnd, properties: Mapping[str, str], key: str = "key") -> Column | None:
    """Build the condition that ``key`` has been erased. Return None if no key has.

    Cost: at most one metadata query, and none in a lake without erasures.
    """
    ancestors = properties.get(ANCESTORS, "").split()
    # An erasure adds state rows to every partition.
    if not ancestors and all(tail.state.sequence == 1 for tail in end.tails.values()):
        return None
    conditions = [
        f"{erased.build_key_digest_sql(uuid, log.types.key, key)} IN ({', '.join(map(quote_literal, digests))})"
        for uuid, digests in erased.read_digests(log.spark, log.root, [log.uuid, *ancestors]).items()
    ]
    return F.expr(" OR ".join(conditions)) if conditions else None
