"""A Kafka source with a transform, on a real broker."""

import json

import pytest

from lakelog import InvalidRequest
from lakelog.model.spark_functions import F
from tests.conftest import NOON
from tests.ingest.transforms.shop import Orders, check_adoption, join_towns
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce

pytestmark = [pytest.mark.long, pytest.mark.integration]


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("kafka") / "broker") as server:
        yield server


def send(broker, name, *changes):
    """Send an id with its qty and zip, or alone as a tombstone. Each message is a millisecond later."""
    messages = []
    for index, change in enumerate(changes):
        value = json.dumps(dict(zip(("id", "qty", "zip"), change, strict=True))).encode() if change[1:] else None
        messages.append(Message(change[0] % 2, str(change[0]).encode(), value, NOON + index))
    produce(broker, name, messages)


def test_join_keeps_order_metadata_and_tombstones(lake, broker):
    create(broker, "joined", 2)
    uri = f"kafka://{broker.address}/joined"
    send(broker, "joined", (1, 5, 20), (1, 6, 10), (2, 7, 10), (2,), (3, 8, 20), (3,), (3, 9, 10), (4, 1, 20))
    with pytest.raises(InvalidRequest, match="dropped the column _position"):
        Orders(lake, uri, lambda df: df.select("id", "qty"))
    with pytest.raises(InvalidRequest, match="changed the key id of 6 rows"):
        Orders(lake, uri, lambda df: df.withColumn("id", df.id + 1))

    orders = Orders(lake, uri, join_towns, settings={"quality.on.failure": "quarantine"})
    orders.run()
    assert orders.read() == [(1, 6, "Ayr", 12), (3, 9, "Ayr", 18), (4, 1, "Ely", 2)]
    times = orders.topic.read().select(F.unix_millis("timestamp") - NOON).collect()
    assert sorted(time for (time,) in times) == list(range(8))

    # A key that the function would drop today is still in Kafka.
    orders.source |= {"resync": True, "transform": lambda df: join_towns(df).filter("false")}
    send(broker, "joined", (4,), (5, "many", 10))
    orders.run()
    assert orders.read("id") == [(1,), (3,)]
    assert [json.loads(row["raw"])["offset"] for row in orders.topic.quarantined().collect()] == [5]


def test_function_makes_a_key_that_messages_do_not_have(lake, broker):
    create(broker, "exploded", 2)
    send(broker, "exploded", (101, 2, 10), (101, 1, 20))

    def split(df):
        return df.select(df.id.alias("code"), F.explode(F.sequence(F.lit(1), "qty")).alias("unit"), "zip", "_position")

    orders = Orders(lake, f"kafka://{broker.address}/exploded", split, key_columns="code,unit")
    orders.run()

    assert orders.read() == [(101, 1, 20), (101, 2, 10)]
    assert orders.source["decode"]["key.identifies.row"] == "false"


def test_adoption_skips_the_applied_messages(lake, broker, tmp_path):
    create(broker, "adopted", 2)
    send(broker, "adopted", (1, 1, 10), (1, 3, 20))
    check_adoption(lake, f"kafka://{broker.address}/adopted", tmp_path / "production")
