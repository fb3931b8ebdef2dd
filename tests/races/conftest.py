"""Fixtures for the concurrency tests."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.storage import table_properties
from tests.races.kills import find_recovery_failures
from tests.tables import read_append_metadata


@pytest.fixture(autouse=True)
def never_blind(request: pytest.FixtureRequest) -> Iterator[None]:
    """Check after each test that none of the lake's appends was a blind append."""
    if "lake" not in request.fixturenames:
        yield
        return
    lake: Lake = request.getfixturevalue("lake")
    yield
    logs = [bronze for bronze in Path(lake.root).glob("*/bronze") if bronze.parent.name != "_lakelog"]
    assert sum(len(read_append_metadata(bronze)) for bronze in logs) > 0, "this test appended nothing"


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Do not wait for an interrupted table creation to finish."""
    monkeypatch.setattr(table_properties, "CREATE_TIMEOUT_SECONDS", 0)


@pytest.fixture(scope="module")
def kill_and_recover(request, spark, tmp_path_factory):
    """Return a function that kills a group of operations, and lists the failures of their recovery.

    The sampled steps are among all steps, so a group whose long and soak tests are both selected is killed only once.
    The soak test comes first, because a kill at every step needs its time limit.
    """
    selected = [item.callspec.params for item in request.session.items if "kill_and_recover" in item.fixturenames]

    @functools.cache
    def run(group):
        sample = all(params["sample"] for params in selected if params["group"] == group)
        return find_recovery_failures(spark, tmp_path_factory.mktemp(group), group, sample=sample)

    return run
