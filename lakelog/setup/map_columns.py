"""Find the JSON objects whose field names are data, as in ``{"sku17": 3}``. A MAP holds them better than a STRUCT."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.ingest.inputs.guessing import guess_type, to_columns
from lakelog.model.widening import build_struct
from lakelog.sources.sample import Sample

if TYPE_CHECKING:
    from pyspark.sql.types import DataType, StructType

# Names with digits, such as ids and dates, are data from this count, if an average object has at most this share.
MIN_NUMBERED_NAMES = 20
MAX_NUMBERED_SHARE = 0.5
# Other names may be optional fields. They need stronger signs, and values of one type.
MIN_NAMES = 100
MAX_SHARE = 0.1


def propose_maps(sample: Sample, accept: Callable[[str, DataType], bool]) -> StructType:
    """Return the sample's schema with a MAP, at any depth, wherever ``accept`` agrees to a reason and a type."""
    columns = {column.name: column.dataType for column in sample.schema}
    for name in columns:
        if name not in (*sample.declared, *sample.stated):
            columns[name] = _rewrite(name, columns[name], (row.get(name) for row in sample.rows), accept)
    return build_struct(columns)


def _rewrite(
    path: str, data_type: DataType, values: Iterable[Any], accept: Callable[[str, DataType], bool]
) -> DataType:
    from pyspark.sql.types import ArrayType, MapType, NullType, StringType, StructType

    if isinstance(data_type, ArrayType):
        elements = (element for value in values if isinstance(value, list) for element in value)
        return ArrayType(_rewrite(path, data_type.elementType, elements, accept))
    if isinstance(data_type, NullType) and {} in values:
        # A nested field without a value becomes a STRING, which would reject the empty objects.
        return MapType(StringType(), data_type)
    if not isinstance(data_type, StructType):
        return data_type
    objects = [value for value in values if isinstance(value, dict) and value]
    fields = to_columns(objects)
    entries = [value for found in fields.values() for value in found]
    if _are_data(fields, len(objects)):
        proposed = MapType(StringType(), _rewrite(f"{path}.*", guess_type(path, entries), entries, accept))
        if accept(
            f"The {len(fields):,} field names in {path}, such as {next(iter(fields))}, look like data.", proposed
        ):
            return proposed
    return build_struct(
        {
            field.name: _rewrite(f"{path}.{field.name}", field.dataType, fields.get(field.name, ()), accept)
            for field in data_type
        }
    )


def _are_data(fields: Mapping[str, Sequence[Any]], object_count: int) -> bool:
    """Return whether there are many names, of which each object has few."""
    if len(fields) < MIN_NUMBERED_NAMES:
        return False
    share = sum(map(len, fields.values())) / (len(fields) * object_count)
    if all(any(map(str.isdigit, name)) for name in fields):
        return share <= MAX_NUMBERED_SHARE
    if len(fields) < MIN_NAMES or share > MAX_SHARE:
        return False
    return guess_type("", [value for found in fields.values() for value in found]).typeName() != "variant"
