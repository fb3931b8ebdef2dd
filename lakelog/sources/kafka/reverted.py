"""Keep the messages of reverted loads out of a topic that ``init --replace`` has set up again."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from lakelog.log.loads import Appends
from lakelog.log.source_positions import KafkaOffsets
from lakelog.metadata.skipped_input import Skipped, read_skipped
from lakelog.metadata.tail import scan_log_end
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.sources.kafka.settings import KafkaSettings

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.topic import Topic


def list_reverted_ranges(topic: Topic, source: KafkaSettings) -> Skipped:
    """Return the [partition, first, end] of each load that the topic has reverted or skips, by the load's short id."""
    skipped = dict(read_skipped(topic._context.properties, source.identity))
    appends = Appends(topic.log)
    is_mirror = any(tail.state.mirror == source.identity for tail in scan_log_end(topic.log).tails.values())
    for load in appends.list_loads():
        if load.reverted and (is_mirror or load.source in source.identities):
            # A mirror has no ledger entries, because its offsets are Kafka's.
            ranges = load.offsets
            for entry in appends.get_entries(load.id):
                ranges = KafkaOffsets.of(entry).list_ranges(entry.name)
            skipped[load.id[:SHORT_ID_LENGTH]] = [[partition, *span] for partition, span in ranges.items()]
    return skipped


def drop_skipped(messages: DataFrame, skipped: Skipped) -> DataFrame:
    """Leave out the messages in the result of `list_reverted_ranges`."""
    by_partition: dict[int, list[list[int]]] = defaultdict(list)
    for partition, first, end in sorted(span for spans in skipped.values() for span in spans):
        spans = by_partition[partition]
        if spans and first <= spans[-1][1]:
            spans[-1][1] = max(end, spans[-1][1])
        else:
            spans.append([first, end])
    conditions = [
        f"`partition` = {partition} AND `offset` >= {first} AND `offset` < {end}"
        for partition, spans in by_partition.items()
        for first, end in spans
    ]
    return messages.filter(f"NOT ({' OR '.join(conditions)})") if conditions else messages
