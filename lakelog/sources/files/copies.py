"""Recognize new files whose content has been delivered before. No I/O, except through `Contents`."""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from lakelog.log.ledger import LedgerEntry
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.deliveries import Delivery
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import NameOrder, get_stem, strip_codec

# What equal content means. The file was moved or compressed; was sent again; is its own delivery; or may be either.
MOVED = "moved"
RESENT = "resent"
DISTINCT = "distinct"
UNCLEAR = "unclear"


class Match(NamedTuple):
    """An earlier file with the same content as a new file, and the verdict on whether the new file is a mere copy."""

    original: LedgerEntry
    verdict: str


class Originals:
    """An index of earlier files by content, for recognizing copies.

    A new file is read only if it is compressed or has the same size as another file.
    """

    def __init__(
        self,
        loaded: Sequence[LedgerEntry],
        new: Sequence[File],
        *,
        present: Collection[str],
        order: NameOrder,
        contents: Contents,
        are_dumps: bool,
    ) -> None:
        """Index the ``loaded`` files, oldest first. ``present`` has the ledger keys of files still in the folder."""
        self._present = set(present)
        self._order = order
        self._contents = contents
        self._are_dumps = are_dumps
        self._sizes = Counter(entry.unpacked.size if entry.unpacked else entry.size for entry in loaded)
        contents.read_ahead(new, only_unpacked=True)
        for file in new:
            unpacked = contents.hash_unpacked(file)
            self._sizes[unpacked.size if unpacked else file.size] += 1
        self._entries: dict[tuple[str, ...], list[LedgerEntry]] = {}
        for entry in loaded:
            self._index(entry)

    def add(self, delivery: Delivery) -> None:
        """Add a delivery that is about to be loaded."""
        for entry in filter(None, (self._describe(file, delivery) for file in delivery.files)):
            self._present.add(entry.key)
            self._index(entry)

    def match(self, file: File, delivery: Delivery) -> Match | None:
        """Find the loaded file that was moved to this name, or else judge the earlier files with the same content."""
        new = self._describe(file, delivery)
        if new is None:
            return None
        equal = next(filter(None, map(self._entries.get, _list_keys(new))), [])
        # A reverted file that gets here is to be loaded again, under whatever name it has by now.
        if not equal or equal[-1].reload:
            return None
        for old in reversed(equal):
            if self._is_moved(old, new):
                return Match(old, MOVED)
        # A part often stays the same from dump to dump.
        if delivery.has_parts or equal[-1].reverted:
            return None
        return self._judge(equal[::-1], new)

    def _describe(self, file: File, delivery: Delivery) -> LedgerEntry | None:
        if self._sizes[file.size] < 2 and strip_codec(file.name) == file.name:
            return None
        return self._contents.build_entry(file, delivery.name)

    def _index(self, entry: LedgerEntry) -> None:
        for key in _list_keys(entry):
            self._entries.setdefault(key, []).append(entry)

    def _follows(self, old: LedgerEntry, new: LedgerEntry) -> bool:
        names = (old.delivery, new.delivery)
        return self._order.is_same_series(*names) and self._order.precedes(*names)

    def _is_moved(self, old: LedgerEntry, new: LedgerEntry) -> bool:
        if get_stem(old.name) == get_stem(new.name):
            return True
        if self._follows(old, new):
            # Rotation renames changes.1.csv to changes.2.csv.
            return old.modified == new.modified and old.key not in self._present and not self._is_dated(new)
        if self._follows(new, old) and self._is_dated(new):
            return False
        # Files that were written in the same instant are no copies of each other.
        is_renamed = old.modified == new.modified and old.key not in self._present
        return is_renamed or f"/{get_stem(new.name)}".endswith(f"/{get_stem(old.name)}")

    def _is_dated(self, entry: LedgerEntry) -> bool:
        return self._order.get_day(entry.delivery) is not None

    def _judge(self, equal: Sequence[LedgerEntry], new: LedgerEntry) -> Match:
        """Decide from the names whether a file was sent again or is a new delivery.

        ``equal`` has the earlier files with the same content, newest first.
        """
        for old in equal:
            if _is_named_after(new.name, old.name) and not self._order.is_same_series(old.name, new.name):
                return Match(old, RESENT)
        for old in equal:
            if self._follows(old, new) or self._follows(new, old):
                return Match(old, DISTINCT if self._are_dumps or self._is_dated(new) else UNCLEAR)
        if not self._are_dumps:
            # A file that is named like any other delivery may be one.
            is_alike = self._order.is_same_series(equal[0].delivery, new.delivery)
            return Match(equal[0], UNCLEAR if is_alike else RESENT)
        return Match(equal[0], DISTINCT if self._order.is_random else UNCLEAR)


class RevertedContents:
    """The contents that were reverted, and are neither loaded again nor marked to be. They are bad under any name."""

    def __init__(self, history: Iterable[LedgerEntry], contents: Contents) -> None:
        """Index the entries of a ledger, which are given oldest first."""
        self._contents = contents
        newest = {key: entry for entry in history if not entry.skipped for key in _list_keys(entry)}
        self._entries = {key: entry for key, entry in newest.items() if entry.reverted and not entry.reload}
        self._sizes = {entry.unpacked.size if entry.unpacked else entry.size for entry in self._entries.values()}

    @property
    def deliveries(self) -> set[str]:
        """The names under which those contents were reverted."""
        return {entry.delivery for entry in self._entries.values()}

    def find_original(self, delivery: Delivery) -> str | None:
        """Return the name of the reverted delivery that has the content of each file of this one, if there is any."""
        if not self._entries:
            return None
        originals = set()
        for file in delivery.files:
            if file.size not in self._sizes and strip_codec(file.name) == file.name:
                return None
            keys = _list_keys(self._contents.build_entry(file, delivery.name))
            equal = [self._entries[key] for key in keys if key in self._entries]
            if not equal:
                return None
            originals.add(equal[0].delivery)
        return originals.pop() if len(originals) == 1 else None


def _is_named_after(name: str, original: str) -> bool:
    """Return whether a name contains another, as ``Copy of d1.csv`` does ``d1.csv``."""
    stem = re.escape(get_stem(posixpath.basename(original)))
    return bool(re.search(f"(?<![A-Za-z0-9]){stem}(?![A-Za-z0-9])", posixpath.basename(name)))


def _list_keys(entry: LedgerEntry) -> list[tuple[str, ...]]:
    """List what identifies a file's rows: a digest, and the folders that add columns, such as depot=north."""
    columns = [folder for folder in entry.name.split("/")[:-1] if "=" in folder]
    digests = [entry.unpacked.digest, entry.content] if entry.unpacked else [entry.content]
    return [(digest, *columns) for digest in digests]
