"""Key and value types, and Spark expressions for the size and validity of records. No I/O."""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.model.json_values import EPOCH
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType, StructType

HEADERS = "array<struct<key:string,value:binary>>"
RECORD_FIELDS = ("key", "value", "headers", "timestamp", "tombstone", "partition", "expected_offset")
# Columns of Spark's Kafka source that the log assigns itself.
KAFKA_FIELDS = ("topic", "offset", "timestampType")
FLAT_FIELDS = ("_timestamp", "_headers", "_tombstone", "_partition", "_expected_offset")
ROW_FIELDS = ("_partition", "_offset", "_timestamp", "_version")
# The only value field of a table whose columns are all in its key. It is always NULL, and is not published.
UNUSED_FIELD = "_unused"
MIN_TIMESTAMP_MS = -62135596800000
MAX_TIMESTAMP_MS = 253402300799999
FIXED_WIDTHS = {
    "boolean": 1,
    "tinyint": 1,
    "smallint": 2,
    "int": 4,
    "bigint": 8,
    "float": 4,
    "double": 8,
    "date": 4,
    "timestamp": 8,
    "timestamp_ntz": 8,
}
# Spelled out because the meaning of TIMESTAMP depends on spark.sql.timestampType.
LTZ = "timestamp_ltz"


@dataclass(frozen=True)
class Types:
    """A topic's key type and value type."""

    key: DataType
    value: DataType


def build_schema(**types: str | DataType) -> StructType:
    """Build a schema. Each argument is a DataType, the JSON name of an atomic type (``long``), or `HEADERS`."""
    from pyspark.sql.types import ArrayType, StructType

    headers = ArrayType(StructType().add("key", "string").add("value", "binary"))
    schema = StructType()
    for name, data_type in types.items():
        schema.add(name, headers if data_type == HEADERS else data_type)
    return schema


def build_lookup(numbers: Sequence[int], index: Column) -> Column:
    """Select ``numbers[index]`` for each row. This replaces a small broadcast join and saves its Spark job.

    The numbers are not inlined into Spark's generated code, so statements with different numbers share compiled code.
    """
    return F.get(F.split(F.lit(",".join(map(str, numbers))), ",").cast("array<bigint>"), index)


def build_constant(number: int, any_row: str) -> Column:
    """Build a constant that is not inlined into generated code. ``any_row`` is any non-null integer column."""
    return build_lookup((number,), build_zero(any_row))


def build_timestamp(ms: int, any_row: str) -> Column:
    """Build a timestamp `build_constant` from epoch milliseconds."""
    return F.timestamp_millis(build_constant(ms, any_row))


def as_datetime(ms: int) -> datetime.datetime:
    """Convert epoch milliseconds to a UTC datetime."""
    return EPOCH + datetime.timedelta(milliseconds=ms)


def build_zero(any_row: str) -> Column:
    """Build a 0 that prevents constant folding. ``any_row`` is any non-null integer column."""
    return F.col(any_row).bitwiseAND(F.lit(0)).cast("int")


def round_offset_down(offset: int) -> int:
    """Round an offset down to its six most significant bits, or to 0 if it is below 65536.

    The bound rarely changes, so Spark can reuse the generated scan code. Do not use it to read the log, where it
    would scan up to 1/32 of all files needlessly.
    """
    if offset < 65536:
        return 0
    shift = offset.bit_length() - 6
    return offset >> shift << shift


def parse_declared_type(text: str, *, what: str) -> DataType:
    """Parse a key or value type, given as a SQL type or as a field list. ``what`` is ``key`` or ``value``.

    Raises:
        InvalidConfig: The type is invalid or unsupported. Keys must be atomic types or STRUCTs of them, and VARCHAR
            and CHAR must be declared as STRING.
    """
    from pyspark.sql.types import StructType

    single = parse_ddl(f"`x` {text}")
    data_type = single[0].dataType if single is not None and len(single) == 1 else parse_ddl(text)
    if data_type is None or (isinstance(data_type, StructType) and not data_type.fields):
        raise InvalidConfig(
            f"{what}: {text!r} is not a valid type. Use a SQL type such as BINARY or STRING,"
            " or a field list such as: order_id BIGINT, region STRING."
        )
    data_type = make_nullable(data_type)
    for nested in list_nested_types(data_type):
        _validate_nested_type(nested, data_type, what)
    return data_type


def parse_ddl(ddl: str) -> StructType | None:
    """Parse a field list as it is written, or return None if it is invalid."""
    from pyspark.errors import PySparkException
    from pyspark.sql.types import StructType

    try:
        schema = StructType.fromDDL(ddl) if isinstance(ddl, str) else None
    except (PySparkException, ValueError):
        return None
    return schema if isinstance(schema, StructType) else None


