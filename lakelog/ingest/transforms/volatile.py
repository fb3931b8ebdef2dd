"""Find the columns that a transform computes from the clock or at random, in the text of its query plan.

Spark writes a computed column as ``EXPRESSION AS name#12``, and a reference to it as ``name#12``.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.columns import clean_name
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.model.mapping import VOLATILE_CALL

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

OUTPUT = "_lakelog_output_"
ALIAS = re.compile(r" AS ((?:(?! AS )[^\n])*?)#(\d+)L?(?=, |\])")
# What precedes an expression: the end of an operator and the start of another, and columns that merely pass through.
PREFIX = re.compile(r"(?s:.*\n[ :|]*[+:]- \w+ \[|, )?(?:[^#(]*#\d+L?, )*")
REFERENCE = re.compile(r"#(\d+)")
# What differs between two plans of the same query.
GENERATED = re.compile(r"#\d+|lambda \w+|@[0-9a-f]+")


class _Definition(NamedTuple):
    name: str
    id: str
    expression: str


def find_volatile_results(call: Callable[[], DataFrame]) -> list[str]:
    """List the columns of a query that differ from run to run. ``call`` builds it. Cost: Spark plans it twice.

    A value that Python took from the clock is a literal in the plan. It has today's date, or differs between two calls.
    """
    result = call()
    definitions = _list_definitions(result)
    repeated = {GENERATED.sub("", item.expression) for item in _list_definitions(call())}
    # The function reads the system's clock, and not the lake's, in any time zone.
    now = datetime.datetime.now(datetime.timezone.utc)  # noqa: TID251
    today = "|".join(f"{now + datetime.timedelta(days=shift):%Y-?%m-?%d}" for shift in (-1, 0, 1))
    volatile: set[str] = set()
    # A plan lists each operator before its inputs.
    for item in reversed(definitions):
        text = GENERATED.sub("", item.expression)
        is_literal = not REFERENCE.search(item.expression)
        is_from_python = re.search(today, text) or (is_literal and text not in repeated)
        is_derived = not volatile.isdisjoint(REFERENCE.findall(item.expression))
        if VOLATILE_CALL.search(item.expression) or is_from_python or is_derived:
            volatile.add(item.id)
    names = {item.name for item in definitions if item.id in volatile}
    return [clean_name(name) for index, name in enumerate(result.columns) if f"{OUTPUT}{index}" in names]


def _list_definitions(rows: DataFrame) -> list[_Definition]:
    text = explain_frame(rows.toDF(*[f"{OUTPUT}{index}" for index in range(len(rows.columns))]))
    plan = text.partition("== Analyzed Logical Plan ==")[2].partition("== Optimized Logical Plan ==")[0]
    definitions = []
    start = 0
    for alias in ALIAS.finditer(plan):
        definitions.append(_Definition(alias[1], alias[2], PREFIX.sub("", plan[start : alias.start()], count=1)))
        start = alias.end()
    return definitions
