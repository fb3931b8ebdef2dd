"""Read input through Arrow: pandas, polars and Arrow data, and Parquet files with nanosecond timestamps.

Nanoseconds are converted to microseconds. A row that would lose precision gets a message in the `PROBLEM` column.
"""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files import int96
from lakelog.ingest.files.tasks import map_files, ship_modules
from lakelog.model.names import quote_identifier

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession

SRC = "__lakelog_src"
PROBLEM = "__lakelog_corrupt"


def is_arrow(source: Any) -> bool:
    """Return whether an object converts to Arrow, as pandas, polars, pyarrow and DuckDB objects do."""
    return any(hasattr(source, name) for name in ("__arrow_c_stream__", "__arrow_c_array__")) or _is_lazy(source)


def _is_lazy(source: Any) -> bool:
    return type(source).__module__.startswith("polars") and type(source).__name__ == "LazyFrame"


def to_spark_frame(spark: SparkSession, source: Any) -> DataFrame:
    """Convert an in-memory table to a Spark DataFrame. See `normalize_table`."""
    table = normalize_table(source)
    return spark.createDataFrame(table, schema=to_ddl(table.schema))


def normalize_table(source: Any) -> pyarrow.Table:
    """Convert an in-memory table to Arrow types that Spark supports, adding the `PROBLEM` column.

    Raises:
        InvalidRequest: A column has an unsupported type.
    """
    import pyarrow

    table, problems = _to_arrow_table(source)
    schema = convert_schema(table.schema)
    parts = [cast_batch(batch, schema) for batch in table.to_batches()]
    combined = pyarrow.Table.from_batches(parts, pyarrow.schema([*schema, pyarrow.field(PROBLEM, pyarrow.string())]))
    if any(problems):
        cast_problems = combined.column(PROBLEM).to_pylist()
        merged = [problem or other for problem, other in zip(cast_problems, problems, strict=True)]
        combined = combined.set_column(len(schema), PROBLEM, pyarrow.array(merged, pyarrow.string()))
    return combined


def _to_arrow_table(source: Any) -> tuple[pyarrow.Table, Sequence[str | None]]:
    """Convert a source to an Arrow table. Also return each row's problem, or an empty sequence if there are none."""
    import pyarrow

    try:
        if type(source).__module__.startswith("pandas") and hasattr(source, "columns"):
            return _from_pandas(source)
        if _is_lazy(source):
            source = source.collect()
        if type(source).__module__.startswith("polars") and hasattr(source, "columns"):
            # Polars' stream has categories as dictionaries of string views, which Arrow cannot cast to strings.
            return source.to_arrow(), ()
        if hasattr(source, "__arrow_c_array__") and not hasattr(source, "__arrow_c_stream__"):
            return pyarrow.Table.from_batches([pyarrow.record_batch(source)]), ()
        return pyarrow.table(source), ()
    except (pyarrow.ArrowException, TypeError, ValueError) as error:
        raise InvalidRequest(f"Cannot convert the input to Arrow: {str(error).splitlines()[0][:300]}.") from error


def _from_pandas(source: Any) -> tuple[pyarrow.Table, Sequence[str | None]]:
    """Convert a pandas DataFrame, including a named index.

    NaN stays NaN in float columns. Elsewhere NaN, NA and NaT become NULL, but never imply a delete.
    """
    import pyarrow

    if any(name is not None for name in source.index.names):
        source = source.reset_index()
    arrays = []
    problems = []
    for index in range(source.shape[1]):
        column = source.iloc[:, index]
        is_float = getattr(column.dtype, "kind", "") == "f" and type(column.dtype).__module__.startswith("numpy")
        arrays.append(
            pyarrow.array(column.to_numpy(), from_pandas=False) if is_float else pyarrow.Array.from_pandas(column)
        )
        if source.columns[index] == "value" and not is_float:
            problems = _find_ambiguous_deletes(source, column)
    return pyarrow.Table.from_arrays(arrays, [str(name) for name in source.columns]), problems


def _find_ambiguous_deletes(source: Any, column: Any) -> list[str | None]:
    """Return a problem for each row whose ``value`` is NaN, NA or NaT and that is not flagged as a tombstone."""
    import pandas

    flag = next((source[name] for name in ("tombstone", "_tombstone") if name in source.columns), None)
    flagged = [False] * len(column) if flag is None else [item is True or str(item) == "True" for item in flag]
    missing = {pandas.NA: "NA", pandas.NaT: "NaT"}
    # pandas 3 turns None among strings into NaN, unless the column holds objects.
    advice = "to delete the key, use None in a column with dtype=object, or set the tombstone flag"
    problems: list[str | None] = []
    for value, is_missing, is_tombstone in zip(column, column.isna(), flagged, strict=True):
        ambiguous = is_missing and value is not None and not is_tombstone
        name = next((name for sentinel, name in missing.items() if value is sentinel), "NaN")
        problems.append(f"value is {name}, which is not treated as a delete; {advice}" if ambiguous else None)
    return problems


