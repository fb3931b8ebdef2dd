"""Read and write lakelog's commit metadata, and detect external changes to the log.

Every lakelog commit stores JSON in Delta's ``userMetadata``: the log ends, the version up to which the history was
checked and, for an append, the number of attempts. The log ends are only hints; the rows are authoritative. A data
change without this metadata is an external commit and is reported as damage.

All lists of commits in this module are ordered newest first.
"""

from __future__ import annotations

import datetime
import json
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged
from lakelog.model.hints import repair_hint, verify_hint
from lakelog.storage.commits import get_commit_tag
from lakelog.storage.salvage.fsck import Loss

if TYPE_CHECKING:
    from pyspark.sql import Row

# Maximum number of commits checked for external writers at a time. `verify` checks the rest.
HISTORY_CHECK_LIMIT = 200
# Maximum number of reverted appends listed in a message.
MAX_LISTED_APPENDS = 20
# Delta rejects a version older than the log retention as soon as a newer version exists.
OLD_VERSION_ADVICE = (
    " If Delta rejects that version as too old, first run ALTER TABLE … SET TBLPROPERTIES"
    " ('delta.logRetentionDuration' = 'interval 365 days', 'delta.deletedFileRetentionDuration' = 'interval 365"
    " days')."
)
# A history limit high enough to return every commit.
FULL_HISTORY_LIMIT = 100_000
# The possible UTC offsets of a Java time zone.
UTC_OFFSETS = tuple(datetime.timedelta(minutes=minutes) for minutes in range(-18 * 60, 18 * 60 + 1, 15))
# Name prefixes of Delta operations that always leave records unchanged, so that `commit_effects` need not examine them.
NON_DATA_OPERATIONS = (
    "OPTIMIZE",
    "VACUUM",
    "SET TBLPROPERTIES",
    "UNSET TBLPROPERTIES",
    "ADD COLUMN",
    "CHANGE COLUMN",
    "UPGRADE PROTOCOL",
    "COMPUTE STATS",
    "ADD FEATURE",
    "DROP FEATURE",
    # The steps of DROP FEATURE.
    "EMPTY COMMIT",
    "DELETION VECTOR TOMBSTONES",
    "DOMAIN METADATA CLEANUP",
    "REMOVE COLUMN MAPPING",
    "REORG",
    "SET TABLE PROPERTIES",
    "ADD CONSTRAINT",
    "DROP CONSTRAINT",
    "CLUSTER BY",
    "ROW TRACKING",
    "UPDATE TABLE METADATA",
    "UPDATE FIELD METADATA",
)


def build_metadata(operation: str, *, ends: Mapping[int, int], checked: int, **fields: Any) -> str:
    """Build the ``userMetadata`` JSON for a commit to the log."""
    return json.dumps(
        {
            "lakelog": operation,
            **fields,
            "checked": checked,
            "ends": {str(index): end for index, end in sorted(ends.items())},
        }
    )


def get_metadata(row: Row) -> dict[str, Any]:
    """Return the lakelog metadata of a history row, or an empty dict if it has none."""
    return parse_metadata(get_commit_tag(row))


def parse_metadata(text: str | None) -> dict[str, Any]:
    """Parse ``userMetadata``. Return an empty dict if it is missing or was not written by lakelog."""
    try:
        metadata = json.loads(text or "{}")
    except ValueError:
        return {}
    return metadata if isinstance(metadata, dict) and "lakelog" in metadata else {}


def find_max_epoch(rows: Sequence[Row]) -> int:
    """Return the highest epoch in the commits' metadata, including reverted commits, or 0 if there is none."""
    return max((int(get_metadata(row).get("epoch", 0)) for row in rows), default=0)


def get_restore_target(row: Row) -> int | None:
    """Return the target version of a RESTORE, or None if it used a timestamp (see `estimate_restore_target`)."""
    version = (row["operationParameters"] or {}).get("version")
    return int(version) if version not in (None, "", "null") else None


def is_restore(row: Row) -> bool:
    """Return whether a commit is a RESTORE."""
    return str(row["operation"]).upper().startswith("RESTORE")


