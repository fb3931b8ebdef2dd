"""Compare lakelog's compaction with a real broker's, on the same records, batches and segments."""

from __future__ import annotations

import json
import random
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from tests.sources.kafka.broker import Broker, running

if TYPE_CHECKING:
    from lakelog import Lake

TOPIC = "judged"
# A batch is larger than half a segment, so each gets its own segment in the broker, as it does in lakelog.
SEGMENT = 4096
Batch = list[tuple[bytes, bytes | None]]


def _batches(rng: random.Random, count: int) -> list[Batch]:
    """Generate batches of just over half a segment, with few keys, deletes and re-inserts."""
    batches = []
    for number in range(count):
        batch: Batch = []
        size = 0
        while size < 0.6 * SEGMENT:
            key = f"k{rng.randrange(60)}".encode()
            value = (
                None if rng.random() < 0.15 else f"{number}-{rng.randrange(10**9)}".encode() + b"." * rng.randrange(60)
            )
            batch.append((key, value))
            size += len(key) + len(value or b"") + 8
        batches.append(batch)
    return batches


def _produced(broker: Broker, batches: list[Batch], **settings: Any) -> None:
    """Write each batch to a compacted topic as one Kafka record batch."""
    from kafka import KafkaProducer
    from kafka.admin import KafkaAdminClient, NewTopic

    admin = KafkaAdminClient(bootstrap_servers=broker.address)
    admin.create_topics(
        [NewTopic(TOPIC, 1, 1, topic_configs={name.replace("_", "."): str(value) for name, value in settings.items()})]
    )
    admin.close()
    producer = KafkaProducer(bootstrap_servers=broker.address, batch_size=1 << 20, linger_ms=10_000, acks="all")
    for batch in batches:
        sent = [producer.send(TOPIC, key=key, value=value, partition=0) for key, value in batch]
        producer.flush()
        offsets = [future.get(30).offset for future in sent]
        assert offsets == list(range(offsets[0], offsets[0] + len(batch)))
    producer.close()


def _consumed(broker: Broker) -> dict[int, tuple[bytes, bytes | None]]:
    """Read the whole topic as a mapping of offset to record."""
    from kafka import KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(bootstrap_servers=broker.address, auto_offset_reset="earliest", enable_auto_commit=False)
    place = TopicPartition(TOPIC, 0)
    consumer.assign([place])
    consumer.seek_to_beginning(place)
    end, consumed = consumer.end_offsets([place])[place], dict[int, tuple[bytes, bytes | None]]()
    while consumer.position(place) < end:
        for records in consumer.poll(1000).values():
            consumed |= {record.offset: (record.key, record.value) for record in records}
    consumer.close()
    return consumed


def _cleaned(broker: Broker, last: int) -> dict[int, tuple[bytes, bytes | None]]:
    """Wait until compaction has settled at fewer than ``last`` records, and return them."""
    until, before, since = time.monotonic() + 180, dict[int, Any](), time.monotonic()
    while True:
        consumed = _consumed(broker)
        if consumed.keys() != before.keys():
            before, since = consumed, time.monotonic()
        if time.monotonic() - since > 10 and len(consumed) < last:
            return consumed
        assert time.monotonic() < until, f"the broker did not compact: {len(consumed)} of {last} records remain"
        time.sleep(1)


@pytest.mark.integration
@pytest.mark.long
def test_compaction_matches_kafka(lake: Lake, tmp_path: Path) -> None:
    """Both logs give the same latest values and keep the same offsets, with one exception.

    Kafka keeps a record that only the active segment supersedes. lakelog has merged that segment and removes it.
    """
    batches = _batches(random.Random(3), 40)
    topic = lake.create_topic(TOPIC, settings={"segment.bytes": 14, "min.cleanable.dirty.ratio": 0})
    for batch in batches:
        topic.append(
            [
                {"key": key, "value": value} if value is not None else {"key": key, "tombstone": True}
                for key, value in batch
            ]
        )
    total = sum(map(len, batches))
    active = total - len(batches[-1])
    assert topic.clean(force=True).records > 0
    assert topic.status().partitions[0].active_segment == active, "each batch is a segment"
    rows = topic.read().select("offset", "key", "value").collect()
    ours = {row["offset"]: (bytes(row["key"]), None if row["value"] is None else bytes(row["value"])) for row in rows}

    with running(tmp_path / "broker") as broker:
        _produced(
            broker,
            batches,
            cleanup_policy="compact",
            segment_bytes=SEGMENT,
            min_cleanable_dirty_ratio=0.001,
            delete_retention_ms=86_400_000,
            segment_ms=86_400_000,
            segment_index_bytes=4096,
        )
        theirs = _cleaned(broker, total)

    def fold(log: dict[int, tuple[bytes, bytes | None]]) -> dict[bytes, bytes]:
        last = {key: value for _, (key, value) in sorted(log.items())}
        return {key: value for key, value in last.items() if value is not None}

    whole = dict(enumerate(record for batch in batches for record in batch))
    assert fold(ours) == fold(theirs) == fold(whole)
    assert all(whole[offset] == record for log in (ours, theirs) for offset, record in log.items()), "no offset moved"
    closed_ours, closed_theirs = ({offset for offset in log if offset < active} for log in (ours, theirs))
    assert closed_ours <= closed_theirs
    in_active = {key for offset, (key, _) in whole.items() if offset >= active}
    explained = {offset for offset in closed_theirs - closed_ours if whole[offset][0] in in_active}
    assert closed_theirs - closed_ours == explained, "only records superseded in the active segment may differ"
    assert explained, "the data must exercise the difference"
    print(
        json.dumps(
            {"records": total, "ours": len(closed_ours), "theirs": len(closed_theirs), "explained": len(explained)}
        )
    )
