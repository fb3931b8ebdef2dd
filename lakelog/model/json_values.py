"""The JSON representation of row values, shared by CLI output and result objects."""

from __future__ import annotations

import contextlib
import datetime
import json
import math
from array import array
from decimal import Context, Decimal, localcontext
from typing import Any

from lakelog.model.intervals import INTERVAL_TYPES, format_interval

EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
# Enough precision never to round a Spark DECIMAL, which has at most 38 digits.
EXACT = Context(prec=40)


def to_json_value(value: Any, data_type: Any, *, short_floats: bool = False) -> Any:
    """Convert a value for JSON. Timestamps become ISO 8601 in UTC, and bytes become text or ``{"hex": ...}``.

    Args:
        value: The Python value. A MAP may be a dict or a list of entries, and a timestamp may be epoch microseconds.
        data_type: Its Spark or Delta type.
        short_floats: Give a FLOAT only the digits that it needs. Stored digests of keys depend on the long form.
    """
    if value is None:
        return None
    type_name = data_type.typeName()
    convert = to_export_value if short_floats else to_json_value
    if type_name == "timestamp":
        return to_utc_datetime(value).isoformat().replace("+00:00", "Z")
    if type_name in INTERVAL_TYPES:
        return format_interval(value, data_type)
    if short_floats and type_name == "float" and math.isfinite(value):
        return _shorten_float(value)
    if type_name == "variant" and hasattr(value, "toPython"):
        # PySpark decodes decimals by multiplication, which the caller's decimal context could round.
        with localcontext(EXACT):
            return _convert_variant(value.toPython())
    if type_name == "struct":
        return {field.name: convert(value[index], field.dataType) for index, field in enumerate(data_type.fields)}
    if type_name == "array":
        return [convert(item, data_type.elementType) for item in value]
    if type_name == "map":
        # Sort by key, because Spark and delta-rs return the entries in different orders.
        entries = value.items() if isinstance(value, dict) else value
        converted = {
            _format_map_key(convert(key, data_type.keyType)): convert(item, data_type.valueType)
            for key, item in entries
        }
        return dict(sorted(converted.items()))
    if type_name == "binary":
        return encode_bytes(bytes(value))
    if isinstance(value, Decimal):
        # Always a string, because JSON parsers may lose digits. Use the declared scale, because PySpark returns
        # values such as 0.00000001 with an extra digit.
        return f"{value:.{data_type.scale}f}" if type_name == "decimal" else f"{value:f}"
    if isinstance(value, float) and not math.isfinite(value):
        return _format_non_finite(value)
    return value if isinstance(value, (str, int, float)) else str(value)


def to_export_value(value: Any, data_type: Any) -> Any:
    """Convert a value for a table or an export: `to_json_value` with short floats."""
    return to_json_value(value, data_type, short_floats=True)


def _shorten_float(value: float) -> float:
    """Return the number with the fewest digits that is the same FLOAT: 19.99 for 19.989999771118164."""
    candidates = (float(f"{value:.{digits}g}") for digits in range(1, 10))
    return next((short for short in candidates if array("f", [short])[0] == value), value)


def _convert_variant(value: Any) -> Any:
    """Convert a value inside a VARIANT. A decimal becomes a JSON number unless that would lose digits."""
    if isinstance(value, dict):
        return {name: _convert_variant(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_convert_variant(item) for item in value]
    if isinstance(value, Decimal):
        number = int(value) if value == value.to_integral_value() and value.as_tuple().exponent == 0 else float(value)
        return number if Decimal(repr(number)) == value else f"{value:f}"
    if isinstance(value, float) and not math.isfinite(value):
        return _format_non_finite(value)
    if isinstance(value, (bytes, bytearray)):
        return encode_bytes(bytes(value))
    if isinstance(value, datetime.datetime) and value.tzinfo:
        return to_utc_datetime(value).isoformat().replace("+00:00", "Z")
    return value.isoformat() if isinstance(value, datetime.date) else value


def _format_non_finite(value: float) -> str:
    """Format NaN or an infinity as the string that `append` accepts."""
    return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"


def to_utc_datetime(value: datetime.datetime | int) -> datetime.datetime:
    """Convert a datetime or epoch microseconds to a UTC datetime."""
    if isinstance(value, int):
        return EPOCH + datetime.timedelta(microseconds=value)
    return value.astimezone(datetime.UTC)


def _format_map_key(key: Any) -> str:
    """Format a map key as a JSON object key."""
    return key if isinstance(key, str) else json.dumps(key, ensure_ascii=False)


def encode_bytes(value: bytes) -> Any:
    """Encode bytes as text if they are printable UTF-8, and as ``{"hex": ...}`` otherwise."""
    with contextlib.suppress(UnicodeDecodeError):
        text = value.decode("utf-8")
        if text.isprintable():
            return text
    return {"hex": value.hex()}
