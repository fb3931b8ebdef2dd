"""The result of a read without Spark: Arrow-backed rows with a small subset of the DataFrame API."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.model.arguments import validate_int
from lakelog.model.config import did_you_mean
from lakelog.model.conversions import to_pandas
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.storage.deltars.arrow_types import to_arrow_type

if TYPE_CHECKING:
    import pandas
    import pyarrow

ATOMIC = {
    "bool": "boolean",
    "int8": "byte",
    "int16": "short",
    "int32": "integer",
    "int64": "long",
    "float": "float",
    "double": "double",
    "string": "string",
    "large_string": "string",
    "string_view": "string",
    "binary": "binary",
    "large_binary": "binary",
    "binary_view": "binary",
    "date32[day]": "date",
    "null": "void",
}


# Upper bound for limits. Arrow and DataFusion reject much larger numbers.
MAX_LIMIT = 2**62
# Unsupported DataFrame attributes that get an explanatory error.
DATAFRAME_ATTRIBUTES = (
    "select",
    "filter",
    "where",
    "show",
    "groupBy",
    "join",
    "withColumn",
    "drop",
    "distinct",
    "agg",
    "write",
    "sort",
    "first",
    "head",
    "take",
    "printSchema",
    "createOrReplaceTempView",
    "toDF",
    "union",
    "alias",
    "dropDuplicates",
)
# Yields record batches, given the sort columns (possibly none) and an optional limit.
Reader = Callable[[Sequence[str], int | None], "Iterator[pyarrow.RecordBatch]"]


@dataclass(frozen=True)
class Rows:
    """Lazily evaluated rows. As with a DataFrame, every action reads them again."""

    schema: DeltaType
    read: Reader
    ordered: tuple[str, ...] = ()
    most: int | None = None
    # The schema of the batches, if it can have types that Delta lacks, such as DuckDB's TIME.
    arrow_schema: pyarrow.Schema | None = None

    @property
    def columns(self) -> list[str]:
        """The names of the columns."""
        return self.schema.names

    def __repr__(self) -> str:
        return f"<Rows {', '.join(f'{field.name}: {field.dataType.simpleString()}' for field in self.schema.fields)}>"

    def __getattr__(self, name: str) -> Any:
        if name in DATAFRAME_ATTRIBUTES:
            raise AttributeError(
                f"Rows is not a Spark DataFrame and has no attribute {name!r}. Use lake.sql(..., engine='duckdb'),"
                " or convert with toArrow(), toPandas() or collect(). For DataFrames, use Lake(spark, root)."
            )
        raise AttributeError(f"'Rows' object has no attribute {name!r}")

    def count(self) -> int:
        """Read the rows and return their count."""
        return sum(batch.num_rows for batch in self._batches())

    def limit(self, number: int) -> Rows:
        """Return at most ``number`` rows.

        Raises:
            InvalidRequest: ``number`` is not a non-negative integer.
        """
        validate_int("limit", number, least=0, needed=True)
        return replace(self, most=min(number, MAX_LIMIT if self.most is None else self.most))

    def orderBy(self, *columns: str) -> Rows:
        """Sort in ascending order, NULLs first. An earlier `limit` is applied before the sort.

        Raises:
            InvalidRequest: A column does not exist or is not sortable (STRUCT, MAP, ARRAY).
        """
        sortable = [field.name for field in self.schema.fields if not _is_nested(field.dataType)]
        for name in columns:
            if sortable.count(name) != 1:
                hint = "" if name in self.columns else did_you_mean(name, sortable)
                raise InvalidRequest(
                    f"The rows cannot be ordered by {name}.{hint} Order by one or more of: {', '.join(sortable)}."
                )
        if self.most is None:
            return replace(self, ordered=columns)
        return replace(self, read=self._sorted, ordered=columns, most=None)

    def collect(self) -> list[Record]:
        """Return all rows. A STRUCT becomes a `Record`, a MAP a dict, and an ARRAY used as a map key a tuple."""
        return list(self)

    def toLocalIterator(self) -> Iterator[Record]:
        """Return an iterator over the rows."""
        return iter(self)

    def __iter__(self) -> Iterator[Record]:
        names = self.columns
        for batch in self._batches():
            columns = [
                column_to_python(batch.column(index), field.dataType) for index, field in enumerate(self.schema.fields)
            ]
            for values in zip(*columns, strict=True):
                yield Record(values, names)

    def toArrow(self) -> pyarrow.Table:
        """Return the rows as an Arrow table, without the view types that some Arrow readers do not support."""
        import pyarrow

        batches = list(self._batches())
        if batches or self.arrow_schema is not None:
            return simplify_table(pyarrow.Table.from_batches(batches, None if batches else self.arrow_schema))
        return pyarrow.schema(
            [(field.name, to_arrow_type(field.dataType)) for field in self.schema.fields]
        ).empty_table()

    def toPandas(self) -> pandas.DataFrame:
        """Return the rows as a pandas DataFrame, with the same dtypes as `Topic.to_pandas`."""
        return to_pandas(self.toArrow())

    def _batches(self) -> Iterator[pyarrow.RecordBatch]:
        return (batch for batch in self.read(self.ordered, self.most) if batch.num_rows)

    def _sorted(self, order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
        """Load these rows and sort them in memory. This is the `Reader` for a sort that follows a limit."""
        return sort_batches(self._batches(), order_by, limit)


class Record(tuple):  # type: ignore[type-arg]
    """A tuple whose values are also accessible by name, like a Spark ``Row``."""

    names: Sequence[str]

    def __new__(cls, values: Sequence[Any], names: Sequence[str]) -> Record:  # noqa: D102
        record = super().__new__(cls, values)
        record.names = names
        return record

    def __getitem__(self, key: Any) -> Any:
        return super().__getitem__(self.names.index(key) if isinstance(key, str) else key)

    def __getattr__(self, name: str) -> Any:
        names = self.__dict__.get("names", ())
        if name not in names:
            raise AttributeError(name)
        return self[name]

    def __reduce__(self) -> tuple[Any, ...]:
        return Record, (tuple(self), list(self.names))

    def asDict(self) -> dict[str, Any]:
        """Return the row as a dict."""
        return dict(zip(self.names, self, strict=True))


def sort_batches(
    batches: Iterable[pyarrow.RecordBatch], order_by: Sequence[str], limit: int | None
) -> Iterator[pyarrow.RecordBatch]:
    """Apply a `Reader`'s sort and limit to batches. Only a sort without a limit holds them all in memory."""
    import pyarrow

    if limit == 0:
        return
    if not order_by and limit is None:
        yield from batches
        return
    kept: list[pyarrow.RecordBatch] = []
    count = 0

    def select_first() -> list[pyarrow.RecordBatch]:
        rows = sort_table(pyarrow.Table.from_batches(kept), order_by)
        return list(rows.slice(0, limit).to_batches(max_chunksize=10_000))

    for batch in batches:
        kept.append(simplify_table(batch))
        count += batch.num_rows
        if limit is not None and count >= 2 * limit:
            kept = select_first()
            count = limit
            if not order_by:
                break
    if kept:
        yield from select_first()


