"""Redact an erased key from quality verdicts and run reports (``_lakelog/runs``).

Key lists are searched by digest. Free text, such as an observed value or an error message, can quote any record in any
format, so it is removed from all of the topic's verdicts and reports. Metrics, rules, names and texts known to contain
only counts are kept. Runs are stored by topic name, so reports of an earlier topic with that name are redacted too.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.delta import frames, table_properties, tables
from lakelog.delta.statement import interpreted
from lakelog.latest.erased import text_digest
from lakelog.model.names import TableRef
from lakelog.model.records import as_datetime
from lakelog.model.topic_log import TopicLog
from lakelog.quality import verdicts
from lakelog.retry import retry_on_conflict

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Replaces an error message. Stored reports are compared with this text to detect that they are already redacted.
REMOVED = "removed: it may have quoted a record of a key that was erased"
# Observed texts that contain only counts, and the check type that observes a lakelog metric.
COUNTS = re.compile(
    r"\d+ of \d+ (break it|are invalid|are none)(: [\d.]+% satisfy it, [\d.]+% must)?"
    r"|\d+ groups have several rows|the query gives \d+ rows"
)
OF_FIGURE = "expect_figure_to_be_between"
# Error fields that describe individual records.
OF_RECORDS = ("problems", "key")


@dataclass(frozen=True)
class Quotes:
    """Pending redactions: (run, rule, remaining keys) for verdicts, and (run, redacted report) for runs."""

    verdicts: Sequence[tuple[str, str, str]]
    runs: Sequence[tuple[str, str]]


def runs_of(root: str) -> TableRef:
    """Return the lake's runs table."""
    return TableRef.of(root, "_lakelog", "runs")


def find(log: TopicLog, quoted: Sequence[str]) -> Quotes:
    """Find the verdicts and reports that may quote a key. ``quoted`` holds the digests of its text forms.

    Cost: at most two small Spark jobs over the topic's verdicts and runs.
    """
    stored = verdicts.rows(log)
    verdict_rows, run_rows = [], []
    if stored is not None:
        with tables.door(verdicts.table_of(log.root)), interpreted(log.spark):
            verdict_rows = _telling(stored).collect()
    if table_properties.read(log.spark, runs_of(log.root)) is not None:
        with tables.door(runs_of(log.root)), interpreted(log.spark):
            run_rows = _reports(tables.read(log.spark, runs_of(log.root)), log).collect()
    redacted_keys = [(row["run"], row["rule"], _keys_without(log, row, quoted)) for row in verdict_rows]
    redacted_reports = [(row["run_id"], without(row["report"], _is_quoted(log, quoted))) for row in run_rows]
    return Quotes(
        [(run, rule, keys) for run, rule, keys in redacted_keys if keys is not None],
        [(run, text) for run, text in redacted_reports if text is not None],
    )


def remove(log: TopicLog, quoted: Sequence[str]) -> None:
    """Redact the verdicts and reports that may quote a key. Idempotent.

    Raises:
        Conflict: every attempt hit a commit conflict.
    """
    from pyspark.sql import functions as F

    redactions = find(log, quoted)
    if redactions.verdicts:
        rows = frames.small_frame(
            log.spark, "run STRING, rule STRING, keys STRING", list(redactions.verdicts)
        ).withColumn("uuid", F.lit(log.uuid))
        _changed(
            rows,
            verdicts.table_of(log.root),
            "t.uuid = s.uuid AND t.run = s.run AND t.rule = s.rule",
            "t.keys = s.keys, t.observed = NULL",
        )
    if redactions.runs:
        rows = frames.small_frame(log.spark, "run STRING, report STRING", list(redactions.runs))
        _changed(rows, runs_of(log.root), "t.verb = 'run' AND t.run_id = s.run", "t.report = s.report")


def _changed(rows: DataFrame, table: TableRef, on: str, changes: str) -> None:
    retry_on_conflict(
        table,
        lambda: tables.merge(
            rows.coalesce(1), table, on=on, clauses=f"WHEN MATCHED THEN UPDATE SET {changes}", scatter=False
        ),
    )


