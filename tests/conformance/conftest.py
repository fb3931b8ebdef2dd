"""The ``--cases`` option, and the assignment of cases to the default, long and soak suites."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.conformance import support
from tests.conformance.cases import CASES_DIRECTORY, Case, add_free_cases, load_cases, select_covering_cases
from tests.conformance.runner import run
from tests.conformance.script import build_script, estimate_cost


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add ``--cases DIR``."""
    parser.addoption(
        "--cases",
        metavar="DIR",
        default=None,
        help="run all conformance cases in DIR instead of the built-in ones",
    )


class Suites:
    """The cases of each suite. The default (quick) and long suites together cover every rule; soak has the rest."""

    def __init__(self, folder: str | None) -> None:
        self.all = load_cases(Path(folder) if folder else CASES_DIRECTORY)
        named = [case for case in self.all if any(case.id in ids for ids in support.DEFAULT_CASES.values())]
        self.quick = self.all if folder else add_free_cases(named, self.all, estimate_cost)
        others = [case for case in self.all if case not in self.quick]
        self.long = select_covering_cases(others, estimate_cost, beside=self.quick)
        self.rest = [case for case in others if case not in self.long]
        self.complete = folder is not None


SUITES = pytest.StashKey[Suites]()


def _get_suites(config: pytest.Config) -> Suites:
    if SUITES not in config.stash:
        config.stash[SUITES] = Suites(config.getoption("--cases", default=None))
    return config.stash[SUITES]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Generate one test per case."""
    if "case" in metafunc.fixturenames:
        suite = next((name for name in ("long", "soak") if metafunc.definition.get_closest_marker(name)), "quick")
        metafunc.parametrize("case", get_suite_cases(_get_suites(metafunc.config), suite), ids=lambda case: case.id)


def get_suite_cases(choice: Suites, suite: str) -> list[Case]:
    """Return the cases of a suite."""
    return {"quick": choice.quick, "long": choice.long, "soak": choice.rest}[suite]


@pytest.fixture(scope="session")
def failures(request: pytest.FixtureRequest) -> Callable[[Case], list[str]]:
    """Return a function that gives a case's failures. The selected cases that can share its topic run with it."""
    spark = request.getfixturevalue("spark")
    root = request.getfixturevalue("tmp_path_factory").mktemp("conformance")
    cases = [item.callspec.params["case"] for item in request.session.items if _is_case(item)]
    results: dict[str, list[str]] = {}

    def run_case(case: Case) -> list[str]:
        if case.id not in results:
            signature = build_script(case).signature
            group = [other for other in cases if build_script(other).signature == signature]
            results.update(run(spark, str(root / "lake"), group))
        return results[case.id]

    return run_case


def _is_case(item: pytest.Item) -> bool:
    return hasattr(item, "callspec") and isinstance(item.callspec.params.get("case"), Case)
