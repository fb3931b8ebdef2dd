"""Tell from a row of a table's history what the commit did to the table's rows."""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import TYPE_CHECKING

from lakelog.metadata.commit_metadata import preserves_data
from lakelog.sources.table.settings import IGNORE, TableSettings

if TYPE_CHECKING:
    from pyspark.sql import Row


# Operations that only add rows when they run in append mode.
APPEND_OPERATIONS = ("WRITE", "STREAMING UPDATE")
# Commits that change no row are recorded as read once they are this old, before Delta expires them.
PASS_OVER_SECONDS = 86_400


def changes_rows(commit: Row) -> bool:
    """Return whether a commit may have added, updated or removed rows."""
    operation = str(commit["operation"]).upper()
    return not preserves_data(commit) and not (operation.startswith("CREATE TABLE") and "SELECT" not in operation)


def needs_load(source: TableSettings, commit: Row) -> bool:
    """Return whether a commit may have records for the topic. Trimming a table of events has none."""
    return changes_rows(commit) and not (source.removed_rows == IGNORE and is_removal(commit))


def are_due_to_pass(source: TableSettings, commits: Collection[Row]) -> bool:
    """Return whether the unread commits are only upkeep, such as VACUUM, and one is old by the system's clock."""
    cutoff = time.time_ns() / 1e9 - PASS_OVER_SECONDS
    is_upkeep = not any(needs_load(source, commit) for commit in commits)
    return is_upkeep and any(row["timestamp"].timestamp() < cutoff for row in commits)


def _get_mode(commit: Row) -> str | None:
    parameters = commit["operationParameters"] or {}
    mode = parameters.get("mode", parameters.get("outputMode"))
    return None if mode is None else str(mode).lower()


def get_metric(commit: Row, *names: str) -> int | None:
    """Return the first of these metrics that a commit has. delta-rs spells ``numFiles`` as ``num_files``."""
    metrics = {name.replace("_", "").lower(): str(value) for name, value in (commit["operationMetrics"] or {}).items()}
    values = [metrics.get(name.lower(), "") for name in names]
    return next((int(value) for value in values if value.isdecimal()), None)


def _are_zero(commit: Row, *names: str) -> bool:
    return all(get_metric(commit, name) == 0 for name in names)


def is_removal(commit: Row) -> bool:
    """Return whether a commit says that it only removed rows."""
    operation = str(commit["operation"]).upper()
    if operation == "MERGE":
        return _are_zero(commit, "numTargetRowsInserted", "numTargetRowsUpdated")
    if _get_mode(commit) == "overwrite":
        return get_metric(commit, "numOutputRows", "numAddedRows") == 0
    return operation in ("DELETE", "TRUNCATE")


def may_redefine_columns(commit: Row) -> bool:
    """Return whether the files from before a commit may not be readable under the schema after it."""
    operation = str(commit["operation"]).upper()
    if is_overwrite(commit):
        return not (commit["operationParameters"] or {}).get("predicate")
    return operation.startswith(("RENAME COLUMN", "DROP COLUMN", "REMOVE COLUMN MAPPING"))


def is_append(commit: Row) -> bool:
    """Return whether a commit says that it only added rows."""
    operation = str(commit["operation"]).upper()
    if commit["version"] == 0 or operation.startswith(("CREATE TABLE AS", "COPY INTO")):
        return True
    if operation == "MERGE":
        # A stream that drops duplicates writes with an insert-only MERGE.
        return _are_zero(commit, "numTargetRowsUpdated", "numTargetRowsDeleted", "numTargetFilesRemoved")
    return operation in APPEND_OPERATIONS and _get_mode(commit) in ("append", "errorifexists")


def is_overwrite(commit: Row) -> bool:
    """Return whether a commit wrote a table or a part of it again. Its feed then lists old rows as new, like a dump."""
    operation = str(commit["operation"]).upper()
    return _get_mode(commit) in ("overwrite", "complete") or "REPLACE" in operation or operation == "RESTORE"


def is_unlabeled(commit: Row) -> bool:
    """Return whether a commit may be anything. Delta's Flink sink writes appends, upserts and deletes like this."""
    return str(commit["operation"] or "WRITE").upper() in APPEND_OPERATIONS and _get_mode(commit) is None
