"""A Kafka source: parse its settings, and pass them to `lakelog.sources.kafka.loading`, which reads it."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidConfig
from lakelog.ingest.messages.credentials import require_references
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.results import Taken
from lakelog.model.toml_tables import flatten_table
from lakelog.model.topic_log import TopicLog
from lakelog.sources.kafka.offsets import LastMessages
from lakelog.sources.kafka.settings import KafkaSettings, PinnedEnds
from lakelog.sources.kafka.watch import Spans, count_unread, find_client, read_position
from lakelog.sources.protocol import Backlog, ProgressCallback, Removed, build_result, ignore_progress
from lakelog.sources.remainder import Remainder

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.replay import Replay
    from lakelog.sources.sample import Sampler

URI = re.compile(r"kafka://([^/?#]+)/([A-Za-z0-9._-]+)")
# Client options that lakelog and Spark set themselves.
RESERVED_OPTIONS = ("kafka.bootstrap.servers", "kafka.auto.offset.reset", "kafka.enable.auto.commit")


@dataclass(frozen=True)
class KafkaSource(KafkaSettings):
    """A Kafka topic whose messages are appended exactly once."""

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> KafkaSource:
        """Build a source from its table in lakelog.toml."""
        return _parse_settings(settings, where, folder)

    @classmethod
    def parse_location(cls, text: str, folder: Any) -> KafkaSource | None:
        """Return the source of a ``kafka://`` URI."""
        return parse_uri(text) if text.startswith("kafka:") else None

    def create_sampler(self, topic: str, start_spark: Callable[[], SparkSession]) -> Sampler[Any]:
        """Return the sampler of its messages."""
        from lakelog.sources.kafka.sampling import KafkaSampler

        return KafkaSampler(self, topic, start_spark)

    def find_remainder(self, topic: TopicContext) -> Remainder:
        """Offer the messages that Kafka's retention and compaction have left."""
        from lakelog.sources.kafka.remainder import find_kafka_remainder

        return find_kafka_remainder(topic, self)

    def select_expired(self, log: TopicLog, entries: Sequence[LedgerRow]) -> list[LedgerRow] | None:
        """Select the loads with offsets that Kafka no longer has."""
        from lakelog.sources.kafka.remainder import select_expired_ranges

        return select_expired_ranges(self, entries)

    def judge_removed(self, log: TopicLog, entries: Sequence[LedgerRow]) -> Removed:
        """Hold the offsets, because a message cannot be corrected."""
        return Removed.WAITING

    def list_waiting(self, log: TopicLog) -> dict[str, int] | None:
        """Return the end offsets, if this process can ask the broker. Spark would wait minutes for one that is down."""
        from lakelog.latest.erasure.erased_inputs import list_offsets

        ends = self.watch().fetch_end_offsets()
        return None if ends is None else list_offsets(self.identity, ends)

    def watch(self, *, is_continuous: bool = False) -> KafkaSource:
        """Return a source that asks the broker for its end offsets from this process."""
        return WatchedKafkaSource.of(self)

    def pin(self, start_spark: Callable[[], SparkSession]) -> KafkaSource:
        """Limit the source to the messages that Kafka has now."""
        from lakelog.sources.kafka import compaction, reader

        fetched_ms = compaction.read_clock()
        ends = self.fetch_end_offsets() or reader.fetch_end_offsets(
            start_spark(), reader.Connection.of(self, str(self))
        )
        return dataclasses.replace(self, pinned=PinnedEnds(ends, fetched_ms))

    def open_replay(self, topic: TopicContext) -> Replay | None:
        """Return the unread messages. An adopted topic cannot be a mirror, which `append` reports."""
        from lakelog.sources.kafka.replay import KafkaReplay

        return None if self.mirror else KafkaReplay(topic, self)

    def check(self, topic: TopicContext) -> None:
        """Check the broker and the read position. The first call records the start offsets."""
        from lakelog.sources.kafka import loading as kafka

        kafka.find_position(topic, self)

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new messages."""
        from lakelog.sources.kafka import loading as kafka

        return kafka.ingest(topic, self, on_progress=on_progress)


@dataclass(frozen=True)
class WatchedKafkaSource(KafkaSource):
    """A Kafka source that also contacts the broker from this process."""

    @classmethod
    def of(cls, source: KafkaSource) -> WatchedKafkaSource:
        """Copy a source."""
        return cls(**{field.name: getattr(source, field.name) for field in dataclasses.fields(source)})

    def fetch_end_offsets(self) -> dict[int, int] | None:
        """Return each partition's end offset, or None if only Spark can tell."""
        client = find_client(self)
        return None if client is None else client.fetch_offsets(self.topic)

    def fetch_last_messages(self, spans: Spans) -> LastMessages | None:
        """Do what `kafka_reader.fetch_last_messages` does, or return None if only Spark can tell."""
        client = find_client(self)
        return None if client is None or not spans else client.fetch_last_messages(self.topic, spans)

    def is_down(self) -> bool:
        """Return whether the broker answered earlier, but not the last time that it was asked."""
        client = find_client(self)
        return client is not None and client.is_down

    def measure_backlog(self, topic: TopicContext) -> Backlog | None:
        """Count the unread offsets, if the topic has a position and the broker answers."""
        position = {} if self.is_down() else read_position(topic, self)
        ends = self.fetch_end_offsets() if position else None
        if ends is None:
            return None
        return Backlog(count_unread(position, ends), None, build_result(topic.name, self, [], kind="range"))

    def count_arrived_since(self, report: Mapping[str, Any]) -> int:
        """Count the offsets after an append's end, unless the append found nothing to read."""
        ends = self.fetch_end_offsets() if report["files"] else None
        return count_unread({int(index): offset for index, offset in report.get("ends", {}).items()}, ends or {})

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Return the end offsets as text."""
        ends = self.fetch_end_offsets()
        if ends is None or (self.pinned is not None and self.pinned.ends != ends):
            return None
        return json.dumps(sorted(ends.items()))

    def pin(self, start_spark: Callable[[], SparkSession]) -> KafkaSource:
        """Limit the source to the messages that Kafka has now."""
        self._require_broker()
        return super().pin(start_spark)

    def check(self, topic: TopicContext) -> None:
        """Check the broker and the read position."""
        self._require_broker()
        super().check(topic)

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new messages."""
        self._require_broker()
        return super().append(topic, on_progress)

    def _require_broker(self) -> None:
        """Fail at once if the broker is down, because Spark would keep trying for minutes while other topics wait."""
        if self.is_down():
            raise Conflict(
                f"{self}: the broker is unreachable.",
                effect=NOTHING_WRITTEN,
                fix="Check bootstrap_servers, or retry later.",
                name="NETWORK_EXCEPTION",
            )


