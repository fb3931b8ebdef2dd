"""Compare the events in a source with the rows of an adopted table.

The *old job* is whatever maintained the table before the adoption. An event has a ``source_partition``, which is a
Kafka partition or 0, and a ``place`` in that partition: an offset, a table version or the number of a file. The job has
read each source partition in the order of places.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.comparison.pairing import join_by_key
from lakelog.latest import soft_deletes
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS, UNPUBLISHED_COLUMNS
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# Stands for "no such event" in the `Evidence` about a last place.
NOWHERE = -1
MAX_ORDERED_PLACES = 1000


class Evidence(NamedTuple):
    """What the rows show about one source partition.

    Attributes:
        matches: The number of rows that equal an event, which the old job has therefore applied.
        last_match: The last place of such an event. A repetition of the event does not count.
        first_change: The first place of an event that would insert, update or delete a row, if there is any.
        first_update: Likewise, but only for a newer version of an existing row.
        last_tie: The last place of an event with its row's version and other values. It is either a change that is
            still to be applied, or the row was edited afterwards.
        last_invalid: The last place of an invalid record.
        ordered_places: Without versions, the places whose events count as newer than other values of their keys.
    """

    matches: int
    last_match: int
    first_change: int | None
    first_update: int | None
    last_tie: int
    last_invalid: int
    ordered_places: Collection[int] = ()


class Baseline(NamedTuple):
    """What the applied events add to the adopted rows.

    Attributes:
        records: A tombstone for each key that the table lacks, and each row with the version that the table lacks.
        size: The number of those records.
        unversioned: The number of rows that need a version from the source, and have no event.
        contradicted: The number of keys for which the table does not reflect the newest applied event.
        example: One of those keys, as JSON.
    """

    records: DataFrame
    size: int
    unversioned: int
    contradicted: int
    example: str | None


def list_source_only_columns(log: TopicLog) -> list[str]:
    """List the ordering columns that the adopted table does not have."""
    return [name for name in select_columns(log, UNPUBLISHED_COLUMNS) if name in log.rule.columns]


def has_versions(log: TopicLog, volatile: Collection[str]) -> bool:
    """Return whether columns order the events. One from the clock only tells when an event was read."""
    ordering = set(map(str.lower, log.rule.columns))
    return bool(ordering) and ordering.isdisjoint(map(str.lower, volatile))


def reduce_to_events(log: TopicLog, records: DataFrame, volatile: Collection[str], *, is_partial: bool) -> DataFrame:
    """Keep what the comparison needs of a request's rows, which also have ``source_partition`` and ``place``."""
    is_complete = F.lit(not is_partial)
    if not has_versions(log, volatile):
        # The digest leaves out kept columns, and no version would show that such an event is new.
        for name in set(select_columns(log, KEPT_COLUMNS)) - set(select_columns(log, INSERT_ONLY_COLUMNS)):
            is_complete &= F.col("value")[name].isNull()
    return records.select(
        *("source_partition", "place", "key"),
        log.rule.version().alias("version"),
        F.expr("tombstone OR value IS NULL").alias("tombstone"),
        F.expr("problem IS NULL AND key IS NOT NULL").alias("is_valid"),
        # A partial update does not equal the row that it has led to, so its version alone must do.
        F.when(is_complete, _hash_value(log, volatile)).alias("digest"),
    )


def _hash_value(log: TopicLog, volatile: Collection[str]) -> Column:
    """Hash the columns that an event determines. JSON tells which column is NULL, and a hash alone would not."""
    value_type: Any = log.types.value
    ignored = set(map(str.lower, [*select_columns(log, *CARRYING_SETTINGS), *volatile]))
    fields = [
        f"{build_comparable_sql(f'value.{quote_identifier(field.name)}', field.dataType)} AS f{index}"
        for index, field in enumerate(value_type.fields)
        if field.name.lower() not in ignored
    ]
    return F.expr(f"xxhash64(to_json(struct({', '.join(fields)})))")


