"""Inference in Python reads text under a stated format exactly as the loader does in Spark."""

import itertools

import pytest
from pyarrow import compute

from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import numbers, stated, times
from lakelog.model.spark_functions import F

DATES = (
    *("6/2/2026", "05/21/2026", "21/5/2026", "2/29/2026", "2/29/2024", "0/1/2026", "5/21/26", " 1/1/2026", "1/1/1500"),
    *("21-MAY-26", "1-Sept-26", "March 3, 2026", "Mar 3, 2026", "2026-05-21", "21.05.2026", "20260521", "2026366"),
)
CLOCKS = (
    *("", " ", " 0:00", " 9:05", " 24:00", " 9:5", " 23:59:60", " 09:05:01.5", " 9:05:01.1234567", " 9:05:01.1234560"),
    *(" 12:05 AM", " 12:05 pm", " 13:05 PM", " 0:05 AM", " 1:05pm", "T9:05Z", "T9:05+02:00", "T9:05-0230", " 9:05 UTC"),
    *(" 9:05 GMT", " 9:05 GMT+2", " 9:05 GMT-11", " 9:05 GMT+5:30", " 9:05 GMT+02:00", " 9:05 Europe/Oslo"),
)


@pytest.mark.parametrize(
    "options",
    [
        {"date_format": ["M/d/yyyy", "d-MMM-yy"]},
        {"timestamp_format": ["M/d/yyyy h:mm a", "M/d/yyyy'T'H:mmXXX", "MMMM d, yyyy h:mma", "M/d/yyyy H:mm O"]},
        {"date_format": ["M/d/yyyy", "d/M/yyyy", "MM/dd/yy", "M/d/yy"]},
        {"date_format": ["yyyyMMdd", "yyyyDDD", "yyyy-dd-MM"]},
        {"timestamp_format": ["d.M.yyyy'T'H:mmXX", "d.M.yyyy H:mm VV", "d.M.yyyy[ H:mm:ss.SSSSSSSSS"]},
    ],
)
def test_times(spark, options):
    formats = ValueFormats(**options)
    texts = list(map("".join, itertools.product(DATES, CLOCKS)))
    text = F.col("text")
    day = F.unix_date(times.parse_time(text, "date", formats))
    instant = F.unix_micros(times.parse_time(text, "timestamp", formats))
    rows = spark.range(1).select(F.explode(F.lit(texts)).alias("text")).select(text, day, instant).collect()
    parse_day = stated.build_time_parser("date", formats)
    parse_instant = stated.build_time_parser("timestamp", formats)
    assert any(row[2] for row in rows)
    assert {(text, parse_day(text), parse_instant(text)) for text in texts} == set(map(tuple, rows))


@pytest.mark.parametrize(
    ("type_name", "pattern"),
    [("date", "M/d/yyyy"), ("date", "d-MMM-yy"), ("timestamp", "dd.MM.yyyy"), ("timestamp", "M/d/yyyy h:mm a")],
)
def test_the_shortcut_for_columns_matches_only_valid_times(type_name, pattern):
    formats = ValueFormats(date_format=pattern)
    texts = list(map("".join, itertools.product(DATES, CLOCKS)))
    matches = compute.match_substring_regex(texts, stated.build_valid_pattern(type_name, formats)).to_pylist()
    assert any(matches)
    assert None not in map(stated.build_time_parser(type_name, formats), itertools.compress(texts, matches))


def test_numbers(spark):
    digits = ("5", "1,200", "1.219,90", "1,219.90", "1\u202f219,9", "12,34,567", "4,5,6", "1e3", "NaN", "")
    forms = ("{}", " -{} ", "({})", "{}-", "\u2212{}", "(-{})", "${}", "-$ {}", "(${})", "{}\xa0€", "{}- €", "${}$")
    texts = [form.format(number) for form in forms for number in digits]
    cases = [
        ValueFormats(accounting_signs=True),
        ValueFormats(thousands_separator=",", accounting_signs=True, currency_symbol="$"),
        ValueFormats(decimal_comma=True, thousands_separator=" ", accounting_signs=True, currency_symbol="€"),
        ValueFormats(decimal_comma=True, thousands_separator="."),
    ]
    frame = spark.range(1).select(F.explode(F.lit(texts)).alias("text"))
    rows = frame.select("text", *[numbers.normalize_number(F.col("text"), formats) for formats in cases]).collect()
    normalizers = list(map(stated.build_number_normalizer, cases))
    assert {(text, *[normalize(text) for normalize in normalizers]) for text in texts} == set(map(tuple, rows))
