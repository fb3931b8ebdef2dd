"""The two topics that a backfill keeps beside a live one. No I/O.

They can be opened by name, but the lake does not list them, and they have neither views nor published tables. A user's
topic may have the same kind of name, so only a property of the log makes a topic a side topic.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from lakelog.errors import Conflict
from lakelog.model.hints import spell_command
from lakelog.model.topic_properties import BELONGS_TO

# The topic that is being built, and the one that the last backfill has replaced.
STAGED_SUFFIX = "__backfill"
EARLIER_SUFFIX = "__undo"
SUFFIXES = (STAGED_SUFFIX, EARLIER_SUFFIX)


def list_side_names(topic: str) -> list[str]:
    """List the names that a topic's side topics have."""
    return [topic + suffix for suffix in SUFFIXES]


def remove_side_suffix(name: str) -> str:
    """Return the topic whose backfill would use a name, or that name if there is none."""
    return name.rpartition("__")[0] if name.endswith(SUFFIXES) else name


def name_live_topic(message: str, side: str) -> str:
    """Put the live topic in place of a side topic's name, except in a path or in a command for that topic's loads."""
    name = re.escape(side)
    own = rf"\b(?:revert|loads|quarantine \w+) {name}\b|topic\('{name}'\)\.(?:revert|loads|quarantined)\b"
    pattern = rf"({own})|(?<![\w/.]){name}(?![\w/])"
    return re.sub(pattern, lambda found: found[1] or remove_side_suffix(side), message)


def find_owner(name: str, properties: Mapping[str, str]) -> str | None:
    """Return the live topic if the log with this name and these properties is a side topic's, and otherwise None."""
    owner = BELONGS_TO.read(properties)
    return owner if name in list_side_names(owner) else None


def build_switch_error(topic: str) -> Conflict:
    """Build the error for a live topic in the middle of a switch."""
    return Conflict(
        f"{topic}: a backfill is switching the topic's tables, or was interrupted while it did.",
        effect="Nothing was written, and the published table has its rows.",
        fix=f"Retry in a moment. If the backfill has ended, run `{spell_command('backfill', topic)}` to complete it.",
    )
