"""A backfill of topics that follow a Delta table or a Kafka topic."""

import json

import pytest

from lakelog import Refused
from tests.backfill.project import Project
from tests.conftest import NOON
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce, truncate

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

COLUMNS = "id BIGINT, line INT, email STRING, amount BIGINT"
CENTS = "id, line, email, amount * 100 AS amount"


def correct(project, *keys):
    project.topic.append([{"id": key, "line": 1, "email": "x", "amount": key * 11} for key in keys])


def test_trimmed_events_are_kept_and_a_reverted_version_stays_out(lake, tmp_path):
    events = str(tmp_path / "events")

    def add(*pairs):
        rows = [(key, 1, "a", amount) for key, amount in pairs]
        lake.spark.createDataFrame(rows, COLUMNS).coalesce(1).write.format("delta").mode("append").save(events)

    add((1, 10), (2, 20), (3, 30))
    source = {"table": events, "removed_rows": "ignore"}
    project = Project(lake, tmp_path / "unused", sources=[source])
    project.run()
    add((9, 90))
    project.run()
    project.topic.revert(f"{events}@v1")
    lake.spark.sql(f"DELETE FROM delta.`{events}` WHERE id = 1")
    correct(project, 2)

    source["select"] = CENTS
    assert project.stop(Refused).details["rows"] == 2
    del source["select"]
    project.backfill()
    assert project.read() == [(1, 10), (2, 22), (3, 30)]

    add((4, 40))
    project.run()
    project.backfill(undo=True)
    assert project.read() == [(1, 10), (2, 22), (3, 30), (4, 40)]


@pytest.mark.integration
def test_expired_messages_are_kept_and_waiting_ones_beat_a_direct_append(lake, tmp_path):
    with running(tmp_path / "broker") as broker:

        def send(*pairs):
            values = [{"id": key, "line": 1, "email": "a", "amount": amount} for key, amount in pairs]
            messages = [
                Message(0, json.dumps({"id": row["id"]}).encode(), json.dumps(row).encode(), NOON) for row in values
            ]
            produce(broker, "orders", messages)

        create(broker, "orders")
        send((1, 10), (2, 20), (3, 30))
        source = {"kafka": "orders", "bootstrap_servers": broker.address, "decode": {"key": "json", "value": "json"}}
        project = Project(lake, tmp_path / "unused", sources=[source])
        project.run()
        correct(project, 2, 3)
        truncate(broker, "orders", {0: 1})
        send((3, 31))

        project.section["value"] = "line INT, email STRING, amount DECIMAL(20,0)"
        project.backfill()
        assert project.read() == [(1, 10), (2, 22), (3, 31)]

        project.section["value"] = "line INT, email STRING, amount BIGINT"
        project.backfill(undo=True)
        assert project.read() == [(1, 10), (2, 22), (3, 31)]
