"""The merge gate: validates the winning records of a merge, and its effect on the latest table, before the write.

A failure leaves the table unchanged. The error lists sample keys for row rules, deletions, duplicate groups and
queries that select ``_key``, but not for plain counts or Great Expectations' built-in column expectations.

To proceed, the user either appends corrected records, which changes the winners, or accepts the failed run with a
reason, which merges exactly what was rejected.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest, LakelogError, Refused
from lakelog.latest import silver
from lakelog.latest.merge import MergeRange
from lakelog.latest.upsert import PendingChanges
from lakelog.metadata import verdicts
from lakelog.model.hints import command_hint
from lakelog.model.names import format_json_key
from lakelog.model.records import as_datetime
from lakelog.model.results import ACCEPTED, FAILED, Finding, Merged, Verdict
from lakelog.model.row_rules import RowRules, evaluate_rules, parse_violation_counts, violates_rule
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality import conditions, deletes, engine
from lakelog.quality.findings import (
    BROKEN_RULE_ADVICE,
    build_gate_error,
    build_metric_finding,
    build_row_finding,
    decide_outcome,
    list_broken_findings,
)
from lakelog.quality.suites import METRIC, Suite
from lakelog.storage import tables
from lakelog.storage.lost_executors import raise_if_lost

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

MAX_SAMPLE_KEYS = 20
TABLE_METRICS = ("live_before", "live_after", "deleted_share", "drop_share")


@dataclass(frozen=True)
class Acceptance:
    """A user's decision to merge despite the failures of a run, and the reason for it."""

    verdict: Verdict
    reason: str

    @classmethod
    def of(cls, log: TopicLog, run: str, reason: str | None) -> Acceptance:
        """Look up a run and check that it can be accepted.

        Raises:
            NotFound: The run does not exist.
            InvalidRequest: The reason is missing.
            Refused: The run is not a failed merge (NOT_ACCEPTABLE).
        """
        if reason is None or not reason.strip():
            raise InvalidRequest(f"{log.name}: accepting a run requires a reason, which is recorded with the verdict.")
        verdict = verdicts.find_verdict(log, run)
        if (verdict.door, verdict.outcome) != ("merge", FAILED):
            raise Refused(
                f"{log.name}: run {verdict.run} ({verdict.door} stage) has the outcome {verdict.outcome}."
                " Only a failed merge can be accepted.",
                name="NOT_ACCEPTABLE",
                expected="merge failed",
                actual=f"{verdict.door} {verdict.outcome}",
            )
        return cls(verdict, reason.strip())

    @property
    def span(self) -> MergeRange:
        """The log range of the rejected merge."""
        verdict = self.verdict
        return MergeRange(verdict.from_offsets, verdict.to_offsets, verdict.to_epochs, verdict.to_batches)

    def covers(self, findings: Sequence[Finding], suite: Suite) -> bool:
        """Return whether the suite is unchanged and every failing rule also failed in the accepted run."""
        accepted_rules = {finding.rule for finding in self.verdict.of(FAILED)}
        return self.verdict.suite == suite.digest and all(
            finding.rule in accepted_rules for finding in findings if finding.outcome == FAILED
        )


