"""Convert the rows of an Arrow table to a topic's types, as `tabular` and `values.conversion` do."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest import columns
from lakelog.ingest.files import arrow
from lakelog.ingest.inputs.tabular import ASSIGNED_COLUMNS, validate_names
from lakelog.ingest.values import conversion, leading_zeros, numbers, scalars, times
from lakelog.ingest.values import native_records as records
from lakelog.ingest.values.converter import Converter
from lakelog.ingest.values.native_records import NewColumn, Record, RecordProblem
from lakelog.ingest.values.scalars import MICROS_PER_DAY
from lakelog.ingest.values.texts import is_number, is_parsed
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.model.records import Types
from lakelog.storage.deltars.rows import from_arrow_type

if TYPE_CHECKING:
    import pyarrow

VOID = DeltaType("void")
METADATA_TYPES = {
    "headers": DeltaType(
        "array", elementType=build_struct([("key", DeltaType("string")), ("value", DeltaType("binary"))])
    ),
    "tombstone": DeltaType("boolean"),
    "partition": DeltaType("integer"),
    "expected_offset": DeltaType("long"),
}


class RowParser:
    """Parses the rows of a table from `arrow.normalize_table`. ``missing`` lists the value fields that it lacks.

    Raises:
        InvalidRequest: A key column is missing, or a column is unknown or has an incompatible type.
    """

    def __init__(self, table: pyarrow.Table, types: Types, policy: str) -> None:
        found = {field.name: from_arrow_type(field.type) for field in table.schema if field.name != arrow.PROBLEM}
        self.flat = columns.is_flat(found, [name for name in found if columns.is_struct(found[name])], types)
        known = columns.list_known_names(types, flat=self.flat)
        renames = columns.match_names(found, known)
        self._table = table.rename_columns([renames.get(name, name) for name in table.column_names])
        self.columns = {
            renames.get(name, name): found[name] for name in found if name in known or not columns.is_index(name)
        }
        self._packs_value = self.flat and columns.is_struct(types.value)
        if policy == "add" and self._packs_value:
            for name in sorted(self.columns.keys() - {*known, *ASSIGNED_COLUMNS}):
                if self.columns.pop(name) != VOID:
                    raise NewColumn(name)
        validate_names(list(self.columns), types, flat=self.flat, ignore_unknown=policy == "ignore")
        prefix = "_" if self.flat else ""
        self._readers = [
            self._plan_side("key", types.key, "fail"),
            self._plan_side("value", types.value, policy),
            *(self._plan_column(prefix + name, data_type, "fail") for name, data_type in METADATA_TYPES.items()),
            self._plan_timestamp(f"{prefix}timestamp"),
        ]
        is_nested = not self.flat and columns.is_struct(types.value)
        present = set(map(columns.fold_name, self.columns.get("value", VOID).names if is_nested else self.columns))
        names = columns.list_names("value", types.value)
        self.missing = [name for name in names if columns.fold_name(name) not in present]

    def read_rows(self) -> Iterator[dict[str, Any]]:
        """Yield the table's rows."""
        names = [*self.columns, arrow.PROBLEM]
        try:
            values = [records.to_python(self._table[name]) for name in names]
        except UnicodeDecodeError as error:
            raise InvalidRequest("A string in the table is not UTF-8 text.", effect=NOTHING_WRITTEN) from error
        return (dict(zip(names, row, strict=True)) for row in zip(*values, strict=True))

    def count_leading_zeros(self, types: Types) -> dict[str, int]:
        """Count the strings with leading zeros in each column that feeds a number, by warning."""
        from pyarrow import compute

        targets = {field.name: field.dataType for side in vars(types).values() for field in side.fields}
        matches = {
            leading_zeros.describe(name, target): compute.match_substring_regex(self._table[name], r"^0\d")
            for name, target in targets.items()
            if self.columns.get(name) == DeltaType("string") and is_number(target.simpleString())
        }
        return {warning: count for warning, found in matches.items() if (count := compute.sum(found).as_py())}

    def parse(self, row: Mapping[str, Any]) -> Record:
        """Convert a row, or raise `RecordProblem`."""
        if row[arrow.PROBLEM] is not None:
            raise RecordProblem(row[arrow.PROBLEM])
        record = Record(*[read(row) for read in self._readers])
        if self._packs_value and record.tombstone and not records.has_content(record.value):
            record.value = None
        return record

    def _plan_side(self, side: str, target: Any, policy: str) -> Converter:
        if not self.flat or not target.fields:
            return self._plan_column(side, target, policy)
        readers = [(field.name, self._plan_column(field.name, field.dataType, policy)) for field in target.fields]
        return lambda row: {name: read(row) for name, read in readers}

    def _plan_column(self, name: str, target: DeltaType, policy: str) -> Converter:
        convert = plan_conversion(self.columns.get(name, VOID), target, name, policy)
        return lambda row: convert(row.get(name))

    def _plan_timestamp(self, name: str) -> Converter:
        source = self.columns.get(name, VOID).simpleString()
        if source not in (*numbers.INTEGERS, "date", "timestamp", "timestamp_ntz", "void"):
            raise InvalidRequest(
                f"Column {name} is {source}; a timestamp must be a TIMESTAMP or integer milliseconds since 1970."
            )
        factor = 1000 if source in numbers.INTEGERS else MICROS_PER_DAY if source == "date" else 1
        return lambda row: row.get(name) and row[name] * factor


