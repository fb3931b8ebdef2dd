"""Read offsets and messages through Spark's Kafka source, and translate its errors.

Reads cover fixed offset ranges and fail if the broker has deleted them. Only Spark contacts the broker, so networking
and security work the same way locally, on a cluster and over Spark Connect.
"""

from __future__ import annotations

import contextlib
import json
import re
import uuid
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Any, cast

from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidConfig, LakelogError, NotFound, NotReady, edit_message
from lakelog.model.spark_functions import F
from lakelog.model.waiting import wait_in_steps
from lakelog.sources.kafka.client_options import explain_failed_start, find_mistake
from lakelog.sources.kafka.secrets import resolve_options
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.storage import filesystem, frames, scratch
from lakelog.storage.errors import get_condition, is_unsupported
from lakelog.storage.local_spark.startup import SHARES_CONSUMERS
from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, DataFrameReader, Row, SparkSession

# An offset range [start, end) for each of several Kafka topics and partitions.
TopicSpans = Mapping[tuple[str, int], tuple[int, int]]
# Spark's value for the earliest available offset.
EARLIEST = -2
ISOLATION = "kafka.isolation.level"
# A consumer asks for more messages than a range has, and then waits for the answer: by default, for half a second.
RANGE_OPTIONS = {"kafka.fetch.max.wait.ms": "10"}
# The first request finds out whether the broker answers. By default, Spark tries three times for a minute each.
TIMEOUTS = ("kafka.default.api.timeout.ms", "kafka.request.timeout.ms")
RUN_TIMEOUT_MS = 20_000
INTERACTIVE_TIMEOUT_MS = 10_000
# Errors about messages that the broker has deleted.
DATA_LOSS = re.compile(
    r"KAFKA_DATA_LOSS|data may have been lost|OffsetOutOfRangeException|is greater than the end offset"
    r"|don't match what are assigned",
    re.IGNORECASE,
)
MISSING_CONNECTOR = re.compile(
    r"Failed to find (the )?data source:? [`\"']?kafka|DATA_SOURCE_NOT_FOUND|find .*kafka.* data source", re.IGNORECASE
)
UNKNOWN_TOPIC = re.compile(
    r"UnknownTopicOrPartition|does not host this topic-partition|topic[^\n]{0,80} (does not|doesn't) exist",
    re.IGNORECASE,
)
ACCESS_DENIED = re.compile(
    r"((?:Sasl|Ssl)AuthenticationException|IllegalSaslStateException|UnsupportedSaslMechanismException"
    r"|(?:Topic|Group|Cluster)AuthorizationException)[: ]*([^\n]{0,200})"
)
UNREACHABLE = re.compile(
    r"(TimeoutException|DisconnectException|NetworkException|Timed out waiting for a node assignment"
    r"|BrokerNotAvailable|NotLeaderOrFollower|LeaderNotAvailable)"
)
# The client gives no reason. `explain_failed_start` looks for it.
CLIENT_FAILED = re.compile(
    r"Failed to (create new KafkaAdminClient|construct kafka (consumer|admin client))", re.IGNORECASE
)
INVALID_OPTION = re.compile(
    r"(ConfigException|No resolvable bootstrap urls|IllegalArgumentException|KafkaException)[: ]*([^\n]{0,200})"
)


@dataclass(frozen=True)
class Connection:
    """A Kafka topic with its servers, resolved client options, and the secrets to redact from error messages."""

    servers: str
    topic: str
    options: Mapping[str, str] = field(default_factory=dict, repr=False)
    secrets: tuple[str, ...] = field(default=(), repr=False)

    @classmethod
    def of(cls, source: KafkaSettings, where: str | None = None) -> Connection:
        """Resolve a source's secrets, or raise `InvalidConfig`. ``where`` names the source in that error."""
        resolved = resolve_options(source.options, where or str(source))
        return cls(source.bootstrap_servers, source.topic, resolved.options, resolved.secrets)

    def __str__(self) -> str:
        return f"kafka://{self.servers}/{self.topic}"

    def settings(self) -> dict[str, str]:
        """Return Spark's read options. Uncommitted transactions are skipped unless an option overrides that."""
        fixed = {"kafka.bootstrap.servers": self.servers, "includeHeaders": "true", "failOnDataLoss": "true"}
        return {ISOLATION: "read_committed", **self.options, **fixed}

    def redact(self, text: str) -> str:
        """Redact the secrets in a text."""
        for secret in sorted(self.secrets, key=len, reverse=True):
            text = text.replace(secret, "***")
        return text


