"""The append gate: evaluates row rules while a batch is staged, and then the batch-level rules.

Malformed records and records that violate a critical rule either fail the batch or are quarantined, depending on
``quality.on.failure``.

The quarantine is committed before the log. If the process dies in between, a retry finds the quarantined records by
the batch's token or content digest and adopts them, so none is lost or duplicated. To make such an interruption
detectable, the log commits a `tokens.QuarantineMarker` with every batch, even if all its records were quarantined.

A retry under the same token may contain different records, so it first fences the earlier attempt by committing that
attempt's mark. The earlier attempt may only be slow, and must not commit after losing its quarantined records.
"""

from __future__ import annotations

import functools
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import LakelogError
from lakelog.ingest.staging import screening
from lakelog.ingest.staging.invalid_records import format_location
from lakelog.ingest.staging.screening import Screening
from lakelog.ingest.staging.spark import Batch
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.log import tokens
from lakelog.log.append import Stage, fence_batch
from lakelog.metadata import extent, verdicts
from lakelog.metadata.tail import LogEnd
from lakelog.model.config import QUARANTINE_RAW
from lakelog.model.records import as_datetime
from lakelog.model.results import BROKEN, FAILED, PASSED, QUARANTINED, Appended, Finding, Verdict
from lakelog.model.row_rules import RowRules
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.quality import conditions, deletes, engine, input_values, masking, quarantine
from lakelog.quality.findings import (
    BROKEN_RULE_ADVICE,
    build_gate_error,
    build_metric_finding,
    build_row_finding,
    decide_outcome,
    list_broken_findings,
)
from lakelog.quality.suites import COLUMN_RULES, METRIC, Suite, SuiteCheck
from lakelog.storage import tables
from lakelog.storage.lost_executors import raise_if_lost

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.ingest.inputs.tabular import TabularInput
    from lakelog.ingest.request import RecordSource, Request
    from lakelog.model.mapping import RowMapping

NOT_WRITTEN = "the batch was not written"
# Advice for a failed batch: row rules in a plain append, in a conditional append, batch-level rules, and a requeue.
ROW_RULE_ADVICE = (
    "Correct the records or the suite, or set quality.on.failure=quarantine to quarantine failing records."
)
CONDITIONAL_ADVICE = (
    "Correct the records or the suite. A batch with expected offsets is accepted or rejected as a whole."
)
BATCH_RULE_ADVICE = (
    "The rule applies to the batch as a whole, so no record can be quarantined. Correct the batch or the suite."
)
REQUEUE_ADVICE = "The records remain in quarantine. Requeue them with a fix or corrected records, or correct the suite."


