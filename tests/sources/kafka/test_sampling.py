"""What ``init`` derives from sampled messages, and what the decoder then makes of them, without Spark."""

import uuid
from datetime import date
from decimal import Decimal

import pytest

from lakelog import InvalidRequest
from lakelog.ingest.messages.row_layout import UNKEYED_TOMBSTONE
from lakelog.ingest.messages.shapes import convert_to_type
from lakelog.ingest.messages.values import KEY_DIFFERS
from lakelog.model.records import format_ddl
from lakelog.sources.kafka.sample_rows import examine
from tests.sources.kafka.samples import Setup, build_sample, decode_sample
from tests.sources.kafka.serializers import COLUMNS, FIRST, KEY_FORMATS, SECOND, UPDATED_AT, Serializers, read_captured


@pytest.mark.parametrize("value", COLUMNS)
@pytest.mark.parametrize("key", KEY_FORMATS)
def test_pair_of_formats(registry, key, value):
    writer = Serializers(registry, "orders")
    pairs = [(writer.write_key(key, number), writer.write_value(value, number)) for number in (FIRST, SECOND)]
    pairs += [(pairs[0][0], None), (pairs[0][0], b"hello")]
    decode = writer.choose_decode(key, value)
    content = {"total": Decimal("9.50"), "weight": 2, "note": None, "updated_at": UPDATED_AT}
    if value == "debezium":
        sample = examine(build_sample(pairs), decode, ())
        types = convert_to_type({"order_id": "long"}), convert_to_type({name: COLUMNS[value][name] for name in content})
        assert [sample.key, sample.value] == list(map(format_ddl, types))
        rows = decode_sample(build_sample(pairs), sample.decode, *types)
        content["updated_at"] = UPDATED_AT.replace(tzinfo=None)
    else:
        setup = Setup(pairs, decode)
        assert setup.types == {"note": "void"} | COLUMNS[value]
        assert setup.sample.comments == ({} if value == "json" else {"total": "With tax"})
        rows = setup.rows
    assert rows[:3] == [{"order_id": FIRST, **content}, {"order_id": SECOND, **content}, {"order_id": FIRST}]
    assert rows[3].startswith(("value is not JSON", "has no schema id"))


@pytest.mark.parametrize(
    ("form", "column_type", "expected"),
    [
        ("long", "bigint", FIRST),
        ("float", "float", FIRST + 0.5),
        ("double", "double", FIRST + 0.5),
        ("boolean", "boolean", True),
        ("uuid", "string", str(uuid.UUID(int=FIRST))),
        ("json_string", "string", str(FIRST)),
        ("connect_long", "bigint", FIRST),
        ("avro_string", "string", str(FIRST)),
        ("binary", "binary", b"\xff\0\xe9"),
    ],
)
def test_single_value_becomes_a_column(registry, form, column_type, expected):
    data = Serializers(registry, "orders").write_key(form, FIRST)
    decode = {"avro_string": {"value": "avro", **registry.options}, "binary": {"value": "binary"}}.get(form)
    setup = Setup([(data, data)], decode)
    assert setup.types == {"id": column_type, "value": column_type}
    assert setup.rows == [{"id": expected, "value": expected}]


def test_connect_map_without_string_keys():
    setup = Setup([(b"a", read_captured("connect_map", FIRST))])
    assert setup.rows == [{"id": "a", "value": [(7, date(1970, 1, 1))]}]


def test_key_must_equal_the_field_that_repeats_it():
    pairs = [(key.encode(), {"order_id": key.lower(), "total": 1}) for key in "aBc"]
    setup = Setup(pairs, {"key": "json", "value": "json"})
    assert setup.added.source == {"decode": {"value": "json", "key.column": "order_id", "key.identifies.row": "true"}}
    assert setup.rows[1] == KEY_DIFFERS.format("order_id")
    assert Setup([({"order_id": "B"}, pairs[1][1])]).rows == [KEY_DIFFERS.format("order_id")]


@pytest.mark.parametrize(
    ("key", "repeated", "column"),
    [(b"ann", {"customer": "ann"}, "customer"), (b"ann", {}, "message_key"), ({"customer": "ann"}, {}, "customer")],
)
def test_orders_that_are_keyed_by_customer(key, repeated, column):
    pairs = [(key, {"order_id": number, **repeated}) for number in (1, 2)] + [(key, None)]
    rows = Setup(pairs, keys=["order_id"]).rows
    assert rows == [{"order_id": 1, column: "ann"}, {"order_id": 2, column: "ann"}, UNKEYED_TOMBSTONE]
    (warning,) = Setup(pairs).added.warnings
    assert "To keep one for each order_id" in warning


def test_key_that_is_no_row_key_joins_a_row_with_a_schema():
    (row,) = Setup([(b"ann", read_captured("connect", FIRST))], keys=["order_id"]).rows
    assert (row["order_id"], row["message_key"], row["total"]) == (FIRST, "ann", Decimal("9.50"))


@pytest.mark.parametrize(("name", "keys"), [("id", ["order_id"]), ("Order ID", [])])
def test_key_field_has_another_name_in_the_value(name, keys):
    rows = Setup([({name: 7}, {"order_id": 7, "total": 1}), ({name: 7}, None)], keys=keys).rows
    assert rows == [{"order_id": 7, "total": 1}, {"order_id": 7}]


@pytest.mark.parametrize(
    ("pairs", "keys", "expected"),
    [
        ([(b"00007", {"id": 7})], ["id"], ("id",)),
        ([(b"1", {"qty": 1})], ["id"], ("id",)),
        ([(b"ann", {"order_id": 1})], ["orderid"], ("message_key",)),
        ([(b"x", {"id": 1}), (None, {"id": 2}), (None, {"id": 3})], [], ()),
    ],
    ids=["padded", "equal by chance", "misspelled", "mostly null"],
)
def test_column_of_a_text_key(pairs, keys, expected):
    assert examine(build_sample(pairs), {}, keys).key_columns == expected


def test_key_in_another_spelling_is_offered():
    pairs = [(b"order-7", {"id": 7}), (b"order-8", {"id": 8}), (b"order-7", None)]
    (warning,) = Setup(pairs, keys=["id"]).added.warnings
    assert "message_key" in warning
    assert Setup(pairs, keys=["message_key"]).rows[2] == {"message_key": "order-7"}


def test_time_in_a_key_keeps_its_nanoseconds():
    time = "2026-05-06T10:00:00.123456789Z"
    setup = Setup([({"at": time}, {"seen": {"at": time}})])
    assert setup.types == {"at": "string", "seen": "struct<at:timestamp>"}
    assert (setup.rows[0]["at"], setup.rows[0]["seen"]["at"].microsecond) == (time, 123456)
    assert "The times in seen are cut to microseconds" in setup.added.warnings[0]


@pytest.mark.parametrize(
    ("key", "value", "decode", "advice"),
    [
        (b"a", b"\0\0\0\0\x07\x02a", {}, "values of orders have the Schema Registry id 7, but no registry is set"),
        (b"\0\0\0\0\x07\x02a", {"a": 1}, {}, "keys of orders have the Schema Registry id 7"),
        (b"a", b"\x02a\xff", {}, "are binary.*avro:FILE"),
        (b"a", b"hello", {"value": "json"}, "can be read as json: value is not JSON"),
    ],
)
def test_unreadable_sample_names_the_option(key, value, decode, advice):
    with pytest.raises(InvalidRequest, match=advice):
        Setup([(key, value)], decode)
