"""A Spark Connect client knows the server's cores, and runs as many topics at a time."""

from __future__ import annotations

import os

import pytest

from lakelog import Lake
from lakelog.job.running import engines
from lakelog.storage.session import clone_session, count_cores
from tests.platforms.connect_server import connect_to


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
    clones = []

    def record_clone(session):
        clones.append(clone_session(session))
        return clones[-1]

    monkeypatch.setattr(engines, "clone_session", record_clone)
    with connect_to(spark) as client:
        lake = Lake(client, str(tmp_path / "lake"))
        lake.apply(config)
        lake.run(config)
        assert len(clones) > 2 and all(clone.client.is_closed for clone in clones)
        assert [lake.topic(name).latest().first()["amount"] for name in "ab"] == [5, 5]
