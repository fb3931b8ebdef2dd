"""Audit the latest table: run the table suite with Great Expectations and record the verdict."""

from __future__ import annotations

import uuid

from lakelog.latest import silver
from lakelog.metadata import verdicts
from lakelog.metadata.progress import read_progress
from lakelog.model.records import as_datetime
from lakelog.model.results import Verdict
from lakelog.model.row_rules import RowRule
from lakelog.model.topic_log import TopicLog
from lakelog.quality import conditions, deletes, engine, suite_loader
from lakelog.quality.findings import build_metric_finding, decide_outcome, list_broken_findings
from lakelog.quality.suites import METRIC
from lakelog.storage import tables


def audit(log: TopicLog, *, now: int) -> Verdict:
    """Run a topic's table suite on one pinned version of its latest table. ``now`` is in epoch milliseconds."""
    suite = suite_loader.load_audit_suite(log)
    state = read_progress(log)
    rows = silver.read_rows(log, state.version)
    flat = conditions.flatten_rows(log, rows, now)
    gx_checks = [check for check in suite.checks if check.type != METRIC]
    engine.validate_checks(gx_checks)
    rules = [RowRule(check.name, check.condition or "") for check in suite.row_checks]
    errors = conditions.find_invalid_rules(rules, flat) | conditions.find_missing_columns(gx_checks, flat)
    metrics: dict[str, float | int] = {}
    if any(check.type == METRIC or check.parameters for check in suite.checks):
        with tables.translate_errors(log.silver):
            row_counts = {row["tombstone"]: int(row["count"]) for row in rows.groupBy("tombstone").count().collect()}
        metrics = {
            "keys": sum(row_counts.values()),
            "live": row_counts.get(False, 0),
            "tombstones": row_counts.get(True, 0),
        }
    by_rule = {finding.rule: finding for finding in list_broken_findings(suite, errors)}
    by_rule |= {check.name: build_metric_finding(check, metrics) for check in suite.checks if check.type == METRIC}
    remaining = [check for check in gx_checks if check.name not in by_rule]
    parameters = {**metrics, "now": as_datetime(now)}
    with tables.translate_errors(log.silver):
        results = engine.run(remaining, flat, parameters=parameters, columns=conditions.list_data_columns(log))
    results = deletes.explain_failures(log, suite, results, rows, parameters, now)
    by_rule |= {finding.rule: finding for finding in results}
    findings = [by_rule[check.name] for check in suite.checks]
    verdict = Verdict(
        run=uuid.uuid4().hex,
        topic=log.name,
        door="table",
        outcome=decide_outcome(findings),
        findings=findings,
        suite=suite.digest,
        at=as_datetime(now),
        version=state.version,
        records=max((finding.checked for finding in findings if finding.checked is not None), default=None),
    )
    verdicts.record(log, verdict, now=now)
    return verdict
