"""The receipt for erased keys, and the state of an erasure afterwards."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field
from typing import Any

from lakelog.model.hints import spell_command
from lakelog.model.results.result import Result
from lakelog.model.text import format_count

# In place of a rule's name, selects the quarantined records that no erasure can find by their key.
UNKNOWN_KEY = "UNKNOWN_KEY"
# Keys of an append's ``warnings``.
OLD_RECORDS = "Records of erased keys were left out, because they are not newer than the erasure."
DELETED_AGAIN = "New deletes store erased keys again. If the keys themselves are personal data, erase them again."
BROUGHT_BACK = (
    "New records bring erased keys back. If that is not intended, remove the keys from the source and erase again."
)


@dataclass(frozen=True)
class Holder(Result):
    """A place that still contains an erased key: how many files (None if not counted), until when, and the remedy."""

    where: str
    files: int | None
    until: datetime.datetime | None
    remedy: str


@dataclass(frozen=True)
class Erased(Result):
    """The receipt for erased keys, identified only by a digest. With ``dry_run``, what would be removed.

    Attributes:
        digest: The digest of the key, or of the list of keys.
        erased_at: The time of the earliest erasure of any of the keys, or None if no key has been erased.
        removed: Row counts for ``log``, ``silver``, ``quarantine`` and ``exports``, and for the ``verdicts`` and
            ``runs`` whose texts may have quoted the key. ``published`` and ``history`` are present if the topic
            has such tables.
        was_live: A key had a live row.
        snapshots: The snapshots that were rewritten as separate tables without the key.
        held: The places that still contain a key. While the tables have a key, a dry run lists only the places that
            the catalog will not clear. Without any key, these are the places of the topic's open erasures.
        unread: The number of quarantined rows without a readable key, which are not searched.
        unsearched: The places whose files lakelog cannot search. They leave ``held`` when their retention has passed.
        keys: The number of distinct keys that were listed or matched.
        found: How many of them the log, the latest table or the quarantine had.
        matched: In a dry run with a condition, the keys that would be erased.
        spared: The live keys that were left alone, because only a row other than their current row met the condition.
        unread_input: The sources that could not be asked what waits in them. The next run keeps the keys out of all
            input that it finds there.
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
    keys: int = 1
    found: int = 0
    matched: list[Any] = field(default_factory=list)
    spared: list[Any] = field(default_factory=list)
    unread_input: list[str] = field(default_factory=list)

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

    def _list_warnings(self) -> list[str]:
        warnings = []
        if self.spared:
            keys = format_count(len(self.spared), "live key")
            warnings.append(f"{self.topic}: left {keys} alone, whose current row does not match. See spared.")
        if self.unread:
            drop = spell_command("quarantine drop", self.topic, rule=UNKNOWN_KEY, reason="erasure")
            rows = format_count(self.unread, "quarantined row")
            warnings.append(
                f"{self.topic}: did not search {rows} without a readable key. Drop such rows with `{drop}`."
            )
        return warnings


@dataclass(frozen=True)
class OpenErasure(Result):
    """An erasure whose keys may still be in old files.

    Attributes:
        digest: The digest on its receipt.
        keys: The number of its keys.
        held: The places that the last search found. Maintenance searches again when the first of them expires.
    """

    digest: str
    keys: int
    erased_at: datetime.datetime
    held: list[Holder]
