"""Schema Registry messages, written by Confluent's serializers and by Debezium with Apicurio's Avro converter.

The registry is a local HTTP server. test_replication.py runs against a real one.
"""

import gzip
import json
import socket
import subprocess
import sys
import uuid
from decimal import Decimal

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from lakelog import Conflict, InvalidConfig
from lakelog.ingest.messages import avro, avro_reader, wire
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.schema_registry import URL, SchemaRegistry
from tests.sources.kafka.capture_avro import CAPTURE
from tests.sources.kafka.conftest import CREDENTIALS, USER_INFO


def record(name, /, **fields):
    return json.dumps({"type": "record", "name": name, "fields": [{"name": k, "type": v} for k, v in fields.items()]})


@pytest.fixture
def capture():
    return json.loads(gzip.decompress(CAPTURE.read_bytes()))


@pytest.mark.long
def test_messages_are_read_with_the_schema_they_identify(spark, registry):
    client = SchemaRegistryClient({"url": registry.options[URL], "basic.auth.user.info": CREDENTIALS})

    def serialize(schema, value, serializer=AvroSerializer, **conf):
        context = SerializationContext("orders", MessageField.VALUE, [])
        write = serializer(schema_registry_client=client, schema_str=schema, conf=conf)
        return write(value, context), context.headers

    client.register_schema("money", Schema(record("Money", cents="long"), "AVRO"))
    protobuf = client.register_schema("proto", Schema('syntax = "proto3"; message A {}', "PROTOBUF"))
    referring = Schema(record("Order", total="Money"), "AVRO", [SchemaReference("Money", "money", 1)])
    order, swapped = record("Order", a="int", b="int"), record("Order", b="int", a="int")
    row, in_header = {"a": 0, "b": 2}, {"schema.id.serializer": header_schema_id_serializer}
    plain, _ = serialize(order, row)
    by_guid, guid_headers = serialize(swapped, row, **in_header)
    valid = [
        ((plain, None), row),
        (serialize(swapped, row), row),
        (serialize(order, row, **in_header), row),
        ((by_guid, guid_headers), row),
        ((guid_headers[0][1] + by_guid, []), row),
        (serialize(referring, {"total": {"cents": 5}}), {"total": {"cents": 5}}),
        (serialize('"bytes"', b"\x04ab"), {"hex": "046162"}),
        (serialize('"string"', "é"), "é"),
        (serialize('{"type": "object", "title": "Order"}', row, JSONSerializer), row),
        ((None, []), None),
    ]
    invalid = {
        plain + b"\0": "1 byte after the end of the Avro record",
        plain[:-1]: "cannot be read with its Avro schema",
        b"\0\0\0\0\x09\0": "schema 9, which is not in the Schema Registry",
        b"\0" + protobuf.to_bytes(4, "big"): "it is PROTOBUF",
        b"\0\0": "has no schema id",
        b"": "has no schema id",
    }
    frame = spark.createDataFrame(
        [*(message for message, _ in valid), *((data, []) for data in invalid)],
        "value BINARY, headers ARRAY<STRUCT<key: STRING, value: BINARY>>",
    ).coalesce(1)
    reader = wire.build_readers({"value": "avro", **registry.options}, "decode")["value"]
    results = [result for (result,) in frame.select(reader.to_json(frame, "value")).collect()]
    decoded = [(text and json.loads(text), problem) for text, problem in results[: len(valid)]]
    assert decoded == [(expected, None) for _, expected in valid]
    for (text, problem), expected in zip(results[len(valid) :], invalid.values(), strict=True):
        assert text is None and expected in problem


def test_debezium_avro_converts_to_what_the_json_converter_wrote(capture):
    def parse(text):
        # The two connectors differ in their names and clocks. Readers need no defaults.
        ignored = ("default", "source", "ts_ms", "ts_us", "ts_ns", "doc")
        return json.loads(
            text.replace("avro.public", "json.public"),
            object_hook=lambda node: {name: node[name] for name in node if name not in ignored},
        )

    pairs = [pair for pair in zip(sum(capture["avro"], []), sum(capture["json"], []), strict=True) if any(pair)]
    assert len(pairs) == 11
    for data, expected in pairs:
        schema = capture["registry"][f"/schemas/ids/{int(data[2:10], 16)}"]["schema"]
        text, problem = avro.build_reader([schema], framed=True, connect=True).read(bytes.fromhex(data[10:]))
        assert problem is None and parse(text) == parse(expected)


