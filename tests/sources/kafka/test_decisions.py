"""Kafka source logic that needs neither Spark nor a broker: settings, secrets, offset planning, errors and Avro."""

from __future__ import annotations

import dataclasses
import json
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from lakelog import ExpectedOffsetMismatch, InvalidConfig, InvalidRequest, NotFound, NotReady, Refused
from lakelog.errors import Conflict
from lakelog.ingest.messages import avro
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.model.log_state import PartitionState
from lakelog.model.mirroring import MirroredRanges, require_mirror_source
from lakelog.model.segments import PartitionBatch, Tail
from lakelog.project.source_options import parse_decode_option
from lakelog.sources.configured import parse_sources, resolve_sources
from lakelog.sources.kafka import loading as kafka_ingest
from lakelog.sources.kafka import offsets, secrets
from lakelog.sources.kafka import reader as kafka
from lakelog.sources.kafka.reader import Connection
from lakelog.sources.kafka.source import KafkaSource, parse_uri
from tests.job.avro_messages import SCHEMA, encoded

BROKER = {"kafka": "orders", "bootstrap_servers": "broker:9092"}
SOURCE = KafkaSource("orders", "broker:9092")


def of(**kwargs: Any) -> KafkaSource:
    source = parse_sources([{**BROKER, **kwargs}], where="sources", folder="/etc/lakelog")[0]
    assert isinstance(source, KafkaSource)
    return source


def test_settings() -> None:
    source = of(
        name="shop",
        mirror=True,
        decode={"value": "avro:7=v7.avsc;9=/schemas/v9.avsc", "key": "json"},
        starting_offsets={"1": 5},
        options={"kafka.security.protocol": "SASL_SSL", "kafka": {"sasl": {"jaas.config": "env:JAAS"}}},
    )
    assert source.decode == {"value": "avro:7=/etc/lakelog/v7.avsc;9=/schemas/v9.avsc", "key": "json"}
    assert source.options == {"kafka.security.protocol": "SASL_SSL", "kafka.sasl.jaas.config": "env:JAAS"}
    assert (source.identity, str(source), source.starting_offsets) == (
        "kafka shop",
        "kafka://broker:9092/orders",
        {1: 5},
    )
    assert parse_decode_option("key=json,value=avro:a.avsc", Path("/here")) == {
        "key": "json",
        "value": "avro:/here/a.avsc",
    }
    assert resolve_sources("kafka://broker:9092/orders", [source], "/") == (source,)
    assert resolve_sources("kafka://a:1,b:2/orders", [source], "/") == (KafkaSource("orders", "a:1,b:2"),)


@pytest.mark.parametrize(
    ("said", "problem"),
    [
        ({"directory": "/in"}, "needs exactly one of directory, table, kafka and jdbc"),
        ({"pattern": "*"}, "pattern does not apply to a kafka"),
        ({"mirror": "yes"}, "mirror must be true or false"),
        ({"kafka": "a b"}, "not a valid Kafka topic name"),
        ({"decode": {"value": "jsno"}}, "Did you mean json"),
        ({"decode": {"body": "json"}}, "unknown option body"),
        ({"decode": {"value": "avro"}}, "avro needs a schema file"),
        ({"decode": {"value": "avro:x=a.avsc"}}, "avro needs a schema file"),
        ({"options": {"kafka.bootstrap.servers": "x"}}, "cannot be set"),
        ({"options": {"startingOffsets": "x"}}, "cannot be set"),
        ({"options": {"kafka.ssl.key.password": "hunter22"}}, "is a secret and must be a reference"),
        ({"options": {"kafka.sasl.jaas.config": 'x password="hunter22";'}}, "is a secret and must be a reference"),
        ({"starting_offsets": {"0": "5"}}, "a table of partitions and offsets"),
        ({"max_offsets": 0}, "at least 1"),
    ],
)
def test_invalid_settings(said: dict[str, Any], problem: str) -> None:
    with pytest.raises(InvalidConfig, match=problem) as rejected:
        of(**said)
    assert "hunter22" not in str(rejected.value)


def test_missing_servers_and_invalid_uris() -> None:
    with pytest.raises(InvalidConfig, match="needs bootstrap_servers"):
        parse_sources([{"kafka": "orders"}], where="sources", folder="/")
    for text in ("kafka://orders", "kafka://b:1/", "kafka:b/orders", "kafka://b/a/b"):
        with pytest.raises(InvalidConfig, match="kafka://HOST:PORT/TOPIC"):
            parse_uri(text)


