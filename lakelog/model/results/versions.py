"""An entry of a topic's timeline."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field

from lakelog.model.results.result import Result


@dataclass(frozen=True)
class TopicVersion(Result):
    """A state of a topic's rows.

    Attributes:
        version: The version of the latest table, which ``at`` and `Topic.restore` accept.
        time: When it was committed.
        operation: ``create``, ``merge``, ``rebuild``, ``restore``, ``revert``, ``erase``, or ``external`` with Delta's
            name for another writer's change. If the commit has left the history, ``snapshot`` or ``unknown``.
        restorable: Whether the topic can be restored to this state.
        expired: Whether the version is beyond the retention or has lost files. Its ``snapshots`` can still be read.
        published_version: The first version of the published table with these rows, which ``published:N`` refers to.
        loads: The ids of the loads that it merged.
        files: The files of those loads.
        positions: What those loads read from other kinds of sources.
        inserted: Keys inserted, or None if unknown.
        updated: Keys updated, or None if unknown.
        deleted: Keys deleted, or None if unknown.
        snapshots: The names or ids of its snapshots.
    """

    _SHOWN = (
        "version",
        "time",
        "published_version",
        "operation",
        "files",
        "inserted",
        "updated",
        "deleted",
        "snapshots",
        "restorable",
    )

    version: int
    time: datetime.datetime
    operation: str
    restorable: bool
    expired: bool = False
    published_version: int | None = None
    loads: list[str] = field(default_factory=list)
    files: list[str] = field(default_factory=list)
    positions: list[str] = field(default_factory=list)
    inserted: int | None = None
    updated: int | None = None
    deleted: int | None = None
    snapshots: list[str] = field(default_factory=list)