@dataclass
class AppendGate:
    """The quality gate for one append.

    Attributes:
        whole: The batch is all-or-nothing, because it has expected offsets or is a requeue.
        requeue: The records come from the quarantine.
        named: The append has an idempotency token.
        columns: The input's columns. The caller sets them if `needs_columns`.
    """

    log: TopicLog
    suite: Suite
    now: int
    whole: bool = False
    requeue: bool = False
    named: bool = False
    columns: Sequence[str] = field(default=(), init=False)
    verdict: Verdict | None = field(default=None, init=False)
    # This attempt's ID, and whether it adopted the quarantined records of an interrupted or slow attempt.
    _attempt: str = field(default_factory=lambda: uuid.uuid4().hex, init=False)
    _again: bool = field(default=False, init=False)
    # The input, its parsed rows, and the rules that those cannot be checked against.
    _input: input_values.TappedInput | None = field(default=None, init=False)
    _rows: DataFrame | None = field(default=None, init=False)
    _skipped: set[str] = field(default_factory=set, init=False)
    # Whether the mapping keeps some of the input from the topic, and the request that locates the records.
    _hides_input: bool = field(default=False, init=False)
    _request: Request | None = field(default=None, init=False)

    @property
    def rules(self) -> RowRules:
        """The row rules, and whether failing records are quarantined."""
        return self.suite.rules(
            quarantine=self.log.config.text("quality.on.failure") == "quarantine" and not self.whole
        )

    @property
    def needs_columns(self) -> bool:
        """Whether a rule checks which columns the input has."""
        return any(check.type in COLUMN_RULES for check in self.suite.checks)

    def tap(self, source: TabularInput | RecordSource, mapping: RowMapping) -> TabularInput | RecordSource:
        """Make an input keep the values that only the suite reads. Pass the parsed request to `bind`."""
        if self.requeue:
            self._skip(input_values.list_rules_on_written_times(self.suite, self.log.types))
            return source
        if self.log.config.text(QUARANTINE_RAW) == "mapped":
            self._hides_input = isinstance(source, TransformedInput) or masking.hides_input(self.log, mapping)
        written = self.suite if self._input is None else self._input.suite
        self._input = input_values.tap_input(self.log, written, source, mapping)
        return self._input.source

    def bind(self, request: Request) -> Request:
        """Let the rules read the values that `tap` has kept."""
        if self._input is not None:
            request, self.suite = self._input.bind(self.log, request)
            self._rows = request.rows
        self._request = request
        return request

    def _skip(self, names: Sequence[str]) -> None:
        self._skipped.update(names)
        self.suite = replace(self.suite, checks=tuple(check for check in self.suite.checks if check.name not in names))

    def _require_valid_suite(self) -> None:
        """Check the rules against the columns. Requeued records and deletes by key need only the topic's columns."""
        engine.validate_checks(self.suite.set_checks)
        errors = conditions.find_suite_errors(self.log, self.suite, placed=False, request=self._rows)
        if errors and (self.requeue or self._has_only_deletes()):
            self._skip(conditions.list_unresolved_rules(self.log, self.suite, self._rows))
            errors = conditions.find_suite_errors(self.log, self.suite, placed=False, request=self._rows)
        if errors:
            raise self._record_broken(errors)

    def _has_only_deletes(self) -> bool:
        with tables.translate_errors(self.log.name), tables.translate_input_errors():
            return self._rows is not None and self._rows.filter("NOT tombstone AND value IS NOT NULL").isEmpty()

    def staged(self, stage: Stage, *, assume: bool = True) -> Batch:
        """Stage the request and evaluate the row rules.

        Args:
            stage: Stages the request, given the rules and whether to defer the critical ones to the write.
            assume: Allow that deferral. It applies only if any violation fails the batch anyway and there are no
                batch-level rules.

        Raises:
            InvalidConfig: The suite is invalid.
            GateFailed: A rule could not be evaluated (GATE_BROKEN).

        Cost: nothing beyond staging. If staging raises, it is repeated without rules, then once per rule, and then
        with all rules if no single one raised.
        """
        self._require_valid_suite()
        rules = self.rules
        only_row_rules = len(self.suite.row_checks) == len(self.suite.checks)
        fails_on_violation = all(check.splits for check in self.suite.checks if check.severity == "critical")
        assume = assume and only_row_rules and fails_on_violation and not rules.quarantine
        # Records quarantined by an earlier attempt are removed before the write, so the rules must pass first.
        assume = assume and not (self.named and quarantine.exists(self.log))
        try:
            return stage(rules, assume)
        except LakelogError:
            raise
        except Exception as error:
            raise_if_lost(error)
            # Stage without rules first. If that raises too, the input is at fault and the error propagates.
            stage(replace(rules, rules=()), False)
            if errors := conditions.find_raising_rules(rules, lambda single: stage(single, False)):
                raise self._record_broken(errors) from error
        # No rule raised alone. The error was transient, or their combination causes it.
        try:
            return stage(rules, assume)
        except LakelogError:
            raise
        except Exception as error:
            raise_if_lost(error)
            errors = {rule.name: conditions.summarize_spark_error(error) for rule in rules.rules}
            raise self._record_broken(errors) from error

    def _record_broken(self, errors: dict[str, str]) -> LakelogError:
        """Record a verdict for rules that could not be evaluated, and return the error to raise."""
        findings = list_broken_findings(self.suite, errors)
        return self._record_failure(self._build_verdict(findings, None))

    def validate(self, batch: Batch) -> None:
        """Evaluate the suite on a staged batch and set `verdict`. Quarantines nothing.

        Raises:
            GateFailed: A critical rule failed, or a rule could not be evaluated. Only the verdict was written.

        Cost: none for row rules and metrics. Other checks run on the accepted records. See `engine.run`.
        """
        screened = batch.screening
        assert screened is not None
        splits = self._can_quarantine(batch)
        findings = self._judge_rows(screened, splits=splits)
        verdict = self._build_verdict(findings, screened, splits=splits)
        if verdict.ok and self.suite.set_checks:
            metrics = self._compute_metrics(screened, splits=splits)
            findings += self._run_set_checks(self.suite.set_checks, batch, metrics)
            verdict = self._build_verdict(findings, screened, splits=splits)
        if not verdict.ok:
            raise self._record_failure(verdict, screened)
        self.verdict = verdict

    def _judge_rows(self, screened: Screening, *, splits: bool) -> list[Finding]:
        """Build the findings that staging has counted, with advice for those that deletes have failed."""
        findings = self._build_findings(screened, splits=splits)
        if any(screened.broken.values()):
            valid = screened.rows.filter("problem IS NULL")
            findings = deletes.explain_failures(self.log, self.suite, findings, valid, {}, self.now)
        return findings

    def _run_set_checks(self, checks: list[SuiteCheck], batch: Batch, metrics: dict[str, Any]) -> list[Finding]:
        """Evaluate the checks that require Great Expectations on the accepted records."""
        rows = conditions.flatten_rows(self.log, batch.rows, self.now)
        findings = engine.run(checks, rows, parameters=metrics, columns=self.columns)
        failed = [finding for finding in findings if finding.type in COLUMN_RULES and finding.outcome == FAILED]
        if failed and batch.records and rows.filter(deletes.NOT_DELETED).isEmpty():
            # A batch of exempt deletes needs no value columns.
            complete = list(dict.fromkeys([*conditions.list_data_columns(self.log), *self.columns]))
            by_name = {check.name: check for check in checks}
            for finding in failed:
                (retried,) = engine.run([by_name[finding.rule]], rows, parameters=metrics, columns=complete)
                if retried.outcome == PASSED:
                    findings[findings.index(finding)] = (
                        retried if deletes.are_exempt(self.log) else deletes.add_advice(finding, batch.records)
                    )
        return deletes.explain_failures(self.log, self.suite, findings, batch.rows, metrics, self.now)

    def _can_quarantine(self, batch: Batch) -> bool:
        """Return whether failing records may be removed from the batch. That would shift expected offsets."""
        return self.rules.quarantine and not (batch.conditional and self.log.config.flag("check.expected.offsets"))

    def admit(self, batch: Batch, *, token: str | None, end: LogEnd, since: int | None = None) -> str | None:
        """Validate a staged batch and quarantine its failing records.

        Args:
            since: Uses of the token before this time (milliseconds) belong to another batch.

        Returns:
            The batch ID that the append must use if the quarantine refers to it, otherwise None.

        Raises:
            GateFailed: See `validate`.

        Cost: `validate`. With failing records, also `quarantine.add_rejected`, a lookup of earlier attempts and,
        without a token, `screening.compute_digest`. With a token the lookup always runs (one small Spark job), and one
        MERGE removes previously quarantined records that now pass.
        """
        self.validate(batch)
        screened = batch.screening
        assert screened is not None
        if not self._can_quarantine(batch) or not screened.aside:
            return _clear_earlier_attempt(self.log, token, since, now=self.now)
        digest = screening.compute_digest(screened) if token is None else None
        earlier_id = _take_over_earlier_attempt(self.log, token, digest, since, now=self.now)
        batch_id = earlier_id if earlier_id is not None and token is None else uuid.uuid4().hex
        self._again = earlier_id is not None
        if self._hides_input and screened.invalid and self._request is not None:
            mask = functools.partial(masking.mask_input, self.log, request=self._request, screened=screened)
            screened = replace(screened, mask=mask)
        try:
            quarantine.add_rejected(
                self.log,
                screened,
                batch=batch_id,
                attempt=self._attempt,
                token=token,
                digest=digest,
                ends=end.ends(),
                epoch=end.epoch,
                earlier=earlier_id,
                now=self.now,
            )
        except LakelogError:
            # The quarantine commit may have succeeded despite the error.
            self.withdraw(batch_id)
            raise
        return batch_id

    def withdraw(self, batch_id: str, *, answered: bool = False) -> None:
        """Remove the quarantined records of a batch that was not written.

        Records adopted from an earlier attempt stay, because it may still be running, unless another batch has
        committed the token (``answered``). Records that a later attempt has adopted always stay.
        """
        if (
            self.verdict is not None
            and self.verdict.quarantined
            and (answered or not self._again)
            # The log commit may have succeeded despite the error.
            and not tokens.find_marked_batches(self.log, [batch_id])
        ):
            quarantine.withdraw(self.log, batch_id, self._attempt)

    def written(self, answer: Appended) -> Appended:
        """Record the verdict of a committed batch, and add its quarantine count and warnings to the result.

        Cost: one small commit. For a repeated token, one small Spark job to count the quarantined records.
        """
        if answer.repeated:
            quarantined = quarantine.count(self.log, answer.batch) if answer.batch is not None else 0
            return replace(answer, quarantined=quarantined)
        if self.verdict is None:
            return answer
        run = self.record_verdict(answer.version)
        warnings = self.verdict.warnings() | deletes.list_warnings(self.verdict.findings)
        if answer.records:
            for name in sorted(self._skipped):
                log_warning("%s: rule %s was not checked: it reads input that these records lack.", self.log.name, name)
        return replace(answer, quarantined=self.verdict.quarantined, warnings=warnings, run=run)

    def record_verdict(self, version: int | None) -> str | None:
        """Record the verdict of a batch committed at ``version``. Return the run ID, or None if recording failed."""
        assert self.verdict is not None
        self.verdict = replace(self.verdict, version=version)
        return verdicts.record_after_commit(self.log, self.verdict, "batch", now=self.now)

    def _build_findings(self, screened: Screening, *, splits: bool) -> list[Finding]:
        """Build the findings for row rules, malformed records and metrics."""
        checked = screened.records - screened.invalid
        findings = [
            build_row_finding(
                check,
                checked=checked - screened.broken.get(check.skipped_counter, 0),
                failing=screened.broken.get(check.name, 0),
                aside=splits,
            )
            for check in self.suite.row_checks
        ]
        if screened.invalid:
            description = "every record is readable, has a key and matches the topic's schema"
            # This text is stored, and erasure recognizes it by its wording (see `erasure.redaction`).
            observed = f"{screened.invalid} of {screened.records} are invalid"
            findings.append(
                Finding(
                    "lakelog_record",
                    "invariant",
                    "critical",
                    QUARANTINED,
                    description,
                    observed,
                    screened.records,
                    screened.invalid,
                )
            )
        return findings + [
            build_metric_finding(check, self._compute_metrics(screened, splits=splits))
            for check in self.suite.checks
            if check.type == METRIC
        ]

    def _compute_metrics(self, screened: Screening, *, splits: bool) -> dict[str, Any]:
        """Compute a batch's metrics. An all-or-nothing batch has no quarantined records."""
        quarantined = screened.aside if splits else 0
        share = quarantined / screened.records if screened.records else 0.0
        return {
            "records": screened.records - quarantined,
            "quarantined": quarantined,
            "quarantined_share": share,
            "now": as_datetime(self.now),
        }

    def _build_verdict(self, findings: list[Finding], screened: Screening | None, *, splits: bool = False) -> Verdict:
        quarantined = screened.aside if screened is not None and splits else 0
        outcome = decide_outcome(findings, quarantined=quarantined)
        records = None if screened is None else screened.records
        return Verdict(
            run=uuid.uuid4().hex,
            topic=self.log.name,
            door="append",
            outcome=outcome,
            findings=findings,
            suite=self.suite.digest,
            at=as_datetime(self.now),
            records=records,
            quarantined=quarantined if outcome == QUARANTINED else 0,
        )

    def _record_failure(self, verdict: Verdict, screened: Screening | None = None) -> LakelogError:
        """Record a failed verdict and return the error to raise."""
        verdicts.record(self.log, verdict, now=self.now)
        problems = [] if screened is None else screened.problems
        count = 0 if screened is None else screened.aside
        remedy = self._choose_advice(verdict)
        if problems:
            remedy = f"First: {format_location(problems[0])}: {problems[0]['reason']}. {remedy}"
        return build_gate_error(
            verdict,
            what=NOT_WRITTEN,
            remedy=remedy,
            problems=problems,
            count=count,
            records=[problem["record"] for problem in problems],
        )

    def _choose_advice(self, verdict: Verdict) -> str:
        if verdict.of(BROKEN):
            return BROKEN_RULE_ADVICE.format("append")
        if self.requeue:
            return REQUEUE_ADVICE
        failed_rules = {finding.rule for finding in verdict.of(FAILED)}
        if not any(check.splits and check.name in failed_rules for check in self.suite.checks):
            return BATCH_RULE_ADVICE
        return CONDITIONAL_ADVICE if self.whole else ROW_RULE_ADVICE


