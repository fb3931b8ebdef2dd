"""Convert the removed and added rows of a Delta table into tombstones and upserts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.append import read_current_rows
from lakelog.ingest.inputs.flattening import has_flat_columns
from lakelog.ingest.inputs.mapping import parse_known_columns, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.ingest.inputs.tabular import EXTRA
from lakelog.latest.erasure import erased_keys
from lakelog.model.equality import build_comparable_sql
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, build_not_null_sql
from lakelog.model.spark_functions import F
from lakelog.model.warning import warn
from lakelog.sources.table.versions import align_columns
from lakelog.storage import frames
from lakelog.storage.change_feed import Changes

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

ROW = "source_row"
KEY = "record_key"


def build_records(changes: Changes, tombstones: DataFrame | None) -> DataFrame:
    """Return the added rows, preceded by the result of `find_tombstones`."""
    return changes.added if tombstones is None else tombstones.unionByName(changes.added, allowMissingColumns=True)


def find_tombstones(changes: Changes, table: DataFrame, types: Types, mapping: RowMapping) -> DataFrame | None:
    """Return a tombstone for each removed row whose key has left the table, or None if every key was added back.

    Comparing keys after the mapping covers a delete, an update of the key, an update that makes a row fail ``where``,
    and an overwrite alike. It also keeps a key live when only an older row of it is deleted from a table of events.
    A tombstone carries the removed row, so under a versioned ordering rule it ties with that row and wins by offset.

    Args:
        table: The whole table after the change.
        mapping: The source's mapping. It is used to find keys; the append applies it to the result.

    Cost: One Spark job that joins the removed and added keys. If some are not added back, the result scans the table.
    """
    added = changes.added
    flag = "_tombstone" if has_flat_columns(added, types, mapped=mapping.transforms) else "tombstone"
    removed = align_columns(changes.removed, added).withColumn(flag, F.lit(True))
    # A row without a key has never been in the topic, and its tombstone would be invalid.
    keyed = _pair_with_keys(removed, types, mapping).filter(build_not_null_sql(f"{KEY}.key", types.key))
    candidates = keyed.join(_pair_with_keys(added, types, mapping), KEY, "left_anti")
    with translate_mapping_errors(mapping):
        if candidates.isEmpty():
            return None
    # In this order the small side of both joins can be broadcast.
    table_keys = _pair_with_keys(align_columns(table, added), types, mapping).select(KEY)
    remaining = table_keys.join(candidates, KEY, "left_semi")
    return candidates.join(remaining, KEY, "left_anti").select(f"{ROW}.*")


def count_outdated_keys(context: TopicContext, changes: Changes, table: DataFrame, mapping: RowMapping) -> int:
    """Count the keys whose row in the topic is a removed row, and for which the table still has other rows.

    Cost: a scan of the table's keys. If a removed key has rows left, also a join with the topic's rows.
    """
    log = context.log

    def parse(rows: DataFrame) -> DataFrame:
        return select_content(_parse(align_columns(rows, changes.added), log.types, mapping))

    def select_content(records: DataFrame) -> DataFrame:
        return records.selectExpr("key", f"{build_comparable_sql('value', log.types.value)} AS content")

    removed = parse(changes.removed).join(parse(changes.added), "key", "left_anti")
    others = parse(table).join(removed, "key", "left_semi")
    with translate_mapping_errors(mapping):
        if others.isEmpty():
            return 0
        current = select_content(read_current_rows(context, log, context.read_end()))
        return current.intersect(removed).subtract(others).join(others, "key", "left_semi").count()


def count_lowered_keys(context: TopicContext, changes: Changes, mapping: RowMapping) -> int:
    """Count the keys whose row in the topic is a removed row that outranks the added rows of the key.

    Cost: one Spark job that groups the removed and added rows. If an ordering value has fallen, also a join with the
    topic's rows.
    """
    log = context.log
    version = log.rule.version()
    removed = _parse(align_columns(changes.removed, changes.added), log.types, mapping)
    added = _parse(changes.added, log.types, mapping)
    sides = removed.select("key", version.alias("removed")).unionByName(
        added.select("key", version.alias("added")), allowMissingColumns=True
    )
    highest = sides.groupBy("key").agg(F.max("removed").alias("removed"), F.max("added").alias("added"))
    # The append itself reports an ordering value that has become NULL.
    lowered = highest.filter("removed > added")
    with translate_mapping_errors(mapping):
        if lowered.isEmpty():
            return 0
        # The topic lacks a removed row that has been reverted.
        current = read_current_rows(context, log, context.read_end()).select("key", version.alias("removed"))
        return current.join(lowered, ["key", "removed"], "left_semi").count()


def select_new_rows(changes: Changes) -> DataFrame:
    """Return the added rows that are not among the removed ones. An overwrite of events repeats most of them."""
    added = changes.added
    content = F.expr(build_comparable_sql(ROW, added.schema))
    before, after = (
        rows.select(F.struct("*").alias(ROW)).withColumn(KEY, content)
        for rows in (align_columns(changes.removed, added), added)
    )
    return after.join(before.select(KEY), KEY, "left_anti").select(f"{ROW}.*")


def has_repeated_keys(rows: DataFrame, types: Types, mapping: RowMapping) -> bool:
    """Return whether several rows have the same key. Cost: one Spark job that groups the keys."""
    keys = _pair_with_keys(rows, types, mapping).select(KEY)
    with translate_mapping_errors(mapping):
        return not keys.groupBy(KEY).count().filter("count > 1").isEmpty()


def drop_erased(context: TopicContext, rows: DataFrame, mapping: RowMapping) -> DataFrame:
    """Leave the erased keys out of a whole table, and warn of them. See `erased_keys`."""
    end = context.read_end()
    log = context.log
    is_erased = erased_keys.select_is_erased(log, end, context.properties, f"{KEY}.key")
    if is_erased is None:
        return rows
    pairs = _pair_with_keys(rows, log.types, mapping)
    live = read_current_rows(context, log, end).filter("NOT tombstone").select("key")
    gone = pairs.filter(is_erased).selectExpr(f"{KEY}.key").distinct().join(live, "key", "left_anti")
    with translate_mapping_errors(mapping):
        gone = frames.checkpoint_lazily(gone)
        count = gone.count()
    if not count:
        return rows
    warn(f"{log.name} {erased_keys.describe_erased(count)}")
    return pairs.join(F.broadcast(gone), F.expr(f"{KEY}.key = key"), "left_anti").select(f"{ROW}.*")


def _pair_with_keys(rows: DataFrame, types: Types, mapping: RowMapping) -> DataFrame:
    """Return each row that passes ``where`` as a struct, next to the key and partition that an append would give it."""
    records = _parse(rows.withColumn(EXTRA + ROW, F.struct("*")), types, mapping)
    return records.select(F.struct("key", "partition").alias(KEY), ROW)


def _parse(rows: DataFrame, types: Types, mapping: RowMapping) -> DataFrame:
    """Return the records that an append would make of the rows. Only the append applies ``unknown.columns``."""
    return parse_known_columns(open_input(rows.sparkSession, rows, FileOptions(), types), mapping, types)
