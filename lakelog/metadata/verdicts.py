"""The table of gate and audit verdicts: ``_lakelog/verdicts``, or ``lakelog_verdicts`` in a catalog.

Each run has a summary row, in which ``rule`` is NULL, and one row per rule. A verdict is written after the operation
that it describes, so an interrupted operation may have none.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import Conflict, NotFound
from lakelog.model.names import TableRef
from lakelog.model.records import as_datetime
from lakelog.model.results import PASSED, Finding, Verdict
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.storage import frames, table_properties, tables
from lakelog.storage.reader import select_if_exists
from lakelog.storage.small_table import SmallTable
from lakelog.storage.statement import small_statement
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

COLUMNS = (
    "run STRING, uuid STRING, topic STRING, door STRING, version BIGINT, rule STRING, type STRING, severity STRING,"
    " outcome STRING, observed STRING, description STRING, checked BIGINT, failing BIGINT, keys STRING, suite STRING,"
    " at TIMESTAMP, details STRING"
)

# Keep record content out of the file statistics in the Delta log.
STATS_PROPERTIES = {"delta.dataSkippingStatsColumns": "uuid,version,at"}


def locate_table(root: str) -> TableRef:
    """Return the location of a lake's verdicts table."""
    return TableRef.of(root, "_lakelog", "verdicts")


def record(log: TopicLog, *verdicts: Verdict, now: int) -> None:
    """Store verdicts in one small commit, creating the table if needed."""
    table = locate_table(log.root)
    rows = [row for verdict in verdicts for row in _build_rows(log, verdict, now)]
    frame = frames.create_local_frame(log.spark, COLUMNS, rows).coalesce(1)
    with small_statement(log.spark):
        if table_properties.read(log.spark, table) is None:
            try:
                tables.create(frame, table, properties={FORMAT: str(FORMAT_VERSION), **STATS_PROPERTIES})
                return
            except Conflict:
                table_properties.wait_for(log.spark, table, FORMAT)
        tables.append(frame, table)


def _build_rows(log: TopicLog, verdict: Verdict, now: int) -> list[tuple[Any, ...]]:
    details = {
        "records": verdict.records,
        "quarantined": verdict.quarantined,
        "from": _stringify_keys(verdict.from_offsets),
        "to": _stringify_keys(verdict.to_offsets),
        "reason": verdict.reason,
        "accepts": verdict.accepts,
        "epochs": _stringify_keys(verdict.to_epochs),
        "batches": _stringify_keys(verdict.to_batches),
        "file": verdict.file,
    }
    common = {
        "run": verdict.run,
        "uuid": log.uuid,
        "topic": verdict.topic,
        "door": verdict.door,
        "version": verdict.version,
        "suite": verdict.suite,
        "at": as_datetime(now),
    }
    summary = {**common, "outcome": verdict.outcome, "checked": verdict.records, "details": json.dumps(details)}
    # Each field of a finding is stored in the column of the same name.
    findings = [{**common, **vars(finding), "keys": json.dumps(finding.keys)} for finding in verdict.findings]
    names = [column.split()[0] for column in COLUMNS.split(", ")]
    return [tuple(row.get(name) for name in names) for row in [summary, *findings]]


def record_after_commit(
    log: TopicLog, verdict: Verdict, operation: str, *, now: int, earlier: Sequence[Verdict] = ()
) -> str | None:
    """Store the verdict of a committed batch or merge, with those of its ``earlier`` files, and return its run ID.

    On failure, log a warning and return None, because the operation itself has succeeded.
    """
    try:
        record(log, *earlier, verdict, now=now)
    except Exception as error:
        log_warning("%s: the %s was written, but its verdict could not be recorded: %s", log.name, operation, error)
        return None
    return verdict.run


def _stringify_keys(by_partition: Mapping[int, Any]) -> dict[str, Any]:
    return {str(partition): value for partition, value in sorted(by_partition.items())}


def read_rows(log: TopicLog) -> DataFrame | None:
    """Return a topic's verdict rows as a lazy DataFrame, or None if the table does not exist."""
    rows = SmallTable(locate_table(log.root), COLUMNS).read(log.spark)
    return None if rows is None else rows.filter(F.col("uuid") == log.uuid)


