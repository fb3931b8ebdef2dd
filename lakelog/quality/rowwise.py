"""Translate Great Expectations' row-level expectations to SQL, so that they can quarantine individual records.

The semantics match Great Expectations: NULL passes unless the expectation tests for NULL, a pair that cannot be
compared passes, and ``mostly`` is a fraction of the applicable rows (see `applies`). This module does not import
Great Expectations. The tests compare each condition with its results.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model.names import literal, quoted

Arguments = Mapping[str, Any]
COLUMN = "expect_column_values_to_"
PAIR = "expect_column_pair_values_"
ABOUT_NULL = (f"{COLUMN}not_be_null", f"{COLUMN}be_null")
# Arguments that every expectation accepts. Some affect only reporting.
COMMON = {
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
KINDS: dict[str, tuple[str, Callable[[Any], bool]]] = {
    **dict.fromkeys(
        ("column", "column_A", "column_B", "ignore_row_if", "regex", "like_pattern"),
        ("a string", lambda value: isinstance(value, str)),
    ),
    **dict.fromkeys(("strict_min", "strict_max", "or_equal"), ("true or false", lambda value: isinstance(value, bool))),
    "value": ("a number", lambda value: isinstance(value, (int, float)) and not isinstance(value, bool)),
    "value_set": ("a list", lambda value: isinstance(value, list)),
    "regex_list": (
        "a non-empty list of strings",
        lambda value: isinstance(value, list) and value != [] and all(isinstance(item, str) for item in value),
    ),
    "match_on": ("any or all", lambda value: value in ("any", "all")),
}


def _value(value: Any) -> str:
    """Format a JSON value as a SQL literal."""
    if value is None:
        return "NULL"
    if isinstance(value, bool):
        return str(value).upper()
    if isinstance(value, (int, float)):
        return repr(value)
    if isinstance(value, str):
        return literal(value)
    raise InvalidConfig(f"{value!r} cannot be used in a row rule. Use a string, number or boolean.")


def _column(arguments: Arguments, name: str = "column") -> str:
    return quoted(str(arguments[name]))


def _range(column: str, arguments: Arguments, low: str = "min_value", high: str = "max_value") -> str:
    minimum, maximum = arguments.get(low), arguments.get(high)
    if minimum is None and maximum is None:
        raise InvalidConfig(f"{low} and {high} are both missing.")
    require_order(minimum, maximum)
    parts = [f"{column} {'>' if arguments.get('strict_min') else '>='} {_value(minimum)}"] * (minimum is not None)
    parts += [f"{column} {'<' if arguments.get('strict_max') else '<='} {_value(maximum)}"] * (maximum is not None)
    return " AND ".join(parts)


def require_order(minimum: Any, maximum: Any) -> None:
    """Raise `InvalidConfig` if both bounds are numbers and the range between them is empty."""
    if all(isinstance(bound, (int, float)) for bound in (minimum, maximum)) and minimum > maximum:
        raise InvalidConfig(f"min_value={minimum} is greater than max_value={maximum}, so no value can match.")


def _in_set(arguments: Arguments) -> str:
    """Build the set membership condition. NULL in the set is ignored, because it equals no value."""
    values = ", ".join(_value(value) for value in arguments["value_set"] if value is not None)
    return f"{_column(arguments)} IN ({values})" if values else "FALSE"


def _regex(column: str, pattern: str) -> str:
    return f"{column} RLIKE {literal(pattern)}"


def _regexes(arguments: Arguments) -> str:
    return (" AND " if arguments.get("match_on") == "all" else " OR ").join(
        _regex(_column(arguments), pattern) for pattern in arguments["regex_list"]
    )


def _unless_null(arguments: Arguments, condition: str) -> str:
    return f"{_column(arguments)} IS NULL OR ({condition})"


def _ignored(arguments: Arguments) -> str:
    """Build the condition under which a column-pair expectation skips a row."""
    left, right = _column(arguments, "column_A"), _column(arguments, "column_B")
    ignored = {
        "both_values_are_missing": f"{left} IS NULL AND {right} IS NULL",
        "either_value_is_missing": f"{left} IS NULL OR {right} IS NULL",
        "neither": "FALSE",
    }
    mode = arguments.get("ignore_row_if", "both_values_are_missing")
    if mode not in ignored:
        raise InvalidConfig(f"ignore_row_if={mode!r} must be one of {', '.join(ignored)}.")
    return ignored[mode]


def _pair(arguments: Arguments, operator: str) -> str:
    left, right = _column(arguments, "column_A"), _column(arguments, "column_B")
    return f"({_ignored(arguments)}) OR coalesce({left} {operator} {right}, TRUE)"


# For each expectation type, its specific arguments and the function that builds its condition.
ROW_WISE: dict[str, tuple[set[str], Callable[[Arguments], str]]] = {
    f"{COLUMN}not_be_null": (set(), lambda kwargs: f"{_column(kwargs)} IS NOT NULL"),
    f"{COLUMN}be_null": (set(), lambda kwargs: f"{_column(kwargs)} IS NULL"),
    f"{COLUMN}be_in_set": ({"value_set"}, lambda kwargs: _unless_null(kwargs, _in_set(kwargs))),
    f"{COLUMN}not_be_in_set": ({"value_set"}, lambda kwargs: _unless_null(kwargs, f"NOT {_in_set(kwargs)}")),
    f"{COLUMN}be_between": (
        {"min_value", "max_value", "strict_min", "strict_max"},
        lambda kwargs: _unless_null(kwargs, _range(_column(kwargs), kwargs)),
    ),
    f"{COLUMN}match_regex": ({"regex"}, lambda kwargs: _unless_null(kwargs, _regex(_column(kwargs), kwargs["regex"]))),
    f"{COLUMN}not_match_regex": (
        {"regex"},
        lambda kwargs: _unless_null(kwargs, f"NOT {_regex(_column(kwargs), kwargs['regex'])}"),
    ),
    f"{COLUMN}match_regex_list": ({"regex_list", "match_on"}, lambda kwargs: _unless_null(kwargs, _regexes(kwargs))),
    f"{COLUMN}not_match_regex_list": (
        {"regex_list"},
        lambda kwargs: _unless_null(kwargs, f"NOT ({_regexes({**kwargs, 'match_on': 'any'})})"),
    ),
    f"{COLUMN}match_like_pattern": (
        {"like_pattern"},
        lambda kwargs: _unless_null(kwargs, f"{_column(kwargs)} LIKE {literal(kwargs['like_pattern'])}"),
    ),
    f"{COLUMN}be_json_parseable": (
        set(),
        lambda kwargs: _unless_null(kwargs, f"try_parse_json({_column(kwargs)}) IS NOT NULL"),
    ),
    "expect_column_value_lengths_to_equal": (
        {"value"},
        lambda kwargs: _unless_null(kwargs, f"length({_column(kwargs)}) = {_value(kwargs['value'])}"),
    ),
    "expect_column_value_lengths_to_be_between": (
        {"min_value", "max_value", "strict_min", "strict_max"},
        lambda kwargs: _unless_null(kwargs, _range(f"length({_column(kwargs)})", kwargs)),
    ),
    f"{PAIR}to_be_equal": ({"column_A", "column_B", "ignore_row_if"}, lambda kwargs: _pair(kwargs, "<=>")),
    f"{PAIR}a_to_be_greater_than_b": (
        {"column_A", "column_B", "ignore_row_if", "or_equal"},
        lambda kwargs: _pair(kwargs, ">=" if kwargs.get("or_equal") else ">"),
    ),
}


def condition(type_name: str, arguments: Arguments) -> str:
    """Translate an expectation of a `ROW_WISE` type, with its ``kwargs``, to a SQL condition.

    Raises:
        InvalidConfig: An argument is unknown, missing or not supported in a row rule.
    """
    specific, build = ROW_WISE[type_name]
    unknown = sorted(set(arguments) - specific - (COMMON if "column_A" not in specific else COMMON - {"column"}))
    if unknown:
        raise InvalidConfig(
            f"There is no argument {unknown[0]!r};"
            f" known: {', '.join(sorted(specific | {'column', 'mostly', 'row_condition'}))}."
        )
    for name in sorted(set(arguments) & set(KINDS)):
        expected, is_valid = KINDS[name]
        if not is_valid(arguments[name]):
            raise InvalidConfig(f"{name} must be {expected}, not {arguments[name]!r}.")
    try:
        sql = build(arguments)
    except KeyError as error:
        raise InvalidConfig(f"The argument {error.args[0]!r} is missing.") from error
    row_filter = _only(arguments)
    return sql if row_filter is None else f"NOT coalesce({row_filter}, FALSE) OR ({sql})"


def applies(type_name: str, arguments: Arguments) -> str | None:
    """Build the SQL condition for the rows that an expectation evaluates. Return None if it evaluates all rows."""
    row_filter = _only(arguments)
    parts = [] if row_filter is None else [f"coalesce({row_filter}, FALSE)"]
    if type_name.startswith(PAIR):
        parts.append(f"NOT ({_ignored(arguments)})")
    elif type_name not in ABOUT_NULL:
        parts.append(f"{_column(arguments)} IS NOT NULL")
    return " AND ".join(parts) or None


def _only(arguments: Arguments) -> str | None:
    """Validate and return the ``row_condition`` argument."""
    row_filter = arguments.get("row_condition")
    if row_filter is None:
        return None
    if not isinstance(row_filter, str) or arguments.get("condition_parser", "spark") != "spark":
        raise InvalidConfig('row_condition must be a SQL string, with "condition_parser": "spark".')
    return row_filter
