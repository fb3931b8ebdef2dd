"""Conformance with KIP-280, KIP-27, KIP-87, KIP-630 and Kafka's log cleaner."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from tests.conformance import support
from tests.conformance.cases import CASES_DIRECTORY, Case, collect_rules
from tests.conformance.conftest import SUITES, Suites, get_suite_cases

Failures = Callable[[Case], list[str]]


def _assert_passes(case: Case, failures: Failures) -> None:
    mismatches = failures(case)
    assert not mismatches, f"{case.id}: {case.says}\n  " + "\n  ".join(mismatches)


@pytest.mark.java
def test_case(case: Case, failures: Failures) -> None:
    """Cover every rule that needs no slow step or, with ``--cases``, every case in that directory."""
    _assert_passes(case, failures)


@pytest.mark.long
def test_slow_case(case: Case, failures: Failures) -> None:
    """Cover the remaining rules."""
    _assert_passes(case, failures)


@pytest.mark.soak
def test_remaining_case(case: Case, failures: Failures) -> None:
    """Run all other cases. Without ``--dist loadfile``, several workers would repeat those that share a topic."""
    _assert_passes(case, failures)


@pytest.fixture
def choice(request: pytest.FixtureRequest) -> Suites:
    """Return the suites of the built-in cases."""
    chosen = request.config.stash[SUITES]
    return Suites(None) if chosen.complete else chosen


def test_suites_cover_every_rule(choice: Suites) -> None:
    assert collect_rules(choice.quick) == collect_rules(choice.all) - support.LONG_SUITE_RULES
    assert collect_rules([*choice.quick, *choice.long]) == collect_rules(choice.all)


def test_each_case_is_in_one_suite(choice: Suites) -> None:
    written = [
        case["id"]
        for path in sorted(CASES_DIRECTORY.glob("*.json"))
        for case in json.loads(path.read_text(encoding="utf-8"))["cases"]
    ]
    selected = [case.id for suite in ("quick", "long", "soak") for case in get_suite_cases(choice, suite)]
    assert sorted(selected) == sorted(written)
