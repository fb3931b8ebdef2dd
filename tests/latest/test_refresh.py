"""Reads of the latest table reload the topic's configuration, which another process may have changed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest

from lakelog import Topic
from lakelog.latest import checks, derived_views, views
from lakelog.log import bronze
from lakelog.snapshots import time_travel


class StaleContext:
    """A fake topic context whose configuration is stale until it is refreshed."""

    name = "t"
    session = Mock(**{"conf.get.return_value": None})
    known: Any = "old"

    @property
    def log(self) -> Any:
        return self.known

    @property
    def types(self) -> Any:
        return self.known

    def require_session(self, method: str) -> None:
        assert self.session

    def refresh(self) -> None:
        self.known = "new"


class FakeTopic(Topic):
    def __init__(self):
        self._context = StaleContext()


class FakeFrame:
    """A fake DataFrame that records the configuration it was read with."""

    sparkSession = StaleContext.session

    def __init__(self, *read_by: Any) -> None:
        self.read_by = read_by

    def toArrow(self) -> FakeFrame:
        return self

    def createOrReplaceTempView(self, name: str) -> None:
        VIEWS[name] = self.read_by


VIEWS: dict[str, Any] = {}
VERBS: list[Callable[[FakeTopic], Any]] = [
    lambda topic: topic.rows(),
    lambda topic: topic.rows(3),
    lambda topic: topic.latest(),
    lambda topic: topic.latest(3),
    lambda topic: topic.deleted(),
    lambda topic: topic.deleted("kept"),
    lambda topic: topic.to_arrow(),
    lambda topic: topic.to_arrow(3),
]


@pytest.fixture(autouse=True)
def frames(monkeypatch: pytest.MonkeyPatch) -> None:
    def sound(log: Any) -> None:
        assert log == "new"

    def shown(rows: FakeFrame, types: Any) -> FakeFrame:
        return FakeFrame(*rows.read_by, types)

    monkeypatch.setattr(checks, "require_valid_progress", sound)
    monkeypatch.setattr(time_travel, "read_rows", lambda log, at: FakeFrame(log))
    monkeypatch.setattr(bronze, "read_records", FakeFrame)
    monkeypatch.setattr(derived_views, "create", lambda log, temporary: VIEWS.update(derived=(log,)))
    for name in ("select_live", "select_deleted"):
        monkeypatch.setattr(views, name, shown)


@pytest.mark.parametrize("verb", VERBS)
def test_reads_use_current_configuration(verb: Callable[[FakeTopic], FakeFrame]) -> None:
    assert set(verb(FakeTopic()).read_by) == {"new"}


def test_views_use_current_configuration() -> None:
    VIEWS.clear()
    FakeTopic().register()
    assert VIEWS == {"t": ("new", "new"), "t_deleted": ("new", "new"), "t_log": ("new",), "derived": ("new",)}
