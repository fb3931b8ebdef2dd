"""Fit the types that lakelog inferred, which the setting ``inferred.columns`` lists, to later input.

A type changes only in ways that Delta applies without rewriting data. The input is measured by parsing it with roomier
types, so the same rules hold for every format and mapping.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Collection, Iterator
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.ingest.columns import fold_name, is_inferred, is_struct, list_awaited, list_names
from lakelog.ingest.inputs.guessing import SPARE_DIGITS, guess_type
from lakelog.ingest.inputs.tabular import TabularInput, flatten_type, flatten_types
from lakelog.ingest.request import RecordSource
from lakelog.ingest.values.scalars import INTEGER_LIMITS, MICROS_PER_DAY
from lakelog.model.mapping import RowMapping, find_references
from lakelog.model.names import quote_identifier
from lakelog.model.records import FLAT_FIELDS, Types, list_nested_types
from lakelog.model.spark_functions import F
from lakelog.model.widening import MAX_PRECISION, add_fields, build_struct, count_digits, map_leaves, plan_type_changes
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType, StructType

# The number of different values from which a column that was empty gets its type.
SAMPLE_VALUES = 5000
# The integer digits that each trial adds to a number's type: none for the most decimal places, then all, then some.
TRIAL_DIGITS = (0, MAX_PRECISION, 6)


def list_present(value: DataType, inferred: Collection[str]) -> list[str]:
    """List the inferred columns that the topic has, in its own spelling."""
    return [name for name in list_names("value", value) if is_inferred(name, inferred) and is_struct(value)]


def clear_empty_texts(
    source: TabularInput | RecordSource, types: Types, mapping: RowMapping, inferred: Collection[str]
) -> TabularInput | RecordSource:
    """Read ``""`` as NULL in CSV columns that have no type yet. Exports that quote every field write NULL like that."""
    if not inferred or not isinstance(source, TabularInput):
        return source
    read = [path[0] for path in find_references(*mapping.expressions)]
    known = set(map(fold_name, (*flatten_types(types), *FLAT_FIELDS, *read)))
    known -= set(map(fold_name, list_awaited(types.value, inferred)))
    texts = [name for name in source.text if fold_name(name) not in known and is_inferred(name, inferred)]
    cleared = {name: F.expr(f"nullif({quote_identifier(name)}, '')") for name in texts}
    return source.with_rows(frames.set_columns(source.rows, cleared))


def map_columns(value: DataType, names: Collection[str], convert: Callable[[DataType], DataType]) -> DataType:
    """Convert each atomic type within some columns of a value."""
    if not names:
        return value
    fields = flatten_type("value", value)
    return build_struct(fields | {name: map_leaves(fields[name], convert) or fields[name] for name in names})


def accept_zones(value: DataType, names: Collection[str]) -> DataType:
    """Return the type to parse. Delta widens a DATE only to TIMESTAMP_NTZ, which then holds the times in UTC."""
    from pyspark.sql.types import TimestampNTZType, TimestampType

    return map_columns(value, names, lambda leaf: TimestampType() if leaf == TimestampNTZType() else leaf)


def widen_rejected_date(value: DataType, inferred: Collection[str], error: InvalidRequest) -> DataType:
    """Widen an inferred DATE if the error says that the input has TIMESTAMP, which is rejected whatever its values."""
    if (error.details.get("expected"), error.details.get("actual")) != ("date", "timestamp"):
        return value
    path = error.details["column"].removeprefix("value.").replace("[]", "").split(".")
    return _add_time(value, path) if is_struct(value) and is_inferred(path[0], inferred) else value


def _add_time(current: DataType, path: list[str]) -> DataType:
    """Widen the DATE at a path of field names."""
    from pyspark.sql.types import ArrayType, DateType, StructType, TimestampNTZType

    if isinstance(current, ArrayType):
        return ArrayType(_add_time(current.elementType, path))
    if isinstance(current, StructType) and path:
        fields = flatten_type("value", current)
        names = [name for name in fields if fold_name(name) == fold_name(path[0])]
        return build_struct(fields | {name: _add_time(fields[name], path[1:]) for name in names})
    return TimestampNTZType() if current == DateType() else current


def refine_new_column(value: DataType, name: str, rows: DataFrame) -> DataType:
    """Give a column that was just found in text the type that ``init`` would: exact decimals, dates and times."""
    fields = flatten_type("value", value)
    kinds = {nested.typeName() for nested in list_nested_types(fields[name])}
    if kinds.isdisjoint(("double", "string")) or not kinds.isdisjoint(("binary", "variant")):
        return value
    sample = rows.select(F.to_json(F.array(F.col("value")[name]))).distinct().limit(SAMPLE_VALUES).collect()
    guessed = guess_type(name, [json.loads(text, parse_float=Decimal)[0] for (text,) in sample])
    return build_struct(fields | {name: add_fields(guessed, fields[name])})


def keep_widened(declared: Any, current: Any, inferred: Collection[str]) -> DataType:
    """Return a declared value type with the current types of the inferred columns that have been widened since."""
    names = [name for name in list_present(current, inferred) if name in list_names("value", declared)]
    fields = flatten_type("value", declared)
    for name in names:
        with contextlib.suppress(InvalidConfig):
            plan_type_changes(fields[name], current[name].dataType)
            fields[name] = current[name].dataType
    return build_struct(fields) if names else declared


def fit_types(value: DataType, names: Collection[str], parse: Callable[[DataType], DataFrame]) -> DataType:
    """Widen some columns of a value as far as the input needs. A value that no wider type holds is left to fail.

    ``parse`` returns the rows of a request for a value type. Cost: one Spark job, or three if a record is invalid.
    """
    fitted = value
    for digits in TRIAL_DIGITS:
        trial = cast("StructType", map_columns(fitted, names, partial(_choose_trial_type, digits)))
        sizes = [size for name in names for size in _measure(F.col("value")[name], trial[name].dataType)]
        problems, *largest = parse(trial).agg(F.count("problem"), *map(F.max, sizes)).collect()[0]
        fitted = map_columns(fitted, names, partial(_widen, iter(largest)))
        if not problems:
            break
    return fitted


def _choose_trial_type(added_digits: int, current: DataType) -> DataType:
    from pyspark.sql.types import DecimalType, DoubleType, TimestampType

    if size := count_digits(current):
        return DecimalType(MAX_PRECISION, max(size.places, MAX_PRECISION - size.whole - added_digits))
    return {"date": TimestampType(), "float": DoubleType()}.get(current.typeName(), current)


def _measure(column: Column, trial: Any) -> list[Column]:
    """Return two numbers for each atomic type, in the order of `map_leaves`: a value's magnitude and its detail.

    The detail is a number's decimal places, or else 1 if a DATE or a FLOAT would not hold the value.
    """
    kind = trial.typeName()
    if kind == "struct" and trial.fields:
        return [size for field in trial for size in _measure(column[field.name], field.dataType)]
    if kind in ("array", "map"):
        items, inner = (column, trial.elementType) if kind == "array" else (F.map_values(column), trial.valueType)

        def find_largest(index: int) -> Column:
            return F.array_max(F.transform(items, lambda item: _measure(item, inner)[index]))

        return [find_largest(index) for index in range(len(_measure(column, inner)))]
    if kind == "decimal":
        zeros = F.length(F.regexp_extract(column.cast("string"), r"(0*)(E.*)?$", 1))
        return [F.abs(column), F.when(column != 0, trial.scale - zeros)]
    if kind == "timestamp":
        return [F.lit(0), (F.unix_micros(column) % MICROS_PER_DAY != 0).cast("int")]
    return [F.lit(0), (column.cast("float") != column).cast("int") if kind == "double" else F.lit(0)]


def _widen(measured: Iterator[Any], current: DataType) -> DataType:
    """Return a type for the next two results of `_measure`."""
    from pyspark.sql.types import DecimalType, DoubleType, LongType, TimestampNTZType

    magnitude = int(next(measured) or 0)
    detail = max(next(measured) or 0, 0)
    size = count_digits(current)
    name = current.simpleString()
    if size is None:
        return {"date": TimestampNTZType(), "float": DoubleType()}.get(name, current) if detail else current
    if name in INTEGER_LIMITS and not detail and magnitude < INTEGER_LIMITS["bigint"]:
        return current if magnitude < INTEGER_LIMITS[name] else LongType()
    needed = len(str(magnitude))
    places = max(detail, 2) if detail > size.places else size.places
    whole = needed + SPARE_DIGITS if needed > size.whole else size.whole
    fits = max(needed, size.whole) + places <= MAX_PRECISION
    return DecimalType(min(whole + places, MAX_PRECISION), places) if fits else current
