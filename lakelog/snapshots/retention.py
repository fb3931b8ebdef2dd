"""Keep silver's Delta retention long enough for the snapshots that are stored as versions of it.

Delta cannot pin a version. It retains removed files for one table-wide duration, counted from their removal, so that
duration must cover each snapshot's age plus its remaining lifetime. It is extended before a snapshot is registered,
reapplied after a RESTORE and checked before every VACUUM.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from lakelog.errors import Conflict, Damaged, InvalidConfig, NotFound
from lakelog.latest import silver
from lakelog.metadata import snapshot_registry
from lakelog.metadata.retained_versions import compute_age_ms
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.model.config import TopicConfig
from lakelog.model.records import as_datetime
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties
from lakelog.storage.catalog import skip_if_restricted
from lakelog.storage.reader import open_table, read_commit_ages

# Extra time for a restore that starts just before its snapshot expires.
SLACK_MS = 3_600_000
DAY_MS = 86_400_000
# A table without a commit for this long is quiet. A daily schedule stays below it.
QUIET_MS = 36 * 3_600_000
# The version that `renew_quiet_state` last repeated.
RENEWED = f"{table_properties.PREFIX}renewed.version"
DEFAULT_CHECKPOINT_INTERVAL = 10


def renew_quiet_state(log: TopicLog, *, newest: Any = None, restoring: bool = False) -> bool:
    """Repeat a quiet table's state in a new version if the next commit could expire it. Return whether it did.

    Delta deletes the commits before a checkpoint once the last of them is older than the retention, however recently
    its rows were replaced. Every tenth commit writes a checkpoint, and so does a RESTORE.

    Pass the table's ``newest`` commit if it was just read.
    """
    try:
        table = open_table(log.spark, log.silver)
        newest = newest or table.history(1)[0]
        if compute_age_ms(newest) < QUIET_MS:
            return False
        interval = int(table.properties.get("delta.checkpointInterval", DEFAULT_CHECKPOINT_INTERVAL))
        if not restoring and (newest["version"] + 1) % interval:
            return False
        with skip_if_restricted([]):
            table_properties.change(log.spark, log.silver, {RENEWED: str(newest["version"])})
            return True
    except (Conflict, Damaged, NotFound):
        # Another writer has just committed, or there is no state to keep.
        pass
    return False


def compute_retention_ms(ages: dict[int, int], entries: Sequence[SnapshotEntry], *, now: int) -> int:
    """Return the retention the snapshots need: the largest sum of a version's age and its remaining lifetime.

    Args:
        ages: the age of each table version in milliseconds, by Delta's clock.
        entries: the snapshots. Those stored as separate tables are ignored.
    """
    spans = [
        ages.get(entry.version, 0) + max((entry.kept_until or now) - now, 0) for entry in entries if entry.copy is None
    ]
    # Round up to full days so that the result is stable between calls.
    return max(
        (min(-(-(span + SLACK_MS) // DAY_MS) * DAY_MS, silver.UNLIMITED_RETENTION_MS) for span in spans), default=0
    )


def read_required_retention_ms(log: TopicLog, *, now: int, entries: Sequence[SnapshotEntry] | None = None) -> int:
    """Return the retention that ``entries`` need, by default the topic's registered snapshots.

    Expired snapshots count until `expire_snapshots` removes them, because the newest one is kept regardless of age.
    """
    if entries is None:
        entries = snapshot_registry.read_entries(log.spark, log.root, log.uuid)
    versions = [entry for entry in entries if entry.copy is None]
    return compute_retention_ms(read_commit_ages(log.spark, log.silver), versions, now=now) if versions else 0


def extend_retention(log: TopicLog, entries: Sequence[SnapshotEntry] | None = None, *, now: int) -> bool:
    """Extend silver's retention to cover ``entries``, by default the registered ones. Return whether it changed."""
    return silver.sync_properties(
        log.spark, log.silver, log.config, read_required_retention_ms(log, now=now, entries=entries), raising=True
    )


def apply_retention(log: TopicLog, config: TopicConfig, *, now: int) -> None:
    """Set silver's table properties from ``config`` and the registered snapshots, in at most one commit."""
    silver.sync_properties(log.spark, log.silver, config, read_required_retention_ms(log, now=now))


def is_delta_restore_safe(log: TopicLog, version: int, *, now: int) -> bool:
    """Return whether a RESTORE of silver to ``version`` preserves every version that must be retained.

    A RESTORE brings back that version's retention, and Delta applies it until lakelog resets it right afterwards.
    This is safe if the old retention is at least the required one, or exceeds the age of everything retained now.
    """
    # Read the properties first, so that a concurrent change to them appears in the history.
    properties = table_properties.read(log.spark, log.silver) or {}
    commits = open_table(log.spark, log.silver).aged_history()
    restored_retention = silver.find_retention_at(commits, version, properties)
    entries = [entry for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid) if entry.copy is None]
    ages = {int(row["version"]): int(row["age"]) for row in commits}
    if restored_retention >= silver.compute_retention(log.config, compute_retention_ms(ages, entries, now=now)):
        return True
    oldest = max(ages.values())
    return restored_retention >= DAY_MS + max(
        [min(oldest, silver.compute_retention(log.config)), *(ages.get(entry.version, oldest) for entry in entries)]
    )


def require_sufficient_retention(log: TopicLog, after: TopicConfig, *, now: int) -> None:
    """Raise `InvalidConfig` if ``after`` lowers ``snapshot.retention.ms`` below what a named snapshot needs."""
    if silver.compute_retention(after) >= silver.compute_retention(log.config):
        return
    ages = None
    for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid):
        if entry.name is None or entry.copy is not None or entry.kept_until is None or entry.kept_until <= now:
            continue
        ages = read_commit_ages(log.spark, log.silver) if ages is None else ages
        if compute_retention_ms(ages, [entry], now=now) - DAY_MS > silver.compute_retention(after):
            raise InvalidConfig(
                f"snapshot.retention.ms={after.number('snapshot.retention.ms')} is too short: snapshot {entry.name} is"
                f" kept until {as_datetime(entry.kept_until).isoformat()}.",
                effect="Nothing was changed.",
                fix="Delete that snapshot, or run maintain, which copies old snapshots to separate tables.",
                setting="snapshot.retention.ms",
            )
