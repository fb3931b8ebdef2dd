"""Find when the next tombstone or remembered version expires.

Delete horizons have no file statistics, so a search opens every file of the latest table. Only a clean sets them. Each
run therefore passes its answer to the next, which checks in the table's history that it still holds.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from lakelog.compaction.findings import has_only_commits, is_maintenance
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.progress import Progress, parse_commit_progress
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.reader import TableReader


class KnownExpiry(NamedTuple):
    """Nothing in a ``version`` of the latest table expires before the time ``at``, or at all if that is None.

    ``basis`` identifies the table and the settings to which that applies.
    """

    at: int | None
    version: int
    basis: str


def recall_next_expiry(
    log: TopicLog, silver: TableReader, progress: Progress, *, known: KnownExpiry | None, now: int
) -> KnownExpiry:
    """Return a time before which nothing expires. A merge can remove a tombstone's deadline, but never sets one."""
    version = progress.version or 0
    settings = (log.config.cleans_by("compact"), log.config.number("tombstone.version.retention.ms"))
    basis = " ".join(map(str, (log.uuid, progress.generation, progress.log_epoch, *settings)))

    def read() -> int | None:
        if known is not None and known.basis == basis and (known.at is None or known.at > now):
            if has_only_commits(silver, _sets_no_horizon, after=known.version, until=version):
                return known.at
        return _find_next_expiry(log, silver.at_version(version))

    newest = commit_cache.find_in_run(log.silver, version)
    if newest is None:
        return KnownExpiry(read(), version, basis)
    key = ("expiry", *settings)
    if (newest.values.get(key) or now + 1) <= now:
        del newest.values[key]
    return KnownExpiry(newest.recall(key, read, lasting=True), version, basis)


def _sets_no_horizon(commit: Any) -> bool:
    return is_maintenance(commit) or parse_commit_progress(commit) is not None


def _find_next_expiry(log: TopicLog, silver: TableReader) -> int | None:
    """Return the time at which the first tombstone or remembered version expires, or None if none will."""
    if not log.config.cleans_by("compact"):
        return None
    (first,) = silver.select(f"""
        SELECT min(CASE WHEN control IS NULL THEN unix_millis(delete_horizon) END) AS tombstone_ms,
               min(CASE WHEN control IS NOT NULL THEN unix_millis(delete_horizon) END) AS version_ms
        FROM t WHERE bucket > {CONTROL_BUCKET} AND delete_horizon IS NOT NULL AND tombstone
    """)  # noqa: S608
    times = [first["tombstone_ms"]]
    version_retention = log.config.number("tombstone.version.retention.ms")
    if first["version_ms"] is not None and version_retention >= 0:
        times.append(first["version_ms"] + version_retention)
    return min((int(time) for time in times if time is not None), default=None)
