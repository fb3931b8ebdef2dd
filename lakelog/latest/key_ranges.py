"""Turn the keys of a batch into a predicate with which Delta and Parquet can skip data.

The predicate matches every key of the batch, and usually others too. Each field of a STRUCT key gets its own ranges.
"""

from __future__ import annotations

import datetime
import heapq
import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from lakelog.latest.decimal_bounds import widen_bound
from lakelog.model.json_values import EPOCH
from lakelog.model.names import quote_identifier

# Delta's statistics keep this many characters of a string.
PREFIX_LENGTH = 32
# A field's values are split into at most this many ranges, at gaps of more than 1/GAP_DIVISOR of their span.
MAX_RANGES = 8
GAP_DIVISOR = 20
# Integer bounds are rounded to the next power of two above 1/ROUNDING_DIVISOR of their range.
ROUNDING_DIVISOR = 32
# Text keys whose first bytes are this far apart cover more than the ten digits, or half of the letters.
SCATTERED_DISTANCE = 13
# A string bound ends before any other character. Quotes, backslashes and dollar signs are parsed according to session
# settings. Statistics replace invalid UTF-8, which keeps its order only in comparisons with ASCII.
PLAIN_PREFIX = re.compile(rb"[^\x00-\x1f\x7e-\xff'\\$]*")
INTEGER_SUFFIXES = {"byte": "Y", "short": "S", "integer": "", "long": "L"}
# For each type that has ranges, the SQL that converts a value to a number or to bytes in the same order.
ENCODINGS = {
    **dict.fromkeys([*INTEGER_SUFFIXES, "decimal"], "{}"),
    **dict.fromkeys(["string", "binary"], f"substring(CAST({{}} AS BINARY), 1, {PREFIX_LENGTH})"),
    "date": "unix_date({})",
    "timestamp": "unix_micros({})",
}
MICROS_PER_DAY = 86_400_000_000
# Dates and timestamps are bounds only from 1973 to 9999. Earlier, some time zones had offsets that statistics round.
BOUND_DAYS = range(1096, 2_932_896)


@dataclass(frozen=True)
class KeyField:
    """The key, or one field of a STRUCT key, with its SQL path."""

    path: str
    data_type: Any

    @property
    def encoded(self) -> str:
        """The SQL expression whose values `build_filter` expects."""
        return ENCODINGS[self.data_type.typeName()].format(self.path)

    def build_filter(self, ranges: Sequence[tuple[Any, Any]], *, with_null: bool = True) -> str:
        """Build a predicate that matches the inclusive ranges and, by default, NULL: the key of the control rows.

        A single scattered range becomes TRUE. It would skip next to nothing, and cost two comparisons for each row.
        """
        if len(ranges) == 1 and is_scattered(ranges):
            return "TRUE"
        if self.data_type.typeName() in INTEGER_SUFFIXES:
            ranges = [_round_outward(low, high) for low, high in ranges]
        conditions = [f"({self._build_bound('>=', low)} AND {self._build_bound('<=', high)})" for low, high in ranges]
        if with_null:
            conditions.append(f"{self.path} IS NULL")
        return f"({' OR '.join(conditions) or 'FALSE'})"

    def _build_bound(self, operator: str, value: Any) -> str:
        literal = self._format_literal(value, upper=operator == "<=")
        return "TRUE" if literal is None else f"{self.path} {operator} {literal}"

    def _format_literal(self, value: Any, *, upper: bool) -> str | None:
        """Format an encoded value as a bound, rounding outward. Return None if no literal is safe."""
        name = self.data_type.typeName()
        if name in INTEGER_SUFFIXES:
            return f"{value}{INTEGER_SUFFIXES[name]}"
        if name == "decimal":
            bound = widen_bound(value, self.data_type.precision, self.data_type.scale, upper=upper)
            return None if bound is None else f"CAST('{bound:f}' AS {self.data_type.simpleString()})"
        if name in ("date", "timestamp"):
            micros = value * MICROS_PER_DAY if name == "date" else value
            if micros // MICROS_PER_DAY not in BOUND_DAYS:
                return None
            moment = EPOCH + datetime.timedelta(microseconds=micros)
            return f"DATE '{moment.date()}'" if name == "date" else f"TIMESTAMP_LTZ '{moment.isoformat()}'"
        prefix = bytes(value) if name == "binary" else PLAIN_PREFIX.findall(bytes(value))[0]
        if upper and (prefix != value or len(value) >= PREFIX_LENGTH):
            prefix = prefix.rstrip(b"\xff")
            if not prefix:
                return None
            following = prefix[-1] + 1
            prefix = prefix[:-1] + bytes([following + (following in b"'\\$")])
        return f"X'{prefix.hex()}'" if name == "binary" else f"'{prefix.decode()}'"


def _round_outward(low: int, high: int) -> tuple[int, int]:
    """Widen a range of integers a little, so that similar batches get the same bounds.

    Spark puts such a literal into its generated code. For each new one, it and Java compile the scan or join again.
    """
    low_bits = (1 << ((high - low) // ROUNDING_DIVISOR).bit_length()) - 1
    return low & ~low_bits, high | low_bits


def list_key_fields(key: Any) -> list[KeyField]:
    """List the parts of a key type that can have ranges."""
    if key.typeName() == "struct":
        fields = [KeyField(f"key.{quote_identifier(field.name)}", field.dataType) for field in key.fields]
    else:
        fields = [KeyField("key", key)]
    return [field for field in fields if field.data_type.typeName() in ENCODINGS]


def find_ranges(values: Iterable[Any], limit: int = MAX_RANGES) -> list[tuple[Any, Any]]:
    """Cover encoded values with at most ``limit`` inclusive ranges, leaving out the widest gaps. NULLs are ignored."""
    ordered = sorted(value for value in values if value is not None)
    if not ordered:
        return []
    positions = _locate_bytes(ordered) if isinstance(ordered[0], (bytes, bytearray)) else ordered
    span = positions[-1] - positions[0]
    gaps = [(high - low, index) for index, (low, high) in enumerate(pairwise(positions), 1)]
    cuts = sorted(index for gap, index in heapq.nlargest(limit - 1, gaps) if gap * GAP_DIVISOR > span)
    return [(ordered[start], ordered[end - 1]) for start, end in pairwise([0, *cuts, len(ordered)])]


def is_scattered(ranges: Sequence[tuple[Any, Any]]) -> bool:
    """Return whether ranges of text start so differently that they rule out few keys, as those of UUIDs do."""
    if not ranges or not isinstance(ranges[0][0], (bytes, bytearray)):
        return False
    low = ranges[0][0][:1] or b"\0"
    high = ranges[-1][1][:1] or b"\0"
    return bool(high[0] - low[0] >= SCATTERED_DISTANCE)


def _locate_bytes(ordered: Sequence[Any]) -> list[int]:
    """Read sorted byte strings as numbers whose digits are the bytes in use, so that "19" is next to "20"."""
    common = len(os.path.commonprefix([bytes(ordered[0]), bytes(ordered[-1])]))
    width = 4
    heads = [bytes(value[common : common + width]) for value in ordered]
    digits = {byte: digit for digit, byte in enumerate(sorted(set(b"".join(heads))))}
    positions = {
        head: sum(digits[byte] * len(digits) ** (width - place) for place, byte in enumerate(head))
        for head in set(heads)
    }
    return [positions[head] for head in heads]
