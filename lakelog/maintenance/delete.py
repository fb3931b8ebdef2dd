"""Delete a topic: commit the intent so that writers see it, then drop its tables, the log last."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Damaged, Invalid, InvalidRequest, LakelogError
from lakelog.latest import derived_views, views
from lakelog.log import state
from lakelog.maintenance import maintain
from lakelog.maintenance.create import get_topic_tables, has_foreign_quarantine, is_foreign
from lakelog.metadata import snapshot_registry
from lakelog.metadata.tail import scan_log_end
from lakelog.model.log_state import DELETE
from lakelog.model.names import TableRef
from lakelog.model.retry import Attempts
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties, tables
from lakelog.storage.filesystem import is_leftover_directory, list_directory, remove, require_removable
from lakelog.storage.location import resolve_local_path
from lakelog.storage.lock import table_lock
from lakelog.storage.table_properties import IDENTITY

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The argument of the intent for a topic that leaves its quarantine table to its replacement.
KEEPS_QUARANTINE = "keeps_quarantine"


def begin(log: TopicLog, *, now: int, keeps_quarantine: bool = False) -> None:
    """Commit the deletion intent. Concurrent appends then fail, and the next write finishes the deletion.

    No intent is written to a log that is unreadable or in an older format.
    """
    attempts = Attempts(log.name, "could not start the deletion", effect="Nothing was deleted.")
    while attempts.start_next():
        try:
            table_properties.require_writable(log.name, table_properties.read(log.spark, log.table) or {})
            end = scan_log_end(log)
            if end.intent is not None and end.intent.operation == DELETE:
                return
            if state.open_intent(log, end, DELETE, {KEEPS_QUARANTINE: True} if keeps_quarantine else {}, now=now):
                return
        except Conflict:
            raise
        except LakelogError:
            return


def list_tables(spark: SparkSession, root: str, name: str) -> list[TableRef]:
    """List the topic's existing tables, including partially deleted ones.

    Raises:
        Invalid: one of the tables does not belong to lakelog.
    """
    existing = []
    for table in get_topic_tables(root, name):
        try:
            properties = table_properties.read(spark, table)
        except Damaged:  # Partially deleted.
            existing.append(table)
            continue
        if is_foreign(spark, table, properties):
            raise Invalid(f"{table} does not belong to lakelog.", effect="Nothing was deleted.", name="NOT_A_TOPIC")
        if properties is not None or (table.path is not None and is_leftover_directory(spark, table.path)):
            existing.append(table)
    return existing


def read_topic_uuid(spark: SparkSession, root: str, name: str) -> str | None:
    """Read the topic's UUID without a Spark job. Return None if its log is missing or unreadable."""
    try:
        return (table_properties.read(spark, get_topic_tables(root, name)[0]) or {}).get(IDENTITY)
    except Damaged:
        return None


def require_droppable(spark: SparkSession, root: str, existing: list[TableRef]) -> None:
    """Raise `InvalidRequest` if this session cannot remove the tables' directories. Call this before `begin`."""
    if "/" in root:
        for table in existing:
            require_removable(spark, str(table))


def drop(
    spark: SparkSession,
    root: str,
    name: str,
    deleted: str | None,
    *,
    keeps_quarantine: bool = False,
    keeps_views: bool = False,
) -> None:
    """Drop a topic's views, tables and files. The log is dropped last, because it reserves the topic's name.

    Missing and partially deleted tables are tolerated. The published table and anything else of the user's stay, and
    the session's temporary views are left to the caller.

    Args:
        deleted: the topic's UUID, or None if its log was missing or unreadable. If the log now has a different UUID,
            the name has been reused, and the new topic is left alone.
        keeps_quarantine: leave the quarantine table to the topic that replaces this one.
        keeps_views: leave the views to that topic too, with their grants, if it can tell by their mark whose they are.

    Raises:
        InvalidRequest: the directories could not be removed.
    """
    log, latest = get_topic_tables(root, name)
    own = ["quarantine", "silver", "bronze"]
    if keeps_quarantine or has_foreign_quarantine(spark, root, name):
        own.remove("quarantine")

    def was_recreated() -> bool:
        return read_topic_uuid(spark, root, name) not in (None, deleted)

    if "/" not in root:
        keeps_views = keeps_views and views.is_marked(spark, root, name, views.list_view_names(name)[-1])
        if not keeps_views and not was_recreated():
            views.drop(spark, name, root)
            derived_views.drop(spark, name, root)
        copies = {
            snapshot.copy
            for snapshot in snapshot_registry.read_entries(spark, root)
            if snapshot.topic == name and snapshot.copy is not None
        }
        if deleted is not None:
            # Drop unregistered copies too, since maintenance will never run on this topic again.
            copies |= set(maintain.list_copies(spark, root, name, deleted))
        for entry in [*sorted(copies), *own]:
            if not was_recreated():
                tables.drop(spark, TableRef.of(root, name, entry))
        return
    # Remove table by table: once the log is gone, another process may create a new topic in this directory.
    entries = [
        entry
        for entry in list_directory(spark, f"{root}/{name}")
        if entry in own or maintain.COPY_NAME.fullmatch(entry)
    ]
    for entry in sorted(entries, key=lambda entry: entry == "bronze"):
        table = TableRef.of(root, name, entry)
        # Check under the lock. A new topic creates its log first, and needs this lock to create the table.
        with table_lock(spark, table), tables.translate_errors(table):
            if was_recreated():
                return
            remove(spark, str(table))
            if table in (log, latest) and table_properties.read(spark, table) is not None and not was_recreated():
                raise InvalidRequest(
                    f"{table} still exists: Spark did not remove it and raised no error. Remove it directly from"
                    " storage, then delete the topic again.",
                    name="NOT_REMOVABLE",
                )
    folder = resolve_local_path(spark, f"{root}/{name}")
    if folder is not None:
        with contextlib.suppress(OSError):
            os.rmdir(folder)
