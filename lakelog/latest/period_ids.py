"""The id of a period in the history, computed alike by Spark and in Python.

It is the first 64 bits of the SHA-256 of a text with the period's partition, key and start, and its number among the
key's periods with that start. An offset cannot serve, because a redelivery changes it. Users store these ids, so the
text must never change. It depends on no session setting, and survives the widening of an integer, a float or a date.
"""

from __future__ import annotations

import hashlib
import math
import re
from collections import Counter
from typing import TYPE_CHECKING, Any

from lakelog.ingest.values.scalars import MICROS_PER_DAY
from lakelog.latest.change_times import TO_MICROS
from lakelog.latest.ordering_sql import BY_KEY
from lakelog.model.delta_types import DeltaType
from lakelog.model.names import quote_identifier

if TYPE_CHECKING:
    import pyarrow

NULL = "?"


def build_period_id_sql(key_type: DeltaType, start: str, start_type: DeltaType) -> str:
    """Build the id for rows of `ordering_sql.build_intervals_sql`. ``start`` is an expression."""
    number = f"row_number() OVER ({BY_KEY}, {start} ORDER BY place)"
    parts = [
        "CAST(`partition` AS STRING)",
        _build_text_sql("key", key_type),
        _build_text_sql(f"({start})", start_type),
        f"CAST({number} AS STRING)",
    ]
    # A negative target base makes the result signed.
    return f"CAST(conv(substring(sha2(concat_ws(' ', {', '.join(parts)}), 256), 1, 16), 16, -10) AS BIGINT)"


def compute_period_ids(
    rows: pyarrow.Table, key_type: DeltaType, starts: pyarrow.ChunkedArray, start_type: DeltaType
) -> pyarrow.Array:
    """Compute `build_period_id_sql` for rows with ``partition`` and ``key``, in which each key's are in order."""
    import pyarrow

    keys = _format_texts(rows["key"].combine_chunks(), key_type)
    start_texts = _format_texts(starts.combine_chunks(), start_type)
    numbers: Counter[str] = Counter()
    ids = []
    for partition, key, start in zip(rows["partition"].to_pylist(), keys, start_texts, strict=True):
        text = f"{partition} {key} {start}"
        numbers[text] += 1
        digest = hashlib.sha256(f"{text} {numbers[text]}".encode()).digest()
        ids.append(int.from_bytes(digest[:8], "big", signed=True))
    return pyarrow.array(ids, pyarrow.int64())


def _build_text_sql(value: str, data_type: DeltaType) -> str:
    if data_type.word == "struct":
        fields = (_build_text_sql(f"{value}.{quote_identifier(item.name)}", item.dataType) for item in data_type.fields)
        text = f"concat('(', concat_ws(',', {', '.join(fields)}), ')')"
    elif data_type.elementType is not None:
        items = f"transform({value}, item -> {_build_text_sql('item', data_type.elementType)})"
        text = f"concat('(', array_join({items}, ','), ')')"
    elif data_type.word in ("string", "binary"):
        text = f"hex({value})"
    elif data_type.word in ("float", "double"):
        # Adding zero turns -0.0 into 0.0, which is the same key.
        text = f"format_string('%a', CAST({value} AS DOUBLE) + 0.0D)"
    elif data_type.word == "decimal":
        # A cast would use an exponent or not, depending on the session's ANSI mode.
        text = f"format_number({value}, {data_type.scale})"
    else:
        text = f"CAST({TO_MICROS.get(data_type.word, '{0}').format(value)} AS STRING)"
    return f"CASE WHEN {value} IS NULL THEN '{NULL}' ELSE {text} END"


def _format_texts(values: pyarrow.Array, data_type: DeltaType) -> list[str]:
    """Compute `_build_text_sql` for each value."""
    import pyarrow

    if data_type.word == "struct":
        columns = zip(values.flatten(), data_type.fields, strict=True)
        fields = [_format_texts(column, field.dataType) for column, field in columns]
        texts = [f"({','.join(members)})" for members in zip(*fields, strict=True)]
        return [NULL if is_null else text for text, is_null in zip(texts, values.is_null().to_pylist(), strict=True)]
    if (element := data_type.elementType) is not None:
        return [f"({','.join(_format_texts(item.values, element))})" if item.is_valid else NULL for item in values]
    if data_type.word == "date":
        values = values.cast(pyarrow.int32())
    elif data_type.word in TO_MICROS:
        values = values.cast(pyarrow.int64())
    elif data_type.word == "string":
        values = values.cast(pyarrow.large_binary())
    return [NULL if value is None else _format_atom(value, data_type) for value in values.to_pylist()]


def _format_atom(value: Any, data_type: DeltaType) -> str:
    if isinstance(value, bytes):
        return value.hex().upper()
    if isinstance(value, float):
        return _format_float(value + 0.0)
    if data_type.word == "decimal":
        return f"{value:,.{data_type.scale}f}"
    return str(value * MICROS_PER_DAY if data_type.word == "date" else value).lower()


def _format_float(value: float) -> str:
    """Format a number as Java's ``Double.toHexString`` does."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "Infinity" if value > 0 else "-Infinity"
    return re.sub(r"(?<=[0-9a-f])0*p\+?", "p", value.hex())