def parse_uri(text: str) -> KafkaSource:
    """Parse ``kafka://HOST:PORT,HOST:PORT/TOPIC``."""
    match = URI.fullmatch(text)
    if match is None:
        raise InvalidConfig(
            f"{text} is not a valid Kafka URI. Use kafka://HOST:PORT/TOPIC, with commas between servers."
        )
    return KafkaSource(match[2], match[1])


def _parse_settings(settings: Mapping[str, Any], where: str, folder: Any) -> KafkaSource:
    if "bootstrap_servers" not in settings:
        raise InvalidConfig(
            f'{where} needs bootstrap_servers: {{kafka = "{settings["kafka"]}", bootstrap_servers = "broker:9092"}}.',
            setting=where,
        )
    if not re.fullmatch(r"[A-Za-z0-9._-]+", settings["kafka"]):
        raise InvalidConfig(
            f"{where}.kafka: {settings['kafka']!r} is not a valid Kafka topic name. Use letters, digits, ., _ and -.",
            setting=f"{where}.kafka",
        )
    if settings.get("max_offsets", 1) < 1:
        raise InvalidConfig(
            f"{where}.max_offsets must be at least 1, got {settings['max_offsets']}.", setting=f"{where}.max_offsets"
        )
    if settings.get("missing_keys", "report") not in ("report", "delete", "keep"):
        raise InvalidConfig(
            f"{where}.missing_keys must be report, delete or keep, got {settings['missing_keys']!r}.",
            setting=f"{where}.missing_keys",
        )
    options = dict(flatten_table(settings.get("options", {})))
    for name, value in options.items():
        if not isinstance(value, str) or not value:
            raise InvalidConfig(f"{where}.options.{name} must be text.", setting=f"{where}.options.{name}")
        if not name.startswith("kafka.") or name in RESERVED_OPTIONS:
            raise InvalidConfig(
                f"{where}.options: {name} cannot be set. Use Kafka client options, such as kafka.security.protocol.",
                setting=f"{where}.options.{name}",
            )
    require_references(options, f"{where}.options")
    decode = normalize_decode(settings.get("decode", {}), f"{where}.decode", folder)
    fields = {**settings, "topic": settings["kafka"], "options": options, "decode": decode}
    fields["starting_offsets"] = _parse_offsets(settings.get("starting_offsets", {}), f"{where}.starting_offsets")
    del fields["kafka"]
    return KafkaSource(**fields)


def _parse_offsets(settings: Mapping[str, Any], where: str) -> dict[int, int]:
    offsets = {}
    for index, offset in settings.items():
        if not str(index).isdecimal() or type(offset) is not int or offset < 0:
            raise InvalidConfig(
                f"{where} must be a table of partitions and offsets, such as {{0 = 120, 1 = 95}}, got"
                f" {index} = {offset!r}.",
                setting=where,
            )
        offsets[int(index)] = offset
    return dict(sorted(offsets.items()))
