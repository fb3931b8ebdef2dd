"""Redact an erased key from quality verdicts and run reports (``_lakelog/runs``).

Key lists are searched by digest. Free text, such as an observed value or an error message, can quote any record in any
format, so it is removed from all of the topic's verdicts and reports. Metrics, rules, names and texts known to contain
only counts are kept. Runs are stored by topic name, so reports of an earlier topic with that name are redacted too.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.checks.erased_records import MAY_BE_NEW
from lakelog.erasure.old_files import count_matching_files
from lakelog.errors import Damaged
from lakelog.latest.erasure.erased import hash_key_text
from lakelog.latest.erasure.erased_keys import LEFT_OUT
from lakelog.metadata import verdicts
from lakelog.model.names import TableRef
from lakelog.model.records import as_datetime
from lakelog.model.results.erasure import BROUGHT_BACK, DELETED_AGAIN, OLD_RECORDS
from lakelog.model.retry import retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, table_properties, tables
from lakelog.storage.file_reader import create_reader
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Replaces an error message. Stored reports are compared with this text to detect that they are already redacted.
REMOVED = "removed: it may have quoted a record of a key that was erased"
# Observed texts that contain only counts, and the check type that observes a lakelog metric.
COUNTS_ONLY = re.compile(
    r"\d+ of \d+ (break it|are invalid|are none)(: [\d.]+% satisfy it, [\d.]+% must)?"
    r"|\d+ groups have several rows|the query gives \d+ rows"
    r"|[\d,]+ duplicate groups?|the query returns [\d,]+ rows?"
)
METRIC_CHECK = "expect_figure_to_be_between"
# The warnings that an erasure itself causes. Any other may quote a record.
KEPT_WARNINGS = (OLD_RECORDS, MAY_BE_NEW, BROUGHT_BACK, DELETED_AGAIN, LEFT_OUT)
# Error fields that describe individual records.
RECORD_FIELDS = ("problems", "key", "hazards", "examples")


@dataclass(frozen=True)
class Redactions:
    """Pending redactions: (run, rule, remaining keys) for verdicts, and (run, redacted report) for runs."""

    verdicts: Sequence[tuple[str, str, str]]
    runs: Sequence[tuple[str, str]]


def get_runs_table(root: str) -> TableRef:
    """Return the lake's runs table."""
    return TableRef.of(root, "_lakelog", "runs")


def find(log: TopicLog, quoted: Collection[str]) -> Redactions:
    """Find the verdicts and reports that may quote a key. ``quoted`` holds the digests of its text forms."""
    stored = verdicts.read_rows(log)
    verdict_rows = []
    run_rows = []
    if stored is not None:
        with tables.translate_errors(verdicts.locate_table(log.root)), small_statement(log.spark):
            verdict_rows = _select_rule_results(stored, log).collect()
    if table_properties.read(log.spark, get_runs_table(log.root)) is not None:
        with tables.translate_errors(get_runs_table(log.root)), small_statement(log.spark):
            run_rows = _select_reports(tables.read(log.spark, get_runs_table(log.root)), log).collect()
    redacted_keys = [(row["run"], row["rule"], _redact_keys(log, row, quoted)) for row in verdict_rows]
    redacted_reports = [
        (row["run_id"], redact_report(row["report"], _build_key_matcher(log, quoted))) for row in run_rows
    ]
    return Redactions(
        [(run, rule, keys) for run, rule, keys in redacted_keys if keys is not None],
        [(run, text) for run, text in redacted_reports if text is not None],
    )


def redact(log: TopicLog, quoted: Collection[str]) -> None:
    """Redact the verdicts and reports that may quote a key. Idempotent."""
    redactions = find(log, quoted)
    if redactions.verdicts:
        rows = frames.create_local_frame(
            log.spark, "run STRING, rule STRING, keys STRING", list(redactions.verdicts)
        ).withColumn("uuid", F.lit(log.uuid))
        _update_rows(
            rows,
            verdicts.locate_table(log.root),
            "t.uuid = s.uuid AND t.run = s.run AND t.rule = s.rule",
            "t.keys = s.keys, t.observed = NULL",
        )
    if redactions.runs:
        rows = frames.create_local_frame(log.spark, "run STRING, report STRING", list(redactions.runs))
        _update_rows(rows, get_runs_table(log.root), "t.verb = 'run' AND t.run_id = s.run", "t.report = s.report")


def _update_rows(rows: DataFrame, table: TableRef, on: str, changes: str) -> None:
    retry_on_conflict(
        table,
        lambda: tables.merge(
            rows.coalesce(1), table, on=on, clauses=f"WHEN MATCHED THEN UPDATE SET {changes}", scatter=False
        ),
    )


