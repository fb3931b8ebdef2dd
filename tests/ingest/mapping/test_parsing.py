"""The records that mappings and ``unknown.columns`` produce from each kind of input. No table is written."""

import json
from decimal import Decimal

import pytest

from lakelog import InvalidRequest
from lakelog.ingest.inputs.drift import parse_with_drift
from lakelog.ingest.inputs.mapping import apply_mapping, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.model.widening import build_widening_sql, widen_column
from lakelog.storage import frames
from tests.ingest.debezium.captures import SCENARIOS, read_expected

VALUE = "item STRING, price DECIMAL(6,2)"
PRICE = Decimal("9.50")


@pytest.fixture
def parse(spark, tmp_path):
    """Parse a source (a string is CSV) into (key, value, is a delete) tuples, or a problem for an invalid record."""

    def run(source, *, key="id BIGINT", value=VALUE, policy="fail", decode=None, **options):
        if isinstance(source, str):
            (tmp_path / "in.csv").write_text(source)
            source = tmp_path / "in.csv"
        types = Types(frames.parse_type(spark, key, what="key"), frames.parse_type(spark, value, what="value"))
        opened, mapping = open_input(spark, source, FileOptions(decode=decode), types), RowMapping.of(**options)
        with translate_mapping_errors(mapping):
            if mapping:
                opened = apply_mapping(opened, mapping, types, raw=True, ignore_unknown=policy == "ignore")
            run.request, run.types = parse_with_drift(opened, types, policy, raw=True)
            run.rows = run.request.rows.collect()
        return [row.problem or (row.key, row.value, row.tombstone or row.value is None) for row in run.rows]

    return run


def test_csv_is_filtered_renamed_and_typed(parse):
    text = "Order Id,item,price,shop,gone\n1,a,9.50,x,\n2,b,1.25,x,0\n3,,,x,true\n4,,,y,1\n5,e,much,y,\n"
    select = "`Order Id` AS id, upper(item) AS item, price"
    assert parse(text, select=select, where="shop = 'x' AND price > 5", delete_when="gone") == [
        ((1,), ("A", PRICE), False),
        ((3,), None, True),
        "INVALID_RECORD\ttype_mismatch\tprice should be decimal(6,2) but is much",
    ]
    assert [row.line for row in parse.rows] == [2, 4, 6]


@pytest.mark.long
@pytest.mark.parametrize("source", ["id,qty,n\n1,4,a\n", [{"id": 1, "qty": 4, "n": "a"}]], ids=["csv", "json"])
def test_select_reads_earlier_results_unless_the_input_has_the_name(parse, source):
    select = "id, qty AS q, q * 2 AS net, NET + 1 AS gross, gross AS total, upper(n) AS n, n || '!' AS m"
    value = "q INT, net INT, gross INT, total INT, n STRING, m STRING"
    assert parse(source, value=value, select=select) == [((1,), (4, 8, 9, 9, "A", "a!"), False)]
    assert not parse.request.warnings
    ((_, (first, second), _),) = parse(source, value="a STRING, b STRING", select="id, uuid() AS a, upper(a) AS b")
    assert first.upper() == second


@pytest.mark.long
def test_star_keeps_metadata_and_omits_condition_columns(parse, spark):
    frame = spark.sql("SELECT 1 id, 'a' item, 950 price, 'U' op, 0 junk, true _tombstone, 3 _partition")
    mapped = parse(frame, select="* EXCEPT (junk), price / 100 AS price", delete_when="op = 'D'")
    assert (mapped, parse.rows[0].partition) == ([((1,), ("a", PRICE), True)], 3)


def test_record_frames_keep_null_values_as_deletes(parse, spark):
    frame = spark.sql("SELECT *, 2 `partition` FROM VALUES ('k', named_struct('n', 1)), ('l', NULL) t(key, value)")
    mapped = parse(frame, key="STRING", value="INT", select="key, coalesce(n, 0) AS value")
    assert (mapped, parse.rows[0].partition) == ([("k", 1, False), ("l", None, True)], 2)


def test_nested_and_flat_json_are_mapped(parse):
    records = [
        {"key": {"no": 1}, "value": {"about": {"name": "a"}, "cost": "9.50", "junk": [1, "x"]}},
        {"no": 2, "gone": True},
        {"key": {"no": 3}, "value": None},
        {"no": 4, "cost": 1},
    ]
    assert parse(
        records, select="no AS id, about.name AS item, cost AS price", where="cost > 5", delete_when="gone"
    ) == [
        ((1,), ("a", PRICE), False),
        ((2,), None, True),
        ((3,), None, True),
    ]


@pytest.mark.long
def test_absent_json_field_is_null_but_a_typo_is_rejected(parse):
    tombstone = [{"key": {"id": 1}, "value": None}]
    assert parse(tombstone, select="id, about.name AS item, price", delete_when="gone") == [((1,), None, True)]
    assert list(parse.request.warnings) == [
        f"No record in the batch has a value for {name}; the mapping read it as NULL."
        for name in ("gone", "about.name")
    ]
    with pytest.raises(InvalidRequest, match="is_delted.*Input columns:.*is_deleted"):
        parse([{"id": 1, "is_deleted": True}], delete_when="is_delted")


