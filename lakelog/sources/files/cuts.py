"""Notice a CSV file that is cut off within a row, such as one that ends in ``60,12`` for ``60,12500``.

The row itself is valid. The only sign is that the file lacks the final line break that the sender's last file had.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from lakelog.ingest.files.tasks import get_codec
from lakelog.log.ledger import LedgerEntry
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import CUT_FILE
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File, ends_line
from lakelog.sources.files.name_order import get_series, strip_codec
from lakelog.sources.files.plan import Load
from lakelog.sources.files.settings import DirectorySettings

# This many files show a sender's habit. One alone may have no rows, or have got its line break from a text editor.
HABIT_FILES = 3


class Cut(NamedTuple):
    """A file without a final line break, and the name of the earlier file that had one."""

    file: File
    earlier: str

    def describe_wait(self) -> str:
        """Say why the file does not load yet."""
        return f"it lacks the final line break that {self.earlier} had, so it may still be being written"

    def describe(self) -> Hazard:
        """Describe the hazard of loading the file."""
        return Hazard(
            f"{self.file.name} lacks the final line break that {self.earlier} had, so it is probably cut off. Its last"
            " value would be wrong, and later rows would be missing.",
            kind=CUT_FILE,
            fix="Have it sent again.",
        )


class _Ending(NamedTuple):
    name: str
    has_final_break: bool | None


class LineEndings:
    """Knows how the last CSV files of each series of names have ended, because a folder can have several senders."""

    def __init__(
        self, source: DirectorySettings, entries: Mapping[str, LedgerEntry], loaded: Sequence[File], contents: Contents
    ) -> None:
        """Start from the ledger. ``loaded`` are its files that the folder still has."""
        self._source = source
        self._contents = contents
        self._loaded = {file.name: file for file in loaded}
        self._last: dict[str | None, deque[_Ending]] = {}
        revisions = [item for entry in entries.values() for item in (*entry.earlier, entry)]
        for entry in sorted(revisions, key=lambda entry: (entry.taken_ms, entry.modified)):
            if self._is_csv(entry.name) and not (entry.skipped or entry.reverted):
                self._add(_Ending(entry.name, entry.has_final_break))

    def split(self, batch: Sequence[Load], *, is_checked: bool) -> Iterator[tuple[list[Load], Cut | None]]:
        """Split a batch so that each load with a cut file is alone. The caller must `remember` one that it loads."""
        group: list[Load] = []
        for load in batch:
            cut = self._find_cut(load) if is_checked else None
            if cut is None:
                group.append(load)
                continue
            if group:
                yield group, None
            yield [load], cut
            group = []
        if group:
            yield group, None

    def remember(self, file: File) -> None:
        """Take a file's ending as the sender's habit from now on."""
        self._add(_Ending(file.name, self._contents.has_final_break(file)))

    def _find_cut(self, load: Load) -> Cut | None:
        # The marker of a dump in parts vouches for them.
        if load.delivery.has_parts and self._source.done_file and not self._source.parts_by_date:
            return None
        files = [file for file in load.delivery.files if self._is_csv(file.name) and not self._is_damaged(file)]
        for file in files:
            endings = self._last.get(get_series(file.name)) or self._last.get(None)
            if endings and not self._contents.has_final_break(file) and self._is_break_usual(endings):
                return Cut(file, endings[-1].name)
        for file in files:
            self.remember(file)
        return None

    def _is_damaged(self, file: File) -> bool:
        """Return whether a compressed file cannot be unpacked. Its load reports that, or sets it aside."""
        return bool(get_codec(file.name)) and self._contents.hash_unpacked(file) is None

    def _is_break_usual(self, endings: Sequence[_Ending]) -> bool:
        """Return whether the last file had a final line break, and at least as many files had one as lacked it."""
        if not self._had_final_break(endings[-1]):
            return False
        answers = [self._had_final_break(ending) for ending in endings]
        return answers.count(True) >= answers.count(False)

    def _had_final_break(self, ending: _Ending) -> bool | None:
        if ending.has_final_break is not None:
            return ending.has_final_break
        # An entry from before format 3 does not say.
        file = self._loaded.get(ending.name)
        if file is None or not self._source.is_plain_csv(file.name):
            return None
        return ends_line(file, file.size)

    def _add(self, ending: _Ending) -> None:
        for series in (get_series(ending.name), None):
            self._last.setdefault(series, deque(maxlen=HABIT_FILES)).append(ending)

    def _is_csv(self, name: str) -> bool:
        return not self._source.decode and self._source.is_plain_csv(strip_codec(name))
