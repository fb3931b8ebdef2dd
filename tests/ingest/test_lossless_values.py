"""A value loads if it has one lossless reading. Otherwise the error quotes it and names the option that decides."""

import csv
import datetime
import json
import random
from decimal import Decimal

import pyarrow
import pytest
from pyspark.sql import functions as F

from lakelog.ingest.values.texts import NO_FORMATS, parse_text
from lakelog.storage.statement import override_conf
from tests.ingest.value_cases import DAY, DEFAULT, TEN, Rejected

TYPES = {"i": "bigint", "m": "decimal(12,2)", "x": "double", "d": "date", "t": "timestamp", "n": "timestamp_ntz"}


EUROPEAN = [
    ("m", "1.250,50", "1250.50"),
    ("m", "1250,5", "1250.50"),
    ("m", "12.50", Rejected("separators that you specified")),
    ("m", "1,239", Rejected("more decimal places")),
    ("i", "1.000", "1000"),
    ("i", "1,000", "1"),
    ("x", "-1,5e3", "-1500.0"),
    ("d", "02/04/2026", "2026-04-02"),
    ("d", DAY, DAY),
    ("d", "14.03.2026", Rejected("does not match the format d/M/yyyy")),
    ("d", "14/03/2026 10:00", Rejected()),
    ("d", "14/03/2026 00:00:00", DAY),
    ("t", "14/03/2026 10:00", TEN),
    ("n", "14/03/2026 10:00:00.5", f"{TEN}.5"),
]
AMERICAN = [
    ("m", "1,250.50", "1250.50"),
    ("i", "1.000", "1"),
    ("i", "12,5", Rejected()),
    ("t", "3/14/2026 3:00 PM +05:00", TEN),
    ("n", "3/14/2026 3:00 PM +05:00", Rejected()),
    ("d", "-86400000", "1969-12-31"),
    ("d", "5", Rejected()),
]
ACCOUNTING = [
    *[("m", text, "-1250.50") for text in ("(1,250.50)", "1250.5-", "\u22121250.5", "($1,250.50)", "$-1250.5")],
    *[("i", text, "5") for text in ("5", "$5", "$ 5", "5\xa0$")],
    *[("i", text, Rejected()) for text in ("(-5)", "-5-", "(5-)", "(5", "1$5", "$5$", "$", "€5")],
]
EPOCH = [("t", "1773482400", TEN), ("n", "1773482400.000001", f"{TEN}.000001"), ("t", "1773482400000", Rejected())]


def find_mismatches(parse_rows, path, cases, **options):
    """Return the cases that a file does not parse as expected."""
    names = list(dict.fromkeys(name for name, _, _ in cases))
    rows = parse_rows(str(path), "id INT", ", ".join(f"{name} {TYPES[name]}" for name in names), **options)
    columns = [
        "string(convert_timezone('UTC', value.t)) AS t" if name == "t" else f"string(value.{name}) AS {name}"
        for name in names
    ]
    mismatches = []
    for (name, text, expected), row in zip(cases, rows.selectExpr("problem", *columns).collect(), strict=True):
        actual = row.problem or row[name]
        if isinstance(expected, Rejected):
            is_quoted = f"{name} should be {TYPES[name]} but is {text}" in str(actual).replace('"', "")
            is_right = expected in str(actual) and (is_quoted or "JSON number" in expected)
        else:
            is_right = actual == expected
        mismatches += [] if is_right else [(path.suffix, name, text, actual)]
    return mismatches


@pytest.mark.parametrize(
    ("cases", "options"),
    [
        pytest.param(DEFAULT, {}, id="default"),
        pytest.param(
            EUROPEAN,
            {"decimal_comma": True, "thousands_separator": ".", "date_format": "d/M/yyyy"},
            id="european",
        ),
        pytest.param(
            AMERICAN,
            {"thousands_separator": ",", "date_format": "epoch_millis", "timestamp_format": "M/d/yyyy h:mm a XXX"},
            id="american",
        ),
        pytest.param(
            ACCOUNTING,
            {"thousands_separator": ",", "accounting_signs": True, "currency_symbol": "$"},
            id="accounting",
        ),
        pytest.param(EPOCH, {"timestamp_format": "epoch_seconds"}, id="epoch"),
    ],
)
def test_text_is_read_alike_in_csv_and_json(spark, parse_rows, tmp_path, cases, options):
    records = [{"id": 1, name: text} for name, text, _ in cases]
    paths = tmp_path / "in.csv", tmp_path / "in.jsonl"
    with paths[0].open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, ["id", *dict.fromkeys(name for name, _, _ in cases)])
        writer.writeheader()
        writer.writerows(records)
    paths[1].write_text("\n".join(map(json.dumps, records)))
    with override_conf(spark, {"spark.sql.session.timeZone": "America/New_York"}):
        mismatches = [case for path in paths for case in find_mismatches(parse_rows, path, cases, **options)]
    assert not mismatches, "\n".join(map(str, mismatches))


