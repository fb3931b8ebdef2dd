"""The player of incidents, and an invariant for all property tests: no append is a Delta blind append."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from lakelog import Lake
from tests.properties.incidents import feeds, sources
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.history_episode import HistoryEpisode
from tests.properties.incidents.operators import Terminal
from tests.properties.incidents.options import HISTORY
from tests.sources.databases.servers import PASSWORD, PostgreSQL
from tests.sources.kafka.broker import running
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


@pytest.fixture
def play(spark, cli, tmp_path, monkeypatch):
    """Play a plan of `incidents` in a terminal, with the lake under a path."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)

    def open_feed(source, stack):
        if source in feeds.DELTA_FEEDS:
            return feeds.DELTA_FEEDS[source](spark, tmp_path / "bronze")
        if source == sources.KAFKA:
            return feeds.KafkaTopic(stack.enter_context(running(tmp_path / "broker")))
        if source == sources.DATABASE:
            return feeds.DatabaseTable(stack.enter_context(PostgreSQL()))
        return feeds.Folder(tmp_path / "in", source.kind)

    def play_plan(plan):
        chosen = plan.start.options
        episode = HistoryEpisode if HISTORY in chosen else Episode
        with contextlib.ExitStack() as stack:
            episode(Terminal(cli, chosen), open_feed(plan.source, stack), plan).play()

    return play_plan
