"""Say why a topic may differ from a table that another job maintains."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.sources.adoption.code_changes import warn_of_changed_code
from lakelog.sources.protocol import Source

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.comparison.differences import Differences


def explain_differences(topic: TopicContext, sources: Sequence[Source], differences: Differences) -> list[str]:
    """Warn of an edited transform, even if no row differs yet, and of each source's doubtful settings.

    A comparison needs no source, so an unreadable one is left out.
    """
    warnings = warn_of_changed_code(topic, sources)
    for source in sources:
        with contextlib.suppress(LakelogError):
            warnings += source.explain_differences(topic, differences)
    return warnings
