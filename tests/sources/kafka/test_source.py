"""Kafka sources against a real broker: mirrors, the ledger, data loss and invalid messages."""

from __future__ import annotations

import dataclasses
import json
import socket
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import pytest
from pyspark.sql import SparkSession

from lakelog import BatchAppender, Conflict, GateFailed, InvalidRecords, InvalidRequest, Lake, NotFound, Refused
from lakelog.api.binding.access import get_context
from lakelog.metadata.tail import read_log_end
from lakelog.sources.kafka import reader as kafka
from lakelog.sources.kafka.reader import Connection
from lakelog.sources.kafka.source import KafkaSource
from tests.conftest import NOON, CliResult
from tests.job.avro_messages import SCHEMA, encoded
from tests.quality.folders import rows, write
from tests.sources.kafka.broker import Broker
from tests.sources.kafka.logs import ends, log, messages, take
from tests.sources.kafka.topics import Message, create, delete, produce, truncate


@pytest.mark.integration
@pytest.mark.long
def test_mirror_keeps_offsets_and_resumes(lake: Lake, broker: Broker) -> None:
    create(broker, "mirror", 3)
    topic, source = lake.create_topic("mirror", partitions=3), KafkaSource("mirror", broker.address, mirror=True)
    with pytest.raises(InvalidRequest, match="has 3 partitions, the topic has 2"):
        take(lake.create_topic("narrow", partitions=2), source)
    assert (take(topic, source).records, ends(topic)) == (0, {0: 0, 1: 0, 2: 0})

    # Aborted transactions and markers leave gaps. Partition 1 contains nothing else.
    headers = (("trace", b"\x01"), ("trace", b"\x02"))
    truth = produce(
        broker,
        "mirror",
        messages("abc", headers=headers),
        messages("xy") + messages("xyz", 1),
        messages("d"),
        abort=[1],
    )
    assert sorted(truth) == [(0, 0), (0, 1), (0, 2), (0, 7)]
    first = take(topic, source)
    assert (first.records, first.ends, log(topic)) == (4, {0: 9, 1: 4, 2: 0}, truth)
    assert ends(topic) == {0: 9, 1: 4, 2: 0}, "the log ends where its source does, even in a gap"
    kept = [
        (header["key"], bytes(header["value"]))
        for header in topic.read(partition=0, offset=2).orderBy("offset").first()["headers"]
    ]
    assert kept == list(headers)
    assert (take(topic, source).batches, topic.merge().inserted) == ([], 4)
    topic.snapshot("before")

    # In several appends, with a delete.
    truth |= produce(
        broker, "mirror", [*messages("ab", 2), Message(0, b"a", None, NOON)], messages("efg"), transactional=True
    )
    small = take(topic, dataclasses.replace(source, max_offsets=4))
    assert len(small.batches) > 1 and log(topic) == truth
    assert topic.merge().deleted == 1
    actual = sorted((row["_partition"], bytes(row["key"]).decode()) for row in topic.latest().collect())
    assert actual == [(0, "b"), (0, "c"), (0, "d"), (0, "e"), (0, "f"), (0, "g"), (2, "a"), (2, "b")]
    verified = topic.verify()
    assert verified.ok, verified
    assert topic.clean(force=True).topic == "mirror" and topic.verify().ok
    topic.resume(accept=topic.restore("before").accept)
    assert take(topic, source).records == 6 and log(topic).items() <= truth.items()
    topic.merge()
    assert topic.verify().ok


@pytest.mark.integration
@pytest.mark.long
def test_mirror_rejects_other_writers(lake: Lake, broker: Broker) -> None:
    create(broker, "alone")
    produce(broker, "alone", messages("abc"))
    topic, source = lake.create_topic("alone"), KafkaSource("alone", broker.address, mirror=True)
    take(topic, source)
    for append in (
        lambda: topic.append([{"key": b"x", "value": b"y"}]),
        lambda: take(topic, dataclasses.replace(source, mirror=False)),
    ):
        with pytest.raises(Refused, match="mirrors kafka alone and keeps its offsets") as rejected:
            append()
        assert rejected.value.name == "LOG_MIRRORED"
    own = lake.create_topic("own")
    own.append([{"key": b"x", "value": b"y"}])
    with pytest.raises(Refused, match="is not a mirror of kafka alone"):
        take(own, source)
    with pytest.raises(NotFound, match="there is no such topic") as missing:
        take(own, KafkaSource("nowhere", broker.address))
    assert missing.value.name == "UNKNOWN_TOPIC_OR_PARTITION"
    assert topic.verify().ok and len(log(topic)) == 3 and len(log(own)) == 1


