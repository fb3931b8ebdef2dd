"""Convert the removed and added rows of a Delta table into tombstones and upserts."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.checks.known_keys import CurrentRows
from lakelog.errors import Conflict, Refused
from lakelog.ingest.inputs.flattening import has_flat_columns
from lakelog.ingest.inputs.mapping import parse_known_columns, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.ingest.inputs.tabular import EXTRA
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.erasure import erased_keys
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import KeySet, collect_keys, count_live_keys_roughly
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Affected
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, build_not_null_sql
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.sources.table.key_scan import filter_by_ranges
from lakelog.sources.table.versions import align_columns
from lakelog.storage import frames
from lakelog.storage.change_feed import Changes
from lakelog.storage.joins import hint_shuffle
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

ROW = "source_row"
KEY = "record_key"


def build_records(changes: Changes, tombstones: DataFrame | None) -> DataFrame:
    """Return the added rows, preceded by the result of `RemovedKeys.tombstones`."""
    return changes.added if tombstones is None else tombstones.unionByName(changes.added, allowMissingColumns=True)


@dataclass(frozen=True)
class RemovedKeys:
    """What has become of the keys of a table's removed rows.

    Comparing keys after the mapping covers a delete, an update of the key, an update that makes a row fail ``where``,
    and an overwrite alike. A key is *dropped* if no added row has it. The table may still have others.

    Attributes:
        table: The whole table after the change.
        mapping: The source's mapping. It is used to find keys; the append applies it to the tombstones.
        version: Selects a record's ordering value. Only `find_lowered` needs it.

    Cost: one grouping of the removed and added keys. Dropped keys are looked up in the table once, within their ranges.
    """

    changes: Changes
    table: DataFrame
    types: Types
    mapping: RowMapping
    version: Column | None = None

    @cached_property
    def tombstones(self) -> DataFrame | None:
        """A tombstone for each removed row whose key has left the table, or None if no key is dropped.

        A key stays live when only an older row of it is deleted from a table of events. A tombstone carries the removed
        row, so under a versioned ordering rule it ties with that row and wins by offset.
        """
        if not self._counts["dropped"]:
            return None
        gone = self._select_places(self._differences.filter("is_dropped"))
        if self._surviving.count:
            gone = gone.join(self._select_places(self._remaining), KEY, "left_anti")
        removed = filter_by_ranges(self._removed, self._dropped, self.types, self.mapping)
        pairs = _pair_with_keys(removed, self.types, self.mapping)
        return pairs.join(self._dropped.hint_join(gone), KEY, "left_semi").select(f"{ROW}.*")

    def find_deleted(self) -> Affected:
        """Find the keys of the `tombstones`."""
        if self.tombstones is None:
            return Affected()
        return find_affected(_parse(self.tombstones, self.types, self.mapping).select("key"))

    def find_outdated(self, context: TopicContext) -> Affected:
        """Find the keys whose row in the topic is a removed row, and for which the table still has other rows.

        Cost: only if a dropped key has rows left, a lookup of its values in the table and in the topic.
        """
        if not self._counts["dropped"] or not self._surviving.count:
            return Affected()
        log = context.log

        def select_content(records: DataFrame) -> DataFrame:
            return records.selectExpr("key", f"{build_comparable_sql('value', log.types.value)} AS content")

        with translate_mapping_errors(self.mapping):
            # A key that has only moved to another partition has an added row.
            added = self._look_up(self.changes.added, self._surviving).select("key")
            keys = collect_keys(log, self._surviving.rows.join(added, "key", "left_anti"))
            removed = select_content(self._look_up(self.changes.removed, keys))
            others = select_content(self._look_up(self.table, keys))
            current = select_content(_open_current(context).look_up(keys))
            return find_affected(current.intersect(removed).subtract(others).select("key"))

    def find_lowered(self, context: TopicContext) -> Affected:
        """Find the keys whose row in the topic is a removed row that outranks the added rows of the key.

        Cost: only if an ordering value has fallen, a lookup in the topic.
        """
        if not self._counts["lowered"]:
            return Affected()
        lowered = self._differences.filter("NOT is_dropped")
        # The topic lacks a removed row that has been reverted.
        current = _open_current(context).look_up(collect_keys(context.log, lowered))
        versions = current.select("key", context.log.rule.version().alias("removed"))
        return find_affected(versions.join(lowered, ["key", "removed"], "left_semi").select("key"))

    @cached_property
    def _removed(self) -> DataFrame:
        """The removed rows, flagged as tombstones."""
        added = self.changes.added
        flag = "_tombstone" if has_flat_columns(added, self.types, mapped=self.mapping.transforms) else "tombstone"
        return align_columns(self.changes.removed, added).withColumn(flag, F.lit(True))

    @cached_property
    def _differences(self) -> DataFrame:
        """The keys that are dropped, or whose highest ``removed`` version is above those of their added rows."""
        version = F.lit(0) if self.version is None else self.version

        def select_side(rows: DataFrame, *, is_removed: bool) -> DataFrame:
            records = _parse(rows, self.types, self.mapping)
            return records.select("key", "partition", version.alias("version"), F.lit(is_removed).alias("is_removed"))

        sides = select_side(self._removed, is_removed=True).unionAll(select_side(self.changes.added, is_removed=False))
        # A row without a key has never been in the topic, and its tombstone would be invalid.
        keys = sides.filter(build_not_null_sql("key", self.types.key)).groupBy("key", "partition")
        summaries = keys.agg(
            F.expr("bool_and(is_removed) AS is_dropped"),
            F.expr("max(if(is_removed, version, NULL)) AS removed"),
            F.expr("max(if(is_removed, NULL, version)) AS added"),
        )
        # The append itself reports an ordering value that has become NULL.
        return frames.checkpoint_lazily(summaries.filter("is_dropped OR removed > added"), ordered=False)

    @cached_property
    def _counts(self) -> dict[str, int]:
        is_dropped = F.col("is_dropped").cast("int")
        with translate_mapping_errors(self.mapping):
            return frames.sum_columns(self._differences, dropped=is_dropped, lowered=1 - is_dropped)

    @cached_property
    def _dropped(self) -> KeySet:
        return KeySet.collect(self._differences.filter("is_dropped"), self.types.key)

    @cached_property
    def _remaining(self) -> DataFrame:
        """The ``key`` and ``partition`` of the table's rows that have a dropped key."""
        remaining = self._look_up(self.table, self._dropped).select("key", "partition")
        return frames.checkpoint_lazily(remaining, ordered=False)

    @cached_property
    def _surviving(self) -> KeySet:
        with translate_mapping_errors(self.mapping):
            return KeySet.collect(self._remaining.distinct(), self.types.key)

    def _look_up(self, rows: DataFrame, keys: KeySet) -> DataFrame:
        """Return the records that an append would make of those of a table's rows that have one of the keys."""
        in_range = filter_by_ranges(align_columns(rows, self.changes.added), keys, self.types, self.mapping)
        return keys.match(_parse(in_range, self.types, self.mapping))

    @staticmethod
    def _select_places(rows: DataFrame) -> DataFrame:
        return rows.select(F.struct("key", "partition").alias(KEY))


