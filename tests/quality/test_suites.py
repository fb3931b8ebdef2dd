"""Suite parsing and its error messages."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from lakelog.errors import InvalidConfig
from lakelog.quality import rowwise, suites
from lakelog.quality.suite_loader import read_builtin_suite
from lakelog.quality.suites import STAGES, parse_suite
from tests.quality.folders import make_metric_rule, rows, stock

ROOT = Path(__file__).parent.parent.parent
GOOD = rows("key_present", "_key IS NOT NULL")


def make_suite(*expectations: Any, door: str = "append", **kwargs: Any) -> suites.Suite:
    return parse_suite(
        "orders",
        door,
        [("orders/append.json", json.dumps({"name": "s", "expectations": list(expectations), **kwargs}))],
    )


@pytest.mark.parametrize(
    ("expectation", "message"),
    [
        ({**GOOD, "severity": "fatal"}, "severity 'fatal' must be one of critical, warning, info"),
        ({**GOOD, "description": 5}, "the description must be a string, not 5"),
        (
            stock("expect_column_values_to_be_between", column="a", min_value={"$PARAMETER": "low"}),
            "'low' has no value. Set it in suite_parameters",
        ),
        ({**GOOD, "descripton": "x"}, "Did you mean description?"),
        ({**GOOD, "kwargs": {"name": "a", "expresion": "true"}}, "Did you mean expression?"),
        ({**GOOD, "kwargs": {"name": "a"}}, "the argument 'expression' is missing"),
        ({**GOOD, "kwargs": {"name": "", "expression": "true"}}, "name must be a non-empty string"),
        (rows("a", "true", mostly=2), "mostly=2"),
        (make_metric_rule("a", "record", max_value=1), "Did you mean records?"),
        (make_metric_rule("a", "records"), "at least one is required"),
        (
            stock("expect_column_values_to_be_in_set", column="status", valueset=["a"]),
            "There is no argument 'valueset'",
        ),
        (stock("expect_column_values_to_be_in_set", column="status"), "'value_set' is missing"),
        (stock("expect_column_values_to_be_between", column="amount"), "both missing"),
        (
            stock(
                "expect_column_values_to_not_be_null",
                column="a",
                row_condition="b",
                condition_parser="great_expectations",
            ),
            "row_condition 'b' is not supported",
        ),
        ("expect_rows_to_satisfy", 'must have the form {"type"'),
        ({**GOOD, "meta": "why"}, "meta must be an object"),
        ({**GOOD, "meta": ["why"]}, "meta must be an object"),
        (
            {**stock("expect_column_values_to_not_be_null", column="a"), "meta": {"name": 5}},
            "the name must be a string, not 5",
        ),
        (stock("expect_groups_to_be_unique", columns=["a"], name=[1]), "the name must be a string, not [1]"),
        (make_metric_rule("a", "records", min_value=5, max_value=1), "min_value=5 is greater than max_value=1"),
        (
            stock("expect_column_values_to_be_between", column="a", min_value=2, max_value=1.5),
            "min_value=2 is greater than max_value=1.5",
        ),
        (
            stock("expect_column_value_lengths_to_be_between", column="a", min_value=2, max_value=1),
            "min_value=2 is greater than max_value=1",
        ),
        (
            stock("expect_column_values_to_be_between", column="a", min_value=0, strict_min="false"),
            "strict_min must be true or false",
        ),
        (
            stock("expect_column_values_to_be_between", column="a", max_value=0, strict_max=1),
            "strict_max must be true or false",
        ),
        (
            stock("expect_column_pair_values_a_to_be_greater_than_b", column_A="a", column_B="b", or_equal="no"),
            "or_equal must be true or false",
        ),
        (
            stock("expect_column_pair_values_to_be_equal", column_A="a", column_B="b", ignore_row_if=["neither"]),
            "ignore_row_if must be a string",
        ),
        (stock("expect_column_values_to_match_regex", column="a", regex=5), "regex must be a string"),
        (stock("expect_column_values_to_not_match_regex", column="a", regex=None), "regex must be a string"),
        (
            stock("expect_column_values_to_match_regex_list", column="a", regex_list="abc"),
            "regex_list must be a non-empty list of strings",
        ),
        (
            stock("expect_column_values_to_match_regex_list", column="a", regex_list=5),
            "regex_list must be a non-empty list of strings",
        ),
        (
            stock("expect_column_values_to_not_match_regex_list", column="a", regex_list=[]),
            "regex_list must be a non-empty list of strings",
        ),
        (
            stock("expect_column_values_to_match_regex_list", column="a", regex_list=["b"], match_on="every"),
            "match_on must be any or all",
        ),
        (
            stock("expect_column_values_to_match_like_pattern", column="a", like_pattern=5),
            "like_pattern must be a string",
        ),
        (stock("expect_column_values_to_not_be_null", column=None), "column must be a string"),
        (stock("expect_column_value_lengths_to_equal", column="a", value="3"), "value must be a number"),
    ],
)
def test_invalid_expectation_is_rejected(expectation: Any, message: str) -> None:
    with pytest.raises(InvalidConfig) as error:
        make_suite(GOOD, expectation)
    assert message in str(error.value)
    assert "orders/append.json, expectation 2" in str(error.value)


def test_invalid_document_is_rejected() -> None:
    rule_json = '{"type": "expect_rows_to_satisfy", "kwargs": {"name": "a", "expression": "true"}, "description": "a"'
    bound = (
        '{"type": "expect_figure_to_be_between", "kwargs": {"name": "a", "figure": "records",'
        ' "max_value": %s}, "description": "a"}'
    )
    for text, message in (
        ("{", "is not JSON"),
        ("[]", "a suite must have the form"),
        ('{"name": "s", "expectations": [], "data": 1}', "unknown field 'data'"),
        (
            f'{{"name": "s", "expectations": [{rule_json}}}], "expectations": []}}',
            "duplicate key 'expectations'",
        ),
        (
            f'{{"name": "s", "expectations": [{rule_json}, "severity": "critical", "severity": "info"}}]}}',
            "duplicate key 'severity'",
        ),
        *(
            (f'{{"name": "s", "expectations": [{bound % value}]}}', f"is not JSON: {value} is not a finite number")
            for value in ("NaN", "-Infinity", "1e999")
        ),
        ("[" * 100_000, "is nested too deeply"),
    ):
        with pytest.raises(InvalidConfig, match=message):
            parse_suite("orders", "append", [("orders/append.json", text)])
    with pytest.raises(InvalidConfig, match="two rules called key_present"):
        make_suite(GOOD, GOOD)
    most = {
        **stock("expect_column_values_to_be_in_set", column="amount", value_set=[1], mostly=0.9),
        "meta": {"name": "amount"},
    }
    with pytest.raises(InvalidConfig, match=r"two rules called amount \(not about\)"):
        make_suite(most, rows("amount (not about)", "amount > 0"))
    with pytest.raises(InvalidConfig, match="61 row rules"):
        make_suite(*[rows(f"rule_{number}", "true") for number in range(61)])


def test_checks_are_classified() -> None:
    suite = make_suite(
        GOOD,
        rows("warned", "true", "warning"),
        rows("most", "true", mostly=0.9),
        make_metric_rule("some", "records", min_value=1),
        stock("expect_column_values_to_not_be_null", column="status"),
        stock("expect_table_row_count_to_be_between", min_value=1),
    )
    assert [(check.name, check.splits, check.is_builtin) for check in suite.checks] == [
        ("key_present", True, True),
        ("warned", False, True),
        ("most", False, True),
        ("some", False, True),
        ("column_values_to_not_be_null(status)", True, True),
        ("table_row_count_to_be_between", False, False),
    ]
    rules = suite.rules(quarantine=True)
    assert (len(rules.rules), rules.exclusion_mask) == (4, 0b1001)


@pytest.mark.parametrize(
    ("kind", "kwargs", "condition"),
    [
        ("expect_column_values_to_not_be_null", {"column": "a`b"}, "`a``b` IS NOT NULL"),
        (
            "expect_column_values_to_be_in_set",
            {"column": "a", "value_set": ["x'", 1, True]},
            "`a` IS NULL OR (`a` IN ('x\\'', 1, TRUE))",
        ),
        (
            "expect_column_values_to_be_between",
            {"column": "a", "min_value": 1, "strict_min": True},
            "`a` IS NULL OR (`a` > 1)",
        ),
        ("expect_column_value_lengths_to_equal", {"column": "a", "value": 40}, "`a` IS NULL OR (length(`a`) = 40)"),
        (
            "expect_column_values_to_match_regex",
            {"column": "a", "regex": "^x", "row_condition": "b > 1", "condition_parser": "spark"},
            "NOT coalesce(b > 1, FALSE) OR (`a` IS NULL OR (`a` RLIKE '^x'))",
        ),
    ],
)
def test_row_expectations_translate_to_sql(kind: str, kwargs: dict[str, Any], condition: str) -> None:
    assert rowwise.build_condition(kind, kwargs) == condition


def test_builtin_suites_are_valid() -> None:
    for door in STAGES:
        where, text = read_builtin_suite(door)
        assert parse_suite("orders", door, [(where, text)]).checks
        assert json.loads(
            (ROOT / "expectations" / "default" / f"{door}.json").read_text(encoding="utf-8")
        ) == json.loads(text)


def test_great_expectations_is_imported_lazily() -> None:
    text = (
        "import sys, lakelog.api.topic, lakelog.quality.engine as engine\n"
        "from lakelog.quality import suites\n"
        "engine.validate_checks([])\n"
        "assert engine.run([], None, parameters={}) == []\n"
        "assert not [name for name in sys.modules if name.startswith('great_expectations')]\n"
    )
    subprocess.run([sys.executable, "-c", text], cwd=ROOT, check=True)


IMPORTED = """
import sys
from pathlib import Path
from lakelog import Lake, local_session
from tests.quality.folders import rows, stock, write

