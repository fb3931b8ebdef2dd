"""Build the receipt of an erasure: what was removed, and which files still contain the key until when."""

from __future__ import annotations

import datetime
import gc
import re
from collections.abc import Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, NotFound
from lakelog.ingest.inputs.keys import ParsedKey, to_literal
from lakelog.latest import erased
from lakelog.maintenance import maintain
from lakelog.maintenance.erasure import erase, published, redaction
from lakelog.maintenance.erasure.erase import KeyDigests, KeyOccurrences
from lakelog.maintenance.erasure.old_files import count_matching_files, describe_old_files, list_recoverable_tables
from lakelog.maintenance.transfer.export_registry import ExportOccurrences
from lakelog.metadata import snapshot_registry
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import as_datetime
from lakelog.model.results import Erased, Holder
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.publishing.ownership import find_owned
from lakelog.storage import scratch, table_properties, tables
from lakelog.storage.catalog import Restriction, get_reason
from lakelog.storage.file_reader import create_reader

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
PUBLISHED_REMEDY = "The row could not be deleted. Correct the cause that was logged, and run erase again."
RESTRICTED_REMEDY = "Run erase again on compute that may maintain the table."
DROPPED_REMEDY = "Run erase again after the catalog's recovery period."
SCRATCH_REMEDY = "The process that wrote them removes them. If it has crashed, delete the directory."
DAY_MS = 86_400_000
# The year 9999. A table's retention can reach beyond it.
MAX_TIME_MS = 253_370_764_800_000
MIN_MAX_FIELDS = ("minValues", "maxValues")
FILE_COLUMNS = ("file", "written")
# Delta statistics truncate strings to this length, and store timestamps in milliseconds with a zone.
STATS_PREFIX_LENGTH = 32
STATS_JSON_OPTIONS = {"timestampFormat": "yyyy-MM-dd'T'HH:mm:ss.SSS[XXX]", "timeZone": "UTC"}


def start_retention(log: TopicLog, target: KeyDigests, *, now: int) -> None:
    """Record that the key's last erasure is purged, if the receipt will have to rely on the time since then."""
    involved = erase.list_data_tables(log) | erase.list_report_tables(log)
    if find_owned(log) or any(
        files.obstacle for table in involved.values() for files in describe_old_files(log.spark, table)
    ):
        erased.record_purge(log.spark, log.root, log.uuid, _read_erasures(log, target)[-1].id, target.digest, now=now)


def _read_erasures(log: TopicLog, target: KeyDigests) -> list[erased.Erasure]:
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    return [erasure for erasure in erasures if erasure.digest == target.digest]


def build_receipt(
    log: TopicLog,
    key: ParsedKey,
    target: KeyDigests,
    occurrences: KeyOccurrences,
    in_exports: ExportOccurrences,
    *,
    dry_run: bool,
    now: int,
    skipped: Sequence[str] = (),
) -> Erased:
    """Build the result of an erasure.

    Args:
        occurrences: where the key occurred before the erasure.
        in_exports: its occurrences in exports, and the exports that may still contain it.
        skipped: the purges and vacuums that the catalog does not allow.
    """
    erasures = _read_erasures(log, target)
    removed = {
        "log": occurrences.records,
        "silver": occurrences.silver,
        "quarantine": occurrences.quarantine,
        "verdicts": occurrences.verdicts,
        "runs": occurrences.runs,
    }
    removed["exports"] = in_exports.rows
    if occurrences.published is not None:
        removed["published"] = occurrences.published
    holders: list[Holder] = []
    unsearched: list[str] = []
    if not dry_run:
        at = max((erasure.at for erasure in erasures), default=now)
        holders, unsearched = _find_holders(log, key, target, at, occurrences, now=now)
        holders += [*_find_dropped_copies(log, at), *_find_scratch_files(log, at), *in_exports.held]
    for message in skipped:
        where = Restriction(f"files of {message.rstrip('.')}", get_reason(message))
        holders.append(Holder(where, None, None, RESTRICTED_REMEDY))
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
        unsearched,
    )


