"""Plan and validate the offset ranges to read from a Kafka source. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest, Refused
from lakelog.log.ledger import LedgerEntry
from lakelog.log.source_positions import KafkaOffsets
from lakelog.model.hints import locate_source_option, spell_source_option
from lakelog.model.text import choose_hint, format_count
from lakelog.sources.kafka.settings import KafkaSettings

Offsets = Mapping[int, int]
# The offset and timestamp (ms) of the last message, by partition.
LastMessages = Mapping[int, tuple[int, int]]


@dataclass(frozen=True)
class OffsetBatch:
    """One append: the offset ranges it covers (``spans``), the parts it reads (``read``), and the position after it."""

    spans: Mapping[int, tuple[int, int]]
    read: Mapping[int, tuple[int, int]]
    ends: Mapping[int, int] = field(default_factory=dict)

    def names(self, topic: str) -> list[str]:
        """Describe each range, with partitions named as in Kafka."""
        return [f"{topic}-{index} [{first}, {end})" for index, (first, end) in sorted(self.spans.items())]

    def stop_at(self, stops: Offsets) -> OffsetBatch:
        """Return the batch that ends at these earlier offsets in some partitions."""

        def shorten(ranges: Mapping[int, tuple[int, int]]) -> dict[int, tuple[int, int]]:
            shortened = {index: (first, stops.get(index, end)) for index, (first, end) in ranges.items()}
            return {index: (first, end) for index, (first, end) in shortened.items() if first < end}

        return OffsetBatch(shorten(self.spans), shorten(self.read), {**self.ends, **stops})


def require_same_partitions(topic: str, source: KafkaSettings, partitions: int, ends: Offsets) -> None:
    """Require a mirror to have the same partitions as its source."""
    if sorted(ends) != list(range(partitions)):
        raise InvalidRequest(
            f"{topic}: {source} has {format_count(len(ends), 'partition')}, the topic has {partitions}. A mirror needs"
            " the same number.",
            effect=NOTHING_WRITTEN,
            fix=f"Mirror it into a topic with partitions={len(ends)}, or remove {spell_source_option('mirror', True)}"
            " to partition records by key.",
            name="MIRROR_PARTITIONS",
            partitions=partitions,
            source_partitions=len(ends),
        )


def find_past_end(at: Offsets, ends: Offsets) -> dict[int, int]:
    """Return the read positions that are past the end of their partition."""
    return {index: offset for index, offset in sorted(at.items()) if ends.get(index, -1) < offset}


def require_not_replaced(topic: str, source: KafkaSettings, at: Offsets, ends: Offsets) -> None:
    """Reject a source that ends before the read position, because it was recreated or lost its newest messages."""
    shorter = find_past_end(at, ends)
    if shorter:
        where = ", ".join(
            (f"partition {index} ends at {ends[index]}" if index in ends else f"there is no partition {index}")
            + f", but the read position is {offset}"
            for index, offset in shorter.items()
        )
        raise Refused(
            f"{topic}: {source} ends before the read position: {where}. The Kafka topic was recreated, its brokers"
            " lost messages, or a transaction is still open under read_committed.",
            effect=NOTHING_WRITTEN,
            fix=f"{_advise_reload(source)}",
            name="SOURCE_REPLACED",
            expected=shorter,
            actual={index: ends.get(index, 0) for index in shorter},
        )


def require_same_messages(topic: str, source: KafkaSettings, expected: LastMessages, actual: LastMessages) -> None:
    """Reject a source that now has a different message at an offset that was already consumed."""
    for index, (offset, timestamp) in sorted(actual.items()):
        if expected[index] != (offset, timestamp):
            raise Refused(
                f"{topic}: offset {offset} of partition {index} of {source} is not the message that was read earlier:"
                f" its timestamp is {timestamp}, expected {expected[index][1]}. The Kafka topic was recreated, or"
                " bootstrap_servers points to another cluster.",
                effect=NOTHING_WRITTEN,
                fix=f"{_advise_reload(source)}",
                name="SOURCE_REPLACED",
                source=str(source),
                partition=index,
                offset=offset,
            )


def require_same_id(topic: str, source: KafkaSettings, expected: str | None, actual: str | None) -> None:
    """Reject a source whose topic id has changed, if both ids are known."""
    if expected and actual and expected != actual:
        raise Refused(
            f"{topic}: {source} has the id {actual}, but had {expected} when it was last read. The Kafka topic was"
            " recreated, or bootstrap_servers points to another cluster.",
            effect=NOTHING_WRITTEN,
            fix=_advise_reload(source),
            name="SOURCE_REPLACED",
            source=str(source),
        )


def _advise_reload(source: KafkaSettings) -> str:
    # The offsets of the old Kafka topic mean nothing in the new one.
    removal = " and remove its starting_offsets" if source.starting_offsets else ""
    if source.mirror:
        return f"Mirror it into a new topic{removal}."
    resync = choose_hint("resync=True", "--resync")
    return (
        f"Give the source another name{removal} to read it from the beginning. {resync} deletes the keys that it no"
        " longer has."
    )


def describe_skipped(source: KafkaSettings, step: OffsetBatch) -> list[str]:
    """Return a warning if ``starting_offsets`` makes a step skip offsets."""
    skipped = [
        f"[{first}, {min(start, end)}) of partition {index}"
        for index, (first, end) in sorted(step.spans.items())
        if (start := source.starting_offsets.get(index, 0)) > first
    ]
    if not skipped:
        return []
    return [
        f"starting_offsets skipped the offsets {', '.join(skipped)}. If that setting is from before {source} was"
        f" recreated, messages are missing. {_advise_reload(source)}"
    ]


def validate_start_offsets(topic: str, source: KafkaSettings, starts: Offsets, ends: Offsets) -> None:
    """Reject mirror start offsets past the source's end, because a log's origin cannot be changed later."""
    for index, start in sorted(starts.items()):
        if start > ends[index]:
            raise InvalidConfig(
                f"{topic}: starting_offsets {index} = {start} lies beyond the end of {source}, whose partition {index}"
                f" ends at {ends[index]}.",
                effect=NOTHING_WRITTEN,
                fix="Correct starting_offsets.",
                setting="starting_offsets",
            )


def build_data_loss_error(topic: str, source: KafkaSettings, missing: Mapping[int, tuple[int, int]]) -> Refused:
    """Build the error for unread offsets that Kafka has deleted, given as a range per partition."""
    ranges = ", ".join(
        f"offsets [{first}, {end}) of partition {index}" for index, (first, end) in sorted(missing.items())
    )
    starting = {index: end for index, (_, end) in sorted(missing.items())}
    return Refused(
        f"{topic}: {ranges} of {source} were deleted before they were read. This batch was not written. Restore them"
        f" in Kafka, or accept the loss with {locate_source_option('starting_offsets', starting)}.",
        name="SOURCE_TRUNCATED",
        expected={index: first for index, (first, _) in sorted(missing.items())},
        actual={index: end for index, (_, end) in sorted(missing.items())},
        source=str(source),
    )


def plan_next_step(source: KafkaSettings, at: Offsets, ends: Offsets) -> OffsetBatch | None:
    """Plan the next append, or return None if the source is fully consumed.

    Args:
        source: Supplies ``max_offsets`` and ``starting_offsets``.
        at: The next offset to read, by partition.
        ends: The source's end offsets.
    """
    pending = {
        index: (max(first, source.starting_offsets.get(index, 0)), ends[index])
        for index, first in at.items()
        if ends[index] > first
    }
    if not pending:
        return None
    limit = max(source.max_offsets // len(pending), 1)
    stop = {index: min(first + limit, end) if first < end else end for index, (first, end) in pending.items()}
    spans = {index: (at[index], stop[index]) for index in sorted(pending)}
    read = {index: (pending[index][0], stop[index]) for index in sorted(pending) if pending[index][0] < stop[index]}
    return OffsetBatch(spans, read, {**at, **stop})


def build_start_step(firsts: Offsets) -> OffsetBatch:
    """Return the empty step that records a source's start offsets."""
    return OffsetBatch({index: (first, first) for index, first in firsts.items()}, {}, firsts)


