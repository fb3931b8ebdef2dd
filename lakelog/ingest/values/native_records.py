"""In-memory records, with the hash and the size that Spark computes for them.

Values are in the form that ``pyarrow.array`` takes: a struct is a dict with all of its fields in order, a map is a list
of pairs, a timestamp is microseconds since 1970, and a date is days.
"""

from __future__ import annotations

import base64
import datetime
import json
import math
import struct
from dataclasses import dataclass
from decimal import Context, Decimal
from typing import Any

from lakelog.ingest.values.scalars import compile_java, round_to_float
from lakelog.ingest.values.texts import NO_FORMATS, list_hints
from lakelog.model.delta_types import SQL_TYPE_NAMES, DeltaType
from lakelog.model.expected_offsets import UNCONDITIONAL
from lakelog.model.json_values import EPOCH
from lakelog.model.problems import MISMATCH
from lakelog.model.records import FIXED_WIDTHS, MAX_INLINE_FIELDS

# Wide enough for every DECIMAL, and independent of the application's own context.
DECIMALS = Context(prec=100)


@dataclass
class Record:
    """A record of an append. Staging fills in the defaults and the fields from ``number`` on.

    Attributes:
        number: The record's index in the request.
        position: Its index among the request's records of the same partition.
        stamped: Whether the input specified the timestamp.
    """

    key: Any
    value: Any
    headers: list[Any] | None
    tombstone: Any
    partition: Any
    expected_offset: Any
    timestamp: Any
    number: int = 0
    position: int = 0
    stamped: bool = False
    size: int = 0

    @property
    def conditional(self) -> bool:
        """Whether the record has an expected offset."""
        return bool(self.expected_offset > UNCONDITIONAL)


class RecordProblem(Exception):
    """The reason why one record is invalid, the name of the resulting error, and the problem's kind if it has one."""

    def __init__(self, reason: str, name: str = "INVALID_RECORD", *, kind: str = "") -> None:
        super().__init__(reason)
        self.name = name
        self.kind = kind


class NewColumn(Exception):
    """Signals that the input has a column to add under ``unknown.columns=add``, which needs Spark."""


def build_mismatch(where: str, text: str, type_name: str, *, typed: bool = False) -> RecordProblem:
    """Build the problem of a value that does not convert, with the hint of `texts.describe_mismatch` if one applies."""
    hints = list_hints(type_name, None if typed else NO_FORMATS)
    text = text.partition("\0")[0] if hints else text
    matching = (
        f": {hint}"
        for pattern, hint in hints.items()
        if compile_java(rf'(?s)"?\s*(?:{pattern})\s*"?').fullmatch(text[:60])
    )
    return RecordProblem(f"{where} should be {type_name} but is {text[:60]}{next(matching, '')}", kind=MISMATCH)


def to_python(column: Any) -> list[Any]:
    """Convert an Arrow column to values in this module's form."""
    counted = _replace_times(column.type)
    return list((column if counted == column.type else column.cast(counted)).to_pylist())


def _replace_times(arrow: Any) -> Any:
    import pyarrow
    from pyarrow import types

    if types.is_struct(arrow):
        return pyarrow.struct([field.with_type(_replace_times(field.type)) for field in arrow])
    if types.is_map(arrow):
        return pyarrow.map_(_replace_times(arrow.key_type), _replace_times(arrow.item_type))
    if types.is_list(arrow):
        return pyarrow.list_(_replace_times(arrow.value_type))
    return pyarrow.int64() if types.is_timestamp(arrow) else pyarrow.int32() if types.is_date(arrow) else arrow


def has_content(value: Any) -> bool:
    """Return whether a value, or any field of a struct, is not NULL."""
    return any(map(has_content, value.values())) if isinstance(value, dict) else value is not None


