"""The order of loads, in which a corrected file has the place of the reverted file with the same path."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple
from urllib.parse import unquote

from lakelog.log import ledger
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import StoredRow
from lakelog.model.loads import Load, OffsetRange
from lakelog.recovery.revert.target import is_named


class Place(NamedTuple):
    """The index of a load, oldest first, and of a file in it. A late file has a fraction, which puts it between two."""

    load: int
    file: float


@dataclass(frozen=True)
class Part:
    """One file of a load, or a whole load whose files are not known apart.

    Attributes:
        place: Where it ranks. That is before ``appended`` for a corrected or a late file.
        ranges: Its records that are not reverted.
    """

    load: Load
    path: str | None
    appended: Place
    place: Place
    ranges: Sequence[OffsetRange]

    @property
    def is_reverted(self) -> bool:
        """Whether its records were reverted."""
        return self.load.reverted or self.path in self.load.reverted_files


class LoadOrder:
    """The parts of all loads in one version of the log."""

    def __init__(self, appends: Appends) -> None:
        self.appends = appends

    @cached_property
    def parts(self) -> list[Part]:
        """The parts in the order in which they were appended."""
        parts: list[Part] = []
        newest: dict[str, Part] = {}
        for part in self._split_loads():
            earlier = None if part.path is None else newest.get(unquote(part.path))
            place = earlier.place if earlier and self._corrects(part, earlier) else self._find_place(part, parts)
            parts.append(replace(part, place=place))
            if part.path is not None:
                newest[unquote(part.path)] = parts[-1]
        return parts

    def _find_place(self, part: Part, earlier: Sequence[Part]) -> Place:
        """Return a part's place in the load order. A late file goes just before the file that its entry names."""
        for entry in self.appends.get_entries(part.load.id)[:1]:
            if entry.placed_before is not None:
                for other in earlier:
                    if self._has_entry(other, [entry.source], {entry.placed_before}):
                        load, file = other.place
                        ahead = [item.place.file for item in earlier if Place(load, -1) < item.place < other.place]
                        return Place(load, (max(ahead, default=-1) + file) / 2)
        return part.place

    def find_parts(self, sources: Collection[str], keys: Collection[str]) -> list[Part]:
        """Find the parts of the files that have these keys in the ledger of a source."""
        return [part for part in self.parts if self._has_entry(part, sources, keys)]

    def _has_entry(self, part: Part, sources: Collection[str], keys: Collection[str]) -> bool:
        base = unquote(part.path or "").rpartition("/")[2]
        entries = [entry for entry in self.appends.get_entries(part.load.id) if entry.source in sources]
        if part.path is not None and len(entries) > 1:
            # Both a.csv and day/a.csv end the path /in/day/a.csv.
            named = [entry for entry in entries if entry.name.endswith(base) and is_named(part.path, entry.name)]
            entries = sorted(named, key=lambda entry: len(entry.name))[-1:]
        return any(entry.key in keys for entry in entries)

    def _split_loads(self) -> Iterator[Part]:
        for index, load in enumerate(reversed(self.appends.list_loads())):
            rows = self.appends.batches[load.id]
            if len(load.files) > 1 and all(row.file_ranges for row in rows):
                for number, path in enumerate(load.files):
                    ranges = [part for row in rows for part in row.select([path])]
                    yield Part(load, path, Place(index, number), Place(index, number), ranges)
            else:
                only = load.files[0] if len(load.files) == 1 else None
                ranges = [part for row in rows for part in row.select(None)]
                yield Part(load, only, Place(index, 0), Place(index, 0), ranges)

    def _corrects(self, part: Part, earlier: Part) -> bool:
        """Return whether ``earlier`` was reverted, and ``part`` was appended after the revert."""
        new = self.appends.batches[part.load.id][0]
        old = self.appends.batches[earlier.load.id]
        reverted_at = min((revert["at"] for row in old for revert in row.reverts), default=0)
        return earlier.is_reverted and new.epoch > old[0].epoch and new.appended_ms >= reverted_at

    def list_uncorrected(self) -> dict[str, Part]:
        """Return the reverted files that have not been loaded again, by their unquoted paths."""
        newest = {unquote(part.path): part for part in self.parts if part.path is not None}
        return {path: part for path, part in newest.items() if part.is_reverted}

    def list_overtaken(self) -> dict[str, Part]:
        """Return the reverted files whose path was loaded again before the revert, but not since.

        The next file of such a path may be a correction, or the next delivery under a name that is reused.
        """
        files = [(unquote(part.path), part) for part in self.parts if part.path is not None]
        newest = dict(files)
        return {
            path: part
            for path, part in reversed(files)
            if part.is_reverted and not newest[path].is_reverted and not self._corrects(newest[path], part)
        }

    def list_empty_comparisons(self, after: Part, *, without: Collection[str] = ()) -> list[str]:
        """List the kind of each later dump or correction that appended nothing, and so left only its token."""
        ends = {index: end for index, (_, end) in after.load.offsets.items()}
        return [
            row.compared or ledger.DUMP
            for row in self.appends.token_rows
            if row.batch not in without and _is_empty_comparison(row)
            if all(span.first >= ends.get(index, 0) for index, span in row.spans.items())
        ]


def _is_empty_comparison(row: StoredRow) -> bool:
    # A token without records has offsets only if a sync wrote it.
    is_comparison = row.token is not None or bool(row.compared)
    return is_comparison and not row.records and bool(row.spans) and not row.is_reverted
