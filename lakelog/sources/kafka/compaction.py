"""Find out whether Kafka's compaction may have removed tombstones that were never read.

Kafka keeps a tombstone for ``delete.retention.ms``. A consumer that comes later finds no trace of the key, only a gap
in the offsets.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.admin import open_client
from lakelog.sources.kafka.reader import Connection, TopicSpans
from lakelog.storage.workarounds.jvm import get_jvm

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


class Cleanup(NamedTuple):
    """A Kafka topic's ``cleanup.policy`` and ``delete.retention.ms``."""

    policy: str
    tombstone_ms: int


# Assumed if the broker cannot be asked. The retention is Kafka's default.
UNKNOWN_CLEANUP = Cleanup("compact,delete", 86_400_000)


def read_clock() -> int:
    """Return the time in milliseconds, from the real clock because the broker goes by that."""
    return time.time_ns() // 1_000_000


def find_risky_topics(
    spark: SparkSession, connection: Connection, unread: TopicSpans, since: Mapping[tuple[str, int], int]
) -> dict[str, Cleanup]:
    """Return the Kafka topics that may have lost tombstones in the ``unread`` offsets.

    ``since`` has, for each partition, a time before which none of those messages was written.

    Cost: One request to the broker. If a tombstone can have expired, one Spark job counts the unread messages.
    """
    cleanups = fetch_cleanups(spark, connection, {topic for topic, _ in unread})
    now = read_clock()
    expired = {
        (topic, index): span
        for (topic, index), span in unread.items()
        if "compact" in cleanups[topic].policy and now - since.get((topic, index), 0) > cleanups[topic].tombstone_ms
    }
    counts = kafka_reader.count_messages(spark, connection, expired)
    with_gaps = {topic for (topic, index), (first, end) in expired.items() if counts[topic, index] < end - first}
    return {topic: cleanups[topic] for topic in sorted(with_gaps)}


def fetch_cleanups(spark: SparkSession, connection: Connection, topics: Collection[str]) -> dict[str, Cleanup]:
    """Ask the broker for the topics' settings, with the client of Spark's Kafka connector.

    Spark's own API does not expose them. Over Spark Connect, or without the permission to describe a topic's
    configuration, the result is `UNKNOWN_CLEANUP`.
    """
    try:
        return _describe_topics(get_jvm(spark), connection, topics) if topics else {}
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: cannot read the topic settings: %s", connection, type(error).__name__)
        return dict.fromkeys(topics, UNKNOWN_CLEANUP)


def _describe_topics(jvm: Any, connection: Connection, topics: Collection[str]) -> dict[str, Cleanup]:
    resource = jvm.org.apache.kafka.common.config.ConfigResource
    resources = {topic: resource(resource.Type.TOPIC, topic) for topic in topics}
    request = jvm.java.util.ArrayList()
    for topic_resource in resources.values():
        request.add(topic_resource)
    with open_client(jvm, connection) as client:
        described = client.describeConfigs(request).all().get()
    configs = {topic: described.get(topic_resource) for topic, topic_resource in resources.items()}
    return {
        topic: Cleanup(config.get("cleanup.policy").value(), int(config.get("delete.retention.ms").value()))
        for topic, config in configs.items()
    }
