"""Give a test's few rows the plans of a larger table."""

import pytest

from lakelog.model import limits

# The limits that a table of each size exceeds. A large one also gets large batches, which Delta's connector appends.
EXCEEDED = {
    "tiny": (),
    "small": ("REWRITTEN_TABLE_BYTES",),
    "large": ("REWRITTEN_TABLE_BYTES", "SMALL_TABLE_BYTES", "SINGLE_TASK_MAX_BYTES"),
}


def set_table_size(patch: pytest.MonkeyPatch, size: str) -> None:
    """Make every table count as at least ``tiny``, ``small`` or ``large``."""
    for name in EXCEEDED[size]:
        patch.setattr(limits, name, 0)
