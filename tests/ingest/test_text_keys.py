"""Plain text keys for a topic whose key has one field."""

import json

import pytest

from lakelog.ingest.messages.values import KEY_DIFFERS
from tests.ingest.debezium.captures import decode_lines

MESSAGES = [("ord-1", {"Order ID": "ord-1", "total": 5}), ("ord-2", {"total": 6}), ("ord-1", None)]
RECORDS = ["{ord-1} {5}", "{ord-2} {6}", "{ord-1}"]


@pytest.fixture
def read(spark, read_texts):
    def read_messages(messages, key="order_id STRING", decode=None, **options):
        rows = [(name, value and json.dumps(value)) for name, value in messages]
        frame = spark.createDataFrame(rows, "key STRING, value STRING").coalesce(1)
        frame = frame.selectExpr("binary(key) AS key", "binary(value) AS value")
        return read_texts(frame, key, "total INT", decode=decode or {"value": "json"}, **options)

    return read_messages


@pytest.mark.long
def test_text_is_the_only_field_of_the_key(read):
    invalid = [("ord-3", {"order_id": "ord-4"}), ('{"order_id": "ord-5"}', {"total": 1})]
    *records, differs, encoded = read(MESSAGES + invalid)
    assert records == RECORDS
    assert differs == KEY_DIFFERS.format("order_id")
    assert "set the decode option key to its format" in encoded


@pytest.mark.long
@pytest.mark.parametrize(
    "options", [{"policy": "add"}, {"mapping": {"where": "total > 0"}}, {"mapping": {"select": "order_id, total"}}]
)
def test_text_key_passes_through_mapping_and_drift(read, options):
    messages = [("ord-1", {"order_id": "ord-1", "total": 5}), *MESSAGES[1:]]
    assert read(messages, **options) == RECORDS


@pytest.mark.long
def test_mapping_chooses_between_the_key_and_the_value(read):
    messages = [("customer-9", {"order_id": "ord-1", "total": 5})]
    assert read(messages, mapping={"select": "order_id, total"}) == ["{ord-1} {5}"]
    assert read(messages, mapping={"select": "upper(key) AS order_id, total"}) == ["{CUSTOMER-9} {5}"]


@pytest.mark.long
def test_text_key_has_the_type_of_its_field(read):
    valid, invalid = read([("17", {"total": 5}), ("1.5", {"total": 5})], key="id BIGINT")
    assert valid == "{17} {5}"
    assert "key should be bigint" in invalid


@pytest.mark.long
def test_json_format_for_text_keys_names_the_fix(read):
    assert "set a format only for the value" in read(MESSAGES, decode="json")[0]


def test_text_key_of_a_change_event_is_not_base64():
    (record,) = decode_lines(
        ['1234\t{"op": "c", "after": {"id": 1234, "total": 5}}'], {"id": "long"}, {"total": "integer"}
    )
    assert record["key"] == {"id": 1234}


def test_python_decoder_reads_text_keys():
    lines = ['17\t{"id": 17, "total": 5}', '{"id": 18}\t{"total": 6}', "17\tnull", '19\t{"id": 20}']
    records = decode_lines(lines, {"id": "long"}, {"total": "integer"}, {"value": "json"})
    assert [record["key"] for record in records[:3]] == [{"id": 17}, {"id": 18}, {"id": 17}]
    assert records[3]["problem"] == KEY_DIFFERS.format("id")