# Types that Delta can store, that support equality, and that mean the same in every input format.
ATOMIC = (*FIXED_WIDTHS, "decimal", "string", "binary")
COMPLEX_TYPES = ("struct", "array", "map", "variant")
INVALID_NAME_CHARACTERS = " ,;{}()\n\t="


def _validate_nested_type(nested: DataType, declared: DataType, what: str) -> None:
    """Reject an unsupported type or field name in ``nested``, which is part of the type ``declared``."""
    from pyspark.sql.types import StructType

    sql_type = nested.simpleString()
    type_name = "string collate" if "collate" in sql_type.split("<")[0] else sql_type.split("<")[0].split("(")[0]
    label = sql_type if nested is declared else f"{sql_type} in {declared.simpleString()}"
    if type_name in ("varchar", "char"):
        raise InvalidConfig(
            f"{what}: {label[:200]} is not supported: its length would not be enforced everywhere. Use STRING."
        )
    if type_name not in ATOMIC and (what == "key" and type_name != "struct" or type_name not in COMPLEX_TYPES):
        raise InvalidConfig(
            f"{what}: {label[:200]} cannot be used: {type_name} values cannot be compared or stored reliably."
            " Use another type."
        )
    if isinstance(nested, StructType):
        lower_names = [name.lower() for name in nested.names]
        if len(set(lower_names)) < len(lower_names):
            raise InvalidConfig(f"{what}: duplicate field names (ignoring case): {', '.join(nested.names)[:300]}.")
        for name in nested.names:
            if not name or any(character in name for character in INVALID_NAME_CHARACTERS):
                raise InvalidConfig(
                    f"{what}: the field name {name!r} cannot be used: Delta does not allow spaces, line breaks, tabs"
                    " or any of ,;{}()= in names."
                )


def list_nested_types(data_type: DataType) -> list[DataType]:
    """Return a type and all the types nested in it."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if isinstance(data_type, StructType):
        return [data_type, *[nested for field in data_type.fields for nested in list_nested_types(field.dataType)]]
    if isinstance(data_type, ArrayType):
        return [data_type, *list_nested_types(data_type.elementType)]
    if isinstance(data_type, MapType):
        return [data_type, *list_nested_types(data_type.keyType), *list_nested_types(data_type.valueType)]
    return [data_type]


def format_ddl(data_type: DataType) -> str:
    """Format a type as DDL, with quoted field names and independent of ``spark.sql.timestampType``."""
    from pyspark.sql.types import ArrayType, MapType, StructType, TimestampType

    if isinstance(data_type, StructType):
        fields = ", ".join(
            f"{quote_identifier(field.name)}: {format_ddl(field.dataType)}" for field in data_type.fields
        )
        return f"struct<{fields}>"
    if isinstance(data_type, ArrayType):
        return f"array<{format_ddl(data_type.elementType)}>"
    if isinstance(data_type, MapType):
        return f"map<{format_ddl(data_type.keyType)}, {format_ddl(data_type.valueType)}>"
    return LTZ if isinstance(data_type, TimestampType) else data_type.simpleString()


def make_nullable(data_type: DataType) -> DataType:
    """Make every field and element of a type nullable, and drop field metadata."""
    from pyspark.sql.types import ArrayType, MapType, StructField, StructType

    if isinstance(data_type, StructType):
        return StructType([StructField(field.name, make_nullable(field.dataType)) for field in data_type.fields])
    if isinstance(data_type, ArrayType):
        return ArrayType(make_nullable(data_type.elementType))
    if isinstance(data_type, MapType):
        return MapType(make_nullable(data_type.keyType), make_nullable(data_type.valueType))
    return data_type


def list_flat_columns(key: DataType, value: DataType) -> list[tuple[str, str, str]]:
    """List the flattened view's columns as (name, ``key`` or ``value``, field name).

    A key or value that is not a STRUCT becomes a single column with an empty field name.

    Raises:
        InvalidConfig: Two columns would have the same name.
    """
    columns: list[tuple[str, str, str]] = []
    for side, kind in (("key", key), ("value", value)):
        columns += [(field, side, field) for field in kind.names] if kind.typeName() == "struct" else [(side, side, "")]  # type: ignore[attr-defined]
    seen: set[str] = {name.lower() for name in (*ROW_FIELDS, *FLAT_FIELDS)}
    for name, _, _ in columns:
        if name.lower() in seen:
            raise InvalidConfig(
                f"Two columns of the topic's view would be called {name}: rename a field of the key or of the value."
            )
        seen.add(name.lower())
    return columns


# Above this many fields of one type, process them as an array. With separate expressions for 2,000 fields, Spark's
# recursive plan rewrites take minutes.
MAX_INLINE_FIELDS = 8


def build_size_sql(path: str, data_type: DataType) -> str:
    """Build a SQL expression for the size of a key or value in bytes.

    Strings and binary values count their length, other atomic types a fixed width, a STRUCT the sum of its fields, and
    a collection the length of its JSON. ``path`` is the column's SQL name.
    """
    from pyspark.sql.types import StructType

    if isinstance(data_type, StructType):
        return " + ".join(
            _build_total_size_sql(field_type, paths) for field_type, paths in _group_fields_by_type(path, data_type)
        )
    name = data_type.simpleString()
    if name in ("string", "binary"):
        return f"CAST(coalesce(octet_length({path}), 0) AS BIGINT)"
    width = FIXED_WIDTHS.get(name, 16 if name.startswith("decimal") else None)
    if width is not None:
        return f"if({path} IS NULL, 0L, {width}L)"
    return f"CAST(coalesce(octet_length(to_json(struct({path}))), 0) AS BIGINT)"


def _group_fields_by_type(path: str, struct: StructType) -> list[tuple[DataType, list[str]]]:
    """Group a STRUCT's fields by type, as (type, SQL names) pairs."""
    groups: dict[str, tuple[DataType, list[str]]] = {}
    for field in struct.fields:
        groups.setdefault(field.dataType.simpleString(), (field.dataType, []))[1].append(
            f"{path}.{quote_identifier(field.name)}".lstrip(".")
        )
    return list(groups.values())


