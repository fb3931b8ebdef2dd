"""Sample the newest messages of a Kafka topic for ``lakelog init``."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files.ndjson import serialize_records
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.messages.decoding import SIDES, Decoding
from lakelog.ingest.messages.kafka import DerivedTopic, KafkaRecords, derive_topic
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.request import Request
from lakelog.model.hints import name_option, spell_option
from lakelog.model.records import Types
from lakelog.model.widening import build_struct
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka import secrets
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.sample import Additions, Chosen, Sample, Sampler, guess_columns

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The number of messages that are sampled.
SAMPLE_MESSAGES = 5000


@dataclass(frozen=True)
class MessageSample(Sample):
    """A sample of messages that each hold one row.

    Attributes:
        decode: The formats of the messages.
    """

    decode: Mapping[str, str] = field(default_factory=dict)


class KafkaSampler(Sampler[KafkaSettings]):
    """Examines a Kafka topic."""

    def read(self, keys: Sequence[str], named: Collection[str], settings: Mapping[str, Any]) -> Sample | DerivedTopic:
        """Sample the newest messages."""
        return sample_kafka(self.start_spark(), self.source, keys)

    def declare(self, sample: Sample | DerivedTopic, chosen: Chosen) -> Additions:
        """Declare the formats of the messages, and the partitions of a mirror."""
        source = (
            _describe_messages(sample, chosen.keys, chosen.source_table) if isinstance(sample, MessageSample) else {}
        )
        partitions = _count_partitions(self.start_spark(), self.source) if self.source.mirror else None
        return Additions(source=source, partitions=partitions)


def sample_kafka(spark: SparkSession, source: KafkaSettings, keys: Sequence[str]) -> Sample | DerivedTopic:
    """Sample a Kafka topic's newest messages, or derive the topic of a change stream. The default format is JSON."""
    from pyspark.sql.types import BinaryType, StringType

    decode = {"value": "json", **source.decode}
    decoding = Decoding.of(decode, "decode")
    messages = _read_messages(spark, source, decoding)
    if decoding.value_format.has_changes:
        lines = [b'{"key": %s, "value": %s}' % (key or b"null", value) for key, value in messages]
        forms = {side: decoding.forms[side] for side in SIDES if side in decoding.forms}
        return derive_topic(lines, replace(decoding, settings={**decoding.settings, **forms}, readers={}), keys)
    key_objects = [_parse_object(key) for key, _ in messages if key is not None]
    has_object_keys = bool(key_objects) and None not in key_objects
    rows = []
    for key, value in messages:
        if (row := _parse_object(value)) is None:
            raise InvalidRequest(
                f"{source}: the value {value[:60]!r} is not a JSON object.",
                effect=NOTHING_WRITTEN,
                fix=f"Name the format of the messages with {spell_option('decode', 'FORMAT')}.",
            )
        rows.append({**(_parse_object(key) or {}), **row} if has_object_keys else row)
    if has_object_keys:
        key_columns = tuple(dict.fromkeys(name for key in key_objects for name in key or ()))
        decode = {"key": "json", **decode}
    elif key_objects:
        key_columns = (_name_text_key(rows, [key for key, _ in messages], keys),)
    else:
        key_columns = ()
    opened = JsonLines(Request(serialize_records(spark, rows, Types(BinaryType(), BinaryType())), held=True))
    schema = guess_columns("ndjson", None, rows, ValueFormats(), keys)
    if key_objects and not has_object_keys and key_columns[0] not in schema.names:
        schema = build_struct({key_columns[0]: StringType(), **{column.name: column.dataType for column in schema}})
    return MessageSample(
        schema, rows, {str(source): lambda: opened}, key_columns=key_columns, decode=decode, has_gaps=True
    )


def _read_messages(spark: SparkSession, source: KafkaSettings, decoding: Decoding) -> list[tuple[bytes | None, bytes]]:
    """Return the keys and values of recent messages, with Avro and Protobuf as JSON. Tombstones are left out."""
    resolved = secrets.resolve_options(source.options, str(source))
    connection = kafka_reader.Connection(source.bootstrap_servers, source.topic, resolved.options, resolved.secrets)
    ends = kafka_reader.fetch_end_offsets(spark, connection)
    firsts = kafka_reader.fetch_first_offsets(spark, connection, list(ends), ends)
    share = max(1, SAMPLE_MESSAGES // len(ends))
    spans = {index: (max(firsts[index], end - share), end) for index, end in ends.items() if firsts[index] < end}
    rows = []
    if spans:
        frame = kafka_reader.read_messages(spark, connection, spans).filter("value IS NOT NULL")
        with kafka_reader.translate_errors(connection):
            rows = KafkaRecords(frame, decoding).read_json().select("key", "value", "problem").collect()
    if not rows:
        raise InvalidRequest(
            f"{source} has no message to infer the columns from.",
            effect=NOTHING_WRITTEN,
            fix="Produce one, and try again.",
        )
    if problem := next((row["problem"] for row in rows if row["problem"]), None):
        raise InvalidRequest(f"{source}: a message's {problem}.", effect=NOTHING_WRITTEN)
    return [(row["key"] and bytes(row["key"]), bytes(row["value"])) for row in rows]


def _parse_object(text: bytes | None) -> dict[str, Any] | None:
    try:
        parsed = json.loads(text or b"null", parse_float=Decimal)
    except ValueError:
        return None
    return parsed if isinstance(parsed, dict) else None


def _name_text_key(rows: Sequence[Mapping[str, Any]], texts: Sequence[bytes | None], keys: Sequence[str]) -> str:
    """Name the column for plain text keys: the field that repeats them, or else the one that the user gave, or id."""
    pairs = [(row, text.decode(errors="replace")) for row, text in zip(rows, texts, strict=True) if text is not None]
    repeating = [name for name in rows[0] if all(str(row.get(name)) == text for row, text in pairs)]
    unused = [name for name in (*keys, "id", "message_key") if not any(name in row for row in rows)]
    return next((name for name in keys if name in repeating), None) or (repeating or unused)[0]


def _describe_messages(sample: MessageSample, keys: Sequence[str], source: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings with which a Kafka source reads the sampled messages."""
    if sample.key_columns and set(keys) != set(sample.key_columns):
        raise InvalidRequest(
            f"The messages have the key {','.join(sample.key_columns)}, and their tombstones would not say which"
            f" {','.join(keys)} to delete.",
            effect=NOTHING_WRITTEN,
            fix=f"Leave out {name_option('key_columns')}.",
        )
    # A mapping reads a message as one row, so the value may repeat or supply the key columns.
    has_mapping = "where" in source or "delete_when" in source or "select" in source
    return {"decode": dict(sample.decode), **({} if has_mapping else {"select": "*"})}


def _count_partitions(spark: SparkSession, source: KafkaSettings) -> int:
    resolved = secrets.resolve_options(source.options, str(source))
    connection = kafka_reader.Connection(source.bootstrap_servers, source.topic, resolved.options, resolved.secrets)
    return len(kafka_reader.fetch_end_offsets(spark, connection))
