"""Force a specific interleaving of two writers."""

from __future__ import annotations

from typing import Any

import pytest


def run_before_first_call(patch: pytest.MonkeyPatch, owner: Any, name: str, other: Any) -> None:
    """Patch ``owner.name`` to run ``other``, a competing writer, before its first call."""
    function, fired = getattr(owner, name), []

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if not fired:
            fired.append(name)  # Set first, because the other writer may call the same function.
            other()
        return function(*args, **kwargs)

    patch.setattr(owner, name, wrapper)
