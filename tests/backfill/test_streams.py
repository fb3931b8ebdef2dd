"""A backfill of topics that follow a Delta table or a Kafka topic."""

import json

import pytest
from pyspark.sql import functions as F

from lakelog import InvalidConfig, Refused
from tests.backfill.project import Project, drop_tests
from tests.conftest import NOON
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce, truncate

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

COLUMNS = "id BIGINT, line INT, email STRING, amount BIGINT"
CENTS = "id, line, email, amount * 100 AS amount"


@pytest.fixture(params=["lake", "connected"])
def place(request):
    """A lake on a path, and one in a catalog over Spark Connect."""
    return request.getfixturevalue(request.param)


def correct(project, *keys):
    project.topic.append([{"id": key, "line": 1, "email": "x", "amount": key * 11} for key in keys])


def test_trimmed_events_are_kept_and_a_reverted_version_stays_out(place, tmp_path):
    events = str(tmp_path / "events")

    def add(*pairs):
        rows = [(key, 1, "a", amount) for key, amount in pairs]
        place.spark.createDataFrame(rows, COLUMNS).coalesce(1).write.format("delta").mode("append").save(events)

    add((1, 10), (2, 20), (3, 30))
    source = {"table": events, "removed_rows": "ignore"}
    project = Project(place, tmp_path / "unused", sources=[source])
    project.run()
    add((9, 90))
    project.run()
    project.topic.revert(f"{events}@v1")
    place.spark.sql(f"DELETE FROM delta.`{events}` WHERE id = 1")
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


def label(rows, delivery):
    return rows.withColumn("email", F.lit(delivery.topic))


@pytest.mark.parametrize("is_compacted", [False, True])
def test_appends_keep_their_order_without_an_ordering_column(lake, tmp_path, is_compacted):
    events = str(tmp_path / "events")
    for rows in ([(1, 1, "a", 10), (2, 1, "a", 20)], [(1, 1, "a", 12)], [(1, 1, "a", 11)]):
        lake.spark.createDataFrame(rows, COLUMNS).coalesce(1).write.format("delta").mode("append").save(events)
    source = {"table": events, "starting_version": 0}
    project = Project(lake, tmp_path / "unused", sources=[source])
    project.run()
    del source["starting_version"]
    source["select"] = CENTS
    if is_compacted:
        lake.spark.sql(f"OPTIMIZE delta.`{events}`")
        source["transform"] = label
    project.backfill()
    email = "orders" if is_compacted else "a"
    assert project.read("id, email, amount") == [(1, email, 1100), (2, email, 2000)]


@pytest.mark.integration
def test_expired_messages_are_kept_and_waiting_ones_beat_a_direct_append(place, tmp_path):
    with running(tmp_path / "broker") as broker:

        def send(*pairs):
            messages = []
            for key, amount in pairs:
                value = {"line": 1, "email": "a", "amount": amount}
                messages.append(Message(0, json.dumps({"id": key}).encode(), json.dumps(value).encode(), NOON))
            produce(broker, "orders", messages)

        create(broker, "orders")
        send((1, 10), (2, 20), (3, 30))
        source = {"kafka": "orders", "bootstrap_servers": broker.address, "decode": {"key": "json", "value": "json"}}
        project = Project(place, tmp_path / "unused", sources=[source])
        source["select"] = "id, line, map_keys(amount) AS email, amount"
        with pytest.raises(InvalidConfig, match="map_keys"):
            place.apply(project.config, dry_run=True)
        source["select"] = CENTS
        (planned,) = place.apply(project.config, dry_run=True).topics
        assert (planned.action, planned.warnings) == ("none", [])
        del source["select"]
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


@pytest.mark.integration
@pytest.mark.parametrize("has_expired", [False, True])
def test_a_new_transform_filters_messages_unless_kafka_has_lost_any(lake, tmp_path, has_expired):
    with running(tmp_path / "broker") as broker:
        messages = []
        for key, email in [(1, "a"), (2, "test"), (3, "c")]:
            value = {"line": 1, "email": email, "amount": key * 10}
            messages.append(Message(0, json.dumps({"id": key}).encode(), json.dumps(value).encode(), NOON))
        create(broker, "orders")
        produce(broker, "orders", messages)
        source = {"kafka": "orders", "bootstrap_servers": broker.address, "decode": {"key": "json", "value": "json"}}
        project = Project(lake, tmp_path / "unused", sources=[source])
        project.run()
        source["transform"] = drop_tests
        if has_expired:
            truncate(broker, "orders", {0: 1})
            assert project.stop(Refused).name == "SOURCE_EXPIRED"
        else:
            project.backfill()
            assert project.read() == [(1, 10), (3, 30)]