def sort_table(rows: pyarrow.Table, order_by: Sequence[str]) -> pyarrow.Table:
    """Sort an Arrow table as Spark does: NULL first, NaN after all other numbers."""
    import pyarrow
    from pyarrow import compute

    if not order_by:
        return rows
    rows = simplify_table(rows)
    keys = []
    for column in (rows.column(name) for name in order_by):
        if not pyarrow.types.is_null(column.type):
            # Arrow sorts NULL and NaN to the same end, so sort by validity first.
            keys += [compute.is_valid(column), column]
    if not keys:
        return rows
    names = [str(index) for index in range(len(keys))]
    return rows.take(
        compute.sort_indices(pyarrow.table(keys, names), sort_keys=[(name, "ascending") for name in names])
    )


def from_arrow_type(arrow: pyarrow.DataType) -> DeltaType:
    """Convert an Arrow type to a Delta type."""
    from pyarrow import types

    if types.is_struct(arrow):
        return build_struct(
            [(arrow.field(index).name, from_arrow_type(arrow.field(index).type)) for index in range(arrow.num_fields)]
        )
    if types.is_map(arrow):
        return DeltaType("map", keyType=from_arrow_type(arrow.key_type), valueType=from_arrow_type(arrow.item_type))
    if (
        types.is_list(arrow)
        or types.is_large_list(arrow)
        or types.is_list_view(arrow)
        or types.is_fixed_size_list(arrow)
    ):
        return DeltaType("array", elementType=from_arrow_type(arrow.value_type))
    if types.is_decimal(arrow):
        return DeltaType("decimal", f"{arrow.precision},{arrow.scale}")
    if types.is_timestamp(arrow):
        return DeltaType("timestamp" if arrow.tz else "timestamp_ntz")
    return DeltaType(ATOMIC.get(str(arrow), str(arrow)))


