"""The source ledger: a permanent record of ingested files, committed atomically with their records.

Entries are control rows in partition -1. They are hashed by source into 16 segments, separate from the tokens, so that
appends from different sources rarely conflict. Entries survive cleaning and truncation. Those of files never
expire; old positions of other sources are deleted by `maintenance.ledger_trimming`.

A restore that removes a file's records also withdraws its entry, so the file can be ingested again. A restore that
brings the records back reinstates the entry. An export and a copy carry the ledger to the new topic.
"""

from __future__ import annotations

import datetime
import hashlib
import json
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from lakelog.log.source_positions import (
    ChangeStreamOffsets,
    DatabaseRead,
    SourcePosition,
    TableVersion,
    find_superseded,
    parse_position,
)
from lakelog.log.stored_rows import LEDGER_ROW_TYPE, LedgerRow, build_entry_key, select_entries
from lakelog.log.tokens import TOKEN_PARTITION, TOKEN_SEGMENTS, Token, encode_result, match_digests, read_token_rows
from lakelog.model.acceptance import Binding, bind_offsets
from lakelog.model.hazards import Hazard
from lakelog.model.names import format_sql_list
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache

ROW_TYPE = LEDGER_ROW_TYPE
# The kinds of input whose records are chosen by comparing it with the topic's rows.
DUMP = "dump"
CORRECTION = "correction"
# The fields of an entry that are stored only if they are set.
OPTIONAL_FIELDS = ("revision", "unpacked", "dump", "skipped", "settings", "is_empty", "is_kept")


class _CacheKey(NamedTuple):
    """The key of a source's entries in the commit cache."""

    sources: tuple[str, ...]


class Unpacked(NamedTuple):
    """The size and the SHA-256 digest of a compressed file's uncompressed content."""

    size: int
    digest: str


class Placement(NamedTuple):
    """The place of a late file: a file that belongs before files that its source has already loaded.

    Attributes:
        later: The ledger keys of the loaded files that should follow the late file, oldest first.
        hazard: The message to report if the late file is appended as the newest, and overwrites newer changes.
        is_certain: The file is known to be late, and takes this place. Otherwise it is appended as the newest.
    """

    later: tuple[str, ...]
    hazard: Hazard
    is_certain: bool


class InputPart(NamedTuple):
    """A file, a dump or a table version among the input of an append.

    Attributes:
        path: What its records name as their origin. All files of a dump have one path.
        time: When its changes happened, if that is known.
        token: The token that it would have in an append of its own, if the entries do not tell.
    """

    path: str
    time: datetime.datetime | None = None
    token: str = ""


@dataclass(frozen=True)
class LedgerEntry:
    """One ingested item of a source, such as a file.

    Attributes:
        name: Its name within the source.
        size: Its size in bytes.
        content: The SHA-256 digest of its content.
        modified: Its modification time in nanoseconds.
        taken_ms: The ingestion time in milliseconds.
        more: The stored form of its `position`.
        reverted: The file's records were reverted. A file with other content may take its name.
        reload: The reverted file is to be loaded again, even if it is unchanged.
        unplaced: The reverted file's load is no longer in the log, so only its name can position a correction.
        revision: The number of earlier files of this name.
        unpacked: For a compressed file, the size and digest of the uncompressed content.
        dump: The name of the dump that it is a part of, if any.
        skipped: Why the file was not loaded, if it is a copy or was set aside.
        settings: For a file that was set aside, a digest of the settings under which it failed.
        is_empty: None of its records were appended.
        is_kept: The file was gone at a backfill, which copied its records into a load that has no files.
        has_final_break: Its content ends with a line break. None unless it is a file that was loaded in format 3.
        earlier: The entries that it has replaced under its name, oldest first.
    """

    name: str
    size: int
    content: str
    modified: int = 0
    taken_ms: int = 0
    more: Mapping[str, Any] | None = None
    reverted: bool = False
    revision: int = 0
    unpacked: Unpacked | None = None
    dump: str = ""
    skipped: str = ""
    settings: str = ""
    reload: bool = False
    unplaced: bool = False
    is_empty: bool = field(default=False, compare=False)
    is_kept: bool = field(default=False, compare=False)
    has_final_break: bool | None = field(default=None, compare=False)
    earlier: tuple[LedgerEntry, ...] = field(default=(), compare=False, repr=False)

    @property
    def position(self) -> SourcePosition | None:
        """What the source needs to resume after this item, or None for a file."""
        return parse_position(self.more)

    @property
    def delivery(self) -> str:
        """The name by which the file is ordered: its dump's name if it is a part, and otherwise its own name."""
        return self.dump or self.name

    @property
    def key(self) -> str:
        """The identity under which an input loads only once: its name, plus the revision if the name is reused."""
        return build_entry_key(self.name, self.revision)