def test_secrets_are_resolved_and_redacted(tmp_path: Path) -> None:
    file = tmp_path / "jaas"
    file.write_text('Module required username="shop" password="s3cr\'t";\n')
    options = {
        "kafka.sasl.jaas.config": f"file:{file}",
        "kafka.ssl.key.password": "env:KEY",
        "kafka.client.id": "lakelog",
    }
    resolved = secrets.resolve_options(options, "sources", {"KEY": "opensesame"})
    assert (
        resolved.options["kafka.ssl.key.password"] == "opensesame" and resolved.options["kafka.client.id"] == "lakelog"
    )
    connection = Connection("broker:9092", "orders", resolved.options, resolved.secrets)
    assert connection.settings()[kafka.ISOLATION] == "read_committed"
    texts = [repr(resolved), repr(connection), str(connection)]
    error = kafka.translate_message("KafkaException: bad password s3cr't or opensesame, user shop", connection)
    assert isinstance(error, InvalidConfig) and not any(
        "s3cr't" in text or "opensesame" in text for text in [*texts, str(error)]
    )
    with pytest.raises(InvalidConfig, match="KEY, which is not set"):
        secrets.resolve_options(options, "sources", {})
    with pytest.raises(InvalidConfig, match="cannot be read: No such file"):
        secrets.resolve_options({"kafka.client.id": f"file:{tmp_path}/none"}, "sources")
    # A run's configuration digest is computed from these fields.
    source = dataclasses.asdict(of(options={"kafka.sasl.jaas.config": f"file:{file}"}))
    assert "s3cr't" not in json.dumps(source) and f"file:{file}" in json.dumps(source)


def test_untranslated_errors_are_redacted() -> None:
    connection = Connection("broker:9092", "orders", {}, ("opensesame",))
    with pytest.raises(InvalidConfig, match=r"\*\*\*") as rejected, kafka.translate_errors(connection):
        raise ValueError("what is opensesame?")
    assert rejected.value.__cause__ is None and "opensesame" not in str(rejected.value)
    with pytest.raises(Conflict) as conflict, kafka.translate_errors(connection):
        raise Conflict("opensesame")
    assert str(conflict.value) == "***"


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("[KAFKA_DATA_LOSS.COULD_NOT_READ_OFFSET_RANGE] Some data may have been lost", kafka.DataLoss),
        ("Failed to find the data source: kafka. Make sure", NotReady),
        (
            "org.apache.kafka.common.errors.UnknownTopicOrPartitionException: This server"
            " does not host this topic-partition.",
            NotFound,
        ),
        ("org.apache.kafka.common.errors.SaslAuthenticationException: Authentication failed", InvalidConfig),
        ("org.apache.kafka.common.errors.TimeoutException: Timed out waiting for a node assignment.", Conflict),
        ("org.apache.kafka.common.config.ConfigException: No resolvable bootstrap urls given", InvalidConfig),
    ],
)
def test_java_errors_are_translated(text: str, kind: type[Exception]) -> None:
    assert isinstance(kafka.translate_message(text, Connection("broker:9092", "orders")), kind)
    assert kafka.translate_message("java.lang.ArithmeticException", Connection("b", "t")) is None


def test_steps_reach_the_end_and_stop() -> None:
    source = dataclasses.replace(SOURCE, max_offsets=10)
    at, ends = {0: 3, 1: 0, 2: 7}, {0: 12, 1: 4, 2: 7}
    spans = []
    while (step := offsets.plan_next_step(source, at, ends)) is not None:
        spans.append(step.spans)
        at = dict(step.ends)
    assert (spans, at) == ([{0: (3, 8), 1: (0, 4)}, {0: (8, 12)}], ends)
    # Offsets below starting_offsets are covered but not read.
    accepted = dataclasses.replace(SOURCE, starting_offsets={0: 9})
    step = offsets.plan_next_step(accepted, {0: 3, 1: 4}, {0: 12, 1: 4})
    assert step is not None and (step.spans, step.read) == ({0: (3, 12)}, {0: (9, 12)})
    step = offsets.plan_next_step(accepted, {0: 3}, {0: 8})
    assert step is not None and (step.spans, step.read) == ({0: (3, 8)}, {})


