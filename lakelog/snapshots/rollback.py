"""Return the latest table to one of its versions, without overwriting a commit that another process has made."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.latest import upsert
from lakelog.latest.erasure import erased
from lakelog.metadata.progress import read_progress
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import retention
from lakelog.storage import history


def return_to_version(log: TopicLog, version: int, *, rewrite: bool) -> int | None:
    """Revert silver to ``version`` with RESTORE, or by rewriting its rows. Return the commit version."""
    if rewrite:
        return history.rewrite(log.spark, log.silver, version, partitioned_by=("bucket",))
    return history.restore(log.spark, log.silver, version)


def confirm_or_roll_back(log: TopicLog, before: int, committed: int | None, *, now: int) -> bool:
    """Return True if the restore commit directly follows version ``before``. Otherwise roll it back and return False.

    Delta has no conditional RESTORE, so the commit may have overwritten a merge made after another process finished
    the same restore. The rollback can race in the same way, so it repeats until no commit intervenes.
    """
    own_versions: list[int] = []
    while committed is not None and committed != before + 1:
        own_versions.append(committed)
        before = committed
        committed = return_to_version(
            log, before - 1, rewrite=not retention.is_delta_restore_safe(log, before - 1, now=now)
        )
    if not own_versions:
        return True
    # Purge first: once the restores are marked, no later merge looks for erased rows.
    erased.purge_restored(log, f"version-{before}", now=now)
    mark_own_restores(log, [*own_versions, committed], now=now)
    return False


def mark_own_restores(log: TopicLog, restores: Sequence[int | None], *, now: int) -> None:
    """Rewrite silver's control rows unchanged, so that lakelog's ``restores`` are not mistaken for manual ones.

    A state that itself came from a manual RESTORE stays marked as such.
    """
    current = read_progress(log, from_rows=True, passing_over=[version for version in restores if version is not None])
    upsert.write_progress(log, current, current, now=now)