class DataLoss(Conflict):
    """The broker has deleted offsets that were to be read. The caller finds out which, or retries."""


def fetch_end_offsets(spark: SparkSession, connection: Connection, *, is_interactive: bool = False) -> dict[int, int]:
    """Fetch each partition's end offset, including transaction markers. Under ``read_committed``, the stable offset.

    With ``is_interactive``, someone is waiting for the answer, so the broker gets one short attempt.

    Raises:
        NotFound: The topic does not exist.
        Conflict: The broker is unreachable (NETWORK_EXCEPTION).
        NotReady: Spark has no Kafka source.
        InvalidConfig: The connection options are wrong, or the broker denies access.
    """
    ends = _fetch_ends(spark, connection, {"subscribe": connection.topic}, is_interactive=is_interactive)
    return ends[connection.topic]


def fetch_matching_end_offsets(spark: SparkSession, connection: Connection) -> dict[str, dict[int, int]]:
    """Fetch the end offsets of every Kafka topic whose name matches the shell pattern ``connection.topic``."""
    pattern = connection.topic.replace(".", r"\.").replace("*", ".*").replace("?", ".")
    # Kafka's internal topics start with two underscores.
    return _fetch_ends(spark, connection, {"subscribePattern": f"(?!__){pattern}"})


def _fetch_ends(
    spark: SparkSession, connection: Connection, topics: Mapping[str, str], *, is_interactive: bool = False
) -> dict[str, dict[int, int]]:
    settings = connection.settings()
    if settings.keys().isdisjoint(TIMEOUTS):
        settings |= dict.fromkeys(TIMEOUTS, str(INTERACTIVE_TIMEOUT_MS if is_interactive else RUN_TIMEOUT_MS))
    if is_interactive:
        settings |= {"fetchOffset.numRetries": "1", "fetchOffset.retryIntervalMs": "0"}
    with translate_errors(connection):
        stream = spark.readStream.format("kafka").options(**settings, **topics, startingOffsets="latest")
        reported = _report_end_offsets(stream.load().select("partition"))
    if not reported:
        # A query whose pattern matches no Kafka topic reports nothing.
        if "subscribePattern" in topics:
            return {}
        raise Conflict(
            f"{connection}: the broker did not return the end offsets.",
            effect=NOTHING_WRITTEN,
            fix="Retry later.",
            name="NETWORK_EXCEPTION",
        )
    return {
        topic: dict(sorted((int(index), int(end)) for index, end in offsets.items()))
        for topic, offsets in sorted(reported.items())
    }


def _report_end_offsets(stream: DataFrame) -> Any:
    """Run a stream once and return its end offsets.

    Use the scratch space if the platform rejects temporary checkpoints or the ``noop`` format.
    """
    spark = stream.sparkSession
    writer = stream.writeStream.format("noop").trigger(availableNow=True)
    with contextlib.ExitStack() as cleanup:
        try:
            query = writer.start()
        except Exception as error:
            if not (is_unsupported(error) or get_condition(error).startswith("UNSUPPORTED_")):
                raise
            directory = scratch.allocate(spark)
            cleanup.callback(scratch.discard, filesystem.resolve_client_location(spark, directory))
            writer = stream.selectExpr("1 AS seen").writeStream.format("parquet").trigger(availableNow=True)
            query = writer.option("checkpointLocation", f"{directory}/checkpoint").start(f"{directory}/rows")
        wait_in_steps(cast(Any, query).awaitTermination)  # It takes fractions of a second, despite its annotation.
        progress = query.lastProgress
    offsets = None if progress is None else json.loads(progress.json)["sources"][0]["endOffset"]
    # Spark Connect nests them as text.
    return json.loads(offsets) if isinstance(offsets, str) else offsets


def read_messages(spark: SparkSession, connection: Connection, spans: Mapping[int, tuple[int, int]]) -> DataFrame:
    """Return a lazy frame of the messages in an offset range [start, end) of each given partition."""
    return read_topics(spark, connection, {(connection.topic, index): span for index, span in spans.items()})


def read_topics(spark: SparkSession, connection: Connection, spans: TopicSpans) -> DataFrame:
    """Do what `read_messages` does for the partitions of several Kafka topics."""
    with translate_errors(connection):
        return _build_reader(spark, connection, spans).load()


def read_remaining(spark: SparkSession, connection: Connection, spans: TopicSpans) -> DataFrame:
    """Do what `read_topics` does, but leave out the messages that the broker has deleted."""
    with translate_errors(connection):
        return _build_reader(spark, connection, spans).option("failOnDataLoss", "false").load()


