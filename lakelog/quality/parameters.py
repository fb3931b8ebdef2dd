"""Resolve ``$PARAMETER`` expressions and the current time in rules.

A rule may be evaluated several times in one operation, so every spelling of "now" stands for the operation's time.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model.records import as_datetime
from lakelog.model.sql_tokens import Edit, apply_edits, tokenize
from lakelog.quality.library import evaluate_expression

NOW = "now"
EPOCH = as_datetime(0)
NOW_CALL = re.compile(r"\bnow\s*\(\s*\)")
# Spark's functions that read the clock, and their equivalents.
CLOCK_FUNCTIONS = {
    "now": "_now",
    "current_timestamp": "_now",
    "localtimestamp": "CAST(_now AS TIMESTAMP_NTZ)",
    "current_date": "date(_now)",
    "curdate": "date(_now)",
    "unix_timestamp": "unix_seconds(_now)",
}
# Those that need no parentheses. A column of the same name takes precedence.
CLOCK_KEYWORDS = ("current_timestamp", "localtimestamp", "current_date")


@dataclass(frozen=True)
class Parameter:
    """An expression in Great Expectations' language, and the ``suite_parameters`` of its file."""

    expression: str
    constants: Mapping[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        return self.expression

    def evaluate(self, metrics: Mapping[str, Any]) -> Any:
        """Compute the value, given the stage's metrics and `NOW`. A time is returned as ISO text.

        Raises:
            InvalidConfig: The expression is invalid, or uses a name that has no value.
        """
        values = {**self.constants, **metrics}
        expression = NOW_CALL.sub(NOW, self.expression)
        if expression in values:
            value = values[expression]
            return value.isoformat() if isinstance(value, datetime) else value
        if expression.isidentifier():
            raise InvalidConfig(f"the parameter {expression!r} has no value. Set it in suite_parameters.")
        return evaluate_expression(expression, values)

    def format_time(self) -> str:
        """Translate an expression such as ``now() - timedelta(days=7)`` to SQL, for a row rule."""
        try:
            shift = datetime.fromisoformat(self.evaluate({NOW: EPOCH})) - EPOCH
        except (InvalidConfig, TypeError, ValueError) as error:
            raise InvalidConfig(
                f"the parameter {self.expression!r} cannot be used in a row rule.",
                fix="Use suite_parameters, or now() plus or minus a timedelta().",
            ) from error
        return f"timestamp_micros(unix_micros(_now) + {shift // timedelta(microseconds=1)})"


def resolve_argument(value: Any, constants: Mapping[str, Any], metrics: Collection[str]) -> Any:
    """Return the value of an expectation's argument, or a `Parameter` if it depends on the time or the ``metrics``."""
    expression = value.get("$PARAMETER") if isinstance(value, dict) else None
    if not isinstance(expression, str):
        return value
    parameter = Parameter(expression, constants)
    if expression not in constants and {NOW, *metrics}.intersection(re.findall(r"\w+", expression)):
        return parameter
    return parameter.evaluate({})


def pin_clock(sql: str, columns: Collection[str]) -> str:
    """Replace ``now()``, ``current_date`` and the like with the time of the operation."""
    keywords = set(CLOCK_KEYWORDS) - {name.lower() for name in columns}
    tokens = tokenize(sql)
    texts = [*(token.text for token in tokens), ""]
    edits = []
    for index, token in enumerate(tokens):
        name = token.text.lower()
        if name not in CLOCK_FUNCTIONS or texts[index - 1] == ".":
            continue
        if texts[index + 1 : index + 3] == ["(", ")"]:
            edits.append(Edit(token.start, tokens[index + 2].end, CLOCK_FUNCTIONS[name]))
        elif name in keywords and texts[index + 1] not in ("(", "."):
            edits.append(Edit(token.start, token.end, CLOCK_FUNCTIONS[name]))
    return apply_edits(sql, edits)
