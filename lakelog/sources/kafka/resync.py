"""Find the live keys of a topic that its Kafka source no longer has, and report or delete them.

This happens before the new messages are appended. If the run fails, the next one therefore checks again.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.operations.appending.sync import sync_rows
from lakelog.checks.known_keys import CurrentRows
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.inputs.mapping import parse_known_columns, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.transforms.applying import open_records
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.log.loads import Appends
from lakelog.log.unloaded_keys import find_unreadable_keys
from lakelog.model.acceptance import Binding
from lakelog.model.hazards import Affected, Hazard, apply_policy
from lakelog.model.hints import command_hint, locate_source_option
from lakelog.model.input_settings import MISSING_KEYS
from lakelog.model.mapping import RowMapping
from lakelog.model.records import build_schema
from lakelog.model.results import Appended
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.compaction import UNKNOWN_CLEANUP, Cleanup
from lakelog.sources.protocol import Source
from lakelog.storage import frames, tables
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext
    from lakelog.ingest.messages.decoding import Decoding
    from lakelog.sources.kafka.reader import Connection
    from lakelog.sources.kafka.settings import KafkaSettings


@dataclass(frozen=True)
class Resynced:
    """The append that deleted the missing keys, or the warnings about those that stay."""

    deletes: Appended | None = None
    warnings: dict[str, int] = field(default_factory=dict)


class _Missing(NamedTuple):
    """The ``key``, ``partition`` and ``offset`` of the live rows that Kafka lacks, and its invalid messages."""

    rows: DataFrame
    invalid: DataFrame | None = None


def resync(
    topic: TopicContext, source: KafkaSettings, connection: Connection, decoding: Decoding, cleanup: Cleanup | None
) -> Resynced:
    """Compare the topic's live keys with Kafka's, and delete or report the missing ones as the source's settings say.

    ``cleanup`` has the Kafka topic's settings if it may have lost tombstones.

    Raises:
        InvalidRequest: Keys are missing and the topic rejects hazards, a mirror is to delete them, or a message's
            key cannot be read.

    Cost: The whole Kafka topic is read and decoded, and joined with the keys of the latest table.
    """
    deletes = source.resync or source.missing_keys == "delete"
    if deletes and source.mirror:
        raise InvalidRequest(
            f"{topic.name}: a mirror has only the offsets of {source}, so it cannot delete missing keys.",
            effect=NOTHING_WRITTEN,
            fix="Mirror the source into a new topic.",
        )
    missing, invalid = _find_missing_rows(topic, source, connection, decoding)
    with kafka_reader.translate_errors(connection), translate_mapping_errors(source.mapping):
        count = missing.count()
    if not count:
        return Resynced()
    # Keys also go missing through retention, and another source, a backfill or an adoption may have written them.
    is_only_compacted = cleanup is not None and cleanup.policy == "compact"
    is_certain = is_only_compacted and _are_loaded_from(topic, source, missing)
    if source.resync or (deletes and is_certain):
        # A warning would not do, because later runs do not look for these keys again.
        if invalid is not None and (doubt := find_unreadable_keys(topic, invalid, count)):
            doubt.always_stops = True
            apply_policy(topic, {doubt: 0})
        return Resynced(deletes=_delete_rows(topic, missing))
    problem = (
        f"{source} no longer has {format_count(count, 'key')} that the topic has. Kafka may have removed their"
        " tombstones before they were read (delete.retention.ms)."
    )
    command = command_hint("one load with resync=True", "append", topic.name, resync=True)
    choices = ("delete", "keep") if is_certain else ("keep",)
    remedy = f"Delete these keys with {command}, or set {locate_source_option('missing_keys', *choices)}."
    if source.mirror:
        remedy = f"Mirror the source into a new topic, or set {locate_source_option('missing_keys', 'keep')}."
    if not is_certain:
        problem += " Retention or another writer can be the cause too."
    if cleanup is not None and cleanup is not UNKNOWN_CLEANUP and "delete" in cleanup.policy:
        return Resynced(warnings={f"{problem} {remedy}": 0})
    hazard = Hazard(
        problem,
        kind=MISSING_KEYS,
        fix=remedy,
        examples=find_affected(missing.select("key")).examples,
        binding=Binding(f"{source.identity} {count}", covers_findings=True),
        always_stops=is_certain,
    )
    return Resynced(warnings=apply_policy(topic, {hazard: 0}))


def find_missing_keys(
    topic: TopicContext, source: KafkaSettings, connection: Connection, decoding: Decoding
) -> Affected:
    """Find the live keys that a Kafka topic no longer has. Cost: see `resync`."""
    missing = _find_missing_rows(topic, source, connection, decoding).rows
    with kafka_reader.translate_errors(connection):
        return find_affected(missing.select("key"))


def _find_missing_rows(
    topic: TopicContext, source: KafkaSettings, connection: Connection, decoding: Decoding
) -> _Missing:
    """Find the live rows whose key is in no message, not even a tombstone or an invalid one."""
    # The rows are pinned first, so that Kafka is read at least as far as any of them came from.
    rows = read_fresh_rows(topic.log, read_topic_state(topic.log)).filter("NOT tombstone AND key IS NOT NULL")
    ends = kafka_reader.fetch_end_offsets(topic.spark, connection)
    spans = {(connection.topic, index): (kafka_reader.EARLIEST, end) for index, end in ends.items() if end}
    invalid = None
    if spans:
        with kafka_reader.translate_errors(connection), translate_mapping_errors(source.mapping):
            messages = kafka_reader.read_remaining(topic.spark, connection, spans)
            records = decode_messages(topic, messages, decoding, source, only_keys=True)
            records = frames.checkpoint_lazily(records.select("key", "problem"))
        invalid = records.filter("problem IS NOT NULL")
        rows = rows.join(hint_shuffle(records.select("key")), "key", "left_anti")
    return _Missing(frames.checkpoint_lazily(rows.select("key", "partition", "offset")), invalid)


def _are_loaded_from(topic: TopicContext, source: KafkaSettings, rows: DataFrame) -> bool:
    """Return whether a source's loads appended all the rows at these partitions and offsets."""
    spans = [
        (index, first, end)
        for load in Appends(topic.log).list_loads()
        if load.source != source.identity
        for index, (first, end) in load.offsets.items()
    ]
    foreign = frames.create_local_frame(topic.spark, "load_partition INT, load_first BIGINT, load_end BIGINT", spans)
    is_inside = F.expr("`partition` = load_partition AND `offset` >= load_first AND `offset` < load_end")
    return rows.join(foreign.hint("broadcast"), is_inside, "left_semi").isEmpty()


