"""Follow the tables of a PostgreSQL database through one replication slot, which is read once for all of them.

Each topic's ledger has its position in the log. The slot is only advanced, and may move back when the server crashes.
Before it is advanced, the stream's index records the last change of each table that the slot gives up. A topic whose
position is not beyond that change, because it was restored or has kept failing, reads its whole table again. So a table
without changes needs no commit, and no state of the slot can leave a topic wrong.

The changes are appended while the tables are discovered, so that the slot can be advanced at once. A full read needs
nothing that the slot has, and waits for its topic's run.
"""

from __future__ import annotations

import contextlib
import re
import threading
import uuid
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.errors import Conflict, Invalid, InvalidRecords, LakelogError
from lakelog.ingest.columns import clean_name, list_names
from lakelog.ingest.messages import pgoutput
from lakelog.ingest.messages.events import TableName
from lakelog.latest.erasure.erased_keys import describe_erased
from lakelog.metadata.pause import obey_pause
from lakelog.metadata.tail import read_log_end
from lakelog.model.acceptance import bind_input, bind_offsets, find_accepted_offsets
from lakelog.model.mapping import RowMapping
from lakelog.model.records import as_datetime
from lakelog.model.results import Taken, TakenBatch
from lakelog.model.results.databases import Compared
from lakelog.model.text import format_count, format_size
from lakelog.sources.databases import publication, safety_net
from lakelog.sources.databases.config import REPLICA_OF, Database
from lakelog.sources.databases.former_slots import PostgreSQLReader
from lakelog.sources.databases.readers import DatabaseSource, JdbcReader, Lakes
from lakelog.sources.databases.slot_chunks import Changed, Chunk, decode_chunk
from lakelog.sources.jdbc import failures, slot_loading
from lakelog.sources.jdbc.loading import load_table
from lakelog.sources.jdbc.reading import JdbcTableReader
from lakelog.sources.jdbc.slot import Checkpoint, LoggedTable, Server, Slot
from lakelog.sources.jdbc.slot_loading import LogPosition
from lakelog.sources.jdbc.state import ReadState, read_last_state
from lakelog.sources.protocol import Backlog, ProgressCallback, Source, build_batch, build_result, ignore_progress
from lakelog.storage import frames
from lakelog.storage.statement import small_statement

# The slot is read in chunks of whole transactions, each of which ends once it has this many messages.
CHUNK_MESSAGES = 2_000_000
# If the server has no room or time for that many, the chunks shrink down to this size.
MIN_CHUNK_MESSAGES = 1000
# With more rows to look up in a chunk, a table is compared in full.
MAX_LOOKUPS = 100
# Without changes to its tables, the slot is advanced after this much log, the usual size of one log file.
IDLE_ADVANCE_BYTES = 16 << 20
# How long the slot keeps the changes of a topic that fails to load them.
HOLD_MS = 3_600_000
RETAINED_WARNING_BYTES = 1 << 30
# The name under which the id of a hazard has the position at which its load ends.
LOG_END = "log"


class _Pending(NamedTuple):
    """A table that has changes to append, after the ledger entry ``last`` in this epoch of its topic."""

    load: _Load
    last: ReadState
    epoch: int


@dataclass
class _Load:
    """One table that is followed through the slot, and what this command has done for its topic.

    Attributes:
        entry: The table's part of the index. ``generation`` changes when its rows may have changed without the log.
            ``released`` is the last change that the slot has given up, and ``held_since`` when it began to wait.
        position: The topic's position, or None if it must read the whole table.
        waiting: The number of changes that the slot keeps for the topic.
        repaired: What the safety net has repaired, as in `Taken.compared`.
    """

    topic: str
    reader: JdbcTableReader
    logged: LoggedTable
    layout: pgoutput.Layout
    entry: dict[str, Any] = field(default_factory=dict)
    position: int | None = None
    batches: list[TakenBatch] = field(default_factory=list)
    error: Exception | None = None
    waiting: int = 0
    repaired: dict[str, int] = field(default_factory=dict)

    @property
    def is_current(self) -> bool:
        """Whether the topic has the changes that have been read from the slot."""
        return self.position is not None and self.error is None

    @property
    def stamp(self) -> str:
        return slot_loading.build_stamp(self.reader, self.entry["generation"])

    def name_position(self) -> str:
        """Return where the next append starts, for the id of a hazard."""
        return f"{self.reader.source.identity} {self.position}"

    def build_conflict(self) -> Conflict:
        return Conflict(f"{self.topic}: another process loaded or restored the topic meanwhile.", fix="Retry later.")


