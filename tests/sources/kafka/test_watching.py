"""What a continuous run asks the broker itself equals what Spark would answer."""

import pytest

from lakelog import Conflict
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.configured import DirectorySource
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.source import WatchedKafkaSource
from lakelog.storage.local_spark.startup import SHARES_CONSUMERS
from lakelog.storage.statement import override_conf
from tests.sources.kafka.topics import Message, create, produce, truncate

pytestmark = [pytest.mark.integration, pytest.mark.long]


def test_last_messages_equal_those_that_spark_reads(spark, broker):
    create(broker, "last", 5)
    committed = [Message(number % 5, b"k", None, 1_700_000_000_000 + number) for number in range(20)]
    produce(broker, "last", committed, [Message(0, b"aborted", b"x")], abort=[1])
    truncate(broker, "last", {2: 2, 3: 3})
    source = WatchedKafkaSource("last", broker.address)
    ends = source.fetch_end_offsets()
    # An aborted transaction, an early message, a range partly deleted, one wholly deleted, and only a marker.
    spans = {0: (0, ends[0]), 1: (1, 2), 2: (0, ends[2]), 3: (0, 2), 4: (4, ends[4])}
    last = source.fetch_last_messages(spans)
    assert {index: offset for index, (offset, _) in last.items()} == {0: 3, 1: 1, 2: 3}
    assert last == kafka_reader.fetch_last_messages(spark, kafka_reader.Connection(broker.address, "last"), spans)


@pytest.mark.classic("reads the consumers of the JVM")
def test_reads_of_a_lasting_session_share_their_consumers(spark, broker):
    def count_consumers():
        package = spark._jvm.org.apache.spark.sql.kafka010.consumer
        field = getattr(getattr(package, "KafkaDataConsumer$"), "MODULE$").getClass().getDeclaredField("consumerPool")
        field.setAccessible(True)
        return field.get(None).size()

    def load(offset):
        produce(broker, "shared", [Message(0, b"k", str(offset).encode())])
        return kafka_reader.read_messages(spark, connection, {0: (offset, offset + 1)}).select("value").collect()

    create(broker, "shared")
    connection = kafka_reader.Connection(broker.address, "shared")
    with override_conf(spark, {SHARES_CONSUMERS: "true"}):
        load(0)
        before = count_consumers()
        assert [load(offset) for offset in (1, 2, 3)] == [[(b"1",)], [(b"2",)], [(b"3",)]]
        assert count_consumers() <= before
        broker.kill()
        broker.start()
        assert load(4) == [(b"4",)]


def test_outage_fails_a_second_source_without_asking_spark(stored, broker, tmp_path):
    create(broker, "down")
    source = WatchedKafkaSource("down", broker.address)
    assert source.fetch_end_offsets() == {0: 0}
    broker.kill()
    assert source.fetch_end_offsets() is None
    with pytest.raises(Conflict, match="the broker is unreachable"):
        append_from(get_context(stored.topic("orders")), [DirectorySource(str(tmp_path)), source])
