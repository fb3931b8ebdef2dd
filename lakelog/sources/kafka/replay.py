"""The messages of a Kafka topic as a `Replay`. A message's place is its offset."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.log import ledger
from lakelog.log.ledger import SourceToken
from lakelog.model.spark_functions import F
from lakelog.sources.append import try_record
from lakelog.sources.kafka import loading, offsets, reader
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.replay import Part, Position, Replay

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


class KafkaReplay(Replay):
    """The messages that a topic has not loaded."""

    OPTION = "starting_offsets"
    MEANING = "the next offset that the job would read in each partition"

    def __init__(self, topic: TopicContext, source: KafkaSettings) -> None:
        self._topic = topic
        self._source = source
        self._found = loading.find_position(topic, source)
        self.start = dict(self._found.at)
        self.end = dict(self._found.ends)
        # The first entry only records the offsets at which the Kafka topic starts.
        first_entry = offsets.build_ledger_entry({}, offsets.build_start_step(self.start))
        self.is_started = any(name != first_entry.name for name in ledger.read_entries(topic.log, source.identity))
        self.stated = self._check_stated() if source.starting_offsets and not self.is_started else None

    def _check_stated(self) -> Position:
        """Return the stated offsets, unless they are beyond the end or Kafka has deleted messages after them."""
        topic = self._topic
        stated = self._source.starting_offsets
        offsets.validate_start_offsets(topic.name, self._source, stated, {**dict.fromkeys(stated, 0), **self.end})
        gaps = {
            index: (stated[index], first) for index, first in self.start.items() if stated.get(index, first) < first
        }
        connection = self._found.connection
        if lost := {index: gap for index, gap in gaps.items() if reader.is_lost(topic.spark, connection, index, gap)}:
            raise offsets.build_data_loss_error(topic.name, self._source, lost)
        return {index: max(first, stated.get(index, first)) for index, first in self.start.items()}

    def _list_spans(self, before: Position) -> dict[int, tuple[int, int]]:
        return {index: (first, before[index]) for index, first in self.start.items() if first < before[index]}

    def read(self, before: Position) -> Iterator[Part]:
        """Yield the messages of all partitions as one part."""
        return self._read_spans(self._list_spans(before))

    def read_all(self) -> Iterator[Part]:
        """Yield the messages from the first that Kafka still has."""
        firsts = reader.fetch_first_offsets(self._topic.spark, self._found.connection, list(self.end), self.end)
        ends = self.end
        return self._read_spans({index: (first, ends[index]) for index, first in firsts.items() if first < ends[index]})

    def _read_spans(self, by_partition: Mapping[int, tuple[int, int]]) -> Iterator[Part]:
        if spans := {(self._source.topic, index): span for index, span in by_partition.items()}:
            messages = reader.read_remaining(self._topic.spark, self._found.connection, spans)
            # Each message keeps its place, so the partitions need not be put in order.
            records = KafkaRecords(messages, self._found.decoding, single_partition=True)
            yield Part(self._source.deliver(self._topic.name, records), FileOptions(), _locate)

    def skip_to(self, position: Position) -> None:
        """Record a step that reads nothing."""
        if spans := self._list_spans(position):
            entry = offsets.build_ledger_entry(self._found.known, offsets.OffsetBatch(spans, {}, position))
            try_record(self._topic, SourceToken.of(self._source.identity, [entry]), self._found.epoch)

    def to_option(self, position: Position) -> dict[int, int]:
        """Return the offsets by partition."""
        return dict(sorted(position.items()))


def _locate(rows: DataFrame) -> DataFrame:
    partition = F.substring_index("src", "-", -1).try_cast("int")
    return rows.withColumns({"source_partition": partition, "place": F.col("line")})
