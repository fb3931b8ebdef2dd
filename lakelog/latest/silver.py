"""The latest table (silver): one row per (partition, key), holding the record that wins under the ordering rule.

Control rows in the reserved bucket -1 store each partition's merge progress. They commit with the data and roll back
with it in a RESTORE. A merge commits only if all control rows are unchanged, so of two concurrent merges one succeeds
and the other retries, even if they advance different partitions.

When a tombstone expires, it may leave a *remembered version* (`REMEMBERED`), which keeps a late, older record from
resurrecting the key. lakelog's readers hide these rows. They and the control rows have ``tombstone = true``, so ``WHERE
NOT tombstone`` selects the live rows in any engine.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.latest.layout import LAYOUT_PROPERTIES
from lakelog.metadata.commit_metadata import get_restore_target, is_restore
from lakelog.metadata.control_rows import CONTROL_BUCKET, has_control_columns
from lakelog.metadata.progress import Progress, build_invalid_progress_error
from lakelog.model.config import TopicConfig
from lakelog.model.derived import REMEMBERED_HEADERS
from lakelog.model.durations import parse_delta_interval_ms
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import HEADERS, build_lookup, build_schema, build_timestamp
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.storage import frames, history, statistics, table_properties, tables
from lakelog.storage.catalog import keep_required
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, IDENTITY

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row, SparkSession
    from pyspark.sql.types import DataType, StructType


def build_latest_schema(log: TopicLog) -> StructType:
    """Return the latest table's schema."""
    return build_schema(
        bucket="integer",
        partition="integer",
        key=log.types.key,
        value=log.types.value,
        headers=HEADERS,
        timestamp="timestamp",
        version=log.rule.version_type(log.types.value),
        offset="long",
        epoch="integer",
        tombstone="boolean",
        delete_horizon="timestamp",
        merged_at="timestamp",
        control="string",
    )


def list_skipping_columns(key: DataType) -> str:
    """List the data skipping columns: partition, the key columns Delta supports, offset and timestamp."""
    from pyspark.sql.types import StructType

    def has_statistics(data_type: DataType) -> bool:
        return not data_type.simpleString().startswith(("binary", "boolean", "struct"))

    if isinstance(key, StructType):
        keys = [f"key.{quote_identifier(field.name)}" for field in key.fields if has_statistics(field.dataType)]
    else:
        keys = ["key"] if has_statistics(key) else []
    return ",".join(["partition", *keys, "offset", "timestamp"])


# The topic settings that determine Delta properties of the latest table.
TABLE_PROPERTY_SETTINGS = {"snapshot.retention.ms", "deletion.vectors"}


# The ``control`` value of a row that only keeps a deleted key's version after its tombstone has expired.
REMEMBERED = json.dumps({"type": "remembered"})


# Delta requires these two properties to be set together.
RETENTION_PROPERTIES = ("delta.logRetentionDuration", "delta.deletedFileRetentionDuration")
# Delta operations that never change the retention properties.
RETENTION_NEUTRAL_OPERATIONS = (
    "MERGE",
    "WRITE",
    "DELETE",
    "UPDATE",
    "OPTIMIZE",
    "REORG",
    "VACUUM",
    "ADD COLUMN",
    "CHANGE COLUMN",
)
# 100 years stands in for unlimited retention, because a Delta interval must fit in 64 bits of microseconds.
UNLIMITED_RETENTION_MS = 36500 * 86_400_000


def compute_retention(settings: TopicConfig, kept_ms: int = 0) -> int:
    """Return the required retention in milliseconds: the greater of ``snapshot.retention.ms`` and ``kept_ms``."""
    configured = settings.number("snapshot.retention.ms")
    return max(UNLIMITED_RETENTION_MS if configured < 0 else configured, min(kept_ms, UNLIMITED_RETENTION_MS))


