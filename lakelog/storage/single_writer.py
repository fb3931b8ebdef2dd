"""Stop writes to storage that cannot exclude a second writer, unless the user declares that there is none."""

from __future__ import annotations

import os

from lakelog.errors import NotReady
from lakelog.model.text import Diagnosis

# Not a setting of the lake, because storing one would already be a write.
VARIABLE = "LAKELOG_SINGLE_WRITER"
DECLARE = f"If only one process ever writes to this lake at a time, set the environment variable {VARIABLE}=true."


def is_declared() -> bool:
    """Return whether the user has declared that only one process writes at a time."""
    return os.environ.get(VARIABLE, "").lower() in ("true", "1")


def require_declared(risk: Diagnosis) -> None:
    """Raise `NotReady` with a risk of lost commits, unless a single writer is declared."""
    if not is_declared():
        raise NotReady(risk.problem, effect="lakelog stopped before its commit.", fix=risk.fix)