def count_messages(spark: SparkSession, connection: Connection, spans: TopicSpans) -> Counter[tuple[str, int]]:
    """Count the messages that each range still has. Runs one Spark job."""
    if not spans:
        return Counter()
    with translate_errors(connection):
        groups = read_remaining(spark, connection, spans).groupBy("topic", "partition").count().collect()
    return Counter({(topic, index): count for topic, index, count in groups})


def _build_reader(spark: SparkSession, connection: Connection, spans: TopicSpans) -> DataFrameReader:
    by_topic: dict[str, dict[int, tuple[int, int]]] = {}
    for (topic, index), span in sorted(spans.items()):
        by_topic.setdefault(topic, {})[index] = span
    starting, ending = (
        json.dumps({topic: {index: span[bound] for index, span in own.items()} for topic, own in by_topic.items()})
        for bound in (0, 1)
    )
    assigned = json.dumps({topic: list(own) for topic, own in by_topic.items()})
    settings = connection.settings()
    if get_conf(spark, SHARES_CONSUMERS) == "true":
        settings.setdefault("kafka.group.id", _name_group(frozenset(settings.items())))
    reader = spark.read.format("kafka").options(**RANGE_OPTIONS)
    return reader.options(**settings, assign=assigned, startingOffsets=starting, endingOffsets=ending)


@lru_cache
def _name_group(settings: frozenset[tuple[str, str]]) -> str:
    """Return a group id in Spark's form. After an error it changes, so that no stale consumer is used again.

    By default each query has its own id, for which Spark opens new consumers and keeps their settings for ever.
    """
    return f"spark-kafka-relation-{uuid.uuid4()}-executor"


def fetch_last_messages(
    spark: SparkSession, connection: Connection, spans: Mapping[int, tuple[int, int]]
) -> dict[int, tuple[int, int]]:
    """Fetch the offset and timestamp (ms) of the last message in each range that still has one. Runs one Spark job."""
    found = fetch_last_of_topics(spark, connection, {(connection.topic, index): span for index, span in spans.items()})
    return {index: message for (_, index), message in found.items()}


def fetch_last_of_topics(
    spark: SparkSession, connection: Connection, spans: TopicSpans
) -> dict[tuple[str, int], tuple[int, int]]:
    """Do what `fetch_last_messages` does for the partitions of several Kafka topics."""
    if not spans:
        return {}
    with translate_errors(connection):
        messages = read_remaining(spark, connection, spans)
        return {(topic, index): (offset, ms) for topic, index, offset, ms in _collect_last(messages, "topic")}


def collect_last_messages(messages: DataFrame) -> dict[int, tuple[int, int]]:
    """Return the offset and timestamp (ms) of each partition's last message in a frame."""
    return {partition: (offset, timestamp) for partition, offset, timestamp in _collect_last(messages)}


def _collect_last(messages: DataFrame, *groups: str) -> list[Row]:
    last = F.max("offset"), F.max_by(F.unix_millis("timestamp"), "offset")
    return messages.groupBy(*groups, "partition").agg(*last).collect()


def find_newer_messages(
    spark: SparkSession, connection: Connection, spans: TopicSpans, ends: Mapping[tuple[str, int], int]
) -> dict[tuple[str, int], int]:
    """Find where ranges have to stop, so that no message is left behind (up to ``ends``) that is older than theirs.

    A key may have moved to another partition, and its older message would win by arriving in a later append.

    Cost: if a Kafka topic has several ranges and leaves messages behind, two Spark jobs that read those ranges once.
    """
    counts = Counter(topic for topic, _ in spans)
    unfinished = [part for part, (_, end) in spans.items() if end < ends[part] and counts[part[0]] > 1]
    topics = {topic for topic, _ in unfinished}
    if not topics:
        return {}
    with translate_errors(connection):
        messages = read_remaining(spark, connection, {part: spans[part] for part in spans if part[0] in topics})
        times = messages.selectExpr("topic", "partition", "offset", "unix_millis(timestamp) AS ms")
        times = frames.checkpoint_lazily(times)
        newest = {(topic, index): ms for topic, index, ms in times.groupBy("topic", "partition").max("ms").collect()}
        # If compaction has emptied a range, the next messages of its partition can have any age.
        horizons = {topic: min(newest.get(part, -1) for part in unfinished if part[0] == topic) for topic in topics}
        horizon = F.create_map(*(F.lit(item) for pair in horizons.items() for item in pair))[F.col("topic")]
        newer = times.filter(F.col("ms") > horizon).groupBy("topic", "partition").min("offset")
        return {(topic, index): offset for topic, index, offset in newer.collect()}


