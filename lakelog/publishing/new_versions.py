"""Prove that each unpublished change has a higher version than its published row, and so differs from it.

A publish skips a row whose values are equal, so that a resend does not reach the change data feed. With deletion
vectors, that test makes Delta read and shuffle every column of the table once more. The proof needs only the
merge progress.
"""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.metadata.progress import parse_commit_progress
from lakelog.publishing import columns
from lakelog.publishing.attempt import Attempt


def have_all_risen(attempt: Attempt, since: Sequence[int]) -> bool:
    """Return whether the merges from these offsets on raised a published ordering column in every row that they wrote.

    Records without a version replace each other by offset. After a delete without one, the same row can return.
    """
    before = None if attempt.pending.base is None else parse_commit_progress(attempt.pending.base)
    if before is None or not _publishes_version(attempt):
        return False
    has_ties = attempt.pending.merged.totals()["duplicates"] != before.totals()["duplicates"]
    return not has_ties and attempt.pending.merged.is_versioned_from(since)


def _publishes_version(attempt: Attempt) -> bool:
    """Return whether the table has the ordering columns unchanged. A soft delete may keep their earlier values."""
    log = attempt.log
    if log.rule.strategy != "column" or columns.find_flag(log) is not None:
        return False
    conversion = attempt.conversion
    pairs = [(field, conversion.find(field)) for field in conversion.values if field.name in log.rule.columns]
    is_exact = all(stored is not None and stored.dataType == field.dataType for field, stored in pairs)
    return is_exact and len(pairs) == len(log.rule.columns)
