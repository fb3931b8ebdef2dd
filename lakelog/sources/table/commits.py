"""Tell from a row of a table's history what the commit did to the table's rows."""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import TYPE_CHECKING

from lakelog.metadata.commit_metadata import preserves_data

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


def are_due_to_pass(commits: Collection[Row]) -> bool:
    """Return whether the unread commits are only upkeep, such as VACUUM, and one is old by the system's clock."""
    cutoff = time.time_ns() / 1e9 - PASS_OVER_SECONDS
    return not any(map(changes_rows, commits)) and any(row["timestamp"].timestamp() < cutoff for row in commits)


def _get_mode(commit: Row) -> str | None:
    parameters = commit["operationParameters"] or {}
    mode = parameters.get("mode", parameters.get("outputMode"))
    return None if mode is None else str(mode).lower()


def is_append(commit: Row) -> bool:
    """Return whether a commit says that it only added rows."""
    operation = str(commit["operation"]).upper()
    if commit["version"] == 0 or operation.startswith(("CREATE TABLE AS", "COPY INTO")):
        return True
    return operation in APPEND_OPERATIONS and _get_mode(commit) in ("append", "errorifexists")


def is_overwrite(commit: Row) -> bool:
    """Return whether a commit wrote a table or a part of it again. Its feed then lists old rows as new, like a dump."""
    operation = str(commit["operation"]).upper()
    return _get_mode(commit) in ("overwrite", "complete") or "REPLACE" in operation or operation == "RESTORE"


def is_unlabeled(commit: Row) -> bool:
    """Return whether a commit may be anything. Delta's Flink sink writes appends, upserts and deletes like this."""
    return str(commit["operation"] or "WRITE").upper() in APPEND_OPERATIONS and _get_mode(commit) is None
