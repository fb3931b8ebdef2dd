"""Trace the clock through the text of a query plan. Evaluating a query twice does not show that it uses today's date.

Spark writes a computed column as ``EXPRESSION AS name#12``, and a reference to it as ``name#12``.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.inputs.plans import explain_frame
from lakelog.model.transform import Delivery

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

OUTPUT = "_lakelog_output_"
OPERATOR = re.compile(r"\n[ :|]*[+:]- (?=\w)")
ALIAS = re.compile(r" AS ((?:(?! AS )[^\n])*?)#(\d+)L?(?=, |\])")
# What precedes an expression: the operator with its grouping, and the columns that merely pass through.
PREFIX = re.compile(r"(?:Aggregate \[.*?\], \[|\w+ \[|, )?(?:[^#(]*#\d+L?, )*")
WINDOW = re.compile(r" windowspecdefinition\(.*", re.DOTALL)
REFERENCE = re.compile(r"#(\d+)L?((?:\.\w+|\[\w+\])*)")
CLOCK_CALL = re.compile(
    r"\b(?:(?:current_timestamp|now)\(\)|(?:current_date|curdate|localtimestamp|current_time)\((?:Some|None|\d))"
)
# It numbers the same rows in the same way twice, but not in two jobs.
SERIAL_CALL = "monotonically_increasing_id()"
# Going back by this many years keeps the leap days and the days of the week.
CALENDAR_YEARS = 28


class Traced(NamedTuple):
    """The positions of some columns of a result.

    Attributes:
        clocks: The columns that are computed from the clock.
        pure_clocks: Those of them that read nothing else.
        serials: The columns that are computed from a number that Spark gives each row.
    """

    clocks: set[int]
    pure_clocks: set[int]
    serials: set[int]


class _Definition(NamedTuple):
    """A computed column. One that ``picks`` is an aggregate or window function, and reads many rows."""

    name: str
    id: str
    expression: str
    picks: bool


def trace_clock(result: DataFrame) -> Traced:
    """Find the columns that a query computes from the clock. Cost: Spark plans it."""
    text = explain_frame(result.toDF(*[f"{OUTPUT}{index}" for index in range(len(result.columns))]))
    analyzed, _, optimized = text.partition("== Analyzed Logical Plan ==")[2].partition("== Optimized Logical Plan ==")
    # A plan lists each operator before its inputs.
    definitions = [item for operator in reversed(OPERATOR.split(analyzed)) for item in _list_definitions(operator)]
    # A plan does not quote text. The optimizer replaces each real call with its value, so any that remains is text.
    calls = set(CLOCK_CALL.findall(analyzed)) - set(CLOCK_CALL.findall(optimized))
    # A value that Python took from the clock is a literal.
    dates = [f"{day:%Y-?%m-?%d}" for day in _list_current_days()]
    clock = re.compile("|".join([*dates, *(rf"\b{re.escape(call)}" for call in calls)]))
    return Traced(
        clocks=_trace(definitions, clock),
        pure_clocks=_trace(definitions, clock, is_pure=True),
        serials=_trace(definitions, re.compile(re.escape(SERIAL_CALL))),
    )


def backdate(delivery: Delivery) -> Delivery:
    """Move a delivery's time and the dates in its name to the past, so that `trace_clock` takes none for the clock."""
    years = re.compile("|".join(str(day.year) for day in _list_current_days()))

    def shift(text: str) -> str:
        return years.sub(lambda year: str(int(year[0]) - CALENDAR_YEARS), text)

    return replace(
        delivery,
        name=shift(delivery.name),
        path=delivery.path and shift(delivery.path),
        time=delivery.time and delivery.time - datetime.timedelta(days=365.25 * CALENDAR_YEARS),
    )


def _list_current_days() -> list[datetime.datetime]:
    """List a time on each day that the system's clock shows in some time zone."""
    now = datetime.datetime.now(datetime.UTC)  # noqa: TID251
    return [now + datetime.timedelta(days=shift) for shift in (-1, 0, 1)]


def _list_definitions(operator: str) -> Iterator[_Definition]:
    picks = operator.startswith(("Aggregate ", "Window "))
    start = 0
    for alias in ALIAS.finditer(operator):
        expression = PREFIX.sub("", operator[start : alias.start()], count=1)
        yield _Definition(alias[1], alias[2], WINDOW.sub("", expression), picks)
        start = alias.end()


def _trace(definitions: Sequence[_Definition], origin: re.Pattern[str], *, is_pure: bool = False) -> set[int]:
    """Find the outputs that are computed from an origin, or with ``is_pure`` from nothing else.

    The clock often only chooses a row, as in ``max(struct(rev, qty, seen)).qty``. So an aggregate counts only if all of
    its arguments do, and a field of a struct only if it has the name of a column that does.
    """
    ids: set[str] = set()
    names: set[str] = set()
    computed: set[str] = set()
    for item in definitions:
        references = [
            (number in computed and path.rpartition(".")[2] in names) if "." in path else number in ids
            for number, path in REFERENCE.findall(item.expression)
        ]
        reads_origin = any(references) or origin.search(item.expression)
        if reads_origin and (all(references) or not (is_pure or item.picks)):
            ids.add(item.id)
            names.add(item.name)
        computed.add(item.id)
    return {int(name.removeprefix(OUTPUT)) for name in names if name.startswith(OUTPUT)}
