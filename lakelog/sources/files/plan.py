"""The plan for the files of a directory. `planning` makes it, and `loading` carries it out."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field

from lakelog.log.ledger import LedgerEntry, Placement
from lakelog.model.hazards import Hazard
from lakelog.sources.files.deliveries import Delivery
from lakelog.sources.files.listing import File

# Some file systems have coarse modification times. Trust one only if the file was appended at least this much later.
MTIME_TOLERANCE_MS = 3000
# Input that looks incomplete may still be on its way. It waits until it has not changed for this long, and then stops.
WAIT_MINUTES = 30
# How the reasons for obsolete files begin. They are stored in the ledger.
COPY = "a copy of"
REVERTED_COPY = "a copy of the reverted"
OUTDATED = "older than the dump"
REVERTED = "reverted"
IN_SUBFOLDER = "in a subfolder"


def is_overdue(modified_ns: int, now_ns: int) -> bool:
    """Return whether incomplete input with this modification time has waited long enough."""
    return now_ns - modified_ns > WAIT_MINUTES * 60 * 10**9


@dataclass(frozen=True)
class Load:
    """A delivery to append.

    Attributes:
        is_correction: It takes the place of a reverted file.
        placement: The loaded files that it belongs before, if any.
        completes: The entry of the file's beginning, which was loaded before the rest arrived.
        is_first_reuse: It is the second delivery under its name.
        may_be_dump: It looks like a full dump, although its source has no ``sync``.
        hazard: Why loading it is probably wrong.
        cut: The hazard that it ends within a row.
        day: The date in its name.
    """

    delivery: Delivery
    is_correction: bool = False
    placement: Placement | None = None
    completes: LedgerEntry | None = None
    is_first_reuse: bool = False
    may_be_dump: bool = False
    hazard: Hazard | None = None
    cut: Hazard | None = None
    day: datetime.date | None = field(default=None, compare=False)

    @property
    def is_ordinary(self) -> bool:
        """Whether it is simply the next file of its place, and so can share an append with others of that place."""
        is_placed = self.placement is None or self.placement.is_certain
        return is_placed and self == Load(self.delivery, placement=self.placement)


@dataclass
class Plan:
    """What to do with the files of a directory.

    Attributes:
        loads: What to append, in order.
        obsolete: The entries to write for copies and outdated dumps, so that they are not read again.
        revisions: The ledger revision of each new file whose name is not new.
        stray: The new files in subfolders, which look like data although the source is not recursive.
        loaded: The appended files that are still there.
        passed_over: The names of files that are empty or still being written.
        waiting: Why each incomplete dump does not load yet.
        skipped: Why each other file does not load.
        reverted_copies: For each such reason that names a reverted delivery, its name.
        warnings: A notice for each delivery that is older by its name, but wins by the declared order of arrival.
    """

    loads: list[Load] = field(default_factory=list)
    obsolete: list[LedgerEntry] = field(default_factory=list)
    revisions: dict[str, int] = field(default_factory=dict)
    stray: list[File] = field(default_factory=list)
    loaded: list[File] = field(default_factory=list)
    passed_over: list[str] = field(default_factory=list)
    waiting: dict[str, str] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    reverted_copies: dict[str, str] = field(default_factory=dict)
    warnings: dict[str, str] = field(default_factory=dict)

    @property
    def new(self) -> list[File]:
        """The files to append, in order."""
        return [file for load in self.loads for file in load.delivery.files]