def name_start(source: str, entry: str) -> str:
    """Return the `Binding.input` of a source's load, given the name of its entry, which says where it starts."""
    return f"{source}\n{entry}"


def bind_files(entries: Iterable[LedgerEntry]) -> Binding:
    """Tie an accepted hazard to the names and the content of a source's files."""
    return Binding("\n".join(f"{entry.name}\t{entry.content}" for entry in entries))


def _skip_change_check() -> None:
    """Do nothing. This is the default for inputs that cannot be checked for changes."""


@dataclass(frozen=True)
class SourceToken(Token):
    """A token that writes ledger entries and blocks the append if any of them is already in the log.

    ``unchanged`` raises an error if the input no longer matches the entries. ``compared`` is `DUMP`, `CORRECTION` or
    empty. The entries store it, so that a revert notices such an input even if it appended nothing. A correction
    with a ``placement`` is a late file; any other correction replaces a reverted file. ``parts`` has each file in the
    order of the entries, or a whole dump, or each version of a table. It is empty if no input is read.
    ``repeats_file`` means that the file has grown, and starts with the rows of its previous revision.
    ``day`` is the date in the name of a dump. ``may_be_dump`` asks to check a file of changes for being a full dump.
    """

    source: str = ""
    entries: tuple[LedgerEntry, ...] = ()
    unchanged: Callable[[], None] = _skip_change_check
    compared: str = ""
    placement: Placement | None = None
    parts: tuple[InputPart, ...] = ()
    repeats_file: bool = False
    day: datetime.date | None = None
    may_be_dump: bool = False

    @classmethod
    def of(
        cls, source: str, entries: Sequence[LedgerEntry], unchanged: Callable[[], None] = _skip_change_check
    ) -> SourceToken:
        """Create a deterministic token for the entries."""
        digest = hashlib.sha256(
            "\n".join([source, *(f"{entry.key}\t{entry.size}\t{entry.content}" for entry in entries)]).encode()
        )
        return cls(f"source-{digest.hexdigest()}", source, tuple(entries), unchanged)

    @property
    def binding(self) -> Binding:
        """The input that the user accepts together with a hazard of this load."""
        first = self.entries[0] if self.entries else None
        position = None if first is None else first.position
        if first is None or position is None:
            return bind_files(self.entries)
        start = name_start(self.source, first.name)
        if isinstance(position, ChangeStreamOffsets):
            return bind_offsets(start, {f"{topic}-{index}": end for (topic, index), end in position.ends.items()})
        if isinstance(position, TableVersion):
            return Binding(f"{first.content}\n{start}\n{position.version}")
        return Binding(start, covers_findings=isinstance(position, DatabaseRead))

    @property
    def positioned_source(self) -> str | None:
        """The source, unless its input is files."""
        return self.source if any(entry.position is not None for entry in self.entries) else None

    @property
    def paths(self) -> tuple[str, ...]:
        """The path of each of the ``parts``."""
        return tuple(part.path for part in self.parts)

    @property
    def times(self) -> dict[str, datetime.datetime | None]:
        """For each of the ``paths``, when its changes happened."""
        return {part.path: part.time for part in self.parts}

    @property
    def deliveries(self) -> dict[str, str]:
        """For each of the ``paths``, the token that the file would have if it were appended alone."""
        if len(self.paths) < 2:
            return dict.fromkeys(self.paths, self.text)
        return {path: self.of(self.source, [entry]).text for path, entry in zip(self.paths, self.entries, strict=True)}

    def mark_empty(self, filled: Collection[str | None]) -> SourceToken:
        """Mark each file that contributed no records to a shared append as empty."""
        files = zip(self.paths, self.entries, strict=True)
        return replace(self, entries=tuple(replace(entry, is_empty=path not in filled) for path, entry in files))

    @property
    def segment(self) -> int:
        """The segment that stores the entries."""
        return compute_source_segment(self.source)

    @property
    def row_offsets(self) -> dict[str, int]:
        """The row offset of each entry, keyed by the digest of its source and key."""
        return {
            digest: int(digest[:16], 16) >> 1
            for digest in (_hash_entry_name(self.source, entry.key) for entry in self.entries)
        }

    def _match_uses(self, log: TopicLog, now: int) -> str:
        """Match the rows of any of the entries."""
        row_offsets = self.row_offsets
        return match_digests(row_offsets.keys(), row_offsets.values())

    def rows(
        self, batch: str, epoch: int, offsets: Mapping[int, tuple[int, int]], records: int, ends: Mapping[int, int]
    ) -> list[tuple[Any, ...]]:
        """Build one control row per entry.

        An entry without records gets an empty range at the log end, so restoring to an earlier offset withdraws it.
        """
        control_rows = []
        offsets = offsets or {index: (end, end) for index, end in ends.items()}
        for entry, (digest, row_offset) in zip(self.entries, self.row_offsets.items(), strict=True):
            content = {
                "type": ROW_TYPE,
                "source": self.source,
                "name": entry.name,
                "digest": digest,
                "size": entry.size,
                "content": entry.content,
                "modified": entry.modified,
                "more": dict(entry.more or {}),
                **({"compared": self.compared} if self.compared else {}),
                **{name: getattr(entry, name) for name in OPTIONAL_FIELDS if getattr(entry, name)},
                **({} if entry.has_final_break is None else {"has_final_break": entry.has_final_break}),
                **({"before": self.placement.later[0]} if self.placement and self.placement.is_certain else {}),
                **encode_result(offsets, records),
            }
            row = LedgerRow(self.segment, row_offset, epoch, batch, entry.taken_ms, content)
            if entry.reverted:
                row = mark_reverted(row).with_fields(unplaced=entry.unplaced)
            control_rows.append(row.encode())
        return control_rows

    def remembered(self, log: TopicLog, now: int) -> dict[str, Any] | None:
        """Return the result of an append that ingested any of the entries, or None."""

        row_offsets = self.row_offsets
        if not row_offsets or _is_known_to_be_new(log, self.source, self.entries):
            return None
        condition = f"segment = {self.segment} AND `offset` IN ({format_sql_list(row_offsets.values())})"
        for row in read_token_rows(log, condition):
            if row.digest in row_offsets:
                return {"batch": row.batch, "records": row.records, "offsets": row.offsets}
        return None

    def forgotten(self, log: TopicLog, now: int) -> int | None:
        """Return None, because an entry outlives every writer that could repeat it."""
        return None

    @property
    def knows_input(self) -> bool:
        """Whether the entries hold digests of files that could change during the append."""
        return self.unchanged is not _skip_change_check

    def require_unchanged(self) -> None:
        """Raise an error if the input no longer matches the entries."""
        self.unchanged()


