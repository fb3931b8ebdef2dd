"""Sample a Kafka topic for ``lakelog init``, and declare the source that reads it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.messages.decoding import SIDES, Decoding
from lakelog.ingest.messages.framing import Framed, split_bytes
from lakelog.ingest.messages.kafka import DerivedTopic, KafkaRecords
from lakelog.ingest.messages.options import KEY_IDENTIFIES_ROW
from lakelog.ingest.messages.values import NANOSECOND_OPTION
from lakelog.model.hints import replace_hint, spell_option
from lakelog.model.proposals import propose_key
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.client_options import describe_ineffective_options
from lakelog.sources.kafka.detection import Message, Messages
from lakelog.sources.kafka.reader import Connection
from lakelog.sources.kafka.rehearsal import rehearse
from lakelog.sources.kafka.sample_rows import ChangeSample, MessageSample, Spans, describe_truncation, examine
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.sample import Additions, Chosen, Sample, Sampler
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

# The number of offsets that are sampled.
SAMPLE_MESSAGES = 5000
# Where Connect and Debezium put the row.
ENVELOPE_FIELDS = frozenset(("payload", "after", "before"))


class KafkaSampler(Sampler[KafkaSettings]):
    """Examines a Kafka topic."""

    def read(self, keys: Sequence[str], named: Collection[str]) -> Sample | DerivedTopic:
        """Sample the oldest messages, with which the first run starts, and the newest, which have today's schema."""
        connection = Connection.of(self.source)
        spans = self._choose_spans(connection)
        with kafka_reader.translate_errors(connection):
            rows = self._read_spans(connection, spans).select(*SIDES, "headers").collect() if spans else []
        messages = Messages(self.source.topic, [Message(_split(row, "key"), _split(row, "value")) for row in rows])
        if not messages.list_side("value"):
            raise InvalidRequest(
                f"{self.source} has no message to infer the columns from.",
                effect=NOTHING_WRITTEN,
                fix="Produce one, and try again.",
            )
        reads_envelope = bool(self.source.mapping.select) and not ENVELOPE_FIELDS.isdisjoint(named)
        sample = examine(messages, self.source.decode, keys, unwraps=not reads_envelope)
        return replace(sample, spans=spans)

    def _choose_spans(self, connection: Connection) -> list[Spans]:
        spark = self.start_spark()
        ends = kafka_reader.fetch_end_offsets(spark, connection, is_interactive=True)
        firsts = kafka_reader.fetch_first_offsets(spark, connection, list(ends), ends)
        share = max(1, SAMPLE_MESSAGES // (2 * len(ends)))
        oldest = {}
        newest = {}
        for index, end in ends.items():
            first = max(firsts[index], self.source.starting_offsets.get(index, 0))
            if first >= end:
                # The source starts at the current end, so only skipped messages can show the columns.
                first = max(firsts[index], end - share)
            if end - first > 2 * share:
                oldest[index] = (first, first + share)
                first = end - share
            if first < end:
                newest[index] = (first, end)
        return [spans for spans in (oldest, newest) if spans]

    def _read_spans(self, connection: Connection, spans: Sequence[Spans]) -> DataFrame:
        # Retention may delete the oldest messages at any moment.
        parts = [{(connection.topic, index): span for index, span in part.items()} for part in spans]
        return frames.union_all([kafka_reader.read_remaining(self.start_spark(), connection, part) for part in parts])

    def open_inputs(self, sample: Sample) -> Mapping[str, KafkaRecords]:
        """Read the sampled offsets again, with the options that `declare` is likely to choose."""
        assert isinstance(sample, MessageSample)
        likely = {KEY_IDENTIFIES_ROW: "true" if sample.key_columns else "false", NANOSECOND_OPTION: "truncate"}
        messages = self._read_spans(Connection.of(self.source), sample.spans).coalesce(1)
        return {str(self.source): KafkaRecords(messages, Decoding.of({**likely, **sample.decode}, "decode"))}

    def declare(self, sample: Sample | DerivedTopic, chosen: Chosen) -> Additions:
        """Declare how to decode the messages, whether their key is the row's key, and the partitions of a mirror."""
        assert isinstance(sample, (MessageSample, ChangeSample))
        decode = dict(sample.decode)
        notes = [f"Reading the keys as {decode.get('key', 'text')} and the values as {decode['value']}."]
        warnings = describe_ineffective_options(self.source.options)
        if isinstance(sample, MessageSample):
            is_row_key = set(chosen.keys) == set(sample.key_columns)
            if decode.setdefault(KEY_IDENTIFIES_ROW, "true" if is_row_key else "false") == "true":
                warnings += self._doubt_key(sample)
            elif sample.key_columns:
                notes.append(
                    f"The messages have the key {','.join(sample.key_columns)}, which does not say which"
                    f" {','.join(chosen.keys)} to delete, so a tombstone is an invalid record."
                )
                warnings += _offer_message_key(sample, chosen.keys)
            times = [column.name for column in sample.schema if "timestamp" in column.dataType.simpleString()]
            if transform := self.source.transform:
                times += [name for name, text in transform.input_types.items() if "timestamp" in text.lower()]
            precise = [name for name in sorted(sample.precise) if name in times or name not in sample.schema.names]
            if times and precise and NANOSECOND_OPTION not in decode:
                decode[NANOSECOND_OPTION] = "truncate"
                warnings.append(describe_truncation(precise))
        partitions = None
        if self.source.mirror:
            partitions = len(kafka_reader.fetch_end_offsets(self.start_spark(), Connection.of(self.source)))
        return Additions(source={"decode": decode}, partitions=partitions, notes=notes, warnings=warnings)

    def _doubt_key(self, sample: MessageSample) -> list[str]:
        """Warn if the messages' key seems to group several rows, as when orders are keyed by their customer."""
        types = {column.name: column.dataType.simpleString() for column in sample.schema}
        keys = _count_distinct(sample, sample.key_columns)
        return [
            f"The table keeps one row for each {','.join(sample.key_columns)}, the key of the messages. To keep"
            f" one for each {name}, {replace_hint()} and {spell_option('key_columns', name)}."
            for name in propose_key(self.topic, types, sample.rows)
            if _count_distinct(sample, [name]) > keys
        ]

    def rehearse(self, sample: Sample | DerivedTopic, section: Mapping[str, Any]) -> Sequence[str]:
        """Read the sampled offsets again, and parse them as a run will."""
        assert isinstance(sample, (MessageSample, ChangeSample))
        connection = Connection.of(self.source)
        with kafka_reader.translate_errors(connection):
            return rehearse(self.topic, self.source, self._read_spans(connection, sample.spans), section)


def _offer_message_key(sample: MessageSample, keys: Sequence[str]) -> list[str]:
    """Warn if the messages' key seems to be the row's key in another spelling, such as order-7 for 7."""
    own = sample.key_columns
    if not 1 < _count_distinct(sample, own) == _count_distinct(sample, keys) == _count_distinct(sample, [*own, *keys]):
        return []
    return [
        f"Each sampled message key belongs to exactly one {','.join(keys)}. If that always holds, {replace_hint()} and"
        f" {spell_option('key_columns', ','.join(own))}, so that tombstones delete their rows."
    ]


def _count_distinct(sample: Sample, names: Sequence[str]) -> int:
    return len({str([row.get(name) for name in names]) for row in sample.rows})


def _split(row: Row, side: str) -> Framed | None:
    if row[side] is None:
        return None
    header = dict(row["headers"] or ()).get(f"__{side}_schema_id")
    return split_bytes(bytes(row[side]), None if header is None else bytes(header))
