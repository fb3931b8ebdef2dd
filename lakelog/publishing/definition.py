"""Describe the user's table through Spark: its columns, rules and layout.

The schema costs no Spark job, so every publish has it. Everything else is read when it is first needed.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from lakelog.checks.column_defaults import DEFAULT as DEFAULT
from lakelog.model.mapping import find_references
from lakelog.model.names import TableRef
from lakelog.model.sql_tokens import empty_strings, tokenize
from lakelog.storage import commit_actions, frames, history, tables
from lakelog.storage.statement import override_conf, use_writer_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row, SparkSession
    from pyspark.sql.types import DataType, StructField, StructType

# Spark reports CHAR and VARCHAR as STRING, and has the declared type of the column in this metadata.
DECLARED_TYPE = "__CHAR_VARCHAR_TYPE_STRING"
# Spark pads CHAR columns with a projection, which hides NOT NULL fields and which Delta's MERGE cannot resolve.
NO_PADDING_CONF = {"spark.sql.readSideCharPadding": "false"}
NESTED_CHAR = re.compile(r"<.*\bchar\(")
CONSTRAINT_PREFIX = "delta.constraints."
GENERATED_CLAUSE = re.compile(
    r"^ +(`(?:[^`]|``)+`|\w+) .*? GENERATED (ALWAYS|BY DEFAULT) AS (?:IDENTITY|(\(.*\)))", re.MULTILINE
)


class Computed(NamedTuple):
    """How a table fills a column: from an ``expression``, or without one as an identity."""

    expression: str | None
    accepts_values: bool = True


@dataclass(frozen=True)
class Definition:
    """A Delta table, with the ``rows`` of one version.

    ``renamed`` maps columns to planned names, which `schema`, `partitioned_by` and `computed` then have.
    """

    spark: SparkSession
    table: TableRef
    rows: DataFrame
    renamed: Mapping[str, str] = dataclasses.field(default_factory=dict)

    @classmethod
    def read(cls, spark: SparkSession, table: TableRef, version: int | None = None) -> Definition:
        """Describe a table. ``version`` pins the rows and the schema, and is by default the newest."""

        def analyze() -> DataFrame:
            with tables.translate_errors(table):
                rows = history.read_pinned(spark, table, version)
                # Force analysis, which is lazy over Spark Connect.
                rows.schema  # noqa: B018
            return rows

        rows = analyze()
        if any(NESTED_CHAR.search(field.metadata.get(DECLARED_TYPE, "")) for field in rows.schema):
            # Like a MERGE, change the setting only while no other thread writes.
            with use_writer_conf(spark), override_conf(spark, NO_PADDING_CONF):
                rows = analyze()
        return cls(spark, table, rows)

    @cached_property
    def schema(self) -> StructType:
        """The columns, with their nullability, comments and defaults. Unlike in ``rows``, CHAR is not STRING."""
        from pyspark.sql.types import StructField, StructType

        return StructType(
            [
                StructField(self._rename(field.name), self._find_declared_type(field), field.nullable, field.metadata)
                for field in self.rows.schema.fields
            ]
        )

    def _rename(self, name: str) -> str:
        return self.renamed.get(name, name)

    def _find_declared_type(self, field: StructField) -> DataType:
        from pyspark.sql.types import CharType, StructType

        declared = field.metadata.get(DECLARED_TYPE, "")
        if match := re.fullmatch(r"char\((\d+)\)", declared):
            return CharType(int(match[1]))
        if not NESTED_CHAR.search(declared):
            return field.dataType
        with frames.activate_session(self.spark):
            return _restore_char(field.dataType, StructType.fromDDL(f"x {declared}")[0].dataType)  # type: ignore[index]

    @cached_property
    def detail(self) -> Row:
        """The result of DESCRIBE DETAIL."""
        return tables.read_detail(self.spark, self.table)

    @property
    def partitioned_by(self) -> list[str]:
        """The partition columns."""
        return list(map(self._rename, self.detail["partitionColumns"]))

    @property
    def clustered_by(self) -> list[str]:
        """The columns of liquid clustering. A field of a struct has a dotted name."""
        return list(self.detail["clusteringColumns"] or [])

    @property
    def properties(self) -> dict[str, str]:
        """The table properties."""
        return dict(self.detail["properties"])

    @property
    def features(self) -> list[str]:
        """The table features that its protocol supports."""
        return list(self.detail["tableFeatures"] or [])

    @property
    def has_column_mapping(self) -> bool:
        """Whether columns can be dropped without a rewrite."""
        return self.properties.get("delta.columnMapping.mode", "none").lower() != "none"

    def is_enabled(self, name: str) -> bool:
        """Return whether a boolean table property is true."""
        return self.properties.get(name, "").lower() == "true"

    @cached_property
    def computed(self) -> dict[str, Computed]:
        """The generated and identity columns. Cost: one Spark job, if the protocol allows such columns."""
        if not {"generatedColumns", "identityColumns"}.intersection(self.features):
            return {}
        return {self._rename(name): column for name, column in self._read_computed().items()}

    def _read_computed(self) -> dict[str, Computed]:
        try:
            return _read_computed_from_log(self.spark, self.detail["location"])
        except Exception as log_error:
            # Databricks denies access to the files of a managed table. Only there does this statement support Delta.
            try:
                return parse_create_statement(self.spark.sql(f"SHOW CREATE TABLE {self.table.sql()}").collect()[0][0])
            except Exception:
                with tables.translate_errors(self.table):
                    raise log_error from None

    @property
    def identities(self) -> dict[str, Computed]:
        """The identity columns."""
        if "identityColumns" not in self.features:
            return {}
        return {name: column for name, column in self.computed.items() if column.expression is None}

    def list_generated_from(self, *path: str) -> list[str]:
        """List the generated columns whose expressions read a column or field."""
        return [name for name, column in self.computed.items() if _reads(column.expression, path)]

    def list_constraints_on(self, *path: str) -> list[str]:
        """List the CHECK constraints that read a column or field."""
        return [
            name.removeprefix(CONSTRAINT_PREFIX)
            for name, expression in self.properties.items()
            if name.startswith(CONSTRAINT_PREFIX) and _reads(expression, path)
        ]


def parse_create_statement(statement: str) -> dict[str, Computed]:
    """Find the generated and identity columns in the result of SHOW CREATE TABLE."""
    clauses = GENERATED_CLAUSE.findall(empty_strings(statement))
    return {
        tokenize(name)[0].path[0]: Computed(expression or None, bool(expression) or when != "ALWAYS")
        for name, when, expression in clauses
    }


def _read_computed_from_log(spark: SparkSession, location: str) -> dict[str, Computed]:
    computed = {}
    for field in json.loads(commit_actions.read_stored_schema(spark, location))["fields"]:
        metadata = field["metadata"]
        if "delta.generationExpression" in metadata:
            computed[field["name"]] = Computed(metadata["delta.generationExpression"])
        elif "delta.identity.start" in metadata:
            computed[field["name"]] = Computed(None, metadata["delta.identity.allowExplicitInsert"])
    return computed


def _reads(expression: str | None, path: tuple[str, ...]) -> bool:
    return any(
        all(one.lower() == other.lower() for one, other in zip(reference, path, strict=False))
        for reference in find_references(expression)
    )


def _restore_char(reported: DataType, declared: DataType) -> DataType:
    """Put the CHAR types of ``declared`` into ``reported``, which alone has the nullability of its fields."""
    from pyspark.sql.types import ArrayType, CharType, MapType, StructField, StructType

    if isinstance(reported, StructType) and isinstance(declared, StructType):
        return StructType(
            [
                StructField(field.name, _restore_char(field.dataType, other.dataType), field.nullable, field.metadata)
                for field, other in zip(reported.fields, declared.fields, strict=False)
            ]
            + reported.fields[len(declared) :]
        )
    if isinstance(reported, ArrayType) and isinstance(declared, ArrayType):
        return ArrayType(_restore_char(reported.elementType, declared.elementType), reported.containsNull)
    if isinstance(reported, MapType) and isinstance(declared, MapType):
        values = _restore_char(reported.valueType, declared.valueType)
        return MapType(reported.keyType, values, reported.valueContainsNull)
    return declared if isinstance(declared, CharType) else reported
