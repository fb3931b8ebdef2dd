"""Serialize Python records to NDJSON, so that they are validated like a file. Handles bytes, decimals, times, NaN."""

from __future__ import annotations

import datetime
import json
import math
import uuid
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRecords, InvalidRequest
from lakelog.model.json_values import EPOCH

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


def require_string_map_keys(data_type: Any, path: str) -> None:
    """Raise `InvalidRequest` if a type contains a map with non-string keys, which JSON cannot represent."""
    if data_type.typeName() == "map":
        if data_type.keyType.simpleString() != "string":
            raise InvalidRequest(
                f"{path} is a {data_type.simpleString()}, but JSON and dict records support only string map keys.",
                effect=NOTHING_WRITTEN,
                fix="Append Parquet, or a Spark, pandas, polars or Arrow DataFrame.",
            )
        require_string_map_keys(data_type.valueType, f"{path}[]")
    elif data_type.typeName() == "array":
        require_string_map_keys(data_type.elementType, f"{path}[]")
    elif data_type.typeName() == "struct":
        for field in data_type.fields:
            require_string_map_keys(field.dataType, f"{path}.{field.name}")


def serialize_records(records: Iterable[Any], types: Mapping[str, DataType]) -> Iterator[str]:
    """Yield each record as an NDJSON line.

    Args:
        records: The records, consumed lazily.
        types: The types of ``key`` and ``value``.

    Raises:
        InvalidRequest: A record is not a mapping.
        InvalidRecords: A record contains a value that cannot be serialized.
    """
    for number, record in enumerate(records):
        if not isinstance(record, Mapping):
            raise InvalidRequest(f"Record {number} is a {type(record).__name__}: append takes records as dicts.")
        try:
            yield serialize_record(record, types)
        except (TypeError, ValueError, RecursionError) as error:
            reason = str(error)
            if isinstance(error, UnicodeEncodeError):
                reason = "has half of a surrogate pair, which is not valid Unicode"
            problem = {"record": number, "reason": reason}
            raise InvalidRecords(
                f"record {number}: {reason}. The batch was not written.", problems=[problem], count=1
            ) from error


def serialize_record(record: Mapping[str, Any], types: Mapping[str, DataType]) -> str:
    """Serialize one record."""
    try:
        text = json.dumps(record, ensure_ascii=False, allow_nan=False)
        # json.dumps silently converts non-string keys to strings.
        _require_string_keys(record, "the record")
    except (TypeError, ValueError):
        members = [
            f"{json.dumps(_validate_name(name, 'the record'))}: {_serialize_field(name, value, types)}"
            for name, value in record.items()
        ]
        text = "{" + ", ".join(members) + "}"
    if not text.isascii():
        text.encode()
    return text


def _require_string_keys(value: Any, path: str) -> None:
    if isinstance(value, dict):
        for name, item in value.items():
            _validate_name(name, path)
            if isinstance(item, (dict, list, tuple)):
                _require_string_keys(item, f"{path}.{name}")
    else:
        for item in value:
            if isinstance(item, (dict, list, tuple)):
                _require_string_keys(item, f"{path}[]")


def _validate_name(name: Any, path: str) -> str:
    if not isinstance(name, str):
        raise TypeError(f"{path} has a field name that is not a string: {name!r}")
    return name


