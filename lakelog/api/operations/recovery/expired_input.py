"""Ask a topic's sources whether they can repeat the loads that a restore takes back."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import NamedTuple

from lakelog.api.binding.rewindable import Rewindable
from lakelog.log.source_positions import DatabaseRead
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.restore.removed_inputs import Removal


class CheckedRemovals(NamedTuple):
    """The removed inputs, of which the expired ones are marked, and the sources that gave no answer."""

    removals: list[Removal]
    unchecked: list[str]


def check_removals(log: TopicLog, removals: Sequence[Removal], sources: Sequence[Rewindable]) -> CheckedRemovals:
    """Mark the positions that their sources no longer have as lost. Never raises, since a restore is urgent."""
    positions: dict[str, list[LedgerRow]] = {}
    for removal in removals:
        entry = removal.entry
        if (
            entry is not None
            and entry.position
            and not removal.is_lost
            and not isinstance(entry.position, DatabaseRead)
        ):
            positions.setdefault(entry.source, []).append(entry)
    declared = {identity: source for source in sources for identity in source.identities}
    expired: set[str] = set()
    unchecked = []
    for identity, entries in positions.items():
        answer = _ask(declared[identity], log, entries) if identity in declared else None
        if answer is None:
            unchecked.append(identity)
        else:
            expired.update(entry.batch for entry in answer)
    marked = [item._replace(is_lost=True, is_expired=True) if item.input.load in expired else item for item in removals]
    return CheckedRemovals(marked, unchecked)


def _ask(source: Rewindable, log: TopicLog, entries: Sequence[LedgerRow]) -> list[LedgerRow] | None:
    try:
        return source.select_expired(log, entries)
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: cannot ask %s what it still has: %s", log.name, source, error)
        return None