def decode_messages(
    topic: TopicContext, messages: DataFrame, decoding: Decoding, source: Source, *, only_keys: bool = False
) -> DataFrame:
    """Decode and map messages as an append would, ignoring the columns that the topic lacks.

    With ``only_keys``, messages bypass a transform if they can, so that a row which it drops today keeps its key.
    """
    mapping = source.mapping
    records = source.deliver(
        topic.log.live_name, KafkaRecords(messages, decoding, partial=mapping.partial), as_tombstones=only_keys
    )
    with tables.translate_errors(topic.name), tables.translate_input_errors():
        opened = open_records(topic.spark, records, FileOptions(mapping=mapping), topic.types)
        return parse_known_columns(opened, mapping, topic.types)


def _delete_rows(topic: TopicContext, missing: DataFrame) -> Appended | None:
    """Sync the missing rows with an empty dump. A key that has changed since has another offset, and stays."""
    empty = topic.spark.createDataFrame([], build_schema(key=topic.types.key, value=topic.types.value))

    def narrow(dump: Request, current: CurrentRows) -> tuple[Request, DataFrame]:
        return dump, current.read_all().join(missing.drop("key"), ["partition", "offset"], "left_semi")

    return sync_rows(topic, empty, RowMapping(), narrow=narrow, skip_if_equal=True)[0]
