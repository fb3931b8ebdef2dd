"""Each row rule fails the rows that the model does, and only a critical rule for every row excludes them."""

import itertools
import json
import operator
import re
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from lakelog.model.row_rules import evaluate_rules, parse_violation_counts
from lakelog.quality.deletes import exempt_deletes
from lakelog.quality.suites import parse_suite
from tests.conftest import NOON
from tests.properties.rules.frames import assert_same_by_key, collect, describe_topic, to_frame
from tests.quality.folders import rows, stock

VALUE = "text STRING, qty INT, stock INT"
TEXTS = [None, "", "ab", "abc", "Abc", "b1", "[1]", "it's"]
NUMBERS = [None, 0, 1, 2, 3, 4]
VALUES = "expect_column_values_to_"
PAIRS = "expect_column_pair_values_"


class Row(NamedTuple):
    id: int
    text: str | None
    qty: int | None
    stock: int | None
    is_delete: bool


class Case(NamedTuple):
    """An expectation, the rows that it is about, and those of them that satisfy it."""

    expectation: dict[str, Any]
    holds: Callable[[Row], Any]
    applies: Callable[[Row], Any] = lambda row: True
    is_about_values: bool = True

    @property
    def excludes(self):
        return self.expectation["severity"] == "critical" and "mostly" not in self.expectation["kwargs"]


def on_column(kind, column, holds, *, where=lambda row: True, **arguments):
    """Build the case of an expectation that NULL passes."""
    read = operator.attrgetter(column)
    expectation = stock(kind, column=column, **arguments)
    return Case(expectation, lambda row: holds(read(row)), lambda row: read(row) is not None and where(row))


def on_pair(kind, holds, *, skips=all, **arguments):
    expectation = stock(f"{PAIRS}{kind}", column_A="qty", column_B="stock", **arguments)
    return Case(expectation, lambda row: holds(row.qty, row.stock), lambda row: not skips(n is None for n in row[2:4]))


def on_rows_where(condition, parser, where):
    arguments = {"value_set": ["ab"], "row_condition": condition, "condition_parser": parser}
    return on_column(f"{VALUES}be_in_set", "text", lambda text: text == "ab", where=where, **arguments)


def compare(name, sign, parameter):
    return {"type": "comparison", "column": {"name": name}, "operator": sign, "parameter": parameter}


