"""Partitions added to a Kafka topic after the first run."""

from __future__ import annotations

import dataclasses

import pytest

from lakelog import Lake, Refused
from lakelog.sources.kafka.source import KafkaSource
from tests.conftest import NOON
from tests.sources.kafka.broker import Broker
from tests.sources.kafka.logs import log, messages, take
from tests.sources.kafka.topics import Message, create, produce, truncate, widen

pytestmark = pytest.mark.long


@pytest.mark.integration
def test_data_loss_in_added_partition_is_reported(lake: Lake, broker: Broker) -> None:
    create(broker, "widened")
    produce(broker, "widened", messages("abc"))
    truncate(broker, "widened", {0: 1})
    topic, source = lake.create_topic("widened"), KafkaSource("widened", broker.address)
    assert take(topic, source).ends == {0: 3}, "messages deleted before the first run are not a loss"
    widen(broker, "widened", 3)
    produce(broker, "widened", messages("abcdef", 1))
    truncate(broker, "widened", {1: 4})
    with pytest.raises(Refused, match=r"offsets \[0, 4\) of partition 1 of kafka://.*were deleted") as rejected:
        take(topic, source)
    assert (rejected.value.name, rejected.value.actual, len(log(topic))) == ("SOURCE_TRUNCATED", {1: 4}, 2)
    accepted = take(topic, dataclasses.replace(source, starting_offsets={1: 4}))
    assert (accepted.records, accepted.ends) == (2, {0: 3, 1: 6, 2: 0})


@pytest.mark.integration
@pytest.mark.parametrize("max_offsets", [4, 100])
def test_newer_message_of_a_moved_key_wins(lake: Lake, broker: Broker, max_offsets: int) -> None:
    name = f"moved_{max_offsets}"
    create(broker, name, 2)
    produce(broker, name, [Message(1, key.encode(), b"old", NOON + number) for number, key in enumerate("abcde")])
    widen(broker, name, 3)
    produce(broker, name, [Message(0, b"e", b"new", NOON + 10), Message(0, b"d", None, NOON + 11)])
    topic = lake.create_topic(name, key="STRING", value="STRING")
    taken = take(topic, KafkaSource(name, broker.address, max_offsets=max_offsets))
    topic.merge()
    assert (taken.records, taken.ends) == (7, {0: 2, 1: 5, 2: 0})
    assert dict(topic.latest().select("key", "value").collect()) == {"a": "old", "b": "old", "c": "old", "e": "new"}
