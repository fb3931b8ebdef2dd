"""Change events, tables and restarts, without Spark."""

import json

import pytest

from lakelog import InvalidRequest
from lakelog.ingest.messages import spark_decoder
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.kafka import collect_sample, derive_topic, describe_table
from lakelog.ingest.messages.tables import TableChoice, format_origin, parse_origin
from lakelog.model.changes import POSITION_ORDERING, STRAY_TOMBSTONE
from lakelog.model.origins import Restart, ServerProgress, find_overtaken, format_restarts, parse_restarts
from tests.ingest.debezium.captures import CONCURRENT, decode_lines
from tests.ingest.debezium.streams import build_event, mysql, postgresql, van

KEY, VALUE = {"id": "long"}, {"name": "string"}
ROUTE = mysql("c", {"code": "N", "km": 12}, 300, table="routes")
MARKERS = {
    "heartbeats": {"ts_ms": 500},
    "transaction markers": {"status": "BEGIN", "id": "901:5000", "event_count": None, "data_collections": None},
    "schema changes": {"source": {"db": "depot"}, "databaseName": "depot", "ddl": "ALTER TABLE vans COMMENT 'x'"},
}


def encode(messages):
    return [json.dumps(message).encode() for message in messages]


def create_decoding(**options):
    return Decoding.of({"value": "debezium", **options}, "decode")


def summarize(records):
    assert [record["problem"] for record in records] == [None] * len(records)
    return [(record["event"], *(record["key"] or {}).values()) for record in records]


@pytest.mark.parametrize(
    ("option", "chosen"),
    [
        ("orders", "a.public.orders a.old.ORDERS b.orders"),
        ("public.orders", "a.public.orders"),
        ("b.orders", "b.orders"),
        ("a.*.orders", "a.public.orders a.old.ORDERS"),
        ("orders_? | b.orders", "b.orders b.orders_1"),
        ("rders", ""),
        ("orders[_]1", ""),
    ],
)
def test_table_option_matches_whole_names(option, chosen):
    tables = [("a", "public", "orders"), ("a", "old", "ORDERS"), ("b", None, "orders"), ("b", None, "orders_1")]
    assert [
        str(table) for table in map(TableName._make, tables) if TableChoice(option).matches(table)
    ] == chosen.split()


def test_origin_keeps_any_name():
    table = TableName('a."b', None, "ü\n")
    assert parse_origin(format_origin(table, "depot/11")) == (table, "depot/11")
    assert {parse_origin(text) for text in (None, "", "7", "[1]", "x")} == {(None, None)}


def test_tombstone_belongs_to_the_table_of_its_delete():
    deletes = [{"key": {"id": 1}, "value": mysql("d", van(1, "A"), 9, table=name)} for name in ("vans", "routes")]
    tombstone = {"key": {"id": 1}, "value": None}
    records = decode_lines([deletes[0], tombstone, deletes[1], tombstone, tombstone], KEY, VALUE, {"table": "vans"})
    assert summarize(records) == [("delete", 1), ("delete", 1), ("skip",), ("skip",), ("skip",)]
    assert [STRAY_TOMBSTONE in record["marks"] for record in records] == [False] * 4 + [True]


def test_table_cannot_be_chosen_if_messages_name_none():
    assert "add.fields=table" in decode_lines([van(1, "A")], KEY, VALUE, {"table": "vans"})[0]["problem"]


def test_sample_lists_its_tables_with_their_keys_and_types():
    lines = encode([{"key": {"id": 1}, "value": mysql("c", van(1, "A"), 9)}, {"key": {"code": "N"}, "value": ROUTE}])
    tables = collect_sample(lines, create_decoding()).tables
    topics = {str(table): describe_table(types, create_decoding()) for table, types in tables.items()}
    assert {name: (topic.key, topic.value) for name, topic in topics.items()} == {
        "depot.vans": ("struct<`id`: bigint>", "struct<`name`: string>"),
        "depot.routes": ("struct<`code`: string>", "struct<`km`: bigint>"),
    }
    assert derive_topic(lines, create_decoding(table="routes")) == topics["depot.routes"]
    for options, message in (({}, "several tables: depot.routes, depot.vans"), ({"table": "van"}, "no row of van")):
        with pytest.raises(InvalidRequest, match=message):
            derive_topic(lines, create_decoding(**options))


