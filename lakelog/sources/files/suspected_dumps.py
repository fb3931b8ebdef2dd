"""Find the new files that may be full dumps, in a source that does not say whether it has any.

These are cheap tests on sizes and on a sample of keys. Only a suspect costs Spark jobs: `checks.unsynced_dumps`
compares it with the topic's rows, and decides.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.checks.known_keys import UNREADABLE
from lakelog.errors import LakelogError
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.values.native_records import to_python
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.latest.native_ranking import NativeReader
from lakelog.log.ledger import LedgerEntry
from lakelog.model.hazards import is_reported
from lakelog.model.input_settings import UNSYNCED_DUMP
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.dumps import MAX_ROWS
from lakelog.sources.files.file_rows import read_rows
from lakelog.sources.files.listing import File
from lakelog.sources.files.plan import Load
from lakelog.sources.files.settings import DirectorySettings
from lakelog.storage import tables
from lakelog.storage.local_tables import can_skip_spark

# Of a backlog, the last files are examined, and the largest. A key that an earlier dump has lost shows in those too.
EXAMINED_FILES = 3
# A file that repeats fewer keys than this is too small to tell, unless it has overwritten the last one.
MIN_SHARED = 4


class KeySample(NamedTuple):
    """The first keys of a file or a topic as text, and the share of all its keys that they are."""

    keys: Sequence[tuple[str, ...]]
    share: float = 1.0


class Past(NamedTuple):
    """A source's ledger, those of its files that the folder still has, and the digests of all files."""

    entries: Mapping[str, LedgerEntry]
    loaded: Sequence[File]
    contents: Contents


def mark_suspects(topic: TopicContext, source: DirectorySettings, loads: Sequence[Load], past: Past) -> list[Load]:
    """Return the loads, with `Load.may_be_dump` set for those that have to be compared with the topic."""
    marked = list(loads)
    if not (loads and source.may_have_dumps and is_reported(topic.config, UNSYNCED_DUMP)):
        return marked
    sampler = _Sampler(topic, source, past)
    files = [load.delivery.files[0] for load in loads]
    largest = max(range(len(files)), key=lambda index: files[index].size)
    examined = {largest, *range(len(files))[-EXAMINED_FILES:]}
    for index in examined:
        load = loads[index]
        if load.placement or load.is_correction:
            continue
        follows_examined = index - 1 in examined if index else sampler.is_last_examined
        if sampler.is_suspect(load, files[:index], follows_examined=follows_examined):
            marked[index] = replace(load, may_be_dump=True)
    return marked


def may_lack_keys(earlier: KeySample, later: KeySample, *, is_all: bool, min_shared: int = MIN_SHARED) -> bool:
    """Return whether a file may be a dump that lacks live keys, judging by some ``earlier`` keys that are live.

    ``is_all`` means that there are hardly any others.
    """
    known = set(earlier.keys)
    keys = set(later.keys)
    if len(keys) < len(later.keys):
        return False
    # A sample of a large dump has only its share of the earlier keys, if the export does not sort its rows.
    if len(known & keys) < max(min_shared * later.share, len(known) * later.share / 2):
        return False
    is_whole = earlier.share == later.share == 1
    only_grows = is_whole and is_all and known <= keys and len(keys) <= 1.25 * len(known)
    return not only_grows


def _is_whole(size: int, sizes: Sequence[int]) -> bool:
    """Return whether a file is about as large as the largest, and so may have every key."""
    return size >= 0.9 * max(sizes)


