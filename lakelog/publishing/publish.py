"""Bring a published table up to date with the latest table, in one commit.

The table has no control rows that could guard the commit. On a local disk, its lock excludes other publishers.
Elsewhere one can come between the plan and the commit. The history shows that, and the publish then compares all rows.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace

from lakelog.errors import Conflict, NotFound, Refused
from lakelog.latest import evolution
from lakelog.latest.erasure import erased
from lakelog.model.names import TableRef
from lakelog.model.results import Published
from lakelog.model.retry import Attempts, raise_if_locked
from lakelog.model.targets import CURRENT
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import (
    alteration,
    columns,
    ownership,
    surviving_periods,
    survivors,
    target,
    vectors,
    violations,
    writing,
)
from lakelog.publishing.attempt import Attempt, Previewed
from lakelog.publishing.conversion import REJECTION_MARKER
from lakelog.publishing.definition import Definition
from lakelog.publishing.ownership import Predecessor
from lakelog.publishing.state import Pending, TableState, find_pending, read_state
from lakelog.storage import tables
from lakelog.storage.lock import table_lock
from lakelog.storage.lost_executors import survives_lost_executors
from lakelog.storage.markers import find_marker_details
from lakelog.storage.statement import small_statement

# Delta's errors for a write that a rule of the table forbids.
REJECTED = re.compile(
    r"\[DELTA_(?:VIOLATE_CONSTRAINT|NOT_NULL_CONSTRAINT|EXCEED_CHAR|CANNOT_MODIFY_APPEND_ONLY|IDENTITY_COLUMNS"
    r"|MISSING_NOT_NULL|CONSTRAINT_DATA_TYPE|GENERATED_COLUMNS)\S*\] ([^\n]+)"
)


@survives_lost_executors
def publish(
    log: TopicLog,
    table: TableRef,
    *,
    version: int | None = None,
    overwrite: bool = False,
    predecessor: Predecessor | None = None,
    previewed: Previewed | None = None,
    compare: bool = False,
    loses_periods: bool = False,
    on_foreign: Callable[[], None] = lambda: None,
) -> Published:
    """Publish a version of the latest table, by default the newest, to the table of ``log.target``.

    With ``compare``, all rows are compared even if the histories show nothing to publish. Only with ``loses_periods``
    does a history table give up periods that the log has lost. ``overwrite`` does not cover them. ``on_foreign`` is
    called before the write if the latest table never had the published version, as after a return to a backup.
    ``previewed`` saves work as long as both tables are as a backfill's preview has seen them.

    Cost: with nothing to publish, the newest commits of both tables. After merges, their rows and one MERGE. After a
    restore or revert, also scans of the latest table. After any other change, a join of both tables.
    """
    state = read_state(log, table)
    predecessor = predecessor or ownership.find_predecessor(log, state)
    stale = overwrite or compare
    if not stale and state and state.cursor and find_pending(log, state, version) is None:
        return Published(log.name, str(table), None, state.cursor.version)
    columns.require_mergeable_names(log.spark, log.name, table, columns.build_table_schema(log).names)
    ownership.require_own_lake(log, table, state, overwrite=overwrite)
    if state is None or state.cursor is None:
        target.require_all_separate(log.spark, log.root, log.name, log.config)
    result = None
    with table_lock(log.spark, table, creating=True):
        attempts = Attempts(
            log.name,
            f"could not publish to {table}",
            "Try again later.",
            reason=f"the {log.target.noun} changed during the publish",
        )
        while attempts.start_next():
            state = read_state(log, table) or _create(log, table)
            pending = find_pending(log, replace(state, diverged=True) if stale else state, version)
            if pending is None:
                assert state.cursor is not None
                return result or Published(log.name, str(table), None, state.cursor.version)
            evolution.require_same_types(log)
            erasures = erased.read_erasures(log.spark, log.root, log.uuid)
            holds = previewed is not None and previewed.holds_for(state, pending.cursor, erasures)
            attempt = Attempt(log, table, state, pending, erasures, previewed if holds else None)
            # Overwriting covers the changes before the first commit, and no later ones.
            _require_allowed(attempt, overwrite and result is None, predecessor)
            if pending.is_foreign:
                on_foreign()
            if not overwrite:
                survivors.require_none(attempt)
            if not loses_periods:
                surviving_periods.require_none(log.name, surviving_periods.find(attempt))
            try:
                with translate_rejections(log, table, attempt):
                    after, written = writing.commit(attempt, predecessor, force=overwrite)
            except Conflict as error:
                raise_if_locked(error)
                continue
            result = written if result is None else _add(result, written)
            # An erasure that began meanwhile may have looked for its key before this commit wrote it.
            stale = erased.read_erasures(log.spark, log.root, log.uuid) != attempt.erasures
            if not (stale or after.diverged):
                vectors.suggest(log, table, attempt.layout, state, after.commit)
                return result


def claim(log: TopicLog, table: TableRef) -> int:
    """Make a table with exactly the topic's live rows its published table, in a commit that changes no row.

    Returns:
        The version of that commit.

    Raises:
        Refused: The rows differ (SOURCE_CHANGED).
    """
    with table_lock(log.spark, table, creating=True):
        state = read_state(log, table)
        pending = find_pending(log, None)
        if state is None or pending is None:
            raise NotFound(f"{table}: there is no Delta table of that name.")
        # The next publish adds the time column.
        pending = replace(pending, cursor=replace(pending.cursor, time_column=""))
        writing.claim(Attempt(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid)))
        return tables.read_latest_version(log.spark, table)


def commit_cursor(log: TopicLog, table: TableRef, state: TableState, pending: Pending) -> None:
    """Commit a cursor to a table that has its rows already. The caller holds the table's lock."""
    writing.claim_unchecked(Attempt(log, table, state, pending, erasures=()))


