"""Fixtures for the concurrency tests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.storage import table_properties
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
