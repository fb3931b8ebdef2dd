"""The hazards of single rows: which apply to a topic, and how each is reported. Both writers use this."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.ingest.columns import is_inferred, is_struct
from lakelog.ingest.values.numbers import INTEGERS
from lakelog.model.config import INFERRED
from lakelog.model.hazards import Hazard, allow_hint
from lakelog.model.hints import backfill_hint, copy_hint
from lakelog.model.input_settings import (
    ALLOWED_HAZARDS,
    EMPTY_ORDER,
    FUTURE_ORDER,
    HAZARD_POLICY,
    PADDED_KEY,
    ROW_HAZARDS,
    TOTAL_ROW,
    ZERO_PADDED,
)
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.text import format_count

if TYPE_CHECKING:
    from lakelog.model.topic_log import TopicLog

DAY_MS = 86_400_000
# A wrong year is at least this far ahead. Time zones, and changes that are dated next quarter, are not.
FUTURE_DAYS = 330
PADDING = " \t\r\n\xa0"
TIME_TYPES = ("date", "timestamp", "timestamp_ntz")


@dataclass(frozen=True)
class Field:
    """A flat column of a record. ``path`` leads to it, as in ``("key", "id")``, and ``type_name`` is its SQL type."""

    path: tuple[str, ...]
    type_name: str

    @property
    def name(self) -> str:
        """The column's name."""
        return self.path[-1]

    @property
    def sql(self) -> str:
        """The column as Spark SQL over a record."""
        return ".".join(map(quote_identifier, self.path))


def list_fields(log: TopicLog, side: str) -> list[Field]:
    """List the flat columns of a topic's ``key`` or ``value``."""
    data_type: Any = getattr(log.types, side)
    if not is_struct(data_type):
        return [Field((side,), data_type.simpleString())]
    return [Field((side, field.name), field.dataType.simpleString()) for field in data_type.fields]


def plan_checks(log: TopicLog, *, is_csv: bool = False) -> Mapping[str, list[Field]]:
    """Return the columns to check for each hazard. A replica has none, because its database is right by definition."""
    config = log.config
    if config.text(HAZARD_POLICY) == "ignore" or config.text("replica.of"):
        return {}
    keys = list_fields(log, "key")
    values = list_fields(log, "value")
    # Further ordering columns only break ties.
    order = [field for field in values if field.name in log.rule.columns[:1]]
    times = [field for field in order if field.type_name in TIME_TYPES]
    if log.rule.uses_create_time(config):
        times = [Field(("timestamp",), "timestamp")]
    inferred = config.names(INFERRED)
    integers = [field for field in (*keys, *values) if field.type_name in INTEGERS]
    checks = {
        EMPTY_ORDER: order,
        FUTURE_ORDER: times,
        PADDED_KEY: [field for field in keys if field.type_name == "string"],
        TOTAL_ROW: [field for field in keys if field.type_name == "string" and is_csv],
        ZERO_PADDED: [field for field in integers if is_inferred(field.name, inferred)],
    }
    return {kind: checks[kind] for kind in ROW_HAZARDS if checks[kind] and kind not in config.names(ALLOWED_HAZARDS)}


def compute_first_future_day(now: int) -> int:
    """Return the first implausible day, counted from 1970. A lake's clock that was set back does not count."""
    return max(now, time.time_ns() // 1_000_000) // DAY_MS + FUTURE_DAYS


def describe(log: TopicLog, kind: str, *, location: str, name: str, text: str, count: int) -> Hazard:
    """Describe the first of ``count`` rows with a hazard, given its location and the name and text of the column."""
    column = name if name.isidentifier() else quote_identifier(name)
    shown = repr(text[:60])
    if kind == EMPTY_ORDER:
        problem = f"{name} is empty, so this update loses to the row that its key has"
        remedy = f'fill in the value with select = "*, coalesce({column}, VALUE) AS {column}"'
    elif kind == FUTURE_ORDER:
        problem = f"{name} is {shown}, so this row wins over every update of its key until then"
        condition = f"{column} < current_date() + {FUTURE_DAYS} OR {column} IS NULL"
        remedy = f'in a feed of changes, skip such rows with where = "{condition}"'
        if log.rule.strategy == "timestamp":
            remedy = "make such records invalid with message.timestamp.after.max.ms"
    elif kind == PADDED_KEY:
        problem = f"{name} is {shown}, which becomes a second key beside {text.strip(PADDING)[:60]!r}"
        trimmed = f"trim({column})"
        if text.strip(" ") != text.strip(PADDING):
            trimmed = f"btrim({column}, {' || '.join(f'chr({ord(character)})' for character in PADDING)})"
        remedy = f'remove the padding with select = "*, {trimmed} AS {column}"'
    elif kind == TOTAL_ROW:
        problem = f"{name} is {shown} and the rest is numbers, so this looks like a spreadsheet's total"
        remedy = f'skip it with where = "{column} IS DISTINCT FROM {quote_literal(text)}"'
    else:
        example = f", so {shown} becomes {text.lstrip('0')[:60] or 0}" if text else ""
        problem = f"{name} has leading zeros, but was inferred to be an integer{example}"
        select = f"* EXCEPT ({column}), string({column}) AS {column}"
        remedy = (
            f"declare the column as a STRING and run {backfill_hint(log.name)}. For a topic without sources, use"
            f" {copy_hint(log.name, select=select)}"
        )
    others = f" (like {format_count(count - 1, 'other row')})" if count > 1 else ""
    return Hazard(
        f"{location}{others}: {problem}.",
        fix=f"Correct the input, or {remedy}. To allow only this hazard, run {allow_hint(log, kind)}.",
        kind=kind,
    )