def read_entries(log: TopicLog, *source: str) -> dict[str, LedgerEntry]:
    """Read a source's entries by name, without superseded positions.

    If the source has several IDs, the newest entry for a name wins.
    """

    def read() -> dict[str, LedgerEntry]:
        rows = read_token_rows(log, f"segment IN ({format_sql_list(map(compute_source_segment, source))})")
        return index_entries(to_entry(row) for row in select_entries(rows) if row.source in source)

    return dict(commit_cache.recall(log.spark, log.table, _CacheKey(source), read))


def add_entries(
    cached: Mapping[Hashable, Any], control_rows: Sequence[tuple[Any, ...]], now: int
) -> dict[Hashable, dict[str, LedgerEntry]]:
    """Add an append's entries to the previous commit's cached ledgers, so that a run need not read them again."""
    contents = [json.loads(row[-1]) for row in control_rows if row[0] == TOKEN_PARTITION]
    added = [content for content in contents if content["type"] == ROW_TYPE]
    return {
        key: index_entries(
            [*entries.values(), *(_parse_entry(content, now) for content in added if content["source"] in key.sources)]
        )
        for key, entries in cached.items()
        if isinstance(key, _CacheKey)
    }


def _is_known_to_be_new(log: TopicLog, source: str, new: Sequence[LedgerEntry]) -> bool:
    """Return whether the ledger that this run has cached proves that none of the ``new`` entries is in the log."""
    newest = commit_cache.find_in_run(log.table)
    return newest is not None and any(
        isinstance(key, _CacheKey)
        and source in key.sources
        and all(entry.name not in entries or entries[entry.name].revision < entry.revision for entry in new)
        for key, entries in list(newest.values.items())
    )


