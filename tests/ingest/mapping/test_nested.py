"""Rows that are wrapped in an object, as change streams write them, and mapped with ``data.*`` or dotted names."""

from decimal import Decimal

import pytest

from lakelog.ingest.inputs.drift import parse_with_drift
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.opening import FileOptions, mark_partial, open_input
from lakelog.model.mapping import RowMapping, parse_lift
from lakelog.model.records import Types
from lakelog.storage import frames

VANS = '{"table":"vans","data":{"id":1,"name":"Van Alpha"}}'
ROUTES = '{"table":"routes","data":{"id":"R-7","km":12}}'


@pytest.fixture
def parse(spark, write_file):
    """Parse JSON lines into (id, value…, absent columns), or the problem of an invalid record."""

    def run(lines, value, *, decode=None, **options):
        types = Types(frames.parse_type(spark, "id BIGINT", what="key"), frames.parse_type(spark, value, what="value"))
        mapping = RowMapping.of(**options)
        opened = open_input(spark, write_file("in.ndjson", *lines), FileOptions(decode=decode), types)
        opened = mark_partial(opened) if mapping.partial else opened
        mapped = apply_mapping(opened, mapping, types, raw=False, ignore_unknown=False)
        run.request = parse_with_drift(mapped, types, "fail", raw=False)[0]
        run.rows = [row.asDict() for row in run.request.rows.collect()]
        return [
            row["problem"] or (*row["key"], *(row["value"] or ["deleted"]), *sorted(row.get("absent") or ()))
            for row in run.rows
        ]

    return run


def test_lifted_paths():
    expressions = ["data.*", "a.`b c`.* EXCEPT (x)", "data.id", "data.id AS no", "data.id + 1", "id", "*"]
    assert list(map(parse_lift, expressions)) == [
        (("data",), None),
        (("a", "b c"), None),
        (("data", "id"), "id"),
        (("data", "id"), "no"),
        *[None] * 3,
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("select", "decode"),
    [
        ("data.*", None),
        pytest.param("data.id AS id, data.litres AS litres", None, marks=pytest.mark.long),
        pytest.param("data.*", "json", marks=pytest.mark.long),
        pytest.param("data.id AS id, CAST(data.litres AS DECIMAL(20,8)) AS litres", "json", marks=pytest.mark.long),
    ],
)
def test_nested_decimal_is_exact(parse, select, decode):
    lines = ['{"type":"insert","data":{"id":1,"litres":1234567890.12345678}}', '{"data":{"id":2,"litres":3}}']
    assert parse(lines, "litres DECIMAL(20,8)", select=select, decode=decode) == [
        (1, Decimal("1234567890.12345678")),
        (2, 3),
    ]


@pytest.mark.long
def test_decimals_deeper_down_are_exact_or_rejected(parse):
    lines = [
        '{"data":{"id":1,"fills":[{"litres":123456789012345678.91}],"rate":1e2}}',
        '{"data":{"id":2,"fills":[{"litres":0.001}],"rate":1}}',
    ]
    exact, rounded = parse(lines, "fills ARRAY<STRUCT<litres: DECIMAL(20,2)>>, rate INT", select="data.*")
    assert exact == (1, [(Decimal("123456789012345678.91"),)], 100)
    assert "should be decimal(20,2) but is 0.001" in rounded


@pytest.mark.long
def test_rows_that_where_skips_do_not_decide_the_types(parse):
    lines = [ROUTES, VANS, "{", '{"table":"stops","data":7}']
    valid, invalid = parse(lines, "name STRING", select="data.*", where="table = 'vans'")
    assert valid == (1, "Van Alpha") and "is not a line of JSON" in invalid
    assert [row["line"] for row in parse.rows] == [1, 2] and not parse.request.warnings


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "select", "expected"),
    [
        ([VANS, ROUTES], "data.id AS id, data.name AS name", [(1, "Van Alpha")]),
        ([ROUTES], "data.*", []),
        (['{"table":"vans","id":1,"name":"a"}', '{"table":"routes","id":"R-7","km":12}'], None, [(1, "a")]),
    ],
)
def test_other_tables_in_other_shapes(parse, lines, select, expected):
    assert parse(lines, "name STRING", select=select, where="table = 'vans'") == expected
    assert not parse.request.warnings


@pytest.mark.long
@pytest.mark.parametrize("decode", [None, pytest.param("json", marks=pytest.mark.long)])
def test_partial_update_in_an_object(parse, decode):
    lines = [
        '{"type":"update","data":{"id":1,"seats":5}}',
        '{"type":"update","data":{"id":2,"name":null}}',
        '{"type":"delete","data":{"id":3}}',
    ]
    options = {"select": "data.*", "delete_when": "type = 'delete'", "partial": True, "decode": decode}
    assert parse(lines, "name STRING, seats INT", **options) == [
        (1, None, 5, "name"),
        (2, None, None, "seats"),
        (3, "deleted", "name", "seats"),
    ]


@pytest.mark.long
def test_partial_update_with_dotted_names(parse):
    lines = [
        '{"id":1,"address":{"zip":"53113"}}',
        '{"id":2,"address":{"city":"Kiel","geo":{"lat":54}}}',
        '{"id":3,"address":null}',
        '{"id":4}',
        '{"id":5,"address":{"geo":{"lat":1,"lon":2}}}',
    ]
    select = "id, address.city AS city, upper(address.zip) AS zip, address.geo.lat + address.geo.lon AS sum"
    first, second, *rest = parse(lines, "city STRING, zip STRING, sum INT", select=select, partial=True)
    assert first == (1, None, "53113", None, "city", "sum")
    assert "has no value for address.geo.lon" in second
    assert rest == [
        (3, None, None, None),
        (4, None, None, None, "city", "sum", "zip"),
        (5, None, None, 3, "city", "zip"),
    ]


@pytest.mark.long
def test_partial_updates_keep_the_absent_nested_fields(lake):
    topic = lake.create_topic("people", key="id INT", value="city STRING, zip STRING")
    topic.append([{"id": number, "city": "Bonn", "zip": "53111"} for number in (1, 2, 3)])
    options = {"partial": True, "select": "id, address.city AS city, address.zip AS zip"}
    topic.append([{"id": 1, "address": {"zip": "53113"}}, {"id": 2, "address": {"city": "Kiel"}}], **options)
    topic.append([{"id": 3, "address": {"zip": None}}], **options)
    rows = topic.latest(fresh=True).select("id", "city", "zip").collect()
    assert sorted(rows) == [(1, "Bonn", "53113"), (2, "Kiel", "53111"), (3, "Bonn", None)]
