"""Find what a Kafka topic can still deliver, before a replacement or a restore relies on reading it again."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.messages.decoding import Decoding
from lakelog.log.source_positions import KafkaOffsets
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata.skipped_input import Skipped
from lakelog.model.spark_functions import F
from lakelog.sources.kafka import reader
from lakelog.sources.kafka.loading import was_recreated
from lakelog.sources.kafka.resync import decode_messages
from lakelog.sources.kafka.reverted import drop_skipped, list_reverted_ranges, select_present
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.kafka.watch import find_client
from lakelog.sources.remainder import Remainder

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def find_kafka_remainder(topic: TopicContext, source: KafkaSettings) -> Remainder:
    """Offer the messages without the reverted ones. In a recreated Kafka topic, their offsets have other messages."""
    skipped = list_reverted_ranges(topic, source)
    # Only a transform can drop a message in a way that the comparison of the records takes for a loss.
    has_all_input = source.transform is not None and _has_every_offset(topic, source)
    if (skipped or has_all_input) and was_recreated(topic, source):
        skipped = {}
        has_all_input = False
    return Remainder(
        has_all_input=has_all_input,
        read_records=lambda: read_remaining_records(topic, source, skipped),
        skipped=skipped,
    )


def _has_every_offset(topic: TopicContext, source: KafkaSettings) -> bool:
    """Return whether a first load would read a message at every offset.

    Cost: counts the messages, unless retention has removed the first. If all are there, that saves their comparison.
    """
    if source.starting_offsets:
        return False
    connection = reader.Connection.of(source)
    ends = reader.fetch_end_offsets(topic.spark, connection)
    if any(reader.fetch_first_offsets(topic.spark, connection, list(ends), ends).values()):
        return False
    return reader.count_messages(topic.spark, connection, _span_all(source, ends)).total() == sum(ends.values())


def _span_all(source: KafkaSettings, ends: Mapping[int, int]) -> reader.TopicSpans:
    return {(source.topic, index): (reader.EARLIEST, end) for index, end in ends.items()}


def read_remaining_records(topic: TopicContext, source: KafkaSettings, skipped: Skipped) -> DataFrame:
    """Decode the messages that a first load would read."""
    connection = reader.Connection.of(source)
    decoding = Decoding.of(source.decode, f"{source}: decode")
    ends = reader.fetch_end_offsets(topic.spark, connection)
    with reader.translate_errors(connection), translate_mapping_errors(source.mapping):
        present = select_present(topic, connection, skipped, at={}, ends=ends)
        messages = drop_skipped(reader.read_remaining(topic.spark, connection, _span_all(source, ends)), present)
        for index, offset in source.starting_offsets.items():
            messages = messages.filter((F.col("partition") != index) | (F.col("offset") >= offset))
        return decode_messages(topic, messages, decoding, source)


def select_expired_ranges(source: KafkaSettings, entries: Sequence[LedgerRow]) -> list[LedgerRow] | None:
    """Select the entries with offsets outside the broker's log, or return None if this process cannot ask the broker.

    Spark is not asked, because it would hold up a restore for minutes if the broker is down.
    """
    client = find_client(source)
    starts = None if client is None else client.fetch_offsets(source.topic, earliest=True)
    ends = None if client is None or starts is None else client.fetch_offsets(source.topic)
    if starts is None or ends is None:
        return None
    return [
        entry
        for entry in entries
        if any(
            max(first, source.starting_offsets.get(index, 0)) < starts.get(index, 0) or end > ends.get(index, 0)
            for index, (first, end) in KafkaOffsets.of(entry).list_ranges(entry.name).items()
        )
    ]
