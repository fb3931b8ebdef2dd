"""Convert Python records to a topic's types. They pass through JSON, as on their way to `files.ndjson`."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from decimal import Decimal
from functools import lru_cache
from typing import Any

from lakelog.errors import InvalidRequest
from lakelog.ingest import columns
from lakelog.ingest.values import scalars, variant
from lakelog.ingest.values.converter import Converter, Converters, Field
from lakelog.ingest.values.native_records import (
    DECIMALS,
    NewColumn,
    Record,
    RecordProblem,
    build_mismatch,
    format_float,
)
from lakelog.ingest.values.serialization import serialize_value
from lakelog.model.delta_types import DeltaType
from lakelog.model.problems import WRONG_FIELDS
from lakelog.model.records import FLAT_FIELDS, RECORD_FIELDS, Types

# The field that wraps the columns of a Debezium message, and the path of a field that identifies it.
ENVELOPES = (("after", "source", "connector"), ("payload", "schema", "fields"))


class _Double(float):
    """A JSON number that Spark reads as a DOUBLE, because it has an exponent or over 38 digits."""

    def __init__(self, text: str) -> None:
        self.text = text


def _parse_fraction(text: str) -> Decimal | _Double:
    whole, _, fraction = text.lstrip("-").partition(".")
    is_decimal = "e" not in text and len(whole.lstrip("0") + fraction) <= 38
    return DECIMALS.plus(Decimal(text)).normalize(DECIMALS) if is_decimal else _Double(text)


def _parse_whole(text: str) -> int | Decimal | _Double:
    fits = len(text) < 19 or (len(text) < 21 and -(2**63) <= int(text) < 2**63)
    return int(text) if fits else _parse_fraction(text)


DECODER = json.JSONDecoder(parse_float=_parse_fraction, parse_int=_parse_whole)


class RecordConverters(Converters):
    """Converts to the form of a `Record`, and raises `RecordProblem` with the text that Spark reports.

    ``policy`` is the value of ``unknown.columns``.
    """

    def __init__(self, policy: str) -> None:
        self._policy = policy

    def explain(self, field: Field, value: Any, error: Exception) -> Exception:
        """Quote the value as Spark prints it."""
        return build_mismatch(field.path, _format_json(value), field.data_type.simpleString())

    def check_unknown(self, field: Field, unknown: dict[str, Any]) -> None:
        """Apply the policy."""
        if self._policy == "add" and (new := [name for name, item in unknown.items() if item is not None]):
            raise NewColumn(f"{field.path}.{min(new)}")
        if self._policy == "fail":
            remedy = "" if field.path.startswith("key") else variant.UNKNOWN_FIELD_REMEDY
            raise RecordProblem(f"{field.path} has an unknown field {min(unknown)}{remedy}", kind=WRONG_FIELDS)

    def build_struct(self, field: Field, skip: Collection[str] = ()) -> Converter:
        """Return a dict instead of a tuple."""
        convert = super().build_struct(field, skip)
        names = field.data_type.names
        return lambda row: dict(zip(names, convert(row), strict=True))

    def build_map(self, field: Field) -> Converter:
        """Sort the entries, as Spark does."""
        convert = super().build_map(field)
        return lambda item: convert({name: item[name] for name in _sort(item)} if type(item) is dict else item)

    def build_float(self, field: Field) -> Converter:
        """Accept a `_Double` too."""
        convert = super().build_float(field)
        return lambda item: convert(float(item) if type(item) is _Double else item)

    def build_integer(self, field: Field) -> Converter:
        """Accept a `_Double` that has kept its digits."""
        return _accept_doubles(field, super().build_integer(field))

    def build_decimal(self, field: Field) -> Converter:
        """Accept a `_Double` that has kept its digits."""
        return _accept_doubles(field, super().build_decimal(field))


def _accept_doubles(field: Field, convert: Converter) -> Converter:
    def convert_number(item: Any) -> Any:
        if type(item) is not _Double:
            return convert(item)
        number = convert(Decimal(repr(item)))
        if scalars.compile_java(variant.IMPRECISE).search(item.text):
            raise RecordProblem(
                f"{field.path} has more digits than a JSON number preserves; write it as a string to store it as"
                f" {field.data_type.simpleString()}"
            )
        return number

    return convert_number


@lru_cache(maxsize=64)
def _build_converter(side: str, data_type: DeltaType, policy: str) -> Converter:
    return RecordConverters(policy).build(side, data_type)


def parse_key(key: Any, data_type: DeltaType) -> Any:
    """Convert a key with the rules of an append. A STRUCT key is a dict with all of its fields.

    Raises:
        InvalidRequest: The key does not match the type.
    """
    if data_type.fields and (not isinstance(key, Mapping) or set(key) != set(data_type.names)):
        fields = ", ".join(f'"{name}": …' for name in data_type.names)
        raise InvalidRequest(f"key={key!r}: a key of this topic must have exactly these fields: {{{fields}}}.")
    if key is None:
        raise InvalidRequest("key=None: the key must not be null.")
    try:
        text = serialize_value(key, data_type, "key").encode().decode()
        item = DECODER.decode(text)
        return None if item is None else _build_converter("key", data_type, "fail")(item)
    except (RecordProblem, TypeError, ValueError) as error:
        raise InvalidRequest(f"key={key!r}: {error}") from error


def is_flat_record(fields: Mapping[str, Any], types: Types) -> bool:
    """Return whether a dict is a row of flat columns, as `files.json_layout` decides it."""
    side = "key" if columns.is_struct(types.key) else "value"
    if not columns.is_struct(getattr(types, side)):
        return not fields.keys().isdisjoint(FLAT_FIELDS) and fields.keys().isdisjoint(columns.RECORD_METADATA)
    if isinstance(fields.get(side), Mapping):
        return False
    if side in fields and fields[side] is None and not fields.keys() - RECORD_FIELDS:
        return False
    markers = columns.list_names("key", types.key) if side == "key" else columns.list_flat_markers(types)
    return not fields.keys().isdisjoint(markers)


class LineParser:
    """Parses serialized records for a topic's types and its ``unknown.columns`` policy."""

    def __init__(self, types: Types, policy: str) -> None:
        self.key: Any = types.key
        self.value: Any = types.value
        self.types = types
        self.policy = policy
        self.key_names = columns.list_names("key", types.key)
        self.flat_names = columns.list_known_names(types, flat=True)
        self.known = (*RECORD_FIELDS, *self.flat_names)
        self._convert_key = _build_converter("key", self.key, "fail")
        self._convert_value = _build_converter("value", self.value, policy)

    def parse(self, line: str) -> Record:
        """Parse a key/value record or a row of flat columns, or raise `RecordProblem`."""
        fields = _match_names(DECODER.decode(line), self.known, "")
        flat = is_flat_record(fields, self.types)
        self._check_layout(fields, flat)
        key = fields.get("key")
        value = fields.get("value")
        prefix = "_" if flat else ""
        if flat and self.key.fields:
            key = {name: fields.get(name) for name in self.key_names}
        if flat and self.value.fields:
            value = {name: item for name, item in fields.items() if self._is_value(name)}
        record = Record(
            _convert_side(key, self.key, "key", self._convert_key),
            _convert_side(value, self.value, "value", self._convert_value),
            _convert_headers(fields.get(f"{prefix}headers")),
            fields.get(f"{prefix}tombstone"),
            fields.get(f"{prefix}partition"),
            fields.get(f"{prefix}expected_offset"),
            fields.get(f"{prefix}timestamp"),
        )
        if not isinstance(record.tombstone, bool | None):
            raise RecordProblem("tombstone should be true or false")
        for name, type_name in (("partition", "int"), ("expected_offset", "bigint")):
            number = getattr(record, name)
            if number is not None and (type(number) is not int or scalars.to_integer(number, type_name) is None):
                raise RecordProblem(f"{name} should be an integer")
        record.timestamp = _convert_timestamp(record.timestamp, flat)
        if flat and record.tombstone and self.value.fields and all(item is None for item in (value or {}).values()):
            record.value = None
        return record

    def _is_value(self, name: str) -> bool:
        return name in self.value.names or not (name in self.key_names or name in FLAT_FIELDS or columns.is_index(name))

    def _check_layout(self, fields: Mapping[str, Any], flat: bool) -> None:
        if not flat and (unknown := fields.keys() - RECORD_FIELDS):
            other = f", or else flat columns that include {', '.join(self.key_names)}" if self.key.fields else ""
            raise RecordProblem(
                f"has an unknown field {min(unknown)}; a record has {', '.join(RECORD_FIELDS)}{other}",
                kind=WRONG_FIELDS,
            )
        if not (flat and self.key.fields) and "key" not in fields:
            raise RecordProblem("has no key", kind=WRONG_FIELDS)
        if not flat:
            return
        if missing := [name for name in self.key_names if name not in fields]:
            raise RecordProblem(
                f"has no field {missing[0]}, which the key requires, even if it is null", kind=WRONG_FIELDS
            )
        if not self.value.fields and not (self.policy == "ignore" and "value" in fields):
            if unknown := {name for name in fields.keys() - self.flat_names if not columns.is_index(name)}:
                raise RecordProblem(
                    f"has an unknown field {min(unknown)}; the columns are {', '.join(self.flat_names)}",
                    kind=WRONG_FIELDS,
                )