@pytest.mark.parametrize("options", [{}, {"decimal_comma": True}])
def test_json_numbers(parse_rows, tmp_path, options):
    cases = [
        ("i", "3.0", "3"),
        ("i", "1.000", "1"),
        ("i", "1.2E7", "12000000"),
        ("i", "true", Rejected()),
        ("i", "9.007199254740993e15", Rejected("more digits than a JSON number preserves")),
        ("m", "1.2505E+03", "1250.50"),
        ("m", "1.250500000000000000e+03", "1250.50"),
        *[("m", text, Rejected("JSON number")) for text in ("1.00000000000000000001e3", "1e-400", f"1.{1:040}")],
        ("d", "1773446400000", DAY),
        ("d", "1773482400000", Rejected()),
        ("t", "1773482400000", TEN),
        ("n", "1773482400001", f"{TEN}.001"),
        *[("t", text, Rejected("epoch_millis")) for text in ("1773482400", "1773482400000000000", str(-(2**63)))],
    ]
    path = tmp_path / "in.jsonl"
    path.write_text("\n".join(f'{{"key": {{"id": "1"}}, "value": {{"{name}": {text}}}}}' for name, text, _ in cases))
    mismatches = find_mismatches(parse_rows, path, cases, **options)
    assert not mismatches, "\n".join(map(str, mismatches))


def test_text_for_missing_values_names_the_option(read_texts, write_file):
    types = "id INT", "n INT, d DATE, b BOOLEAN"
    path = write_file("in.csv", "id,n,d,b", "1,NA,2026-03-14,true", "2,1,NA,true", "3,1,2026-03-14,NA")
    assert [text.partition(" but is ")[2] for text in read_texts(path, *types)] == [
        "NA: if a CSV file writes missing values like this, pass that text as null="
    ] * 3
    assert read_texts(path, *types, null="NA") == [
        f"{{1}} {{null, {DAY}, true}}",
        "{2} {1, null, true}",
        f"{{3}} {{1, {DAY}, null}}",
    ]
    assert read_texts([{"id": 1, "n": "NA"}], *types) == ['value.n should be int but is "NA"']


def test_typed_columns_are_converted_by_value(read_texts):
    good = {"id": "1", "i": 3.0, "m": 19.9, "x": 7, "d": datetime.datetime(2026, 3, 14)}
    changes = [{}, {"i": 3.5}, {"i": 2.0**53}, {"m": 0.1 + 0.2}, {"x": 2**53 + 1}, {"d": good["d"].replace(hour=10)}]
    table = pyarrow.Table.from_pylist([good | change for change in changes])
    assert read_texts(table, "id INT", "i BIGINT, m DECIMAL(12,2), x DOUBLE, d DATE") == [
        "{1} {3, 19.90, 7.0, 2026-03-14}",
        "i should be bigint but is 3.5",
        "i should be bigint but is 9.007199254740992E15",
        "m should be decimal(12,2) but is 0.30000000000000004: it has more decimal places than that",
        "x should be double but is 9007199254740993",
        f"d should be date but is {TEN}: it has a time of day",
    ]


@pytest.mark.parametrize("ansi", ["true", "false"])
def test_random_numbers_load_exactly_if_they_fit(spark, ansi):
    chance = random.Random(1)

    def digits():
        return "".join(chance.choices("0000159", k=chance.randint(1, 9)))

    texts = [f"{chance.choice(['', '-', '+'])}{digits()}.{digits()}e{chance.randint(-9, 9)}" for _ in range(3000)]
    frame = spark.createDataFrame(pyarrow.table({"text": texts}))
    with override_conf(spark, {"spark.sql.ansi.enabled": ansi}):
        parsed = [parse_text(F.col("text"), name, NO_FORMATS) for name in ("int", "decimal(16,8)")]
        rows = frame.select("text", *parsed).collect()
    for text, integer, decimal in rows:
        number = Decimal(text)
        assert integer == (number if number % 1 == 0 and abs(number) < 2**31 else None), text
        assert decimal == (number if number * 10**8 % 1 == 0 and abs(number) < 10**8 else None), text