@dataclass
class OpenGate:
    """The gate of a topic with no append suite. It only cleans up after attempts made while a suite existed."""

    log: TopicLog
    now: int
    rules: RowRules = field(default_factory=RowRules, init=False)

    def staged(self, stage: Stage, *, assume: bool = True) -> Batch:
        """Stage the request, without rules."""
        return stage(None, False)

    def validate(self, batch: Batch) -> None:
        """Accept every batch."""

    def admit(self, batch: Batch, *, token: str | None, end: LogEnd, since: int | None = None) -> str | None:
        """Accept the batch, and remove records that an earlier attempt quarantined. See `AppendGate.admit`.

        Cost: with a token, one metadata read. If a quarantine exists, one small Spark job and possibly one MERGE.
        """
        return _clear_earlier_attempt(self.log, token, since, now=self.now)

    def withdraw(self, batch_id: str, *, answered: bool = False) -> None:
        """Do nothing, because this gate never quarantines records."""

    def written(self, answer: Appended) -> Appended:
        """Return the result unchanged."""
        return answer


def _clear_earlier_attempt(log: TopicLog, token: str | None, since: int | None, *, now: int) -> str | None:
    """Remove what an earlier attempt quarantined of a batch that now passes. Return a new batch ID if there was one."""
    earlier_id = None if token is None else _take_over_earlier_attempt(log, token, None, since, now=now)
    if earlier_id is None:
        return None
    batch = uuid.uuid4().hex
    quarantine.clear_attempt(log, batch=batch, earlier=earlier_id, token=token)
    return batch


def _take_over_earlier_attempt(
    log: TopicLog, token: str | None, digest: str | None, since: int | None, *, now: int
) -> str | None:
    """Return the batch ID of an earlier attempt that quarantined records but is not in the log, or None.

    With a token, the returned attempt can no longer commit: it was fenced here, or a restore removed it and left its
    mark. If it has committed since the token lookup, return None. The append then finds the token when it commits.
    """
    attempts = quarantine.find_attempts(log, token=token, digest=digest, since=since)
    marked = tokens.find_marked_batches(log, attempts)
    written = marked if token is None else {batch for batch, _ in extent.read_batch_starts(log, attempts)}
    candidate = next((batch for batch in attempts if batch not in written), None)
    if candidate is None or token is None:
        return candidate
    abandoned = not tokens.has_token(log, candidate) if candidate in marked else fence_batch(log, candidate, now=now)
    return candidate if abandoned else None
