"""A Kafka source: parse its settings, and pass them to `lakelog.sources.kafka.loading`, which reads it."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig
from lakelog.ingest.messages.credentials import require_references
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.model.results import Taken
from lakelog.model.toml_tables import flatten_table
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.protocol import ProgressCallback, ignore_progress

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.topic import Topic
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

    def check(self, topic: Topic) -> None:
        """Check the broker and the read position. The first call records the start offsets."""
        from lakelog.sources.kafka import loading as kafka

        kafka.find_position(topic, self)

    def append(self, topic: Topic, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new messages."""
        from lakelog.sources.kafka import loading as kafka

        return kafka.ingest(topic, self, on_progress=on_progress)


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
