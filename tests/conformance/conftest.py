"""The ``--cases`` option, and the assignment of cases to the default, long and soak suites."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.conformance import support
from tests.conformance.cases import DEFAULT, Case, covering, read
from tests.conformance.runner import run
from tests.conformance.script import cost


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add ``--cases DIR``."""
    parser.addoption(
        "--cases",
        metavar="DIR",
        default=None,
        help="run all conformance cases in DIR instead of the built-in ones",
    )


class Choice:
    """The cases of each suite. The default (quick) and long suites together cover every rule; soak has the rest."""

    def __init__(self, folder: str | None) -> None:
        self.all = read(Path(folder) if folder else DEFAULT)
        light = [case for case in self.all if not {step["do"] for step in case.steps} & support.LONG_VERBS]
        self.quick = self.all if folder else covering(light, cost)
        others = [case for case in self.all if case not in self.quick]
        self.long = covering(others, cost, beside=self.quick)
        self.rest = [case for case in others if case not in self.long]
        self.complete = folder is not None


CHOICE = pytest.StashKey[Choice]()


def _choice(config: pytest.Config) -> Choice:
    if CHOICE not in config.stash:
        config.stash[CHOICE] = Choice(config.getoption("--cases", default=None))
    return config.stash[CHOICE]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Generate one test per case."""
    if "case" in metafunc.fixturenames:
        suite = next((name for name in ("long", "soak") if metafunc.definition.get_closest_marker(name)), "quick")
        metafunc.parametrize("case", parameters(_choice(metafunc.config), suite), ids=lambda case: case.id)


def parameters(choice: Choice, suite: str) -> list[Case]:
    """Return the cases of a suite."""
    return {"quick": choice.quick, "long": choice.long, "soak": choice.rest}[suite]


@pytest.fixture(scope="session")
def failures(request: pytest.FixtureRequest) -> Callable[[Case], list[str]]:
    """Run all selected cases in as few topics as possible, and return a function that looks up a case's failures."""
    spark = request.getfixturevalue("spark")
    root = request.getfixturevalue("tmp_path_factory").mktemp("conformance")
    cases = [item.callspec.params["case"] for item in request.session.items if _is_case(item)]
    results = run(spark, str(root / "lake"), cases)
    return lambda case: results[case.id]


def _is_case(item: pytest.Item) -> bool:
    return hasattr(item, "callspec") and isinstance(item.callspec.params.get("case"), Case)
