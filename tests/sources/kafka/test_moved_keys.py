"""A key whose messages are in several Kafka partitions."""

import json

import pytest

from lakelog import InvalidRecords, InvalidRequest
from tests.conftest import NOON
from tests.ingest.debezium.streams import create_vans, mysql, read_rows, van

# Partition, key, value, and milliseconds after noon.
MESSAGES = [
    (0, 7, "new", 60),
    (0, 8, "first", 90),
    (0, 8, "second", 30),
    (0, 9, "left", 5),
    (2, 7, "old", 0),
    (2, 8, "old", 20),
    (2, 9, "right", 5),
    (10, 7, "between", 30),
    (10, 6, "alone", 0),
]


def build_frame(spark, messages):
    rows = [
        ("orders", partition, offset, str(key).encode(), json.dumps({"note": note}).encode(), NOON + ms)
        for offset, (partition, key, note, ms) in enumerate(messages)
    ]
    return build_kafka_frame(spark, rows)


def build_kafka_frame(spark, rows):
    frame = spark.createDataFrame(rows, "topic STRING, partition INT, offset LONG, key BINARY, value BINARY, ms LONG")
    return frame.selectExpr("* EXCEPT (ms)", "timestamp_millis(ms) AS timestamp").coalesce(1)


@pytest.mark.long
@pytest.mark.parametrize("mapping", [{}, {"where": "true"}, {"partial": True}])
def test_timestamps_order_the_partitions_and_offsets_order_each(lake, spark, mapping):
    topic = lake.create_topic("orders", key="id INT", value="note STRING", settings={"input.hazards": "warn"})
    result = topic.append(build_frame(spark, MESSAGES), decode={"value": "json"}, **mapping)
    notes = {}
    for _, key, note in sorted(topic.read().select("offset", "key.id", "value.note").collect()):
        notes.setdefault(key, []).append(note)
    assert notes == {6: ["alone"], 7: ["old", "between", "new"], 8: ["old", "first", "second"], 9: ["left", "right"]}
    (warning,) = result.warnings
    assert "for 1 key, and their timestamps do not say" in warning
    assert "compaction.strategy" in warning


@pytest.mark.long
def test_tombstone_in_a_lower_partition_deletes_a_row_that_has_a_version(lake, spark):
    # Partition, key, version, and milliseconds after noon. 2 is created again, and 3 needs no timestamps.
    messages = [(0, 1, None, 9), (0, 2, 1, 9), (0, 3, 2, 0), (1, 1, 5, 0), (1, 2, 5, 0), (1, 2, None, 1), (1, 3, 1, 0)]
    rows = [
        ("orders", partition, offset, b"%d" % key, version and b'{"version": %d}' % (version + ms), NOON + ms)
        for offset, (partition, key, version, ms) in enumerate(messages)
    ]
    topic = lake.create_topic("orders", key="id INT", value="version INT", order_by="version")
    assert not topic.append(build_kafka_frame(spark, rows), decode={"value": "json"}).warnings
    topic.merge()
    assert dict(topic.latest().select("id", "version").collect()) == {2: 10, 3: 2}


@pytest.mark.long
def test_invalid_message_keeps_its_partition_and_offset(lake, spark):
    topic = lake.create_topic("orders", key="id INT", value="note STRING")
    with pytest.raises(InvalidRecords, match=r"^orders-10, offset 9: "):
        topic.append(build_frame(spark, [*MESSAGES, (10, 5, [], 0)]), decode={"value": "json"})


@pytest.mark.long
def test_key_that_moves_beside_a_truncate_is_a_hazard(lake, spark):
    def build_row(partition, op, row, second):
        event = mysql(op, row, 100 * second, second=second)
        key = row and json.dumps({"id": row["id"]}).encode()
        return "vans", partition, second, key, json.dumps(event).encode(), event["ts_ms"]

    rows = [build_row(0, "t", None, 1), build_row(0, "u", van(1, "new"), 3), build_row(1, "c", van(1, "old"), 2)]
    frame = build_kafka_frame(spark, rows)
    decode = {"key": "debezium", "value": "debezium", "truncate.handling.mode": "delete"}
    by_arrival = lake.create_topic("t", key="id BIGINT", value="name STRING", settings={"input.hazards": "fail"})
    with pytest.raises(InvalidRequest, match="Several Kafka partitions have messages for 1 key.*so that a version"):
        by_arrival.append(frame, decode=decode)
    assert read_rows(by_arrival) == []
    by_version = create_vans(lake)
    by_version.append(frame, decode=decode)
    assert read_rows(by_version) == [(1, "new")]
