"""NDJSON files and Python records as the input of an append."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, cast

from lakelog.ingest.columns import FOLDED_NAME_SQL, build_names_sql, fold_name, is_index, is_struct, list_names
from lakelog.ingest.files.json_layout import classify_objects
from lakelog.ingest.files.json_shapes import convert_usual_lines
from lakelog.ingest.files.ndjson import parse_lines
from lakelog.ingest.inputs import spark_json
from lakelog.ingest.limits import check_json_schema, drop_if_too_deep
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.values import serialization as values
from lakelog.model.records import FLAT_FIELDS, Types
from lakelog.model.spark_functions import F
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


@dataclass(frozen=True)
class JsonLines(RecordSource):
    """Lines of JSON, one record each.

    Attributes:
        origin: The properties of the future request. Its rows are the lines: ``src``, ``block`` and ``text``.
        mapped: The lines are the input of a mapping, so a row of flat columns is read as a value without a key.
        exact: Lower-case names of fields whose decimals are inferred exactly, because expressions compute with them.
        keep_text: The request also has each line, as ``text``.
        wanted: The only value fields whose types `infer_types` has to find, if there are such.
    """

    origin: Request
    mapped: bool = False
    exact: Collection[str] = ()
    keep_text: bool = False
    wanted: Collection[str] = ()

    def request(self, types: Types, *, raw: bool = False, ignore_unknown: bool = False) -> Request:
        """Parse the lines as ``types``. Runs no Spark job."""
        require_string_map_keys(types)
        origin = self.origin
        uses_arrow = origin.large and not self.keep_text
        rows = parse_lines(
            convert_usual_lines(origin.rows, types, origin.formats, mapped=self.mapped) if uses_arrow else origin.rows,
            types,
            raw=raw,
            ignore_unknown=ignore_unknown,
            mapped=self.mapped,
            formats=origin.formats,
            partial=origin.partial,
            keep_text=self.keep_text,
        )
        if not (origin.held or self.mapped):
            rows = spark_json.add_warnings(rows, types)
        all_columns_expected = origin.all_columns_expected and not origin.held
        return replace(origin, rows=rows, all_columns_expected=all_columns_expected, omits_nulls=True)

    def infer_types(self, declared: Types | None = None) -> Types:
        """Infer the types of all lines in one Spark job, skipping invalid lines."""
        from pyspark.sql.types import StructType

        lines = self.origin.rows.select(F.try_parse_json(drop_if_too_deep("text")).alias("json"))
        topic = None if self.mapped else declared
        lines = classify_objects(lines, topic)
        key = F.expr("if(flat, NULL, fields['key'])")
        is_row = "flat" if topic is None or is_struct(topic.value) else "false"
        value = f"if({is_row}, json, fields['value'])"
        if self.wanted:
            fields = f"if({is_row}, object, try_variant_get(fields['value'], '$', 'map<string,variant>'))"
            is_wanted = f"array_contains({build_names_sql(map(fold_name, self.wanted))}, {FOLDED_NAME_SQL})"
            lines = lines.selectExpr(
                "*", f"to_variant_object(map_filter({fields}, (name, item) -> {is_wanted})) AS wanted"
            )
            value = "wanted"
        schemas = []
        for side in (key, F.expr(value)):
            # Prefer the objects, so that one invalid scalar does not hide their fields.
            objects = F.when(F.try_variant_get(side, "$", "map<string,variant>").isNotNull(), side)
            schemas += [F.schema_of_variant_agg(objects), F.schema_of_variant_agg(side)]
        row = lines.agg(*schemas).collect()[0]
        for ddl in row:
            check_json_schema(ddl, declared)
        key_ddl, value_ddl = (row[index + (row[index] == "VOID")].replace("OBJECT<", "STRUCT<") for index in (0, 2))
        with frames.activate_session(lines.sparkSession):
            sides = cast(StructType, StructType.fromDDL(f"key {key_ddl}, value {value_ddl}"))
        key_type, value_type = (generalize(side.dataType, self.exact) for side in sides)
        if topic is not None and is_struct(topic.value) and isinstance(value_type, StructType):
            others = {fold_name(name) for name in (*list_names("key", topic.key), *FLAT_FIELDS)}
            value_type = StructType(
                [field for field in value_type if fold_name(field.name) not in others and not is_index(field.name)]
            )
        return Types(key_type, value_type)


def require_string_map_keys(types: Types) -> None:
    """Reject types with map keys that JSON cannot express."""
    values.require_string_map_keys(types.key, "key")
    values.require_string_map_keys(types.value, "value")


def generalize(inferred: DataType, exact: Collection[str] = ()) -> DataType:
    """Replace the exact decimals of one batch with types that later batches also fit, and hex objects with BINARY."""
    from pyspark.sql.types import ArrayType, BinaryType, DecimalType, DoubleType, StructField, StructType

    if inferred.simpleString() == "struct<hex:string>":
        return BinaryType()
    if isinstance(inferred, StructType):
        fields = []
        for field in inferred.fields:
            is_exact = field.name.lower() in exact and "decimal" in field.dataType.simpleString()
            fields.append(field if is_exact else StructField(field.name, generalize(field.dataType, exact)))
        return StructType(fields)
    if isinstance(inferred, ArrayType):
        return ArrayType(generalize(inferred.elementType, exact))
    if isinstance(inferred, DecimalType):
        return DoubleType() if inferred.scale else DecimalType(38, 0)
    return inferred