def require_publishable(
    log: TopicLog, table: TableRef | None, predecessor: Predecessor | None = None, *, known: Collection[str] = ()
) -> None:
    """Check that a table, if it exists, can get the topic's columns. ``log`` may have planned types and settings.

    ``known`` are the columns that the topic has so far.

    Raises:
        Refused: It cannot, or it would lose a part of its definition or a column of its own (PUBLISH_REJECTED).
    """
    names = columns.build_table_schema(log).names
    if table is not None:
        columns.require_mergeable_names(log.spark, log.name, table, names)
    if table is not None and (state := read_state(log, table)) is not None:
        predecessor = predecessor or ownership.find_predecessor(log, state)
        predecessor = ownership.add_period_columns(log, table, state, predecessor)
        definition = Definition.read(log.spark, table)
        alteration.require_writable(log, definition, predecessor)
        if known := [*known, *(predecessor.columns if predecessor else ())]:
            alteration.require_unused(log, definition, known)
        if ownership.find_time_column(log, table, state) not in (None, target.get_time_column(log)):
            alteration.require_own_time_column(log, definition)
        alteration.plan(log, definition, predecessor)


def _create(log: TopicLog, table: TableRef) -> TableState:
    # A concurrent creator makes the same table.
    with contextlib.suppress(Conflict), small_statement(log.spark):
        columns.create(log, table)
    state = read_state(log, table)
    if state is None:
        raise Refused(
            f"{log.name}: {table} is a view or is not a Delta table.",
            effect="Nothing was published.",
            fix=f"Set {log.target.setting} to another name.",
            name=ownership.NOT_MANAGED,
        )
    return state


def _add(first: Published, second: Published) -> Published:
    counts = {name: getattr(first, name) + getattr(second, name) for name in ("inserted", "updated", "deleted")}
    return replace(second, **counts)


@contextlib.contextmanager
def translate_rejections(log: TopicLog, table: TableRef, attempt: Attempt | None = None) -> Iterator[None]:
    """Translate the errors of a write, including those for a constraint that the user put on the table.

    With the ``attempt`` of a publish, the error names the rejected row.
    """
    try:
        with tables.translate_errors(table):
            yield
    except Exception as error:
        match = REJECTED.search(str(error))
        reason = match[1] if match else find_marker_details(error, REJECTION_MARKER)
        if reason is None:
            raise
        reason = reason.rstrip(".:").removesuffix(" by row with values")
        rejection = Refused(
            f"{log.name}: the {log.target.noun} {table} rejects the rows: {reason}.",
            effect="Nothing was published.",
            fix="Correct the rows in the topic, or remove that rule from the table.",
            name=alteration.REJECTED,
        )
        if attempt is not None and log.target == CURRENT:
            rejection = violations.explain_rejection(attempt, rejection)
        raise rejection from error


def _require_allowed(attempt: Attempt, overwrite: bool, predecessor: Predecessor | None) -> None:
    """Raise `Refused` if the commit would discard rows that this topic did not publish."""
    log = attempt.log
    table = attempt.table
    state = attempt.state
    last = state.cursor
    if ownership.is_owned(log, table, state) or (
        last and predecessor and last.uuid == predecessor.uuid and last.target == log.target
    ):
        # The table's creation precedes the first publish, which may have been interrupted.
        if state.foreign and not overwrite and not (state.cursor is None and attempt.is_empty):
            raise ownership.build_changed_error(log, table, state)
    elif (state.cursor is not None or not attempt.is_empty) and not (overwrite and ownership.is_original(log, state)):
        raise ownership.build_unmanaged_error(log, table, state)
