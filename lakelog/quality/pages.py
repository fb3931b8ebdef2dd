"""Render verdicts as a self-contained HTML page that works offline."""

from __future__ import annotations

from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from lakelog.errors import InvalidRequest
from lakelog.model.results import Finding, Verdict
from lakelog.model.text import format_count

# Content Security Policy: no network requests and no scripts, whatever user-supplied text contains.
CONTENT_SECURITY_POLICY = "default-src 'none'; style-src 'unsafe-inline'"
OUTCOME_ORDER = {"broken": 0, "failed": 1, "quarantined": 2, "accepted": 3, "passed": 4}
SEVERITY_ORDER = {"critical": 0, "warning": 1, "info": 2}


def render_page(topic: str, verdicts: Sequence[Verdict]) -> str:
    """Render a summary of a topic's validation runs, followed by the findings of each run."""
    import jinja2

    environment = jinja2.Environment(
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    # importlib.resources also reads from the zip archive that spark-submit uses.
    template = resources.files(__package__ or "").joinpath("verdicts.html").read_text(encoding="utf-8")
    return environment.from_string(template).render(
        topic=topic,
        verdicts=verdicts,
        run_count=format_count(len(verdicts), "run"),
        policy=CONTENT_SECURITY_POLICY,
        sort_findings=lambda findings: sorted(findings, key=_rank),
    )


def _rank(finding: Finding) -> tuple[int, int, str]:
    """Rank the most serious findings first."""
    return OUTCOME_ORDER.get(finding.outcome, 9), SEVERITY_ORDER.get(finding.severity, 9), finding.rule


def write(path: str, topic: str, verdicts: Sequence[Verdict]) -> None:
    """Write the page to a local file. Raise `InvalidRequest` if the file cannot be written."""
    try:
        Path(path).write_text(render_page(topic, verdicts), encoding="utf-8")
    except OSError as error:
        raise InvalidRequest(f"{path} cannot be written: {error.strerror}.") from error