class _Sampler:
    """Compares a file with the one before it, or with the topic if that one is gone."""

    def __init__(self, topic: TopicContext, source: DirectorySettings, past: Past) -> None:
        self._topic = topic
        self._source = source
        self._contents = past.contents
        self._present = {file.name: file for file in past.loaded}
        revisions = [item for entry in past.entries.values() for item in (*entry.earlier, entry)]
        in_force = [entry for entry in revisions if not (entry.skipped or entry.reverted or entry.is_empty)]
        self._entries = sorted(in_force, key=lambda entry: (entry.taken_ms, entry.modified))
        self._samples: dict[File, KeySample] = {}
        self._keys = list_names("key", topic.types.key)

    @property
    def is_last_examined(self) -> bool:
        """Whether the last loaded file was examined. No release before format 3 did that, or noted a line break."""
        return not self._entries or self._entries[-1].has_final_break is not None

    def is_suspect(self, load: Load, before: Sequence[File], *, follows_examined: bool) -> bool:
        """Return whether a file may be a dump that lacks keys.

        Args:
            before: The files that this run loads first.
            follows_examined: The file before it was examined too. Otherwise that one may lack live keys already.
        """
        file = load.delivery.files[0]
        sizes = [entry.size for entry in self._entries] + [other.size for other in before]
        # A dump has nearly every key, and so is hardly smaller than any earlier file. Compression would hide that.
        if not sizes or self._measure(file) < max(sizes) / 2:
            return False
        if self._is_resent(file, sizes):
            return False
        later = self._sample_file(file)
        min_shared = 2 if load.is_first_reuse else MIN_SHARED
        if len(later.keys) < min_shared:
            return False
        previous = before[-1] if before else self._present.get(self._entries[-1].name)
        if previous is not None and (earlier := self._sample_file(previous)).keys:
            min_shared = min(min_shared, len(earlier.keys)) if previous.size < file.size / 2 else min_shared
            is_all = follows_examined and _is_whole(previous.size, sizes)
            return may_lack_keys(earlier, later, is_all=is_all, min_shared=min_shared)
        if self._source.transform or len(self._source.mapping.trace_columns(dict.fromkeys(self._keys))) < len(
            self._keys
        ):
            # The file does not show the topic's keys.
            return True
        with contextlib.suppress(*UNREADABLE):
            return may_lack_keys(_sample_topic(self._topic), later, is_all=True, min_shared=min_shared)
        return False

    def _is_resent(self, file: File, sizes: Sequence[int]) -> bool:
        """Return whether a file repeats a loaded one. After another dump, it shows a table that has changed back."""
        originals = self._entries[-1:] if _is_whole(sizes[-1], sizes) else self._entries
        return any(entry.size == file.size and entry.content == self._contents.hash(file) for entry in originals)

    def _measure(self, file: File) -> int:
        unpacked = self._contents.hash_unpacked(file)
        return file.size if unpacked is None else unpacked.size

    def _sample_file(self, file: File) -> KeySample:
        if file not in self._samples:
            self._samples[file] = KeySample([])
            # The load of an unreadable file reports the error.
            with contextlib.suppress(LakelogError):
                self._samples[file] = self._read_sample(file)
        return self._samples[file]

    def _read_sample(self, file: File) -> KeySample:
        """Read a file's first keys. If they are computed, its whole rows stand in for them."""
        traced = self._source.mapping.trace_columns({name: name for name in self._keys})
        wanted = sorted(traced, key=lambda name: self._keys.index(traced[name]))
        found = read_rows(file, FileOptions.of(**self._source.files), wanted, MAX_ROWS)
        names = {fold_name(name): name for name in dict.fromkeys(itertools.chain(*found.rows[:100]))}
        if "_tombstone" in names:
            return KeySample([])
        columns: list[Any] = [names.get(fold_name(name)) for name in wanted]
        if None in columns or len(columns) < len(self._keys):
            columns = sorted(names.values())
        keys = [tuple(str(row.get(name)) for name in columns) for row in found.rows]
        if not found.is_partial:
            return KeySample(keys)
        return KeySample(keys, found.share or min(found.text_bytes / self._measure(file), 0.99))


def _sample_topic(topic: TopicContext) -> KeySample:
    """Read some live keys, without Spark where that is possible."""
    log = topic.log
    if can_skip_spark(log.spark, log.table):
        log = TopicContext(None, topic.root, topic.name, topic.clock, LakeTable(None, topic.root).defaults).log
        batches = NativeReader(log).read_columns(read_topic_state(log), ("key", "tombstone"))
        rows = (row for batch in batches for row in to_python(batch.slice(0, MAX_ROWS).to_struct_array()))
        keys = list(itertools.islice((row["key"] for row in rows if not row["tombstone"]), MAX_ROWS))
    else:
        with tables.translate_errors(log.name):
            live = read_fresh_rows(log, read_topic_state(log)).filter("NOT tombstone").select("key")
            keys = [row.asDict(recursive=True)["key"] for row in live.limit(MAX_ROWS).collect()]
    texts = [tuple(map(str, key.values() if isinstance(key, dict) else [key])) for key in keys]
    return KeySample(texts, 1.0 if len(keys) < MAX_ROWS else 0.0)
