"""Limits on the size and shape of input, which keep a malformed file from exhausting the JVM."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.records import Types
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

# Spark holds dozens of copies of a JSON record while it is parsed. This size is safe with a 1 GB heap.
MAX_RECORD_BYTES = 4 << 20
MAX_COLUMNS = 4096
MAX_NESTING = 64
TOO_DEEP = f"is nested deeper than the limit of {MAX_NESTING} levels: write the deep part as a string"
# Java patterns. They are possessive, so they need linear time and bounded stack space.
NOT_A_BRACKET = r'"[^"\\]*+(?:\\.[^"\\]*+)*+"?|[^\[\]{}"]++'
# Consumes all groups within the limit. A bracket that is left over opens a deeper one.
DEEP_BRACKETS = "^" + r"(?:\[" * MAX_NESTING + r"(?:\]|$))*+" * MAX_NESTING + r"\["


def compute_record_limit(max_message_bytes: int) -> int:
    """Return the maximum length of a record in a text file, in whole MiB, with room for names and escapes."""
    return min(max(MAX_RECORD_BYTES, 4 * max_message_bytes >> 20 << 20), 2**31 - 2)


def check_schema(schema: Any) -> None:
    """Reject a Spark schema with too many columns or levels. Nested fields count as columns."""
    level = [schema]
    columns = 0
    depth = -1
    while level:
        fields = [field.dataType for parent in level for field in getattr(parent, "fields", ())]
        parts = ("elementType", "keyType", "valueType")
        level = fields + [getattr(parent, part) for parent in level for part in parts if hasattr(parent, part)]
        columns = columns + len(fields)
        depth = depth + 1
    _check_shape(columns, depth)


def check_json_schema(ddl: str, declared: Types | None = None) -> None:
    """Reject a result of ``schema_of_variant`` with too many fields, unless they may be keys of a declared map."""
    if declared is None or not re.search(r"\b(map<|variant\b)", declared.value.simpleString()):
        _check_shape(re.sub("`[^`]*`", "", ddl).count(":"), 0)


def is_too_deep(name: str) -> Column:
    """Test a column of JSON text for excessive nesting, on which Spark overflows the stack and ends the JVM."""
    openers = f"octet_length({name}) - octet_length(replace(replace({name}, '['), '{{'))"
    brackets = f"translate(regexp_replace({name}, r'{NOT_A_BRACKET}', ''), '{{}}', '[]')"
    return F.expr(f"if({openers} > {MAX_NESTING}, {brackets} RLIKE r'{DEEP_BRACKETS}', false)")


def drop_if_too_deep(name: str) -> Column:
    """Return a column of JSON text, with NULL in place of text that is not safe to parse."""
    return F.when(~is_too_deep(name), F.col(name))


def _check_shape(columns: int, depth: int) -> None:
    if depth > MAX_NESTING:
        raise InvalidRequest(
            f"The input is nested {depth:,} levels deep, and the limit is {MAX_NESTING}.",
            effect=NOTHING_WRITTEN,
            fix="Flatten it, or write the deep part as a string.",
        )
    if columns > MAX_COLUMNS:
        raise InvalidRequest(
            f"The input has {columns:,} columns, and the limit is {MAX_COLUMNS:,}.",
            effect=NOTHING_WRITTEN,
            fix="Leave out columns, or store them in a MAP.",
        )
