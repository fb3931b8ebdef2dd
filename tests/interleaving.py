"""Force a specific interleaving of two writers."""

from __future__ import annotations

from typing import Any

import pytest

from lakelog import Conflict


def run_before_first_call(patch: pytest.MonkeyPatch, owner: Any, name: str, other: Any) -> None:
    """Patch ``owner.name`` to run ``other``, a competing writer, before its first call."""
    function, fired = getattr(owner, name), []

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if not fired:
            fired.append(name)  # Set first, because the other writer may call the same function.
            other()
        return function(*args, **kwargs)

    patch.setattr(owner, name, wrapper)


def conflict_once(patch: pytest.MonkeyPatch, owner: Any, name: str) -> None:
    """Fail the next call of a write with a commit conflict. On a local disk, the table lock prevents real conflicts."""

    def fail() -> None:
        raise Conflict("Another writer committed at the same time.")

    run_before_first_call(patch, owner, name, fail)


def list_retries(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return the reason and number of each logged retry, such as ``commit conflict; attempt 2``."""
    messages = [record.getMessage() for record in caplog.records if hasattr(record, "retry_attempt")]
    return [message.rpartition(": ")[2].rpartition(" of ")[0] for message in messages]