_find_renames = lru_cache(maxsize=256)(columns.match_names)


def _match_names(fields: dict[str, Any], known: Collection[str], subject: str) -> dict[str, Any]:
    try:
        renames = _find_renames(tuple(fields), tuple(known))
    except InvalidRequest as error:
        raise RecordProblem(f"{subject} {variant.COLLISION}".lstrip()) from error
    return {renames.get(name, name): item for name, item in fields.items()} if renames else fields


def _convert_side(item: Any, data_type: DeltaType, side: str, convert: Converter) -> Any:
    if data_type.fields and isinstance(item, dict):
        for wrapper, parent, marker in ENVELOPES:
            is_wrapped = wrapper in item and wrapper not in data_type.names
            if is_wrapped and isinstance(item.get(parent), dict) and marker in item[parent]:
                raise RecordProblem(
                    f"{side} looks like a Debezium message, with its columns in {wrapper}; set decode to debezium"
                )
        item = _match_names(item, data_type.names, side)
    return None if item is None else convert(item)


def _sort(names: Collection[str]) -> list[str]:
    """Sort an object's names as a VARIANT stores them."""
    return sorted(names, key=lambda name: name.encode("utf-16-be"))


def _format_json(item: Any) -> str:
    """Format a JSON value as Spark prints a VARIANT."""
    if isinstance(item, dict):
        return f"{{{','.join(f'{_format_json(name)}:{_format_json(item[name])}' for name in _sort(item))}}}"
    if isinstance(item, list):
        return f"[{','.join(map(_format_json, item))}]"
    if isinstance(item, float):
        return format_float(item, "double")
    return format(item, "f") if isinstance(item, Decimal) else json.dumps(item, ensure_ascii=False)


def _convert_headers(pairs: Any) -> list[dict[str, Any]] | None:
    if pairs is None:
        return None
    if not isinstance(pairs, list) or not all(isinstance(pair, list) and len(pair) == 2 for pair in pairs):
        raise RecordProblem(variant.HEADERS_FORM)
    if not all(isinstance(name, str) for name, _ in pairs):
        raise RecordProblem(variant.HEADERS_FORM)
    return [{"key": name, "value": _convert_header(item)} for name, item in pairs]


def _convert_header(item: Any) -> Any:
    if type(item) is int:
        return item.to_bytes(8, "big", signed=True)
    try:
        return None if item is None else _build_converter("header", DeltaType("binary"), "fail")(item)
    except RecordProblem:
        raise RecordProblem(variant.HEADERS_FORM) from None


def _convert_timestamp(item: Any, flat: bool) -> int | None:
    if item is None or type(item) is int:
        return item and item * 1000
    micros: int | None = scalars.parse_text(item, "timestamp") if flat and isinstance(item, str) else None
    if micros is None:
        raise RecordProblem("timestamp should be milliseconds since 1970, as an integer", "INVALID_TIMESTAMP")
    return micros