def test_markers_are_skipped_and_decide_no_types():
    messages = [*MARKERS.values(), postgresql("c", {"id": "P-1", "status": "packed"}, 5000)]
    records = decode_lines(messages, {"id": "string"}, {"status": "string"}, ignore_unknown=True)
    assert summarize(records) == [("skip",)] * 3 + [("change", "P-1")]
    assert [record["warnings"] for record in records[:3]] == [
        f"Skipped {name}, which change no row." for name in MARKERS
    ]
    topic = derive_topic(encode(messages), create_decoding(), ["id"])
    assert (topic.value, topic.config) == ("struct<`status`: string>", POSITION_ORDERING)


def test_cloud_events_are_unwrapped():
    def wrap(op, lsn, before, after):
        attributes = {"op": op, "lsn": str(lsn), "db": "depot", "table": "vans", "tsms": "1600000000000"}
        event = {"specversion": "1.0", "id": f"lsn:{lsn}", "datacontenttype": "application/json"}
        event |= {f"iodebezium{name}": text for name, text in attributes.items()}
        return {**event, "data": {"before": before, "after": after}}

    records = decode_lines([wrap("c", 7, None, van(1, "A")), wrap("d", 8, van(1, "A"), None)], KEY, VALUE)
    assert summarize(records) == [("change", 1), ("delete", 1)]
    assert (records[0]["value"], records[1]["position"], records[1]["ms"]) == ({"name": "A"}, 8, 1600000000000)


@pytest.mark.parametrize(
    ("before", "expected"),
    [
        (van(2, "A"), [("delete", 2), ("change", 1)]),
        ({"ID": 2}, [("delete", 2), ("change", 1)]),
        (van(1, "B"), [("change", 1)]),
        (van(None, "B"), [("change", 1)]),
        ({"name": "B"}, [("change", 1)]),
    ],
)
def test_update_deletes_a_previous_key(before, expected):
    assert summarize(decode_lines([mysql("u", van(1, "A"), 9, before=before)], KEY, VALUE)) == expected


def test_made_up_value_of_a_delete_is_no_key():
    delete = {"key": {"id": 1}, "value": postgresql("d", van(1, ""), 9)}
    (record,) = decode_lines([delete], {"name": "string"}, KEY)
    assert (record["key"], "REPLICA IDENTITY FULL" in record["problem"]) == (None, True)


def test_two_spellings_of_a_column_are_rejected():
    (record,) = decode_lines([mysql("c", {"id": 1, "Name": "A", "NAME": "B"}, 9)], KEY, VALUE)
    assert record["problem"] == "has the columns Name and NAME, which both match name"


def test_named_log_position_is_raised_to_commit_order():
    sources = {
        "source.lsn": {"lsn": 64, "sequence": '["256","64"]'},
        "source.scn": {"scn": "64", "commit_scn": "256"},
        "source.change_lsn": {"change_lsn": "00000000:00000000:0040", "commit_lsn": "00000000:00000000:0100"},
    }
    for field, source in sources.items():
        (record,) = decode_lines([build_event("c", van(1, "A"), source)], KEY, VALUE, {"position.field": field})
        assert record["position"] == 256, field


@pytest.mark.parametrize(
    ("messages", "options", "warning"),
    [
        (CONCURRENT["shop.public.orders"], {}, "value.converter.replace.null.with.default=false"),
        (CONCURRENT["shop.public.orders"], {"replace.null.with.default": False}, ""),
        (CONCURRENT["flat.public.tr"], {"truncate.handling.mode": "delete"}, "drops TRUNCATE events"),
        ([mysql("c", {"id": 1}, 2**32 - 900)], {}, "positions wrap around"),
    ],
)
def test_risk_in_the_connector_gets_a_warning(messages, options, warning):
    records = decode_lines(messages, KEY, {"status": "string"}, options, ignore_unknown=True)
    warnings = " ".join(filter(None, (record["warnings"] for record in records)))
    assert warning in warnings if warning else not warnings