def test_added_partition_starts_at_zero() -> None:
    """Reading from 0 detects messages that Kafka has already deleted from it."""
    assert offsets.choose_start_offsets([1, 3], {0: 5, 2: 7}, {}) == {1: 0, 3: 0}
    assert offsets.choose_start_offsets([1, 3], {0: 5, 2: 7}, {3: 40}) == {1: 0, 3: 40}, (
        "a restore removed its first messages"
    )
    assert offsets.choose_start_offsets([0, 1], {}, {0: 9}) == {0: 9, 1: 0}, (
        "a restore removed the first messages of every partition"
    )
    assert offsets.choose_start_offsets([0, 1], {}, {}) == {}, "messages deleted before the first run are not a loss"


@pytest.mark.parametrize(("taken", "starts"), [({}, {0: 40, 1: 40}), ({"0": 90}, {0: 90, 1: 0})])
def test_first_offsets_are_fetched_only_on_first_run(
    monkeypatch: pytest.MonkeyPatch, taken: dict[str, int], starts: dict[int, int]
) -> None:
    entries = {"start": LedgerEntry("start", 0, "", more={"to": taken, "from": taken})} if taken else {}
    monkeypatch.setattr(kafka, "fetch_end_offsets", lambda *args: {0: 100, 1: 100})
    monkeypatch.setattr(
        kafka, "fetch_first_offsets", lambda spark, connection, partitions, until: dict.fromkeys(partitions, 40)
    )
    monkeypatch.setattr(kafka_ingest, "read_log_end", lambda log: SimpleNamespace(epoch=0))
    monkeypatch.setattr(ledger, "read_entries", lambda log, source: entries)
    recorded_starts: list[dict[int, int]] = []
    monkeypatch.setattr(
        kafka_ingest,
        "_record_start_offsets",
        lambda topic, source, firsts, epoch: recorded_starts.append(firsts) or True,
    )
    position = kafka_ingest.find_position(SimpleNamespace(name="orders", spark=None, log=None), SOURCE)  # type: ignore[arg-type]
    assert (position.at, position.known) == (starts, {int(index): offset for index, offset in taken.items()} or starts)
    assert recorded_starts == ([] if taken else [starts]), "start offsets are recorded before reading"
    # Offsets below starting_offsets are not read.
    step = offsets.plan_next_step(dataclasses.replace(SOURCE, starting_offsets={1: 60}), position.at, position.ends)
    assert step is not None and step.read[1] == (60, 100)


def test_ledger_entry_is_named_after_previous_position() -> None:
    step = offsets.plan_next_step(SOURCE, {0: 3, 1: 0}, {0: 12, 1: 4})
    assert step is not None
    first, other = offsets.build_ledger_entry({}, step), offsets.build_ledger_entry({0: 3}, step)
    assert (first.name, other.name) == ("start", "0:3")
    assert first.more == {"from": {"0": 3, "1": 0}, "to": {"0": 12, "1": 4}}
    begun = offsets.build_ledger_entry({}, offsets.build_start_step({0: 3, 1: 0}))
    assert (begun.name, begun.more) == ("start", {"from": {"0": 3, "1": 0}, "to": {"0": 3, "1": 0}})
    assert other.more == {"from": {"1": 0}, "to": {"0": 12, "1": 4}}, "only a partition's first step records its start"
    entries = {entry.name: entry for entry in (first, other, LedgerEntry("x", 0, "", more={"to": {"0": 20}}))}
    assert (offsets.find_consumed_offsets(entries), offsets.find_consumed_offsets({})) == ({0: 20, 1: 4}, {})


def test_errors_name_missing_offsets() -> None:
    with pytest.raises(InvalidRequest, match=r"has 3 partitions, the topic has 2.*partitions=3"):
        offsets.require_same_partitions("orders", SOURCE, 2, {0: 0, 1: 0, 2: 0})
    with pytest.raises(Refused, match=r"partition 0 ends at 5, but the read position is 9") as rejected:
        offsets.require_not_replaced("orders", SOURCE, {0: 9, 1: 3}, {0: 5, 1: 3})
    assert (rejected.value.name, rejected.value.expected, rejected.value.actual) == ("SOURCE_REPLACED", {0: 9}, {0: 5})
    with pytest.raises(Refused, match=r"there is no partition 1, but the read position is 0") as rejected:
        offsets.require_not_replaced("orders", SOURCE, {0: 9, 1: 0}, {0: 9})
    assert rejected.value.actual == {1: 0}
    with pytest.raises(
        InvalidConfig, match=r"starting_offsets 0 = 50 lies beyond the end of .*, whose partition 0 ends at 6"
    ):
        offsets.validate_start_offsets("orders", SOURCE, {0: 50}, {0: 6})
    offsets.validate_start_offsets("orders", SOURCE, {0: 6, 1: 0}, {0: 6, 1: 3})
    error = offsets.build_data_loss_error("orders", SOURCE, {1: (120, 300)})
    assert "offsets [120, 300) of partition 1" in str(error) and "starting_offsets = {1 = 300}" in str(error)
    assert (error.name, error.expected, error.actual) == ("SOURCE_TRUNCATED", {1: 120}, {1: 300})