@dataclass
class MergeGate:
    """The quality gate for one merge. It is evaluated again on each attempt."""

    log: TopicLog
    suite: Suite
    now: int
    acceptance: Acceptance | None = None
    verdict: Verdict | None = field(default=None, init=False)

    def admit(self, winners: PendingChanges) -> None:
        """Validate the winning records and set `verdict`.

        Raises:
            InvalidConfig: The suite is invalid.
            GateFailed: A critical rule failed, or a rule could not be evaluated. Only the verdict was written.

        Cost: one Spark job for all row rules, a count of live rows if a metric needs it, and one small job per failed
        rule for sample keys. For other checks, see `engine.run`.
        """
        engine.validate_checks(self.suite.set_checks)
        errors = conditions.find_suite_errors(self.log, self.suite, placed=True)
        findings = list_broken_findings(self.suite, errors) or self._evaluate(winners)
        outcome = decide_outcome(findings)
        if outcome == FAILED and self.acceptance is not None and self.acceptance.covers(findings, self.suite):
            outcome = ACCEPTED
        accepted = self.acceptance if outcome == ACCEPTED else None
        span = MergeRange.of(winners.step.start, winners.places)
        self.verdict = Verdict(
            run=uuid.uuid4().hex,
            topic=self.log.name,
            door="merge",
            outcome=outcome,
            findings=findings,
            suite=self.suite.digest,
            at=as_datetime(self.now),
            version=winners.version,
            records=winners.step.total("records"),
            from_offsets=dict(winners.step.start),
            to_offsets=dict(winners.step.ends),
            reason=accepted.reason if accepted else None,
            accepts=accepted.verdict.run if accepted else None,
            to_epochs=dict(span.epochs),
            to_batches=dict(span.batches),
        )
        if not self.verdict.ok:
            verdicts.record(self.log, self.verdict, now=self.now)
            remedy = BROKEN_RULE_ADVICE.format("merge")
            if outcome == FAILED:
                accept = command_hint(
                    f"merge(accept='{self.verdict.run}', reason=…)",
                    "merge",
                    self.log.name,
                    accept=self.verdict.run,
                    reason="REASON",
                )
                remedy = f"Append corrected records and merge again, or accept it: {accept}."
                if self.acceptance is not None:
                    remedy = (
                        f"Accepting run {self.acceptance.verdict.run} does not cover this failure:"
                        f" other rules fail, or the suite was edited. {remedy}"
                    )
            raise build_gate_error(
                self.verdict,
                what="the latest table was not changed",
                remedy=remedy,
                from_offsets=self.verdict.from_offsets,
                to_offsets=self.verdict.to_offsets,
            )

    def written(self, merged: Merged) -> Merged:
        """Record the verdict of a committed merge in one small commit. A failure to record it is only logged."""
        if self.verdict is None or merged.version is None:
            return merged
        run = verdicts.record_after_commit(
            self.log, replace(self.verdict, version=merged.version), "merge", now=self.now
        )
        return replace(merged, run=run)

    def _evaluate(self, winners: PendingChanges) -> list[Finding]:
        """Evaluate all checks. A check that raises is reported as broken."""
        rules = self.suite.rules(quarantine=False)
        try:
            counts = self._count_winners(rules, winners)
        except LakelogError:
            raise
        except Exception as error:
            raise_if_lost(error)
            errors = conditions.find_raising_rules(rules, lambda single: self._count_winners(single, winners))
            errors = errors or {rule.name: conditions.summarize_spark_error(error) for rule in rules.rules}
            return list_broken_findings(self.suite, errors)
        violations = parse_violation_counts(rules, counts)
        row_count = counts["winners"]
        metrics = self._compute_metrics(winners, counts)
        findings = []
        for index, check in enumerate(self.suite.row_checks):
            finding = build_row_finding(
                check,
                checked=row_count - violations.get(check.skipped_counter, 0),
                failing=violations[check.name],
                aside=False,
            )
            if finding.outcome == FAILED:
                failing = evaluate_rules(winners.rows, self.log.types, rules, self.now).filter(violates_rule(index))
                finding = replace(finding, keys=_sample_keys(failing))
            findings.append(finding)
        for check in self.suite.checks:
            if check.type == METRIC:
                finding = build_metric_finding(check, metrics)
                counts_deletes = any(word in str(check.kwargs["figure"]) for word in ("delete", "drop", "live_after"))
                if finding.outcome == FAILED and counts_deletes:
                    finding = replace(finding, keys=_sample_keys(self._select_deleted(winners)))
                findings.append(finding)
        parameters = {**metrics, "now": as_datetime(self.now)}
        if self.suite.set_checks:
            flat = conditions.flatten_rows(self.log, winners.rows, self.now)
            findings += engine.run(
                self.suite.set_checks, flat, parameters=parameters, columns=conditions.list_data_columns(self.log)
            )
        return deletes.explain_failures(self.log, self.suite, findings, winners.rows, parameters, self.now)

    def _count_winners(self, rules: RowRules, winners: PendingChanges) -> dict[str, int]:
        """Count winners, live rows, deletions and each rule's violations in one aggregation."""
        rows = evaluate_rules(winners.rows, self.log.types, rules, self.now)
        aggregates = [
            F.count(F.lit(1)).alias("winners"),
            F.count_if(self._deletes_live_key(winners)).alias("going"),
            F.count_if(~F.col("tombstone")).alias("live"),
        ]
        with tables.translate_errors(self.log.silver):
            row = rows.agg(*aggregates, *rules.counts()).collect()[0]
        return {name: int(count or 0) for name, count in row.asDict().items()}

    def _deletes_live_key(self, winners: PendingChanges) -> Column:
        if "old_offset" not in winners.rows.columns:
            return F.lit(False)
        return F.col("tombstone") & F.col("old_offset").isNotNull() & ~F.col("old_tombstone")

    def _compute_metrics(self, winners: PendingChanges, counts: dict[str, int]) -> dict[str, Any]:
        """Compute the merge's metrics. Those that need a table scan are computed only if a check uses them."""
        step = winners.step
        metrics: dict[str, Any] = {name: step.total(name) for name in ("records", "inserted", "updated", "late")}
        metrics["deleted"] = counts["going"]
        arguments = " ".join(str(dict(check.kwargs)) for check in self.suite.checks)
        if not any(name in arguments for name in (*TABLE_METRICS, *(["deleted"] if winners.rebuild else []))):
            return metrics
        before = _count_live_rows(self.log, lost=winners.rebuild)
        after = counts["live"] if winners.rebuild else before + metrics["inserted"] - counts["going"]
        dropped = max(0, before - after)
        deleted = dropped if winners.rebuild else counts["going"]
        shares = {
            "deleted_share": deleted / before if before else 0.0,
            "drop_share": dropped / before if before else 0.0,
        }
        return {**metrics, "deleted": deleted, "live_before": before, "live_after": after, **shares}

    def _select_deleted(self, winners: PendingChanges) -> DataFrame:
        """Select the keys that the merge deletes. In a rebuild, these are live keys absent from the new table."""
        if not winners.rebuild:
            return winners.rows.filter(self._deletes_live_key(winners))
        try:
            current = silver.read_rows(self.log)
        except LakelogError:
            return winners.rows.limit(0)
        return current.filter("NOT tombstone").join(
            winners.rows.filter("NOT tombstone"), ["partition", "key"], "left_anti"
        )


def _sample_keys(rows: DataFrame) -> list[str]:
    """Return the first `MAX_SAMPLE_KEYS` keys, formatted for display."""
    keys = rows.select(F.to_json(F.struct("key")).alias("key")).orderBy("key").limit(MAX_SAMPLE_KEYS)
    return [format_json_key(row["key"]) for row in keys.collect()]


def _count_live_rows(log: TopicLog, *, lost: bool) -> int:
    """Count the latest table's live rows. With ``lost``, as in a rebuild, an unreadable table counts as empty."""
    try:
        with tables.translate_errors(log.silver):
            return silver.read_rows(log).filter("NOT tombstone").count()
    except LakelogError:
        if lost:
            return 0
        raise
