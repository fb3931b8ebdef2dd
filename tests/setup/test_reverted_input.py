"""Reverted table versions and Kafka loads stay out of a topic's replacement, until the user asks for them."""

import json
import re

import pytest

from tests.properties.incidents.feeds import DeltaEvents, DeltaRows, KafkaTopic
from tests.properties.incidents.model import ORDERED, Change
from tests.properties.incidents.operators import Terminal
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
FIRST = [Change(1, 10, 1, "U"), Change(2, 20, 1, "U")]
BAD = [Change(1, -1, 2, "U"), Change(3, 30, 2, "U")]
LATER = [Change(2, 21, 3, "U")]


@pytest.fixture
def operator(cli, spark, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Terminal(cli)


def revert_bad_load(operator, feed, **options):
    feed.deliver(0, FIRST)
    operator.init(feed.location, ORDERED, **options)
    operator.run()
    feed.deliver(1, BAD)
    operator.run()
    operator.revert(operator.topic.loads()[0].id)
    feed.deliver(2, LATER)


def run(operator):
    operator.run()
    return {row[0]: row[1] for row in operator.read_published()}


@pytest.mark.long
def test_reverted_events_stay_out_unless_they_were_delivered_again(operator, spark, tmp_path):
    feed = DeltaEvents(spark, tmp_path / "bronze")
    revert_bad_load(operator, feed)
    spark.sql(f"DELETE FROM {feed.table} WHERE id = 3")
    feed.deliver(3, BAD[1:])
    assert "What you reverted stays out" in operator.init(feed.location, ORDERED, replace=True)
    assert run(operator) == {1: 10, 2: 21, 3: 30}

    said = operator.init(feed.location, ORDERED, replace=True)
    operator.follow(re.search("To load it again, run `(.*?)`", said)[1])
    operator.init(feed.location, ORDERED, replace=True)
    assert run(operator) == {1: -1, 2: 21, 3: 30}


@pytest.mark.long
def test_rows_that_a_reverted_merge_replaced_stay(operator, spark, tmp_path):
    feed = DeltaRows(spark, tmp_path / "bronze")
    revert_bad_load(operator, feed, delete_when="none")
    operator.init(feed.location, ORDERED, delete_when="none", replace=True)
    assert run(operator) == {1: 10, 2: 21}


@pytest.mark.long
@pytest.mark.integration
def test_reverted_messages_stay_out(operator, tmp_path):
    with running(tmp_path / "broker") as broker:
        feed = KafkaTopic(broker)
        revert_bad_load(operator, feed)
        operator.init(feed.location, ORDERED, replace=True)
        assert run(operator) == {1: 10, 2: 21}

        # In a recreated Kafka topic, the reverted offsets have other messages.
        topics.delete(broker, "orders")
        topics.create(broker, "orders")
        values = [json.dumps(Change(key, 7, 4, "U")._asdict()).encode() for key in range(1, 6)]
        topics.produce(broker, "orders", [topics.Message(0, None, value, ms=1_700_000_060_000) for value in values])
        operator.follow("lakelog backfill orders --lost-rows drop --confirm")
        assert run(operator) == dict.fromkeys(range(1, 6), 7)
