"""Convert input that has columns (DataFrames, CSV, Parquet, mapped rows) into a request."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import (
    build_names_sql,
    fold_name,
    is_flat,
    is_index,
    is_struct,
    list_known_names,
    list_names,
    match_names,
)
from lakelog.ingest.inputs.ignored_deletes import describe_ignored_deletes
from lakelog.ingest.request import MARKED_ROW, REST_OF_FILE, Request
from lakelog.ingest.values.conversion import (
    build_unknown_column_error,
    cast_column,
    complete_conversion,
    convert_column,
    convert_timestamp,
    is_cast_by_merge,
)
from lakelog.model.delete_signs import list_delete_words
from lakelog.model.names import quote_identifier
from lakelog.model.records import HEADERS, Types, build_not_null_sql, coalesce_problems
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint
from lakelog.model.widening import build_struct

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType

# Columns of `Topic.latest` that an append assigns itself.
ASSIGNED_COLUMNS = ("_offset", "_version")

# Internal columns travel beside the input's own, which may have any name. Only SRC and BLOCK are always present.
INTERNAL = "__lakelog_"
# The request's columns of the same names.
SRC, BLOCK, LINE, ROW_ORDER, PROBLEM, RAW = (
    INTERNAL + name for name in ("src", "block", "line", "row_order", "problem", "raw")
)
# Why a row could not be read, and whether that makes the rest of its file unreadable.
CORRUPT = f"{INTERNAL}corrupt"
REST = f"{INTERNAL}rest"
# The value was NULL before it was split into columns.
NO_VALUE = f"{INTERNAL}no_value"
# A DataFrame with this column becomes a request with ``is_unordered``.
UNORDERED = f"{INTERNAL}unordered"
# The prefix of further columns that pass through to the request.
EXTRA = f"{INTERNAL}extra_"
# The input columns, and fields of a value struct, that a row's file or JSON object does not have.
ABSENT = f"{EXTRA}absent"
# The prefix of a topic column's value as far as the CSV reader has found it: a struct of ``text`` and ``value``.
PARSED = f"{INTERNAL}parsed_"
# A column of the request: the source says that the key existed before, and would not report a change of the key.
IS_UPDATE = "is_update"


@dataclass(frozen=True)
class TabularInput:
    """Input rows with a schema of their own.

    Attributes:
        origin: The properties of the future request. Its rows still have the input's columns and the internal ones.
        flat: The fields of key and value are separate columns, and metadata columns start with an underscore.
        text: The string columns to parse into the topic's types, as in CSV.
        null_is_delete: A NULL value is a delete. False for CSV unless the user specified the NULL text.
        mapped: The columns are the result of a mapping, which is always flat.
        may_be_untyped: A column without values may have an arbitrary type, as in Parquet files from pandas.
        casts_like_merge: Plain columns get the topic's types as in a MERGE, even if that rounds their values.
    """

    origin: Request
    flat: bool
    text: frozenset[str] = frozenset()
    null_is_delete: bool = True
    mapped: bool = False
    may_be_untyped: bool = False
    casts_like_merge: bool = False

    @property
    def rows(self) -> DataFrame:
        """The rows, including internal columns."""
        return self.origin.rows

    @property
    def columns(self) -> dict[str, DataType]:
        """The input's own columns and their types."""
        return {field.name: field.dataType for field in self.rows.schema if not field.name.startswith(INTERNAL)}

    def with_rows(self, rows: DataFrame, **changes: Any) -> TabularInput:
        """Return a copy with other rows and any further fields changed."""
        return replace(self, origin=replace(self.origin, rows=rows), **changes)

    def rename(self, renames: Mapping[str, str]) -> TabularInput:
        """Return a copy with columns renamed."""
        if not renames:
            return self
        rows = self.rows.toDF(*[renames.get(name, name) for name in self.rows.columns])
        if ABSENT in rows.columns:
            lookup = f"map_from_arrays({build_names_sql(renames)}, {build_names_sql(renames.values())})"
            rows = rows.withColumn(
                ABSENT, F.expr(f"transform({ABSENT}, `a name` -> coalesce({lookup}[`a name`], `a name`))")
            )
        return self.with_rows(rows, text=frozenset(renames.get(name, name) for name in self.text))

    def match_columns(self, types: Types) -> TabularInput:
        """Give the columns the topic's spelling, drop a pandas index, and decide what a column named key is."""
        columns = self.columns
        structs = [name for name, data_type in columns.items() if is_struct(data_type)]
        flat = self.mapped or is_flat(columns, structs, types)
        known = list_known_names(types, flat=flat)
        indexes = [name for name in columns if is_index(name) and name not in known]
        table = self.with_rows(self.rows.drop(*indexes) if indexes else self.rows, flat=flat)
        return table.rename(match_names(columns, known))

    def request(self, types: Types, *, raw: bool = False, ignore_unknown: bool = False) -> Request:
        """Convert the columns to the topic's types. Runs no Spark job.

        Raises:
            InvalidRequest: A key column is missing, or a column is unknown or has an incompatible type.
        """
        table = self.match_columns(types)
        if ignore_unknown and not self.origin.reads_deletes:
            table = table.keep_delete_marks(without=flatten_types(types))
        return table._convert(types, raw=raw, ignore_unknown=ignore_unknown)

    def keep_delete_marks(self, without: Collection[str] = ()) -> TabularInput:
        """Put the marks of deletes into `MARKED_ROW`, so that staging sees them although their columns are dropped."""
        dropped = {name: kind for name, kind in self.columns.items() if name not in without}
        sentence = describe_ignored_deletes(build_struct(dropped))
        if sentence is None:
            return self
        earlier = get_column(self.rows, EXTRA + MARKED_ROW, "string")
        return self.with_rows(self.rows.withColumn(EXTRA + MARKED_ROW, F.coalesce(earlier, sentence)))

    def _convert(self, types: Types, *, raw: bool, ignore_unknown: bool) -> Request:
        from pyspark.sql.types import StructType

        columns = self.columns
        prefix = "_" if self.flat else ""
        validate_names(list(columns), types, flat=self.flat, ignore_unknown=ignore_unknown)
        problems = [get_column(self.rows, CORRUPT, "string")]
        # Spark copies the rows once they are numbered. Unpacking the parsed values first spares it their structs.
        added = {ROW_ORDER: F.monotonically_increasing_id()}

        def convert(name: str, target: DataType | str, *, lenient: bool = False) -> Column:
            if name not in columns:
                return F.lit(None).cast(target)
            known = self._find_parsed(name, target)
            if known is not None:
                assert not isinstance(target, str)
                added[PARSED + name] = known
                text = F.col(quote_identifier(name))
                found = F.col(quote_identifier(PARSED + name))
                parsed, mismatch = complete_conversion(text, found, target.simpleString(), name, self.origin.formats)
                problems.append(mismatch)
                return parsed
            if self.casts_like_merge and name not in self.text and not isinstance(target, str):
                is_key = name in flatten_type("key", types.key)
                if is_cast_by_merge(columns[name].simpleString(), target.simpleString(), is_key=is_key):
                    cast, mismatch = cast_column(F.col(quote_identifier(name)), target, name)
                    problems.append(mismatch)
                    return cast
            column, problem = convert_column(
                F.col(quote_identifier(name)),
                columns[name],
                target,
                name,
                text=name in self.text,
                ignore_unknown=lenient,
                formats=self.origin.formats,
            )
            problems.extend([] if problem is None else [problem])
            return column

        def pack(side: str, target: DataType, *, lenient: bool = False) -> Column:
            if not self.flat or not isinstance(target, StructType):
                return convert(side, target, lenient=lenient)
            return F.struct(
                *[convert(field.name, field.dataType, lenient=lenient).alias(field.name) for field in target]
            )

        key = pack("key", types.key)
        value = pack("value", types.value, lenient=ignore_unknown)
        headers = convert(f"{prefix}headers", HEADERS)
        tombstone = F.coalesce(convert(f"{prefix}tombstone", "boolean"), F.lit(False))
        partition = convert(f"{prefix}partition", "int")
        expected = convert(f"{prefix}expected_offset", "bigint")
        time_name = f"{prefix}timestamp"
        timestamp, timestamp_problem = convert_timestamp(
            F.col(time_name),
            columns.get(time_name),
            time_name,
            text=time_name in self.text,
            formats=self.origin.formats,
        )
        absent = self._find_absent(types)
        keeps_value = self.origin.partial and "value" not in columns
        if self.origin.partial and absent is not None and not self.flat and isinstance(types.value, StructType):
            empty = F.struct(*[F.lit(None).cast(field.dataType).alias(field.name) for field in types.value])
            value = F.coalesce(value, F.when(~tombstone & absent.isNotNull(), empty))
        if not self.null_is_delete and not keeps_value and not isinstance(types.value, StructType):
            if "value" not in columns and f"{prefix}tombstone" not in columns:
                raise InvalidRequest(
                    "The file has neither a value column nor a tombstone column: every record would be a delete."
                )
            problems.append(F.when(value.isNull() & ~tombstone, _describe_empty_value()))
        error_name = F.when(get_column(self.rows, REST, "boolean"), f"{REST_OF_FILE}\t").otherwise("INVALID_RECORD\t")
        problem = F.coalesce(
            get_column(self.rows, PROBLEM, "string"),
            F.concat(error_name, coalesce_problems(problems)),
            timestamp_problem,
        )
        original = F.lit(None).cast("string")
        if raw:
            as_json = F.to_json(F.struct(*[F.col(quote_identifier(name)) for name in columns]))
            # Readers set RAW only for records that are invalid or may be rejected later.
            original = F.coalesce(get_column(self.rows, RAW, "string"), F.when(problem.isNotNull(), as_json))
        has_value = ~F.coalesce(get_column(self.rows, NO_VALUE, "boolean"), F.lit(False))
        if self.flat and isinstance(types.value, StructType):
            # A delete whose value columns are all NULL has no value.
            value_names = set(types.value.names)
            present = StructType([field for field in self.rows.schema if field.name in value_names])
            has_value &= ~tombstone | F.expr(build_not_null_sql("", present))
        rows = self.rows.withColumns(added).select(
            F.col(SRC).alias("src"),
            F.col(BLOCK).alias("block"),
            F.col(LINE if LINE in self.rows.columns else ROW_ORDER).alias("line"),
            F.col(ROW_ORDER).alias("row_order"),
            partition.alias("partition"),
            key.alias("key"),
            value.alias("value"),
            headers.alias("headers"),
            timestamp.alias("timestamp"),
            tombstone.alias("tombstone"),
            expected.alias("expected_offset"),
            problem.alias("problem"),
            original.alias("raw"),
            has_value.alias("has_value"),
            *[
                F.col(quote_identifier(name)).alias(name.removeprefix(EXTRA))
                for name in self.rows.columns
                if name.startswith(EXTRA) and name != ABSENT
            ],
            *([] if absent is None else [absent.alias("absent")]),
        )
        if NO_VALUE in self.rows.columns:
            # These rows were records before the mapping, and a record without a key stays one.
            rows = rows.withColumn("key", F.when(F.expr(build_not_null_sql("key", types.key)), F.col("key")))
        if self.flat:
            # The test of row_order keeps Spark from folding the condition away. It would then inline the whole struct
            # at each use of a field, which is quadratic in the number of columns.
            rows = rows.withColumn("value", F.when((F.col("row_order") >= 0) & F.col("has_value"), F.col("value")))
        return replace(self.origin, rows=rows.drop("has_value"))

    def _find_parsed(self, name: str, target: DataType | str) -> Column | None:
        """Return the values that the reader has found for a text column, or None if it has not converted it."""
        schema: Any = self.rows.schema
        if name not in self.text or PARSED + name not in schema.names:
            return None
        if schema[PARSED + name].dataType["value"].dataType != target:
            return None
        parsed = F.col(quote_identifier(PARSED + name))
        # A mapping may have put other text in the column.
        return F.when(parsed["text"] == F.col(quote_identifier(name)), parsed["value"])

    def _find_absent(self, types: Types) -> Column | None:
        """Build the request's ``absent`` column, or return None if every row has every value field."""
        columns = self.columns
        names = list_names("value", types.value)
        is_nested = not self.flat and is_struct(types.value)
        if is_nested and "value" not in columns:
            return F.expr(build_names_sql(names))
        present = set(map(fold_name, list_names("value", columns["value"]) if is_nested else columns))
        missing = [name for name in names if fold_name(name) not in present]
        absent = build_names_sql(missing)
        is_delete = "value IS NULL" if is_nested else "false"
        if ABSENT in self.rows.columns:
            absent = f"array_intersect({build_names_sql(names)}, concat({absent}, {ABSENT}))"
            is_delete += f" AND NOT array_contains({ABSENT}, 'value')"
        elif not missing:
            return None
        elif NO_VALUE in self.rows.columns:
            is_delete = NO_VALUE
        return F.expr(f"if({is_delete}, NULL, {absent})")