def _serialize_field(name: str, value: Any, types: Mapping[str, DataType]) -> str:
    value = _convert_numpy(value, name)
    if name == "timestamp" and isinstance(value, datetime.datetime):
        return str((_assume_utc(value) - EPOCH) // datetime.timedelta(milliseconds=1))
    if name in types:
        return serialize_value(value, types[name], name)
    try:
        # A mapping may convert a column of a flat record, so the topic's type counts only where one is needed.
        return serialize_value(value, None, name)
    except ValueError:
        return serialize_value(value, _find_column_type(name, types), name)


def _find_column_type(name: str, types: Mapping[str, DataType]) -> DataType | None:
    fields = [field for side in types.values() for field in getattr(side, "fields", ())]
    return next((field.dataType for field in fields if field.name.lower() == name.lower()), None)


def _assume_utc(value: datetime.datetime) -> datetime.datetime:
    return value if value.tzinfo else value.replace(tzinfo=datetime.UTC)


def serialize_value(value: Any, data_type: Any, path: str) -> str:
    """Serialize a Python value to JSON for a field of the given Spark type or `DeltaType`, if any."""
    kind = None if data_type is None else data_type.typeName()
    value = _convert_numpy(value, path)
    if isinstance(value, Mapping):
        members = []
        for name, item in value.items():
            _validate_name(name, path)
            item_type = data_type[name].dataType if kind == "struct" and name in data_type.names else None
            item_type = data_type.valueType if kind == "map" else item_type
            members.append(
                f"{json.dumps(name, ensure_ascii=False)}: {serialize_value(item, item_type, f'{path}.{name}')}"
            )
        return "{" + ", ".join(members) + "}"
    if isinstance(value, (list, tuple)):
        item_type = data_type.elementType if kind == "array" else None
        return "[" + ", ".join(serialize_value(item, item_type, f"{path}[]") for item in value) + "]"
    if isinstance(value, (float, Decimal)):
        return _serialize_number(value, data_type, path)
    if isinstance(value, (bytes, bytearray, memoryview)):
        return json.dumps({"hex": bytes(value).hex()})
    if isinstance(value, datetime.date):
        return json.dumps(_format_time(value, data_type, path))
    if isinstance(value, uuid.UUID):
        return json.dumps(str(value))
    if value is None or isinstance(value, (bool, int, str)):
        return json.dumps(value, ensure_ascii=False)
    raise TypeError(f"{path} is a {type(value).__name__}, which is not a supported type")


def _convert_numpy(value: Any, path: str) -> Any:
    """Convert a NumPy value to Python.

    Reject masked values, and those that NumPy would turn into an integer or None: NaT, timedeltas, and times finer
    than microseconds.
    """
    # NumPy strings and bytes already subclass Python's. Converting them would drop trailing NULs.
    if (
        type(value).__module__.partition(".")[0] != "numpy"
        or not hasattr(value, "tolist")
        or isinstance(value, (str, bytes))
    ):
        return value
    import numpy

    if numpy.ma.is_masked(value):
        raise ValueError(f"{path} is masked: use None for a missing value")
    if value.dtype.kind == "m" or value.dtype.names:
        raise TypeError(f"{path} is a {value.dtype}, which is not a supported type")
    if value.dtype.kind != "M":
        return value.tolist()
    if value.ndim:
        return list(value)
    # Only finer units are converted, because a far date would overflow in microseconds.
    is_finer = numpy.datetime_data(value.dtype)[0] in ("ns", "ps", "fs", "as")
    rounded = value.astype("datetime64[us]") if is_finer else value
    converted = rounded.tolist()
    if not isinstance(converted, datetime.date) or rounded.astype(value.dtype) != value:
        raise ValueError(f"{path} is {value}: expected a valid timestamp with at most microsecond precision")
    return converted


def _serialize_number(value: float | Decimal, data_type: DataType | None, path: str) -> str:
    if math.isfinite(value):
        return format(value, "f") if isinstance(value, Decimal) else repr(float(value))
    if data_type is None or data_type.simpleString() not in ("float", "double"):
        raise ValueError(f"{path} is {value}, which only FLOAT and DOUBLE allow; use None for a missing value")
    return '"NaN"' if math.isnan(value) else '"Infinity"' if value > 0 else '"-Infinity"'


def _format_time(value: datetime.date, data_type: DataType | None, path: str) -> str:
    if value != value or getattr(value, "nanosecond", False):
        raise ValueError(f"{path} is {value}: expected a valid timestamp with at most microsecond precision")
    if not isinstance(value, datetime.datetime):
        return value.isoformat()
    if data_type is not None and data_type.simpleString() == "date":
        raise ValueError(f"{path} is a datetime, but its type in the topic is DATE")
    if data_type is not None and data_type.simpleString() == "timestamp_ntz":
        if value.tzinfo:
            raise ValueError(f"{path} has a time zone, but its type in the topic is TIMESTAMP_NTZ")
        return value.isoformat()
    return _assume_utc(value).isoformat()
