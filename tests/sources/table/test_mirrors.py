"""Interrupted mirrors, with a DataFrame in place of the broker."""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.binding.access import get_context
from lakelog.log import append
from lakelog.sources.kafka import reader as kafka
from lakelog.sources.kafka.loading import ingest
from lakelog.sources.kafka.source import KafkaSource
from tests.interleaving import run_before_first_call
from tests.quality.folders import rows, write

if TYPE_CHECKING:
    from lakelog import Lake, Topic

NOON = datetime.datetime(2023, 11, 14, 12)
# Key, value, partition, offset.
MESSAGES = [(b"good", b"1", 0, 0), (b"bad", b"-1", 0, 1), (b"worse", b"-2", 0, 2), (b"other", b"2", 1, 0)]


class Killed(BaseException):
    """Simulates a killed process."""


def mirror(lake: Lake, folder: Path, patch: pytest.MonkeyPatch, ends: dict[int, int]) -> tuple[Topic, KafkaSource]:
    """Create a topic that quarantines bad records, and a fake source with the given end offsets."""
    config = {
        "quality.suites": write(folder, "m", append=[rows("positive", "value > 0")]),
        "quality.on.failure": "quarantine",
    }

    def records(_: Any, __: Any, span: dict[int, tuple[int, int]]) -> Any:
        read = [
            message
            for message in MESSAGES
            if message[2] in span and span[message[2]][0] <= message[3] < span[message[2]][1]
        ]
        input_rows = [(key, value, "m", index, offset, NOON) for key, value, index, offset in read]
        return lake.spark.createDataFrame(
            input_rows, "key BINARY, value BINARY, topic STRING, partition INT, offset BIGINT, timestamp TIMESTAMP"
        )

    patch.setattr(kafka, "fetch_end_offsets", lambda *_: dict(ends))
    patch.setattr(kafka, "fetch_first_offsets", lambda _, __, wanted, ___: dict.fromkeys(wanted, 0))
    patch.setattr(kafka, "read_messages", records)
    patch.setattr(kafka, "fetch_last_messages", lambda *arguments: kafka.collect_last_messages(records(*arguments)))
    topic = lake.create_topic("m", key="STRING", value="INT", partitions=len(ends), settings=config)
    return topic, KafkaSource("m", "nowhere:9", mirror=True, decode={"value": "json"})


def cut_off(topic: Topic, source: KafkaSource, patch: pytest.MonkeyPatch) -> None:
    """Interrupt an append between its commits to the quarantine and to the log."""

    def gone(*_: Any) -> Any:
        raise Killed

    with patch.context() as patched, pytest.raises(Killed):
        patched.setattr(append, "_commit_batch", gone)
        ingest(get_context(topic), source)


def aside(topic: Topic) -> list[str]:
    return sorted(row["key"] for row in topic.quarantined().collect())


@pytest.mark.long
def test_interrupted_mirror_quarantines_records_once(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ends = {0: 2, 1: 0}
    topic, source = mirror(lake, tmp_path, monkeypatch, ends)
    cut_off(topic, source, monkeypatch)
    ends[1] = 1
    ingested = ingest(get_context(topic), source)
    assert (ingested.records, ingested.quarantined, topic.ends(), aside(topic)) == (2, 1, {0: 2, 1: 1}, ["bad"])
    assert topic.verify().problems == []


@pytest.mark.soak
def test_concurrent_shorter_read_keeps_quarantined_records(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other process saw earlier end offsets and is interrupted."""
    ends = {0: 3}
    topic, source = mirror(lake, tmp_path, monkeypatch, ends)

    def other() -> None:
        ends[0] = 2
        cut_off(lake.topic("m"), source, monkeypatch)
        ends[0] = 3

    run_before_first_call(monkeypatch, append, "_commit_batch", other)
    ingested = ingest(get_context(topic), source)
    assert (ingested.records, ingested.quarantined, topic.ends(), aside(topic)) == (1, 2, {0: 3}, ["bad", "worse"])
    assert topic.verify().problems == []
