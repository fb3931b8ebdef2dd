"""Kafka topics that have the messages of many tables.

A topic's ledger has the offsets up to which it has loaded its table. The index has the offset ranges in which each
table has messages. A table without changes therefore needs no commit, however far the stream moves on.
"""

from __future__ import annotations

import fnmatch
import functools
import operator
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, Conflict, NotFound, Refused
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.routing import NAMELESS
from lakelog.ingest.messages.tables import parse_origin
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.source_positions import ChangeStreamOffsets
from lakelog.metadata.tail import read_log_end
from lakelog.model.acceptance import Binding, find_accepted_offsets
from lakelog.model.hazards import Hazard, apply_policy, is_reported
from lakelog.model.hints import compare_hint
from lakelog.model.input_settings import MISSING_KEYS
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.sources.databases.chunks import Chunk
from lakelog.sources.databases.feed import STRAY_TOMBSTONES, Feed, Share, omits_deletes
from lakelog.sources.databases.index import StreamIndex
from lakelog.sources.databases.readers import Lakes
from lakelog.sources.kafka import compaction as kafka_compaction
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.resync import find_missing_keys
from lakelog.sources.kafka.source import KafkaSource

if TYPE_CHECKING:
    from pyspark.sql import Row

    from lakelog.api.binding.context import TopicContext

# A Kafka topic and a partition, and the offsets [first, end) in each of several.
Partition = tuple[str, int]
Spans = dict[Partition, tuple[int, int]]
# The most ranges that the index keeps for one table in one partition.
MAX_RANGES = 16
RELOAD_ADVICE = 'Set name = "NEW_NAME" on the database to read the stream from its beginning.'


@dataclass(frozen=True)
class KafkaDemand:
    """The ranges that have an origin and are not in the ledger of its topic, whose newest entry has ``number``.

    If the user has accepted a hazard of the next load, ``accepted`` has the ranges of that load.
    """

    source: str
    origin: str
    epoch: int
    number: int
    spans: Spans
    accepted: Spans