def files(log: TopicLog, quoted: Sequence[str], at: int) -> dict[str, int]:
    """Count the current and old data files of verdicts and runs that may quote a key. Catalog tables are skipped.

    Args:
        log: the topic's log.
        quoted: the digests of the key's text forms.
        at: the time of the erasure in milliseconds. Later rows can only quote new records, and are ignored.

    Cost: scans the text columns of all files of both tables.
    """
    from pyspark.sql import functions as F

    counts = {}
    for name, table, schema, time in (
        ("verdicts", verdicts.table_of(log.root), verdicts.COLUMNS, "at"),
        (
            "runs",
            runs_of(log.root),
            "ended_at TIMESTAMP, run_id STRING, verb STRING, topic STRING, report STRING",
            "ended_at",
        ),
    ):
        if table.path is None or table_properties.read(log.spark, table) is None:
            continue
        all_rows = (
            log.spark.read.options(recursiveFileLookup="true", pathGlobFilter="*.parquet")
            .schema(schema)
            .parquet(table.path)
        )
        all_rows = all_rows.filter(F.col(time) <= F.lit(as_datetime(at)))
        candidates = (
            _telling(all_rows.filter(F.col("uuid") == log.uuid)) if name == "verdicts" else _reports(all_rows, log)
        )
        with tables.door(table):
            rows = candidates.select("*", F.col("_metadata.file_path").alias("file")).collect()
        paths = {
            row["file"]
            for row in rows
            if (
                _keys_without(log, row, quoted)
                if name == "verdicts"
                else without(row["report"], _is_quoted(log, quoted))
            )
            is not None
        }
        if paths:
            counts[name] = len(paths)
    return counts


def _telling(rows: DataFrame) -> DataFrame:
    """Filter verdicts to the rule results that have keys or an observed value."""
    return rows.filter("rule IS NOT NULL AND (coalesce(keys, '[]') != '[]' OR coalesce(observed, '') != '')")


def _reports(rows: DataFrame, log: TopicLog) -> DataFrame:
    """Filter the runs table to the topic's run reports."""
    from pyspark.sql import functions as F

    return rows.filter((F.col("topic") == log.name) & (F.col("verb") == "run") & F.col("report").isNotNull())


def _is_quoted(log: TopicLog, quoted: Sequence[str]) -> Callable[[str], bool]:
    return lambda text: text_digest(log.uuid, text) in quoted


def _keys_without(log: TopicLog, row: Any, quoted: Sequence[str]) -> str | None:
    """Return a rule result's key list without the erased key, or None if the row needs no redaction."""
    keys = json.loads(row["keys"] or "[]")
    remaining = [key for key in keys if text_digest(log.uuid, key) not in quoted]
    return json.dumps(remaining) if len(remaining) < len(keys) or shows_records(row["observed"], row["type"]) else None


def shows_records(observed: str | None, check_type: str | None) -> bool:
    """Return whether a check's observed text may contain record data, as opposed to only counts."""
    return bool(observed) and check_type != OF_FIGURE and COUNTS.fullmatch(str(observed)) is None


def without(report: str, is_quoted: Callable[[str], bool]) -> str | None:
    """Redact a JSON run report, or return None if it is unchanged. ``is_quoted`` recognizes the key in key lists."""
    try:
        parsed = json.loads(report)
    except ValueError:
        return None
    redacted = _left(parsed, is_quoted)
    return None if redacted == parsed else json.dumps(redacted)


def _left(node: Any, is_quoted: Callable[[str], bool]) -> Any:
    if isinstance(node, list):
        return [_left(item, is_quoted) for item in node]
    if not isinstance(node, dict):
        return node
    redacted = {name: _left(value, is_quoted) for name, value in node.items()}
    if isinstance(redacted.get("keys"), list):
        redacted["keys"] = [key for key in redacted["keys"] if not (isinstance(key, str) and is_quoted(key))]
    if isinstance(redacted.get("observed"), str) and shows_records(redacted["observed"], redacted.get("type")):
        redacted["observed"] = ""
    # Retryable errors mention only writers and tables.
    if "error" in redacted and isinstance(redacted.get("message"), str) and not redacted.get("retry"):
        redacted |= {"message": REMOVED, **{name: None for name in OF_RECORDS if name in redacted}}
    return redacted
