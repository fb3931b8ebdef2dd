"""Compute the rows that a publish writes, in the published columns.

A set of changes has one row per key, with the additional column `DELETED`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import Refused
from lakelog.latest import silver, soft_deletes
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import format_json_key, quote_identifier
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns
from lakelog.publishing.changes import Changes
from lakelog.publishing.conversion import Conversion
from lakelog.storage import history
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import scan_files

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

DELETED = "_lakelog_deleted"


def build_same_key_sql(conversion: Conversion, *, has_null: bool = True) -> str:
    """Build the condition that the topic's row ``s`` and the table's row ``t`` have the same key, NULL included.

    Spark joins on two expressions for each column that may be NULL, so say if no key of ``s`` has one.
    """
    equals = "<=>" if has_null else "="
    return " AND ".join(
        f"s.{quote_identifier(field.name)} {equals} {conversion.build_read_sql(field, 't.')}"
        for field in conversion.keys
    )


def build_same_value_sql(conversion: Conversion) -> str:
    """Build the condition that writing the topic's row ``s`` would not change the value of the table's row ``t``."""
    if not conversion.values:
        return "TRUE"
    # One comparison of structs, because a chain of thousands of conditions is too deep for Spark.
    sides = (
        ", ".join(
            f"{build_comparable_sql(select(field, alias), field.dataType)} AS f{index}"
            for index, field in enumerate(conversion.values)
        )
        for select, alias in ((conversion.build_round_trip_sql, "s."), (conversion.build_read_sql, "t."))
    )
    return " <=> ".join(f"struct({side})" for side in sides)


def read_stored(log: TopicLog, version: int | None, offset: int = 0) -> DataFrame:
    """Read the stored rows, or at least those from an offset on. A soft delete counts as a live row with its flag."""

    def choose_files(table: Table) -> Iterator[bool]:
        for bucket, last in table.list_file_fields("partition.bucket", "max.offset"):
            yield bucket != CONTROL_BUCKET and (last is None or last >= offset)

    stored = None if version is None else scan_files(log.spark, log.silver, version, choose_files)
    stored = history.read_pinned(log.spark, log.silver, version) if stored is None else stored
    rows = silver.drop_control_rows(log, stored)
    return rows if (flag := columns.find_flag(log)) is None else soft_deletes.show_deleted(log, flag, rows)


def _read_shown(log: TopicLog, version: int | None) -> DataFrame:
    """Read the stored rows that a publish writes."""
    rows = read_stored(log, version).filter("NOT tombstone")
    return soft_deletes.drop_moved(rows) if log.partitions > 1 and columns.find_flag(log) else rows


def read_live(log: TopicLog, version: int | None, erasures: Sequence[Erasure]) -> DataFrame:
    """Read the live rows of a version of the latest table, or of the current one."""
    rows = erased.exclude_erased(_read_shown(log, version), log.uuid, erasures)
    return rows.selectExpr(*columns.build_select_list(columns.select_types(log)))


def require_unique_keys(log: TopicLog, version: int) -> None:
    """Raise `Refused` if a key is live in several partitions, which explicit partition numbers make possible."""
    if log.partitions == 1:
        return
    groups = _read_shown(log, version).groupBy("key")
    shared = groups.agg(F.min("partition").alias("first"), F.max("partition").alias("last")).filter("first < last")
    for key, first, last in shared.selectExpr("to_json(struct(key))", "first", "last").limit(1).collect():
        raise Refused(
            f"{log.name}: the key {format_json_key(key)} is live in partitions {first} and {last}, but a published"
            " table has one row per key.",
            effect="Nothing was published.",
            fix="Append a delete of the key to the partition with the outdated row, merge, and publish again.",
            name="DUPLICATE_KEY",
        )


def read_merged(log: TopicLog, version: int, since: Sequence[int], erasures: Sequence[Erasure]) -> DataFrame:
    """Read the rows that merges wrote from the given offsets on, as changes. File statistics skip the others."""
    rows = read_stored(log, version, min(since)).filter(_is_merged_since(since))
    rows = erased.mark_erased(rows, log.uuid, erasures)
    return rows.selectExpr(*columns.build_select_list(columns.select_types(log)), f"tombstone OR erased AS {DELETED}")


def _is_merged_since(since: Sequence[int]) -> Column:
    offset = F.col("offset")
    return (offset >= min(since)) & (offset >= build_lookup(since, F.col("partition")))


def has_shared_keys(log: TopicLog, version: int, since: Sequence[int], changes: Changes) -> bool:
    """Return whether a changed key is in several partitions, so that its row alone does not say what to publish."""
    if log.partitions == 1 or not changes.count:
        return False
    names = columns.list_key_columns(log.types)
    keys = read_stored(log, version).filter(_is_merged_since(since) | ~F.col("tombstone"))
    keys = keys.selectExpr(*columns.build_select_list(columns.select_types(log))[: len(names)])
    return not find_duplicate_keys(changes.narrow(log, keys, names), names).isEmpty()


def replaces_any(log: TopicLog, conversion: Conversion, changes: Changes, published: DataFrame) -> bool:
    """Return whether a change updates or deletes a published row. For few changes, the scan ends at the first one."""
    candidates = changes.narrow(log, published, conversion.list_key_sql())
    pairs = candidates.alias("t").join(changes.source.alias("s"), F.expr(build_same_key_sql(conversion)))
    return not pairs.filter(f"s.{DELETED} OR NOT ({build_same_value_sql(conversion)})").isEmpty()


def drop_applied(conversion: Conversion, changes: DataFrame, published: DataFrame) -> DataFrame:
    """Drop the changes that the published table already reflects, so that the MERGE rewrites no file for them."""
    return _join_differences(conversion, changes, published, "left", build_same_value_sql(conversion))


def compare(conversion: Conversion, live: DataFrame, published: DataFrame, *, every_row: bool = False) -> DataFrame:
    """Return the changes that give the published table the live rows. ``every_row`` includes those that it has."""
    same_value = "FALSE" if every_row else build_same_value_sql(conversion)
    return _join_differences(conversion, live.selectExpr("*", f"false AS {DELETED}"), published, "full", same_value)


def _join_differences(
    conversion: Conversion, wanted: DataFrame, published: DataFrame, how: str, same_value: str
) -> DataFrame:
    stored = published.selectExpr("*", f"false AS {DELETED}")
    pairs = wanted.alias("s").join(stored.alias("t"), F.expr(build_same_key_sql(conversion)), how)
    is_gone = f"coalesce(s.{DELETED}, true)"
    is_absent = f"t.{DELETED} IS NULL"
    differing = pairs.filter(f"if({is_gone}, NOT {is_absent}, {is_absent} OR NOT ({same_value}))")
    keys = zip((quote_identifier(field.name) for field in conversion.keys), conversion.list_key_sql("t."), strict=True)
    return differing.selectExpr(
        *[f"if({is_gone}, {stored_key}, s.{name}) AS {name}" for name, stored_key in keys],
        *[f"s.{quote_identifier(field.name)}" for field in conversion.values],
        f"{is_gone} AS {DELETED}",
    )


def find_duplicate_keys(rows: DataFrame, keys: Sequence[str]) -> DataFrame:
    """Return each ``key`` that several rows have, with their ``count``. ``keys`` are quoted column names."""
    return rows.groupBy(F.struct(*keys).alias("key")).count().filter("count > 1")
