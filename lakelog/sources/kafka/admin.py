"""Ask a broker what Spark's API does not expose, with the admin client of Spark's Kafka connector."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from lakelog.sources.kafka.reader import Connection
from lakelog.storage.workarounds.jvm import get_jvm

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TIMEOUT_MS = 15_000
# What a broker without topic ids reports.
ZERO_ID = "A" * 22


@contextlib.contextmanager
def open_client(jvm: Any, connection: Connection) -> Iterator[Any]:
    """Yield an ``AdminClient`` with the source's options."""
    timeouts = dict.fromkeys(("kafka.request.timeout.ms", "kafka.default.api.timeout.ms"), str(TIMEOUT_MS))
    properties = jvm.java.util.Properties()
    for name, value in {**connection.settings(), **timeouts}.items():
        if name.startswith("kafka."):
            properties.setProperty(name.removeprefix("kafka."), value)
    client = jvm.org.apache.kafka.clients.admin.AdminClient.create(properties)
    try:
        yield client
    finally:
        client.close()


def fetch_topic_id(spark: SparkSession, connection: Connection) -> str | None:
    """Return the id that Kafka gave the topic at its creation. None over Spark Connect, or if the broker has none."""
    try:
        jvm = get_jvm(spark)
        names = jvm.java.util.ArrayList()
        names.add(connection.topic)
        with open_client(jvm, connection) as client:
            described = client.describeTopics(names).allTopicNames().get()
        topic_id = str(described.get(connection.topic).topicId().toString())
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: cannot read the topic id: %s", connection, type(error).__name__)
        return None
    return None if topic_id == ZERO_ID else topic_id