def convert_schema(schema: pyarrow.Schema) -> pyarrow.Schema:
    """Convert a schema to types that Spark supports.

    Raises:
        InvalidRequest: A column has an unsupported type or a duplicate name.
    """
    import pyarrow

    require_unique_names(schema.names)
    return pyarrow.schema([pyarrow.field(field.name, _convert_type(field.type, field.name)) for field in schema])


def require_unique_names(names: Sequence[str]) -> None:
    """Raise `InvalidRequest` if two columns have the same name, ignoring case."""
    seen: dict[str, str] = {}
    for name in names:
        if name.lower() in seen:
            raise InvalidRequest(
                f"Two columns have the same name: {seen[name.lower()]} and {name}.",
                effect=NOTHING_WRITTEN,
                fix="Rename or drop one of them.",
                columns=[name],
            )
        seen[name.lower()] = name


def _convert_type(data_type: Any, path: str) -> Any:
    import pyarrow
    from pyarrow import types

    wider = {"uint8": "int16", "uint16": "int32", "uint32": "int64", "halffloat": "float32", "date64[ms]": "date32"}
    if str(data_type) in wider:
        return getattr(pyarrow, wider[str(data_type)])()
    if types.is_uint64(data_type):
        return pyarrow.decimal128(20, 0)
    if types.is_dictionary(data_type):
        return _convert_type(data_type.value_type, path)
    if str(data_type) in ("string", "large_string", "string_view"):
        return pyarrow.string()
    if str(data_type) in ("binary", "large_binary", "binary_view") or types.is_fixed_size_binary(data_type):
        return pyarrow.binary()
    if types.is_decimal(data_type) and data_type.precision <= 38 and 0 <= data_type.scale <= data_type.precision:
        return pyarrow.decimal128(data_type.precision, data_type.scale)
    if types.is_timestamp(data_type):
        return pyarrow.timestamp("us", "UTC" if data_type.tz else None)
    if types.is_struct(data_type):
        return pyarrow.struct(
            [pyarrow.field(field.name, _convert_type(field.type, f"{path}.{field.name}")) for field in data_type]
        )
    if types.is_map(data_type):
        return pyarrow.map_(_convert_type(data_type.key_type, path), _convert_type(data_type.item_type, path))
    if (
        types.is_list(data_type)
        or types.is_large_list(data_type)
        or types.is_fixed_size_list(data_type)
        or "list_view" in str(data_type)
    ):
        return pyarrow.list_(_convert_type(data_type.value_type, f"{path}[]"))
    if (
        types.is_boolean(data_type)
        or types.is_integer(data_type)
        or types.is_floating(data_type)
        or types.is_date(data_type)
        or types.is_null(data_type)
    ):
        return data_type
    raise InvalidRequest(f"Column {path} has the unsupported type {data_type}. Cast it before the append.", column=path)


def to_ddl(schema: pyarrow.Schema) -> str:
    """Format a schema from `convert_schema` as Spark DDL."""
    return ", ".join(f"{quote_identifier(field.name)} {_to_sql_type(field.type)}" for field in schema)


def _to_sql_type(data_type: Any) -> str:
    from pyarrow import types

    names = {
        "bool": "BOOLEAN",
        "int8": "TINYINT",
        "int16": "SMALLINT",
        "int32": "INT",
        "int64": "BIGINT",
        "float": "FLOAT",
        "double": "DOUBLE",
        "string": "STRING",
        "binary": "BINARY",
        "date32[day]": "DATE",
        "null": "VOID",
    }
    if types.is_decimal(data_type):
        return f"DECIMAL({data_type.precision},{data_type.scale})"
    if types.is_timestamp(data_type):
        return "TIMESTAMP_LTZ" if data_type.tz else "TIMESTAMP_NTZ"
    if types.is_struct(data_type):
        fields = (f"{quote_identifier(field.name)}: {_to_sql_type(field.type)}" for field in data_type)
        return f"STRUCT<{', '.join(fields)}>"
    if types.is_map(data_type):
        return f"MAP<{_to_sql_type(data_type.key_type)}, {_to_sql_type(data_type.item_type)}>"
    return f"ARRAY<{_to_sql_type(data_type.value_type)}>" if types.is_list(data_type) else names[str(data_type)]


# ---- runs on the driver and on executors ----