@pytest.mark.integration
@pytest.mark.long
def test_data_loss_is_reported(lake: Lake, broker: Broker) -> None:
    create(broker, "gone", 2)
    produce(broker, "gone", messages("abcdef") + messages("a", 1))
    truncate(broker, "gone", {0: 4})
    topic, source = lake.create_topic("gone", partitions=2), KafkaSource("gone", broker.address, mirror=True)
    topic.snapshot("nothing")
    assert (take(topic, source).records, sorted(log(topic))) == (3, [(0, 4), (0, 5), (1, 0)])
    state = read_log_end(get_context(topic).log).tails[0].state
    assert (state.origin, state.start, state.mirror) == (4, 4, "kafka gone")
    topic.merge()

    ledger = lake.create_topic("gone_ledger")
    ledger.snapshot("nothing")
    plain = dataclasses.replace(source, mirror=False)
    assert take(ledger, plain).ends == {0: 6, 1: 1}
    produce(broker, "gone", messages("ghij") + messages("b", 1))
    truncate(broker, "gone", {0: 8})
    for target, kafka_source in ((topic, source), (ledger, plain)):
        before = ends(target)
        with pytest.raises(Refused, match=r"offsets \[6, 8\) of partition 0 of kafka://.*were deleted") as rejected:
            take(target, kafka_source)
        assert (rejected.value.name, rejected.value.expected, rejected.value.actual) == (
            "SOURCE_TRUNCATED",
            {0: 6},
            {0: 8},
        )
        assert ends(target) == before
        # An accepted loss stays a gap.
        assert take(target, dataclasses.replace(kafka_source, starting_offsets={0: 8})).records == 3
        assert take(target, kafka_source).batches == []
    assert sorted(log(topic)) == [(0, 4), (0, 5), (0, 8), (0, 9), (1, 0), (1, 1)]
    topic.merge()
    assert topic.verify().ok and ledger.verify().ok

    # After a restore to before the first run, the deleted messages are reported again.
    for target, kafka_source, first in ((topic, source, 0), (ledger, plain, 4)):
        target.resume(accept=target.restore("nothing").accept)
        with pytest.raises(Refused, match=rf"offsets \[{first}, 8\) of partition 0 of kafka://.*were deleted"):
            take(target, kafka_source)
        assert take(target, dataclasses.replace(kafka_source, starting_offsets={0: 8})).records == 4
        assert target.verify().ok

    delete(broker, "gone")
    create(broker, "gone", 2)
    produce(broker, "gone", messages("a"))
    for target, kafka_source in ((topic, source), (ledger, plain)):
        with pytest.raises(Refused, match=r"partition 0 ends at 1, but the read position is 10") as rejected:
            take(target, kafka_source)
        assert rejected.value.name == "SOURCE_REPLACED"


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.parametrize("mirror", [False, True])
def test_recreated_topic_that_outgrew_the_position_is_rejected(lake, broker, mirror):
    name = f"recreated_{mirror}".lower()
    create(broker, name, 2)
    produce(broker, name, messages("ab") + messages("c", 1), transactional=True)
    topic, source = lake.create_topic(name, partitions=2), KafkaSource(name, broker.address, mirror=mirror)
    assert take(topic, source).records == 3

    # Retention removes the last consumed message, which is not a loss.
    produce(broker, name, messages("d"))
    truncate(broker, name, {0: 3})
    assert take(topic, source).records == 1

    delete(broker, name)
    create(broker, name, 2)
    produce(broker, name, [Message(index % 2, b"k%d" % index, b"v", NOON + 1000) for index in range(12)])
    with pytest.raises(Refused, match="offset 3 of partition 0 .* is not the message that was read earlier") as error:
        take(topic, source)
    assert (error.value.name, len(log(topic))) == ("SOURCE_REPLACED", 4)
    if not mirror:
        assert take(topic, dataclasses.replace(source, name="second")).records == 12


@pytest.mark.integration
@pytest.mark.long
def test_restore_rewinds_mirror_and_ledger(lake: Lake, broker: Broker) -> None:
    create(broker, "rewound")
    produce(broker, "rewound", messages("abc"))
    source = KafkaSource("rewound", broker.address, mirror=True)
    mirror, ledger = lake.create_topic("rewound"), lake.create_topic("rewound_ledger")
    both = ((mirror, source), (ledger, dataclasses.replace(source, mirror=False)))
    for topic, kafka_source in both:
        take(topic, kafka_source)
        topic.merge()
        topic.snapshot("before")
    produce(broker, "rewound", messages("de"))
    for topic, kafka_source in both:
        assert take(topic, kafka_source).records == 2
        topic.merge()
        topic.resume(accept=topic.restore("before").accept)
        again = take(topic, kafka_source)
        assert (again.records, again.ends, sorted(log(topic))) == (2, {0: 5}, [(0, offset) for offset in range(5)])
        topic.merge()
        assert topic.verify().ok