@pytest.mark.parametrize(
    ("parts", "lines", "expected"),
    [
        ([("a", 5, 5), ("b", 9, 9)], True, (9, False)),
        ([("b", 3, 3), ("a", 5, 5)], True, (3, True)),  # the second file repeats a part of the first
        ([("a", 5, 5), ("b", 3, 3)], False, (3, False)),  # Kafka partitions
        ([("a", 5, 4), ("b", 9, 9)], False, (4, True)),
        ([], False, (None, False)),
    ],
)
def test_batch_that_ends_within_a_redelivery(parts, lines, expected):
    same = {"event": "change", "unpositioned": False, "block": 0, "last_order": 0}
    groups = [{**same, "src": src, "position": highest, "last_position": last} for src, highest, last in parts]
    assert spark_decoder._find_last_positions(groups, lines=lines) == expected


STORED = ServerProgress("depot/11", 900, seen_at=10_000)


@pytest.mark.parametrize(
    ("batch", "is_restart"),
    [
        (ServerProgress("depot/11", 950, 60_000, 60_000, 950), False),
        (ServerProgress("depot/11", 800, 60_000, 9000, 800), False),  # redelivered
        (ServerProgress("depot/10", 800, 60_000, 9000, 800), False),  # from an earlier primary, through a replica
        (ServerProgress("depot/11", 800, 60_000, 11_000, 800), False),  # a clock was adjusted
        (ServerProgress("depot/11", 950, 20_000, 60_000, 950), False),  # a long snapshot at one position
        (ServerProgress("depot/11", 800, None), False),
        (ServerProgress("depot/11", 800, 60_000, 60_000, 800), True),
        (ServerProgress("depot/11", 950, 11_000, 60_000, 5), True),  # within the batch
        (ServerProgress("depot/12", 800, None), True),
    ],
)
def test_only_newer_changes_at_lower_positions_are_a_restart(batch, is_restart):
    assert (find_overtaken([STORED], [batch]) is not None) == is_restart


def test_restarts_are_read_back_from_their_header():
    restarts = [Restart(5, None, 100), Restart(None, "depot/11", 200)]
    assert parse_restarts(format_restarts(restarts).encode()) == restarts
    assert [parse_restarts(text) for text in (None, b"\xff", b"[[1]]", b'[[1,null,"x"]]')] == [[]] * 4


def test_topic_key_may_have_columns_that_the_table_lacks():
    messages = [{"key": {"id": 1}, "value": postgresql(op, van(1, "A"), 9)} for op in "cd"]
    records = decode_lines(messages, {"id": "long", "region": "string"}, VALUE)
    assert summarize(records) == [("change", 1, None), ("delete", 1, None)]


@pytest.mark.parametrize("hours", [13, 0, -5])
@pytest.mark.parametrize("is_flattened", [False, True])
def test_snapshot_row_is_not_dated_after_its_message(hours, is_flattened):
    message = mysql("r", van(1, "A"), 100)
    sent_at = message["ts_ms"]
    message["source"]["ts_ms"] = read_at = sent_at + hours * 3_600_000
    if is_flattened:
        message = {**van(1, "A"), "__op": "r", "__ts_ms": sent_at, "__source_ts_ms": read_at}
    (record,) = decode_lines([message], KEY, VALUE)
    (by_field,) = decode_lines(
        [message], KEY, VALUE, {"timestamp.field": "__source_ts_ms" if is_flattened else "source.ts_ms"}
    )
    assert record["changed_at"] == record["committed_at"] == by_field["ms"] == min(sent_at, read_at)