def read_verdicts(log: TopicLog, *, door: str | None = None, limit: int = 100, run: str = "") -> list[Verdict]:
    """Read a topic's latest verdicts with their findings, newest first. ``run`` is a prefix of their IDs."""
    stored = read_rows(log)
    if stored is None:
        return []
    if door is not None:
        stored = stored.filter(F.col("door") == door)
    stored = stored.filter(F.col("run").startswith(run))
    rank = F.dense_rank().over(frames.build_global_window(F.col("at").desc(), "run"))
    newest = stored.withColumn("n", rank).filter(F.col("n") <= limit).withColumn("ms", F.unix_millis("at"))
    with tables.translate_errors(locate_table(log.root)), small_statement(log.spark):
        collected = newest.orderBy("n", F.col("rule").asc_nulls_first()).collect()
    return _parse_verdicts(collected)


def find_verdict(log: TopicLog, run_id: str) -> Verdict:
    """Find a verdict by its run ID or a unique prefix of it.

    Raises:
        NotFound: No run or several runs match (RUN_NOT_FOUND). The message lists the newest runs.
    """
    matches = read_verdicts(log, limit=2, run=run_id) if run_id else []
    if len(matches) != 1:
        newest = [verdict.run for verdict in read_verdicts(log, limit=5)]
        raise NotFound(
            f"{log.name}: there is no run {run_id!r}, or the prefix is ambiguous."
            f" Newest runs: {', '.join(newest) or 'none'}.",
            name="RUN_NOT_FOUND",
            existing=newest,
        )
    return matches[0]


def read_summary(log: TopicLog) -> tuple[dict[str, Any] | None, int | None]:
    """Return the topic's newest verdict as a status shows it, and the newest version that passed an audit."""
    query = f"""
        SELECT run, door, outcome, version, unix_millis(`at`) AS ms,
               max(CASE WHEN door = 'table' AND outcome = '{PASSED}' THEN version END) OVER (PARTITION BY uuid) AS good
        FROM t WHERE rule IS NULL AND uuid = :uuid ORDER BY ms DESC, run LIMIT 1
    """
    rows = select_if_exists(log.spark, locate_table(log.root), query, uuid=log.uuid)
    if not rows:
        return None, None
    verdict = {name: rows[0][name] for name in ("run", "door", "outcome", "version")}
    return {**verdict, "at": as_datetime(rows[0]["ms"])}, rows[0]["good"]


def _parse_verdicts(table_rows: Sequence[Row]) -> list[Verdict]:
    """Assemble verdicts from table rows, preserving their order."""
    findings: dict[str, list[Finding]] = {}
    for row in table_rows:
        if row["rule"] is not None:
            findings.setdefault(row["run"], []).append(
                Finding(
                    row["rule"],
                    row["type"],
                    row["severity"],
                    row["outcome"],
                    row["description"] or "",
                    row["observed"] or "",
                    row["checked"],
                    row["failing"],
                    json.loads(row["keys"] or "[]"),
                )
            )
    verdicts = []
    for row in table_rows:
        if row["rule"] is None:
            details = json.loads(row["details"] or "{}")
            starts, ends, epochs, batches = (
                {int(partition): value for partition, value in (details.get(field) or {}).items()}
                for field in ("from", "to", "epochs", "batches")
            )
            verdicts.append(
                Verdict(
                    run=row["run"],
                    topic=row["topic"],
                    door=row["door"],
                    outcome=row["outcome"],
                    findings=findings.get(row["run"], []),
                    suite=row["suite"],
                    at=as_datetime(row["ms"]),
                    version=row["version"],
                    records=details.get("records"),
                    quarantined=details.get("quarantined") or 0,
                    from_offsets=starts,
                    to_offsets=ends,
                    reason=details.get("reason"),
                    accepts=details.get("accepts"),
                    to_epochs=epochs,
                    to_batches=batches,
                    file=details.get("file"),
                )
            )
    return verdicts