@pytest.mark.long
def test_debezium_avro_is_appended(lake, spark, registry, capture):
    registry.responses |= capture["registry"]
    messages = [
        (offset, *(data and bytes.fromhex(data) for data in message)) for offset, message in enumerate(capture["avro"])
    ]
    frame = spark.createDataFrame(messages, "offset BIGINT, key BINARY, value BINARY").coalesce(1)
    frame = frame.selectExpr("*", "'items' AS topic", "0 AS partition", "timestamp_seconds(1) AS timestamp")
    value = "price DECIMAL(10,2), rate DECIMAL(9,5), image BINARY, released DATE, updated TIMESTAMP_NTZ, color STRING"
    topic = lake.create_topic("items", key="id BIGINT", value=value, settings={"unknown.columns": "ignore"})
    topic.append(
        KafkaRecords(frame, Decoding.of({"key": "debezium", "value": "debezium", **registry.options}, "decode"))
    )
    topic.merge()
    rows = topic.latest().selectExpr("id", "price", "rate", "image", "string(released)", "string(updated)", "color")
    assert sorted(map(tuple, rows.collect())) == [
        (1, Decimal("-26588.24"), Decimal("0.00125"), b"\0\xff", "1969-12-31", "2024-02-29 01:02:03.000004", None),
        (3, Decimal("9.99"), None, None, None, None, "red"),
    ]


def fetch_schemas(options, *uses):
    return SchemaRegistry({"schema.registry.max.retries": "0", **options}, "decode").fetch(uses)


def test_subject_selects_the_context(registry):
    """Ids repeat across contexts, and a reference without a context is in that of the schema."""
    order, van = record("Order", total="Money"), record("Van", seats="int")
    cents, euros = record("Money", cents="long"), record("Money", euros="long")
    reference = {"name": "Money", "subject": "money", "version": 1}
    registry.responses |= {
        "/schemas/ids/1": {"schema": van},
        ("/schemas/ids/1", "orders-value"): {"schema": order, "references": [reference]},
        ("/schemas/ids/1", "named-by-record-value"): (404, {"error_code": 40403, "message": "Not found"}),
        "/schemas/ids/1/versions": [{"subject": ":.shop:orders-value", "version": 1}],
        "/subjects/money/versions/1": {"schema": euros},
        "/subjects/:.shop:money/versions/1": {"schema": cents},
    }
    assert fetch_schemas(registry.options, ("1", "orders-value"))["1"].texts == (cents, order)
    assert fetch_schemas(registry.options, ("1", "named-by-record-value"), ("1", None))["1"].texts == (van,)
    with pytest.raises(InvalidConfig, match="different schemas for the subjects orders-value, vans-value"):
        fetch_schemas(registry.options, ("1", "orders-value"), ("1", "vans-value"))


@pytest.mark.parametrize("phase", ["domainRules", "encodingRules"])
def test_schema_with_read_rules_needs_an_option(registry, phase):
    encrypt = {"name": "pii", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT"}
    harmless = [encrypt | {"mode": "WRITE"}, encrypt | {"kind": "CONDITION"}, encrypt | {"disabled": True}]
    for number, rules in ((1, [encrypt]), (2, harmless)):
        registry.responses[f"/schemas/ids/{number}"] = {"schema": '"string"', "ruleSet": {phase: rules}}
    assert fetch_schemas(registry.options, ("2", None))["2"].texts == ('"string"',)
    with pytest.raises(InvalidConfig, match=r"pii: ENCRYPT.*set schema.registry.rules to ignore"):
        fetch_schemas(registry.options, ("1", None))
    assert fetch_schemas({**registry.options, "schema.registry.rules": "ignore"}, ("1", None))["1"].texts == (
        '"string"',
    )


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        ((401, {"error": "invalid_client"}), InvalidConfig),
        ((404, {}), InvalidConfig),
        ((400, {"error": "temporarily_unavailable"}), Conflict),
        ((503, {}), Conflict),
    ],
)
def test_only_a_failing_token_issuer_is_worth_a_retry(registry, monkeypatch, response, expected):
    monkeypatch.setenv("CLIENT_SECRET", "hunter22")
    bearer = {
        "credentials.source": "OAUTHBEARER",
        "client.id": "shop",
        "client.secret": "env:CLIENT_SECRET",
        "scope": "read",
        "issuer.endpoint.url": f"{registry.options[URL]}/token",
        "logical.cluster": "c",
        "identity.pool.id": "p",
    }
    options = {URL: registry.options[URL]} | {f"schema.registry.bearer.auth.{name}": bearer[name] for name in bearer}
    registry.responses["/token"] = response
    with pytest.raises(expected, match="bearer.auth" if expected is InvalidConfig else "retry later") as error:
        fetch_schemas(options, ("1", None))
    assert "hunter22" not in str(error.value)
    registry.responses["/token"] = 200, {"access_token": "t", "expires_in": 3600}
    assert fetch_schemas(options, ("1", None)) == {}