@contextlib.contextmanager
def _keep_error(load: _Load) -> Iterator[None]:
    """Leave an error for the topic's run to report. One table must stop neither the others nor the slot."""
    try:
        yield
    except Exception as error:
        load.error = error


def open_jdbc_reader(database: Database, lakes: Lakes) -> JdbcReader:
    """Return the reader for a database that has no stream."""
    if "slot" in database.section:
        return SlotReader(database, lakes)
    is_postgresql = database.section["jdbc"].startswith("jdbc:postgresql:")
    return (PostgreSQLReader if is_postgresql else JdbcReader)(database, lakes)


class SlotReader(PostgreSQLReader):
    """Finds the tables in the catalog. Those that the log cannot serve are queried, as without a slot."""

    def __init__(self, database: Database, lakes: Lakes) -> None:
        super().__init__(database, lakes)
        self._loads: dict[TableName, _Load] = {}
        self._checkpoint: Checkpoint | None = None
        self._lock = threading.Lock()
        self._retained_bytes: int | None = None
        self._chunk_messages = CHUNK_MESSAGES

    @cached_property
    def _slot(self) -> Slot:
        return self._build_slot(self.database.section["slot"])

    @property
    def _state(self) -> dict[str, Any]:
        """The slot's entry: the ``publication``, the position that was ``scanned``, and the ``tables``."""
        state: dict[str, Any] = self._index["slot"].setdefault("state", {})
        return state

    def discover(self, topics: Mapping[TableName, str], *, writes: bool) -> Iterator[None]:
        """Check the server, let the topics be created, and then append their changes and advance the slot."""
        server, logged, tables = self._slot.read_catalog()
        self._tables = {item.table: item for item in tables}
        try:
            self._check_server(server, logged, writes=writes)
            yield from super().discover(topics, writes=writes)
            if writes:
                self._read_slot(server, logged, set(topics.values()))
        except LakelogError:
            # The slot keeps growing for as long as runs fail.
            self._report_retained(server)
            raise

    def _check_server(self, server: Server, logged: Mapping[int, LoggedTable], *, writes: bool) -> None:
        """Raise `InvalidConfig` if an administrator has to act first."""
        self._require_own_slot(self._slot, exists=server.has_slot)
        self._slot.require_usable(server)
        if server.publication is None or not writes:
            wanted = [load.logged for load in self._plan_loads(server, logged, None).values()]
            publication.require_publication(self._slot, server, wanted)
            if not writes:
                for statement in publication.plan_statements(self._slot, server, wanted, logged.values(), self._warn):
                    self._warn(f"The next run executes {statement}")

    @obey_pause()
    def _read_slot(self, server: Server, logged: Mapping[int, LoggedTable], topics: set[str]) -> None:
        """Bring the publication and the slot up to date, and append the changes of the given topics."""
        # The slot waits for a paused topic as for one that this command leaves out.
        topics = topics - {name for name, topic in self._topics.items() if topic.pause}
        loads = self._plan_loads(server, logged, self._topics)
        wanted = [load.logged for load in loads.values()]
        for statement in publication.plan_statements(self._slot, server, wanted, logged.values(), self._warn):
            try:
                logged = self._slot.read_catalog(after=statement).logged
            except LakelogError as error:
                if server.publication is None:
                    raise
                # An index that is being built on a new table must not stop the others.
                self._warn(f"{statement} failed, and the next run tries again. {error}")
        # A slot without a table would only fill the server's disk, as after a mistyped include.
        if not loads and not server.has_slot:
            return
        server = self._open_slot(server)
        self._claim_slot(self._slot.name)
        for table, load in loads.items():
            load.logged = logged.get(load.logged.oid, load.logged)
            if load.logged.is_published:
                self._loads[table] = load
        self._update_entries(server)
        self._follow_within_limit(server, topics)
        self._verify(topics)

    @cached_property
    def _topics(self) -> dict[str, TopicContext]:
        """All topics, including those that this command leaves out."""
        lake = self.lakes.start_spark()
        topics = {}
        if lake.is_lake():
            for name in lake.list_topics():
                with contextlib.suppress(LakelogError):
                    topics[name] = lake.open_registered(name)
        return topics

    def _plan_loads(
        self, server: Server, logged: Mapping[int, LoggedTable], topics: Mapping[str, TopicContext] | None
    ) -> dict[TableName, _Load]:
        """Choose the tables that the log can serve: those that have one of the topics, or else those that would."""
        loads = {}
        for table in filter(self.database.includes, self.list_tables()):
            name = self.database.name_topic(table, is_default=self.is_default(table))
            topic = None if topics is None else topics.get(name)
            if topic is not None and topic.config.text(REPLICA_OF) != self.database.label(table):
                continue
            oid = int(self._tables[table].identity or 0)
            if oid not in logged or (topics is not None and topic is None):
                continue
            try:
                source = replace(self.open_table(table), cursor=None)
                reader = JdbcTableReader(self.lakes.start_spark().spark, source)
            except Invalid:
                # The plan or the topic's run reports it.
                continue
            chosen = [*map(clean_name, self.database.resolve(table).get("key_columns", ()))]
            key = list_names("key", topic.types.key) if topic else chosen or next(iter(reader.keys), [])
            if not key:
                continue
            if reason := slot_loading.explain_unfollowed(reader, key, logged[oid], server):
                self._warn(f"{table} is queried in each run, and not read from the slot. {reason}")
            else:
                loads[table] = _Load(
                    name, reader, logged[oid], slot_loading.build_layout(reader, key, logged[oid], server)
                )
        return loads

    def _open_slot(self, server: Server) -> Server:
        """Create the slot if necessary. Start over if it is not where the index expects it, or was not there before."""
        state = self._state
        name = self._slot.name
        is_missing = not server.has_slot or server.is_lost
        is_known = (state.get("name"), state.get("publication")) == (name, server.publication)
        if not is_missing and is_known and server.confirmed <= state["scanned"] <= server.end:
            return server
        if not is_missing and is_known and self._slot.read_server().end >= state["scanned"] > server.end:
            raise self._build_conflict()
        if state.get("name") == name:
            cause = "was lost or dropped" if is_missing else "or its publication was changed by something else"
            self._warn(f"The slot {name} {cause}, so each of its tables is compared in full once.")
        if is_missing:
            self._slot.create(replacing=server.has_slot)
        else:
            # Decoding fails for changes from before the publication existed.
            self._slot.advance(self._slot.read_server().end)
        server = self._slot.read_server()
        state.clear()
        state.update(name=name, publication=server.publication, scanned=server.confirmed, tables={})
        return server

    def _build_conflict(self) -> Conflict:
        return Conflict(
            f"{self.database.name}: another process is reading the slot {self._slot.name}.", fix="Retry later."
        )

    def _update_entries(self, server: Server) -> None:
        """Give a table a new generation if its fingerprint or one of its partitions has changed."""
        # A slot moves back in a crash, but also in a restore or a failover, after which the log has other changes.
        is_rewound = self._state.get("started") != server.started and server.confirmed < self._state["scanned"]
        self._state["started"] = server.started
        entries = {}
        for load in self._loads.values():
            table = load.logged
            entry = self._state["tables"].get(str(table.oid), {})
            known = entry.get("partitions", {})
            # A new partition that is still empty changes no row.
            current = {oid: text for oid, text in table.partitions.items() if oid in known or oid not in table.empty}
            if (entry.get("fingerprint"), known) != (table.fingerprint, current):
                entry = {"generation": uuid.uuid4().hex, "fingerprint": table.fingerprint, "released": 0}
                safety_net.restart(entry, self.lakes.cheapest.clock())
            elif is_rewound:
                safety_net.restart(entry, None)
            is_risky = publication.is_risky(server, table)
            if is_risky and not entry.get("is_risky"):
                self._warn(
                    f"{table.name} has REPLICA IDENTITY FULL, so a virtual generated column would make its updates"
                    f" fail. Before adding one, run {self._slot.format_change('DROP', [table])}"
                )
            load.entry = entries[str(table.oid)] = {**entry, "partitions": table.partitions, "is_risky": is_risky}
        self._state["tables"] = entries

    def _verify(self, topics: set[str]) -> None:
        """Let the safety net check what is due. A table that is locked, or whose check fails, waits for a later run."""
        lake = self.lakes.start_spark()
        due = []
        for load in self._loads.values():
            share = safety_net.find_due_share(load.reader, load.entry, load.logged.estimated_rows, lake.clock())
            if share and load.topic in topics and load.is_current and not load.logged.is_locked:
                safety_net.claim(load.reader, load.entry, lake.clock())
                due.append((load, share))
        self._index.overwrite(lake)
        checks = []
        for load, share in due:
            with self._warn_if_unchecked(load):
                rows = load.logged.estimated_rows
                checks.append(
                    (
                        load,
                        safety_net.DigestCheck(lake.open_registered(load.topic), load.reader, load.entry, rows, share),
                    )
                )
        is_settled = not any(check.has_suspects for _, check in checks) or self._catch_up(topics)
        for load, check in checks:
            with self._warn_if_unchecked(load):
                if load.is_current and (is_settled or not check.has_suspects) and (found := check.finish()):
                    self._report_repair(load, found)
        if checks and self._reload_index():
            for load, check in checks:
                load.entry.update(check.progress)
            self._index.overwrite(lake)

    def _reload_index(self) -> bool:
        """Adopt what other runs have stored during a check. Return whether each table still has its generation."""
        del self._index
        for load in self._loads.values():
            entry = self._state.get("tables", {}).get(str(load.logged.oid), {})
            if entry.get("generation") != load.entry["generation"]:
                return False
            load.entry = entry
        return True

    @contextlib.contextmanager
    def _warn_if_unchecked(self, load: _Load) -> Iterator[None]:
        try:
            yield
        # One table must not stop the others.
        except Exception as error:
            self._warn(f"{load.topic} could not be compared with its table, and a later run tries again. {error}")

    def _catch_up(self, topics: set[str]) -> bool:
        """Append the changes that have come during this command, and return whether the topics now have them all."""
        server, logged, _ = self._slot.read_catalog()
        known = [load.logged for load in self._loads.values()]
        is_unaltered = all(table.oid in logged and table.is_defined_like(logged[table.oid]) for table in known)
        if not is_unaltered or not self._reload_index():
            return False
        for load in self._loads.values():
            # The rows that were looked up are older than these changes.
            load.layout = load.layout._replace(moved=None)
        try:
            return self._follow_within_limit(server, topics)
        except Conflict:
            # Another run is reading the slot. What this one has appended can still be published.
            return False

    def _report_repair(self, load: _Load, found: Compared) -> None:
        if found.erased:
            self._warn(f"{load.topic} {describe_erased(found.erased)}")
        if wrong := found.missing + found.different + found.extra:
            load.repaired = {"inserted": found.missing, "updated": found.different, "deleted": found.extra}
            load.repaired["missed"] = wrong
            outcome = (
                "They were repaired. The table was changed without a trace in the log, the server was restored, or the"
                " topic was changed by something else."
                if found.failure is None
                else f"{found.repaired:,} could be repaired. The topic rejects the others, as with a failed check."
            )
            self._warn(
                f"{load.topic} had {format_count(wrong, 'wrong row')} ({found.missing:,} missing, {found.extra:,}"
                f" extra, {found.different:,} different), such as the key {found.examples[0]['key']}. {outcome}"
            )

    def _follow_within_limit(self, server: Server, topics: set[str]) -> bool:
        """`_follow`, in smaller chunks if one exceeds the user's limit on temporary files or on time."""
        try:
            return self._follow(server, topics)
        except LakelogError as error:
            if not re.search(failures.EXCEEDED_LIMIT, str(error)) or self._chunk_messages <= MIN_CHUNK_MESSAGES:
                raise
        self._chunk_messages //= 8
        return self._follow_within_limit(server._replace(confirmed=self._slot.read_server().confirmed), topics)

    def _follow(self, server: Server, topics: set[str]) -> bool:
        """Append the changes to the given topics, and advance the slot. Return whether the log was read to its end."""
        confirmed = server.confirmed
        advanced = server
        while True:
            chunk = self._read_chunk(server.end, confirmed)
            if self._look_up_moved_rows(chunk):
                chunk = self._read_chunk(server.end, confirmed)
            self._load_chunk(chunk, server, topics)
            position = self._release(chunk, confirmed, topics)
            self._index.overwrite(self.lakes.start_spark())
            if position > confirmed:
                advanced = self._slot.advance(position)
                confirmed = position
            if chunk.is_last or position < chunk.end:
                break
        self._report_retained(advanced)
        return chunk.is_last

    def _look_up_moved_rows(self, chunk: Chunk) -> bool:
        """Query the large values that the log left out of rows with a new key. Return whether the decoder got any."""
        has_found = False
        for load in self._loads.values():
            if chunk.changed.get(load.logged.oid, Changed()).last_reload < 0 or load.logged.is_locked:
                continue
            reloads = chunk.rows.filter(f"relation = {load.logged.oid} AND operation = '{pgoutput.RELOAD}'")
            keys = [texts for (texts,) in reloads.select("texts").limit(MAX_LOOKUPS + 1).collect()]
            if len(keys) <= MAX_LOOKUPS and None not in keys:
                # The table is then read in full, which reports a lasting error.
                with contextlib.suppress(LakelogError):
                    load.layout = load.layout._replace(
                        moved=slot_loading.look_up_rows(load.reader, [*map(tuple, keys)])
                    )
                    has_found = True
        return has_found

    def _read_chunk(self, end: int, confirmed: int) -> Chunk:
        assert self.database.connection is not None
        layouts = {load.logged.oid: load.layout for load in self._loads.values()}
        spark = self.lakes.start_spark().spark
        # A message takes at least this much log.
        most_messages = (end - confirmed) // 24
        with self.database.connection.translate_errors(), small_statement(spark, most_messages):
            messages = self._slot.peek(max(end, confirmed), self._chunk_messages)
            chunk = decode_chunk(messages, layouts, end=end, limit=self._chunk_messages)
        if self._slot.read_server().confirmed > confirmed:
            raise self._build_conflict()
        return chunk

    def _load_chunk(self, chunk: Chunk, server: Server, topics: set[str]) -> None:
        """Find each topic's position, and append its part of a chunk."""
        pending = []
        for load in self._loads.values():
            if load.error is None:
                with _keep_error(load):
                    found = self._find_pending(load, chunk, server)
                    pending += [found] if found and load.topic in topics else []
        if frames.can_share(chunk.rows.sparkSession):
            self.lakes.for_each(pending, lambda lakes, item: self._append(lakes, item, chunk))
        else:
            for item in pending:
                self._append(self.lakes, item, chunk)

    def _find_pending(self, load: _Load, chunk: Chunk, server: Server) -> _Pending | None:
        """Set a topic's position, unless its table has to be read in full. Return None if it has nothing to append."""
        log = self._topics[load.topic].log
        changed = chunk.changed.get(load.logged.oid, Changed())
        # The epoch is read first, so that a restore after either read fences the append.
        epoch = read_log_end(log).epoch if changed.changes else 0
        last = read_last_state(log, load.reader.source.identity)
        load.position = None
        if last is None or last.log is None or last.topic != log.uuid:
            return None
        stamp, position, open_transaction = LogPosition(**last.log)
        if (
            stamp != load.stamp
            or max(load.entry["released"], changed.last_reload) >= position
            or (open_transaction is not None and open_transaction < server.oldest_transaction)
            # The topic may lack the row that a partial update makes match.
            or (changed.last_partial >= position and load.reader.source.mapping.where)
        ):
            return None
        load.position = position
        return _Pending(load, last, epoch) if changed.last >= position else None

    @obey_pause()
    def _append(self, lakes: Lakes, pending: _Pending, chunk: Chunk) -> None:
        """Append a table's part of a chunk. The changes for which a hazard was accepted get an append of their own."""
        load = pending.load
        with _keep_error(load):
            topic = lakes.start_spark().open_registered(load.topic)
            accepted = find_accepted_offsets(topic.accepted, load.name_position()).get(LOG_END, chunk.end)
            end = min(accepted, chunk.end)
            self._append_part(topic, pending, chunk, end)
            if load.position is None:
                return
            if chunk.changed[load.logged.oid].last >= end and end < chunk.end:
                last = read_last_state(topic.log, load.reader.source.identity)
                if last is None or last.number != pending.last.number + 1:
                    raise load.build_conflict()
                self._append_part(topic, pending._replace(last=last), chunk, chunk.end)

    def _append_part(self, topic: TopicContext, pending: _Pending, chunk: Chunk, end: int) -> None:
        load = pending.load
        position = load.position
        assert position is not None
        changed = chunk.changed[load.logged.oid]
        binding = bind_offsets(load.name_position(), {LOG_END: end})
        try:
            with bind_input(lambda: binding):
                result, label = slot_loading.append_changes(
                    topic,
                    load.reader,
                    chunk.select(topic.spark, load.logged.oid, position, end),
                    pending.last,
                    end=end,
                    epoch=pending.epoch,
                    partial=changed.last_partial >= position,
                    may_be_infinite=changed.last_infinite >= position,
                    is_few=changed.is_few,
                )
        except InvalidRecords:
            # A full read changes the column's type, or names the row, or finds that it has been corrected since.
            load.position = None
            return
        if result is None:
            raise load.build_conflict()
        load.batches.append(build_batch([label], result))
        load.position = end

    def _release(self, chunk: Chunk, confirmed: int, topics: set[str]) -> int:
        """Record in the index what the slot is about to give up, and return the position to advance it to."""
        target = chunk.end
        unread = [load for load in self._loads.values() if load.position is None and load.logged.oid in chunk.changed]
        # A full read in another process continues from a position that it has yet to store. If the slot gave up the
        # changes after that, the table would be read again, and with overlapping runs again and again.
        if unread and self.lakes.list_running_elsewhere([load.topic for load in unread]):
            return confirmed
        for load in self._loads.values():
            entry = load.entry
            changed = chunk.changed.get(load.logged.oid, Changed())
            if load.position is not None and load.position <= changed.last:
                if self._can_wait(load, chunk, confirmed, is_left_out=load.topic not in topics):
                    entry["released"] = load.position - 1
                    load.waiting = changed.changes
                    target = min(target, load.position)
                    continue
                self._warn(f"{load.topic} is too far behind for the slot to wait. It will compare its whole table.")
                load.position = None
            entry.pop("held_since", None)
            entry["released"] = max(entry["released"], changed.last)
        is_worthwhile = chunk.changed or not chunk.is_last or target - self._state["scanned"] >= IDLE_ADVANCE_BYTES
        if is_worthwhile:
            self._state["scanned"] = max(self._state["scanned"], target)
        return max(confirmed, min(target, self._state["scanned"]))

    def _can_wait(self, load: _Load, chunk: Chunk, confirmed: int, *, is_left_out: bool) -> bool:
        """Return whether the slot keeps the changes that a topic lacks."""
        if not chunk.is_last:
            return False
        # A topic that this command leaves out may have a schedule of its own, however slow.
        if is_left_out and chunk.end - confirmed <= RETAINED_WARNING_BYTES:
            return True
        now = self.lakes.cheapest.clock()
        return bool(now - load.entry.setdefault("held_since", now) < HOLD_MS)

    def _report_retained(self, server: Server) -> None:
        self._retained_bytes = max(0, server.end - (server.retained_from or server.end))
        if self._retained_bytes > RETAINED_WARNING_BYTES:
            self._warn(
                f"The slot {self._slot.name} keeps {format_size(self._retained_bytes)} of log on the server. Look for a"
                " long transaction or a failing or paused topic, and limit it with max_slot_wal_keep_size. To stop"
                f" replicating, run {self._slot.format_removal()}"
            )

    def open_source(self, table: TableName, topic: str) -> Source:
        """Return the source that reports a table's changes or reads it in full, or else an ordinary JDBC source."""
        load = self._loads.get(table)
        if load is None:
            return super().open_source(table, topic)
        if load.position is None:
            self._survey.add(load.reader.source)
        return TableOfSlot(self, load, load.reader.source.name, load.reader.source.mapping)

    def report(self, load: _Load) -> Taken:
        """Report the changes that were appended to a topic."""
        verified = None if load.position is None else load.entry.get("verified")
        return build_result(
            load.topic,
            load.reader.source,
            load.batches,
            kind="read",
            compared=load.repaired,
            retained_bytes=self._retained_bytes,
            verified_at=None if verified is None else as_datetime(verified),
        )

    def take(self, load: _Load, topic: TopicContext) -> Taken:
        """Report a topic's appends, after reading its whole table if that is necessary."""
        taken = self.report(load)
        load.batches = []
        if isinstance(load.error, LakelogError):
            load.error.details = {**load.error.details, "taken": taken.to_dict()}
        if load.error is not None:
            raise load.error
        if load.position is not None:
            return taken
        with self._lock:
            self._checkpoint = checkpoint = self._checkpoint or self._slot.take_checkpoint()
        source = load.reader.source
        last = read_last_state(topic.log, source.identity)
        is_new = last is None or last.log is None or last.log["stamp"] != load.stamp
        position = LogPosition(load.stamp, checkpoint.position, checkpoint.open_transaction if is_new else None)
        reader = JdbcTableReader(topic.spark, source)
        summary = self._survey.find(source)
        reader.plain_rows = None if summary is None or summary.unusual else summary.rows
        whole = load_table(topic, source, log=position._asdict(), reader=reader)
        load.position = checkpoint.position
        load.batches = [*taken.batches, *whole.batches]
        taken = replace(self.report(load), compared=whole.compared)
        load.batches = []
        return taken