def count_files(log: TopicLog, quoted: Collection[str], at: int) -> dict[str, int]:
    """Count the current and old data files of verdicts and runs that may quote a key. Catalog tables are skipped.

    Args:
        quoted: the digests of the key's text forms.
        at: the time of the erasure in milliseconds. Later rows can only quote new records, and are ignored.
    """
    unreadable: Counter[str] = Counter()

    def collect_rows(table: TableRef, schema: str, time: str, select: Callable[..., DataFrame]) -> Sequence[Any]:
        if table.path is None or table_properties.read(log.spark, table) is None:
            return []
        reader = create_reader(log.spark).options(recursiveFileLookup="true", pathGlobFilter="*.parquet")
        # Plain TIMESTAMP depends on a session setting.
        reader = reader.schema(schema.replace("TIMESTAMP", "TIMESTAMP_LTZ"))

        def collect(files: DataFrame) -> Sequence[Any]:
            rows = files.filter(F.col(time) <= F.lit(as_datetime(at)))
            with tables.translate_errors(table):
                return select(rows, log).select("*", F.col("_metadata.file_path").alias("file")).collect()

        try:
            return collect(reader.parquet(table.path))
        except Damaged:
            # A repair leaves corrupt files for VACUUM. They count, because they may quote the key.
            readable = reader.options(ignoreCorruptFiles="true").parquet(table.path)
            name = table.path.rpartition("/")[2]
            unreadable[name] = count_matching_files(log.spark, table.path, readable.schema, "false")
            return collect(readable)

    run_columns = "ended_at TIMESTAMP, run_id STRING, verb STRING, topic STRING, report STRING"
    results = collect_rows(verdicts.locate_table(log.root), verdicts.COLUMNS, "at", _select_rule_results)
    reports = collect_rows(get_runs_table(log.root), run_columns, "ended_at", _select_reports)
    is_quoted = _build_key_matcher(log, quoted)
    files = {
        "verdicts": {row["file"] for row in results if _redact_keys(log, row, quoted) is not None},
        "runs": {row["file"] for row in reports if redact_report(row["report"], is_quoted) is not None},
    }
    return dict(Counter({name: len(paths) for name, paths in files.items()}) + unreadable)


def _select_rule_results(rows: DataFrame, log: TopicLog) -> DataFrame:
    """Filter verdicts to the topic's rule results that have keys or an observed value."""
    own = rows.filter(F.col("uuid") == log.uuid)
    return own.filter("rule IS NOT NULL AND (coalesce(keys, '[]') != '[]' OR coalesce(observed, '') != '')")


def _select_reports(rows: DataFrame, log: TopicLog) -> DataFrame:
    """Filter the runs table to the topic's run reports."""
    return rows.filter((F.col("topic") == log.name) & (F.col("verb") == "run") & F.col("report").isNotNull())


def _build_key_matcher(log: TopicLog, quoted: Collection[str]) -> Callable[[str], bool]:
    return lambda text: hash_key_text(log.uuid, text) in quoted


def _redact_keys(log: TopicLog, row: Any, quoted: Collection[str]) -> str | None:
    """Return a rule result's key list without the erased key, or None if the row needs no redaction."""
    keys = json.loads(row["keys"] or "[]")
    remaining = [key for key in keys if hash_key_text(log.uuid, key) not in quoted]
    needs_redaction = len(remaining) < len(keys) or may_contain_records(row["observed"], row["type"])
    return json.dumps(remaining) if needs_redaction else None


def may_contain_records(observed: str | None, check_type: str | None) -> bool:
    """Return whether a check's observed text may contain record data, as opposed to only counts."""
    return bool(observed) and check_type != METRIC_CHECK and COUNTS_ONLY.fullmatch(str(observed)) is None


def redact_report(report: str, is_quoted: Callable[[str], bool]) -> str | None:
    """Redact a JSON run report, or return None if it is unchanged. ``is_quoted`` recognizes the key in key lists."""
    try:
        parsed = json.loads(report)
    except ValueError:
        return None
    redacted = _redact_node(parsed, is_quoted)
    return None if redacted == parsed else json.dumps(redacted)


def _redact_node(node: Any, is_quoted: Callable[[str], bool]) -> Any:
    if isinstance(node, list):
        return [_redact_node(item, is_quoted) for item in node]
    if not isinstance(node, dict):
        return node
    redacted = {name: _redact_node(value, is_quoted) for name, value in node.items()}
    if isinstance(redacted.get("keys"), list):
        redacted["keys"] = [key for key in redacted["keys"] if not (isinstance(key, str) and is_quoted(key))]
    if isinstance(redacted.get("observed"), str) and may_contain_records(redacted["observed"], redacted.get("type")):
        redacted["observed"] = ""
    warnings = redacted.get("warnings")
    if isinstance(warnings, dict):
        kept = {*KEPT_WARNINGS, *redacted.get("failed_rules", ())}
        redacted["warnings"] = {text if text in kept else REMOVED: count for text, count in warnings.items()}
    elif isinstance(warnings, list) and warnings:
        redacted["warnings"] = [REMOVED]
    # Retryable errors mention only writers and tables.
    if "error" in redacted and isinstance(redacted.get("message"), str) and not redacted.get("retry"):
        redacted |= {"message": REMOVED, **{name: None for name in RECORD_FIELDS if name in redacted}}
    return redacted
