"""Parse the nested fields of JSON that a mapping lifts into columns, as in ``data.*`` or ``address.city AS city``."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.ingest.columns import build_names_sql, fold_name, is_struct
from lakelog.ingest.inputs.tabular import ABSENT, INTERNAL, PROBLEM, TabularInput, get_column
from lakelog.ingest.values.variant import OBJECT, convert_variant
from lakelog.model.mapping import RowMapping, find_references, parse_lift
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.widening import build_struct

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType

Path = tuple[str, ...]


def trace_paths(mapping: RowMapping, targets: Mapping[str, DataType]) -> dict[Path, DataType]:
    """Return the topic's types by the folded paths of the nested fields that reach its columns unchanged."""
    by_name = {fold_name(name): data_type for name, data_type in targets.items()}
    traced: dict[Path, DataType] = {}
    for path, output in filter(None, map(parse_lift, mapping.select)):
        folded = tuple(map(fold_name, path))
        if output is None:
            traced |= {(*folded, name): data_type for name, data_type in by_name.items()}
        elif fold_name(output) in by_name:
            traced[folded] = by_name[fold_name(output)]
    return traced


def fit_type(seen: DataType, path: Path, traced: Mapping[Path, DataType]) -> DataType:
    """Replace the parts of an inferred type that would lose what the topic's columns can hold."""
    from pyspark.sql.types import NullType, StringType, StructType

    if path in traced:
        return _fit_to_target(seen, traced[path])
    if isinstance(seen, StructType) and seen.fields:
        return build_struct(
            {field.name: fit_type(field.dataType, (*path, fold_name(field.name)), traced) for field in seen}
        )
    if isinstance(seen, (NullType, StructType)) and any(other[:-1] == path for other in traced):
        # The object is always null or empty. A struct needs a field.
        return build_struct({f"{INTERNAL}unused_{'_'.join(path)}": StringType()})
    return seen


def _fit_to_target(seen: DataType, target: DataType) -> DataType:
    """Take the topic's type for nulls, for objects that are maps, and for numbers that a DOUBLE would round."""
    from pyspark.sql import types as T

    if isinstance(seen, T.StructType) and isinstance(target, T.StructType):
        fields = {field.name: field.dataType for field in target}
        return build_struct(
            {field.name: _fit_to_target(field.dataType, fields.get(field.name, field.dataType)) for field in seen}
        )
    if isinstance(seen, T.ArrayType) and isinstance(target, T.ArrayType):
        return T.ArrayType(_fit_to_target(seen.elementType, target.elementType))
    is_rounded = isinstance(seen, T.DoubleType) and isinstance(target, (T.DecimalType, T.IntegralType))
    is_map = isinstance(seen, T.StructType) and isinstance(target, T.MapType)
    return target if is_rounded or is_map or isinstance(seen, T.NullType) or isinstance(target, T.VariantType) else seen


def list_read_paths(mapping: RowMapping) -> list[Path]:
    """List the lower-case paths that a mapping reads inside objects. That of ``data.*`` is ``(data, *)``."""
    stars = [(*path, "*") for path, output in filter(None, map(parse_lift, mapping.select)) if output is None]
    paths = [*stars, *find_references(*mapping.expressions)]
    return [tuple(part.lower() for part in path) for path in paths if len(path) > 1]


def keep_paths(data_type: DataType, paths: Collection[Path]) -> DataType:
    """Remove the struct fields that are not on one of the lower-case paths. A path keeps all that is below its end."""
    if () in paths or not is_struct(data_type):
        return data_type
    below = {field.name: [path[1:] for path in paths if path[0] == field.name.lower()] for field in data_type}
    return build_struct({name: keep_paths(data_type[name].dataType, rest) for name, rest in below.items() if rest})


def track_absence(table: TabularInput, objects: Mapping[str, DataType], paths: Sequence[Path]) -> TabularInput:
    """Convert the VARIANT fields ``objects`` of the value to their types, and list what each record lacks in them.

    An absent field is listed by its dotted lower-case path. A field inside a null is not absent: it is NULL.
    """
    listed = get_column(table.rows, ABSENT, "array<string>")
    value = F.col("value")
    absent = [F.coalesce(listed, F.array())]
    problems = []
    for name, data_type in objects.items():
        json = F.col("value")[name]
        converted, problem = convert_variant(
            json,
            data_type,
            f"value.{name}",
            document=F.to_json(json),
            formats=table.origin.formats,
            ignore_unknown=True,
        )
        value = value.withField(quote_identifier(name), converted)
        problems.append(F.concat(F.lit("INVALID_RECORD\t"), problem))
        absent += _find_absent(json, (name.lower(),), data_type, paths)
    rows = table.rows.withColumns(
        {
            "value": value,
            ABSENT: F.when(F.col("value").isNull(), listed).otherwise(F.concat(*absent)),
            PROBLEM: F.coalesce(F.col(PROBLEM), *problems),
        }
    )
    return replace(table, origin=replace(table.origin, rows=rows))


def _find_absent(json: Column, path: Path, data_type: DataType | None, paths: Collection[Path]) -> Iterator[Column]:
    """Yield arrays of the paths below ``path`` that are read and that an object lacks."""
    fields = {field.name.lower(): field.dataType for field in getattr(data_type, "fields", ())}
    below = [other[len(path) :] for other in paths if other[: len(path)] == path and other != path]
    names = {name for rest in below for name in (fields if rest[0] == "*" else rest[:1])}
    members = F.try_variant_get(json, "$", OBJECT)
    present = F.transform(F.map_keys(members), lambda name: F.lower(name))
    missing = F.array_except(F.expr(build_names_sql(sorted(names))), present)
    yield F.coalesce(F.transform(missing, lambda name: F.concat(F.lit(f"{'.'.join(path)}."), name)), F.array())
    for name in sorted({rest[0] for rest in below if len(rest) > 1}):
        member = F.get(F.map_values(members), (F.array_position(present, name) - 1).cast("int"))
        yield from _find_absent(member, (*path, name), fields.get(name), paths)


def build_absence_sql(column: str, path: Path) -> str:
    """Build the SQL condition that a record lacks a column, or the field that ``path`` names within it."""
    nested = [".".join(path[: end + 1]).lower() for end in range(1, len(path))]
    return f"arrays_overlap({ABSENT}, {build_names_sql([column, *nested])})"
