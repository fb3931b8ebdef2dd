"""What a topic had consumed when a key was erased, so that the same input cannot bring the key back.

Each input is a *name* with the position up to which it was read: a Kafka partition has an offset, a Delta table has a
version, and a file is read whole. A file is known by its content, even if it was renamed or compressed, and by its
path, even if it was edited. Names are stored as short digests. Positions only grow, so each erasure stores only the
positions that have advanced since the erasure before it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple, Protocol

from lakelog.ingest.sharing import FileIndex
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Note
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.source_positions import ChangeStreamOffsets, KafkaOffsets, StreamingBatch, TableVersion
from lakelog.log.stored_rows import select_entries
from lakelog.log.tokens import read_token_rows
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.config import LONG_MAX
from lakelog.model.names import parse_table_version
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import INHERITED_READS

Positions = dict[str, int]
# The name of the ledger entry for a read of a whole Delta table.
WHOLE_TABLE = "-1"


def _name(*parts: object) -> str:
    return hashlib.sha256("\n".join(map(str, parts)).encode()).hexdigest()[:16]


def _name_content(entry: LedgerEntry) -> list[str]:
    return [_name(entry.content), *([_name(entry.unpacked.digest)] if entry.unpacked else [])]


def list_positions(source: str, entry: LedgerEntry) -> Positions:
    """Return what a ledger entry has consumed. A database or a streaming query has no position that it reads twice."""
    position = entry.position
    if position is None:
        return dict.fromkeys([_name(source, entry.name), *_name_content(entry)], 1)
    if isinstance(position, ChangeStreamOffsets):
        return {_name(source, f"{topic}-{partition}"): end for (topic, partition), end in position.ends.items()}
    if isinstance(position, TableVersion):
        # The entry's content is the table's id.
        return {_name(entry.content): position.version + 1}
    return list_offsets(source, position.ends) if isinstance(position, KafkaOffsets) else {}


def list_offsets(source: str | None, ends: Mapping[Any, int]) -> Positions:
    """Return the positions of a Kafka source's partitions."""
    return {_name(source, partition): end for partition, end in ends.items()} if source else {}


def combine_positions(parts: Iterable[Mapping[str, int]]) -> Positions:
    """Return the highest position of each input."""
    highest: Positions = {}
    for part in parts:
        for name, position in part.items():
            highest[name] = max(position, highest.get(name, 0))
    return highest


class Load(NamedTuple):
    """A ledger entry with its source."""

    source: str
    entry: LedgerEntry

    @property
    def positions(self) -> Positions:
        """The positions after the load."""
        return list_positions(self.source, self.entry)

    @property
    def starts(self) -> Positions:
        """The positions before a load from Kafka or Delta, whose entry is named after them. Otherwise empty."""
        position = self.entry.position
        if isinstance(position, TableVersion):
            return {_name(self.entry.content): int(self.entry.name) + 1}
        if isinstance(position, KafkaOffsets):
            return list_offsets(self.source, position.parse_previous(self.entry.name))
        return {}


def read_loads(log: TopicLog) -> list[Load]:
    """Read what the ledger has consumed, including the input that was reverted or that a restore removed."""
    return [Load(row.source, ledger.to_entry(row)) for row in select_entries(read_token_rows(log, "TRUE"))]


def read_positions(log: TopicLog, end: LogEnd) -> Positions:
    """Return everything that the topic has consumed. A mirror has its position in the log end."""
    mirrored = list_offsets(end.tails[0].state.mirror, end.ends())
    return combine_positions([mirrored, *(load.positions for load in read_loads(log))])


