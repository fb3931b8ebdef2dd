"""Send messages to a topic and read back its log."""

from __future__ import annotations

from typing import Any

from lakelog import Topic
from lakelog.api.binding.access import get_context
from lakelog.metadata.tail import read_log_end
from lakelog.model.results import Taken
from lakelog.sources.append import append_from
from lakelog.sources.kafka.source import KafkaSource
from tests.conftest import NOON
from tests.sources.kafka.topics import Message


def messages(keys: str, partition: int = 0, **kwargs: Any) -> list[Message]:
    return [
        Message(partition, key.encode(), f"{key}!".encode(), NOON + number, **kwargs) for number, key in enumerate(keys)
    ]


def log(topic: Topic) -> dict[tuple[int, int], tuple[Any, ...]]:
    """Read the log in the form that `topics.held` returns."""
    from pyspark.sql import functions as F

    rows = topic.read().select("partition", "offset", "key", "value", F.unix_millis("timestamp").alias("ms")).collect()

    def octets(value: Any) -> bytes | None:
        return None if value is None else bytes(value)

    actual = {(row["partition"], row["offset"]): (octets(row["key"]), octets(row["value"]), row["ms"]) for row in rows}
    assert len(actual) == len(rows)
    return actual


def take(topic: Topic, source: KafkaSource) -> Taken:
    return append_from(get_context(topic), [source])[0]


def ends(topic: Topic) -> dict[int, int]:
    return read_log_end(get_context(topic).log).ends()
