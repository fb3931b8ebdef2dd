"""NDJSON files and Python records as the input of an append."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, cast

from lakelog.ingest.formats import values
from lakelog.ingest.formats.ndjson import parse_lines
from lakelog.ingest.request import RecordSource, Request
from lakelog.model.records import Types
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


@dataclass(frozen=True)
class JsonLines(RecordSource):
    """Lines of JSON, one record each.

    Attributes:
        origin: The properties of the future request. Its rows are the lines: ``src``, ``block`` and ``text``.
        allow_flat: Read an object without a ``key`` field as a row of flat columns.
        exact: Lower-case names of fields whose decimals are inferred exactly, because expressions compute with them.
    """

    origin: Request
    allow_flat: bool = False
    exact: Collection[str] = ()

    def request(self, types: Types, *, raw: bool = False, ignore_unknown: bool = False) -> Request:
        """Parse the lines as ``types``. Runs no Spark job."""
        require_string_map_keys(types)
        rows = parse_lines(self.origin.rows, types, raw=raw, ignore_unknown=ignore_unknown, allow_flat=self.allow_flat)
        return replace(self.origin, rows=rows)

    def infer_types(self, declared: Types | None = None) -> Types:
        """Infer the types of all lines in one Spark job, skipping invalid lines."""
        from pyspark.sql import functions as F
        from pyspark.sql.types import StructType

        lines = self.origin.rows.select(F.try_parse_json("text").alias("json"))
        key, value = (F.try_variant_get("json", f"$.{side}", "variant") for side in ("key", "value"))
        if self.allow_flat:
            value = F.when(key.isNull(), F.col("json")).otherwise(value)
        schemas = []
        for side in (key, value):
            # Prefer the objects, so that one invalid scalar does not hide their fields.
            objects = F.when(F.try_variant_get(side, "$", "map<string,variant>").isNotNull(), side)
            schemas += [F.schema_of_variant_agg(objects), F.schema_of_variant_agg(side)]
        row = lines.agg(*schemas).collect()[0]
        key_ddl, value_ddl = (row[index + (row[index] == "VOID")].replace("OBJECT<", "STRUCT<") for index in (0, 2))
        with frames.activate_session(lines.sparkSession):
            sides = cast(StructType, StructType.fromDDL(f"key {key_ddl}, value {value_ddl}"))
        return Types(*(generalize(side.dataType, self.exact) for side in sides))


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
        return StructType(
            [
                field
                if isinstance(field.dataType, DecimalType) and field.name.lower() in exact
                else StructField(field.name, generalize(field.dataType, exact))
                for field in inferred.fields
            ]
        )
    if isinstance(inferred, ArrayType):
        return ArrayType(generalize(inferred.elementType))
    if isinstance(inferred, DecimalType):
        return DoubleType() if inferred.scale else DecimalType(38, 0)
    return inferred
