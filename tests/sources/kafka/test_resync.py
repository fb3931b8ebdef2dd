"""Which missing keys a Kafka source deletes. `test_guide.py` finds such keys with a real broker."""

from types import SimpleNamespace

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.model.config import TopicConfig
from lakelog.model.hazards import Affected
from lakelog.sources.kafka import resync as kafka_resync
from lakelog.sources.kafka.compaction import UNKNOWN_CLEANUP, Cleanup
from lakelog.sources.kafka.reader import Connection
from lakelog.sources.kafka.source import KafkaSource


@pytest.mark.long
def test_keys_that_may_be_missing_for_another_reason_are_not_deleted(lake, monkeypatch):
    source = KafkaSource("orders", "127.0.0.1:9092", missing_keys="delete")
    topic = lake.create_topic("orders", key="id STRING", value="total INT")
    native = Lake(lake.root, clock=lake.clock).topic("orders")
    token = SourceToken.of(source.identity, [LedgerEntry("0:0", 0, "", more={"label": "first"})])
    topic.append([{"key": {"id": "loaded"}, "value": {"total": 1}}], token=token)
    native.append([{"key": {"id": "backfilled"}, "value": {"total": 2}}])

    def resync(offset, cleanup):
        missing = lake.spark.sql(f"SELECT 0 AS `partition`, {offset}L AS `offset`, named_struct('id', 'a') AS key")
        monkeypatch.setattr(kafka_resync, "_find_missing_rows", lambda *arguments: (missing, None))
        return kafka_resync.resync(
            get_context(topic), source, Connection(source.bootstrap_servers, "orders"), None, cleanup
        )

    for offset, cleanup in ((0, UNKNOWN_CLEANUP), (1, Cleanup("compact", 100))):
        with pytest.raises(InvalidRequest, match="no longer has 1 key that the topic has.* For example: id=a"):
            resync(offset, cleanup)
    assert native.ends() == {0: 2}


@pytest.fixture
def report_missing_key(monkeypatch):
    """Return a function that resyncs a topic for which Spark has found one missing key, loaded from this source."""
    missing = SimpleNamespace(count=lambda: 1, select=lambda name: None)
    monkeypatch.setattr(kafka_resync, "_find_missing_rows", lambda *arguments: (missing, None))
    monkeypatch.setattr(kafka_resync, "find_affected", lambda keys: Affected(1, ["id=a"]))
    monkeypatch.setattr(kafka_resync, "_are_loaded_from", lambda *arguments: True)
    source = KafkaSource("orders", "127.0.0.1:9092")

    def report(cleanup, accepted=()):
        topic = SimpleNamespace(name="orders", config=TopicConfig({}), accepted=accepted)
        return kafka_resync.resync(
            get_context(topic), source, Connection(source.bootstrap_servers, "orders"), None, cleanup
        )

    return report


def test_keys_that_retention_may_have_removed_are_a_notice(report_missing_key):
    result = report_missing_key(Cleanup("compact,delete", 100))
    (warning,) = result.warnings
    assert "no longer has 1 key" in warning and result.deletes is None


def test_missing_keys_stop_until_accepted_if_the_cleanup_is_unknown(report_missing_key):
    with pytest.raises(InvalidRequest, match="no longer has 1 key") as stopped:
        report_missing_key(UNKNOWN_CLEANUP)
    result = report_missing_key(UNKNOWN_CLEANUP, stopped.value.details["accept"])
    assert result.warnings and result.deletes is None


def test_lost_tombstones_stop_the_source(report_missing_key):
    with pytest.raises(InvalidRequest, match="no longer has 1 key.*resync") as stopped:
        report_missing_key(Cleanup("compact", 100))
    assert report_missing_key(Cleanup("compact", 100), stopped.value.details["accept"]).deletes is None