class KafkaFeed(Feed[KafkaDemand]):
    """The index has, by Kafka topic and partition, the scanned ``end``, the ``last`` message and the ``tables``.

    Under ``compacted``, it has for each origin the Kafka topics that may have lost its deletes, and the offsets then.
    """

    UNIT = "range"

    def __init__(
        self, source: KafkaSource, index: StreamIndex, lakes: Lakes, warn: Callable[[str], None], *, accepts_loss: bool
    ) -> None:
        self._source = source
        self._stream_index = index
        self._index = index["kafka"]
        self._compacted = index["compacted"]
        self._lakes = lakes
        self._warn = warn
        self._accepts_loss = accepts_loss
        self._spark = lakes.start_spark().spark
        self._connection = kafka_reader.Connection.of(source)
        self._decoding = Decoding.of(source.decode, f"{source}: decode")
        ends = kafka_reader.fetch_matching_end_offsets(self._spark, self._connection)
        if not ends:
            raise NotFound(
                f"{source}: no Kafka topic matches.",
                effect=NOTHING_WRITTEN,
                fix="Correct kafka or bootstrap_servers.",
                name="UNKNOWN_TOPIC_OR_PARTITION",
            )
        self._ends = {(topic, index): end for topic, offsets in ends.items() for index, end in offsets.items()}
        self._add_partitions(ends)
        self._require_same_topics()
        self._note_lost_tombstones()
        # The ranges of the current chunk, and the log start of the partitions that have lost wanted messages.
        self._spans: Spans = {}
        self._floors: dict[Partition, int] = {}

    def _get(self, partition: Partition) -> dict[str, Any]:
        state: dict[str, Any] = self._index[partition[0]][str(partition[1])]
        return state

    def _add_partitions(self, ends: Mapping[str, Mapping[int, int]]) -> None:
        """Start a new Kafka topic at its first messages. A partition that was added later starts at 0."""
        for topic, offsets in ends.items():
            firsts = dict.fromkeys(offsets, 0)
            if topic not in self._index:
                connection = replace(self._connection, topic=topic)
                firsts = kafka_reader.fetch_first_offsets(self._spark, connection, list(offsets), offsets)
            for index, first in firsts.items():
                self._index.setdefault(topic, {}).setdefault(str(index), {"end": first, "last": None, "tables": {}})

    def _require_same_topics(self) -> None:
        """Reject a Kafka topic that was recreated: it is shorter than before, or has another last scanned message."""
        states = {partition: self._get(partition) for partition in self._ends}
        expected = {
            partition: tuple(state["last"])
            for partition, state in states.items()
            if state["last"] and state["end"] < self._ends[partition]
        }
        spans = {partition: (offset, offset + 1) for partition, (offset, _) in expected.items()}
        actual = kafka_reader.fetch_last_of_topics(self._spark, self._connection, spans)
        for partition, state in states.items():
            if state["end"] > self._ends[partition] or actual.get(partition, ()) not in ((), expected.get(partition)):
                raise Refused(
                    f"{self._source}: partition {partition[1]} of {partition[0]} no longer has the messages that were"
                    f" read up to offset {state['end']}. The Kafka topic was recreated, or bootstrap_servers points to"
                    " another cluster.",
                    effect=NOTHING_WRITTEN,
                    fix=RELOAD_ADVICE,
                    name="SOURCE_REPLACED",
                )

    def _note_lost_tombstones(self) -> None:
        """Record the tables of which compaction may have removed deletes that were not scanned."""
        scanned = {partition: state for partition in self._ends if (state := self._get(partition))["last"]}
        spans = {partition: (state["end"], self._ends[partition]) for partition, state in scanned.items()}
        unread = {partition: (first, end) for partition, (first, end) in spans.items() if first < end}
        since = {partition: state["last"][1] for partition, state in scanned.items()}
        risky = kafka_compaction.find_risky_topics(self._spark, self._connection, unread, since)
        if risky and self._accepts_loss:
            self._warn(
                f"{self._source}: Kafka may have removed deletes from {', '.join(risky)} before they were loaded"
                f" (delete.retention.ms). Delete such rows with {compare_hint(None, 'repair')}, and run more often."
            )
            return
        for name in risky:
            ends = {index: state["end"] for index, state in self._index[name].items()}
            for origin in self._list_origins(name):
                self._compacted.setdefault(origin, {})[name] = ends

    def check_losses(self, topic: TopicContext, source: str, origin: str) -> dict[str, int]:
        """Stop if the topic has live keys that a Kafka topic lacks, after that may have lost deletes.

        Cost: nothing as a rule. After such a gap, the Kafka topic is read whole, once for each of its tables.
        """
        hazards: dict[Hazard, int] = {}
        is_checked = not self._accepts_loss and is_reported(topic.config, MISSING_KEYS)
        for name, ends in self._compacted.get(origin, {}).items():
            if not is_checked or name not in {known for known, _ in self._ends}:
                continue
            decoding = self._decoding
            if len(self._list_origins(name)) > 1:
                decoding = replace(decoding, settings={**decoding.settings, "table": str(parse_origin(origin)[0])})
            on_spark = self._lakes.start_spark().open_registered(topic.name)
            missing = find_missing_keys(on_spark, self._source, replace(self._connection, topic=name), decoding)
            if missing.count:
                hazard = Hazard(
                    f"The Kafka topic {name} no longer has {format_count(missing.count, 'key')} that the topic has."
                    " Kafka may have removed deletes before they were loaded (delete.retention.ms). Retention can be"
                    " the cause too.",
                    kind=MISSING_KEYS,
                    fix=f"After this load, delete such rows with {compare_hint(topic.name, 'repair')}, and run more"
                    " often.",
                    examples=missing.examples,
                    binding=Binding(f"{source} {name} {sorted(ends.items())}"),
                )
                hazards[hazard] = missing.count
        notices = apply_policy(topic.log, hazards)
        self._compacted.pop(origin, None)
        return notices

    def _list_origins(self, topic: str) -> set[str]:
        return {origin for state in self._index[topic].values() for origin in state["tables"]}

    @property
    def has_unscanned(self) -> bool:
        """Whether a partition ends after its scanned part."""
        return any(self._get(partition)["end"] < end for partition, end in self._ends.items())

    def find_demand(self, topic: TopicContext, source: str, origin: str) -> KafkaDemand | None:
        """Compare the ledger with the origin's ranges. Raise `Refused` if Kafka has deleted a part of the demand."""
        epoch = read_log_end(topic.log).epoch
        identity = f"kafka {source}"
        entries = ledger.read_entries(topic.log, identity)
        loaded = dict[Partition, int]()
        spans = Spans()
        for entry in entries.values():
            for (name, index), offset in ChangeStreamOffsets.of(entry).ends.items():
                loaded[name, index] = max(offset, loaded.get((name, index), 0))
        for name, partitions in self._index.items():
            if fnmatch.fnmatchcase(name, self._source.topic):
                for index, state in partitions.items():
                    partition = (name, int(index))
                    ranges = state["tables"].get(origin, [])
                    start = loaded.get(partition, 0)
                    pending = [(max(first, start), end) for first, end in ranges if end > start]
                    floor = self._floors.get(partition, 0) if partition in self._ends else state["end"]
                    if pending and pending[0][0] < floor:
                        self._report_loss(topic.name, partition, pending[0][0], floor)
                        state["tables"][origin] = [[max(first, floor), end] for first, end in ranges if end > floor]
                        pending = [(max(first, floor), end) for first, end in pending if end > floor]
                    if pending:
                        spans[partition] = pending[0][0], pending[-1][1]
        number = max((int(name.removeprefix("range ")) for name in entries), default=0)
        ends = find_accepted_offsets(topic.accepted, ledger.name_start(identity, _name_entry(number + 1)))
        accepted = {
            (name, index): (first, ends[f"{name}-{index}"])
            for (name, index), (first, _) in spans.items()
            if first < ends.get(f"{name}-{index}", 0)
        }
        return KafkaDemand(identity, origin, epoch, number, spans, accepted) if spans else None

    def count(self, demand: KafkaDemand) -> int:
        """Count the offsets. In a shared Kafka topic, some of them have the messages of other tables."""
        return sum(end - first for first, end in demand.spans.values())

    def _report_loss(self, subject: str, partition: Partition, first: int, end: int) -> None:
        loss = f"Kafka deleted the offsets [{first}, {end}) of {partition[0]}-{partition[1]} before they were loaded."
        remedy = f"load the lost changes with a new snapshot, or with {compare_hint(None, 'repair')}."
        if not self._accepts_loss:
            raise Refused(
                f"{subject}: {loss}",
                fix=f"To continue, set fail_on_data_loss = false on the database. Then {remedy}",
                name="SOURCE_TRUNCATED",
            )
        self._warn(f"{subject}: {loss} Now {remedy}")

    def read_chunk(self, demands: Sequence[KafkaDemand], known: Collection[str]) -> Chunk | None:
        """Read up to ``max_offsets`` messages, from the lowest offset that is needed in each partition."""
        needed = [item for demand in demands for item in demand.spans.items()]
        needed += [
            (part, (self._get(part)["end"], end)) for part, end in self._ends.items() if self._get(part)["end"] < end
        ]
        spans: Spans = {}
        for partition, (first, end) in needed:
            lowest, highest = spans.get(partition, (first, end))
            spans[partition] = min(first, lowest), max(end, highest)
        limit = max(self._source.max_offsets // len(spans), 1)
        ends = {partition: end for partition, (_, end) in spans.items()}
        spans = {partition: (first, min(end, first + limit)) for partition, (first, end) in spans.items()}
        stops = kafka_reader.find_newer_messages(self._spark, self._connection, spans, ends)
        spans |= {partition: (spans[partition][0], stop) for partition, stop in stops.items()}
        self._spans = {partition: (first, end) for partition, (first, end) in spans.items() if first < end}
        try:
            with kafka_reader.translate_errors(self._connection):
                messages = kafka_reader.read_topics(self._spark, self._connection, self._spans)
                return Chunk(KafkaRecords(messages, self._decoding), known)
        except kafka_reader.DataLoss:
            self._find_floors()
            self._spans = {}
            return None

    def _find_floors(self) -> None:
        """Find the log start of the partitions that have lost messages of the current chunk."""
        before = dict(self._floors)
        for partition, (first, _) in self._spans.items():
            connection = replace(self._connection, topic=partition[0])
            index = partition[1]
            end = self._ends[partition]
            floor = kafka_reader.fetch_first_offsets(self._spark, connection, [index], {index: end})[index]
            # A gap that compaction has left is no loss.
            if floor > first and kafka_reader.is_lost(self._spark, connection, index, (first, floor)):
                self._floors[partition] = floor
                state = self._get(partition)
                if state["end"] < floor:
                    self._report_loss(str(self._source), partition, state["end"], floor)
                    state["end"] = floor
        if self._floors == before:
            raise Conflict(f"{self._source} deleted messages while they were being read.", fix="Retry.")

    def add_to_index(self, chunk: Chunk) -> None:
        """Record the ranges of each table in the part of the chunk that was not scanned before."""
        found: dict[tuple[Partition, str], tuple[int, int]] = {}
        for group in sorted(chunk.groups, key=lambda group: (group["origin"] == NAMELESS, group["last"])):
            partition = group["topic"], group["partition"]
            state = self._get(partition)
            if group["last"] < state["end"]:
                continue
            state["last"] = max(state["last"] or [-1], [group["last"], group["last_ms"]])
            origins = [group["origin"]] if group["origin"] else self._list_tombstone_owners(group["topic"])
            if not origins:
                self._warn(STRAY_TOMBSTONES)
            for origin in origins:
                state["tables"].setdefault(origin, [])
                first, end = found.get((partition, origin), (group["first"], group["last"] + 1))
                found[partition, origin] = max(min(first, group["first"]), state["end"]), max(end, group["last"] + 1)
        for (partition, origin), span in found.items():
            _add_range(self._get(partition)["tables"][origin], span)
        for partition, (first, end) in self._spans.items():
            if first <= self._get(partition)["end"] < end:
                self._get(partition)["end"] = end

    def _list_tombstone_owners(self, topic: str) -> list[str]:
        """List the tables that a Kafka topic's tombstones without a table belong to, or may be the only deletes of."""
        if named := self._find_named_origin(topic):
            return [named]
        return [origin for origin in self._list_origins(topic) if omits_deletes(self._stream_index, origin)]

    def _find_named_origin(self, topic: str) -> str | None:
        """Return the table after which a Kafka topic is named. Tombstones without a table belong to it."""
        origins = self._list_origins(topic)
        tables = [parse_origin(origin)[0] for origin in origins]
        is_named = len(tables) == 1 and tables[0] is not None and f".{topic}".endswith(f".{tables[0].name}")
        return origins.pop() if is_named else None

    def find_share(self, demand: KafkaDemand) -> Share | None:
        """Return the demand's ranges that start inside the chunk, up to its end."""
        spans = {
            partition: (first, min(end, self._spans[partition][1]))
            for partition, (first, end) in sorted((demand.accepted or demand.spans).items())
            if partition in self._spans and first in range(*self._spans[partition])
        }
        if not spans:
            return None
        owned = {topic for topic, _ in spans if demand.origin in self._list_tombstone_owners(topic)}
        has_strays = any(self._find_named_origin(topic) is None for topic in owned)
        conditions = [
            (F.col("topic") == topic)
            & (F.col("partition") == index)
            & F.col("line").between(first, end - 1)
            & F.col("origin").isin(demand.origin, *([NAMELESS] if topic in owned else []))
            for (topic, index), (first, end) in spans.items()
        ]
        names = [f"{topic}-{index} [{first}, {end})" for (topic, index), (first, end) in spans.items()]
        ends = {partition: end for partition, (_, end) in spans.items()}
        state = ChangeStreamOffsets(ends, label=", ".join(names)).encode()
        # Only one append can follow a given entry.
        token = SourceToken.of(demand.source, [LedgerEntry(_name_entry(demand.number + 1), 0, "", more=state)])
        condition = functools.reduce(operator.or_, conditions)
        return Share(condition, token, demand.epoch, names, 0, is_all=spans == demand.spans, has_strays=has_strays)

    def locate(self, group: Row) -> str:
        """Name the partition and the offset."""
        return f"{group['topic']}-{group['partition']}, offset {group['first']}"


def _name_entry(number: int) -> str:
    return f"range {number}"


def _add_range(ranges: list[list[int]], span: tuple[int, int]) -> None:
    ranges.append(list(span))
    if len(ranges) > MAX_RANGES:
        # Combine the oldest two. The gap before an unloaded range must stay, or its expiry would count as a loss.
        _, end = ranges.pop(1)
        ranges[0][1] = end