def cast_batch(
    batch: pyarrow.RecordBatch, schema: pyarrow.Schema, known_problems: Mapping[int, str] | None = None
) -> pyarrow.RecordBatch:
    """Cast a batch to a schema from `convert_schema`. Report lossy casts in `PROBLEM`; missing columns are NULL."""
    import pyarrow
    from pyarrow import compute

    problems: list[str | None] = [None] * batch.num_rows
    for row, problem in (known_problems or {}).items():
        problems[row] = problem
    arrays = []
    for field in schema:
        index = batch.schema.get_field_index(field.name)
        if index < 0:
            arrays.append(pyarrow.nulls(batch.num_rows, field.type))
            continue
        column = batch.column(index)
        if pyarrow.types.is_timestamp(column.type) and column.type.unit == "ns":
            truncated = compute.multiply(compute.divide(column.cast(pyarrow.int64()), 1000), 1000)
            for row in compute.indices_nonzero(compute.not_equal(column.cast(pyarrow.int64()), truncated)).to_pylist():
                problems[row] = (
                    problems[row] or f"{field.name} has nanoseconds, but timestamps store microseconds: {column[row]}"
                )
            column = truncated.cast(column.type)
        try:
            arrays.append(column.cast(field.type))
        except pyarrow.ArrowException as error:
            problems = [problem or f"{field.name}: {error}" for problem in problems]
            arrays.append(pyarrow.nulls(batch.num_rows, field.type))
    return pyarrow.RecordBatch.from_arrays(
        [*arrays, pyarrow.array(problems, pyarrow.string())], [*schema.names, PROBLEM]
    )


# ---- Parquet ----


def read_parquet(spark: SparkSession, paths: Sequence[str]) -> DataFrame:
    """Read Parquet files with pyarrow, adding `SRC` and `PROBLEM`. A column missing from a file is NULL there.

    Raises:
        InvalidRequest: A column has an unsupported type, or different types in two files.

    Cost: two small Spark jobs, one of which reads every footer (downloading remote files to do so). The rows are read
    lazily, with one task per file.
    """
    import pyarrow

    ship_modules(int96.__name__)
    serialized = [bytes(row["schema"]) for row in map_files(spark, paths, read_file_schema, "schema BINARY").collect()]
    schema = merge_schemas([pyarrow.ipc.read_schema(pyarrow.py_buffer(data)) for data in serialized])
    read = functools.partial(read_parquet_batches, schema=schema, src=SRC)
    output_schema = pyarrow.schema(
        [pyarrow.field(SRC, pyarrow.string()), *schema, pyarrow.field(PROBLEM, pyarrow.string())]
    )
    return map_files(spark, paths, read, to_ddl(output_schema))


def merge_schemas(schemas: Sequence[pyarrow.Schema]) -> pyarrow.Schema:
    """Merge file schemas into one that Spark supports. A null-typed column takes its type from the other files.

    Raises:
        InvalidRequest: A column has an unsupported type, or different types in two files.
    """
    import pyarrow

    types: dict[str, Any] = {}
    for field in (field for schema in schemas for field in convert_schema(schema)):
        known = types.setdefault(field.name, field.type)
        if pyarrow.types.is_null(known):
            types[field.name] = field.type
        elif known != field.type and pyarrow.types.is_timestamp(known) and pyarrow.types.is_timestamp(field.type):
            # A time without a zone is UTC.
            types[field.name] = pyarrow.timestamp("us", "UTC")
        elif known != field.type and not pyarrow.types.is_null(field.type):
            raise build_type_conflict_error(
                f"column {field.name}: {_to_sql_type(known)} and {_to_sql_type(field.type)}"
            )
    return convert_schema(pyarrow.schema(types.items()))


def build_type_conflict_error(details: str) -> InvalidRequest:
    """Build the error for files whose column types conflict."""
    return InvalidRequest(
        f"The Parquet files have conflicting column types: {details}. Append them one by one, or cast the columns."
    )


def read_file_schema(_: str, data: Any) -> Iterator[pyarrow.RecordBatch]:
    """Yield a Parquet file's serialized Arrow schema."""
    import pyarrow
    from pyarrow import parquet as files

    yield pyarrow.RecordBatch.from_arrays(
        [pyarrow.array([files.read_schema(data).serialize().to_pybytes()], pyarrow.binary())], ["schema"]
    )


def read_parquet_batches(uri: str, data: Any, *, schema: pyarrow.Schema, src: str) -> Iterator[pyarrow.RecordBatch]:
    """Yield the rows of a Parquet file, cast to the schema from `merge_schemas`."""
    import pyarrow

    for batch, problems in int96.read_batches(data):
        yield cast_batch(batch, schema, problems).add_column(0, src, pyarrow.array([uri] * batch.num_rows))