def _find_holders(
    log: TopicLog, key: ParsedKey, target: KeyDigests, at: int, occurrences: KeyOccurrences, *, now: int
) -> tuple[list[Holder], list[str]]:
    """List the files and snapshots that may still contain the key, and the places that could not be searched."""
    topic_tables = erase.list_data_tables(log)
    files = count_data_files(log, target) | redaction.count_files(log, target.quoted, at)
    commits = count_commit_files(log, key, at)
    purged_at = max([at, *erased.read_purge_times(log.spark, log.root, log.uuid, target.digest)])
    holders = []
    unsearched = []

    def report(place: str, detail: str, matches: int | None, obstacle: str, expires_at: int, remedy: str) -> None:
        until = as_datetime(min(expires_at, MAX_TIME_MS))
        if obstacle:
            unsearched.append(f"{place}, {obstacle}")
        if matches:
            holders.append(Holder(place + detail, matches, until, remedy))
        elif obstacle and expires_at > now:
            holders.append(Holder(f"{place}, {obstacle}: not searched", None, until, remedy))

    for name, table in topic_tables.items():
        data, commit_log = describe_old_files(log.spark, table)
        place = f"old files of {table}"
        expires_at = purged_at + data.retention_ms
        report(place, ": readable by time travel", files.get(name), data.obstacle, expires_at, OLD_FILES_REMEDY)
        if _has_keys_in_commits(log, table):
            place = f"commit files of {table}"
            expires_at = purged_at + commit_log.retention_ms
            report(place, f": {IN_STATISTICS}", commits.get(name), commit_log.obstacle, expires_at, COMMIT_FILES_REMEDY)
    if (owned := find_owned(log)) is None:
        holders.extend(published.describe_unreached(log))
    else:
        data, commit_log = published.describe_files(log, owned)
        if published.count_rows(log, owned, target.digest):
            holders.append(Holder(f"the published table {owned}", None, None, PUBLISHED_REMEDY))
        place = f"old files and change files of {owned}"
        expires_at = purged_at + data.retention_ms
        matches = published.count_files(log, owned, target.digest)
        report(place, "", matches, data.obstacle, expires_at, OLD_FILES_REMEDY)
        place = f"commit files of {owned}"
        expires_at = purged_at + commit_log.retention_ms
        report(place, "", None, commit_log.obstacle, expires_at, COMMIT_FILES_REMEDY)
    holders += [
        Holder(f"the table {table}, a copy of a snapshot", files.get(name, commits.get(name)), None, COPIES_REMEDY)
        for name, table in list_topic_copies(log).items()
        if name in files or name in commits or _contains_key(log, table, target)
    ]
    for name, table in erase.list_report_tables(log).items():
        data, _ = describe_old_files(log.spark, table)
        expires_at = (now if getattr(occurrences, name) else purged_at) + data.retention_ms
        report(f"old files of the lake's {name}", "", files.get(name), data.obstacle, expires_at, OLD_FILES_REMEDY)
    if "silver" in files:
        versions = [
            entry
            for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)
            if entry.copy is None and entry.created <= at
        ]
        holders += [
            Holder(
                f"snapshot {entry.id.text}, table version {entry.version}",
                None,
                None if entry.kept_until is None else as_datetime(entry.kept_until),
                "It expires according to snapshot.retention.ms. Delete it to finish sooner.",
            )
            for entry in versions
        ]
    return holders, unsearched


def _find_dropped_copies(log: TopicLog, at: int) -> list[Holder]:
    """List the snapshot copies from before the erasure that the catalog can still recover."""
    if log.table.path is not None:
        return []
    # The extra day covers the catalog's time zone.
    names = list_recoverable_tables(log.spark, log.root, as_datetime(at + DAY_MS).date())
    return [
        Holder(
            f"the dropped table {log.root}.{name}, which UNDROP can recover: not searched", None, None, DROPPED_REMEDY
        )
        for name in names
        if re.fullmatch(f"{log.name}_{maintain.COPY_NAME.pattern}", name)
    ]