def plan_conversion(source: DeltaType, target: DeltaType, name: str, policy: str) -> Converter:
    """Return the function that converts a column's values, or raise `InvalidRequest` if no lossless one exists."""
    if source in (target, VOID):
        return lambda value: value
    convert = _plan_nested(source, target, name, policy) or _plan_scalar(
        source.simpleString(), target.simpleString(), name
    )
    return lambda value: None if value is None else convert(value)


def _plan_nested(source: DeltaType, target: DeltaType, name: str, policy: str) -> Converter | None:
    if source.elementType and target.elementType:
        element = plan_conversion(source.elementType, target.elementType, f"{name}[]", policy)
        return lambda items: list(map(element, items))
    if source.keyType and source.valueType and target.keyType and target.valueType:
        key = plan_conversion(source.keyType, target.keyType, f"{name}.keys[]", "fail")
        value = plan_conversion(source.valueType, target.valueType, f"{name}[]", policy)
        return lambda pairs: [(key(left), value(right)) for left, right in pairs]
    if not source.word == target.word == "struct":
        return None
    renames = columns.match_names(source.names, target.names) if name in ("key", "value") else {}
    origins = {renames.get(field.name, field.name): field for field in source.fields}
    unknown = [field for field in origins if field not in target.names]
    if policy == "add" and (new := [field for field in unknown if origins[field].dataType != VOID]):
        raise NewColumn(f"{name}.{new[0]}")
    if unknown and policy == "fail":
        raise conversion.build_unknown_column_error(unknown, target.names, f"{name}.")
    plans = [
        (field.name, origin.name, plan_conversion(origin.dataType, field.dataType, f"{name}.{field.name}", policy))
        for field in target.fields
        for origin in [origins.get(field.name, field)]
    ]
    return lambda fields: {field: convert(fields.get(origin)) for field, origin, convert in plans}


def _plan_scalar(source: str, target: str, name: str) -> Converter:
    def check(convert: Converter) -> Converter:
        def convert_or_raise(value: Any) -> Any:
            if (converted := convert(value)) is None:
                raise records.build_mismatch(name, _format_value(value, source), target, typed=source != "string")
            return converted

        return convert_or_raise

    def decode(data: bytes) -> str:
        try:
            return data.decode()
        except UnicodeDecodeError as error:
            raise RecordProblem(f"{name} is not UTF-8 text") from error

    if {source, target} == {"string", "binary"}:
        return str.encode if source == "string" else decode
    if source == "string" and is_parsed(target):
        return check(lambda text: scalars.parse_text(text, target))
    if source in numbers.INTEGERS and target in numbers.INTEGERS:
        return check(lambda number: scalars.to_integer(number, target))
    if is_number(source) and is_number(target):
        return check(lambda number: _convert_number(number, source, target))
    if source in ("date", "timestamp_ntz") and target in times.DATETIME_PATTERNS:
        return check(lambda time: scalars.from_micros(time * MICROS_PER_DAY if source == "date" else time, target))
    raise conversion.build_type_error(name, source, target)


def _format_value(value: Any, type_name: str) -> str:
    if type_name in numbers.FLOATS:
        return records.format_float(value, type_name)
    if type_name == "timestamp_ntz":
        return records.format_time(value)
    return format(value, "f") if isinstance(value, Decimal) else str(value)


def _convert_number(number: Any, source: str, target: str) -> Any:
    """Convert between numeric types. Return None if the result would have other digits."""
    text = _format_value(number, source)
    if target not in numbers.FLOATS:
        is_exact = source not in numbers.FLOATS or abs(number) < conversion.EXACT_LIMITS[source]
        return scalars.parse_text(text, target, typed=True) if is_exact else None
    if not math.isfinite(number):
        return number
    rounded = scalars.to_finite(float(number), target)
    if rounded is None or (rounded == number and not isinstance(number, Decimal)):
        return rounded
    is_same = abs(rounded) < conversion.EXACT_LIMITS[target] and Decimal(_format_value(rounded, target)) == Decimal(
        text
    )
    return rounded if is_same else None
