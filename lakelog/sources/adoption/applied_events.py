"""Compare the events in a source with the rows of an adopted table.

The *old job* is whatever maintained the table before the adoption. An event has a ``source_partition``, which is a
Kafka partition or 0, and a ``place`` in that partition: an offset, a table version or the number of a file. The job has
read each source partition in the order of places.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.config import UNPUBLISHED_COLUMNS
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# Stands for "no such event" in the `Evidence` about a last place.
NOWHERE = -1


class Evidence(NamedTuple):
    """What the rows' versions show about one source partition.

    Attributes:
        matches: The number of rows that equal an event, which the old job has therefore applied.
        last_match: The last place of such an event. A repetition of the event does not count.
        first_change: The first place of an event that would insert, update or delete a row, if there is any.
        first_update: Likewise, but only for a newer version of an existing row.
        last_tie: The last place of an event with its row's version and other values. It is either a change that is
            still to be applied, or the row was edited afterwards.
        last_invalid: The last place of an invalid record.
    """

    matches: int
    last_match: int
    first_change: int | None
    first_update: int | None
    last_tie: int
    last_invalid: int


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


def reduce_to_events(log: TopicLog, records: DataFrame, *, is_partial: bool) -> DataFrame:
    """Keep what the comparison needs of a request's rows, which also have ``source_partition`` and ``place``."""
    return records.select(
        *("source_partition", "place", "key"),
        log.rule.version().alias("version"),
        F.expr("tombstone OR value IS NULL").alias("tombstone"),
        F.expr("problem IS NULL AND key IS NOT NULL").alias("is_valid"),
        # A partial update does not equal the row that it has led to, so its version alone must do.
        F.when(~F.lit(is_partial), _hash_value(log)).alias("digest"),
    )


def _hash_value(log: TopicLog) -> Column:
    """Hash the columns that every event replaces. JSON tells which column is NULL, and a hash alone would not."""
    value_type: Any = log.types.value
    carried = select_columns(log, *CARRYING_SETTINGS)
    fields = [
        f"{build_comparable_sql(f'value.{quote_identifier(field.name)}', field.dataType)} AS f{index}"
        for index, field in enumerate(value_type.fields)
        if field.name not in carried
    ]
    return F.expr(f"xxhash64(to_json(struct({', '.join(fields)})))")


def collect_evidence(log: TopicLog, events: DataFrame, current: DataFrame) -> dict[int, Evidence]:
    """Compare events with each key's latest record, and return the evidence of each source partition with events."""
    from pyspark.sql import Window

    rows = current.select(
        "key",
        F.col("version").alias("row_version"),
        (~F.col("tombstone")).alias("is_live"),
        _hash_value(log).alias("row_digest"),
    )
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
    paired = events.join(rows, "key", "left").withColumns(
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

    partitions = paired.groupBy("source_partition").agg(
        F.expr(f"count(DISTINCT if({is_first_match}, key, NULL))"),
        find_last(is_first_match),
        F.expr(f"min(if(({updates}) OR ({inserts}) OR ({deletes}), place, NULL))"),
        F.expr(f"min(if({updates}, place, NULL))"),
        find_last(f"{has_row_version} AND digest != row_digest"),
        find_last("NOT is_valid"),
    )
    return {partition: Evidence(*found) for partition, *found in partitions.collect()}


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
    rows = current.selectExpr("key", "value", "version AS row_version", "NOT tombstone AS is_live")
    is_absent = F.col("is_live").isNull()

    def build_field(name: str) -> Column:
        if name not in log.rule.columns:
            return F.col("value")[name]
        supplied = F.col("newest" if len(log.rule.columns) == 1 else f"newest.v{log.rule.columns.index(name)}")
        return F.when(is_absent | F.lit(name in source_only), supplied).otherwise(F.col("value")[name])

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
    return Baseline(keys.filter("is_needed").selectExpr("key", "value", "is_live IS NOT TRUE AS tombstone"), *counts)
