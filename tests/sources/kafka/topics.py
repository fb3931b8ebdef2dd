"""Create, fill and read the topics of a test broker."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from tests.sources.kafka.broker import Broker


@dataclass(frozen=True)
class Message:
    """A record to be produced: partition, key, value, timestamp in milliseconds, headers."""

    partition: int
    key: bytes | None
    value: bytes | None
    ms: int = 1_700_000_000_000
    headers: tuple[tuple[str, bytes], ...] = ()


@contextlib.contextmanager
def admin(broker: Broker) -> Iterator[Any]:
    """Open an admin client."""
    from kafka.admin import KafkaAdminClient

    client = KafkaAdminClient(bootstrap_servers=broker.address)
    try:
        yield client
    finally:
        client.close()


def create(broker: Broker, name: str, partitions: int = 1, **settings: Any) -> None:
    """Create a topic with unlimited retention."""
    from kafka.admin import NewTopic

    with admin(broker) as client:
        topic_configs = {name.replace("_", "."): str(value) for name, value in {"retention_ms": -1, **settings}.items()}
        client.create_topics([NewTopic(name, partitions, 1, topic_configs=topic_configs)])


def widen(broker: Broker, name: str, partitions: int) -> None:
    """Raise a topic's partition count."""
    from kafka.admin import NewPartitions

    with admin(broker) as client:
        client.create_partitions({name: NewPartitions(partitions)})


def delete(broker: Broker, name: str) -> None:
    """Delete a topic, and wait until it is gone."""
    with admin(broker) as client:
        client.delete_topics([name])
        until = time.monotonic() + 30
        while name in client.list_topics() and time.monotonic() < until:
            time.sleep(0.2)


def truncate(broker: Broker, name: str, before: dict[int, int]) -> None:
    """Remove a topic's records below some offsets, as retention does."""
    from kafka import TopicPartition

    with admin(broker) as client:
        client.delete_records({TopicPartition(name, index): offset for index, offset in before.items()})


def produce(
    broker: Broker, name: str, *batches: Sequence[Message], abort: Sequence[int] = (), transactional: bool = False
) -> dict[tuple[int, int], tuple[Any, ...]]:
    """Produce batches in order, optionally as transactions. Abort those whose index is in ``abort``.

    Return the other records as a mapping of (partition, offset) to (key, value, timestamp).
    """
    from kafka import KafkaProducer

    options: dict[str, Any] = {"transactional_id": f"tests-{name}"} if transactional or abort else {}
    producer = KafkaProducer(bootstrap_servers=broker.address, acks="all", **options)
    if options:
        producer.init_transactions()
    produced: dict[tuple[int, int], tuple[Any, ...]] = {}
    for number, batch in enumerate(batches):
        if options:
            producer.begin_transaction()
        sent = [
            producer.send(
                name,
                value=message.value,
                key=message.key,
                partition=message.partition,
                timestamp_ms=message.ms,
                headers=list(message.headers),
            )
            for message in batch
        ]
        producer.flush()
        if options:
            producer.abort_transaction() if number in abort else producer.commit_transaction()
        if number not in abort:
            produced |= {
                (message.partition, future.get(30).offset): (message.key, message.value, message.ms)
                for message, future in zip(batch, sent, strict=True)
            }
    producer.close()
    return produced


def held(broker: Broker, name: str, partitions: int = 1) -> dict[tuple[int, int], tuple[Any, ...]]:
    """Read a non-transactional topic as a mapping of (partition, offset) to (key, value, timestamp)."""
    from kafka import KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(bootstrap_servers=broker.address, enable_auto_commit=False)
    places = [TopicPartition(name, index) for index in range(partitions)]
    consumer.assign(places)
    consumer.seek_to_beginning(*places)
    ends, messages = consumer.end_offsets(places), dict[tuple[int, int], tuple[Any, ...]]()
    until = time.monotonic() + 60
    while any(consumer.position(place) < ends[place] for place in places):
        assert time.monotonic() < until, "the topic cannot be read to its end"
        for records in consumer.poll(500).values():
            messages |= {
                (message.partition, message.offset): (message.key, message.value, message.timestamp)
                for message in records
            }
    consumer.close()
    return messages
