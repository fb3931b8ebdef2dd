"""Append the messages of a Kafka topic exactly once, up to its current end offsets.

A mirror keeps partitions, offsets and timestamps. It resumes at the log's end offsets and appends on condition that
they are unchanged, so it needs no checkpoint. Otherwise records get new offsets, and the consumed Kafka offsets are
committed to the ledger together with the records.

The first run records the source's start offsets before it reads any message, even if the source is empty: in the log
state for a mirror, otherwise in the first ledger entry. Messages that Kafka deletes after that are reported as lost.
"""

from __future__ import annotations

import functools
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.append import append_prepared
from lakelog.errors import NOTHING_WRITTEN, Conflict, ExpectedOffsetMismatch, FencedEpoch, InvalidConfig, LakelogError
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.log import bronze, ledger, withdrawn
from lakelog.log.append import AppendOptions
from lakelog.log.ledger import SourceToken
from lakelog.log.source_positions import KafkaOffsets
from lakelog.log.state import change_state, require_writable
from lakelog.metadata.skipped_input import read_skipped
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.acceptance import bind_input, bind_offsets, find_accepted_offsets
from lakelog.model.config import LONG_MAX
from lakelog.model.mirroring import MirroredRanges, require_mirror_source
from lakelog.model.records import build_lookup, build_schema
from lakelog.model.results import Appended, Taken, TakenBatch
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.spark_functions import F
from lakelog.sources.append import try_append
from lakelog.sources.kafka import compaction as kafka_compaction
from lakelog.sources.kafka import offsets
from lakelog.sources.kafka import reader as kafka
from lakelog.sources.kafka.admin import fetch_topic_id
from lakelog.sources.kafka.client_options import describe_ineffective_options
from lakelog.sources.kafka.new_columns import comment_new_columns
from lakelog.sources.kafka.offsets import OffsetBatch
from lakelog.sources.kafka.reader import Connection
from lakelog.sources.kafka.resync import Resynced, resync
from lakelog.sources.kafka.reverted import drop_skipped, select_present
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.protocol import ProgressCallback, build_batch, build_result, ignore_progress
from lakelog.storage import tables

# How far back from an end offset to search for the last message. Transaction markers occupy offsets too.
LAST_MESSAGE_WINDOW = 100


@dataclass(frozen=True)
class KafkaPosition:
    """The read position in a Kafka source.

    Attributes:
        connection: How to reach the source.
        decoding: How to decode its messages.
        at: The next offset to read, by partition.
        ends: The source's end offsets.
        known: ``at`` without the partitions that the log has no record of yet.
        epoch: The log epoch in which the position is valid. A restore rewinds it.
        last: Offset and timestamp of the last consumed message by partition, from the ledger. Empty for a mirror.
        fetched_ms: When ``ends`` were fetched.
        caught_up_ms: The last time at which no message was unread, if the ledger records one.
        topic_id: Kafka's id of the topic, if it has unread messages and the id can be read. None for a mirror.
        last_topic_id: That id at the last load.
    """

    connection: Connection
    decoding: Decoding
    at: Mapping[int, int]
    ends: Mapping[int, int]
    known: Mapping[int, int]
    epoch: int
    last: offsets.LastMessages
    fetched_ms: int
    caught_up_ms: int | None
    topic_id: str | None
    last_topic_id: str | None


