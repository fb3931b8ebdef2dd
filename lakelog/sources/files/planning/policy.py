"""Choose the policy that orders a source's files, from its settings and the topic's ordering rule."""

from __future__ import annotations

from enum import Enum

from lakelog.sources.files.name_order import ARRIVAL
from lakelog.sources.files.settings import DirectorySettings


class Policy(Enum):
    """How the order of files matters.

    Attributes:
        ARRIVAL: The last file to arrive is the newest.
        VERSIONS: The rows say which change is the newest. The order of the files only breaks ties.
        STRICT: Names or modification times give the order. A doubt about it stops the source.
    """

    ARRIVAL = "arrival"
    VERSIONS = "versions"
    STRICT = "strict"


def resolve_policy(source: DirectorySettings, *, has_versions: bool) -> Policy:
    """Choose the policy of a source. ``has_versions`` means that its topic has an ordering column or the like."""
    if source.stated_order == ARRIVAL or source.is_change_stream:
        return Policy.ARRIVAL
    if source.sync or source.stated_order:
        return Policy.STRICT
    return Policy.VERSIONS if has_versions else Policy.STRICT