def tail(end: int, *, mirror: str | None = "kafka orders", batch: str | None = "b") -> Tail:
    state = PartitionState.first(0, "topic")
    return Tail(0, end, 0, 100, 1000, batch, state if mirror is None else state.start_mirroring("x", mirror, 0))


def test_mirror_advances_over_gaps() -> None:
    limits = {"segment_bytes": 1 << 30, "segment_ms": 1 << 40}
    piece = MirroredRanges("kafka orders", {0: (5, 20)}).assign(
        {0: tail(5)}, {0: PartitionBatch(0, 4, 50, 2000, 3000)}, **limits
    )[0]
    assert (piece.start, piece.end, piece.records, piece.holes, piece.octets) == (5, 20, 4, 11, 150)
    piece = MirroredRanges("kafka orders", {0: (5, 9)}).assign({0: tail(5)}, {}, **limits)[0]
    assert (piece.end, piece.records, piece.holes, piece.first_ms, piece.segment) == (9, 0, 4, 1000, 0)
    assert piece.to_control(3) == {
        "type": "batch",
        "after": 3,
        "octets": 100,
        "first": 1000,
        "largest": 0,
        "records": 0,
        "holes": 4,
    }
    with pytest.raises(ExpectedOffsetMismatch, match="ends at 7, but the source was read from offset 5"):
        MirroredRanges("kafka orders", {0: (5, 9)}).assign({0: tail(7)}, {}, **limits)
    assert (
        MirroredRanges("s", {0: (5, 9)}).token
        == MirroredRanges("s", {0: (5, 30)}).token
        != MirroredRanges("s", {0: (6, 9)}).token
    )


def test_a_mirror_has_one_writer() -> None:
    mirrored = MirroredRanges("kafka orders", {})
    require_mirror_source("orders", {0: tail(5)}, mirrored)
    require_mirror_source("orders", {0: tail(5, mirror=None)}, None)
    for known, writer in (("kafka orders", None), ("kafka other", mirrored), (None, mirrored)):
        with pytest.raises(Refused) as rejected:
            require_mirror_source("orders", {0: tail(5, mirror=known)}, writer)
        assert rejected.value.name == "LOG_MIRRORED"
    state = PartitionState.first(3, "topic").start_mirroring("x", "kafka orders", 40)
    assert (state.origin, state.start, state.epochs, state.is_complete) == (40, 40, ((0, 40),), True)
    assert PartitionState.from_row(3, 0, "x", state.to_json("topic")) == state


def test_avro_record_must_match_its_schema_exactly(tmp_path: Path) -> None:
    (tmp_path / "v7.avsc").write_text(json.dumps(SCHEMA))
    (tmp_path / "broken.avsc").write_text('{"type": "recrod"}')
    octets = encoded(
        {"id": 1, "amount": Decimal("12.50"), "at": 1_700_000_000_123, "raw": b"\xff", "share": float("inf")}
    )
    reader = avro.load_readers(f"{tmp_path}/v7.avsc", "decode")[avro.UNFRAMED]
    text, problem = reader.read(octets)
    assert problem is None and json.loads(str(text)) == {
        "id": 1,
        "amount": "12.50",
        "at": "2023-11-14T22:13:20.123000+00:00",
        "raw": {"hex": "ff"},
        "share": "Infinity",
    }
    assert avro.load_readers(f"7={tmp_path}/v7.avsc", "decode")["7"].read(octets) == (text, None)
    for data, expected in ((octets + b"\0", "1 byte after"), (octets[:-3], "cannot be read with its Avro schema")):
        text, problem = reader.read(data)
        assert text is None and expected in problem
    for file, expected in (("none.avsc", "No such file"), ("broken.avsc", "is not a valid Avro schema")):
        with pytest.raises(InvalidConfig, match=expected):
            avro.load_readers(f"{tmp_path}/{file}", "decode")