def get_column(rows: DataFrame, name: str, sql_type: str) -> Column:
    """Return an optional column, or a typed NULL if it is absent."""
    return F.col(name) if name in rows.columns else F.lit(None).cast(sql_type)


def flatten_type(side: str, data_type: DataType) -> dict[str, DataType]:
    """Return the flat columns of a key or value: a struct's fields, or else one column named after the side."""
    from pyspark.sql.types import StructType

    if isinstance(data_type, StructType):
        return {field.name: field.dataType for field in data_type.fields}
    return {side: data_type}


def flatten_types(types: Types) -> dict[str, DataType]:
    """Return the flat columns of both key and value."""
    return flatten_type("key", types.key) | flatten_type("value", types.value)


def validate_names(names: list[str], types: Types, *, flat: bool, ignore_unknown: bool) -> None:
    """Reject missing key columns and unknown columns."""
    known = list_known_names(types, flat=flat)
    missing = [name for name in list_names("key", types.key) if flat and name not in names]
    if missing:
        raise InvalidRequest(
            f"The records have no column {', '.join(missing)}, which the key requires. Columns: {', '.join(names)}.",
            effect=NOTHING_WRITTEN,
            columns=missing,
        )
    unknown = [name for name in names if name not in known]
    if ignore_unknown and (flat or "value" in names):
        # Ignoring a column that differs from a missing one only in underscores would store NULLs in place of its data.
        absent = {name.lower(): name for name in known if name not in names}
        for name in unknown:
            if expected := absent.get(name.strip(" " if flat else " _").lower()):
                raise InvalidRequest(
                    f"The column {name!r} must be called {expected!r}.",
                    effect=NOTHING_WRITTEN,
                    fix="Rename it with select.",
                )
    elif unknown and all(name in ASSIGNED_COLUMNS for name in unknown):
        raise InvalidRequest(
            f"lakelog assigns these columns itself: leave out {', '.join(unknown)}.",
            effect=NOTHING_WRITTEN,
            columns=unknown,
        )
    elif unknown:
        remedy = None if flat else "Beside a column named key, other columns need a select mapping."
        if flat and (flags := [name for name in unknown if list_delete_words(name)]):
            remedy = (
                f"If {flags[0]} marks deletes, use {choose_hint('delete_when=', '--delete-when')}, or the dms preset"
                " for AWS DMS. Otherwise set unknown.columns=add or unknown.columns=ignore, which keep every row live."
            )
        raise build_unknown_column_error(unknown, known, remedy=remedy)


def _describe_empty_value() -> str:
    option = choose_hint("null=''", "--null ''")
    return (
        'the value is empty, which is ambiguous. Quote an empty string (""), flag deletes in a tombstone column,'
        f" or specify the NULL text: {option}"
    )