def find_position(topic: TopicContext, source: KafkaSettings) -> KafkaPosition:
    """Find the read position and the end offsets of a Kafka source.

    Raises:
        NotFound: The Kafka topic does not exist.
        InvalidConfig: An option, schema file or secret reference is wrong, or a mirror would not keep timestamps.
        InvalidRequest: A mirror's partitions differ from its source's (MIRROR_PARTITIONS).
        Refused: The source ends before the read position (SOURCE_REPLACED), or the log is not a mirror of it
            (LOG_MIRRORED).
        Conflict: The broker is unreachable (NETWORK_EXCEPTION).

    Cost: One empty streaming query for the end offsets, and one metadata query for the ledger or the log's end. The
    first call also reads one message per partition and commits the start offsets.
    """
    where = f"sources of {topic.name}: {source}"
    connection = Connection.of(source, where)
    decoding = Decoding.of(source.decode, f"{where}: decode")
    fetched_ms = kafka_compaction.read_clock()
    ends = source.fetch_end_offsets() or kafka.fetch_end_offsets(topic.spark, connection)
    epoch = read_log_end(topic.log).epoch
    entries = {} if source.mirror else ledger.read_entries(topic.log, source.identity)
    at = _prepare_mirror(topic, source, connection, ends) if source.mirror else offsets.find_consumed_offsets(entries)
    unknown = [index for index in ends if index not in at]
    # After a restore to before the first message, resume at the original start offsets, not at Kafka's current ones.
    resumed = withdrawn.read_withdrawn_entries(topic.log, source.identity) if unknown and epoch else ()
    starts = offsets.choose_start_offsets(unknown, at, offsets.find_original_starts(map(KafkaOffsets.of, resumed)))
    if offsets.find_past_end({**at, **starts}, ends):
        # Another process may have consumed messages that arrived after the end offsets were fetched.
        ends = kafka.fetch_end_offsets(topic.spark, connection)
    offsets.require_not_replaced(topic.name, source, {**at, **starts}, ends)
    if unknown and not starts:
        at = kafka.fetch_first_offsets(topic.spark, connection, unknown, ends)
        if not _record_start_offsets(topic, source, at, epoch):
            return find_position(topic, source)
    if source.pinned is not None:
        consumed = {**at, **starts}
        limits = {index: max(source.pinned.ends.get(index, 0), consumed.get(index, 0)) for index in ends}
        ends = {index: min(end, limits[index]) for index, end in ends.items()}
        fetched_ms = source.pinned.fetched_ms
    return KafkaPosition(
        connection,
        decoding,
        at={**at, **starts},
        ends=ends,
        known=at,
        epoch=epoch,
        last=offsets.find_last_messages(entries),
        fetched_ms=fetched_ms,
        caught_up_ms=offsets.find_catch_up_time(entries),
        topic_id=None if source.mirror or at == ends else fetch_topic_id(topic.spark, connection),
        last_topic_id=offsets.find_topic_id(entries),
    )


def _record_start_offsets(topic: TopicContext, source: KafkaSettings, firsts: Mapping[int, int], epoch: int) -> bool:
    """Record the start offsets in the ledger, bypassing the quality gate.

    Return False if another process recorded them first, or if the log was restored.
    """
    empty = topic.spark.createDataFrame([], build_schema(key=topic.types.key, value=topic.types.value))
    token = SourceToken.of(source.identity, [offsets.build_ledger_entry({}, offsets.build_start_step(firsts))])
    topic.prepare_write()
    try:
        return not append_prepared(topic, empty, FileOptions(), AppendOptions(token=token, epoch=epoch)).repeated
    except FencedEpoch:
        return False


def _prepare_mirror(
    topic: TopicContext, source: KafkaSettings, connection: Connection, ends: Mapping[int, int]
) -> dict[int, int]:
    """Return a mirror's end offsets. An empty log first becomes a mirror that starts where its source does."""
    offsets.require_same_partitions(topic.name, source, topic.partitions, ends)
    if topic.config.text("message.timestamp.type") != "CreateTime":
        raise InvalidConfig(
            f"{topic.name}: a mirror keeps the timestamps of its source. Set message.timestamp.type=CreateTime.",
            setting="message.timestamp.type",
        )
    mirrored = MirroredRanges(source.identity, {})
    attempts = Attempts(topic.name, "could not start the mirror", effect=NOTHING_WRITTEN)
    while attempts.start_next():
        end = topic.prepare_write(pin=True)
        if any(tail.state.mirror is not None or tail.batch is not None or tail.end for tail in end.tails.values()):
            require_mirror_source(topic.name, end.tails, mirrored)
            return {index: tail.end for index, tail in sorted(end.tails.items())}
        firsts = kafka.fetch_first_offsets(topic.spark, connection, list(ends), ends)
        starts = {index: max(first, source.starting_offsets.get(index, 0)) for index, first in firsts.items()}
        offsets.validate_start_offsets(topic.name, source, starts, ends)
        if _start_mirror(topic, source, end, starts):
            return {index: tail.end for index, tail in sorted(read_log_end(topic.log).tails.items())}


def _start_mirror(topic: TopicContext, source: KafkaSettings, end: LogEnd, firsts: Mapping[int, int]) -> bool:
    """Mark an empty log as a mirror from the given offsets. Return False if the log has changed since ``end``."""
    require_writable(topic.log, end)
    identity = uuid.uuid4().hex
    states = {
        index: tail.state.start_mirroring(identity, source.identity, firsts[index]) for index, tail in end.tails.items()
    }
    return change_state(topic.log, end, states, "mirror", now=topic.clock(), of_state=False) is not None