def hash_key(key: Any, data_type: DeltaType, seed: int = 42) -> int:
    """Compute Spark's ``xxhash64``."""
    import xxhash

    word = data_type.word
    if key is None:
        return seed
    if word == "struct":
        for field in data_type.fields:
            seed = hash_key(key[field.name], field.dataType, seed)
        return seed
    if word in ("string", "binary"):
        data = key.encode() if word == "string" else key
    elif word in ("float", "double"):
        data = struct.pack("<f" if word == "float" else "<d", math.nan if math.isnan(key) else key + 0.0)
    elif word == "decimal":
        unscaled = int(key.scaleb(data_type.scale, DECIMALS))
        if int(data_type.arguments.split(",")[0]) <= 18:
            data = struct.pack("<q", unscaled)
        else:
            data = unscaled.to_bytes(max(unscaled, ~unscaled).bit_length() // 8 + 1, "big", signed=True)
    else:
        data = struct.pack("<q" if word in ("long", "timestamp", "timestamp_ntz") else "<i", key)
    return int.from_bytes(xxhash.xxh64_digest(data, seed % 2**64), "big", signed=True)


def measure_size(value: Any, data_type: DeltaType, name: str) -> int:
    """Compute `build_size_sql`, in which the JSON of a collection includes its ``name``."""
    word = data_type.word
    if word == "struct":
        size = 0
        for field in data_type.fields:
            inner = field.dataType
            is_grouped = inner.word in ("array", "map") and (
                sum(other.dataType == inner for other in data_type.fields) > MAX_INLINE_FIELDS
            )
            size += measure_size(value and value[field.name], inner, "one" if is_grouped else field.name)
        return size
    if word in ("array", "map"):
        return 2 if value is None else len(f"{{{_quote(name)}:{_to_json(value, data_type)}}}".encode())
    if value is None:
        return 0
    if word in ("string", "binary"):
        return len(value.encode() if word == "string" else value)
    return FIXED_WIDTHS.get(SQL_TYPE_NAMES.get(word, word), 16)


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _to_json(value: Any, data_type: DeltaType) -> str:
    """Format a value as long as Spark's ``to_json`` makes it in a UTC session."""
    word = data_type.word
    if value is None:
        return "null"
    if data_type.elementType is not None:
        return f"[{','.join(_to_json(item, data_type.elementType) for item in value)}]"
    if word in ("struct", "map"):
        if data_type.valueType is not None:
            members = [(str(key), item, data_type.valueType) for key, item in value]
        else:
            members = [(name, item, data_type[name].dataType) for name, item in value.items() if item is not None]
        return f"{{{','.join(f'{_quote(name)}:{_to_json(item, inner)}' for name, item, inner in members)}}}"
    if word in ("string", "binary"):
        return _quote(value if word == "string" else base64.b64encode(value).decode())
    if word in ("float", "double"):
        return format_float(value, word) if math.isfinite(value) else _quote(format_float(value, word))
    widths = {"date": 10, "timestamp_ntz": 23, "timestamp": 24}
    return _quote("0" * widths[word]) if word in widths else str(value)


def format_float(number: float, type_name: str) -> str:
    """Format a FLOAT or DOUBLE as Java does."""
    if not math.isfinite(number):
        return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"
    if type_name == "float":
        candidates = (float(f"{number:.{places}e}") for places in range(9))
        number = next(candidate for candidate in candidates if round_to_float(candidate) == number)
    if number == 0 or 1e-3 <= abs(number) < 1e7:
        return repr(number)
    mantissa, exponent = f"{Decimal(repr(number)).normalize(DECIMALS):E}".split("E")
    return f"{mantissa}{'' if '.' in mantissa else '.0'}E{int(exponent)}"


def format_time(micros: int) -> str:
    """Format a time as Spark casts it to a string in UTC, or as a number if it is outside the years 1 to 9999."""
    try:
        time = (EPOCH + datetime.timedelta(microseconds=micros)).replace(tzinfo=None)
    except OverflowError:
        return str(micros)
    return str(time).rstrip("0") if time.microsecond else str(time)
