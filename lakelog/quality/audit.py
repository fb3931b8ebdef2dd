"""Audit the latest table: run the table suite with Great Expectations and record the verdict."""

from __future__ import annotations

import uuid

from lakelog.delta import tables
from lakelog.latest import silver
from lakelog.latest.progress import progress
from lakelog.model.records import as_datetime
from lakelog.model.row_rules import RowRule
from lakelog.model.topic_log import TopicLog
from lakelog.quality import conditions, engine, folder, judgement, verdicts
from lakelog.quality.suites import FIGURE
from lakelog.quality_results import Verdict


def audit(log: TopicLog, *, now: int) -> Verdict:
    """Run a topic's table suite on one pinned version of its latest table. ``now`` is in epoch milliseconds.

    Raises:
        InvalidConfig: The suite is invalid.
        NotReady: Great Expectations is not installed.
        Damaged: The latest table is damaged.

    Cost: one Spark job for all row rules, and one to three for each other rule. Each scans the table, uncached.
    """
    suite = folder.auditing(log)
    state = progress(log)
    rows = silver.rows(log, state.version)
    flat = conditions.flat_rows(log, rows, now)
    gx_checks = [check for check in suite.checks if check.type != FIGURE]
    engine.require_understood(gx_checks)
    rules = [RowRule(check.name, check.condition or "") for check in suite.row_checks]
    errors = conditions.unsound(rules, flat) | conditions.missing_columns(gx_checks, flat)
    metrics: dict[str, float | int] = {}
    if any(check.type == FIGURE or "$PARAMETER" in str(check.kwargs) for check in suite.checks):
        with tables.door(log.silver):
            row_counts = {row["tombstone"]: int(row["count"]) for row in rows.groupBy("tombstone").count().collect()}
        metrics = {
            "keys": sum(row_counts.values()),
            "live": row_counts.get(False, 0),
            "tombstones": row_counts.get(True, 0),
        }
    by_rule = {
        check.name: judgement.broken(check, errors[check.name]) for check in suite.checks if check.name in errors
    }
    by_rule |= {check.name: judgement.of_figure(check, metrics) for check in suite.checks if check.type == FIGURE}
    remaining = [check for check in gx_checks if check.name not in by_rule]
    with tables.door(log.silver):
        results = engine.run(remaining, flat, parameters={**metrics, "now": as_datetime(now)})
    by_rule |= {finding.rule: finding for finding in results}
    findings = [by_rule[check.name] for check in suite.checks]
    verdict = Verdict(
        uuid.uuid4().hex,
        log.name,
        "table",
        judgement.outcome(findings),
        findings,
        suite.digest,
        as_datetime(now),
        state.version,
        max((finding.checked for finding in findings if finding.checked is not None), default=None),
    )
    verdicts.record(log, verdict, now=now)
    return verdict
