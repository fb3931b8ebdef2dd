"""Arrow converts the usual values of large CSV and JSON files. Rows and problems must be those of Spark's rules."""

from __future__ import annotations

import csv
import json
import random

import pyarrow
import pytest

from lakelog.ingest.files.canonical_json import CANONICAL, convert_lines, list_layouts
from lakelog.ingest.files.json_shapes import convert_usual_lines, describe_type
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values.canonical import convert_texts
from lakelog.ingest.values.scalars import parse_text
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.storage import frames
from lakelog.storage.statement import override_conf
from tests.ingest.large_files import treat_as_large
from tests.ingest.value_cases import DEFAULT
from tests.tiers import keep_in_default

COLUMNS = {
    **{"b": "tinyint", "i": "bigint", "m": "decimal(12,2)", "w": "decimal(38,18)", "z": "decimal(3,3)"},
    **{"f": "float", "x": "double", "ok": "boolean", "d": "date", "t": "timestamp", "n": "timestamp_ntz"},
}
EDGES = [
    *("0", "-0", "-0.0", "-0e0", "007", "+1", "1.", ".5", "127", "-128", "1e99", "1e-99", "3e38", "16777217", "0x10"),
    *("9223372036854775807", "-9223372036854775808", "9007199254740993", "0.1234", "NaN", "Infinity", "1\n", "\u0661"),
    *(
        "true",
        "True",
        "TRUE",
        "tRUE",
        "f",
        "yes",
        "",
        "1000-01-01",
        "1582-10-10 00:00:00",
        "9999-12-31 23:59:59.999999",
    ),
    *("0000-00-00", "2024-02-29", "2026-01-01 24:00:00", "2026-01-01 23:59:60", "2026-01-01T10:00:00+19:00"),
    *[text for _, text, _ in DEFAULT],
]
# Arrow gives up a whole batch for one of these, which have the usual spelling but no value.
IMPOSSIBLE = {"b": "300", "i": "9223372036854775808", "d": "2026-02-30", "t": "2026-02-29 10:00:00"}
STRINGS = [r'"a"', '"é😀"', r'"\"s\": \\"', r'"\u00e9\n\/\u0000"', r'"\ud83d\ude00"', '""', '"null"']
ODD_JSON = [r'"\ud83d"', r'"\ude00"', '"\t"', '"\udcff"', r'"\x"', "1", "true", "{}", "[]", "[1,]", "NaN", "'a'"]


def write_usual(rng: random.Random, type_name: str) -> str:
    def write_number(whole: int, places: int) -> str:
        fraction = "".join(rng.choices("0123456789", k=rng.randint(0, places)))
        return f"{rng.choice(['', '-'])}{rng.randrange(10 ** rng.randint(0, whole))}.{fraction}".rstrip(".")

    if type_name in ("tinyint", "bigint"):
        return write_number(2 if type_name == "tinyint" else 18, 0)
    if type_name.startswith("decimal"):
        precision, scale = map(int, type_name[8:-1].split(","))
        return write_number(precision - scale, scale)
    if type_name in ("float", "double"):
        return write_number(18, 20) + rng.choice(["", "", "", "", "e-7", "E+12"])
    if type_name == "boolean":
        return rng.choice(["true", "false"])
    day = f"{rng.choice([1200, 1969, 2026, 9998])}-{rng.randint(1, 12):02}-{rng.randint(1, 28):02}"
    if type_name == "date" or rng.random() < 0.1:
        return day
    clock = f"{rng.randrange(24):02}:{rng.randrange(60):02}:59{rng.choice(['', '.5', '.123', '.000001'])}"
    zone = rng.choice(["", "", "Z", "+02", "-0330", "+14:00"]) if type_name == "timestamp" else ""
    return f"{day}{rng.choice(' T')}{clock}{zone}"


def write_json_value(rng: random.Random, shape, oddity: float) -> str:
    if rng.random() < oddity:
        edge = rng.choice(EDGES)
        return rng.choice([json.dumps(edge), edge.strip() or "0", rng.choice(ODD_JSON)])
    if rng.random() < 0.05:
        return "null"
    if isinstance(shape, list):
        return f"[{', '.join(write_json_value(rng, shape[0], oddity) for _ in range(rng.randrange(3)))}]"
    if isinstance(shape, dict):
        names = [name for name in rng.sample(list(shape), len(shape)) if rng.random() > 0.05]
        members = [f'"{name}":{rng.choice(["", " "])}{write_json_value(rng, shape[name], oddity)}' for name in names]
        if members and rng.random() < oddity:
            members.append(rng.choice([members[0], members[0].upper(), '"other": 1', ""]))
        return "{" + ",".join(members) + "}"
    if shape == "string":
        return rng.choice(STRINGS)
    text = write_usual(rng, shape)
    is_quoted = shape.startswith(("date", "time")) or (shape.startswith("decimal") and rng.random() < 0.3)
    return f'"{text}"' if is_quoted else text