def fetch_first_offsets(
    spark: SparkSession, connection: Connection, partitions: Sequence[int], until: Mapping[int, int]
) -> dict[int, int]:
    """Fetch the offset of each partition's first message, or its end offset if it is empty. Runs one Spark job."""
    firsts = [
        read_messages(spark, connection, {index: (EARLIEST, until[index])}).select("partition", "offset").limit(1)
        for index in partitions
        if until[index] > 0
    ]
    offsets: dict[int, int] = {}
    if firsts:
        with translate_errors(connection):
            rows = frames.union_all(firsts).collect()
        offsets = {row["partition"]: int(row["offset"]) for row in rows}
    return {index: offsets.get(index, until[index]) for index in partitions}


def is_lost(spark: SparkSession, connection: Connection, partition: int, span: tuple[int, int]) -> bool:
    """Return whether a range starts below the broker's log start. A gap left by compaction is not a loss."""
    try:
        with translate_errors(connection):
            read_messages(spark, connection, {partition: span}).select("offset").limit(1).collect()
    except DataLoss:
        return True
    return False


@contextlib.contextmanager
def translate_errors(connection: Connection) -> Iterator[None]:
    """Translate the errors of Spark's Kafka source, and redact the connection's secrets.

    Raises:
        DataLoss: The broker has deleted offsets that were to be read.
    """
    try:
        yield
    except LakelogError as error:
        _name_group.cache_clear()
        if any(secret in str(error) for secret in connection.secrets):
            edit_message(error, connection.redact)
            raise error from None
        raise
    except Exception as error:
        _name_group.cache_clear()
        translation = translate_message(str(error), connection)
        has_secret = any(secret in text for secret in connection.secrets for text in (str(error), str(error.__cause__)))
        if translation is None and not has_secret:
            raise
        if translation is None:
            first_line = connection.redact(str(error).strip().splitlines()[0][:300])
            translation = InvalidConfig(
                f"{connection}: the source cannot be read: {first_line}.",
                effect=NOTHING_WRITTEN,
                fix="Correct the source's options.",
            )
        raise translation from (None if connection.secrets else error)


def translate_message(text: str, connection: Connection) -> LakelogError | None:
    """Translate a Spark or Java error message. Return None if it is not about Kafka."""
    text = connection.redact(text)
    if DATA_LOSS.search(text):
        return DataLoss(
            f"{connection}: messages were deleted while they were being read.", effect=NOTHING_WRITTEN, fix="Retry."
        )
    if MISSING_CONNECTOR.search(text):
        return NotReady(
            f"{connection}: Spark has no Kafka source.",
            effect=NOTHING_WRITTEN,
            fix="Add org.apache.spark:spark-sql-kafka-0-10_2.13 for your Spark version to spark.jars.packages, or use"
            " local_session(kafka=True). In `lakelog shell`, list the source in lakelog.toml and start the shell"
            " again.",
        )
    if UNKNOWN_TOPIC.search(text):
        return NotFound(
            f"{connection}: there is no such topic, or a partition is missing.",
            effect=NOTHING_WRITTEN,
            fix="Correct the topic name or bootstrap_servers.",
            name="UNKNOWN_TOPIC_OR_PARTITION",
        )
    mistake = find_mistake(connection.servers, connection.options)
    if match := ACCESS_DENIED.search(text):
        return InvalidConfig(
            f"{connection}: the broker denies access: {match[2] or match[1]}.",
            effect=NOTHING_WRITTEN,
            fix=f"{mistake} {mistake.fix}" if mistake else "Correct the source's options.",
        )
    if UNREACHABLE.search(text):
        # A broker does not answer a client that speaks another protocol.
        suspicion = f" {mistake} {mistake.fix}" if mistake else ""
        return Conflict(
            f"{connection}: the broker is unreachable.",
            effect=NOTHING_WRITTEN,
            fix=f"Check bootstrap_servers and kafka.security.protocol, or retry later.{suspicion}",
            name="NETWORK_EXCEPTION",
        )
    if CLIENT_FAILED.search(text):
        mistake = explain_failed_start(connection.servers, connection.options)
        return InvalidConfig(
            f"{connection}: the Kafka client could not start: {mistake}",
            effect=NOTHING_WRITTEN,
            fix=mistake.fix,
            setting=mistake.setting,
        )
    if match := INVALID_OPTION.search(text):
        return InvalidConfig(
            f"{connection}: {match[2] or match[1]}.",
            effect=NOTHING_WRITTEN,
            fix="Correct bootstrap_servers or the source's options.",
        )
    return None
