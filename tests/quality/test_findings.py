"""Findings, run outcomes, gate errors and the verdicts page."""

from __future__ import annotations

import datetime
from typing import Any

from lakelog.model.results import Finding, Verdict
from lakelog.quality import pages
from lakelog.quality.findings import (
    build_broken_finding,
    build_gate_error,
    build_metric_finding,
    build_row_finding,
    decide_outcome,
)
from lakelog.quality.suites import SuiteCheck

NOW = datetime.datetime(2026, 5, 6, 12, tzinfo=datetime.UTC)


def make_check(name: str = "rule", severity: str = "critical", mostly: float = 1.0, **kwargs: Any) -> SuiteCheck:
    return SuiteCheck(name, "expect_rows_to_satisfy", kwargs, severity, f"{name} holds", "true", mostly)


def make_verdict(*findings: Finding, outcome: str | None = None, door: str = "append") -> Verdict:
    return Verdict("f" * 32, "orders", door, outcome or decide_outcome(findings), list(findings), "d" * 64, NOW, 7)


def test_row_rule_outcomes() -> None:
    assert build_row_finding(make_check(), checked=10, failing=0, aside=False).outcome == "passed"
    assert build_row_finding(make_check(), checked=0, failing=0, aside=False).outcome == "passed"
    assert build_row_finding(make_check(), checked=10, failing=1, aside=False).outcome == "failed"
    assert build_row_finding(make_check(), checked=10, failing=1, aside=True).outcome == "quarantined"
    assert build_row_finding(make_check(severity="warning"), checked=10, failing=1, aside=True).outcome == "failed"
    assert build_row_finding(make_check(mostly=0.9), checked=10, failing=1, aside=True).outcome == "passed"
    assert build_row_finding(make_check(mostly=0.9), checked=10, failing=2, aside=True).outcome == "failed"


def test_metric_rule_outcomes() -> None:
    few = make_check(figure="deleted", max_value=3)
    assert build_metric_finding(few, {"deleted": 3}).outcome == "passed"
    failed = build_metric_finding(few, {"deleted": 4})
    assert (failed.outcome, failed.observed) == ("failed", "deleted is 4, it must be at most 3")
    assert build_metric_finding(few, {}).outcome == "broken"


def test_broken_rule_stops_run_but_warning_does_not() -> None:
    good, warned = (
        build_row_finding(make_check("a"), checked=1, failing=0, aside=False),
        make_check("w", "warning"),
    )
    assert decide_outcome([good]) == "passed"
    assert decide_outcome([good, build_row_finding(warned, checked=1, failing=1, aside=False)]) == "passed"
    assert decide_outcome([good], quarantined=1) == "quarantined"
    assert decide_outcome([good, build_row_finding(make_check(), checked=1, failing=1, aside=False)]) == "failed"
    assert decide_outcome([good, build_broken_finding(warned, "why")]) == "broken"


def test_gate_error_lists_rules_and_keys() -> None:
    finding = Finding(
        "few_deletes", "expect_figure_to_be_between", "critical", "failed", "few", "deleted is 4", keys=["a", "b"]
    )
    error = build_gate_error(make_verdict(finding), what="the latest table was not changed", remedy="Do this.")
    assert (error.name, error.exit_code, error.details["rules"], error.details["keys"]) == (
        "GATE_FAILED",
        3,
        ["few_deletes"],
        ["a", "b"],
    )
    assert (
        str(error)
        == "orders: the latest table was not changed: few_deletes (deleted is 4) failed. Keys: a, b. Do this."
    )
    assert (
        build_gate_error(make_verdict(build_broken_finding(make_check(), "no column")), what="", remedy="").name
        == "GATE_BROKEN"
    )


def test_page_is_escaped_and_self_contained() -> None:
    bad = Finding(
        "<b>", "expect_rows_to_satisfy", "critical", "failed", 'it\'s "so"', "5 of 9 break it", 9, 5, ["k<1>"]
    )
    text = pages.render_page(
        "orders",
        [make_verdict(bad, build_row_finding(make_check("fine", "warning"), checked=9, failing=0, aside=False))],
    )
    marks = [f"class='mark {word}'>{word}" for word in ("failed", "critical", "warning")]
    for fragment in (*marks, ">9<", ">5<", "&lt;b&gt;", "k&lt;1&gt;"):
        assert fragment in text
    assert "://" not in text and "<script" not in text and "src=" not in text
    assert "There are no verdicts yet." in pages.render_page("orders", [])