def to_entry(row: LedgerRow) -> LedgerEntry:
    """Return a stored entry in the form that its source works with."""
    return _parse_entry(row.content, row.appended_ms)


def _parse_entry(content: Mapping[str, Any], appended_ms: int) -> LedgerEntry:
    return LedgerEntry(
        name=content["name"],
        size=content["size"],
        content=content["content"],
        modified=content["modified"],
        taken_ms=content.get("taken", appended_ms),
        more=content["more"],
        reverted=content.get("reverted", False),
        revision=content.get("revision", 0),
        unpacked=Unpacked(*content["unpacked"]) if "unpacked" in content else None,
        dump=content.get("dump", ""),
        skipped=content.get("skipped", ""),
        settings=content.get("settings", ""),
        reload=content.get("reload", False),
        unplaced=content.get("unplaced", False),
        is_empty=content.get("is_empty", content.get("records") == 0),
        is_kept=content.get("is_kept", False),
        has_final_break=content.get("has_final_break"),
    )


def index_entries(entries: Iterable[LedgerEntry]) -> dict[str, LedgerEntry]:
    """Return the newest entry of each name. A file's entry lists the entries that it replaced in ``earlier``."""
    ordered = sorted(entries, key=lambda entry: (entry.revision, not entry.reverted, entry.taken_ms))
    revisions: dict[str, list[LedgerEntry]] = {}
    for entry in ordered:
        revisions.setdefault(entry.name, []).extend(
            [*entry.earlier, replace(entry, earlier=()) if entry.earlier else entry]
        )
    by_name = {
        name: replace(last, earlier=tuple(earlier)) if earlier and not last.more else last
        for name, (*earlier, last) in revisions.items()
    }
    superseded = find_superseded([entry.position for entry in by_name.values()])
    return {name: entry for index, (name, entry) in enumerate(by_name.items()) if index not in superseded}


def mark_reverted(row: LedgerRow) -> LedgerRow:
    """Return a file's entry after a revert.

    It gets another digest, so that it does not block a corrected file, and no offsets, so that it outlasts restores.
    """
    digest = _hash_entry_name(row.source, f"{row.name}\n{row.checksum}")
    return row.with_fields(taken=row.taken_ms, reverted=True, digest=digest, **encode_result({}, 0))


def list_sources(log: TopicLog) -> list[str]:
    """List the sources that have ledger entries, sorted."""
    rows = read_token_rows(log, f"segment BETWEEN {TOKEN_SEGMENTS} AND {2 * TOKEN_SEGMENTS - 1}")
    return sorted({row.source for row in select_entries(rows)})


def compute_source_segment(source: str) -> int:
    """Return the segment that stores a source's entries. Ledger segments follow the token segments."""
    return TOKEN_SEGMENTS + int(hashlib.sha256(source.encode()).hexdigest()[:8], 16) % TOKEN_SEGMENTS


def _hash_entry_name(source: str, name: str) -> str:
    return hashlib.sha256(f"{source}\n{name}".encode()).hexdigest()
