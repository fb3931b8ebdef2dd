"""Build the receipt of an erasure: what was removed, and which files still contain the key until when."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, NotFound
from lakelog.ingest.keys import ParsedKey, to_literal
from lakelog.latest import erased, silver
from lakelog.latest.erased import build_key_digest_sql
from lakelog.maintenance import erase, maintain, redaction
from lakelog.maintenance.erase import KeyDigests, KeyOccurrences
from lakelog.maintenance.transfer.export_registry import ExportOccurrences
from lakelog.metadata import snapshot_registry
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import as_datetime
from lakelog.model.results import Erased, Holder
from lakelog.model.topic_log import TopicLog
from lakelog.storage import history, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

OLD_FILES_REMEDY = (
    "Run erase again after the retention period to remove the old files and confirm. maintain also removes them."
)
COPIES_REMEDY = (
    "Run maintain to remove unused copies. In a catalog or on an object store, a copy must be an hour old first."
)
IN_STATISTICS = "the key appears in min/max file statistics"
COMMIT_FILES_REMEDY = (
    "Delta removes them at the first checkpoint after delta.logRetentionDuration. Then run erase again to confirm."
)
MIN_MAX_FIELDS, FILE_COLUMNS = ("minValues", "maxValues"), ("file", "written")
# Delta statistics truncate strings to this length, and store timestamps in milliseconds with a zone.
STATS_PREFIX_LENGTH = 32
STATS_JSON_OPTIONS = {"timestampFormat": "yyyy-MM-dd'T'HH:mm:ss.SSS[XXX]", "timeZone": "UTC"}


def build_receipt(
    log: TopicLog,
    key: ParsedKey,
    target: KeyDigests,
    occurrences: KeyOccurrences,
    in_exports: ExportOccurrences,
    *,
    dry_run: bool,
    now: int,
) -> Erased:
    """Build the result of an erasure.

    Args:
        log: the topic's log.
        key: the erased key.
        target: the key's digest.
        occurrences: where the key occurred before the erasure.
        in_exports: its occurrences in exports, and the exports that may still contain it.
        dry_run: whether the key was left in place.
        now: the time in milliseconds.

    Cost: scans the key column of all current and old data files of the topic (in a catalog, only of snapshot copies),
    the commit files, the registries, the verdicts and the runs.
    """
    erasures = [
        erasure for erasure in erased.read_erasures(log.spark, log.root, log.uuid) if erasure.digest == target.digest
    ]
    removed = {
        "log": occurrences.records,
        "silver": occurrences.silver,
        "quarantine": occurrences.quarantine,
        "verdicts": occurrences.verdicts,
        "runs": occurrences.runs,
    }
    removed["exports"] = in_exports.rows
    holders = (
        []
        if dry_run
        else [
            *_find_holders(
                log, key, target, max((erasure.at for erasure in erasures), default=now), occurrences, now=now
            ),
            *in_exports.held,
        ]
    )
    first = min((erasure.at for erasure in erasures), default=None)
    return Erased(
        log.name,
        target.digest,
        dry_run,
        None if first is None else as_datetime(first),
        removed,
        occurrences.live > 0,
        list(occurrences.snapshots),
        holders,
        occurrences.unread,
    )


def _find_holders(
    log: TopicLog, key: ParsedKey, target: KeyDigests, at: int, occurrences: KeyOccurrences, *, now: int
) -> list[Holder]:
    """List the old data files, commit files, snapshots and system table files that may still contain the key."""
    topic_tables = erase.list_data_tables(log)
    files, commits = count_data_files(log, target), count_commit_files(log, key, at)
    holders = []
    for name, table in topic_tables.items():
        expires_at = at + get_file_retention_ms(log, name)
        if name in files:
            holders.append(
                Holder(
                    f"old files of {table}: readable by time travel",
                    files[name],
                    as_datetime(expires_at),
                    OLD_FILES_REMEDY,
                )
            )
        elif table.path is None and expires_at > now:
            holders.append(
                Holder(
                    f"old files of {table}, which a catalog manages: not searched",
                    None,
                    as_datetime(expires_at),
                    OLD_FILES_REMEDY,
                )
            )
        if name in commits:
            holders.append(
                Holder(
                    f"commit files of {table}: {IN_STATISTICS}",
                    commits[name],
                    as_datetime(at + get_log_retention_ms(log, name)),
                    COMMIT_FILES_REMEDY,
                )
            )
    holders += [
        Holder(f"the table {table}, a copy of a snapshot", files.get(name, commits.get(name)), None, COPIES_REMEDY)
        for name, table in list_topic_copies(log).items()
        if name in files or name in commits or (table.path is None and _contains_key(log, table, target))
    ]
    system_files = redaction.count_files(log, target.quoted, at)
    until = as_datetime(at + get_file_retention_ms(log, "verdicts"))
    holders += [
        Holder(f"old files of the lake's {name}", count, until, OLD_FILES_REMEDY)
        for name, count in system_files.items()
    ]
    if log.table.path is None and (occurrences.verdicts or occurrences.runs):
        holders.append(
            Holder(
                "old files of the lake's verdicts and runs, which a catalog manages: not searched",
                None,
                until,
                OLD_FILES_REMEDY,
            )
        )
    if "silver" in files:
        versions = [
            entry
            for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)
            if entry.copy is None and entry.created <= at
        ]
        holders += [
            Holder(
                f"snapshot {entry.id.text}, silver version {entry.version}",
                None,
                None if entry.kept_until is None else as_datetime(entry.kept_until),
                "It expires according to snapshot.retention.ms. Delete it to finish sooner.",
            )
            for entry in versions
        ]
    return holders


def list_topic_copies(log: TopicLog) -> dict[str, TableRef]:
    """List the topic's snapshot copies, including unused ones."""
    return maintain.list_copies(log.spark, log.root, log.name, log.uuid)