def build_ledger_entry(
    known: Offsets,
    step: OffsetBatch,
    last: LastMessages | None = None,
    caught_up_ms: int | None = None,
    topic_id: str | None = None,
) -> LedgerEntry:
    """Build the entry of a step. It is named after the previous position, so only one step can follow that."""
    name = ",".join(f"{index}:{offset}" for index, offset in sorted(known.items())) or "start"
    starts = {index: first for index, (first, _) in step.spans.items() if index not in known}
    position = KafkaOffsets(
        ends=step.ends, starts=starts, last=last or {}, caught_up_ms=caught_up_ms, topic_id=topic_id
    )
    return LedgerEntry(name, 0, "", more=position.encode())


def find_last_messages(entries: Mapping[str, LedgerEntry]) -> LastMessages:
    """Return the last consumed message of each partition for which the ledger records one."""
    messages = [item for stored in entries.values() for item in KafkaOffsets.of(stored).last.items()]
    return {index: (offset, timestamp) for index, (offset, timestamp) in sorted(messages)}


def find_topic_id(entries: Mapping[str, LedgerEntry]) -> str | None:
    """Return the id that the Kafka topic had at the last load, if the ledger records one."""
    last = max(map(KafkaOffsets.of, entries.values()), key=lambda position: sum(position.ends.values()), default=None)
    return None if last is None else last.topic_id


def find_catch_up_time(entries: Mapping[str, LedgerEntry]) -> int | None:
    """Return the last time at which no message was unread, if the ledger records one."""
    times = [KafkaOffsets.of(stored).caught_up_ms for stored in entries.values()]
    return max(filter(None, times), default=None)


def find_original_starts(withdrawn: Iterable[KafkaOffsets]) -> dict[int, int]:
    """Return a source's original start offsets from the ledger entries that a restore withdrew."""
    starts: dict[int, int] = {}
    for position in withdrawn:
        for index, offset in position.starts.items():
            starts[index] = min(offset, starts.get(index, offset))
    return starts


def choose_start_offsets(unknown: Iterable[int], at: Offsets, begun: Offsets) -> dict[int, int]:
    """Return the start offsets of unread partitions, or nothing if the source has never been read.

    A partition resumes at its original start offset. One without it was added after the first run and starts at 0, so
    that messages deleted from it are reported as lost.

    Args:
        unknown: The partitions that are not in the ledger.
        at: The read position of the other partitions.
        begun: The original start offsets, after a restore.
    """
    return {index: begun.get(index, 0) for index in unknown if index in begun or at or begun}


def find_consumed_offsets(entries: Mapping[str, LedgerEntry]) -> dict[int, int]:
    """Return the read position recorded in the ledger. It is empty before the first run."""
    position: dict[int, int] = {}
    for stored in entries.values():
        for index, offset in KafkaOffsets.of(stored).ends.items():
            position[index] = max(offset, position.get(index, 0))
    return dict(sorted(position.items()))
