"""The first run records the start offsets, even of an empty topic, so later data loss is detected."""

from __future__ import annotations

import dataclasses

import pytest

from lakelog import InvalidRecords, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.maintenance import configure
from lakelog.metadata.tail import read_log_end
from lakelog.sources.append import append_from
from lakelog.sources.kafka.source import KafkaSource
from tests.sources.kafka.broker import Broker
from tests.sources.kafka.logs import log, messages, take
from tests.sources.kafka.topics import create, produce, truncate

pytestmark = [pytest.mark.integration, pytest.mark.long]


def test_data_loss_after_empty_first_run(lake: Lake, broker: Broker) -> None:
    create(broker, "empty", 2)
    topic, source = lake.create_topic("empty"), KafkaSource("empty", broker.address)
    first = take(topic, source)
    assert (first.batches, first.ends) == ([], {0: 0, 1: 0})
    produce(broker, "empty", messages("abcd") + messages("xy", 1))
    truncate(broker, "empty", {0: 3, 1: 2})
    for _ in range(2):
        with pytest.raises(
            Refused, match=r"offsets \[0, 3\) of partition 0, offsets \[0, 2\) of partition 1 of kafka://.*were deleted"
        ) as rejected:
            take(topic, source)
        assert (rejected.value.name, log(topic)) == ("SOURCE_TRUNCATED", {})
    accepted = take(topic, dataclasses.replace(source, starting_offsets={0: 3, 1: 2}))
    assert (accepted.records, accepted.ends) == (1, {0: 4, 1: 2})
    assert topic.verify().ok


def test_data_loss_after_failed_first_run(lake: Lake, broker: Broker) -> None:
    """Every source gets its start offsets, whichever source made the run fail."""
    for name in ("wrong", "behind"):
        create(broker, name)
        produce(broker, name, messages("ab"))
    topic = lake.create_topic("wrong", key="STRING", value="n INT")
    sources = [KafkaSource(name, broker.address, decode={"value": "json"}) for name in ("wrong", "behind")]
    with pytest.raises(InvalidRecords):
        append_from(get_context(topic), sources)
    for source in sources:
        truncate(broker, source.topic, {0: 1})
        with pytest.raises(Refused, match=r"offsets \[0, 1\) of partition 0 of kafka://.*were deleted") as rejected:
            take(topic, source)
        assert rejected.value.name == "SOURCE_TRUNCATED"


def test_restore_keeps_start_offsets(lake: Lake, broker: Broker) -> None:
    """The restore goes back to before the first run, in a log that already had records then."""
    create(broker, "kept")
    topic, source = lake.create_topic("kept"), KafkaSource("kept", broker.address)
    topic.snapshot("nothing")
    topic.append([{"key": b"k", "value": b"v"}])
    take(topic, source)
    topic.resume(accept=topic.restore("nothing").accept)
    produce(broker, "kept", messages("ab"))
    truncate(broker, "kept", {0: 1})
    with pytest.raises(Refused, match=r"offsets \[0, 1\) of partition 0 of kafka://.*were deleted"):
        take(topic, source)


@pytest.mark.parametrize("mirror", [False, True])
def test_first_run_completes_pending_operation(
    lake: Lake, broker: Broker, monkeypatch: pytest.MonkeyPatch, mirror: bool
) -> None:
    """Otherwise every scheduled run would fail on the pending operation."""
    name = f"open_{mirror}".lower()
    create(broker, name)
    produce(broker, name, messages("a"))
    topic = lake.create_topic(name, value="STRING")
    with monkeypatch.context() as cut_off:
        cut_off.setattr(configure, "complete_type_change", lambda *args, **kwargs: None)
        topic.configure(value="STRING")
    assert read_log_end(get_context(topic).log).intent is not None
    assert take(topic, KafkaSource(name, broker.address, mirror=mirror)).records == 1
    assert read_log_end(get_context(topic).log).intent is None
