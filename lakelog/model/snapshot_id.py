"""Snapshot IDs, names, triggers and retention rules, modeled on KIP-630. No I/O."""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.durations import FOREVER

NAME = re.compile(r"[A-Za-z][A-Za-z0-9._-]{0,199}")
ID = re.compile(r"(\d+)@(\d+(?:,\d+)*)")
# Keywords that cannot be used as snapshot names.
RESERVED_NAMES = ("latest", "earliest", "now")
Keep = str | int | datetime.timedelta | None


@dataclass(frozen=True)
class SnapshotId:
    """Identifies a snapshot by the epoch of its last record and the exclusive end offset of each partition."""

    epoch: int
    ends: Mapping[int, int]

    def __hash__(self) -> int:
        return hash(self.text)

    @property
    def text(self) -> str:
        """``0@120,98``: the epoch, then the end offset of each partition in order."""
        return f"{self.epoch}@{','.join(str(end) for _, end in sorted(self.ends.items()))}"

    @property
    def order(self) -> tuple[int, ...]:
        """The sort key: epoch, then end offsets."""
        return (self.epoch, *(end for _, end in sorted(self.ends.items())))

    @classmethod
    def parse(cls, text: str) -> SnapshotId | None:
        """Parse an ID such as ``0@120,98``. Return None if the text is not an ID."""
        match = ID.fullmatch(text)
        return cls(int(match[1]), dict(enumerate(map(int, match[2].split(","))))) if match else None


def check_name(name: str) -> str:
    """Return a valid snapshot name. Raise `InvalidRequest` if it could be mistaken for a version, timestamp or ID."""
    if not isinstance(name, str) or not NAME.fullmatch(name) or name.lower() in RESERVED_NAMES:
        raise InvalidRequest(
            f"{name!r} is not a valid snapshot name.",
            effect=NOTHING_WRITTEN,
            fix="Use up to 200 letters, digits, '.', '_' and '-', starting with a letter. Reserved names:"
            f" {', '.join(RESERVED_NAMES)}.",
            name="INVALID_SNAPSHOT_NAME",
        )
    return name


def compute_expiry(now: int, keep: int) -> int:
    """Return the expiry time in milliseconds for a retention period that starts now."""
    return min(now + keep, FOREVER)


@dataclass(frozen=True)
class RetainedSnapshot:
    """The attributes of a snapshot that retention needs. ``kept_until`` is None for an unnamed snapshot."""

    key: str
    id: SnapshotId
    created: int
    kept_until: int | None


def find_expired(
    snapshots: Sequence[RetainedSnapshot], newest: str | None, *, now: int, retention_ms: int, count: int
) -> list[str]:
    """Return the keys of the snapshots to delete.

    A named snapshot expires at ``kept_until``. Unnamed snapshots are deleted oldest first, until one is within
    ``retention_ms`` and at most ``count`` remain. A limit of -1 is disabled.

    Args:
        newest: The key of the latest snapshot on the log's current history, which is always kept.
        retention_ms: ``snapshot.retention.ms``.
        count: ``snapshot.retention.count``.
    """
    keys = [
        snapshot.key
        for snapshot in snapshots
        if snapshot.kept_until is not None and snapshot.kept_until <= now and snapshot.key != newest
    ]
    unnamed = sorted(
        (snapshot for snapshot in snapshots if snapshot.kept_until is None), key=lambda snapshot: snapshot.id.order
    )
    remaining = len(unnamed)
    for snapshot in unnamed:
        if snapshot.key == newest:
            continue
        if (retention_ms < 0 or now - snapshot.created <= retention_ms) and (count < 0 or remaining <= count):
            break
        keys.append(snapshot.key)
        remaining -= 1
    return keys


def is_due(*, since_ms: int, octets: int, interval_ms: int, most_octets: int) -> bool:
    """Return whether a merge of new records should end with a snapshot. A threshold of 0 is disabled.

    Args:
        since_ms: The time since the last snapshot, or since the topic was created.
        octets: The size in bytes of the records merged since then.
        interval_ms: ``max.snapshot.interval.ms``.
        most_octets: ``max.record.bytes.between.snapshots``.
    """
    return (interval_ms > 0 and since_ms >= interval_ms) or (most_octets > 0 and octets >= most_octets)


def is_on_epoch_history(epochs: Sequence[tuple[int, int]], epoch: int, end: int, *, forgotten: int = 0) -> bool:
    """Return whether a snapshot that ends at ``end`` in ``epoch`` is on this epoch history. See `find_common_end`."""
    return end <= find_common_end(epochs, epoch, end, forgotten=forgotten)


def find_common_end(epochs: Sequence[tuple[int, int]], epoch: int, end: int, *, forgotten: int = 0) -> int:
    """Return the offset up to which a snapshot and a log share the same records.

    Args:
        epochs: The log's (epoch, start offset) history, oldest first.
        epoch: The epoch of the snapshot's last record.
        end: The snapshot's end offset.
        forgotten: Up to this offset, epochs missing from ``epochs`` may have had different records.
    """
    if 0 < end <= forgotten and epoch not in dict(epochs):
        return min(end, epochs[0][1])
    later = [first for number, first in epochs if number > epoch]
    return min([end, *later])
