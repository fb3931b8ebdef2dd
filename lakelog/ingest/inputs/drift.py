"""Schema drift: parse input under the topic's ``unknown.columns`` setting."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.ingest.columns import clean_name, fold_name, is_struct, list_names
from lakelog.ingest.inputs.inference import infer_text_types
from lakelog.ingest.inputs.json_lines import JsonLines, generalize
from lakelog.ingest.inputs.tabular import ASSIGNED_COLUMNS, TabularInput, flatten_type, flatten_types
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.values.texts import is_number
from lakelog.model.names import quote_identifier
from lakelog.model.records import FLAT_FIELDS, Types, make_nullable
from lakelog.model.spark_functions import F
from lakelog.model.widening import add_fields, build_struct, map_leaves, widen_column
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# The inferred types of a field that has no value yet: only nulls, or only empty objects.
UNTYPED = ("void", "struct<>")
# The types that Spark reads for a pandas column of only None, NaN or empty lists. Each has SQL that counts the
# column's values, and SQL for the same column without a type.
ARBITRARY_TYPES = {
    "int": ("count({})", "NULL"),
    "double": ("count({})", "NULL"),
    "array<int>": ("count(array_max({}))", "transform({}, item -> NULL)"),
}


def parse_with_drift(
    source: TabularInput | RecordSource, types: Types, policy: str, *, raw: bool, awaited: Collection[str] = ()
) -> tuple[Request, Types]:
    """Parse the input, and return the request with the types that the topic needs for it.

    The types differ from the topic's only under ``add``, or by the ``awaited`` columns. A new field is not added until
    its type is known. Finding new fields costs one Spark job for JSON and messages, and one for CSV that has some.
    """
    if isinstance(source, TabularInput) and source.may_be_untyped:
        source = _clear_arbitrary_types(source.match_columns(types), types, awaited, adds_all=policy == "add")
    if policy != "add" and not awaited:
        return source.request(types, raw=raw, ignore_unknown=policy == "ignore"), types
    if isinstance(source, TabularInput):
        seen = _infer_value(source.match_columns(types), types)
    elif isinstance(source, JsonLines) and policy != "add":
        seen = replace(source, wanted=awaited).infer_types(types).value
    else:
        seen = source.infer_types(types).value
    known = [*list_names("value", types.value), *awaited]
    cleaned = [clean_name(name) for name in list_names("value", seen) if clean_name(name) not in (name, "")]
    seen = respell_fields(seen, [*cleaned, *known])
    if policy != "add":
        seen = build_struct({name: kind for name, kind in flatten_type("value", seen).items() if name in awaited})
    complete = add_fields(types.value, seen)
    wider = drop_untyped(complete) or types.value
    # Parse strictly, untyped fields included, so that a field that inference missed is rejected and not lost.
    readable = fill_untyped(complete)
    request = source.request(Types(types.key, readable), raw=raw, ignore_unknown=policy == "ignore")
    if readable == types.value:
        return request, types
    rows = request.rows.withColumn("value", widen_column(F.col("value"), readable, wider))
    return replace(request, rows=rows), Types(types.key, wider)


def _clear_arbitrary_types(
    table: TabularInput, types: Types, awaited: Collection[str], *, adds_all: bool
) -> TabularInput:
    """Make the columns VOID that have no value, if their type would be rejected or become that of a new column.

    Cost: one Spark job, and none unless there is a column of such a type.
    """
    targets = flatten_types(types)
    doubtful = {}
    for name, data_type in table.columns.items():
        if name in targets:
            matters = not is_number(getattr(targets[name], "elementType", targets[name]).simpleString())
        else:
            matters = name not in FLAT_FIELDS and (adds_all or fold_name(name) in map(fold_name, awaited))
        # A NULL in the column named value is a delete.
        if table.flat and matters and name != "value" and data_type.simpleString() in ARBITRARY_TYPES:
            doubtful[name] = [sql.format(quote_identifier(name)) for sql in ARBITRARY_TYPES[data_type.simpleString()]]
    if not doubtful:
        return table
    counts = table.rows.selectExpr(*[count for count, _ in doubtful.values()]).collect()[0]
    cleared = {name: F.expr(doubtful[name][1]) for name, count in zip(doubtful, counts, strict=True) if not count}
    return table.with_rows(frames.set_columns(table.rows, cleared))


def respell_fields(seen: DataType, known: Collection[str]) -> DataType:
    """Give the fields of an inferred struct their known spelling, combining those that then have the same name."""
    from pyspark.sql.types import NullType, StructType

    if not isinstance(seen, StructType):
        return seen
    spellings = {fold_name(name): name for name in known}
    fields = dict[str, "DataType"]()
    for field in seen:
        name = spellings.get(fold_name(field.name), field.name)
        fields[name] = add_fields(fields.get(name, NullType()), field.dataType)
    return build_struct(fields)


def drop_untyped(data_type: DataType) -> DataType | None:
    """Remove the fields whose type is not known yet. Return None if nothing is left."""
    return map_leaves(data_type, lambda leaf: None if leaf.simpleString() in UNTYPED else leaf)


def fill_untyped(data_type: DataType) -> DataType:
    """Replace unknown types with ones that a parser accepts for nulls and empty objects."""
    from pyspark.sql.types import MapType, StringType

    stand_ins = dict(zip(UNTYPED, (StringType(), MapType(StringType(), StringType())), strict=True))
    return map_leaves(data_type, lambda leaf: stand_ins.get(leaf.simpleString(), leaf)) or data_type


def _infer_value(table: TabularInput, types: Types) -> DataType:
    """Return the type of the value that a table's columns form."""
    columns = table.columns
    if not table.flat or not is_struct(types.value):
        return make_nullable(columns.get("value", types.value))
    known = {*flatten_types(types), *FLAT_FIELDS, *ASSIGNED_COLUMNS}
    fields = {name: columns[name] for name in columns if name not in known or name in types.value.names}
    texts = [name for name in fields if name in table.text and name not in known]
    if texts:
        fields |= {field.name: generalize(field.dataType) for field in infer_text_types(table, texts)}
    return make_nullable(build_struct(fields))