ORDER = "id BIGINT, amount DECIMAL(9,2), at TIMESTAMP, raw BINARY, share DOUBLE"


@pytest.mark.integration
@pytest.mark.long
def test_messages_are_decoded_into_the_declared_types(lake: Lake, broker: Broker, tmp_path: Path) -> None:
    (tmp_path / "order.avsc").write_text(json.dumps(SCHEMA))
    order = {"id": 1, "amount": "12.50", "at": "2023-11-14T22:13:20Z", "raw": {"hex": "00ff"}, "share": 0.5}
    avro = encoded({**order, "amount": Decimal("12.50"), "at": NOON, "raw": b"\x00\xff"})
    change = {"before": order, "after": None, "op": "d", "ts_ms": NOON + 5, "source": {"table": "orders"}}
    values = {
        "json": [json.dumps(order).encode()],
        "debezium": [
            json.dumps({**change, "op": "c", "after": order, "before": None}).encode(),
            json.dumps({"schema": {}, "payload": change}).encode(),
        ],
        f"avro:7={tmp_path}/order.avsc": [b"\0\0\0\0\x07" + avro],
    }
    for form, decoded in values.items():
        name = f"decoded_{form[:4]}"
        create(broker, name)
        produce(broker, name, [Message(0, b'{"order_id": 1}', value, NOON - 1) for value in decoded])
        topic = lake.create_topic(name, key="order_id BIGINT", value=ORDER)
        with pytest.raises(InvalidRequest, match="Specify their format, for example decode={'value': 'json'}"):
            take(topic, KafkaSource(name, broker.address))
        source = KafkaSource(name, broker.address, decode={"key": "json", "value": form})
        assert take(topic, source).records == len(decoded)
        read = topic.read().orderBy("offset").collect()
        assert {
            (row["key"]["order_id"], str(row["value"]["amount"]), bytes(row["value"]["raw"]), row["value"]["share"])
            for row in read
        } == {(1, "12.50", b"\x00\xff", 0.5)}
        assert [row["tombstone"] for row in read] == [False, True][: len(decoded)]
        assert int(read[0]["timestamp"].timestamp() * 1000) == (NOON + 5 if form == "debezium" else NOON - 1)
        assert take(topic, source).batches == []

        # An invalid message fails the batch and is identified by its offset.
        produce(
            broker, name, [Message(0, b'{"order_id": 2}', decoded[0]), Message(0, b'{"order_id": 3}', b'{"id": "x"}')]
        )
        with pytest.raises(InvalidRecords, match=rf"{name}-0, offset {len(decoded) + 1}: value") as rejected:
            take(topic, source)
        assert rejected.value.problems[0]["offset"] == len(decoded) + 1
        assert topic.read().count() == len(decoded)


@pytest.mark.integration
@pytest.mark.long
def test_undecodable_messages_are_quarantined(lake: Lake, broker: Broker, tmp_path: Path) -> None:
    create(broker, "aside")
    config = {
        "quality.suites": write(tmp_path, "aside", append=[rows("has_n", "n IS NOT NULL")]),
        "quality.on.failure": "quarantine",
    }
    topic = lake.create_topic("aside", key="STRING", value="n INT", settings=config)
    source = KafkaSource("aside", broker.address, mirror=True, decode={"value": "json"})
    values = [b'{"n": 1}', b"{", b'{"n": null}', b'{"n": 4}', b"\xff"]
    produce(broker, "aside", [Message(0, b"k%d" % number, value) for number, value in enumerate(values)])
    first = take(topic, source)
    assert (first.records, first.quarantined, first.ends) == (2, 3, {0: 5})
    assert sorted(row["offset"] for row in topic.read().collect()) == [0, 3]
    aside = [(row["source"], json.loads(row["raw"])) for row in topic.quarantined().filter("raw IS NOT NULL").collect()]
    assert sorted((source, reason["offset"], reason["value"]) for source, reason in aside) == [
        ("aside-0", 1, "{"),
        ("aside-0", 4, "hex FF"),
    ]
    # The log advances past a batch of only invalid messages, so they are quarantined once.
    produce(broker, "aside", [Message(0, b"k", b"[")])
    assert (take(topic, source).quarantined, take(topic, source).batches, ends(topic)) == (1, [], {0: 6})
    assert topic.quarantined().count() == 4
    topic.merge()
    assert topic.verify().ok
    with pytest.raises(GateFailed):
        topic.configure({"quality.on.failure": "refuse"})
        produce(broker, "aside", [Message(0, b"k", b'{"n": null}')])
        take(topic, source)