def loaded():
    return sorted({name.split(".")[0] for name in sys.modules if name.startswith("great_expectations")})

folder = Path(sys.argv[1])
spark = local_session("imports", master="local[1]", memory="1g", config={"spark.sql.shuffle.partitions": "1"})
lake = Lake(spark, str(folder / "lake"))
free = lake.create_topic("free", key="STRING", value="INT")
suites = write(folder / "suites", "gated", append=[rows("positive", "value > 0")], merge=[rows("any", "true")])
config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
gated = lake.create_topic("gated", key="STRING", value="INT", settings=config)
for topic in (free, gated):
    topic.append([{"key": "a", "value": 1}])
    topic.merge()
print("ROWS", gated.append([{"key": "b", "value": 2}, {"key": "c", "value": -1}]).quarantined, loaded())
write(folder / "suites", "gated", append=[stock("expect_column_max_to_be_between", column="value", max_value=9)])
print("SETS", gated.append([{"key": "c", "value": 1}]).records, loaded())
spark.stop()
"""


@pytest.mark.integration
@pytest.mark.long
def test_row_rules_do_not_import_great_expectations(tmp_path: Path) -> None:
    process = subprocess.run(
        [sys.executable, "-c", IMPORTED, str(tmp_path)], cwd=ROOT, capture_output=True, text=True, check=False
    )
    lines = [line for line in process.stdout.splitlines() if line.startswith(("ROWS", "SETS"))]
    assert lines == ["ROWS 1 []", "SETS 1 ['great_expectations']"], process.stdout + process.stderr
