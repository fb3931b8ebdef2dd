"""Load the sources again in the order in which the live topic got their input.

One load takes the sources as they are listed, and a folder's files by their names. Runs took both as they arrived, so
``corrections.csv`` may have come after ``day1.csv``, and then won. A *step* is a stretch of that input which one load
takes in the right order. Most topics have only one.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.log.ledger import LedgerEntry
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import ARRIVAL, MODIFIED, NameOrder, get_date_text

if TYPE_CHECKING:
    from lakelog.backfill.lost_input import LostInput
    from lakelog.sources.protocol import Source

# Each step is an append. Beyond this many, it is cheaper to check whether a single load gives the same rows.
FEW_STEPS = 4
# The arrival time of input that the live topic has yet to load.
WAITING = math.inf


class Arrival(NamedTuple):
    """When the live topic took a file, and where a single load would take it.

    Attributes:
        source: The index of its source.
        rank: Its place in the order of that source's names.
        has_rows: False for a file that was skipped, such as a copy or an outdated dump.
    """

    time: float
    source: int
    rank: int
    name: str
    has_rows: bool = True

    @property
    def place(self) -> tuple[int, int]:
        """Its place in a single load."""
        return self.source, self.rank


def split_steps(arrivals: Iterable[Arrival], is_late: Callable[[Arrival, Arrival], bool]) -> list[list[Arrival]]:
    """Start a step at each file that a single load would put before one that arrived earlier.

    ``is_late`` says whether the first of two files belongs before the second, whenever it arrives.
    """
    steps: list[list[Arrival]] = [[]]
    last = None
    for _, group in itertools.groupby(sorted(arrivals), key=lambda arrival: arrival.time):
        together = list(group)
        loaded = [arrival for arrival in together if arrival.has_rows]
        if last is not None and any(item.place < last.place and not is_late(item, last) for item in loaded):
            steps.append([])
            last = None
        steps[-1] += together
        if loaded and (last is None or last.place < loaded[-1].place):
            last = loaded[-1]
    return steps


def match_entries(files: Sequence[File], entries: Iterable[LedgerEntry]) -> dict[str, LedgerEntry]:
    """Return the ledger entry of each file that is unchanged, even if it has been copied, renamed or compressed."""
    by_name = {}
    by_content = {}
    for entry in sorted(entries, key=lambda entry: (not entry.skipped, entry.taken_ms)):
        by_name[entry.name] = entry
        by_content[entry.content] = entry
    sizes = {entry.size for entry in by_content.values()}
    contents = Contents()
    is_renamed = not by_name.keys() <= {file.name for file in files}
    matches = {}
    for file in files:
        named = by_name.get(file.name)
        if named is not None:
            if named.size == file.size and (named.modified == file.modified or named.content == contents.hash(file)):
                matches[file.name] = named
            continue
        if not is_renamed:
            continue
        original = by_content.get(contents.hash(file)) if file.size in sizes else None
        if original is None and (unpacked := contents.hash_unpacked(file)):
            original = by_content.get(unpacked.digest)
        # Two days can have the same content.
        if original is not None and get_date_text(original.name) in ("", get_date_text(file.name)):
            matches[file.name] = original
    return matches


class LoadOrder:
    """The order in which the live topic got the input that its sources still have.

    Args:
        present: The digests of the files that the other topic has already, and whose times no longer matter.

    Attributes:
        steps: The files of each step. Sources without files load in the last one.
        retimed: The files of a source with ``file_order = "modified"`` whose times now give another order.
    """

    def __init__(self, lost: LostInput, present: Collection[str] = ()) -> None:
        self._lost = lost
        self._present = present
        self.sources = [source for source, _ in lost.remainders]
        self.retimed: list[str] = []
        self._orders: dict[int, NameOrder] = {}
        self._files: dict[int, dict[str, File]] = {}
        self._arrivals: list[Arrival] = []
        for index, (source, remainder) in enumerate(lost.remainders):
            if isinstance(source, DirectorySource):
                self._add_files(index, source, remainder.files or ())
        self.steps = split_steps(self._arrivals, self._is_late)

    @property
    def needs_steps(self) -> bool:
        """Whether to load in steps at once. A dump's deletes depend on the order, and leave no trace to check."""
        has_dumps = any(isinstance(source, DirectorySource) and source.sync for source in self.sources)
        return has_dumps or len(self.steps) <= FEW_STEPS

    def _add_files(self, index: int, source: DirectorySource, files: Sequence[File]) -> None:
        loaded = self._lost.loaded
        # A source that has moved finds its files under its earlier identity.
        identities = [identity for identity in source.identities if identity in loaded] or loaded
        entries = [entry for identity in identities for entry in loaded[identity]]
        matches = match_entries(files, entries)
        times = {file.name: file.modified for file in files}
        self._files[index] = {file.name: file for file in files}
        self._orders[index] = NameOrder(times, source.stated_order)
        names = source.sort(times, self._orders[index])
        for rank, name in enumerate(names):
            entry = matches.get(name)
            if entry is None:
                self._arrivals.append(Arrival(WAITING, index, rank, name))
            else:
                has_rows = entry.reload or not (entry.skipped or entry.reverted)
                # A file with a known content under another name is a copy, if the original is there too.
                is_copy = entry.name != name and entry.name in matches
                time = WAITING if is_copy else _find_first_time(entry)
                self._arrivals.append(Arrival(time, index, rank, name, has_rows))
        if source.stated_order == MODIFIED:
            known = [matches[name] for name in names if name in matches and not matches[name].skipped]
            pairs = itertools.pairwise(entry for entry in known if entry.content not in self._present)
            self.retimed += [later.name for earlier, later in pairs if later.modified < earlier.modified]

    def _is_late(self, arrival: Arrival, other: Arrival) -> bool:
        source = self.sources[arrival.source]
        assert isinstance(source, DirectorySource)
        if arrival.source != other.source or source.stated_order == ARRIVAL:
            return False
        return source.is_change_stream or self._orders[arrival.source].precedes(arrival.name, other.name)

    def list_early_loads(self, is_loaded: Callable[[Source, str], bool]) -> list[list[Source]]:
        """List the sources for each step but the last, limited to the files so far. Finished steps are left out."""
        if len(self.steps) == 1:
            return []
        folders: Mapping[int, DirectorySource] = {
            index: source for index, source in enumerate(self.sources) if isinstance(source, DirectorySource)
        }
        # The files that are no data, such as the marker of a dump, are there from the start.
        visible = {}
        for index, files in self._files.items():
            visible[index] = {file.name for file in folders[index].list_files()} - files.keys() if files else set()
        loads: list[list[Source]] = []
        for step in self.steps[:-1]:
            for arrival in step:
                visible[arrival.source].add(arrival.name)
            if not all(is_loaded(folders[item.source], item.name) for item in step if item.has_rows):
                loads.append([replace(source, pinned=frozenset(visible[index])) for index, source in folders.items()])
        return loads

    def number_files(self) -> dict[str, int]:
        """Return the step of each file, by its path."""
        numbers: dict[str, int] = {}
        for number, step in enumerate(self.steps):
            numbers |= {self._files[arrival.source][arrival.name].path: number for arrival in step}
        return numbers

    def list_alternating(self) -> list[tuple[Source, Source]]:
        """List the pairs of sources that steps cannot put in order, because one of them has no files.

        A single load lets the second of a pair win, although the first has had input since the second began.
        """
        times: dict[int, list[float]] = {index: [] for index in range(len(self.sources))}
        for arrival in self._arrivals:
            if arrival.has_rows:
                times[arrival.source].append(arrival.time)
        loads = self._lost.appends.list_loads() if len(self.sources) > 1 else []
        for index, source in enumerate(self.sources):
            if index not in self._files:
                own = [load.time.timestamp() * 1000 for load in loads if load.source in source.identities]
                times[index] = [*own, WAITING]
        pairs = []
        for first, second in itertools.combinations(times, 2):
            has_stream = first not in self._files or second not in self._files
            if has_stream and times[first] and times[second] and max(times[first]) > min(times[second]):
                pairs.append((self.sources[first], self.sources[second]))
        return pairs


def _find_first_time(entry: LedgerEntry) -> int:
    """Return when a file arrived. A correction or a retry has the place of the first attempt."""
    if all(earlier.reverted or earlier.skipped for earlier in entry.earlier):
        return (*entry.earlier, entry)[0].taken_ms
    return entry.taken_ms
