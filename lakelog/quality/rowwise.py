"""Translate Great Expectations' row-level expectations to SQL, so that they can quarantine individual records.

The semantics match Great Expectations: NULL passes unless the expectation tests for NULL, a pair that cannot be
compared passes, and ``mostly`` is a fraction of the applicable rows (see `build_applicability`). This module does not
import Great Expectations. The tests compare each condition with its results.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.quality.row_conditions import format_literal, translate_row_condition

Arguments = Mapping[str, Any]
COLUMN = "expect_column_values_to_"
PAIR = "expect_column_pair_values_"
NULL_EXPECTATIONS = (f"{COLUMN}not_be_null", f"{COLUMN}be_null")
RANGE_ARGUMENTS = {"min_value", "max_value", "strict_min", "strict_max"}
# Arguments that every expectation accepts. Some affect only reporting.
COMMON_ARGUMENTS = {
    "column",
    "mostly",
    "row_condition",
    "condition_parser",
    "result_format",
    "catch_exceptions",
    "windows",
    "meta",
}
# For each argument, a description of its valid values and a predicate that tests them.
ARGUMENT_TYPES: dict[str, tuple[str, Callable[[Any], bool]]] = {
    **dict.fromkeys(
        ("column", "column_A", "column_B", "ignore_row_if", "regex", "like_pattern"),
        ("a string", lambda value: isinstance(value, str)),
    ),
    **dict.fromkeys(("strict_min", "strict_max", "or_equal"), ("true or false", lambda value: isinstance(value, bool))),
    "value": ("a number", lambda value: isinstance(value, (int, float)) and not isinstance(value, bool)),
    "value_set": ("a list", lambda value: isinstance(value, list)),
    **dict.fromkeys(
        ("regex_list", "like_pattern_list"),
        (
            "a non-empty list of strings",
            lambda value: isinstance(value, list) and value != [] and all(isinstance(item, str) for item in value),
        ),
    ),
    "match_on": ("any or all", lambda value: value in ("any", "all")),
}


def _quote_column(arguments: Arguments, name: str = "column") -> str:
    return quote_identifier(str(arguments[name]))


def _build_range(operand: str, arguments: Arguments) -> str:
    minimum = arguments.get("min_value")
    maximum = arguments.get("max_value")
    if minimum is None and maximum is None:
        raise InvalidConfig("min_value and max_value are both missing.")
    require_order(minimum, maximum)
    parts = []
    if minimum is not None:
        parts.append(f"{operand} {'>' if arguments.get('strict_min') else '>='} {format_literal(minimum)}")
    if maximum is not None:
        parts.append(f"{operand} {'<' if arguments.get('strict_max') else '<='} {format_literal(maximum)}")
    return " AND ".join(parts)


def require_order(minimum: Any, maximum: Any) -> None:
    """Raise `InvalidConfig` if both bounds are numbers and the range between them is empty."""
    if all(isinstance(bound, (int, float)) for bound in (minimum, maximum)) and minimum > maximum:
        raise InvalidConfig(f"min_value={minimum} is greater than max_value={maximum}, so no value can match.")


def _build_in_set(arguments: Arguments) -> str:
    """Build the set membership condition. NULL in the set is ignored, because it equals no value."""
    values = ", ".join(format_literal(value) for value in arguments["value_set"] if value is not None)
    return f"{_quote_column(arguments)} IN ({values})" if values else "FALSE"


def _build_match(arguments: Arguments, operator: str, name: str) -> str:
    """Match the column with the pattern, or the list of patterns, in the argument ``name``."""
    patterns = arguments[name] if isinstance(arguments[name], list) else [arguments[name]]
    junction = " AND " if arguments.get("match_on") == "all" else " OR "
    return junction.join(f"{_quote_column(arguments)} {operator} {quote_literal(pattern)}" for pattern in patterns)


def _build_regex(arguments: Arguments) -> str:
    return f"{_quote_column(arguments)} RLIKE {quote_literal(arguments['regex'])}"


_build_regex_list = partial(_build_match, operator="RLIKE", name="regex_list")
_build_like = partial(_build_match, operator="LIKE", name="like_pattern")
_build_like_list = partial(_build_match, operator="LIKE", name="like_pattern_list")


def _build_skip_condition(arguments: Arguments) -> str:
    """Build the condition under which a column-pair expectation skips a row."""
    left = _quote_column(arguments, "column_A")
    right = _quote_column(arguments, "column_B")
    ignored = {
        "both_values_are_missing": f"{left} IS NULL AND {right} IS NULL",
        "either_value_is_missing": f"{left} IS NULL OR {right} IS NULL",
        "neither": "FALSE",
    }
    mode = arguments.get("ignore_row_if", "both_values_are_missing")
    if mode not in ignored:
        raise InvalidConfig(f"ignore_row_if={mode!r} must be one of {', '.join(ignored)}.")
    return ignored[mode]


def _compare_pair(arguments: Arguments, operator: str) -> str:
    left = _quote_column(arguments, "column_A")
    right = _quote_column(arguments, "column_B")
    return f"({_build_skip_condition(arguments)}) OR coalesce({left} {operator} {right}, TRUE)"


# For each expectation type, its specific arguments and the builder of its condition. `build_condition` lets NULL pass.
ROW_WISE: dict[str, tuple[set[str], Callable[[Arguments], str]]] = {
    f"{COLUMN}not_be_null": (set(), lambda kwargs: f"{_quote_column(kwargs)} IS NOT NULL"),
    f"{COLUMN}be_null": (set(), lambda kwargs: f"{_quote_column(kwargs)} IS NULL"),
    f"{COLUMN}be_in_set": ({"value_set"}, _build_in_set),
    f"{COLUMN}not_be_in_set": ({"value_set"}, lambda kwargs: f"NOT {_build_in_set(kwargs)}"),
    f"{COLUMN}be_between": (RANGE_ARGUMENTS, lambda kwargs: _build_range(_quote_column(kwargs), kwargs)),
    f"{COLUMN}match_regex": ({"regex"}, _build_regex),
    f"{COLUMN}not_match_regex": ({"regex"}, lambda kwargs: f"NOT {_build_regex(kwargs)}"),
    f"{COLUMN}match_regex_list": ({"regex_list", "match_on"}, _build_regex_list),
    f"{COLUMN}not_match_regex_list": ({"regex_list"}, lambda kwargs: f"NOT ({_build_regex_list(kwargs)})"),
    f"{COLUMN}match_like_pattern": ({"like_pattern"}, _build_like),
    f"{COLUMN}not_match_like_pattern": ({"like_pattern"}, lambda kwargs: f"NOT ({_build_like(kwargs)})"),
    f"{COLUMN}match_like_pattern_list": ({"like_pattern_list", "match_on"}, _build_like_list),
    f"{COLUMN}not_match_like_pattern_list": ({"like_pattern_list"}, lambda kwargs: f"NOT ({_build_like_list(kwargs)})"),
    f"{COLUMN}be_json_parseable": (set(), lambda kwargs: f"try_parse_json({_quote_column(kwargs)}) IS NOT NULL"),
    "expect_column_value_lengths_to_equal": (
        {"value"},
        lambda kwargs: f"length({_quote_column(kwargs)}) = {format_literal(kwargs['value'])}",
    ),
    "expect_column_value_lengths_to_be_between": (
        RANGE_ARGUMENTS,
        lambda kwargs: _build_range(f"length({_quote_column(kwargs)})", kwargs),
    ),
    f"{PAIR}to_be_equal": ({"column_A", "column_B", "ignore_row_if"}, lambda kwargs: _compare_pair(kwargs, "<=>")),
    f"{PAIR}a_to_be_greater_than_b": (
        {"column_A", "column_B", "ignore_row_if", "or_equal"},
        lambda kwargs: _compare_pair(kwargs, ">=" if kwargs.get("or_equal") else ">"),
    ),
}
# Great Expectations has no Spark implementation of these, so audits evaluate their SQL conditions too.
SQL_ONLY = {name for name in ROW_WISE if "like_pattern" in name}
STRFTIME = f"{COLUMN}match_strftime_format"
# The expectations about how a value is written. Great Expectations evaluates the first two.
TEXT_RULES = {
    STRFTIME,
    f"{COLUMN}match_json_schema",
    *(name for name in ROW_WISE if any(word in name for word in ("match", "lengths", "json"))),
}


def build_condition(type_name: str, arguments: Arguments) -> str:
    """Translate an expectation of a `ROW_WISE` type, with its ``kwargs``, to a SQL condition.

    Raises:
        InvalidConfig: An argument is unknown, missing or not supported in a row rule.
    """
    specific, build = ROW_WISE[type_name]
    common = COMMON_ARGUMENTS - {"column"} if type_name.startswith(PAIR) else COMMON_ARGUMENTS
    if unknown := sorted(set(arguments) - specific - common):
        raise InvalidConfig(
            f"There is no argument {unknown[0]!r};"
            f" known: {', '.join(sorted(specific | {'column', 'mostly', 'row_condition'}))}."
        )
    for name in sorted(set(arguments) & set(ARGUMENT_TYPES)):
        expected, is_valid = ARGUMENT_TYPES[name]
        if not is_valid(arguments[name]):
            raise InvalidConfig(f"{name} must be {expected}, not {arguments[name]!r}.")
    try:
        sql = build(arguments)
        if not type_name.startswith(PAIR) and type_name not in NULL_EXPECTATIONS:
            sql = f"{_quote_column(arguments)} IS NULL OR ({sql})"
    except KeyError as error:
        raise InvalidConfig(f"The argument {error.args[0]!r} is missing.") from error
    row_filter = translate_row_condition(arguments)
    return sql if row_filter is None else f"NOT coalesce({row_filter}, FALSE) OR ({sql})"


def build_applicability(type_name: str, arguments: Arguments) -> str | None:
    """Build the SQL condition for the rows that an expectation evaluates. Return None if it evaluates all rows."""
    row_filter = translate_row_condition(arguments)
    parts = [] if row_filter is None else [f"coalesce({row_filter}, FALSE)"]
    if type_name.startswith(PAIR):
        parts.append(f"NOT ({_build_skip_condition(arguments)})")
    elif type_name not in NULL_EXPECTATIONS:
        parts.append(f"{_quote_column(arguments)} IS NOT NULL")
    return " AND ".join(parts) or None
