"""Load the tables of one stream, which is read once for all of them.

The stream is read in chunks, and usually one is enough. The topics take their parts of the last chunk during their own
runs. Those of earlier chunks are appended at once, and reported by the runs later.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.lake_context import LakeContext
from lakelog.errors import UNSUPPORTED_FEATURE, Conflict, InvalidRecords, InvalidRequest, LakelogError, NotReady
from lakelog.ingest.columns import clean_name
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.kafka import DerivedTopic, describe_table
from lakelog.ingest.messages.routing import NAMELESS
from lakelog.ingest.messages.shapes import VOID, Shape, convert_to_shape, convert_to_type, merge_shapes
from lakelog.ingest.messages.tables import format_origin, parse_origin
from lakelog.ingest.messages.types import TableTypes
from lakelog.metadata.pause import obey_pause
from lakelog.model.acceptance import bind_input
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Taken, TakenBatch
from lakelog.model.retry import MAX_ATTEMPTS
from lakelog.model.text import format_count
from lakelog.sources.append import try_append
from lakelog.sources.databases.chunks import Chunk
from lakelog.sources.databases.config import Database
from lakelog.sources.databases.feed import Feed, Share
from lakelog.sources.databases.file_feed import FileFeed
from lakelog.sources.databases.index import StreamIndex
from lakelog.sources.databases.kafka_feed import KafkaFeed
from lakelog.sources.databases.readers import DatabaseReader, DatabaseSource, Lakes
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.protocol import Backlog, ProgressCallback, Source, build_batch, build_result, ignore_progress
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.context import TopicContext


@dataclass
class _Load:
    """One topic's progress. ``demand`` is current only if ``is_known``. That of a paused topic waits in the stream."""

    table: TableName
    topic: str
    batches: list[TakenBatch] = field(default_factory=list)
    error: LakelogError | None = None
    demand: Any = None
    is_known: bool = False
    is_paused: bool = False

    @property
    def origin(self) -> str:
        return str(format_origin(self.table, None))