def collect_evidence(
    log: TopicLog, events: DataFrame, current: DataFrame, volatile: Collection[str] = ()
) -> dict[int, Evidence]:
    """Compare events with each key's latest record, and return the evidence of each source partition with events.

    The ``volatile`` columns, which come from the clock, are not compared.
    """
    rows = current.select(
        "key",
        F.col("version").alias("row_version"),
        (~F.col("tombstone")).alias("is_live"),
        _hash_value(log, volatile).alias("row_digest"),
    )
    compare = _compare_versions if has_versions(log, volatile) else _compare_values
    return {partition: Evidence(*found) for partition, *found in compare(join_by_key(events, rows, "left")).collect()}


def _compare_values(pairs: DataFrame) -> DataFrame:
    """Compute the `Evidence` of events that have no versions, so that the last event of each key should be its row."""
    from pyspark.sql import Window

    agrees = F.expr("is_valid AND if(tombstone, is_live IS NOT TRUE, is_live AND digest = row_digest) IS TRUE")
    last_agreed = F.max(F.when(agrees, F.col("place"))).over(Window.partitionBy("source_partition", "key"))
    judged = pairs.withColumns(
        {"agrees": agrees, "differs": F.col("is_valid") & ~agrees, "agreed": F.coalesce(last_agreed, F.lit(NOWHERE))}
    )
    keys = judged.groupBy("source_partition", "key").agg(
        F.expr("min(if(agrees AND NOT tombstone, place, NULL)) AS matched"),
        F.expr("min(if(differs AND place > agreed, place, NULL)) AS changed"),
        F.expr(f"max(if(differs AND place = agreed, place, {NOWHERE})) AS tied"),
        F.expr(f"max(if(is_valid, {NOWHERE}, place)) AS invalid"),
        F.expr("max(if(differs AND place <= agreed, agreed, NULL)) AS ordered"),
    )
    return keys.groupBy("source_partition").agg(
        F.count("matched"),
        F.coalesce(F.max("matched"), F.lit(NOWHERE)),
        F.min("changed"),
        F.lit(None).cast("bigint"),
        F.max("tied"),
        F.max("invalid"),
        # Only the last places can be after the last match.
        F.slice(F.sort_array(F.collect_set("ordered"), asc=False), 1, MAX_ORDERED_PLACES),
    )


def _compare_versions(pairs: DataFrame) -> DataFrame:
    """Compute the `Evidence` of events with versions."""
    from pyspark.sql import Window

    is_upsert = "is_valid AND NOT tombstone"
    is_delete = "is_valid AND tombstone"
    has_row_version = f"{is_upsert} AND is_live AND version <=> row_version"
    is_match = f"{has_row_version} AND coalesce(digest = row_digest, true)"
    of_key = {
        "matched": f"min(if({is_match}, struct(place, source_partition), NULL))",
        "deleted_version": f"max(if({is_delete}, version, NULL))",
    }
    # A key can move to another Kafka partition, and the places of two partitions cannot be compared.
    of_key_and_partition = {
        "deleted_place": f"max(if({is_delete}, place, NULL))",
        "barrier_place": f"max(if({is_delete} AND version IS NULL, place, NULL))",
    }
    by_key = Window.partitionBy("key")
    paired = pairs.withColumns(
        {name: F.expr(aggregate).over(by_key) for name, aggregate in of_key.items()}
        | {
            name: F.expr(aggregate).over(Window.partitionBy("key", "source_partition"))
            for name, aggregate in of_key_and_partition.items()
        }
    )
    is_newer = "version IS NOT NULL AND coalesce(version > row_version, true)"
    is_deleted = (
        "version < deleted_version OR place <= barrier_place OR version <= row_version"
        " OR (place <= deleted_place AND (version IS NULL OR version = deleted_version))"
    )
    updates = f"{is_upsert} AND is_live AND {is_newer} AND coalesce(place > barrier_place, true)"
    inserts = f"{is_upsert} AND is_live IS NOT TRUE AND ({is_deleted}) IS NOT TRUE"
    # A delete without a newer version is outdated if the row was inserted again after it.
    follows_row = (
        "(version IS NULL OR version = row_version)"
        " AND coalesce(source_partition != matched.source_partition OR place >= matched.place, true)"
    )
    deletes = f"{is_delete} AND is_live AND (({is_newer}) OR ({follows_row}))"
    is_first_match = f"{is_match} AND struct(place, source_partition) = matched"

    def find_last(condition: str) -> Column:
        return F.expr(f"max(if({condition}, place, {NOWHERE}))")

    return paired.groupBy("source_partition").agg(
        F.expr(f"count(DISTINCT if({is_first_match}, key, NULL))"),
        find_last(is_first_match),
        F.expr(f"min(if(({updates}) OR ({inserts}) OR ({deletes}), place, NULL))"),
        F.expr(f"min(if({updates}, place, NULL))"),
        find_last(f"{has_row_version} AND digest != row_digest"),
        find_last("NOT is_valid"),
    )


