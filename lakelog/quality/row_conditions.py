"""Translate the ``row_condition`` of an expectation to Spark SQL, without importing Great Expectations.

A condition is an object, or text in the language that ``condition_parser`` names: Spark SQL, a pandas query, or
``col("qty") > 0``. The last two are parsed as Python expressions, and never evaluated.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Mapping
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.quality.parameters import Parameter

PARSERS = ("spark", "pandas", "great_expectations", "great_expectations__experimental__")
COMPARISONS = {ast.Eq: "==", ast.NotEq: "!=", ast.Lt: "<", ast.LtE: "<=", ast.Gt: ">", ast.GtE: ">="}
NULL_TESTS = {"isnull": "IS NULL", "isna": "IS NULL", "notnull": "IS NOT NULL", "notna": "IS NOT NULL"}
# A string, or one of the tokens by which a pandas query differs from Python.
QUERY_TOKEN = re.compile(r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|`(?P<column>[^`]+)`|[&|]""")
PATH_SEGMENT = re.compile(r"`((?:[^`]|``)+)`|([^.]+)")


def translate_row_condition(arguments: Mapping[str, Any]) -> str | None:
    """Return the row condition among an expectation's ``kwargs`` as SQL, or None if there is none.

    Raises:
        InvalidConfig: The condition is malformed or cannot be translated.
    """
    condition = arguments.get("row_condition")
    parser = arguments.get("condition_parser") or "spark"
    if condition in (None, ""):
        return None
    if parser not in PARSERS:
        raise InvalidConfig(f"condition_parser={parser!r} must be one of {', '.join(PARSERS[:3])}.")
    try:
        return _translate(condition, parser)
    except (ValueError, TypeError, SyntaxError, RecursionError) as error:
        raise InvalidConfig(
            f"row_condition {condition!r} is not supported. Build it from Great Expectations' Column objects,"
            ' or write a SQL string with "condition_parser": "spark".'
        ) from error


def format_literal(value: Any) -> str:
    """Format a JSON value, or a time relative to now, as SQL."""
    if isinstance(value, Parameter):
        return value.format_time()
    if value is None:
        return "NULL"
    if isinstance(value, bool):
        return str(value).upper()
    if isinstance(value, (int, float)):
        return repr(value)
    if isinstance(value, str):
        return quote_literal(value)
    raise InvalidConfig(f"{value!r} cannot be used in a row rule. Use a string, number or boolean.")


def _translate(condition: Any, parser: str) -> str:
    match condition:
        case str(text) | {"type": "pass_through", "pass_through_filter": str(text)}:
            if parser == "spark":
                return text
            expression = ast.parse(QUERY_TOKEN.sub(_rewrite_token, text).strip(), mode="eval")
            return _translate_expression(expression.body, pandas=parser == "pandas")
        case {"type": "and" | "or" as junction, "conditions": [_, *_] as parts}:
            return f" {junction.upper()} ".join(f"({_translate(part, parser)})" for part in parts)
        case {"type": "nullity", "column": {"name": str(name)}, "is_null": bool(is_null)}:
            return f"{_quote_path(name)} {'IS NULL' if is_null else 'IS NOT NULL'}"
        case {"type": "comparison", "column": {"name": str(name)}, "operator": operator, "parameter": value}:
            if operator in ("IN", "NOT_IN"):
                return ("NOT " if operator == "NOT_IN" else "") + _build_membership(_quote_path(name), value)
            if operator in COMPARISONS.values() and value is not None:
                return f"{_quote_path(name)} {operator} {format_literal(value)}"
        case {"type": "column_comparison", "column": {"name": str(name)}, "other_column": {"name": str(other)}}:
            if condition.get("operator") in COMPARISONS.values():
                return f"{_quote_path(name)} {condition['operator']} {_quote_path(other)}"
    raise ValueError("unknown condition")


def _quote_path(name: str) -> str:
    """Quote a column reference. As in Great Expectations, a dot outside backticks selects a nested field."""
    return ".".join(
        quote_identifier(quoted.replace("``", "`") or plain) for quoted, plain in PATH_SEGMENT.findall(name)
    )


def _build_membership(operand: str, values: Any) -> str:
    if not isinstance(values, (list, tuple)) or None in values:
        raise ValueError("not a list of values")
    return f"({operand} IN ({', '.join(map(format_literal, values))}))" if values else "FALSE"


def _rewrite_token(token: re.Match[str]) -> str:
    return f"col({token[0]!r})" if token["column"] else {"&": " and ", "|": " or "}.get(token[0], token[0])


def _translate_expression(node: ast.expr, *, pandas: bool) -> str:
    def translate(child: ast.expr) -> str:
        return _translate_expression(child, pandas=pandas)

    def compare(left: ast.expr, operator: ast.cmpop, right: ast.expr) -> str:
        negated = isinstance(operator, (ast.NotEq, ast.NotIn))
        if isinstance(operator, (ast.In, ast.NotIn)):
            sql = ("NOT " if negated else "") + _build_membership(translate(left), ast.literal_eval(right))
        elif type(operator) in COMPARISONS:
            sql = f"{translate(left)} {COMPARISONS[type(operator)]} {translate(right)}"
        else:
            raise ValueError("unknown operator")
        # In pandas, a missing value is unequal to everything.
        return f"coalesce({sql}, {format_literal(negated)})" if pandas else sql

    match node:
        case ast.Name(name) if pandas:
            return quote_identifier(name)
        case ast.Call(ast.Name("col"), [ast.Constant(str(name))], []):
            return _quote_path(name)
        case ast.Call(ast.Name("date"), [ast.Constant(str(text))], []):
            return quote_literal(text)
        case ast.Call(ast.Attribute(operand, method), [], []) if method.lower() in NULL_TESTS:
            return f"({translate(operand)} {NULL_TESTS[method.lower()]})"
        case ast.Call(ast.Attribute(operand, "isin"), [values], []):
            return compare(operand, ast.In(), values)
        case ast.BoolOp(junction, parts):
            return f"({(' AND ' if isinstance(junction, ast.And) else ' OR ').join(map(translate, parts))})"
        case ast.UnaryOp(ast.Not() | ast.Invert(), operand):
            return f"(NOT {translate(operand)})"
        case ast.Compare(first, operators, others):
            return f"({' AND '.join(map(compare, [first, *others], operators, others))})"
    return format_literal(ast.literal_eval(node))