def _contains_key(log: TopicLog, table: TableRef, target: KeyDigests) -> bool:
    """Scan a snapshot copy in a catalog for the key. An unreadable copy counts as a match if it still exists."""
    try:
        with tables.translate_errors(table):
            rows = tables.read(log.spark, table)
            return not rows.filter(
                f"bucket >= 0 AND {build_key_digest_sql(log.uuid, log.types.key)} = '{target.digest}'"
            ).isEmpty()
    except (Damaged, NotFound):
        return table in list_topic_copies(log).values()


def count_data_files(log: TopicLog, target: KeyDigests) -> dict[str, int]:
    """Count each table's current and old data files that contain the key. Catalog tables are skipped.

    Unreadable files, such as those left by a failed write, are counted because they may contain it.

    Cost: scans the key column of every file.
    """
    from pyspark.sql import functions as F
    from pyspark.sql.types import StructField, StructType

    counts = {}
    for name, table in {**erase.list_data_tables(log), **list_topic_copies(log)}.items():
        if table.path is None:
            continue
        reader = log.spark.read.options(
            recursiveFileLookup="true", pathGlobFilter="*.parquet", ignoreCorruptFiles="true"
        )
        files = reader.schema(StructType([StructField("key", log.types.key)])).parquet(table.path)
        hit = F.expr(f"{build_key_digest_sql(log.uuid, log.types.key)} = '{target.digest}'")
        with tables.translate_errors(table):
            rows = (
                files.groupBy(F.col("_metadata.file_name").alias("file")).agg(F.count_if(hit).alias("hits")).collect()
            )
        hits = {row["file"]: row["hits"] for row in rows}
        without_rows = [address for address in history.list_input_files(files) if os.path.basename(address) not in hits]
        counts[name] = sum(1 for count in hits.values() if count) + sum(
            not _is_readable(log, address) for address in without_rows
        )
    return {name: count for name, count in counts.items() if count}


def _is_readable(log: TopicLog, address: str) -> bool:
    """Return whether a file has a valid Parquet footer."""
    try:
        log.spark.read.parquet(address).schema  # noqa: B018
    except Exception:
        return False
    return True


