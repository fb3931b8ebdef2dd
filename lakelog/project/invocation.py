"""The options with which a command or a job chose its lake, for the commands that it advises."""

from __future__ import annotations

import os

from lakelog.model.names import resolve_root
from lakelog.model.text import set_hinted_lake


def address_advice(*, config: str | None, root: str | None) -> None:
    """Make advised commands address the lake of an invocation with these options.

    Advice is often pasted into another shell, for example from a scheduler's log. Therefore paths become absolute, and
    LAKELOG_CONFIG and LAKELOG_ROOT become options.
    """
    config = config or os.environ.get("LAKELOG_CONFIG")
    root = root or os.environ.get("LAKELOG_ROOT")
    if config:
        # The directory is resolved and the file is not, as when the file is read.
        config = os.path.join(os.path.realpath(os.path.dirname(config)), os.path.basename(config))
    set_hinted_lake(config=config or None, root=resolve_root(root) if root else None)