def estimate_restore_target(row: Row, older: Sequence[Row]) -> tuple[int, int]:
    """Return the lowest and highest version that a RESTORE may have targeted.

    For a RESTORE by timestamp, Delta records local time in the unknown time zone of the JVM that ran it, so every zone
    is tried. Timestamps that resolve to no version or to the then-current version are ruled out, because Delta rejects
    them.

    Args:
        row: The RESTORE commit.
        older: The commits before it.

    Returns:
        The bounds, which are equal for a RESTORE by version. If the timestamps are inconclusive, -1 and the version
            before the RESTORE.
    """
    target = get_restore_target(row)
    before = int(row["version"]) - 1
    if target is not None:
        return target, target
    rows = list(reversed(older))
    try:
        text = str((row["operationParameters"] or {}).get("timestamp")).strip('"')
        local_time = datetime.datetime.strptime(text, "%Y-%m-%d %H:%M:%S.%f")  # noqa: DTZ007 - the zone is unknown
        times = [commit["timestamp"].astimezone(datetime.UTC).replace(tzinfo=None) for commit in rows]
    except (AttributeError, ValueError):
        return -1, before
    for position in range(1, len(times)):
        # Make the timestamps strictly increasing, as Delta does.
        times[position] = max(times[position], times[position - 1] + datetime.timedelta(milliseconds=1))
    positions = {bisect_right(times, local_time - zone) for zone in UTC_OFFSETS}
    candidates = (
        {int(rows[position - 1]["version"]) if position else int(rows[0]["version"]) - 1 for position in positions}
        if rows
        else set()
    )
    candidates = {version for version in candidates if 0 <= version < before}
    return (min(candidates), max(candidates)) if candidates else (-1, before)


def filter_unreverted(rows: Sequence[Row], *, surely: bool = False) -> list[Row]:
    """Return the commits that no later RESTORE reverted.

    A RESTORE by timestamp is ambiguous. Commits that it may have reverted are included unless ``surely`` is set.
    """
    surviving: list[Row] = []
    max_version: int | None = None
    for position, row in enumerate(rows):
        if max_version is not None and row["version"] > max_version:
            continue
        surviving.append(row)
        if is_restore(row):
            least, greatest = estimate_restore_target(row, rows[position + 1 :])
            target = least if surely else greatest
            max_version = target if max_version is None else min(max_version, target)
    return surviving


def preserves_data(row: Row) -> bool:
    """Return whether a commit's operation leaves records unchanged (see `NON_DATA_OPERATIONS`)."""
    return str(row["operation"]).upper().startswith(NON_DATA_OPERATIONS)


def is_external_change(row: Row) -> bool:
    """Return whether a commit is external and may have changed records. `find_destructive_restore` handles RESTOREs."""
    return row["version"] != 0 and not get_metadata(row) and not is_restore(row) and not preserves_data(row)


def find_external_changes(rows: Sequence[Row]) -> list[Row]:
    """Return the external data changes that may still be in effect."""
    return [row for row in filter_unreverted(rows) if is_external_change(row)]


def filter_since_repair(rows: Sequence[Row]) -> list[Row]:
    """Return the commits after the latest repair still in effect. The repair dealt with all earlier ones."""
    repairs = [row for row in filter_unreverted(rows, surely=True) if get_metadata(row).get("lakelog") == "repair"]
    repaired = repairs[0]["version"] if repairs else -1
    return [row for row in rows if row["version"] > repaired]


def find_destructive_restore(rows: Sequence[Row]) -> Row | None:
    """Return the latest RESTORE that reverted lakelog commits, or None.

    Consumers and the latest table may already have seen the reverted offsets, which would now be reused.
    """
    for position, row in enumerate(rows):
        target = get_restore_target(row)
        if (
            is_restore(row)
            and target is not None
            and any(get_metadata(older) and older["version"] > target for older in rows[position + 1 :])
        ):
            return row
    return None


def describe_reverted_appends(rows: Sequence[Row], version: int) -> str:
    """Describe the appends that a RESTORE to ``version`` reverts, oldest first, or return an empty string.

    Appends that a lakelog restore had already removed are omitted.
    """
    descriptions: list[str] = []
    truncated_to: dict[str, int] = {}
    for row in rows:
        metadata = get_metadata(row)
        ends = metadata.get("ends", {})
        if (
            row["version"] > version
            and metadata.get("lakelog") == "append"
            and any(ends[index] <= truncated_to.get(index, ends[index]) for index in metadata.get("tails", ends))
        ):
            spans = [f"up to offset {ends[index]} of partition {index}" for index in metadata.get("tails", ends)]
            descriptions.append(f"version {row['version']} (batch {metadata.get('batch')}: {', '.join(spans)})")
        if metadata.get("lakelog") == "restore":
            truncated_to |= {index: min(end, truncated_to.get(index, end)) for index, end in ends.items()}
    descriptions.reverse()
    more = f" and {len(descriptions) - MAX_LISTED_APPENDS} more" if len(descriptions) > MAX_LISTED_APPENDS else ""
    return f"{'; '.join(descriptions[:MAX_LISTED_APPENDS])}{more}"


def _format_reappend_advice(intro: str, rows: Sequence[Row], version: int) -> str:
    """Build advice on repeating the reverted appends, with a leading space, or return an empty string."""
    appends = describe_reverted_appends(rows, version)
    return f" {intro}: {appends}. Read their records from those versions and append them again." if appends else ""