@pytest.mark.long
def test_messages_are_mapped_and_placeholder_deletes_pass_where(parse, spark):
    changes = [("c", 1, "a"), ("c", 2, "b"), ("d", 1, ""), ("d", 9, "")]
    messages = [
        (json.dumps({"no": no}), json.dumps({"op": op, "before" if op == "d" else "after": {"no": no, "name": name}}))
        for op, no, name in changes
    ]
    frame = frames.create_local_frame(spark, "key STRING, value STRING", messages).coalesce(1)
    for source in (frame, frame.select("value")):
        mapped = parse(source, decode="debezium", select="no AS id, name AS item", where="name = 'a' AND no < 9")
        assert [(key.id, deleted or value.item) for key, value, deleted in mapped] == [(1, "a"), (1, True)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "Unknown column colour.*unknown.columns.*add.*unknown.columns=ignore"),
        ({"where": "nope = 1"}, "Invalid where expression.*Input columns: id, item, colour"),
        ({"where": "id ="}, "Invalid where expression.*Syntax error"),
        ({"delete_when": "array(id)"}, "delete_when must be a condition"),
        ({"select": "max(id) AS id"}, "Invalid select expression"),
        ({"select": "id, upper(colour)"}, "needs a unique name"),
        ({"select": "colour AS item"}, "no column id"),
        ({"select": "id", "delete_when": "colour"}, "must be true or false, got red"),
        ({"select": "CAST(colour AS INT) AS id"}, "failed on a row.*red"),
        ({"select": "id, colour AS `item `, colour AS ` item`"}, "both match item"),
    ],
)
def test_invalid_mapping_is_rejected(parse, spark, options, message):
    frame = spark.sql("SELECT 1 id, 'a' Item, 'red' colour")
    with pytest.raises(InvalidRequest, match=message):
        parse(frame if options else frame.drop("Item"), **options)


@pytest.mark.long
@pytest.mark.parametrize("select", ["* EXCEPT (val)", "id, status"])
def test_placeholder_in_a_dropped_column_is_accepted(parse, tmp_path, select):
    path = tmp_path / "messages.ndjson"
    path.write_text("\n".join(SCENARIOS["toast"]["lines"]))
    (row,) = read_expected("toast")
    mapped = parse(path, value="status STRING, val STRING", decode="debezium", select=select)
    assert (mapped[-1], parse.request.warnings) == (((row["id"],), (row["status"], None), False), {})


@pytest.mark.long
@pytest.mark.parametrize("policy", ["fail", "ignore"])
def test_undecoded_debezium_messages_are_rejected(parse, policy):
    messages = [json.loads(line) for name in ("delete", "reinsert_noschema") for line in SCENARIOS[name]["lines"]]
    assert set(parse([message for message in messages if message["value"]], policy=policy)) == {
        f"INVALID_RECORD\t{side} looks like a Debezium message, with its columns in {field}; set decode to debezium"
        for side, field in (("key", "payload"), ("value", "after"))
    }


@pytest.mark.long
@pytest.mark.parametrize("flag", ["Op", "is_deleted"])
def test_unknown_delete_flag_names_the_mapping_options(parse, spark, flag):
    with pytest.raises(InvalidRequest, match=f"If {flag} marks deletes, use delete_when=, or the dms preset"):
        parse(spark.sql(f"SELECT 1 id, 'D' {flag}"))


@pytest.mark.long
def test_dms_change_file_needs_a_valid_operation(parse):
    missing, invalid = parse("Op,id\n,1\nX,2\n", preset="dms")
    assert "has no Op" in missing and invalid.endswith("Op should be I, U or D but is X")


@pytest.mark.long
def test_dms_operation_may_be_lower_case(parse, spark):
    assert parse(spark.sql("SELECT 'D' op, 1 id"), preset="dms") == [((1,), None, True)]


def test_expressions_read_json_decimals_exactly(parse):
    amount = Decimal("12345678901234567.89")
    mapped = parse([{"id": 1, "amount": amount}], value="total DECIMAL(30,2)", select="id, amount * 2 AS total")
    assert mapped == [((1,), (amount * 2,), False)]


def test_nested_fields_match_by_name(parse, spark):
    line = "named_struct('price', 50, 'tax', 1, 'qty', 2)"
    frame = spark.sql(f"SELECT 1 id, array({line}, NULL) lines, map('k', {line}) named")
    value = "lines ARRAY<STRUCT<qty: BIGINT, price: BIGINT>>, named MAP<STRING, STRUCT<qty: INT, price: INT>>"
    with pytest.raises(InvalidRequest, match=r"Unknown column lines\[\].tax"):
        parse(frame, value=value)
    assert parse(frame, value=value, policy="ignore") == [((1,), ([(2, 50), None], {"k": (2, 50)}), False)]
    old_rows, old = parse.request.rows, parse.types.value
    assert parse(frame, value=value, policy="add") == [((1,), ([(2, 50, 1), None], {"k": (2, 50, 1)}), False)]
    new, widened = parse.types.value, ([(2, 50, None), None], {"k": (2, 50, None)})
    assert old_rows.select(widen_column(old_rows.value, old, new)).first()[0] == widened
    assert old_rows.selectExpr(build_widening_sql("value", old, new)).first()[0] == widened


@pytest.mark.long
def test_ignore_never_drops_key_fields(parse):
    records = [{"key": {"id": 1}, "value": {"item": "a", "x": 1}}, {"key": {"id": 1, "shop": 2}, "value": {}}]
    valid, invalid = parse(records, policy="ignore")
    assert valid == ((1,), ("a", None), False) and "key has an unknown field shop" in invalid
    with pytest.raises(InvalidRequest, match="Unknown column key.shop"):
        parse(records, policy="ignore", where="id > 0")


@pytest.mark.long
def test_add_infers_types_and_waits_for_a_value(parse):
    record = {"key": {"id": 1}, "value": {"n": 1, "rate": 0.5, "zip": "007", "none": None, "list": [], "object": {}}}
    for source in ([record], "id,n,rate,zip,none\n1,1,0.5,007,\n"):
        assert parse(source, value="item STRING", policy="add") == [((1,), (None, 1, 0.5, "007"), False)]
        assert parse.types.value.simpleString() == "struct<item:string,n:bigint,rate:double,zip:string>"
