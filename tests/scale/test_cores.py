"""A Spark Connect client knows the server's cores, and runs as many topics at a time."""

from __future__ import annotations

import os

import pytest

from lakelog import Lake
from lakelog.storage import own_session
from lakelog.storage.session import count_cores
from tests.platforms.connect_server import connect_to


@pytest.mark.long
def test_cores_are_counted_over_spark_connect(spark):
    with connect_to(spark) as client:
        assert count_cores(client) == 2


@pytest.mark.long
def test_topics_run_in_their_own_connect_sessions(spark, tmp_path, monkeypatch):
    path = tmp_path / "in" / "a.csv"
    path.parent.mkdir()
    path.write_text("id,amount\n1,5\n")
    os.utime(path, (1e9, 1e9))
    topic = {"key": "id INT", "value": "amount INT", "sources": [str(path.parent)]}
    config = {"topics": {"a": topic, "b": topic}}
    clones = set()
    make_clone = own_session._clone

    def record_clone(*arguments):
        clones.add(clone := make_clone(*arguments))
        return clone

    monkeypatch.setattr(own_session, "_clone", record_clone)
    with connect_to(spark) as client:
        lake = Lake(client, str(tmp_path / "lake"))
        lake.apply(config)
        lake.run(config)
        assert len(clones) > 2
        assert [lake.topic(name).latest().first()["amount"] for name in "ab"] == [5, 5]
    assert client is spark or all(clone.client.is_closed for clone in clones)