def select_new_rows(changes: Changes) -> DataFrame:
    """Return the added rows that are not among the removed ones. An overwrite of events repeats most of them."""
    added = changes.added
    content = F.expr(build_comparable_sql(ROW, added.schema))
    before, after = (
        rows.select(F.struct("*").alias(ROW)).withColumn(KEY, content)
        for rows in (align_columns(changes.removed, added), added)
    )
    return after.join(hint_shuffle(before.select(KEY)), KEY, "left_anti").select(f"{ROW}.*")


def has_repeated_keys(rows: DataFrame, types: Types, mapping: RowMapping) -> bool:
    """Return whether several rows have the same key. Cost: one Spark job that groups the keys."""
    keys = _pair_with_keys(rows, types, mapping).select(KEY)
    with translate_mapping_errors(mapping):
        return not keys.groupBy(KEY).count().filter("count > 1").isEmpty()


def has_row_for_each_live_key(log: TopicLog, rows: DataFrame) -> bool:
    """Return whether a table that the topic has loaded has as many rows as the topic has keys, so that none repeats.

    Cost: Delta counts the rows from its file statistics. See `count_live_keys_roughly` for the keys.
    """
    try:
        state = read_topic_state(log)
    except (Conflict, Refused):
        return False
    with plan_once(log.spark):
        return rows.count() == count_live_keys_roughly(log, state)


def drop_erased(context: TopicContext, rows: DataFrame, mapping: RowMapping) -> DataFrame:
    """Leave the erased keys out of a whole table, and warn of them. See `erased_keys`."""
    end = context.read_end()
    log = context.log
    is_erased = erased_keys.select_is_erased(log, end, context.properties, f"{KEY}.key")
    if is_erased is None:
        return rows
    pairs = _pair_with_keys(rows, log.types, mapping)
    with translate_mapping_errors(mapping):
        erased = collect_keys(log, pairs.filter(is_erased).selectExpr(f"{KEY}.key").distinct())
        live = CurrentRows(log, log, end).look_up(erased).filter("NOT tombstone").select("key")
        gone = frames.checkpoint_lazily(erased.rows.join(live, "key", "left_anti"))
        count = gone.count()
    if not count:
        return rows
    warn(f"{log.name} {erased_keys.describe_erased(count)}")
    return pairs.join(F.broadcast(gone), F.expr(f"{KEY}.key = key"), "left_anti").select(f"{ROW}.*")


def _open_current(context: TopicContext) -> CurrentRows:
    return CurrentRows(context.log, context.log, context.read_end())


def _pair_with_keys(rows: DataFrame, types: Types, mapping: RowMapping) -> DataFrame:
    """Return each row that passes ``where`` as a struct, next to the key and partition that an append would give it."""
    records = _parse(rows.withColumn(EXTRA + ROW, F.struct("*")), types, mapping)
    return records.select(F.struct("key", "partition").alias(KEY), ROW)


def _parse(rows: DataFrame, types: Types, mapping: RowMapping) -> DataFrame:
    """Return the records that an append would make of the rows. Only the append applies ``unknown.columns``."""
    return parse_known_columns(open_input(rows.sparkSession, rows, FileOptions(), types), mapping, types)