def build_baseline(log: TopicLog, applied: DataFrame, current: DataFrame) -> Baseline:
    """Derive the records that make late events lose as if the applied events were in the log. They change no row."""
    from pyspark.sql import Window

    value_type: Any = log.types.value
    source_only = list_source_only_columns(log)
    # A barrier lets its key start again at any version, so only the events after it count.
    barrier_place = F.max(F.when(log.rule.is_barrier(F.col("version")), F.col("place"))).over(Window.partitionBy("key"))
    newest = (
        applied.filter("is_valid")
        .withColumn("barrier_place", barrier_place)
        .filter("barrier_place IS NULL OR place > barrier_place")
        .groupBy("key")
        .agg(
            F.max("version").alias("newest"),
            F.expr("max_by(tombstone, struct(version, place, tombstone))").alias("is_deleted"),
        )
    )
    flagged = F.when(soft_deletes.is_soft(), F.struct(soft_deletes.select_shown_value(log).alias("shown"), "headers"))
    rows = current.withColumn("flagged", flagged).selectExpr(
        "key", "value", "version AS row_version", "NOT tombstone AS is_live", "flagged"
    )
    is_absent = F.col("is_live").isNull()
    # A job may flag a row without giving it the version of its delete.
    is_deleted_later = F.expr("flagged IS NOT NULL AND is_deleted AND coalesce(newest > row_version, true)")

    def build_field(name: str) -> Column:
        if name not in log.rule.columns:
            return F.col("value")[name]
        supplied = F.col("newest" if len(log.rule.columns) == 1 else f"newest.v{log.rule.columns.index(name)}")
        return F.when(is_absent | is_deleted_later | F.lit(name in source_only), supplied).otherwise(
            F.col("value")[name]
        )

    keys = newest.join(rows, "key", "full").withColumn(
        "value", F.struct(*[build_field(name).alias(name) for name in value_type.names])
    )
    version = log.rule.version()
    is_raised = version.isNotNull() & F.coalesce(version > F.col("row_version"), F.lit(True))
    is_outdated = F.col("is_live") & (F.col("is_deleted") | (F.col("newest") > version))
    flags = {
        "is_needed": is_raised,
        "is_unversioned": F.col("is_live") & F.col("newest").isNull() & version.isNull() & F.lit(bool(source_only)),
        "is_contradicted": is_outdated | (is_absent & ~F.col("is_deleted")),
    }
    keys = frames.checkpoint_lazily(keys.withColumns(flags).filter(" OR ".join(flags)))
    example = F.expr("min(if(is_contradicted, to_json(struct(key)), NULL))")
    counts = keys.agg(*[F.count_if(name) for name in flags], example).collect()[0]
    record = [F.col("key"), F.col("value"), F.expr("is_live IS NOT TRUE AS tombstone")]
    if soft_deletes.find_flag(log) is not None:
        shown = F.col("flagged.shown")
        headers = soft_deletes.mark_shown_order(log, F.col("flagged.headers"), shown=shown, value=F.col("value"))
        record.append(F.when(shown.isNotNull(), headers).alias("headers"))
    return Baseline(keys.filter("is_needed").select(*record), *counts)
