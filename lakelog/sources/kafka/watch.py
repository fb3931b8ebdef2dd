"""Ask a Kafka broker for its end offsets and last messages without Spark, which takes a query for each.

Continuous runs use this to skip idle cycles and to shorten the others, and ``status`` to show the backlog. It needs
confluent-kafka, and options that mean the same to that client as to Kafka's Java client. The messages that are loaded
are always read by Spark.
"""

from __future__ import annotations

import functools
import importlib.util
import re
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from lakelog.log import ledger
from lakelog.metadata.tail import read_log_end
from lakelog.sources.kafka import offsets, secrets
from lakelog.sources.kafka.settings import KafkaSettings

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext

TIMEOUT_SECONDS = 5.0
# A broker that has never answered may be reachable only from Spark's cluster, so it is left alone for this long.
PAUSE_SECONDS = 600.0
# The options that both clients share, and the prefixes of those that decide how to connect.
SHARED_OPTIONS = ("security.protocol", "sasl.mechanism", "client.id", "isolation.level")
CONNECTION_PREFIXES = ("security.", "sasl.", "ssl.")
# The consumer joins no group and commits nothing, but the client requires a group id.
CONSUMER_SETTINGS = {
    "group.id": "lakelog",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
    "auto.offset.reset": "earliest",
    "fetch.wait.max.ms": 10,
    "queued.max.messages.kbytes": 1024,
    "fetch.queue.backoff.ms": 10,
    "log_level": 0,
}
# An offset range [first, end) by partition.
Spans = Mapping[int, tuple[int, int]]
PASSWORD_LOGIN = re.compile(
    r'\S+\.(?:Plain|Scram)LoginModule\s+required\s+username="([^"\\]*)"\s+password="([^"\\]*)"\s*;\s*'
)


def translate_options(options: Mapping[str, str]) -> dict[str, str] | None:
    """Translate a source's options for confluent-kafka. Return None if one has no equivalent, such as a trust store."""
    translated = {}
    for option, value in options.items():
        name = option.removeprefix("kafka.")
        if name in SHARED_OPTIONS:
            translated[name] = value
        elif name == "sasl.jaas.config" and (login := PASSWORD_LOGIN.fullmatch(value)):
            translated |= {"sasl.username": login[1], "sasl.password": login[2]}
        elif name.startswith(CONNECTION_PREFIXES):
            return None
    return translated


class _Client:
    """A connection to a Kafka cluster that stays open.

    Attributes:
        is_down: Whether the cluster answered earlier, but could not be reached the last time.
    """

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._settings = {name: value for name, value in settings.items() if name != "isolation.level"}
        self._reads_committed = settings.get("isolation.level", "read_committed") == "read_committed"
        self._admin: Any = None
        self._has_answered = False
        self._may_consume = True
        self._paused_until = 0.0
        self.is_down = False

    def fetch_offsets(self, topic: str, *, earliest: bool = False) -> dict[int, int] | None:
        """Return each partition's end offset, or its ``earliest`` one. After any error, return None."""
        from confluent_kafka import KafkaError, KafkaException

        if time.monotonic() < self._paused_until:
            return None
        try:
            ends = self._ask(topic, earliest=earliest)
        except KafkaException as error:
            is_unreachable = error.args[0].code() in (KafkaError._TRANSPORT, KafkaError._TIMED_OUT)
            self.is_down = self._has_answered and is_unreachable
            if not self._has_answered:
                self._admin = None
                self._paused_until = time.monotonic() + PAUSE_SECONDS
            return None
        self._has_answered = True
        self.is_down = False
        return ends

    def _ask(self, topic: str, *, earliest: bool) -> dict[int, int] | None:
        from confluent_kafka import IsolationLevel, TopicPartition
        from confluent_kafka.admin import AdminClient, OffsetSpec

        if self._admin is None:
            self._admin = AdminClient({**self._settings, "allow.auto.create.topics": False, "log_level": 0})
        # Polling discards the client's queued errors.
        self._admin.poll(0)
        partitions = self._admin.list_topics(topic, timeout=TIMEOUT_SECONDS).topics[topic].partitions
        if not partitions:
            return None
        wanted = OffsetSpec.earliest() if earliest else OffsetSpec.latest()
        answers = self._admin.list_offsets(
            {TopicPartition(topic, index): wanted for index in partitions},
            isolation_level=IsolationLevel.READ_COMMITTED if self._reads_committed else IsolationLevel.READ_UNCOMMITTED,
            request_timeout=TIMEOUT_SECONDS,
        )
        return {partition.partition: answer.result().offset for partition, answer in answers.items()}

    def fetch_last_messages(self, topic: str, spans: Spans) -> offsets.LastMessages | None:
        """Return the last message of each range that still has one, or None after any error."""
        from confluent_kafka import Consumer, KafkaException, TopicPartition

        if not self._has_answered or self.is_down or not self._may_consume:
            return None
        isolation = "read_committed" if self._reads_committed else "read_uncommitted"
        consumer = Consumer({**self._settings, **CONSUMER_SETTINGS, "isolation.level": isolation})
        try:
            consumer.assign([TopicPartition(topic, index, first) for index, (first, _) in spans.items()])
            return _poll_last_messages(consumer, spans)
        except (KafkaException, TimeoutError):
            # It may lack a permission or a compression codec, and would then only delay each cycle.
            self._may_consume = False
            return None
        finally:
            consumer.close()


def _poll_last_messages(consumer: Any, spans: Spans) -> offsets.LastMessages:
    from confluent_kafka import KafkaError, KafkaException

    unfinished = {index: end for index, (_, end) in spans.items()}
    last = {}
    while unfinished:
        message = consumer.poll(TIMEOUT_SECONDS)
        if message is None:
            raise TimeoutError
        index = message.partition()
        error = message.error()
        if error is not None and error.code() != KafkaError._PARTITION_EOF:
            raise KafkaException(error)
        end = unfinished.get(index, 0)
        if error is None and message.offset() < end:
            last[index] = message.offset(), message.timestamp()[1]
        if error is not None or message.offset() >= end - 1:
            unfinished.pop(index, None)
    return last


@functools.lru_cache(maxsize=32)
def _connect(settings: tuple[tuple[str, str], ...]) -> _Client:
    return _Client(dict(settings))


def find_client(source: KafkaSettings) -> _Client | None:
    """Return the open connection to a source's cluster, or None if only Spark can reach it."""
    settings = translate_options(secrets.resolve_options(source.options, str(source)).options)
    if settings is None or importlib.util.find_spec("confluent_kafka") is None:
        return None
    return _connect((("bootstrap.servers", source.bootstrap_servers), *sorted(settings.items())))


def read_position(topic: TopicContext, source: KafkaSettings) -> dict[int, int]:
    """Return the next offset to load by partition. It is empty before the first load."""
    if not source.mirror:
        return offsets.find_consumed_offsets(ledger.read_entries(topic.log, source.identity))
    end = read_log_end(topic.log)
    return end.ends() if any(tail.state.mirror is not None for tail in end.tails.values()) else {}


def count_unread(position: Mapping[int, int], ends: Mapping[int, int]) -> int:
    """Count the offsets after a position, as Kafka counts a consumer's lag: transaction markers are included."""
    return sum(max(0, end - position.get(index, 0)) for index, end in ends.items())