def ingest(topic: TopicContext, source: KafkaSettings, *, on_progress: ProgressCallback = ignore_progress) -> Taken:
    """Append the new messages of a Kafka topic, up to its current end offsets.

    Raises:
        Refused: Kafka deleted unread messages (SOURCE_TRUNCATED), or the topic was recreated
            (SOURCE_REPLACED).
        LakelogError: See `find_position` and `Topic.append`. Earlier appends stay in the log and are listed under
            ``taken`` in the error's details.

    Cost: `find_position`, plus one append per ``max_offsets``, staged on local disk. Detecting a recreated
    topic takes one small Spark job per call and one per append. See also `find_risky_topics` and `resync`.
    """
    done: list[TakenBatch] = []
    conflicts = 0
    position = find_position(topic, source)
    at = position.at
    known = position.known
    total = sum(position.ends[index] - offset for index, offset in at.items())
    count = 0
    try:
        last = _require_same_topic(topic, source, position) if total else {}
        resynced = _check_tombstones(topic, source, position, last)
        warnings = dict(resynced.warnings)
        if not last and not (source.mirror and source.mapping.select):
            # Only the first load warns, because a broker's ACLs may require the group id.
            warnings |= dict.fromkeys(describe_ineffective_options(source.options), 0)
        if resynced.deletes is not None:
            notice = {f"Deleted the keys that {source} no longer has.": resynced.deletes.records}
            done.append(replace(build_batch(["missing keys"], resynced.deletes), warnings=notice))
        while (step := _plan_step(topic, source, position, at)) is not None:
            ends = {str(index): end for index, end in step.ends.items()}
            with bind_input(functools.partial(bind_offsets, _name_position(source, at), ends)):
                result = _append_step(topic, source, position, known, step)
            if result is None:
                # Another process consumed part of the range, or the log was restored.
                conflicts += 1
                if conflicts == MAX_ATTEMPTS:
                    raise Conflict(
                        f"{topic.name}: other processes consumed {source} first on {MAX_ATTEMPTS} attempts."
                        " Retry later."
                    )
                position = find_position(topic, source)
                at = position.at
                known = position.known
                continue
            warnings |= dict.fromkeys(offsets.describe_skipped(source, step), 0)
            done.append(build_batch(step.names(source.topic), replace(result, warnings=warnings | result.warnings)))
            warnings = {}
            at = known = step.ends
            count += sum(end - first for first, end in step.spans.values())
            on_progress(min(count, total), total)
        return _build_result(topic.name, source, done, at)
    except LakelogError as error:
        error.details = {**error.details, "taken": _build_result(topic.name, source, done, at).to_dict()}
        raise


def _name_position(source: KafkaSettings, at: offsets.Offsets) -> str:
    return f"{source.identity} {sorted(at.items())}"


def _plan_step(
    topic: TopicContext, source: KafkaSettings, position: KafkaPosition, at: offsets.Offsets
) -> OffsetBatch | None:
    """Plan the next append. It leaves no older message behind in another partition, unless timestamps order the topic.

    Other versions are not enough, because a tombstone has none.
    """
    if accepted := find_accepted_offsets(topic.accepted, _name_position(source, at)):
        # The user has seen only the hazards of these messages.
        recorded = {int(index): end for index, end in accepted.items()}
        return offsets.plan_next_step(replace(source, max_offsets=LONG_MAX), at, recorded)
    step = offsets.plan_next_step(source, at, position.ends)
    if step is None or source.mirror or topic.log.rule.strategy == "timestamp":
        return step
    spans = {(source.topic, index): span for index, span in step.read.items()}
    ends = {(source.topic, index): end for index, end in position.ends.items()}
    stops = kafka.find_newer_messages(topic.spark, position.connection, spans, ends)
    return step.stop_at({index: offset for (_, index), offset in stops.items()}) if stops else step


def was_recreated(topic: TopicContext, source: KafkaSettings) -> bool:
    """Return whether the Kafka topic is known not to be the one that the topic has read. Reads no new message."""
    is_mirror = any(tail.state.mirror for tail in read_log_end(topic.log).tails.values())
    if not (is_mirror or ledger.read_entries(topic.log, source.identity)):
        return False
    as_read = replace(source, mirror=is_mirror)
    try:
        _require_same_topic(topic, as_read, find_position(topic, as_read))
    except LakelogError as error:
        return error.name == "SOURCE_REPLACED"
    return False


def _require_same_topic(topic: TopicContext, source: KafkaSettings, position: KafkaPosition) -> offsets.LastMessages:
    """Detect a recreated topic that has outgrown the read position, by reading the last consumed messages again.

    If retention or compaction has removed them all, the topic id decides. It comes second because a topic that was
    moved to another cluster with its offsets has a new id too. Return the last consumed messages.
    """
    expected = position.last
    # A select may have replaced Kafka's timestamps.
    if source.mirror and not source.mapping.select:
        starts = [position.at[index] - LAST_MESSAGE_WINDOW for index in range(topic.partitions)]
        # The constant bound lets Delta skip files.
        recent = (F.col("offset") >= min(starts)) & (F.col("offset") >= build_lookup(starts, F.col("partition")))
        with tables.translate_errors(topic.log.table):
            expected = kafka.collect_last_messages(bronze.read_records(topic.log).filter(recent))
    spans = {index: (offset, offset + 1) for index, (offset, _) in expected.items()}
    actual = _fetch_last_messages(topic, source, position, spans)
    offsets.require_same_messages(topic.name, source, expected, actual)
    if not actual:
        offsets.require_same_id(topic.name, source, position.last_topic_id, position.topic_id)
    return expected


