"""The results of quality checks and of handling quarantined records."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field
from typing import Any

from lakelog.model.results.result import Result, RuleName, format_warnings, label_lines

# Outcomes of a rule or a verdict.
PASSED = "passed"
FAILED = "failed"
BROKEN = "broken"
ACCEPTED = "accepted"
QUARANTINED = "quarantined"


@dataclass(frozen=True)
class Finding(Result):
    """The result of one quality rule.

    Attributes:
        outcome: ``passed``, ``failed``, ``quarantined``, or ``broken`` if the rule could not be evaluated.
        observed: The observed value, or the evaluation error.
        checked: The number of rows checked. None for a rule that is not about rows.
        failing: The number of rows that fail the rule.
        keys: The first affected keys.
    """

    rule: str
    type: str
    severity: str
    outcome: str
    description: str
    observed: str = ""
    checked: int | None = None
    failing: int | None = None
    keys: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Verdict(Result):
    """The result of one validation run.

    Attributes:
        run: The run id. For an append, the batch id.
        door: The validation stage: ``append``, ``merge`` or ``table``.
        outcome: ``passed``, ``quarantined``, ``failed`` (a critical rule failed), ``broken`` or ``accepted``.
        suite: The digest of the suite files.
        version: The version of the log for an append, otherwise of the latest table. None if nothing was written.
        from_offsets: For a merge, the start of the validated range.
        to_offsets: The end of that range. ``to_epochs`` and ``to_batches`` identify its last records.
        accepts: For an accepted merge, the run whose failures were accepted, with the ``reason``.
        file: For an append from a directory source, the path of the file or dump that was validated.
    """

    _SHOWN = ("topic", "door", "outcome", "run", "version", "records", "quarantined", "reason", "file")

    run: str
    topic: str
    door: str
    outcome: str
    findings: list[Finding]
    suite: str
    at: datetime.datetime
    version: int | None = None
    records: int | None = None
    quarantined: int = 0
    from_offsets: dict[int, int] = field(default_factory=dict)
    to_offsets: dict[int, int] = field(default_factory=dict)
    reason: str | None = None
    accepts: str | None = None
    to_epochs: dict[int, int] = field(default_factory=dict)
    to_batches: dict[int, str | None] = field(default_factory=dict)
    file: str | None = None

    @property
    def ok(self) -> bool:
        """Whether nothing stopped the run."""
        return self.outcome not in (FAILED, BROKEN)

    def of(self, *outcomes: str) -> list[Finding]:
        """Return the findings with these outcomes."""
        return [finding for finding in self.findings if finding.outcome in outcomes]

    def warnings(self) -> dict[str, int]:
        """Return the number of failing rows for each non-critical rule that failed."""
        return {
            RuleName(finding.rule): finding.failing or 0
            for finding in self.findings
            if finding.outcome == FAILED and finding.severity != "critical"
        }

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, format_warnings(self.warnings()))


@dataclass(frozen=True)
class Requeued(Result):
    """Quarantined records that were appended again, or in a dry run would be.

    Attributes:
        offsets: Their new offsets [first, end) by partition.
        overwritten: The keys whose newer record they replace.
        warnings: The warnings about ``corrected`` records, as in `Appended`.
    """

    topic: str
    records: int
    offsets: dict[int, tuple[int, int]]
    dry_run: bool = False
    overwritten: list[str] = field(default_factory=list)
    warnings: dict[str, int] = field(default_factory=dict)

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, format_warnings(self.warnings))


@dataclass(frozen=True)
class Dropped(Result):
    """Records that were permanently removed from the quarantine, or in a dry run would be."""

    topic: str
    records: int
    reason: str
    dry_run: bool = False


@dataclass(frozen=True)
class Initialized(Result):
    """The generated starter suites.

    Attributes:
        files: The files written.
        kept: Existing files that were left unchanged.
        profile: The table statistics that the rules are based on.
        left_out: Rules that also hold but exceed the limit per suite.
    """

    _SHOWN = ("topic", "folder", "files", "kept", "left_out")

    topic: str
    folder: str
    files: list[str]
    kept: list[str]
    rules: int
    profile: dict[str, Any] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
