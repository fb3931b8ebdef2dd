"""Choose the policy that orders a source's files, from its settings and the topic's ordering rule."""

from __future__ import annotations

from enum import Enum

from lakelog.sources.files.name_order import ARRIVAL
from lakelog.sources.files.settings import DirectorySettings


class Policy(Enum):
    """How the order of files matters.

    Attributes:
        ARRIVAL: The last file to arrive is the newest.
        VERSIONS: The rows say which change is the newest, so a late file does no harm.
        STRICT: Names or modification times give the order. A doubt about it stops the source.
        LENIENT: Files load in the order of arrival, with a warning if their names contradict it.
    """

    ARRIVAL = "arrival"
    VERSIONS = "versions"
    STRICT = "strict"
    LENIENT = "lenient"

    @property
    def needs_order(self) -> bool:
        """Whether a file in the wrong place would give wrong rows."""
        return self in (Policy.STRICT, Policy.LENIENT)


def resolve_policy(source: DirectorySettings, *, has_versions: bool) -> Policy:
    """Choose the policy of a source. ``has_versions`` means that its topic has an ordering column or the like."""
    if source.stated_order == ARRIVAL or source.is_change_stream:
        return Policy.ARRIVAL
    if source.sync or source.stated_order:
        return Policy.STRICT
    if has_versions:
        return Policy.VERSIONS
    if source.file_order is None:
        # Earlier releases wrote no setting for --order-by none, so such a source may rely on the order of arrival.
        return Policy.LENIENT
    return Policy.STRICT