ROWS = [Row(number, *row) for number, row in enumerate(itertools.product(TEXTS, NUMBERS, NUMBERS, (False, True)))]
BETWEEN = {"min_value": 1, "max_value": 3}
NO_STOCK = {"type": "nullity", "column": {"name": "stock"}, "is_null": True}
CASES = [
    Case(stock(f"{VALUES}not_be_null", column="text"), lambda row: row.text is not None),
    Case(stock(f"{VALUES}be_null", "warning", column="stock"), lambda row: row.stock is None),
    on_column(f"{VALUES}be_in_set", "qty", lambda qty: qty in (1, 2), value_set=[1, None, 2]),
    on_column(f"{VALUES}not_be_in_set", "text", lambda text: text != "it's", value_set=["it's", None]),
    on_column(f"{VALUES}be_between", "qty", lambda qty: 1 <= qty <= 3, **BETWEEN),
    on_column(f"{VALUES}be_between", "qty", lambda qty: 1 < qty <= 3, **BETWEEN, strict_min=True),
    on_column(f"{VALUES}be_between", "qty", lambda qty: 1 <= qty < 3, **BETWEEN, strict_max=True),
    on_column(f"{VALUES}be_between", "qty", lambda qty: qty <= 0, max_value=0, mostly=0.5),
    on_column(f"{VALUES}be_between", "qty", lambda qty: qty >= 0, min_value=0),
    on_column(f"{VALUES}match_regex", "text", lambda text: "b" in text, regex="b"),
    on_column(f"{VALUES}not_match_regex", "text", lambda text: "1" not in text, regex=r"\d"),
    on_column(f"{VALUES}match_regex_list", "text", lambda text: re.search("^a|1", text), regex_list=["^a", "1"]),
    on_column(f"{VALUES}match_regex_list", "text", lambda text: text == "abc", regex_list=["a", "c"], match_on="all"),
    on_column(f"{VALUES}not_match_regex_list", "text", lambda text: not re.search("a|1", text), regex_list=["a", "1"]),
    on_column(f"{VALUES}match_like_pattern", "text", lambda text: text.endswith("bc"), like_pattern="_bc"),
    on_column(f"{VALUES}not_match_like_pattern", "text", lambda text: text[:1] != "a", like_pattern="a%"),
    on_column(f"{VALUES}be_json_parseable", "text", lambda text: text == "[1]"),
    on_column("expect_column_value_lengths_to_equal", "text", lambda text: len(text) == 2, value=2),
    on_column("expect_column_value_lengths_to_be_between", "text", lambda text: 1 <= len(text) <= 3, **BETWEEN),
    on_pair("to_be_equal", operator.eq),
    on_pair("to_be_equal", operator.eq, skips=any, ignore_row_if="either_value_is_missing", mostly=0.5),
    on_pair("a_to_be_greater_than_b", lambda a, b: None in (a, b) or a > b),
    on_pair("a_to_be_greater_than_b", lambda a, b: None in (a, b) or a >= b, or_equal=True),
    on_rows_where("qty > 2", "spark", lambda row: row.qty in (3, 4)),
    on_rows_where('col("qty") <= 2', "great_expectations", lambda row: row.qty in (0, 1, 2)),
    on_rows_where("qty != 2 & stock < 1", "pandas", lambda row: row.qty != 2 and row.stock == 0),
    on_rows_where("~(1 < qty <= 3) | stock.isna()", "pandas", lambda row: row.qty not in (2, 3) or row.stock is None),
    on_rows_where(compare("qty", "NOT_IN", [0, 1]), None, lambda row: row.qty in (2, 3, 4)),
    on_rows_where(
        {"type": "or", "conditions": [compare("qty", ">=", 4), NO_STOCK]},
        None,
        lambda row: row.qty == 4 or row.stock is None,
    ),
    # Unlike in Great Expectations' own rules, NULL fails.
    Case(rows("in_stock", "qty <= stock"), lambda row: None not in (row.qty, row.stock) and row.qty <= row.stock),
    Case(rows("odd_key", "id % 7 > 0"), lambda row: row.id % 7, is_about_values=False),
    Case(
        rows("full_delete", "NOT _tombstone OR qty = 1"), lambda row: not row[4] or row.qty == 1, is_about_values=False
    ),
]
# One rule among many would exclude few rows that the others do not.
FEW = [CASES[1], CASES[4], CASES[7], CASES[-2]]


def build_suite(log, cases, are_deletes_exempt):
    named = [case.expectation | {"meta": {"name": f"rule_{index}"}} for index, case in enumerate(cases)]
    suite = parse_suite("t", "append", [("t", json.dumps({"name": "t", "expectations": named}))])
    return exempt_deletes(suite, log.types) if are_deletes_exempt else suite


@pytest.mark.parametrize("are_deletes_exempt", [False, True], ids=["check", "exempt"])
@pytest.mark.parametrize("cases", [CASES, FEW], ids=["all", "few"])
def test_row_rules_fail_exclude_and_count_the_rows_of_the_model(spark, cases, are_deletes_exempt):
    log = describe_topic(spark, "id INT", VALUE)
    suite = build_suite(log, cases, are_deletes_exempt)
    rules = suite.rules(quarantine=True)
    by_name = dict(zip((check.name for check in suite.checks), cases, strict=True))

    def is_about(case, row):
        return case.applies(row) and not (are_deletes_exempt and row.is_delete and case.is_about_values)

    broken = {
        row.id: [name for name, case in by_name.items() if is_about(case, row) and not case.holds(row)] for row in ROWS
    }
    excluding = {key: [name for name in names if by_name[name].excludes] for key, names in broken.items()}

    ddl = f"partition INT, key STRUCT<id: INT>, value STRUCT<{VALUE}>, tombstone BOOLEAN"
    records = to_frame(spark, ddl, [(0, (row.id,), row[1:4], row.is_delete) for row in ROWS])
    evaluated = evaluate_rules(records, log.types, rules, NOON)
    found = collect(evaluated.select("key.id", rules.names(), rules.names(splitting=True), rules.is_excluded()))
    expected = {key: (broken[key], excluding[key], bool(excluding[key])) for key in broken}
    assert_same_by_key({row[0]: row[1:] for row in found}, expected, dict(enumerate(ROWS)))

    counts = parse_violation_counts(rules, evaluated.agg(*rules.counts()).first().asDict())
    for check, case in zip(suite.checks, cases, strict=True):
        assert counts[check.name] == sum(check.name in names for names in broken.values()), check
        if check.mostly < 1:
            assert counts[check.skipped_counter] == sum(not is_about(case, row) for row in ROWS), check
