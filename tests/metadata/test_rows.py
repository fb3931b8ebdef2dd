"""Filters on the log's rows."""

from __future__ import annotations

from dataclasses import dataclass

from lakelog.metadata.log_rows import any_of


@dataclass(frozen=True)
class FakeCondition:
    """A fake condition that tracks its depth and its number of terms."""

    depth: int = 0
    count: int = 1

    def __or__(self, other: FakeCondition) -> FakeCondition:
        return FakeCondition(1 + max(self.depth, other.depth), self.count + other.count)


def test_any_of_builds_a_balanced_tree() -> None:
    """Spark Connect rejects expressions about 50 levels deep, and a log can have thousands of partitions."""
    for count in (1, 2, 3, 50, 5000):
        actual = any_of([FakeCondition()] * count)  # type: ignore[list-item]
        assert (actual.count, actual.depth) == (count, (count - 1).bit_length())  # type: ignore[attr-defined]
