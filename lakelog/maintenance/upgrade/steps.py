"""Convert a topic's tables to the current storage format.

Each step looks at what is stored and writes only what is missing, so an interrupted upgrade resumes, and a table that
was restored from a backup is converted again. The log's format changes after its rows, and until then the topic is
read-only. From then on, earlier releases refuse to open it.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence

from lakelog.latest import derived_views, upsert, views
from lakelog.latest.erasure import erased, lost_erasures
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.latest.erasure.missing_limits import save_missing_limits
from lakelog.log import bronze, state
from lakelog.maintenance.upgrade import old_views
from lakelog.maintenance.upgrade.rules import Change, combine_properties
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
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, get_format


def upgrade(log: TopicLog, changes: Sequence[Change], *, now: int) -> list[str]:
    """Convert a topic's tables, and create its catalog views again. Return a description of each write.

    ``changes`` apply only if the log has an earlier format.
    """
    done = []
    if write_state_rows(log, now=now):
        done.append(f"{log.table}: a state row for each partition")
    if _count_erasures(log, now=now):
        done.append(f"{log.table}: the number of its erasures")
    lineage = list_lineage(log, table_properties.read(log.spark, log.table) or {})
    save_missing_limits(log, read_log_end(log), lineage)
    if _read_format(log, log.table) < FORMAT_VERSION:
        convert_properties(log, changes)
        done.append(f"{log.table}: format {FORMAT_VERSION}")
    silver_format = _read_format(log, log.silver)
    if silver_format == 1:
        _record_merged_batches(log, now=now)
    if silver_format < FORMAT_VERSION:
        table_properties.change(log.spark, log.silver, {FORMAT: str(FORMAT_VERSION)})
        done.append(f"{log.silver}: format {FORMAT_VERSION}")
    done += _add_comments(log)
    old_views.mark_views(log)
    views.create(log)
    derived_views.create(log)
    return done


def convert_properties(log: TopicLog, changes: Sequence[Change]) -> None:
    """Change the log's properties. The format is in the last commit, so that no change is lost to an interruption."""
    properties = combine_properties(changes)
    if None in properties.values():
        # A removal takes a commit of its own.
        table_properties.change(log.spark, log.table, properties)
        properties = {}
    table_properties.change(log.spark, log.table, {**properties, FORMAT: str(FORMAT_VERSION)})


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
    return get_format(table_properties.read(log.spark, table) or {})


def write_state_rows(log: TopicLog, *, now: int) -> bool:
    """Write a state row for each partition of format 1, which stores only epochs. Return whether any was written."""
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


def _count_erasures(log: TopicLog, *, now: int) -> bool:
    """Store the number of erasures, by which a list that has lost some is noticed. Return whether it was missing."""
    attempts = Attempts(log.name, "could not upgrade the log", "Try again later.")
    while attempts.start_next():
        end = read_log_end(log, pin=True)
        if any(previous.erasures for previous in end.states().values()):
            return False
        listed = {erasure.id for erasure in erased.read_erasures(log.spark, log.root, log.uuid)}
        count = len(listed) + len(lost_erasures.find_lost(log, end))
        if not count:
            return False
        identity = uuid.uuid4().hex
        states = {index: previous.next(identity, erasures=count) for index, previous in end.states().items()}
        if state.change_state(log, end, states, "upgrade", now=now):
            return True


def _record_merged_batches(log: TopicLog, *, now: int) -> None:
    """Record the last merged append of each partition in silver's control rows. Format 1 did not store it."""
    attempts = Attempts(log.name, "could not upgrade the latest table", "Try again later.")
    while attempts.start_next():
        before = read_progress(log, from_rows=True)
        end = read_log_end(log, pin=True)
        merged = {index: offset - 1 for index, offset in before.next.items() if offset > 0}
        batches = bronze.find_batches_ending_at(log, merged, end.version)
        marks = {index: mark.with_fields(batch=batches.get(index)) for index, mark in before.marks.items()}
        if upsert.write_progress(log, before, Progress(marks, external=before.external), now=now):
            return
