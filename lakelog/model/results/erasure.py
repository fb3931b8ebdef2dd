"""The receipt for an erased key."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field

from lakelog.model.results.result import Result


@dataclass(frozen=True)
class Holder(Result):
    """A place that still contains an erased key: how many files (None if not counted), until when, and the remedy."""

    where: str
    files: int | None
    until: datetime.datetime | None
    remedy: str


@dataclass(frozen=True)
class Erased(Result):
    """The receipt for an erased key, identified only by its digest. With ``dry_run``, what would be removed.

    Attributes:
        erased_at: When the key was first erased, or None if it never was.
        removed: Row counts for ``log``, ``silver``, ``quarantine`` and ``exports``, and for the ``verdicts`` and
            ``runs`` whose texts may have quoted the key. ``published`` is present if the topic has such a table.
        was_live: The key had a live row.
        snapshots: The snapshots that were rewritten as separate tables without the key.
        held: The places that still contain the key. A dry run lists only those that the catalog will not clear.
        unread: Unparsed quarantine rows, which are not searched.
        unsearched: The places whose files lakelog cannot search. They leave ``held`` when their retention has passed.
    """

    topic: str
    digest: str
    dry_run: bool
    erased_at: datetime.datetime | None
    removed: dict[str, int]
    was_live: bool
    snapshots: list[str]
    held: list[Holder]
    unread: int
    unsearched: list[str] = field(default_factory=list)

    @property
    def complete(self) -> bool:
        """Whether each place that lakelog knows of was searched without a match, or is past its retention."""
        return self.erased_at is not None and not self.dry_run and not self.held

    @property
    def verified(self) -> bool:
        """Whether the erasure is `complete` and every file was searched, so that nothing rests on elapsed time."""
        return self.complete and not self.unsearched

    def to_dict(self) -> dict[str, object]:
        """Return the fields, ``complete`` and ``verified`` as plain JSON types."""
        return {**super().to_dict(), "complete": self.complete, "verified": self.verified}