def read_both_ways(spark, path, key, value, **mapping) -> tuple[list[str], list[str]]:
    """Return the request's rows as text, from the rules alone and with the shortcuts."""
    types = Types(frames.parse_type(spark, key, what="key"), frames.parse_type(spark, value, what="value"))
    options = FileOptions(mapping=RowMapping.of(**mapping))

    def read() -> list[str]:
        opened = open_input(spark, str(path), options, types)
        if mapping:
            opened = apply_mapping(opened, options.mapping, types, raw=True, ignore_unknown=False)
        rows = opened.request(types, raw=True).rows
        names = [name for name in rows.columns if name not in ("src", "block", "row_order", "line", "warning_file")]
        texts = rows.selectExpr("block", "row_order", f"binary(string(struct({', '.join(names)})))").collect()
        return [bytes(text).decode(errors="replace") for *_, text in sorted(texts)]

    expected = read()
    with (
        pytest.MonkeyPatch.context() as patch,
        override_conf(spark, {"spark.sql.execution.arrow.maxRecordsPerBatch": "8"}),
    ):
        treat_as_large(patch)
        return expected, read()


@pytest.mark.parametrize("type_name", COLUMNS.values())
def test_usual_texts_are_converted(type_name):
    rng = random.Random(type_name)
    texts = [write_usual(rng, type_name) for _ in range(2000)]
    values = convert_texts(pyarrow.array([*texts, " 1", None]), type_name)
    if type_name.startswith(("date", "time")):
        values = values.cast("int32" if type_name == "date" else "int64")
    assert values.to_pylist() == [*[parse_text(text, type_name) for text in texts], None, None]


def test_usual_lines_are_converted():
    lines = [
        b'{"id": 1, "a": "x", "n": 2}',
        b'{"n":null,"id":2,"_timestamp":5}',
        b'{"id": 3, "n": 2.0}',
        b'{"id": 4, "A": "x"}',
        b'{"a": "x"}',
        b'{"id": 5} {"id": 6}',
        b"",
    ]
    layouts = list_layouts({"id": "int"}, {"a": "string", "n": "int"}, mapped=False)
    blank = dict.fromkeys(["timestamp", "tombstone", "partition", "absent"])
    assert convert_lines(pyarrow.array(lines), layouts).to_pylist() == [
        {**blank, "key": {"id": 1}, "value": {"a": "x", "n": 2}},
        {**blank, "key": {"id": 2}, "value": {"a": None, "n": None}, "timestamp": 5, "absent": "a"},
        *[None] * 5,
    ]


@pytest.mark.parametrize("type_name", ["date", "timestamp", "timestamp_ntz"])
def test_line_with_a_day_that_does_not_exist_is_left_to_the_rules(type_name):
    layouts = list_layouts({"id": "int"}, {"day": type_name}, mapped=False)
    lines = [pyarrow.array([b'{"id": 1, "day": "2026-02-%d"}' % day]) for day in (28, 29)]
    assert [convert_lines(line, layouts).null_count for line in lines] == [0, 1]


