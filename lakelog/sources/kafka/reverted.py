"""Keep the messages of reverted loads out of a topic that ``init --replace`` has set up again.

In a recreated Kafka topic, their offsets have other messages. So each load is stored with what identifies its topic.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.log.loads import Appends
from lakelog.log.source_positions import KafkaOffsets
from lakelog.metadata.skipped_input import Skipped, read_skipped
from lakelog.metadata.tail import scan_log_end
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.sources.kafka.admin import fetch_topic_id
from lakelog.sources.kafka.reader import Connection, fetch_last_messages
from lakelog.sources.kafka.settings import KafkaSettings

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.topic import Topic


class SkippedLoad(NamedTuple):
    """The place of a reverted load, as `Skipped` stores it.

    Attributes:
        ranges: The partition, first offset and end offset of each range.
        last: The partition, offset and timestamp of each range's last message. A mirror does not record them.
    """

    ranges: Sequence[list[int]]
    last: Sequence[list[int]]
    topic_id: str | None


def list_reverted_ranges(topic: Topic, source: KafkaSettings) -> Skipped:
    """Return the `SkippedLoad` of each load that the topic has reverted or skips, by the load's short id."""
    skipped = dict(read_skipped(topic._context.properties, source.identity))
    appends = Appends(topic.log)
    is_mirror = any(tail.state.mirror == source.identity for tail in scan_log_end(topic.log).tails.values())
    for load in appends.list_loads():
        if load.reverted and (is_mirror or load.source in source.identities):
            # A mirror has no ledger entries, because its offsets are Kafka's.
            ranges = load.offsets
            last = []
            topic_id = fetch_topic_id(topic.spark, Connection.of(source)) if is_mirror else None
            for entry in appends.get_entries(load.id):
                position = KafkaOffsets.of(entry)
                ranges = position.list_ranges(entry.name)
                last = [[partition, *message] for partition, message in position.last.items()]
                topic_id = position.topic_id
            spans = [[partition, *span] for partition, span in ranges.items()]
            skipped[load.id[:SHORT_ID_LENGTH]] = SkippedLoad(spans, last, topic_id)._asdict()
    return skipped


def select_present(
    topic: Topic, connection: Connection, skipped: Skipped, *, at: Mapping[int, int], ends: Mapping[int, int]
) -> Skipped:
    """Select the loads that this Kafka topic has after the offsets ``at``. Cost: a small Spark job for each."""

    def is_present(load: SkippedLoad) -> bool:
        if all(end <= at.get(partition, 0) for partition, _, end in load.ranges):
            return False
        if any(end > ends.get(partition, 0) for partition, _, end in load.ranges):
            return False
        spans = {partition: (offset, offset + 1) for partition, offset, _ in load.last}
        if actual := fetch_last_messages(topic.spark, connection, spans):
            return all([partition, *message] in load.last for partition, message in actual.items())
        return load.topic_id is None or fetch_topic_id(topic.spark, connection) in (None, load.topic_id)

    return {name: place for name, place in skipped.items() if is_present(SkippedLoad(**place))}


def drop_skipped(messages: DataFrame, skipped: Skipped) -> DataFrame:
    """Leave out the messages in the result of `select_present`."""
    by_partition: dict[int, list[list[int]]] = defaultdict(list)
    for partition, first, end in sorted(span for place in skipped.values() for span in SkippedLoad(**place).ranges):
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
