"""Compute the rows that a table would have without its manual edits. `merge_history.commits` finds those."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.comparison.merge_history.commits import Edits
from lakelog.comparison.pairing import join_by_key
from lakelog.errors import NotFound
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.publishing.conversion import Conversion, fold_name, index_fields
from lakelog.publishing.definition import Definition
from lakelog.storage import change_feed, frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import StructField


class Unedited(NamedTuple):
    """A table as its job alone would have left it.

    Attributes:
        rows: Its rows.
        keys: The keys whose row an edit has changed, in the column ``key``.
        edits: The edits that were undone.
    """

    rows: DataFrame
    keys: DataFrame
    edits: Edits


def undo_edits(definition: Definition, types: Types, edits: Edits, keys: DataFrame) -> Unedited:
    """Undo the edits of some keys, as far back as the table's versions can be read. Nothing is written.

    A value that the job has replaced since an edit stays as it is.

    Cost: for each edit, scans two versions of the table.
    """
    reader = _VersionReader(definition, types, keys)
    fields = definition.rows.schema.fields
    rows = join_by_key(keys, reader.read(definition.rows, "stored"), "left").withColumn("undone", F.col("stored"))
    for index, edit in enumerate(edits.found):
        try:
            with change_feed.translate_missing_files(definition.table):
                before = reader.read_version(edit.first - 1, "before")
                after = reader.read_version(edit.last, "after")
                joined = join_by_key(join_by_key(rows, before, "left"), after, "left")
                undone = joined.selectExpr("key", "stored", f"{_build_undo_sql(fields)} AS undone")
                undone = frames.checkpoint_lazily(undone, ordered=False)
                undone.count()
        except NotFound:
            edits = Edits(edits.found[:index], expired=edit.last)
            break
        rows = undone
    is_same = f"(stored IS NULL) = (undone IS NULL) AND {_build_equal_sql(fields, 'stored', 'undone')}"
    edited = rows.filter(f"NOT ({is_same})")
    others = join_by_key(reader.add_key(definition.rows, "stored"), edited.select("key"), "left_anti")
    restored = edited.filter("undone IS NOT NULL").select("undone.*")
    return Unedited(others.select("stored.*").unionAll(restored), edited.select("key"), edits)


class _VersionReader:
    """Reads the rows of some keys as ``key`` and a struct with the columns that the table has now."""

    def __init__(self, definition: Definition, types: Types, keys: DataFrame) -> None:
        self._definition = definition
        self._conversion = Conversion(types, definition.schema, definition.partitioned_by)
        self._keys = keys

    def add_key(self, rows: DataFrame, name: str) -> DataFrame:
        """Return all rows in that form."""
        conversion = self._conversion
        key = ", ".join(f"{quote_literal(field.name)}, {conversion.build_read_sql(field)}" for field in conversion.keys)
        return rows.selectExpr(f"named_struct({key}) AS key", f"struct(*) AS {name}")

    def read(self, rows: DataFrame, name: str) -> DataFrame:
        """Return one row for each of the keys that ``rows`` has."""
        selected = join_by_key(self.add_key(rows, name), self._keys, "left_semi")
        return selected.groupBy("key").agg(F.first(name).alias(name))

    def read_version(self, version: int, name: str) -> DataFrame:
        """Apply `read` to an earlier version. A column that it lacks, or had with another structure, is NULL."""
        current = self._definition
        rows = Definition.read(current.spark, current.table, version).rows
        earlier = index_fields(rows.schema)

        def select(field: StructField) -> Column:
            old = earlier.get(fold_name(field.name))
            if old is not None and old.dataType == field.dataType:
                return F.col(quote_identifier(old.name))
            if old is None or "<" in old.dataType.simpleString() + field.dataType.simpleString():
                return F.lit(None).cast(field.dataType)
            return F.col(quote_identifier(old.name)).try_cast(field.dataType)

        return self.read(rows.select(*[select(field).alias(field.name) for field in current.rows.schema]), name)


def _build_equal_sql(fields: Sequence[StructField], one: str, other: str) -> str:
    pairs = [
        [build_comparable_sql(f"{side}.{quote_identifier(field.name)}", field.dataType) for side in (one, other)]
        for field in fields
    ]
    return f"array_min(array({', '.join(' <=> '.join(pair) for pair in pairs)}))"


def _build_undo_sql(fields: Sequence[StructField]) -> str:
    """Take the row ``undone`` back over an edit that has turned the row ``before`` into ``after``."""
    columns = ", ".join(
        f"{quote_literal(field.name)}, if({_build_equal_sql([field], 'undone', 'after')},"
        f" before.{quote_identifier(field.name)}, undone.{quote_identifier(field.name)})"
        for field in fields
    )
    return f"""CASE
        WHEN after IS NULL THEN coalesce(undone, before)
        WHEN before IS NULL THEN if({_build_equal_sql(fields, "undone", "after")}, NULL, undone)
        WHEN undone IS NOT NULL THEN named_struct({columns}) END"""
