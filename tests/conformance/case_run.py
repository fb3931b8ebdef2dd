"""The state of one running case."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from tests.conformance.cases import Case
from tests.conformance.script import Script


def stringify_keys(ends: dict[int, int]) -> dict[str, int]:
    """Convert partition numbers to strings, as in JSON."""
    return {str(index): end for index, end in ends.items()}


@dataclass
class CaseRun:
    """A running case, with its first partition in the shared topic and its failures so far."""

    script: Script
    base: int
    failures: list[str] = field(default_factory=list)

    @property
    def case(self) -> Case:
        """The case."""
        return self.script.case

    def fail(self, number: int, what: str, expected: Any, actual: Any) -> None:
        """Record a mismatch."""
        self.failures.append(f"step {number}: {what}\n    expected {expected}\n    actual   {actual}")
