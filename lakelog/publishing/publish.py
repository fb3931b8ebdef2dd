"""Bring a published table up to date with the latest table, in one commit.

The table has no control rows that could guard the commit. On a local disk, its lock excludes other publishers.
Elsewhere one can come between the plan and the commit. The history shows that, and the publish then compares all rows.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.errors import TABLE_LOCKED, Conflict, Damaged, InvalidConfig, NotFound, Refused
from lakelog.latest import erased, evolution
from lakelog.latest.erased import Erasure
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.results import Published
from lakelog.model.retry import MAX_ATTEMPTS, attempts, retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, ownership, rows, target
from lakelog.publishing.rows import DELETED, Changes
from lakelog.publishing.state import Pending, TableState, find_pending, read_state
from lakelog.storage import history, tables
from lakelog.storage.catalog import DELETION_VECTORS
from lakelog.storage.commits import create_commit_tag
from lakelog.storage.lock import table_lock
from lakelog.storage.reader import open_table
from lakelog.storage.statement import disable_codegen, lock_for_commit

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Delta's errors for a write that a rule of the table forbids.
REJECTED = re.compile(
    r"\[DELTA_(?:VIOLATE_CONSTRAINT|NOT_NULL_CONSTRAINT|EXCEED_CHAR|CANNOT_MODIFY_APPEND_ONLY|IDENTITY_COLUMNS"
    r"|MISSING_NOT_NULL|CONSTRAINT_DATA_TYPE|GENERATED_COLUMNS)\S*\] ([^\n]+)"
)


def publish(
    log: TopicLog,
    table: TableRef,
    *,
    version: int | None = None,
    overwrite: bool = False,
    predecessor: str | None = None,
) -> Published:
    """Publish a version of the latest table, by default the newest. See `Topic.publish`.

    ``predecessor`` is the id of a topic whose table this one may take over. The table then gets exactly its columns.

    Cost: with nothing to publish, the newest commits of both tables. After merges, their rows and one MERGE. After any
    other change, also a join of both tables.
    """
    state = read_state(log, table)
    predecessor = predecessor or ownership.find_predecessor(log, state)
    if not overwrite and state and state.cursor and find_pending(log, state, version) is None:
        return Published(log.name, str(table), None, state.cursor.version)
    if state is None or state.cursor is None:
        target.require_separate(log.spark, log.root, log.name, log.config.text(target.SETTING))
    result, stale = None, overwrite
    with table_lock(log.spark, table, creating=True):
        for _ in attempts(log.name, reason="the published table changed during the publish"):
            state = read_state(log, table) or _create(log, table)
            pending = find_pending(log, replace(state, diverged=True) if stale else state, version)
            if pending is None:
                assert state.cursor is not None
                return result or Published(log.name, str(table), None, state.cursor.version)
            write = _Write(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid))
            # Overwriting covers the changes before the first commit, and no later ones.
            write.require_allowed(overwrite and result is None, predecessor)
            try:
                with translate_rejections(log, table):
                    after, written = write.commit(exact=predecessor is not None)
            except Conflict as error:
                if error.name == TABLE_LOCKED:
                    raise
                continue
            result = written if result is None else _add(result, written)
            # An erasure that began meanwhile may have looked for its key before this commit wrote it.
            stale = erased.read_erasures(log.spark, log.root, log.uuid) != write.erasures
            if not (stale or after.diverged):
                return result
    raise Conflict(f"{log.name}: could not publish to {table} after {MAX_ATTEMPTS} commit conflicts. Try again later.")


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
        _Write(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid)).claim()
        return tables.read_latest_version(log.spark, table)


def _create(log: TopicLog, table: TableRef) -> TableState:
    # A concurrent creator makes the same table.
    with contextlib.suppress(Conflict):
        columns.create(log, table)
    state = read_state(log, table)
    if state is None:
        raise Refused(
            f"{log.name}: {table} is a view or is not a Delta table. Nothing was published. Set {target.SETTING} to"
            " another name.",
            name=ownership.NOT_MANAGED,
        )
    return state


def _add(first: Published, second: Published) -> Published:
    counts = {name: getattr(first, name) + getattr(second, name) for name in ("inserted", "updated", "deleted")}
    return replace(second, **counts)


@contextlib.contextmanager
def translate_rejections(log: TopicLog, table: TableRef) -> Iterator[None]:
    """Translate the errors of a write, including those for a constraint that the user put on the table."""
    try:
        with tables.translate_errors(table):
            yield
    except Exception as error:
        if (match := REJECTED.search(str(error))) is None:
            raise
        raise Refused(
            f"{log.name}: the published table {table} rejects the rows: {match[1].rstrip('.:')}. Nothing was published."
            " Correct the rows in the topic, or remove that rule from the table.",
            name="PUBLISH_REJECTED",
        ) from error


@dataclass(frozen=True)
class _Write:
    """One attempt to commit what is pending, planned at one state of the published table."""

    log: TopicLog
    table: TableRef
    state: TableState
    pending: Pending
    erasures: Sequence[Erasure]

    @cached_property
    def _stored(self) -> DataFrame:
        return history.read_pinned(self.log.spark, self.table, self.state.version)

    @cached_property
    def _is_empty(self) -> bool:
        with tables.translate_errors(self.table), disable_codegen(self.log.spark):
            return self._stored.isEmpty()

    @cached_property
    def _live(self) -> DataFrame:
        rows.require_unique_keys(self.log, self.pending.cursor.version)
        return rows.read_live(self.log, self.pending.cursor.version, self.erasures)

    @property
    def _metadata(self) -> str:
        return self.pending.cursor.to_commit_metadata(self.state.version)

    def require_allowed(self, overwrite: bool, predecessor: str | None) -> None:
        """Raise `Refused` if the commit would discard rows that this topic did not publish."""
        log, table, state = self.log, self.table, self.state
        if ownership.is_owned(log, table, state) or (state.cursor and state.cursor.uuid == predecessor):
            # The table's creation precedes the first publish, which may have been interrupted.
            if state.foreign and not overwrite and not (state.cursor is None and self._is_empty):
                raise ownership.build_changed_error(log, table, state)
        elif state.cursor is not None or not self._is_empty:
            raise ownership.build_unmanaged_error(log, table, state)

    def commit(self, *, exact: bool) -> tuple[TableState, Published]:
        """Commit the changes with the cursor. With ``exact``, also drop the columns that the topic lacks."""
        log, cursor = self.log, self.pending.cursor
        if self.pending.since is None:
            ownership.record(log, self.table)
        method = self._write(self._read_merged(), exact)
        after = read_state(log, self.table)
        if after is None or after.commit is None or after.commit["version"] <= self.state.version:
            self._commit_cursor()
            after = read_state(log, self.table)
        if after is None or after.commit is None:
            raise Conflict(f"{self.table} was replaced during the publish. Try again.")
        metrics = {name: int(text) for name, text in (after.commit["operationMetrics"] or {}).items() if text.isdigit()}
        return after, Published(
            log.name,
            str(self.table),
            int(after.commit["version"]),
            cursor.version,
            metrics.get("numTargetRowsInserted", metrics.get("numOutputRows", 0)),
            metrics.get("numTargetRowsUpdated", 0),
            metrics.get("numTargetRowsDeleted", 0),
            method,
        )

    def claim(self) -> None:
        """Commit the cursor, after checking that the rows need no change."""
        log, table = self.log, self.table
        with tables.translate_errors(table):
            differences = rows.compare(log, self._live, self._stored).count()
        if differences:
            delete = choose_hint(f"delete_topic({log.name!r})", f"`lakelog topic delete {log.name}`")
            raise Refused(
                f"{table} differs from the topic {log.name} in {format_count(differences, 'key')}, so it was not"
                " adopted and is unchanged. One of them was written to after the rows were loaded, or a quality rule"
                f" held rows back. Stop the job that writes to the table, remove the topic with {delete}, and adopt the"
                " table again.",
                name="SOURCE_CHANGED",
            )
        ownership.record(log, table)
        retry_on_conflict(table, self._commit_cursor)

    def _read_merged(self) -> Changes | None:
        """Read the rows of the unpublished merges, or return None if all rows have to be compared."""
        if self.pending.since is None:
            return None
        try:
            with tables.translate_errors(self.log.silver):
                return rows.read_merged(self.log, self.pending.read_version, self.pending.since, self.erasures)
        except (Damaged, NotFound):
            # That version has been vacuumed. The comparison reports any real damage.
            return None

    def _write(self, merged: Changes | None, exact: bool) -> str:
        """Write the rows, and return the method that was used."""
        log = self.log
        names = {name.lower() for name in columns.build_schema(log.types).names}
        try:
            alterations = columns.plan_changes(log, self.table, self._stored.schema)
        except InvalidConfig:
            alterations = None
        if alterations is None or (exact and names != {name.lower() for name in self._stored.columns}):
            self._replace_columns()
            return "rewrite"
        if merged is not None:
            changes = merged if merged.is_empty or self._has_vectors else rows.drop_applied(log, merged, self._stored)
        elif (
            self._is_empty or not rows.find_duplicate_keys(self._stored, columns.list_key_columns(log.types)).isEmpty()
        ):
            live = self._live
            evolution.apply(log.spark, self.table, alterations)
            # Delta commits nothing if both sides are empty.
            with tables.translate_errors(log.silver), disable_codegen(log.spark):
                has_work = not self._is_empty or not live.isEmpty()
            if has_work:
                tables.replace(live, self.table, F.lit(True), user_metadata=self._metadata)
            return "rewrite"
        else:
            changes = Changes.compute(log, rows.compare(log, self._live, self._stored))
        evolution.apply(log.spark, self.table, alterations)
        if not changes.is_empty:
            self._merge(changes)
        return "compare" if merged is None else "incremental"

    @property
    def _has_vectors(self) -> bool:
        return open_table(self.log.spark, self.table).properties.get(DELETION_VECTORS, "").lower() == "true"

    def _merge(self, changes: Changes) -> None:
        log = self.log
        names = [quote_identifier(name) for name in columns.build_schema(log.types).names]
        assignments = ", ".join(f"{name} = s.{name}" for name in names if name not in changes.keys)
        update = f" WHEN MATCHED AND NOT ({rows.build_same_value_sql(log)}) THEN UPDATE SET {assignments}"
        tables.merge(
            changes.rows if changes.hashes is None else F.broadcast(changes.rows),
            self.table,
            on=f"{changes.build_filter('t')} AND {rows.build_same_key_sql(log)}",
            clauses=f"WHEN MATCHED AND s.{DELETED} THEN DELETE{update if assignments else ''}"
            f" WHEN NOT MATCHED AND NOT s.{DELETED}"
            f" THEN INSERT ({', '.join(names)}) VALUES ({', '.join(f's.{name}' for name in names)})",
            adaptive=True,
            user_metadata=self._metadata,
        )

    def _replace_columns(self) -> None:
        """Rewrite the table with the topic's columns. Those that it has keep their order, comments and partitioning."""
        log, table = self.log, self.table
        stored = {field.name.lower(): field.metadata.get("comment") for field in self._stored.schema.fields}
        names = columns.build_schema(log.types).names
        if stored.keys() <= {name.lower() for name in names}:
            positions = {name: position for position, name in enumerate(stored)}
            names = sorted(names, key=lambda name: positions.get(name.lower(), len(stored)))
        comments = {name: {"comment": comment} for name, comment in stored.items() if comment}
        ordered = self._live.select(
            *[F.col(quote_identifier(name)).alias(name, metadata=comments.get(name.lower(), {})) for name in names]
        )
        partitioned_by = tuple(name for name in tables.read_partition_columns(log.spark, table) if name in names)
        tables.overwrite(ordered, table, partitioned_by=partitioned_by, user_metadata=self._metadata)

    def _commit_cursor(self) -> None:
        """Commit the cursor without rows. Delta drops an empty write unless it has a transaction id."""
        spark, table = self.log.spark, self.table
        options = {"txnAppId": f"lakelog-{self.log.uuid}", "txnVersion": str(self.state.version + 1)}
        with lock_for_commit(spark, table), tables.translate_errors(table), disable_codegen(spark):
            writer = tables.read(spark, table).limit(0).writeTo(table.sql())
            writer.options(**options, userMetadata=create_commit_tag(self._metadata)).append()