def _find_scratch_files(log: TopicLog, at: int) -> list[Holder]:
    """List the temporary directories from before the erasure."""
    space = scratch.current.get()
    if not space.list_directories(log.spark):
        return []
    # This removes the directories of this process's finished operations.
    gc.collect()
    return [
        Holder(f"temporary files in {location}: not searched", None, None, SCRATCH_REMEDY)
        for location, created in space.list_directories(log.spark).items()
        if created <= at
    ]


def list_topic_copies(log: TopicLog) -> dict[str, TableRef]:
    """List the topic's snapshot copies, including unused ones."""
    return maintain.list_copies(log.spark, log.root, log.name, log.uuid)


def _contains_key(log: TopicLog, table: TableRef, target: KeyDigests) -> bool:
    """Scan a snapshot copy whose files cannot be searched. An unreadable one is a match if it still exists."""
    try:
        if not describe_old_files(log.spark, table)[0].obstacle:
            return False
        with tables.translate_errors(table):
            rows = tables.read(log.spark, table)
            return not rows.filter(f"bucket >= 0 AND {target.build_match_sql(log)}").isEmpty()
    except (Damaged, NotFound):
        return table in list_topic_copies(log).values()


def count_data_files(log: TopicLog, target: KeyDigests) -> dict[str, int]:
    """Count each table's current and old data files that may contain the key. Catalog tables are skipped."""
    schema = build_struct({"key": log.types.key})
    counts = {
        name: count_matching_files(log.spark, table.path, schema, target.build_match_sql(log))
        for name, table in {**erase.list_data_tables(log), **list_topic_copies(log)}.items()
        if table.path is not None
    }
    return {name: count for name, count in counts.items() if count}


def count_commit_files(log: TopicLog, key: ParsedKey, at: int) -> dict[str, int]:
    """Count each table's ``_delta_log`` files that have the key in min/max statistics. Catalog tables are skipped.

    Delta truncates long strings in statistics. A matching prefix counts if the file was written no later than the
    erasure (``at``, in milliseconds). A STRUCT key counts if each field is a minimum or maximum of the same data file.
    The key ranges in the predicates of merges are searched too.
    """
    from pyspark.sql.types import StructField, StructType

    stats_schema = StructType(
        [StructField(bound, StructType([StructField("key", log.types.key)])) for bound in MIN_MAX_FIELDS]
    )
    counts = {}
    for name, table in {**erase.list_data_tables(log), **list_topic_copies(log)}.items():
        if table.path is None or not _has_keys_in_commits(log, table):
            continue
        parsed = F.from_json("stats", stats_schema, STATS_JSON_OPTIONS)
        file_columns = (
            F.col("_metadata.file_path").alias("file"),
            F.unix_millis("_metadata.file_modification_time").alias("written"),
        )
        with tables.translate_errors(table):
            matches = _select_predicate_matches(log, f"{table.path}/_delta_log", key, at)
            for stats in _read_statistics(log, f"{table.path}/_delta_log", file_columns):
                rows = (
                    stats.select("file", "written", parsed.alias("edges"))
                    .filter(_is_min_or_max(key, at))
                    .select("file")
                )
                matches = matches.unionAll(rows)
            counts[name] = matches.distinct().count()
    return {name: count for name, count in counts.items() if count}