def build_delta_properties(settings: TopicConfig, kept_ms: int = 0) -> dict[str, str]:
    """Derive the Delta properties from the topic settings and the retention that snapshots need (``kept_ms``)."""
    seconds = max(1, -(-compute_retention(settings, kept_ms) // 1000))
    retentions = dict.fromkeys(RETENTION_PROPERTIES, f"interval {seconds} seconds")
    return {**retentions, "delta.enableDeletionVectors": str(settings.flag("deletion.vectors")).lower()}


def sync_properties(
    spark: SparkSession, table: TableRef, settings: TopicConfig, kept_ms: int = 0, *, raising: bool = False
) -> bool:
    """Update the table's Delta properties to match the settings, for example after a lake default has changed.

    Args:
        table: The latest table.
        kept_ms: How long snapshots need removed files to be retained.
        raising: Update only if a retention is too short, and shorten none.

    Returns:
        Whether the properties were changed.
    """
    stored = table_properties.read(spark, table) or {}
    wanted = keep_required(stored, build_delta_properties(settings, kept_ms))
    if raising:
        sufficient = {
            name: stored[name]
            for name in RETENTION_PROPERTIES
            if _get_retention_ms(stored, name) >= _get_retention_ms(wanted, name)
        }
        if len(sufficient) == len(RETENTION_PROPERTIES):
            return False
        wanted = {**wanted, **sufficient}
    if any(stored.get(name) != text for name, text in wanted.items()):
        # Set all of them, because Delta requires both retentions together.
        table_properties.change(spark, table, wanted)
        return True
    return False


def find_retention_at(commits: Sequence[Row], version: int, stored: Mapping[str, str]) -> int:
    """Return the retention in milliseconds that applied at a version, or 0 if the history does not show it.

    Args:
        commits: The table's history, newest first, from `history.read_commits`.
        stored: The table's current properties.
    """
    changes = [(int(row["version"]), row) for row in commits if _may_change_retention(row)]
    last = next((row for at, row in changes if at <= version), None)
    if not changes or changes[0][0] <= version:
        properties = stored
    elif last is None:
        return 0
    elif is_restore(last):
        target = get_restore_target(last)
        return 0 if target is None or target >= last["version"] else find_retention_at(commits, target, stored)
    else:
        properties = _parse_set_properties(last)
    return min(_get_retention_ms(properties, name) for name in RETENTION_PROPERTIES)


def _may_change_retention(commit: Row) -> bool:
    """Return whether a commit may have changed `RETENTION_PROPERTIES`."""
    operation = str(commit["operation"]).upper()
    text = str((commit["operationParameters"] or {}).get("properties"))
    if operation in ("SET TBLPROPERTIES", "UNSET TBLPROPERTIES"):
        return any(name in text for name in RETENTION_PROPERTIES)
    return not operation.startswith(RETENTION_NEUTRAL_OPERATIONS)


def _parse_set_properties(commit: Row) -> dict[str, str]:
    """Return the properties that a commit set, or an empty dict."""
    try:
        properties = json.loads((commit["operationParameters"] or {})["properties"])
    except (KeyError, TypeError, ValueError):
        return {}
    return properties if isinstance(properties, dict) else {}


def _get_retention_ms(properties: Mapping[str, str], name: str) -> int:
    """Return one of the `RETENTION_PROPERTIES` in milliseconds, or 0 if it is not set."""
    return parse_delta_interval_ms(properties.get(name)) or 0


def build_table_properties(log: TopicLog, *, has_current_types: bool = False) -> dict[str, str]:
    """Build all table properties for a new latest table.

    The ordering columns get statistics only if it ``has_current_types``, because an earlier state may lack them.
    """
    ordering = statistics.select_times_and_counters(log.types.value, log.rule.columns) if has_current_types else []
    columns = [list_skipping_columns(log.types.key), *(f"value.{quote_identifier(name)}" for name in ordering)]
    return {
        FORMAT: str(FORMAT_VERSION),
        IDENTITY: log.uuid,
        statistics.STATS_COLUMNS: ",".join(columns),
        **LAYOUT_PROPERTIES,
        **build_delta_properties(log.config),
    }


def build_progress_frame(log: TopicLog, state: Progress, now: int, replaces: Progress | None = None) -> DataFrame:
    """Build the control rows of all partitions. With ``replaces``, add the old rows' offsets and digests."""
    rows = []
    for index, mark in sorted(state.marks.items()):
        before = (replaces.marks[index].offset, replaces.marks[index].digest) if replaces else (None, None)
        rows.append((CONTROL_BUCKET, index, mark.offset, mark.epoch, True, mark.control, *before))
    ddl = (
        "bucket INT, partition INT, offset BIGINT, epoch INT, tombstone BOOLEAN, control STRING, match_offset BIGINT,"
        " match_digest STRING"
    )
    frame = frames.create_local_frame(log.spark, ddl, rows).coalesce(1)
    values = {**{name: F.col(name) for name in frame.columns}, "merged_at": build_timestamp(now, "partition")}
    fields = build_latest_schema(log).fields
    columns = [values.get(field.name, F.lit(None).cast(field.dataType)).alias(field.name) for field in fields]
    return frame.select(*columns, *(["match_offset", "match_digest"] if replaces else []))


def to_stored_rows(log: TopicLog, rows: DataFrame, now: int, *extra_columns: Column) -> DataFrame:
    """Project winning records to the latest table's columns, followed by ``extra_columns``."""
    fixed = {
        "delete_horizon": F.lit(None).cast("timestamp"),
        "merged_at": build_timestamp(now, "partition"),
        "control": F.lit(None).cast("string"),
    }
    fields = build_latest_schema(log).fields
    return rows.select(
        *[fixed.get(field.name, F.col(field.name)).alias(field.name) for field in fields], *extra_columns
    )


# ---- reading ----


def read_rows(log: TopicLog, at: int | None = None) -> DataFrame:
    """Read the live rows and tombstones at version ``at`` (default: latest), in the topic's current types."""
    return select_visible_rows(log, history.read_pinned(log.spark, log.silver, at))


def read_for_rewrite(log: TopicLog) -> DataFrame:
    """Read all rows for a statement that writes the table. It sees its own transaction, never Spark's cache."""
    return tables.read_analyzed(log.spark, log.silver)


def read_remembered_versions(log: TopicLog, at: int | None = None) -> DataFrame:
    """Read the remembered versions of deleted keys. They have an offset and version, but no payload."""
    return (
        drop_control_rows(log, history.read_pinned(log.spark, log.silver, at))
        .filter(F.col("control").isNotNull())
        .drop("control")
    )


def read_expiring_tombstones(log: TopicLog, below: Mapping[int, int], at: int | None = None) -> DataFrame:
    """Read the tombstones below the given offsets that have a delete horizon, and so may be gone from the log."""
    limits = build_lookup([below.get(index, 0) for index in range(log.partitions)], F.col("partition"))
    return read_rows(log, at).filter(
        F.col("tombstone") & F.col("delete_horizon").isNotNull() & (F.col("offset") < limits)
    )


def read_cleaned_deletes(log: TopicLog, below: Mapping[int, int]) -> DataFrame:
    """Read the deletes that a rebuild may not find in the log, without payloads.

    These are the rows of `read_remembered_versions` and `read_expiring_tombstones`.
    """
    tombstones = read_expiring_tombstones(log, below)
    value = F.lit(None).cast(tombstones.schema["value"].dataType)
    tombstones = tombstones.withColumns({"value": value, "headers": F.expr(REMEMBERED_HEADERS.format("headers"))})
    return read_remembered_versions(log).unionAll(tombstones)


def carry_over_deletes(
    log: TopicLog, rows: DataFrame, below: Mapping[int, int], changes: DataFrame
) -> tuple[DataFrame, DataFrame]:
    """Reconcile a rebuild's winners with the deletes that only the latest table still knows about.

    Args:
        rows: Those deletes, from `read_cleaned_deletes`.
        below: The log end of each partition. Deletes at or beyond it belong to a discarded history.
        changes: The log's winners, with their ``rank``.

    Returns:
        The winners that no delete outranks, and one remembered version for each key that stays deleted.
    """
    from pyspark.sql import Window

    ends = build_lookup([below.get(index, 0) for index in range(log.partitions)], F.col("partition"))
    # If an external writer duplicated a key, keep its highest-ranked delete.
    strongest = F.row_number().over(Window.partitionBy("partition", "key").orderBy(log.rule.rank().desc()))
    deletes = (
        rows.filter(F.col("offset") < ends).withColumn("strongest", strongest).filter("strongest = 1").drop("strongest")
    )
    key_columns = [F.col("partition").alias("r_partition"), F.col("key").alias("r_key")]
    same = (F.col("partition") == F.col("r_partition")) & (F.col("key") == F.col("r_key"))
    outranked = same & (F.col("rank") < F.col("r_rank"))
    winners = changes.join(deletes.select(*key_columns, log.rule.rank().alias("r_rank")), outranked, "left_anti")
    retained = deletes.join(winners.select(*key_columns), same, "left_anti")
    names = build_latest_schema(log).names
    return winners, retained.select(
        *[F.lit(REMEMBERED).alias(name) if name == "control" else F.col(name) for name in names]
    )


def drop_control_rows(log: TopicLog, stored: DataFrame) -> DataFrame:
    """Drop the control rows and cast values to the current type. ``control`` marks the remembered versions."""
    stored_schema = stored.schema
    if not has_control_columns(stored_schema.names):
        raise build_invalid_progress_error(log.silver)
    data_rows = stored.filter(F.col("bucket") > CONTROL_BUCKET)
    return data_rows.withColumn("value", widen_column(F.col("value"), stored_schema["value"].dataType, log.types.value))


def select_visible_rows(log: TopicLog, stored: DataFrame) -> DataFrame:
    """Drop the control rows and remembered versions, and cast values to the current type."""
    return drop_control_rows(log, stored).filter(F.col("control").isNull()).drop("control")
