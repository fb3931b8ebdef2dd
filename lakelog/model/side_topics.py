"""The names of the two topics that a backfill keeps beside a live one. No I/O.

They can be opened by name, but the lake does not list them, and they have neither views nor published tables.
"""

from __future__ import annotations

from lakelog.errors import Conflict
from lakelog.model.hints import spell_command

# The topic that is being built, and the one that the last backfill has replaced.
STAGED_SUFFIX = "__backfill"
EARLIER_SUFFIX = "__undo"


def get_live_name(name: str) -> str:
    """Return the name of the topic that a side topic belongs to. Any other name is returned as it is."""
    return name.removesuffix(STAGED_SUFFIX).removesuffix(EARLIER_SUFFIX)


def is_side_topic(name: str) -> bool:
    """Return whether a name is that of a side topic."""
    return name.endswith((STAGED_SUFFIX, EARLIER_SUFFIX))


def build_switch_error(topic: str) -> Conflict:
    """Build the error for a topic in the middle of a switch."""
    backfill = spell_command("backfill", get_live_name(topic))
    return Conflict(
        f"{topic}: a backfill is switching the topic's tables, or was interrupted while it did.",
        effect="Nothing was written, and the published table has its rows.",
        fix=f"Retry in a moment. If the backfill has ended, run `{backfill}` to complete it.",
    )
