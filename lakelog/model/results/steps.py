"""The steps of a run, described in the same words in a terminal and in a notebook."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from lakelog.model.results.publishing import Published
from lakelog.model.results.result import Result, RuleName
from lakelog.model.text import format_count, format_size


@dataclass(frozen=True)
class Step(Result):
    """A step of a run. ``outcome`` is done, nothing (no work was due), skipped (see ``why``), failed or interrupted."""

    _SHOWN = ("step", "outcome", "seconds", "why")

    step: str
    outcome: str
    seconds: float
    report: Any = None
    why: str | None = None


def format_step(topic: str, step: Step) -> str:
    """Format one step of a run as a line."""
    return f"{topic}: {step.step}: {summarize_step(step)} ({step.seconds:.1f} s)"


def summarize_step(result: Step) -> str:
    """Say what a step did, or why it did nothing."""
    report = result.report or {}
    summary = result.why or result.outcome
    if result.step == "append" and result.outcome == "done":
        totals = {
            kind: sum(source["files"] for source in report["sources"] if source["kind"] == kind)
            for kind in ("file", "version", "range", "read")
        }
        inputs = " and ".join(format_count(number, kind) for kind, number in totals.items() if number)
        summary = f"{format_count(sum(source['records'] for source in report['sources']), 'record')} from {inputs}"
        for counts in filter(None, (source.get("compared") for source in report["sources"])):
            summary += f"; compared all rows: {', '.join(f'{number:,} {name}' for name, number in counts.items())}"
    elif result.outcome == "done":
        summary = {
            "merge": lambda: (
                f"{format_count(report['records'], 'record')} into version {report['version']}:"
                f" {report['inserted']} inserted, {report['updated']} updated, {report['deleted']} deleted"
                + (f", {report['late']} late" if report["late"] else "")
            ),
            "snapshot": lambda: f"took {report['id']}",
            "clean": lambda: f"log {format_size(report['octets_before'])} -> {format_size(report['octets_after'])}",
            "maintain": lambda: (
                f"compacted {format_count(sum(removed for removed, _ in report['files'].values()), 'file')},"
                f" vacuumed {format_count(len(report['vacuumed']), 'table')}"
            ),
            "publish": lambda: Published.from_dict(report).summarize(),
            "check": lambda: f"{report['outcome']}, version {report['version']}",
        }[result.step]()
    if result.step == "append":
        for source in report.get("sources", ()):
            summary = "; ".join([summary, *describe_transformed_rows(source), *describe_unloaded_files(source)])
    return summary


def describe_transformed_rows(report: Mapping[str, Any]) -> list[str]:
    """Say how many rows a source's transform got and returned, if it was called."""
    batches = [batch for batch in report.get("batches", ()) if batch.get("rows_in") is not None]
    rows_in = sum(batch["rows_in"] for batch in batches)
    rows_out = sum(batch["rows_out"] for batch in batches)
    return [f"the transform got {format_count(rows_in, 'row')}, and returned {rows_out:,}"] if batches else []


def describe_unloaded_files(report: Mapping[str, Any], limit: int = 3) -> list[str]:
    """Name the first files that a source's report has as ``waiting`` and as ``skipped``, with the reasons."""
    phrases = []
    for kind, verb in (("waiting", "waiting for"), ("skipped", "skipped")):
        if files := [f"{name} ({reason})" for name, reason in report.get(kind, {}).items()]:
            phrases.append(f"{verb} {', '.join(files[:limit])}{' and others' if len(files) > limit else ''}")
    return phrases


def count_append_warnings(steps: Iterable[Step]) -> Counter[str]:
    """Return each warning of a run's appends, with the total number of records that it affects."""
    totals: Counter[str] = Counter()
    step = next((step for step in steps if step.step == "append"), None)
    if step is None or not step.report:
        return totals
    for source in step.report["sources"]:
        for batch in source["batches"]:
            rules = batch.get("failed_rules", ())
            totals.update({RuleName(key) if key in rules else key: count for key, count in batch["warnings"].items()})
    return totals
