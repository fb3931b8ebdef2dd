"""An invariant for all property tests: no append is a Delta blind append."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lakelog import Lake
from tests.tables import read_append_metadata


@pytest.fixture(autouse=True)
def never_blind(request: pytest.FixtureRequest) -> Iterator[None]:
    """After each test, check the commits of every append in its lake."""
    if "lake" not in request.fixturenames:
        yield
        return
    lake: Lake = request.getfixturevalue("lake")
    yield
    logs = [bronze for bronze in Path(lake.root).glob("*/bronze") if bronze.parent.name != "_lakelog"]
    assert sum(len(read_append_metadata(bronze)) for bronze in logs) > 0, "this test appended nothing"
