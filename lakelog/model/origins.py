"""What change events say about the tables and servers that they come from, and restarts of their log positions.

An origin is the value of the header ``source.origin``. Times are in milliseconds since 1970.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from lakelog.model.changes import COMMIT_MARGIN_MS

# Allows for clocks that are adjusted, and for databases that give times in whole seconds.
CLOCK_TOLERANCE_MS = 2000
# A change from before an older restart is given its own position, which loses to every change since.
REMEMBERED_RESTARTS = 4


@dataclass(frozen=True)
class ServerProgress:
    """How far the changes from one server reach.

    Attributes:
        server: The name of the connector and the id of the server as ``NAME/ID``, as far as messages give them.
        position: The highest position.
        seen_at: When the change at that position was read. No change at a lower position was committed after that.
        committed_at: The time of the latest commit, if positions are in commit order.
        committed_position: The position of that commit.
        has_margin: ``committed_at`` is a time near the commit, less `COMMIT_MARGIN_MS`.
    """

    server: str | None
    position: int
    seen_at: int | None
    committed_at: int | None = None
    committed_position: int | None = None
    has_margin: bool | None = False


@dataclass(frozen=True)
class ChangeSummary:
    """What a batch of change events says about its source.

    Attributes:
        settings: The decode options.
        origins: The origins of the records, each with the progress of its groups of records that have positions.
        filtered: A mapping may have dropped some of these origins.
        keeps_origins: A mapping stores the database, schema or table in a column, so tables are combined on purpose.
        records: The number of decoded records.
        marks: The marks of the records. See `changes.MARK`.
        schemas: For each schema of the rows, its columns.
        reached: The position of the last change, or the lowest of those of several Kafka partitions.
    """

    settings: Mapping[str, str]
    origins: Mapping[str, Sequence[ServerProgress]]
    filtered: bool = False
    keeps_origins: bool = False
    records: int = 0
    marks: frozenset[str] = frozenset()
    schemas: Sequence[Collection[str]] = ()
    reached: int | None = None


class Restart(NamedTuple):
    """A point at which a source's positions started again from a lower number.

    Attributes:
        since: Changes committed after this time are past the restart.
        server: The server before the restart, if it changed. Changes from any other one are past the restart too.
        shift: What is added to their positions, so that they rank above everything before.
    """

    since: int | None
    server: str | None
    shift: int


def find_overtaken(
    stored: Sequence[ServerProgress], batch: Sequence[ServerProgress]
) -> tuple[ServerProgress, ServerProgress] | None:
    """Return the highest progress and a newer one at lower positions, or None if positions did not restart.

    A redelivered change, or one from a slower Kafka partition, also has a lower position, but it is not newer.
    """
    highest = max((*stored, *batch), key=lambda progress: (progress.position, progress.seen_at or 0), default=None)
    for progress in batch:
        assert highest is not None
        if progress.committed_at is None or progress.committed_position is None or progress.has_margin:
            # Without exact times, only the arrival of another server's lower positions shows it.
            has_ids = "/" in (progress.server or "") and "/" in (highest.server or "")
            if has_ids and progress.server != highest.server and highest in stored:
                return (highest, progress) if progress.position < highest.position else None
        if _is_newer_and_lower(progress, highest, margin_ms=0):
            return highest, progress
    return None


def may_have_restarted(stored: Sequence[ServerProgress], batch: Sequence[ServerProgress]) -> bool:
    """Return whether inexact times suggest a restart. A long statement or a local clock can have the same effect."""
    highest = max((*stored, *batch), key=lambda progress: (progress.position, progress.seen_at or 0), default=None)
    return highest is not None and any(
        progress.has_margin and _is_newer_and_lower(progress, highest, margin_ms=COMMIT_MARGIN_MS) for progress in batch
    )


def _is_newer_and_lower(progress: ServerProgress, highest: ServerProgress, *, margin_ms: int) -> bool:
    if progress.committed_at is None or progress.committed_position is None or highest.seen_at is None:
        return False
    is_newer = progress.committed_at + margin_ms > highest.seen_at + CLOCK_TOLERANCE_MS
    return is_newer and progress.committed_position < highest.position


def format_restarts(restarts: Sequence[Restart]) -> str:
    """Return the value of the header ``source.restarts``."""
    return json.dumps(restarts[-REMEMBERED_RESTARTS:], separators=(",", ":"))


def parse_restarts(text: bytes | None) -> list[Restart]:
    """Return the restarts in a header, oldest first. A header that lakelog did not write has none."""
    try:
        return [
            Restart(None if since is None else int(since), None if server is None else str(server), int(shift))
            for since, server, shift in json.loads(text or b"[]")
        ]
    except (ValueError, TypeError, OverflowError):
        return []
