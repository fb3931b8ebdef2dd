"""Convert Delta types to Arrow types, and cast Arrow columns to an evolved schema."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.delta_types import DeltaType, build_struct

if TYPE_CHECKING:
    import pyarrow

# Delta type name to pyarrow factory function.
ARROW_FACTORIES = {
    "boolean": "bool_",
    "byte": "int8",
    "short": "int16",
    "integer": "int32",
    "long": "int64",
    "float": "float32",
    "double": "float64",
    "string": "string",
    "binary": "binary",
    "date": "date32",
    "void": "null",
}


def to_arrow_type(data_type: DeltaType) -> pyarrow.DataType:
    """Convert a Delta type to an Arrow type. Timestamps have microsecond precision."""
    import pyarrow

    if data_type.word == "struct":
        return pyarrow.struct([(field.name, to_arrow_type(field.dataType)) for field in data_type.fields])
    if data_type.elementType is not None:
        return pyarrow.list_(to_arrow_type(data_type.elementType))
    if data_type.keyType is not None and data_type.valueType is not None:
        return pyarrow.map_(to_arrow_type(data_type.keyType), to_arrow_type(data_type.valueType))
    if data_type.word == "decimal":
        precision, scale = data_type.arguments.split(",")
        return pyarrow.decimal128(int(precision), int(scale))
    if data_type.word.startswith("timestamp"):
        return pyarrow.timestamp("us", "UTC" if data_type.word == "timestamp" else None)
    return getattr(pyarrow, ARROW_FACTORIES[data_type.word])()


def evolve_array(column: pyarrow.Array, source_type: DeltaType, target_type: DeltaType) -> pyarrow.Array:
    """Cast a column to a type with added fields or widened types, like `widening.widen_column` in Spark."""
    if source_type.simpleString() == target_type.simpleString():
        return column
    import pyarrow
    from pyarrow import compute

    if source_type.word == target_type.word and source_type.word in ("array", "map"):
        # Older pyarrow versions cannot add struct fields in a cast. Convert the elements, and reuse the validity and
        # offset buffers, which also works for a sliced array.
        column = column.cast(to_arrow_type(source_type))
        arrow_type = to_arrow_type(target_type)
        elements = evolve_array(column.values, _get_element_type(source_type), _get_element_type(target_type))
        children = [elements.cast(arrow_type.field(0).type)]
        return pyarrow.Array.from_buffers(
            arrow_type, len(column), column.buffers()[:2], offset=column.offset, children=children
        )
    if source_type.word != "struct" or target_type.word != "struct":
        return column.cast(to_arrow_type(target_type))
    names = source_type.names
    fields = [
        evolve_array(
            compute.struct_field(column, names.index(field.name)), source_type[field.name].dataType, field.dataType
        )
        if field.name in names
        else pyarrow.nulls(len(column), to_arrow_type(field.dataType))
        for field in target_type.fields
    ]
    # pyarrow 25 aborts the process if a map's entries have a mask, even one that marks no NULL.
    mask = column.is_null() if column.null_count else None
    return pyarrow.StructArray.from_arrays(fields, names=target_type.names, mask=mask)


def _get_element_type(collection: DeltaType) -> DeltaType:
    """Return the element type of an ARRAY, or the key-value STRUCT in which Arrow stores the entries of a MAP."""
    if collection.keyType is not None and collection.valueType is not None:
        return build_struct([("key", collection.keyType), ("value", collection.valueType)])
    assert collection.elementType is not None
    return collection.elementType
