"""Remember whether ``removed_rows`` was guessed, and decide which removals still call for a warning.

The configuration looks the same whoever chose the value, so a setup records that in a property of the log. The
warnings that were given are part of the source's position, and are therefore committed together with their version.

| Value | A run warns |
|---|---|
| A guessed ``ignore`` | At the first removal |
| An ``ignore`` that no setup has recorded | At the first update or overwrite of a table whose keys do not repeat |
| A ``delete`` that is not confirmed | At the first deleted keys, and each time if ``adopt`` may have chosen it |
| Any ``delete`` | If a removal deletes keys while other keys repeat |
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping

from lakelog.model.topic_properties import ADOPTED_TABLE, REMOVED_ROWS, TAKEOVER
from lakelog.sources.table.settings import IGNORE, TableSettings

# Who chose the value. That is unknown for a topic of an earlier release, and for one that no setup created.
GUESSED = "guessed"
CONFIRMED = "confirmed"

# What a source can warn of.
DELETED_KEYS = "deleted"
KEPT_KEYS = "kept"
REWRITTEN_ROWS = "rewritten"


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


def needs_confirmation(source: TableSettings, properties: Mapping[str, str]) -> bool:
    """Return whether a value that the user may not have chosen deletes rows of an adopted table."""
    origin = find_origin(source, properties)
    if TAKEOVER not in properties or source.removed_rows == IGNORE or origin == CONFIRMED:
        return False
    return origin == GUESSED or source.removed_rows is None or ADOPTED_TABLE in properties


def find_due_warning(source: TableSettings, properties: Mapping[str, str], warned: Collection[str]) -> str | None:
    """Return what the source has to warn of when it next happens, given what it has ``warned`` of."""
    origin = find_origin(source, properties)
    # With a transform, no setup chooses ``delete`` by itself.
    if origin == CONFIRMED or source.transform is not None:
        return None
    due = DELETED_KEYS
    if source.removed_rows == IGNORE:
        due = KEPT_KEYS if origin == GUESSED else REWRITTEN_ROWS
    return due if due not in warned or needs_confirmation(source, properties) else None