def _build_total_size_sql(data_type: DataType, paths: Sequence[str]) -> str:
    if len(paths) <= MAX_INLINE_FIELDS:
        return " + ".join(build_size_sql(path, data_type) for path in paths)
    return f"aggregate(array({', '.join(paths)}), 0L, (sum, one) -> sum + {build_size_sql('one', data_type)})"


def build_not_null_sql(path: str, data_type: DataType) -> str:
    """Build a SQL condition that a value, or any field of a STRUCT, is not NULL. The condition is never NULL.

    ``path`` is the column's SQL name, or "" to treat a DataFrame's columns as the STRUCT.
    """
    from pyspark.sql.types import StructType

    if not isinstance(data_type, StructType):
        return f"{path} IS NOT NULL"
    conditions = [
        build_not_null_sql(field_path, field_type)
        if isinstance(field_type, StructType)
        else f"coalesce({', '.join(paths)}) IS NOT NULL"
        for field_type, paths in _group_fields_by_type(path, data_type)
        for field_path in (paths if isinstance(field_type, StructType) else paths[:1])
    ]
    return f"({' OR '.join(conditions or ['false'])})"


def measure_record(types: Types, headers: Column) -> Column:
    """Compute a record's size in bytes, from the columns ``key`` and ``value`` and its headers."""
    size = F.expr(f"{build_size_sql('key', types.key)} + {build_size_sql('value', types.value)}")
    return size + sum_header_bytes(headers)


def sum_header_bytes(headers: Column) -> Column:
    """Compute the total size of header names and values in bytes."""

    def add_header(total: Column, header: Column) -> Column:
        return (
            total
            + F.coalesce(F.octet_length(header["key"]), F.lit(0))
            + F.coalesce(F.octet_length(header["value"]), F.lit(0))
        )

    return F.when(headers.isNull() | (F.size(headers) == 0), F.lit(0).cast("bigint")).otherwise(
        F.aggregate(headers, F.lit(0).cast("bigint"), add_header)
    )


def coalesce_problems(problems: Sequence[Column]) -> Column:
    """Select the first problem that is not NULL."""
    return F.coalesce(*problems, F.lit(None).cast("string"))


def find_timestamp_problem(problem: Column, ms: Column) -> Column:
    """Report INVALID_TIMESTAMP for an existing ``problem``, or for milliseconds outside the years 1 to 9999."""
    out_of_range = ~ms.between(MIN_TIMESTAMP_MS, MAX_TIMESTAMP_MS)
    text = F.coalesce(
        problem, F.when(out_of_range, F.concat(F.lit("timestamp is not in the years 1 to 9999: "), ms.cast("string")))
    )
    return F.concat(F.lit("INVALID_TIMESTAMP\t"), text)


def from_ms(ms: Column) -> Column:
    """Convert epoch milliseconds to a timestamp, or to NULL if they are out of range."""
    return F.when(ms.between(MIN_TIMESTAMP_MS, MAX_TIMESTAMP_MS), F.timestamp_millis(ms))