def find_metadata_before(history: Callable[[int], Sequence[Row]], version: int) -> dict[str, Any]:
    """Return the latest metadata before ``version`` that references rows or (in older releases) an epoch.

    Falls back to the latest metadata of any kind, then to an empty dict.
    """
    candidates: list[dict[str, Any]] = []
    for limit in (HISTORY_CHECK_LIMIT, FULL_HISTORY_LIMIT):
        candidates = [
            metadata for row in history(limit) if row["version"] < version and (metadata := get_metadata(row))
        ]
        for metadata in candidates:
            if metadata.get("tails") or metadata.get("state") or "epoch" in metadata:
                return metadata
    return candidates[0] if candidates else {}


def describe_commit(row: Row) -> str:
    """Describe a commit by its version, time, operation, engine and user."""
    who = row["userName"] or row["userId"]
    by = f"{row['engineInfo'] or 'an unknown engine'}{f', user {who}' if who else ''}"
    return f"version {row['version']} at {row['timestamp']} ({row['operation']} by {by})"


def read_latest_metadata(
    table: object,
    history: Callable[[int], Sequence[Row]],
    is_intact: Callable[[Mapping[str, Any]], bool],
    is_harmless: Callable[[Row], bool] = preserves_data,
) -> tuple[int, dict[str, Any]]:
    """Return the log's version and latest lakelog metadata (possibly empty), checking for external changes.

    Args:
        table: The log table, for use in messages.
        history: Returns the given number of most recent commits.
        is_intact: Checks that the log is consistent and has the rows that the given metadata references. Called only
            after a RESTORE by timestamp.
        is_harmless: Checks that an external commit changed no row or column.

    Raises:
        Damaged: An external commit changed records, or a RESTORE reverted lakelog commits.
    """
    newest = history(1)[0]
    version = int(newest["version"])
    metadata = get_metadata(newest)
    checked = int(metadata.get("checked", -1)) if metadata else -1
    unseen = version - checked - 1 if metadata else version
    rows: Sequence[Row] = [newest]
    if unseen > 0 or not metadata:
        rows = history(min(max(unseen, 1) + 1, HISTORY_CHECK_LIMIT))
        last = next((row for row in rows if get_metadata(row)), None)
        metadata = get_metadata(last) if last else {}
        reached = int(metadata.get("checked", -1))
        # Always include the commit that carries the metadata, because a RESTORE may have reverted it.
        rows = [
            row for row in rows if row["version"] > reached or (last is not None and row["version"] >= last["version"])
        ]
    restore_targets = [target for row in rows if is_restore(row) and (target := get_restore_target(row)) is not None]
    if restore_targets and min(restore_targets) < rows[-1]["version"]:
        rows = history(version - min(restore_targets))
    _reject_external_changes(table, rows, history, is_intact, is_harmless)
    return version, metadata


def _reject_external_changes(
    table: object,
    rows: Sequence[Row],
    history: Callable[[int], Sequence[Row]],
    is_intact: Callable[[Mapping[str, Any]], bool],
    is_harmless: Callable[[Row], bool],
) -> None:
    """Raise `Damaged` if the commits include an external data change or a RESTORE that reverted lakelog commits."""
    rows = filter_since_repair(rows)
    external = [row for row in find_external_changes(rows) if not is_harmless(row)]
    if any(map(Loss.parse, external)):
        raise Damaged(f"{table}: the log has lost files, and its repair is unfinished.", fix=f"Run {repair_hint()}.")
    if external:
        last_good = int(external[-1]["version"]) - 1
        is_in_effect = external[-1] in filter_unreverted(rows, surely=True)
        caveat = "" if is_in_effect else " A later RESTORE by timestamp may not have reverted it."
        raise Damaged(
            f"{table}: another writer changed the log: {describe_commit(external[-1])}.{caveat} Only lakelog may write"
            f" to this table. Revert that commit (RESTORE to version {last_good}), append its records through lakelog,"
            f" and run {verify_hint()}."
            f"{_format_reappend_advice('The RESTORE will also revert these appends', rows, last_good)}"
            f"{OLD_VERSION_ADVICE}"
            f" Alternatively, run {repair_hint()}. If possible, it keeps the log as it is, starts a new epoch and"
            " rebuilds the latest table.",
            version=external[-1]["version"],
        )
    restore = find_destructive_restore(rows)
    timestamp_restores = [row for row in rows if is_restore(row) and get_restore_target(row) is None]
    if restore is None and timestamp_restores:
        # The target version is unknown. If lakelog's last rows from before the RESTORE survive, no offsets were lost.
        if not all(is_intact(find_metadata_before(history, row["version"])) for row in timestamp_restores):
            restore = timestamp_restores[0]
    if restore is not None:
        target = get_restore_target(restore)
        advice = ""
        if target is not None:
            earlier = [row for row in rows if row["version"] < restore["version"]]
            advice = _format_reappend_advice("The RESTORE reverted these appends", earlier, target)
        raise Damaged(
            f"{table}: the log was restored manually: {describe_commit(restore)}. New records would reuse offsets that"
            f" consumers and the latest table may have seen. Run {repair_hint()} to start a new epoch at the log end"
            f" and rebuild the latest table.{advice}",
            version=restore["version"],
        )