class StreamReader(DatabaseReader):
    """Finds the tables in a stream's index and in its new messages. Threads may share its sources."""

    def __init__(self, database: Database, lakes: Lakes) -> None:
        super().__init__(database, lakes)
        self._chunk: Chunk | None = None
        self._loads: dict[TableName, _Load] = {}
        self._lock = threading.RLock()

    @cached_property
    def _index(self) -> StreamIndex:
        return StreamIndex(self.lakes.cheapest, f"{self.database.kind} {self.database.identity}")

    @cached_property
    def _feed(self) -> Feed[Any]:
        stream = self.database.stream
        warn = self.warnings.setdefault
        assert stream is not None
        if isinstance(stream, KafkaSource):
            accepts_loss = not self.database.section.get("fail_on_data_loss", True)
            return KafkaFeed(stream, self._index, self.lakes, warn, accepts_loss=accepts_loss)
        return FileFeed(stream, self._index, self.lakes, warn, self.database.includes)

    def list_tables(self) -> list[TableName]:
        """List the tables that have had messages."""
        return [table for origin in self._index["table"] if (table := parse_origin(origin)[0])]

    def discover(self, topics: Mapping[TableName, str], *, writes: bool) -> Iterator[None]:
        """Read chunks until the last one has everything that the topics still need."""
        feed = self._feed
        yield
        while True:
            pending = self._list_pending(topics if writes else {})
            shares = [None if self._chunk is None else feed.find_share(load.demand) for load in pending]
            if not feed.has_unscanned and all(share is not None and share.is_all for share in shares):
                break
            if any(shares):
                self.lakes.for_each(pending, lambda lakes, load: self._append(load, lakes.start_spark().spark))
                continue
            self._chunk = feed.read_chunk(
                [load.demand for load in pending], [load.origin for load in self._loads.values()]
            )
            for load in self._loads.values():
                load.is_known = False
            if self._chunk is not None:
                self._add_to_index(self._chunk)
                yield
                if writes:
                    self._index.save(self.lakes.start_spark())
        if writes and self.lakes.started is not None:
            self._index.save(self.lakes.started)

    def _list_pending(self, topics: Mapping[TableName, str]) -> list[_Load]:
        for table, topic in topics.items():
            self._refresh(self._loads.setdefault(table, _Load(table, topic)))
        active = [load for load in self._loads.values() if load.error is None and not load.is_paused]
        return [load for load in active if load.demand is not None]

    def _refresh(self, load: _Load) -> None:
        if not load.is_known and load.error is None:
            try:
                load.demand = self._find_demand(load)
                load.is_known = True
            except LakelogError as error:
                load.error = error

    def _find_demand(self, load: _Load) -> Any:
        source = f"{self.database.identity}/{load.table}"

        def find_in(lake: LakeContext) -> Any:
            topic = lake.open_registered(load.topic)
            load.is_paused = topic.pause is not None
            if not load.is_paused:
                notices = self._feed.check_losses(topic, source, load.origin)
                self.warnings |= {f"{load.topic}: {notice}": None for notice in notices}
            return self._feed.find_demand(topic, source, load.origin)

        try:
            return find_in(self.lakes.cheapest)
        except NotReady as error:
            # Only Spark reads a log whose types were widened.
            if error.name != UNSUPPORTED_FEATURE:
                raise
        return find_in(self.lakes.start_spark())

    def _add_to_index(self, chunk: Chunk) -> None:
        """Record a chunk's tables and their types, or raise `InvalidRecords` for messages without a table."""
        if chunk.unreadable:
            first = min(chunk.unreadable, key=lambda group: (group["topic"], group["partition"] or 0))
            count = sum(group["messages"] for group in chunk.unreadable)
            text = f"{self._feed.locate(first)}: {first['problem']} ({format_count(count, 'unreadable message')})."
            if not self.database.section.get("skip_unreadable"):
                raise InvalidRecords(
                    f"{text} The table of such a message is unknown, so the stream was not loaded past it. Correct it,"
                    f" or set skip_unreadable = true under [databases.{self.database.name}].",
                    problems=[],
                    count=count,
                )
            self.warnings[f"Skipped under skip_unreadable: {text}"] = None
        tables = self._index["table"]
        for group in filter(lambda group: group["origin"], chunk.groups):
            tables.setdefault(group["origin"], {}).update(
                {name: True for name in ("truncates", "shared") if group[name]}
            )
        omitting = {group["origin"] for group in chunk.groups if group["omits_deletes"]}
        for group in chunk.groups:
            if group["origin"] in omitting - {NAMELESS}:
                tables[group["origin"]]["omits_deletes"] = True
            elif group["origin"]:
                tables[group["origin"]].pop("omits_deletes", None)
        self._feed.add_to_index(chunk)
        for group in chunk.types:
            entry = tables[group["origin"]]
            entry["types"] = _combine_types(entry.get("types"), json.loads(group["types"]))

    def describe(self, table: TableName) -> DerivedTopic:
        """Derive the topic from the types in the index."""
        found = self._index["table"][str(format_origin(table, None))].get("types")
        if found is None:
            raise InvalidRequest("The stream has no row of it yet.")
        shapes = {side: _clean_names(shape) for side, shape in _parse_shapes(found).items()}
        has_key = shapes["key"] != VOID and not self.database.resolve(table).get("key_columns")
        assert self.database.stream is not None and isinstance(self.database.stream.decode, Mapping)
        types = TableTypes(shapes, found["positioned"], found["schemaless"], too_precise=set(found["too_precise"]))
        return describe_table(types, Decoding(self.database.stream.decode), () if has_key else self.choose_key(table))

    def open_source(self, table: TableName, topic: str) -> Source:
        """Return the source that takes the table's part of the last chunk."""
        mapping = RowMapping.of(where=self.database.resolve(table).get("where"))
        return TableOfStream(
            self, self._loads.get(table) or _Load(table, topic), f"{self.database.identity}/{table}", mapping
        )

    @obey_pause()
    def _append(self, load: _Load, spark: SparkSession) -> None:
        """Append a topic's part of the current chunk. An error ends that topic's load, but not the others."""
        lake = self.lakes.start_spark()
        if frames.can_share(spark):
            self._append_share(load, LakeContext.open(spark, lake.root, clock=lake.clock))
            return
        # The chunk belongs to one session, whose settings an append changes.
        with self._lock:
            self._append_share(load, lake)

    def _append_share(self, load: _Load, lake: LakeContext) -> None:
        for _ in range(MAX_ATTEMPTS):
            with self._lock:
                self._refresh(load)
                if self._chunk is None or load.error is not None or load.demand is None:
                    return
                if (share := self._feed.find_share(load.demand)) is None:
                    return
            load.is_known = False
            try:
                if self._try_share(load, share, lake.open_registered(load.topic)):
                    return
            except LakelogError as error:
                load.error = error
                return
        load.error = Conflict(
            f"{load.topic}: other processes loaded the stream first on {MAX_ATTEMPTS} attempts.", fix="Retry."
        )

    def _try_share(self, load: _Load, share: Share, topic: TopicContext) -> bool:
        """Append a share, in parts if necessary. Return False if another process has loaded some of it."""
        assert self._chunk is not None
        facts = self._index["table"][load.origin]
        # Each of these options makes every append dearer, so only the tables that need them get them.
        settings = {"truncate.handling.mode": "delete"} if facts.get("truncates") else {}
        settings |= {"table": str(load.table)} if facts.get("shared") or share.has_strays else {}
        count = sum(group["messages"] for group in self._chunk.groups if group["origin"] == load.origin)
        mapping = RowMapping.of(where=self.database.resolve(load.table).get("where"))
        with bind_input(lambda: share.token.binding):
            self._chunk.require_decodable(load.origin, topic.log)
        records = self._chunk.select(topic.spark, share.condition, count, settings)
        try:
            result = try_append(topic, records, share.token, share.epoch, mapping=mapping)
        except LakelogError as error:
            parts = self._feed.split_share(load.demand, share, error)
            if not parts:
                raise
            return all(self._try_share(load, part, topic) for part in parts)
        if result is not None:
            load.batches.append(build_batch(share.names, result, share.size_bytes))
        return result is not None

    def take(self, load: _Load, source: Source, spark: SparkSession) -> Taken:
        """Append what is left for a topic, and report all its appends."""
        self._append(load, spark)
        taken = self.report(load, source)
        load.batches = []
        if load.error is not None:
            load.error.details = {**load.error.details, "taken": taken.to_dict()}
            raise load.error
        return taken

    def count_waiting(self, load: _Load) -> int:
        """Count the files or offsets that wait for a paused topic."""
        return self._feed.count(load.demand) if load.is_paused and load.demand is not None else 0

    def report(self, load: _Load, source: Source) -> Taken:
        """Report a topic's appends so far."""
        files = sum(len(batch.names) for batch in load.batches) if self._feed.UNIT == "file" else len(load.batches)
        return build_result(load.topic, source, load.batches, kind=self._feed.UNIT, files=files)