def simplify_table(rows: pyarrow.Table) -> pyarrow.Table:
    """Apply `simplify_type` to the columns of a table or record batch."""
    import pyarrow

    return rows.cast(pyarrow.schema([(field.name, simplify_type(field.type)) for field in rows.schema]))


def simplify_type(arrow: pyarrow.DataType) -> pyarrow.DataType:
    """Replace Arrow view types and list variants with the basic types that all readers support."""
    import pyarrow
    from pyarrow import types

    if types.is_struct(arrow):
        return pyarrow.struct(
            [(arrow.field(index).name, simplify_type(arrow.field(index).type)) for index in range(arrow.num_fields)]
        )
    if types.is_map(arrow):
        return pyarrow.map_(simplify_type(arrow.key_type), simplify_type(arrow.item_type))
    if types.is_list(arrow) or types.is_large_list(arrow) or types.is_fixed_size_list(arrow):
        return pyarrow.list_(simplify_type(arrow.value_type))
    return {"string_view": pyarrow.string(), "binary_view": pyarrow.binary()}.get(str(arrow), arrow)


EPOCH = datetime.datetime(1970, 1, 1)  # noqa: DTZ001


def column_to_python(column: pyarrow.Array, data_type: DeltaType) -> list[Any]:
    """Convert a column to Python values as PySpark does, except that a TIMESTAMP is in UTC, not naive local time.

    Timestamps are read as integers, because Arrow's own conversion imports pandas, which would dominate the run
    time. Casts are avoided where possible, because importing ``pyarrow.compute`` takes about 50 ms.
    """
    import pyarrow

    if pyarrow.types.is_timestamp(column.type) and column.type.unit == "us":
        column = column.view(pyarrow.int64())
    elif "timestamp" in data_type.simpleString():
        from pyarrow.compute import CastOptions

        micros = CastOptions(_replace_timestamps(column.type, pyarrow.timestamp("us")), allow_time_truncate=True)
        column = column.cast(options=micros).cast(_replace_timestamps(column.type, pyarrow.int64()))
    elif not _is_nested(data_type):
        return list(column.to_pylist())
    return [_value_to_python(value, data_type) for value in column.to_pylist()]


def _replace_timestamps(arrow: pyarrow.DataType, time: pyarrow.DataType) -> pyarrow.DataType:
    """Replace every timestamp type in ``arrow`` with ``time``."""
    import pyarrow
    from pyarrow import types

    if types.is_struct(arrow):
        return pyarrow.struct(
            [
                (arrow.field(index).name, _replace_timestamps(arrow.field(index).type, time))
                for index in range(arrow.num_fields)
            ]
        )
    if types.is_map(arrow):
        return pyarrow.map_(_replace_timestamps(arrow.key_type, time), _replace_timestamps(arrow.item_type, time))
    if types.is_list(arrow) or types.is_large_list(arrow) or types.is_fixed_size_list(arrow):
        return pyarrow.list_(_replace_timestamps(arrow.value_type, time))
    return time if types.is_timestamp(arrow) else simplify_type(arrow)


def _is_nested(data_type: DeltaType) -> bool:
    return data_type.word in ("struct", "map", "array", "variant")


def _value_to_python(value: Any, data_type: DeltaType) -> Any:
    if value is None:
        return None
    if data_type.word == "timestamp":
        return (EPOCH + datetime.timedelta(microseconds=value)).replace(tzinfo=datetime.UTC)
    if data_type.word == "timestamp_ntz":
        return EPOCH + datetime.timedelta(microseconds=value)
    if data_type.word == "variant":
        # Only Spark reads variants.
        from pyspark.sql.types import VariantVal

        return VariantVal(value["value"], value["metadata"])
    if data_type.word == "struct":
        return Record(
            [_value_to_python(value[field.name], field.dataType) for field in data_type.fields], data_type.names
        )
    if data_type.elementType is not None:
        return [_value_to_python(item, data_type.elementType) for item in value]
    if data_type.keyType is not None and data_type.valueType is not None:
        return {
            _make_hashable(_value_to_python(key, data_type.keyType)): _value_to_python(item, data_type.valueType)
            for key, item in value
        }
    return value


def _make_hashable(value: Any) -> Any:
    """Make a map key hashable by recursively converting arrays and maps to tuples."""
    if isinstance(value, dict):
        return tuple((key, _make_hashable(item)) for key, item in value.items())
    if isinstance(value, Record):
        return Record([_make_hashable(item) for item in value], value.names)
    return tuple(_make_hashable(item) for item in value) if isinstance(value, list) else value