def count_commit_files(log: TopicLog, key: ParsedKey, at: int) -> dict[str, int]:
    """Count each table's ``_delta_log`` files that have the key in min/max statistics. Catalog tables are skipped.

    Delta truncates long strings in statistics. A matching prefix counts if the file was written no later than the
    erasure (``at``, in milliseconds). A STRUCT key counts if each field is a minimum or maximum of the same data file.

    Cost: reads the commit files and checkpoints of the tables that collect statistics on the key.
    """
    from pyspark.sql import functions as F
    from pyspark.sql.types import StructField, StructType

    stats_schema = StructType(
        [StructField(bound, StructType([StructField("key", log.types.key)])) for bound in MIN_MAX_FIELDS]
    )
    counts = {}
    for name, table in {**erase.list_data_tables(log), **list_topic_copies(log)}.items():
        columns = (table_properties.read(log.spark, table) or {}).get("delta.dataSkippingStatsColumns")
        if table.path is None or (columns is not None and not re.search(r"(^|,)\s*key\s*(,|\.|$)", columns)):
            continue
        parsed = F.from_json("stats", stats_schema, STATS_JSON_OPTIONS)
        file_columns = (
            F.col("_metadata.file_path").alias("file"),
            F.unix_millis("_metadata.file_modification_time").alias("written"),
        )
        with tables.translate_errors(table):
            matches = None
            for stats in _read_statistics(log, f"{table.path}/_delta_log", file_columns):
                rows = (
                    stats.select("file", "written", parsed.alias("edges"))
                    .filter(_is_min_or_max(key, at))
                    .select("file")
                    .distinct()
                )
                matches = rows if matches is None else matches.unionAll(rows)
            counts[name] = 0 if matches is None else matches.count()
    return {name: count for name, count in counts.items() if count}


def _read_statistics(log: TopicLog, folder: str, file_columns: Sequence[Column]) -> list[DataFrame]:
    """Read the ``stats`` JSON from commit files, checksum files and checkpoints, along with ``file_columns``."""
    from pyspark.sql import functions as F

    texts = log.spark.read.options(pathGlobFilter="*.{json,crc}").text(folder).select("value", *file_columns)
    added = texts.select(*FILE_COLUMNS, F.get_json_object("value", "$.add.stats").alias("stats"))
    listed = texts.select(
        *FILE_COLUMNS,
        F.explode(F.from_json("value", "allFiles ARRAY<STRUCT<stats: STRING>>")["allFiles"]["stats"]).alias("stats"),
    )
    checkpoints = (
        log.spark.read.options(pathGlobFilter="*.checkpoint*.parquet")
        .schema("add STRUCT<stats: STRING>")
        .parquet(folder)
    )
    checkpoints = checkpoints.select(*file_columns, F.col("add.stats").alias("stats"))
    return [rows.filter(F.col("stats").isNotNull()) for rows in (added, listed, checkpoints)]


def _is_min_or_max(key: ParsedKey, at: int) -> Column:
    """Return a condition that is true if the key is the minimum or maximum in a data file's statistics."""
    from pyspark.sql import functions as F
    from pyspark.sql.types import StructType

    parts = [("", key.value, key.kind)]
    if isinstance(key.kind, StructType):
        parts = [
            (f".{quote_identifier(field.name)}", key.value[n], field.dataType)
            for n, field in enumerate(key.kind.fields)
        ]
    all_match, has_statistics = F.lit(True), F.lit(False)
    for path, value, data_type in parts:
        # Delta has no min/max for binary and boolean columns, and lakelog requests none for nested structs.
        if value is None or data_type.typeName() in ("binary", "boolean", "struct"):
            continue
        hit = F.lit(False)
        for bound in MIN_MAX_FIELDS:
            statistic = F.col(f"edges.{bound}.key{path}")
            if data_type.simpleString() in ("timestamp", "timestamp_ntz"):
                hit = hit | (
                    F.date_trunc("millisecond", statistic) == F.date_trunc("millisecond", to_literal(value, data_type))
                )
                continue
            hit = hit | (statistic == to_literal(value, data_type))
            if isinstance(value, str) and len(value) > STATS_PREFIX_LENGTH:
                hit = hit | (F.substring(statistic, 1, STATS_PREFIX_LENGTH) == value[:STATS_PREFIX_LENGTH]) & (
                    F.col("written") <= at
                )
        all_match, has_statistics = all_match & F.coalesce(hit, F.lit(False)), F.lit(True)
    return all_match & has_statistics


def get_file_retention_ms(log: TopicLog, name: str) -> int:
    """Return a table's deleted-file retention in milliseconds. Delta's default is one week."""
    return silver.read_retention(log.spark, log.silver) if name == "silver" else 7 * 86_400_000


def get_log_retention_ms(log: TopicLog, name: str) -> int:
    """Return a table's commit log retention in milliseconds. Delta's default is 30 days."""
    return silver.read_retention(log.spark, log.silver) if name == "silver" else 30 * 86_400_000
