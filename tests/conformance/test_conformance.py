"""Conformance with KIP-280, KIP-27, KIP-87, KIP-630 and Kafka's log cleaner."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from tests.conformance import support
from tests.conformance.cases import DEFAULT, Case, rules_of
from tests.conformance.conftest import CHOICE, Choice, parameters

Failures = Callable[[Case], list[str]]


def _passes(case: Case, failures: Failures) -> None:
    mismatches = failures(case)
    assert not mismatches, f"{case.id}: {case.says}\n  " + "\n  ".join(mismatches)


def test_case(case: Case, failures: Failures) -> None:
    """Cover every rule that needs no slow step or, with ``--cases``, every case in that directory."""
    _passes(case, failures)


@pytest.mark.long
def test_slow_case(case: Case, failures: Failures) -> None:
    """Cover the remaining rules."""
    _passes(case, failures)


@pytest.mark.soak
def test_remaining_case(case: Case, failures: Failures) -> None:
    """Run all other cases, which takes hours. Without ``--dist loadfile``, every worker would run all of them."""
    _passes(case, failures)


@pytest.fixture
def choice(request: pytest.FixtureRequest) -> Choice:
    """Return the suites of the built-in cases."""
    chosen = request.config.stash[CHOICE]
    return Choice(None) if chosen.complete else chosen


def test_suites_cover_every_rule(choice: Choice) -> None:
    assert rules_of(choice.quick) == rules_of(choice.all) - support.RULES_RUN_LONG
    assert rules_of([*choice.quick, *choice.long]) == rules_of(choice.all)


def test_each_case_is_in_one_suite(choice: Choice) -> None:
    written = [
        case["id"]
        for path in sorted(DEFAULT.glob("*.json"))
        for case in json.loads(path.read_text(encoding="utf-8"))["cases"]
    ]
    selected = [case.id for suite in ("quick", "long", "soak") for case in parameters(choice, suite)]
    assert sorted(selected) == sorted(written)
