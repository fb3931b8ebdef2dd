"""Upgrade a topic's tables to the current storage format.

Format 1 (lakelog 0.1) stores the log state as one row per epoch, and does not record the last merged append. Such a
topic is read-only until it is upgraded, because an older lakelog may still be writing to it.
"""

from __future__ import annotations

import uuid

from lakelog.latest import derived_views, upsert, views
from lakelog.log import bronze, state
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.retry import Attempts
from lakelog.model.table_comments import describe_published, describe_table
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.ownership import find_owned
from lakelog.storage import table_properties, tables
from lakelog.storage.catalog import skip_if_restricted
from lakelog.storage.statement import lock_for_commit
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION


def upgrade(log: TopicLog, *, now: int) -> list[str]:
    """Upgrade a topic's tables. Idempotent: after an interruption the topic is readable and the next call resumes.

    The log gets its state rows, then the format property that stops older versions from writing. Silver gets the last
    merged append of each partition, then its format property. Catalog views are recreated regardless of the format.

    Returns:
        A description of each change made.
    """
    changes = []
    if _write_state_rows(log, now=now):
        changes.append(f"{log.table}: a state row for each partition")
    if _read_format(log, log.table) < FORMAT_VERSION:
        table_properties.change(log.spark, log.table, {FORMAT: str(FORMAT_VERSION)})
        changes.append(f"{log.table}: format {FORMAT_VERSION}")
    if _read_format(log, log.silver) < FORMAT_VERSION:
        _record_merged_batches(log, now=now)
        table_properties.change(log.spark, log.silver, {FORMAT: str(FORMAT_VERSION)})
        changes.append(f"{log.silver}: format {FORMAT_VERSION}")
    changes += _add_comments(log)
    views.create(log)
    derived_views.create(log)
    return changes


def _add_comments(log: TopicLog) -> list[str]:
    """Give a comment to each of the topic's catalog tables that has none."""
    comments = {table: describe_table(table) for table in (log.table, log.silver, log.quarantine)}
    published = find_owned(log)
    if published is not None and published.path is None:
        comments[published] = describe_published(log.name)
    changes = []
    for table, comment in comments.items():
        if comment is None or table_properties.read(log.spark, table) is None:
            continue
        if not tables.read_detail(log.spark, table)["description"]:
            with skip_if_restricted([]), lock_for_commit(log.spark, table), tables.translate_errors(table):
                log.spark.sql(f"COMMENT ON TABLE {table.sql()} IS {quote_literal(comment)}")
                changes.append(f"{table}: a comment")
    return changes


def _read_format(log: TopicLog, table: TableRef) -> int:
    return int((table_properties.read(log.spark, table) or {}).get(FORMAT, "1"))


def _write_state_rows(log: TopicLog, *, now: int) -> bool:
    """Write a state row for every partition that has none. Return whether any was written."""
    attempts = Attempts(log.name, "could not upgrade the log", effect="Nothing was changed.")
    while attempts.start_next():
        end = read_log_end(log)
        old = {index: tail.state for index, tail in end.tails.items() if not tail.state.sequence}
        if not old:
            return False
        identity = uuid.uuid4().hex
        states = {index: previous.next(identity) for index, previous in old.items()}
        if state.change_state(log, end, states, "upgrade", now=now):
            return True


def _record_merged_batches(log: TopicLog, *, now: int) -> None:
    """Record the last merged append of each partition in silver's control rows."""
    attempts = Attempts(log.name, "could not upgrade the latest table", "Try again later.")
    while attempts.start_next():
        before = read_progress(log, from_rows=True)
        end = read_log_end(log, pin=True)
        merged = {index: offset - 1 for index, offset in before.next.items() if offset > 0}
        batches = bronze.find_batches_ending_at(log, merged, end.version)
        marks = {index: mark.with_fields(batch=batches.get(index)) for index, mark in before.marks.items()}
        if upsert.write_progress(log, before, Progress(marks, external=before.external), now=now):
            return
