"""Tell a ``removed_rows = "delete"`` that a setup of format 1 or 2 guessed from one that the user chose.

The configuration looks the same whoever chose the value, so a setup records that in a property of the log.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from lakelog.model.topic_properties import ADOPTED_TABLE, REMOVED_ROWS, TAKEOVER
from lakelog.sources.table.settings import DELETE, TableSettings

# Who chose the value. That is unknown for a topic that no setup created, and for some of format 1 or 2.
GUESSED = "guessed"
CONFIRMED = "confirmed"


def _name_property(source: TableSettings) -> str:
    digest = hashlib.sha256(source.identity.encode()).hexdigest()
    return REMOVED_ROWS + digest[:12]


def record_origin(source: TableSettings, origin: str) -> dict[str, str]:
    """Return the property of the log that says who chose the source's value."""
    return {_name_property(source): f"{origin} {source.removed_rows}"}


def find_origin(source: TableSettings, properties: Mapping[str, str]) -> str | None:
    """Return who chose the source's value, if that is known. A value that has changed since the setup is the user's."""
    recorded = properties.get(_name_property(source))
    if recorded is None or source.removed_rows is None:
        return None
    origin, _, value = recorded.partition(" ")
    return origin if value == source.removed_rows else CONFIRMED


def is_guess(source: TableSettings, properties: Mapping[str, str]) -> bool:
    """Return whether the source has a ``delete`` that the user may not have chosen, and so does not count."""
    # With a transform, no setup has chosen ``delete`` by itself.
    if source.removed_rows != DELETE or source.transform is not None:
        return False
    origin = find_origin(source, properties)
    is_adopted = TAKEOVER in properties and ADOPTED_TABLE in properties
    return origin == GUESSED or (origin is None and is_adopted)
