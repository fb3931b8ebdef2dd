"""Search Delta's commit files for a key, which file statistics and merge predicates can have as a bound."""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.ingest.inputs.keys import ParsedKey, to_literal
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties, tables
from lakelog.storage.file_reader import create_reader

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

MIN_MAX_FIELDS = ("minValues", "maxValues")
FILE_COLUMNS = ("file", "written")
# Delta statistics truncate strings to this length, and store timestamps in milliseconds with a zone.
STATS_PREFIX_LENGTH = 32
STATS_JSON_OPTIONS = {"timestampFormat": "yyyy-MM-dd'T'HH:mm:ss.SSS[XXX]", "timeZone": "UTC"}


def count_commit_files(log: TopicLog, searched: Mapping[str, TableRef], key: ParsedKey, at: int) -> dict[str, int]:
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
    for name, table in searched.items():
        if table.path is None or not has_keys_in_commits(log, table):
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


def has_keys_in_commits(log: TopicLog, table: TableRef) -> bool:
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
