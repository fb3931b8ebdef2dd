"""The explanations of why a key has its row."""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.model.results.result import Result


@dataclass(frozen=True)
class ExplainedRecord(Result):
    """One record of a key, with why it won or lost and what the cleaner will do with it.

    Attributes:
        segment: The base offset of its segment, or None if the record is no longer ``in_log``.
        version: Its version under the ordering rule.
        invalid: It has a version that cannot be decoded.
        merged: A merge has processed it.
        reason: Why it lost: ``older-version``, ``no-version``, ``earlier-offset`` (equal or no versions) or
            ``before-unversioned-delete``. None for the winner.
        lost_to: The winner's offset.
        late_behind: For a late record, the offset of the record that was winning when it was appended.
        cleaner: ``latest-stays``, ``tombstone-waits-for-a-clean``, ``tombstone-goes-at``, ``goes-with-the-next-clean``,
            ``goes-when-dirty-enough``, ``active``, ``min-compaction-lag``, ``policy`` or ``gone``.
        cleaner_at: When that takes effect, if it depends on time.
        load: The id of the append that it came from, unless retention has removed that.
        file: The file that it came from, if any.
    """

    offset: int
    epoch: int
    segment: int | None
    timestamp: datetime.datetime
    tombstone: bool
    value: Any
    headers: list[Any]
    version: Any
    invalid: bool
    merged: bool
    in_log: bool
    reason: str | None
    lost_to: int | None
    late_behind: int | None
    cleaner: str
    cleaner_at: datetime.datetime | None
    load: str | None = None
    file: str | None = None


@dataclass(frozen=True)
class ExplainedPartition(Result):
    """A key's records in one partition, by offset.

    Attributes:
        merged_to: The first unmerged offset.
        latest_offset: The offset of the key's row in the latest table, or None if it has none.
        cleaned: Below this offset, superseded records may have been removed from the log.
    """

    partition: int
    merged_to: int
    latest_offset: int | None
    cleaned: int
    records: list[ExplainedRecord]


@dataclass(frozen=True)
class Explained(Result):
    """Why a key has its current row.

    Attributes:
        hypothetical: The explanation uses another ordering rule than the topic's.
        partitions: The key's records by partition. Empty for an unknown key.
    """

    topic: str
    key: Any
    rule: str
    hypothetical: bool
    partitions: list[ExplainedPartition]


@dataclass(frozen=True)
class WhatIf(Result):
    """How another ordering rule would change the latest table.

    Attributes:
        changed: Keys that would have a different record.
        deleted: Of those, live keys that would be deleted.
        live_again: Of those, deleted keys that would be live.
        examples: The first changed keys.
        incomplete: Partitions whose log no longer has every record. Only the remaining records were compared.
    """

    topic: str
    from_rule: str
    to_rule: str
    keys: int
    changed: int
    deleted: int
    live_again: int
    examples: list[dict[str, Any]]
    incomplete: Sequence[int]
