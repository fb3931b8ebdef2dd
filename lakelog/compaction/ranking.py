"""Rank the records of one key under an ordering rule, and explain why each loser lost. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

# Why a record is not the latest of its key.
OLDER_VERSION = "older-version"
NO_VERSION = "no-version"
EARLIER_OFFSET = "earlier-offset"
BEFORE_DELETE = "before-unversioned-delete"


@dataclass(frozen=True)
class Candidate:
    """A record to rank. ``version`` is the rank of its version among the key's records, or None if it has none."""

    offset: int
    version: int | None
    tombstone: bool


@dataclass(frozen=True)
class Outcome:
    """Why a record lost and the offset of the winner. Both are None for the winner itself.

    ``late_behind`` is set if the record had already lost on arrival: it is the offset of the winner at that time.
    """

    reason: str | None
    lost_to: int | None
    late_behind: int | None


Rank = tuple[int, bool, int, int]


def rank_records(contenders: Sequence[Candidate], *, versioned: bool, barriers: bool) -> dict[int, Outcome]:
    """Rank the records of one key in one partition, and return the outcome by offset.

    Args:
        contenders: records with distinct offsets, in any order.
        versioned: whether the rule compares versions. If not, the highest offset wins.
        barriers: whether an unversioned delete supersedes every record before it.
    """
    ranks: dict[int, Rank] = {}
    behind: dict[int, int | None] = {}
    barrier = -1
    best = None
    for record in sorted(contenders, key=lambda record: record.offset):
        if barriers and record.tombstone and record.version is None:
            barrier = record.offset
        has_version = versioned and record.version is not None
        ranks[record.offset] = (barrier, has_version, (record.version or 0) if has_version else 0, record.offset)
        behind[record.offset] = best if best is not None and ranks[best] > ranks[record.offset] else None
        best = record.offset if behind[record.offset] is None else best
    by_offset = {}
    for offset, rank in ranks.items():
        reason = None if best is None or offset == best else _explain_loss(rank, ranks[best])
        by_offset[offset] = Outcome(reason, None if reason is None else best, behind[offset])
    return by_offset


def _explain_loss(rank: Rank, winner: Rank) -> str:
    if rank[0] < winner[0]:
        return BEFORE_DELETE
    if rank[1] != winner[1]:
        return NO_VERSION
    return OLDER_VERSION if rank[2] < winner[2] else EARLIER_OFFSET