def _read_statistics(log: TopicLog, folder: str, file_columns: Sequence[Column]) -> list[DataFrame]:
    """Read the ``stats`` JSON from commit files, checksum files and checkpoints, along with ``file_columns``."""
    texts = create_reader(log.spark).options(pathGlobFilter="*.{json,crc}").text(folder).select("value", *file_columns)
    added = texts.select(*FILE_COLUMNS, F.get_json_object("value", "$.add.stats").alias("stats"))
    listed = texts.select(
        *FILE_COLUMNS,
        F.explode(F.from_json("value", "allFiles ARRAY<STRUCT<stats: STRING>>")["allFiles"]["stats"]).alias("stats"),
    )
    checkpoints = (
        create_reader(log.spark)
        .options(pathGlobFilter="*.checkpoint*.parquet")
        .schema("add STRUCT<stats: STRING>")
        .parquet(folder)
    )
    checkpoints = checkpoints.select(*file_columns, F.col("add.stats").alias("stats"))
    return [rows.filter(F.col("stats").isNotNull()) for rows in (added, listed, checkpoints)]


def _is_min_or_max(key: ParsedKey, at: int) -> Column:
    """Return a condition that is true if the key is the minimum or maximum in a data file's statistics."""
    from pyspark.sql.types import StructType

    parts = [("", key.value, key.kind)]
    if isinstance(key.kind, StructType):
        parts = [
            (f".{quote_identifier(field.name)}", key.value[n], field.dataType)
            for n, field in enumerate(key.kind.fields)
        ]
    all_match = F.lit(True)
    has_statistics = F.lit(False)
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
        all_match = all_match & F.coalesce(hit, F.lit(False))
        has_statistics = F.lit(True)
    return all_match & has_statistics


def _has_keys_in_commits(log: TopicLog, table: TableRef) -> bool:
    """Return whether a table's commit files can contain keys, in statistics or in the predicates of merges."""
    columns = (table_properties.read(log.spark, table) or {}).get("delta.dataSkippingStatsColumns")
    return table == log.silver or columns is None or bool(re.search(r"(^|,)\s*key\s*(,|\.|$)", columns))


def _select_predicate_matches(log: TopicLog, folder: str, key: ParsedKey, at: int) -> DataFrame:
    """Return the ``file`` of each commit whose predicate has every field of the key as a bound."""
    values = list(key.value) if key.kind.typeName() == "struct" else [key.value]
    patterns = [pattern for pattern in map(_build_bound_pattern, values) if pattern]
    commits = create_reader(log.spark).options(pathGlobFilter="*.json").text(folder).filter(F.lit(bool(patterns)))
    if any(isinstance(value, (str, bytes, bytearray)) and len(value) > STATS_PREFIX_LENGTH for value in values):
        commits = commits.filter(F.unix_millis("_metadata.file_modification_time") <= at)
    for pattern in patterns:
        predicate = F.get_json_object("value", "$.commitInfo.operationParameters.predicate")
        commits = commits.filter(predicate.rlike(rf"\bkey\b[^<>=]*[<>]= (?:\w+[ (])?'?{pattern}(?:['\"),]| as |$)"))
    return commits.select(F.col("_metadata.file_path").alias("file"))


def _build_bound_pattern(value: Any) -> str:
    """Return a regular expression for a value as Spark prints it, or an empty string if it is never a bound."""
    if isinstance(value, str):
        return re.escape(value[:STATS_PREFIX_LENGTH])
    if isinstance(value, (bytes, bytearray)):
        return f"(?i:(?:0x|x'){value[:STATS_PREFIX_LENGTH].hex()})"
    if isinstance(value, datetime.datetime):
        # The writer's time zone is unknown.
        ordinals = range(max(value.toordinal() - 1, 1), min(value.toordinal() + 1, datetime.date.max.toordinal()) + 1)
        days = "|".join(str(datetime.date.fromordinal(ordinal)) for ordinal in ordinals)
        return rf"(?:{days})[ T]\d\d:\d\d:{value.second:02}[\d.:+]*"
    if isinstance(value, (int, Decimal)) and not isinstance(value, bool):
        return re.escape(f"{Decimal(value):f}") + "[YSL]?"
    return value.isoformat() if isinstance(value, datetime.date) else ""