@pytest.mark.integration
@pytest.mark.long
def test_micro_batches_are_appended_once(spark: SparkSession, lake: Lake, broker: Broker, tmp_path: Path) -> None:
    create(broker, "streamed", 2)
    produce(broker, "streamed", messages("abc") + messages("d", 1))
    topic, checkpoint = lake.create_topic("streamed", partitions=2), str(tmp_path / "checkpoint")
    options = {"kafka.bootstrap.servers": broker.address, "subscribe": "streamed", "startingOffsets": "earliest"}
    appender = BatchAppender(lake.root, "streamed", checkpoint)

    def run() -> None:
        stream = spark.readStream.format("kafka").options(**options).load()
        writer = stream.writeStream.foreachBatch(appender).option("checkpointLocation", checkpoint)
        writer.trigger(availableNow=True).start().awaitTermination()

    run()
    # A query that was killed between the append and its own commit repeats the batch.
    appender(kafka.read_messages(spark, Connection(broker.address, "streamed"), {0: (0, 3), 1: (0, 1)}), 0)
    produce(broker, "streamed", messages("ef"))
    run()
    actual = sorted(bytes(row["key"]) for row in topic.read().collect())
    assert actual == [b"a", b"b", b"c", b"d", b"e", b"f"]


@pytest.mark.integration
@pytest.mark.long
def test_cli_ingests_and_hides_secrets(
    lake: Lake, broker: Broker, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    create(broker, "shop")
    produce(broker, "shop", messages("ab"))
    lake.create_topic("shop", key="STRING", value="STRING")
    place, address = f"--root {lake.root}", f"kafka://{broker.address}/shop"
    result = cli(f"append shop --from {address} --mirror {place}")
    assert (result.code, result.out) == (
        0,
        f"shop: appended 2 records in 1 range from {address}: offsets [0, 2) of partition 0\n",
    )
    toml = tmp_path / "lakelog.toml"
    client = (
        '{"kafka.security.protocol" = "SASL_PLAINTEXT", "kafka.sasl.mechanism" = "PLAIN",'
        ' "kafka.sasl.jaas.config" = "env:SHOP_JAAS",'
        ' "kafka.default.api.timeout.ms" = "4000", "kafka.request.timeout.ms" = "3000"}'
    )
    source = f'{{kafka = "shop", bootstrap_servers = "{broker.address}", mirror = true%s}}'
    text = f'root = "{lake.root}"\n[topics.shop]\nsources = [{source}]\n'
    toml.write_text(text % "")
    produce(broker, "shop", messages("c"))
    report = tmp_path / "run.json"
    result = cli(f"run shop --config {toml} --report {report}")
    assert result.code == 0 and "append: 1 record from 1 range" in result.out
    assert json.loads(report.read_text())["steps"][0]["report"]["sources"][0]["ends"] == {"0": 3}
    # The broker does not use SASL, so the run fails. The secret must be in no message, report or table.
    toml.write_text(text % f", options = {client}")
    secret = "s3cr3t-of-the-shop"
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    monkeypatch.setenv("SHOP_JAAS", f'{module} required username="shop" password="{secret}";')
    failed = cli(f"--json --debug run shop --config {toml} --report {report}")
    assert failed.code in (2, 75)
    stored_rows = lake.spark.read.format("delta").load(f"{lake.root}/_lakelog/runs")
    runs = [str(row) for row in stored_rows.collect()]
    assert stored_rows.filter("verb = 'run'").count() == 2
    assert not any(
        secret in text or "PlainLoginModule" in text for text in [failed.out, failed.err, report.read_text(), *runs]
    )


@pytest.mark.long
def test_unreachable_broker(lake: Lake) -> None:
    topic = lake.create_topic("absent")
    options = {"kafka.default.api.timeout.ms": "3000", "kafka.request.timeout.ms": "2000"}
    with socket.socket() as closed, pytest.raises(Conflict) as rejected:
        closed.bind(("127.0.0.1", 0))
        kafka.fetch_end_offsets(topic.spark, Connection(f"127.0.0.1:{closed.getsockname()[1]}", "absent", options))
    assert rejected.value.name == "NETWORK_EXCEPTION"