@dataclass(frozen=True)
class TableOfStream(DatabaseSource):
    """One table of a database's stream, for the length of one command."""

    reader: StreamReader
    load: _Load
    name: str | None
    mapping: RowMapping

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""
        return f"{self.reader.database.kind} {self.name}"

    def __str__(self) -> str:
        return f"{self.reader.database.stream} {self.load.table}"

    def describe_expiry(self) -> str:
        """Say whether the stream expires its messages."""
        assert self.reader.database.stream is not None
        return self.reader.database.stream.EXPIRY

    def describe_settings(self) -> dict[str, Any]:
        """Return the settings of the stream and of the table."""
        assert self.reader.database.stream is not None
        return {**self.reader.database.stream.describe_settings(), "name": self.name, "where": self.mapping.where}

    def find_backlog(self, topic: TopicContext) -> Backlog | None:
        """Return what waits for a paused topic, or an empty backlog if the stream has nothing for this table."""
        load = self.load
        if waiting := self.reader.count_waiting(load):
            return Backlog(waiting, None, self.reader.report(load, self))
        is_idle = load.is_known and load.demand is None and load.error is None and not load.batches
        return Backlog(0, 0, self.reader.report(load, self)) if is_idle else None

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the table's new messages."""
        return self.reader.take(self.load, self, topic.spark)


def _parse_shapes(types: Mapping[str, Any]) -> dict[str, Shape]:
    from pyspark.sql.types import StructType

    shapes: dict[str, Shape] = convert_to_shape(StructType.fromJson(types["shapes"]))
    return shapes


def _clean_names(shape: Shape) -> Shape:
    return {clean_name(name): field for name, field in shape.items()} if type(shape) is dict else shape


def _combine_types(first: Mapping[str, Any] | None, second: dict[str, Any]) -> dict[str, Any]:
    """Combine two descriptions of a table, as `TableRouter.describe_tables` gives them."""
    if first is None:
        return second
    positioned = {first["positioned"], second["positioned"]} - {None}
    return {
        "shapes": convert_to_type(merge_shapes(_parse_shapes(first), _parse_shapes(second))).jsonValue(),
        "positioned": all(positioned) if positioned else None,
        "schemaless": first["schemaless"] or second["schemaless"],
        "too_precise": sorted({*first["too_precise"], *second["too_precise"]}),
    }