@pytest.mark.parametrize("mapping", [{}, {"select": "* EXCEPT (i, b), b AS i, trim(i) AS b"}])
def test_csv_values_agree(spark, tmp_path, mapping):
    rng = random.Random(1)
    usual = [[write_usual(rng, type_name) for type_name in COLUMNS.values()] for _ in range(1500)]
    rows = usual[:200]
    # One unusual value in a row, because only its first problem is reported.
    for position, name in enumerate(COLUMNS):
        for text in [*EDGES, IMPOSSIBLE.get(name, "")]:
            row = list(rng.choice(usual))
            row[position] = text
            rows.append(row)
    with open(tmp_path / "a.csv", "w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([["id", *COLUMNS], *[[index, *row] for index, row in enumerate(rows)]])
    value = ", ".join(f"{name} {type_name}" for name, type_name in COLUMNS.items())
    expected, actual = read_both_ways(spark, tmp_path / "a.csv", "id INT", value, **mapping)
    assert len(expected) == len(rows)
    assert actual == expected


NESTED = {"s": "string", "list": ["date"], "o": {"s": "string", "items": [{"q": "decimal(12,2)"}]}}
NESTED_DDL = "s STRING, list ARRAY<DATE>, o STRUCT<s: STRING, items: ARRAY<STRUCT<q: DECIMAL(12,2)>>>"
COLUMNS_DDL = ", ".join(f"{name} {type_name}" for name, type_name in COLUMNS.items())
KEY = {"id": "bigint"}
UNUSUAL = {
    "$b": "string",
    "é": "tinyint",
    "m": {"$b": "bigint", "k": "bigint"},
    "o": [{"@t": "date", "v": {"x": ["string"]}}],
    ":": "tinyint",
}
UNUSUAL_DDL = "`$b` STRING, `é` TINYINT, m MAP<STRING, BIGINT>, o ARRAY<STRUCT<`@t`: DATE, v: VARIANT>>, `:` TINYINT"
# The shape of a line, the key type, the value type and the mapping.
JSON_CASES = {
    "rows": ({**KEY, **COLUMNS, "s": "string"}, "id BIGINT", f"{COLUMNS_DDL}, s STRING", {}),
    "records": ({"key": KEY, "value": NESTED, "tombstone": "boolean"}, "id BIGINT", NESTED_DDL, {}),
    "unusual rows": ({**KEY, **UNUSUAL}, "id BIGINT", UNUSUAL_DDL, {}),
    "unusual records": ({"key": KEY, "value": UNUSUAL, "tombstone": "boolean"}, "id BIGINT", UNUSUAL_DDL, {}),
    "unusual mapped": ({**KEY, "m": {"k": "bigint"}}, "id BIGINT", "n MAP<STRING, BIGINT>", {"select": "id, m AS n"}),
    "scalars": (
        {"key": "string", "value": "double", "timestamp": "bigint", "partition": "tinyint"},
        "STRING",
        "DOUBLE",
        {},
    ),
    "rows of one value": (
        {**KEY, "value": ["bigint"], "_tombstone": "boolean", "_timestamp": "tinyint"},
        "id BIGINT",
        "ARRAY<BIGINT>",
        {},
    ),
    "mapped": ({**KEY, "s": "string", "d": "date"}, "id BIGINT", "s STRING, e DATE", {"select": "id, s, d AS e"}),
}


@pytest.mark.parametrize("case", keep_in_default(JSON_CASES, "rows"))
def test_json_lines_agree(spark, tmp_path, case):
    shape, key, value, mapping = JSON_CASES[case]
    rng = random.Random(case)
    oddity = 0 if mapping else 0.3 / len(shape)
    lines = [
        "{}",
        *[write_json_value(rng, shape, oddity) + rng.choice([""] * 50 + [" ", "{}", "\n"]) for _ in range(1500)],
    ]
    (tmp_path / "a.jsonl").write_bytes("\n".join(lines).encode(errors="surrogateescape"))
    expected, actual = read_both_ways(spark, tmp_path / "a.jsonl", key, value, **mapping)
    assert len(expected) == len(lines)
    assert actual == expected
    if not mapping:
        layouts = list_layouts(
            *[describe_type(frames.parse_type(spark, ddl, what="value")) for ddl in (key, value)], mapped=False
        )
        batches = pyarrow.table({"text": (tmp_path / "a.jsonl").read_bytes().split(b"\n")}).to_batches(8)
        assert sum(convert_lines(batch["text"], layouts).is_valid().true_count for batch in batches) > 100


@pytest.mark.long
def test_unusual_fields_keep_the_shortcut(spark):
    wide = ", ".join(f"f{index}: INT" for index in range(600))
    value = f"`@é` INT, m MAP<STRING, INT>, deep {'STRUCT<a: ' * 9}INT{'>' * 9}, wide STRUCT<{wide}>, day DATE"
    types = Types(frames.parse_type(spark, "id INT", what="key"), frames.parse_type(spark, value, what="value"))
    row = {"id": 1, "@é": 2, "m": {"k": 3}, "wide": {"f7": 4}, "day": "31.01.2026"}
    texts = [json.dumps(row), json.dumps({**row, "m": {"k": "x"}})]
    lines = frames.create_local_frame(spark, "text STRING", [(text,) for text in texts])
    rows = convert_usual_lines(lines, types, ValueFormats(date_format="dd.MM.yyyy"), mapped=False)
    assert list(
        map(tuple, rows.selectExpr("text", f"to_json({CANONICAL}.value)", f"{CANONICAL}.absent").collect())
    ) == [
        (None, '{"@é":2,"m":{"k":3},"wide":{"f7":4},"day":"2026-01-31"}', "deep"),
        (texts[1], None, None),
    ]