@dataclass(frozen=True)
class TableOfSlot(DatabaseSource):
    """One table of a database's slot, for the length of one command."""

    reader: SlotReader
    load: _Load
    name: str | None
    mapping: RowMapping

    @property
    def identity(self) -> str:
        """The key in the ledger, which is that of the table without a slot."""
        return self.load.reader.source.identity

    def __str__(self) -> str:
        return str(self.load.reader.source)

    def describe_expiry(self) -> str:
        """Say what happens to the changes that wait in the slot."""
        return (
            "Decide soon: the slot keeps the server's log only for a while. After that, the table is compared in full,"
            " and a history lacks the changes in between."
        )

    def describe_settings(self) -> dict[str, Any]:
        """Return the table's settings and the slot's name."""
        return {**self.load.reader.source.describe_settings(), "slot": self.reader.database.section["slot"]}

    def find_backlog(self, topic: TopicContext) -> Backlog | None:
        """Return the changes that the slot keeps for a failed or paused topic, or an empty backlog if it had none."""
        load = self.load
        if load.waiting:
            return Backlog(load.waiting, None, self.reader.report(load))
        is_idle = load.is_current and not load.batches
        return Backlog(0, 0, self.reader.report(load)) if is_idle else None

    def find_due_time(self, compared: int) -> int:
        """Return the time of the table's next comparison."""
        return self.load.reader.source.find_due_time(compared)

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Report the table's changes, or read it in full."""
        return self.reader.take(self.load, topic)