def _fetch_last_messages(
    topic: TopicContext, source: KafkaSettings, position: KafkaPosition, spans: Mapping[int, tuple[int, int]]
) -> offsets.LastMessages:
    last = source.fetch_last_messages(spans)
    return kafka.fetch_last_messages(topic.spark, position.connection, spans) if last is None else last


def _check_tombstones(
    topic: TopicContext, source: KafkaSettings, position: KafkaPosition, last: offsets.LastMessages
) -> Resynced:
    """Compare the topic's keys with Kafka's on request, or if Kafka may have removed unread tombstones."""
    connection = position.connection
    cleanup = None
    if not source.resync:
        has_read = bool(last or position.caught_up_ms or (source.mirror and source.mapping.select))
        if not has_read or source.missing_keys == "keep":
            return Resynced()
        ends = position.ends
        unread = {(source.topic, index): (at, ends[index]) for index, at in position.at.items() if at < ends[index]}
        since = {(source.topic, index): position.caught_up_ms or last.get(index, (0, 0))[1] for index in ends}
        cleanup = kafka_compaction.find_risky_topics(topic.spark, connection, unread, since).get(source.topic)
        if cleanup is None:
            return Resynced()
    return resync(topic, source, connection, position.decoding, cleanup)


def _append_step(
    topic: TopicContext, source: KafkaSettings, position: KafkaPosition, known: Mapping[int, int], step: OffsetBatch
) -> Appended | None:
    """Append one step. Return None if another process appended it first, or if the log was restored."""
    mirrored = None
    token = None
    if source.mirror:
        mirrored = MirroredRanges(source.identity, step.spans, known)
    else:
        tails = {index: (max(first, end - LAST_MESSAGE_WINDOW), end) for index, (first, end) in step.read.items()}
        last = _fetch_last_messages(topic, source, position, tails)
        caught_up_ms = position.fetched_ms if step.ends == position.ends else None
        token = SourceToken.of(
            source.identity, [offsets.build_ledger_entry(known, step, last, caught_up_ms, position.topic_id)]
        )
    span = step.read or {index: (end, end) for index, (_, end) in step.spans.items()}
    earlier = topic.types
    try:
        with kafka.translate_errors(position.connection):
            frame = kafka.read_messages(topic.spark, position.connection, span)
            skipped = read_skipped(topic.properties, source.identity)
            present = select_present(topic, position.connection, skipped, at=known, ends=position.ends)
            frame = drop_skipped(frame, present)
            records = KafkaRecords(frame, position.decoding, mirrored=mirrored, single_partition=len(span) == 1)
            deliveries = source.deliver(topic.log.live_name, records)
            result = try_append(topic, deliveries, token, position.epoch, mapping=source.mapping)
    except ExpectedOffsetMismatch:
        if mirrored is None:
            raise
        return None
    except kafka.DataLoss as error:
        raise _diagnose_data_loss(topic, source, position, step) from error
    if result is not None:
        comment_new_columns(topic, records, earlier)
    return result


def _diagnose_data_loss(
    topic: TopicContext, source: KafkaSettings, position: KafkaPosition, step: OffsetBatch
) -> LakelogError:
    """Find the missing offsets after a read failed with data loss, and build the error."""
    ends = kafka.fetch_end_offsets(topic.spark, position.connection)
    offsets.require_not_replaced(topic.name, source, {index: first for index, (first, _) in step.read.items()}, ends)
    missing = {}
    for index, first in kafka.fetch_first_offsets(
        topic.spark, position.connection, [index for index in step.read if index in ends], ends
    ).items():
        start = step.read[index][0]
        if first > start and kafka.is_lost(topic.spark, position.connection, index, (start, min(first, ends[index]))):
            missing[index] = (start, first)
    if missing:
        return offsets.build_data_loss_error(topic.name, source, missing)
    return Conflict(
        f"{topic.name}: {source} deleted messages while they were being read. This batch was not written. Retry."
    )


def _build_result(topic: str, source: KafkaSettings, done: list[TakenBatch], at: Mapping[int, int]) -> Taken:
    return build_result(topic, source, done, kind="range", ends=dict(sorted(at.items())))
