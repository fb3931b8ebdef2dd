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
    """Cover each KIP and the cleaner or, with ``--cases``, every case in that directory."""
    _assert_passes(case, failures)


@pytest.mark.long
def test_slow_case(case: Case, failures: Failures) -> None:
    """Cover the remaining rules."""
    _assert_passes(case, failures)


@pytest.mark.soak
def test_remaining_case(case: Case, failures: Failures) -> None:
    """Run all other cases. Without ``--dist loadgroup``, several workers would repeat those that share a topic."""
    _assert_passes(case, failures)


@pytest.fixture
def choice(request: pytest.FixtureRequest) -> Suites:
    """Return the suites of the built-in cases."""
    chosen = request.config.stash[SUITES]
    return Suites(None) if chosen.complete else chosen


def test_default_suite_has_each_kip_and_the_main_operations(choice: Suites) -> None:
    assert {name for names in support.DEFAULT_CASES.values() for name in names} <= {case.id for case in choice.quick}
    assert {"append", "clean", "snapshot", "restore"} <= {step["do"] for case in choice.quick for step in case.steps}


def test_suites_cover_every_rule(choice: Suites) -> None:
    assert collect_rules([*choice.quick, *choice.long]) == collect_rules(choice.all)


def test_each_case_is_in_one_suite(choice: Suites) -> None:
    written = [
        case["id"]
        for path in sorted(CASES_DIRECTORY.glob("*.json"))
        for case in json.loads(path.read_text(encoding="utf-8"))["cases"]
    ]
    selected = [case.id for suite in ("quick", "long", "soak") for case in get_suite_cases(choice, suite)]
    assert sorted(selected) == sorted(written)
