"""Which missing keys a Kafka source deletes. `test_guide.py` finds such keys with a real broker."""

from types import SimpleNamespace

import pytest

from lakelog import InvalidRequest, Lake, Refused
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.model.config import TopicConfig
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
        missing = lake.spark.sql(f"SELECT 0 AS `partition`, {offset}L AS `offset`")
        monkeypatch.setattr(kafka_resync, "_find_missing_rows", lambda *arguments: (missing, None))
        return kafka_resync.resync(topic, source, Connection(source.bootstrap_servers, "orders"), None, cleanup)

    for offset, cleanup in ((0, UNKNOWN_CLEANUP), (1, Cleanup("compact", 100))):
        (warning,) = resync(offset, cleanup).warnings
        assert "no longer has 1 key that the topic has" in warning
    assert native.ends() == {0: 2}


@pytest.fixture
def report_missing_key(monkeypatch):
    """Return a function that resyncs a topic for which Spark has found one missing key, loaded from this source."""
    monkeypatch.setattr(kafka_resync, "_find_missing_rows", lambda *arguments: (SimpleNamespace(count=lambda: 1), None))
    monkeypatch.setattr(kafka_resync, "_are_loaded_from", lambda *arguments: True)
    source = KafkaSource("orders", "127.0.0.1:9092")

    def report(policy, cleanup):
        topic = SimpleNamespace(name="orders", config=TopicConfig({"input.hazards": policy}))
        return kafka_resync.resync(topic, source, Connection(source.bootstrap_servers, "orders"), None, cleanup)

    return report


@pytest.mark.parametrize("cleanup", [UNKNOWN_CLEANUP, Cleanup("compact,delete", 100)])
def test_fail_except_missing_only_warns_of_keys_that_retention_may_have_removed(report_missing_key, cleanup):
    result = report_missing_key("fail_except_missing", cleanup)
    (warning,) = result.warnings
    assert "no longer has 1 key" in warning and result.deletes is None
    with pytest.raises(InvalidRequest, match="no longer has 1 key"):
        report_missing_key("fail", cleanup)


def test_fail_except_missing_stops_at_lost_tombstones(report_missing_key):
    with pytest.raises(Refused) as caught:
        report_missing_key("fail_except_missing", Cleanup("compact", 100))
    assert caught.value.name == "SOURCE_TRUNCATED"
