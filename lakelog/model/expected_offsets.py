"""Expected offsets for conditional appends (KIP-27). No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from lakelog.errors import InvalidRequest
from lakelog.model.text import choose_hint

UNCONDITIONAL = -1


@dataclass(frozen=True)
class ExpectedEnd:
    """The lowest and highest log end offset implied by a request's conditions on one partition.

    If the partition's record at index i expects offset e, it implies the log end e - i. ``least`` and ``most``
    differ only if the conditions contradict each other.
    """

    partition: int
    least: int
    most: int

    def holds(self, end: int) -> bool:
        """Return whether every record would get its expected offset in a log that ends at ``end``."""
        return self.least == self.most == end

    def with_end(self, end: int) -> ExpectedEnd:
        """Return a copy that also requires the log to end at ``end``."""
        return ExpectedEnd(self.partition, min(self.least, end), max(self.most, end))


def parse_expected_offsets(expected_offset: Mapping[int, int] | None, partitions: int) -> dict[int, int]:
    """Validate the ``expected_offset`` argument and drop its unconditional (-1) entries.

    Raises:
        InvalidRequest: A partition does not exist, or an offset is below -1.
    """
    conditions = {}
    for partition, offset in (expected_offset or {}).items():
        if not 0 <= partition < partitions:
            option = choose_hint("expected_offset", f"--expected-offset {partition}:…")
            raise InvalidRequest(f"{option} names partition {partition}; partitions are 0 to {partitions - 1}.")
        if offset < UNCONDITIONAL:
            option = choose_hint(
                f"expected_offset={offset} for partition {partition}", f"--expected-offset {partition}:{offset}"
            )
            raise InvalidRequest(f"{option}: the offset must be 0 or more, or -1 for an unconditional append.")
        if offset != UNCONDITIONAL:
            conditions[partition] = offset
    return conditions


def combine_conditions(
    from_records: Mapping[int, ExpectedEnd], from_argument: Mapping[int, int]
) -> dict[int, ExpectedEnd]:
    """Combine the per-record conditions with the ``expected_offset`` argument, by partition."""
    conditions = dict(from_records)
    for partition, end in from_argument.items():
        conditions[partition] = (
            conditions[partition].with_end(end) if partition in conditions else ExpectedEnd(partition, end, end)
        )
    return conditions