@pytest.mark.long
def test_one_unreadable_message_does_not_stop_the_source(spark, registry):
    guid, reference = uuid.UUID(int=7), {"name": "Money", "subject": "money", "version": 3}
    registry.responses |= {
        f"/schemas/guids/{guid}": (404, {"error_code": 404, "message": "HTTP 404 Not Found"}),
        "/schemas/ids/2": {"schema": record("Order", total="Money"), "references": [reference]},
        "/subjects/money/versions/3": (404, {"error_code": 40401, "message": "Subject not found"}),
        "/schemas/ids/3": {"schema": '"string"'},
        ("/schemas/ids/3", "orders-value"): {"schema": '"long"'},
    }
    messages = f"X'01{guid.hex}54', X'000000000254', X'000000000354'"
    frame = spark.sql(f"SELECT explode(array({messages})) AS value, 'orders' AS topic")
    reader = wire.build_readers({"value": "avro", **registry.options}, "decode")["value"]
    unknown, incomplete, valid = (result for (result,) in frame.select(reader.to_json(frame, "value")).collect())
    assert "is not in the Schema Registry" in unknown.problem
    assert "refers to version 3 of the subject money" in incomplete.problem
    assert valid.json == "42"
    with pytest.raises(InvalidConfig, match="base URL"):
        fetch_schemas({**registry.options, URL: registry.options[URL] + "/wrong"}, (str(guid), None))


def test_registry_errors_name_the_fix_and_no_secret(registry, monkeypatch):
    def fetch(**options):
        return fetch_schemas({**registry.options, **options}, ("1", "orders-value"))

    assert fetch() == {}
    with pytest.raises(InvalidConfig, match="did not return a schema.*base URL"):
        fetch(**{URL: registry.options[URL] + "/wrong"})
    with socket.socket() as closed, pytest.raises(Conflict, match="is unavailable") as error:
        closed.bind(("127.0.0.1", 0))
        fetch(**{URL: f"http://127.0.0.1:{closed.getsockname()[1]}"})
    assert error.value.name == "NETWORK_EXCEPTION"
    for login, problem in [("shop:hunter22", "denied access"), ("hunter22", "rejected its options"), ("", "not set")]:
        monkeypatch.setenv("REGISTRY_LOGIN", login)
        with pytest.raises(InvalidConfig, match=problem) as error:
            fetch()
        assert "hunter22" not in str(error.value) and error.value.__cause__ is None


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({}, "or set schema.registry.url"),
        ({"schema.registry.uri": "x"}, "Did you mean schema.registry.url"),
        ({URL: "registry:8081"}, "must be an http:// or https:// URL, got 'registry:8081'"),
        ({URL: "https://shop:hunter22@registry"}, "must not contain credentials"),
        ({URL: "env:URL", USER_INFO: "shop:hunter22"}, "is a secret and must be a reference"),
        ({URL: "env:URL", "schema.registry.timeout": "soon"}, "must be a non-negative integer, got 'soon'"),
        ({USER_INFO: "env:LOGIN"}, "requires schema.registry.url"),
    ],
)
def test_invalid_options(options, problem):
    with pytest.raises(InvalidConfig, match=problem) as error:
        wire.validate({"value": "avro", **options}, "decode")
    assert "hunter22" not in str(error.value)


@pytest.mark.long
def test_schema_files_share_named_types(spark, tmp_path):
    (tmp_path / "money.avsc").write_text(record("Money", cents="long"))
    (tmp_path / "order.avsc").write_text(record("Order", total="Money"))
    with pytest.raises(InvalidConfig, match="Money.*list that file first"):
        avro.load_readers(f"7={tmp_path}/order.avsc", "decode")
    reader = wire.build_readers({"value": f"avro:{tmp_path}/money.avsc;7={tmp_path}/order.avsc"}, "decode")["value"]
    frame = spark.sql("SELECT explode(array(X'00000000070a', X'00000000090a')) AS value")
    assert [tuple(result) for (result,) in frame.select(reader.to_json(frame, "value")).collect()] == [
        ('{"total":{"cents":5}}', None),
        (None, "was written with schema 9, which has no schema file (configured ids: 7)"),
    ]


def test_executors_read_avro_without_lakelog():
    from pyspark import cloudpickle

    cloudpickle.register_pickle_by_value(avro_reader)
    reader = cloudpickle.dumps(avro.build_reader(['"long"'], framed=False, connect=False))
    program = "import pickle, sys; sys.modules['lakelog'] = None; print(pickle.load(sys.stdin.buffer).read(b'T'))"
    assert subprocess.check_output([sys.executable, "-c", program], input=reader).strip() == b"('42', None)"
