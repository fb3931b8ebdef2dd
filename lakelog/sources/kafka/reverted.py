"""Keep the messages of reverted loads out of a topic that ``init --replace`` has set up again.

In a recreated Kafka topic, their offsets have other messages. So each load is stored with what identifies its topic.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.log.loads import Appends
from lakelog.log.reverted_input import SkippedLoad, list_reverted_loads
from lakelog.metadata.skipped_input import Skipped, read_skipped
from lakelog.metadata.tail import scan_log_end
from lakelog.sources.kafka.admin import fetch_topic_id
from lakelog.sources.kafka.reader import Connection, fetch_last_messages
from lakelog.sources.kafka.settings import KafkaSettings

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


def list_reverted_ranges(topic: TopicContext, source: KafkaSettings) -> Skipped:
    """Return the `SkippedLoad` of each load that the topic has reverted or skips, by the load's short id."""
    mirror = scan_log_end(topic.log).tails[0].state.mirror
    reverted = list_reverted_loads(Appends(topic.log), mirror).get(source.identity, {})
    skipped = {**read_skipped(topic.properties, source.identity), **reverted}
    if mirror != source.identity or not skipped:
        return skipped
    # A mirror's log does not record the id.
    topic_id = fetch_topic_id(topic.spark, Connection.of(source))
    return {name: {**place, "topic_id": place["topic_id"] or topic_id} for name, place in skipped.items()}


def select_present(
    topic: TopicContext, connection: Connection, skipped: Skipped, *, at: Mapping[int, int], ends: Mapping[int, int]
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
