"""Kafka sources with a concurrent writer: no skipped messages and no false errors."""

from __future__ import annotations

import pytest

from lakelog import Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.log import ledger
from lakelog.sources.append import append_from
from lakelog.sources.kafka import loading as kafka_ingest
from lakelog.sources.kafka import reader as kafka
from lakelog.sources.kafka.source import KafkaSource
from tests.interleaving import run_before_first_call
from tests.sources.kafka.broker import Broker
from tests.sources.kafka.logs import ends, log, messages, take
from tests.sources.kafka.topics import create, produce

pytestmark = pytest.mark.long


@pytest.mark.integration
def test_concurrent_append_prevents_mirror_start(lake: Lake, broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    create(broker, "begun", 1)
    produce(broker, "begun", messages("abc"))
    topic = lake.create_topic("begun")
    run_before_first_call(
        monkeypatch,
        kafka,
        "fetch_first_offsets",
        lambda: lake.topic("begun").append([{"key": {"hex": "ff"}, "value": {"hex": "00"}}]),
    )

    with pytest.raises(Refused) as rejected:
        take(topic, KafkaSource("begun", broker.address, mirror=True))

    assert (rejected.value.name, ends(topic)) == ("LOG_MIRRORED", {0: 1})


@pytest.mark.integration
@pytest.mark.parametrize("mirror", [False, True])
def test_concurrent_consumer_is_not_mistaken_for_recreated_topic(
    lake: Lake, broker: Broker, monkeypatch: pytest.MonkeyPatch, mirror: bool
) -> None:
    name = f"shared_{mirror}".lower()
    create(broker, name, 1)
    truth = produce(broker, name, messages("abc"))
    source, topic = KafkaSource(name, broker.address, mirror=mirror), lake.create_topic(name)
    take(topic, source)

    def other() -> None:
        truth.update(produce(broker, name, messages("de")))
        append_from(get_context(lake.topic(name)), [source])

    run_before_first_call(
        monkeypatch, *((kafka_ingest, "_prepare_mirror") if mirror else (ledger, "read_entries")), other
    )
    assert take(topic, source).batches == []
    assert len(log(topic)) == len(truth) == 5