def read_loaded_positions(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> Positions:
    """Return what `read_positions` does, and how far the topics that this one has replaced had read Delta tables."""
    parts = [read_positions(log, end)]
    for table_id, state in INHERITED_READS.read(properties).items():
        parts.append(list_positions("", LedgerEntry("", 0, table_id, more=state)))
    return combine_positions(parts)


def has_unrecorded_limits(log: TopicLog, uuids: Sequence[str]) -> bool:
    """Return whether one of these topics has an erasure by an earlier release, which did not record its limits."""
    recorded = {note.id for note in erased.read_notes(log, erased.LIMITS, uuids) if note.content["number"] >= 0}
    return any(erasure.id not in recorded for erasure in erased.read_erasures(log.spark, log.root, *uuids))


def settle_reload(log: TopicLog, uuids: Sequence[str]) -> None:
    """Give the erasures that were made while a replaced topic reloaded the positions at which the reload ended."""
    waiting = [note for note in erased.read_notes(log, erased.LIMITS, uuids) if note.content.get("is_reloading")]
    if waiting:
        settled = {"positions": read_positions(log, read_log_end(log)), "is_reloading": False}
        erased.update(log, [replace(note, content={**note.content, **settled}) for note in waiting])


class Reached(Protocol):
    """How far the input had come at each erasure."""

    def find_position(self, erasure: str, names: Sequence[str]) -> int:
        """Return the position of an input that has several names, or 0."""


class Consumed:
    """The positions at each erasure of a topic and its ancestors."""

    def __init__(self, limits: Iterable[Note]) -> None:
        # Reconstructed notes come first, by time: their negative numbers compare only within one reconstruction.
        self._limits = sorted(
            limits, key=lambda note: (max(note.content["number"], -1), note.at, note.content["number"])
        )
        self._ranks = {note.id: rank for rank, note in enumerate(self._limits)}

    def is_estimate(self, erasure: str) -> bool:
        """Return whether the positions of an erasure may include input that was read after it."""
        return erasure in self._ranks and bool(self._limits[self._ranks[erasure]].content.get("is_estimate"))

    def find_position(self, erasure: str, names: Sequence[str]) -> int:
        """Return how far an input, which has several names, was read before an erasure. 0 if it was not read."""
        if erasure not in self._ranks:
            return 0
        earlier = self._limits[: self._ranks[erasure] + 1]
        # The ledger of the replaced topic is gone, so all that is reloaded counts as consumed.
        if earlier[-1].content.get("is_reloading"):
            return LONG_MAX
        return max((note.content["positions"].get(name, 0) for note in earlier for name in names), default=0)


@dataclass(frozen=True)
class SourceInput:
    """The input of one append from a source. A mirror has no ``token``."""

    source: str
    token: SourceToken | None = None

    @cached_property
    def _files(self) -> FileIndex:
        return FileIndex(self.token.paths if self.token else ())

    @property
    def is_stream(self) -> bool:
        """Whether it is a batch of a streaming query, whose position only the query's checkpoint has."""
        entries = self.token.entries if self.token else ()
        return any(isinstance(entry.position, StreamingBatch) for entry in entries[:1])

    def find_first_new_line(self, src: str, consumed: Reached, erasure: str) -> int:
        """Return the ``line`` from which the records of a request's ``src`` had not been consumed before an erasure."""
        entries = self.token.entries if self.token else ()
        position = entries[0].position if entries else None
        if self.token is not None and position is None:
            files = self._find_files(self.token, src)
            names = [name for file in files for name in _name_content(file)]
            if self.token.compared == ledger.CORRECTION and not self.token.repeats_file:
                names += [_name(self.source, file.name) for file in files]
            return LONG_MAX if consumed.find_position(erasure, names) else 0
        if isinstance(position, TableVersion):
            named = parse_table_version(src)
            version = position.version if named is None else named
            return LONG_MAX if version < consumed.find_position(erasure, [_name(entries[0].content)]) else 0
        partition = src if isinstance(position, ChangeStreamOffsets) else src.rpartition("-")[2]
        return consumed.find_position(erasure, [_name(self.source, partition)])

    def may_repeat(self, src: str, consumed: Reached, erasure: str) -> bool:
        """Return whether a ``src`` may mix rows from before an erasure with new rows, in unknown places.

        That holds for a whole table, for a file that has grown, and for a known path whose ledger entry was removed
        by a restore or a replacement. The next file under a reused name is simply new.
        """
        token = self.token
        if token is None or not token.entries:
            return False
        if token.entries[0].position is not None:
            return token.entries[0].name == WHOLE_TABLE
        files = [file for file in self._find_files(token, src) if token.repeats_file or not file.revision]
        return bool(consumed.find_position(erasure, [_name(self.source, file.name) for file in files]))

    def has_changed(self, src: str, waiting: Reached, erasure: str) -> bool:
        """Return whether a ``src`` is a file that waited at an erasure, and may have been written on since."""
        token = self.token
        if token is None or not token.entries or token.entries[0].position is not None:
            return False
        files = [file for file in self._find_files(token, src) if not file.revision]
        return bool(waiting.find_position(erasure, [_name(self.source, file.name) for file in files]))

    def has_unread_versions(self, waiting: Reached, erasure: str, read_loaded: Callable[[], Positions]) -> bool:
        """Return whether it is a whole table, with rows that waited at an erasure and that no load has seen since."""
        entries = self.token.entries if self.token else ()
        if not entries or entries[0].position is None or entries[0].name != WHOLE_TABLE:
            return False
        name = _name(entries[0].content)
        position = waiting.find_position(erasure, [name])
        return position > 0 and position > read_loaded().get(name, 0)

    def _find_files(self, token: SourceToken, src: str) -> Sequence[LedgerEntry]:
        """Return the file of a ``src``, or all parts of a dump."""
        path = self._files.find(src)
        if path is None or len(token.paths) != len(token.entries):
            return token.entries
        return [token.entries[token.paths.index(path)]]
