"""Bring a published table up to date with the latest table, in one commit.

The table has no control rows that could guard the commit. On a local disk, its lock excludes other publishers.
Elsewhere one can come between the plan and the commit. The history shows that, and the publish then compares all rows.
"""

from __future__ import annotations

import contextlib
import json
import re
import uuid
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Damaged, NotFound, Refused
from lakelog.latest import erased, evolution, layout
from lakelog.latest.erased import Erasure
from lakelog.metadata.progress import parse_commit_progress
from lakelog.model import limits
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.results import Published
from lakelog.model.retry import Attempts, raise_if_locked, retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import alteration, columns, copies, ownership, restored, rewrite, rows, target, vectors
from lakelog.publishing.alteration import Alteration
from lakelog.publishing.changes import Changes
from lakelog.publishing.conversion import REJECTION_MARKER, Conversion, fold_name
from lakelog.publishing.definition import Definition
from lakelog.publishing.layout import ONE_TASK_CONF, Layout
from lakelog.publishing.ownership import Predecessor
from lakelog.publishing.rows import DELETED
from lakelog.publishing.state import Cursor, Pending, TableState, find_pending, read_state
from lakelog.storage import table_properties, tables
from lakelog.storage.commits import create_commit_tag
from lakelog.storage.local_tables import scan_files
from lakelog.storage.lock import table_lock
from lakelog.storage.lost_executors import survives_lost_executors
from lakelog.storage.reader import open_table
from lakelog.storage.session_conf import override_conf
from lakelog.storage.statement import can_narrow, lock_for_commit, plan_once, small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Up to this many rows, one task can join the few percent that pass the filter on key hashes.
MAX_FILTERED_ROWS = 20_000_000
# Up to this many times a small table, adaptive execution would take several jobs to arrive at one task too.
ONE_TASK_FACTOR = 4
# Delta's errors for a write that a rule of the table forbids.
REJECTED = re.compile(
    r"\[DELTA_(?:VIOLATE_CONSTRAINT|NOT_NULL_CONSTRAINT|EXCEED_CHAR|CANNOT_MODIFY_APPEND_ONLY|IDENTITY_COLUMNS"
    r"|MISSING_NOT_NULL|CONSTRAINT_DATA_TYPE|GENERATED_COLUMNS)\S*\] ([^\n]+)"
    rf"|\[USER_RAISED_EXCEPTION\] {REJECTION_MARKER} ([^\n]+?)(?: SQLSTATE|\n|$)"
)


@survives_lost_executors
def publish(
    log: TopicLog,
    table: TableRef,
    *,
    version: int | None = None,
    overwrite: bool = False,
    predecessor: Predecessor | None = None,
    compare: bool = False,
) -> Published:
    """Publish a version of the latest table, by default the newest. See `Topic.publish`.

    With ``compare``, all rows are compared even if the histories show nothing to publish.

    Cost: with nothing to publish, the newest commits of both tables. After merges, their rows and one MERGE. After a
    restore or revert, also scans of the latest table. After any other change, a join of both tables.
    """
    state = read_state(log, table)
    predecessor = predecessor or ownership.find_predecessor(log, state)
    stale = overwrite or compare
    if not stale and state and state.cursor and find_pending(log, state, version) is None:
        return Published(log.name, str(table), None, state.cursor.version)
    ownership.require_own_lake(log, table, state, overwrite=overwrite)
    if state is None or state.cursor is None:
        target.require_separate(log.spark, log.root, log.name, log.config.text(target.SETTING))
    result = None
    with table_lock(log.spark, table, creating=True):
        attempts = Attempts(
            log.name,
            f"could not publish to {table}",
            "Try again later.",
            reason="the published table changed during the publish",
        )
        while attempts.start_next():
            state = read_state(log, table) or _create(log, table)
            pending = find_pending(log, replace(state, diverged=True) if stale else state, version)
            if pending is None:
                assert state.cursor is not None
                return result or Published(log.name, str(table), None, state.cursor.version)
            evolution.require_same_types(log)
            write = _Write(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid))
            # Overwriting covers the changes before the first commit, and no later ones.
            write.require_allowed(overwrite and result is None, predecessor)
            try:
                with translate_rejections(log, table):
                    after, written = write.commit(predecessor, force=overwrite)
            except Conflict as error:
                raise_if_locked(error)
                continue
            result = written if result is None else _add(result, written)
            # An erasure that began meanwhile may have looked for its key before this commit wrote it.
            stale = erased.read_erasures(log.spark, log.root, log.uuid) != write.erasures
            if not (stale or after.diverged):
                vectors.suggest(log, table, state, after.commit)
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
        _Write(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid)).claim()
        return tables.read_latest_version(log.spark, table)


def commit_cursor(log: TopicLog, table: TableRef, state: TableState, pending: Pending) -> None:
    """Commit a cursor to a table that has its rows already. The caller holds the table's lock."""
    _Write(log, table, state, pending, erasures=()).claim_unchecked()


def require_publishable(
    log: TopicLog, table: TableRef | None, predecessor: Predecessor | None = None, *, known: Collection[str] = ()
) -> None:
    """Check that a table, if it exists, can get the topic's columns. ``log`` may have planned types and settings.

    ``known`` are the columns that the topic has so far.

    Raises:
        Refused: It cannot, or it would lose a part of its definition or a column of its own (PUBLISH_REJECTED).
    """
    columns.build_table_schema(log)
    if table is not None and (state := read_state(log, table)) is not None:
        predecessor = predecessor or ownership.find_predecessor(log, state)
        definition = Definition.read(log.spark, table)
        alteration.require_writable(log, definition, predecessor)
        if known := [*known, *(predecessor.columns if predecessor else ())]:
            alteration.require_unused(log, definition, known)
        if ownership.find_time_column(log, table, state) not in (None, log.config.text(target.TIME_SETTING)):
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
            fix=f"Set {target.SETTING} to another name.",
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
        reason = (match[1] or match[2]).rstrip(".:")
        raise Refused(
            f"{log.name}: the published table {table} rejects the rows: {reason}.",
            effect="Nothing was published.",
            fix="Correct the rows in the topic, or remove that rule from the table.",
            name=alteration.REJECTED,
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
    def _definition(self) -> Definition:
        return Definition.read(self.log.spark, self.table, self.state.version)

    @property
    def _stored(self) -> DataFrame:
        return self._definition.rows

    @cached_property
    def _stored_layout(self) -> Layout:
        return Layout.read(self._definition, self.state.version)

    @cached_property
    def _layout(self) -> Layout:
        """The layout after `_set_properties`."""
        stored = self._stored_layout
        return replace(stored, properties={**stored.properties, **vectors.plan_properties(self.log, stored)})

    def _set_properties(self) -> None:
        if changed := vectors.plan_properties(self.log, self._stored_layout):
            table_properties.change(self.log.spark, self.table, changed)

    @cached_property
    def _conversion(self) -> Conversion:
        return Conversion(self.log.types, self._definition.schema, self._layout.partitioned_by)

    @cached_property
    def _last_time_column(self) -> str | None:
        return ownership.find_time_column(self.log, self.table, self.state)

    @property
    def _is_untimed(self) -> bool:
        """Whether the time column is new, so that every row has to get a time."""
        name = self.pending.cursor.time_column
        is_stored = fold_name(name) in map(fold_name, self._definition.schema.names)
        return bool(name) and (name != self._last_time_column or not is_stored)

    @cached_property
    def _is_empty(self) -> bool:
        with tables.translate_errors(self.table), small_statement(self.log.spark):
            return self.state.is_new or self._stored.isEmpty()

    @cached_property
    def _live(self) -> DataFrame:
        rows.require_unique_keys(self.log, self.pending.cursor.version)
        return rows.read_live(self.log, self.pending.cursor.version, self.erasures)

    @property
    def _cursor(self) -> Cursor:
        return replace(self.pending.cursor, origin=copies.describe_origin(self.log, self.table))

    @property
    def _metadata(self) -> str:
        cursor = replace(
            self._cursor, partitioned_by=self._layout.partitioned_by, advised=vectors.was_suggested(self.state)
        )
        return cursor.to_commit_metadata(self.state.version)

    def require_allowed(self, overwrite: bool, predecessor: Predecessor | None) -> None:
        """Raise `Refused` if the commit would discard rows that this topic did not publish."""
        log = self.log
        table = self.table
        state = self.state
        if ownership.is_owned(log, table, state) or (
            state.cursor and predecessor and state.cursor.uuid == predecessor.uuid
        ):
            # The table's creation precedes the first publish, which may have been interrupted.
            if state.foreign and not overwrite and not (state.cursor is None and self._is_empty):
                raise ownership.build_changed_error(log, table, state)
        elif (state.cursor is not None or not self._is_empty) and not (overwrite and ownership.is_original(log, state)):
            raise ownership.build_unmanaged_error(log, table, state)

    def commit(self, predecessor: Predecessor | None, *, force: bool) -> tuple[TableState, Published]:
        """Commit the changes with the cursor. With ``force``, a column of another type gets the topic's."""
        log = self.log
        cursor = self._cursor
        definition = self._definition
        if self.state.cursor is None or self.state.cursor.uuid != log.uuid:
            alteration.require_writable(log, definition, predecessor)
        if self._last_time_column is not None and self._is_untimed:
            alteration.require_own_time_column(log, definition)
        plan = alteration.plan(log, definition, predecessor, force=force)
        if plan.renamed and definition.has_column_mapping:
            alteration.rename_columns(definition, plan.renamed)
            renamed = replace(self.state, version=tables.read_latest_version(log.spark, self.table))
            return replace(self, state=renamed).commit(predecessor, force=force)
        has_moved = self.state.cursor is None or not copies.is_same_origin(self.state.cursor.origin, cursor.origin)
        if self.pending.since is None or has_moved or cursor.time_column != self._last_time_column:
            ownership.record(log, definition.detail["id"], cursor)
        self._set_properties()
        estimate = None
        if self._is_small:
            estimate = limits.estimate_rows(self._records, table_rows=self._table_rows, table_bytes=self._table_bytes)
        with small_statement(log.spark, estimate):
            method = self._write(plan)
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
        log = self.log
        table = self.table
        with tables.translate_errors(table):
            differences = rows.compare(self._conversion, self._live, self._stored).count()
        if differences:
            delete = choose_hint(f"delete_topic({log.name!r})", f"`lakelog topic delete {log.name}`")
            raise Refused(
                f"{table} differs from the topic {log.name} in {format_count(differences, 'key')}, so it was not"
                " adopted and is unchanged. One of them was written to after the rows were loaded, or a quality rule"
                f" held rows back. Stop the job that writes to the table, remove the topic with {delete}, and adopt the"
                " table again.",
                name="SOURCE_CHANGED",
            )
        self._set_properties()
        self.claim_unchecked()

    def claim_unchecked(self) -> None:
        """Commit the cursor without rows, and record the table as the topic's."""
        ownership.record(self.log, self._definition.detail["id"], self._cursor)
        retry_on_conflict(self.table, self._commit_cursor)

    def _read_changes(self) -> Changes | None:
        """Read the changes from the latest table, or return None if all rows have to be compared."""
        if self._is_untimed:
            return None
        try:
            with tables.translate_errors(self.log.silver):
                return self._read_restored() if self.pending.since is None else self._read_merged(self.pending.since)
        except (Damaged, NotFound):
            # That version has been vacuumed. The comparison reports any real damage.
            return None

    def _read_merged(self, since: Sequence[int]) -> Changes | None:
        """Read the rows of the unpublished merges."""
        log = self.log
        version = self.pending.read_version
        merged = rows.read_merged(log, version, since, self.erasures)
        may_repeat = not self._layout.has_vectors and not self._has_new_values
        if may_repeat and self._is_small and log.partitions == 1:
            return self._drop_applied_in_one_task(merged)
        changes = Changes.compute(log, merged.coalesce(1) if self._is_small else merged, self._records)
        if rows.has_shared_keys(log, version, since, changes):
            return None
        return self._drop_repeated(changes) if may_repeat else changes

    def _read_restored(self) -> Changes | None:
        """Read the rows that restores and reverts changed. A small table is cheaper to compare."""
        log = self.log
        cursor = self.pending.cursor
        has_columns = self.state.cursor is not None and self.state.cursor.has_columns_of(log)
        if not has_columns or self._table_bytes <= limits.SMALL_TABLE_BYTES:
            return None
        if not restored.is_traceable(log, self.pending):
            return None
        if (changed := restored.read_changes(log, self.pending, self.erasures)) is None:
            return None
        changes = Changes.compute(log, changed)
        if rows.has_shared_keys(log, cursor.version, cursor.offsets, changes):
            return None
        return changes if self._layout.has_vectors else self._drop_repeated(changes)

    @property
    def _has_new_values(self) -> bool:
        """Whether the merge counts show a new key, or a new value in the ordering column."""
        before = parse_commit_progress(self.pending.base)
        if before is None:
            return False
        added = {name: count - before.totals()[name] for name, count in self.pending.merged.totals().items()}
        return added["inserted"] > 0 or (self.log.rule.strategy == "column" and added["updated"] > added["duplicates"])

    def _drop_repeated(self, changes: Changes) -> Changes:
        """Drop a delivery that repeats the published rows. A MERGE would rewrite their files and change nothing."""
        conversion = self._conversion
        if not changes.count or (changes.can_broadcast and rows.replaces_any(conversion, changes, self._stored)):
            return changes
        candidates = changes.narrow(self._stored, conversion.list_key_sql())
        return Changes.compute(self.log, rows.drop_applied(conversion, changes.rows, candidates), changes.count)

    def _drop_applied_in_one_task(self, merged: DataFrame) -> Changes:
        """Join the merged rows with all of a small table. Two single partitions need no shuffle or broadcast."""
        stored = scan_files(self.log.spark, self.table, self.state.version)
        stored = self._stored if stored is None else stored
        differing = rows.drop_applied(self._conversion, merged.coalesce(1), stored.coalesce(1).hint("merge"))
        with plan_once(self.log.spark):
            return Changes.compute(self.log, differing, self._records)

    def _write(self, plan: Alteration) -> str:
        """Write the columns and the rows, and return the method that was used."""
        log = self.log
        if plan.rewrite or self._has_former_key(plan):
            rewrite.rewrite(log, self._definition, plan, self._live, self._metadata)
            return "rewrite"
        if (changes := self._read_changes()) is not None:
            self._merge(changes, self._alter(plan))
            return "incremental"
        live = self._live
        if self._is_empty:
            self._fill(live, self._alter(plan))
            return "rewrite"
        stored = self._delete_duplicates()
        changes = Changes.compute(log, rows.compare(self._conversion, live, stored, every_row=self._is_untimed))
        self._merge(changes, self._alter(plan))
        return "compare"

    def _has_former_key(self, plan: Alteration) -> bool:
        """Return whether to rewrite a predecessor's rows, because they repeat this topic's key.

        A MERGE would have to delete those in a commit of their own, and readers would miss them until the next.
        """
        is_taken_over = self.state.cursor is not None and self.state.cursor.uuid != self.log.uuid
        if not is_taken_over or not alteration.can_rewrite(self.log, self._definition, plan):
            return False
        keys = columns.list_key_columns(self.log.types)
        return not rows.find_duplicate_keys(self._conversion.read(self._stored), keys).isEmpty()

    @cached_property
    def _records(self) -> int:
        """An upper bound on the number of changes."""
        return sum(self.pending.cursor.offsets) - sum(self.pending.since or ())

    @cached_property
    def _table_bytes(self) -> int:
        """The size of the published table, or before its first publish that of the latest table."""
        return open_table(self.log.spark, self.log.silver).size() if self.state.is_new else self._layout.size

    @cached_property
    def _is_small(self) -> bool:
        """Whether few records change a small table. A comparison of all rows never counts as small."""
        is_bounded = self.pending.since is not None or self.state.is_new
        return (
            is_bounded and self._records <= limits.SMALL_MERGE_RECORDS and self._table_bytes <= limits.SMALL_TABLE_BYTES
        )

    @property
    def _table_rows(self) -> int:
        """A low estimate of the live rows, from the merge counts."""
        totals = self.pending.merged.totals()
        return max(1, totals["inserted"] - totals["deleted"])

    def _alter(self, plan: Alteration) -> Conversion:
        """Change the table's columns and comments in place, and return the conversion for the new columns."""
        definition = self._definition
        cursor = self.state.cursor
        if plan.changes or plan.dropped:
            alteration.alter(definition, plan)
            definition = Definition.read(self.log.spark, self.table)
        if plan.changes or cursor is None or not cursor.has_columns_of(self.log):
            alteration.return_widening(definition)
            alteration.set_comments(self.log, definition)
        return replace(self._conversion, schema=definition.schema)

    def _fill(self, live: DataFrame, conversion: Conversion) -> None:
        """Write the rows of an empty table. The latest table's files are in key order, so each is copied in a task."""
        conf = self._layout.build_file_conf(self._table_rows)
        if self._layout.is_by_key:
            live = live.coalesce(1) if self._is_small else live
            live = live.sortWithinPartitions(*columns.list_key_columns(self.log.types))
            conf |= layout.build_rewrite_conf()
        values = conversion.build_assignments() | columns.build_time_assignment(self.log)
        tables.replace(
            live.selectExpr(*[f"{value} AS {name}" for name, value in values.items()]),
            self.table,
            F.lit(True),
            user_metadata=self._metadata,
            # Delta drops a write without rows unless it has a transaction id.
            options={"txnAppId": f"lakelog-{uuid.uuid4().hex}", "txnVersion": "0"},
            conf=conf,
        )

    def _delete_duplicates(self) -> DataFrame:
        """Delete the keys that another writer repeated, and return the other rows. Those keep their own columns."""
        conversion = self._conversion
        keys = columns.list_key_columns(self.log.types)
        repeated = rows.find_duplicate_keys(conversion.read(self._stored), keys).select("key.*")
        if repeated.isEmpty():
            return self._stored
        same_key = rows.build_same_key_sql(conversion)
        tables.merge(
            repeated,
            self.table,
            on=same_key,
            clauses="WHEN MATCHED THEN DELETE",
            user_metadata=json.dumps({"lakelog": "deduplicate"}),
            conf=conversion.merge_conf,
        )
        return self._stored.alias("t").join(repeated.alias("s"), F.expr(same_key), "left_anti")

    def _merge(self, changes: Changes, conversion: Conversion) -> None:
        if not changes.count:
            return
        values = conversion.build_assignments("s.") | columns.build_time_assignment(self.log)
        assignments = ", ".join(f"{name} = {value}" for name, value in list(values.items())[len(changes.keys) :])
        same_value = "FALSE" if self._is_untimed else rows.build_same_value_sql(conversion)
        update = f" WHEN MATCHED AND NOT ({same_value}) THEN UPDATE SET {assignments}"
        key_sql = conversion.list_key_sql("t.")
        conditions = [rows.build_same_key_sql(conversion, has_null=changes.has_null)]
        is_few = changes.can_broadcast and changes.count <= limits.SMALL_MERGE_RECORDS
        in_one_task = is_few and self._table_bytes <= ONE_TASK_FACTOR * limits.SMALL_TABLE_BYTES
        # Literals make Spark compile new code, which costs more than reading the keys of a small table.
        if not self._is_small:
            conditions.append(changes.build_range_filter(key_sql))
            if self._layout.has_vectors:
                # Delta then shuffles only the rows that pass this filter, and not their whole files.
                conditions.append(changes.build_hash_filter(key_sql))
                in_one_task = is_few and self._table_rows <= MAX_FILTERED_ROWS
        narrow_conf = ONE_TASK_CONF if in_one_task and can_narrow(self.log.spark) else {}
        with override_conf(self.log.spark, narrow_conf, is_narrow=True):
            tables.merge(
                changes.source,
                self.table,
                on=" AND ".join(conditions),
                clauses=f"WHEN MATCHED AND s.{DELETED} THEN DELETE{update if assignments else ''}"
                f" WHEN NOT MATCHED AND NOT s.{DELETED}"
                f" THEN INSERT ({', '.join(values)}) VALUES ({', '.join(values.values())})",
                adaptive=True,
                user_metadata=self._metadata,
                conf=conversion.merge_conf | self._layout.build_merge_conf(self._table_rows),
            )

    def _commit_cursor(self) -> None:
        """Commit the cursor without rows. Delta drops an empty write unless it has a transaction id."""
        spark = self.log.spark
        table = self.table
        options = {"txnAppId": f"lakelog-{self.log.uuid}", "txnVersion": str(self.state.version + 1)}
        # Delta rejects a write to an identity column, even without rows.
        needed = set(map(fold_name, [*columns.build_table_schema(self.log).names, *self._conversion.partitioned_by]))
        with lock_for_commit(spark, table), tables.translate_errors(table), small_statement(spark):
            stored = tables.read(spark, table)
            empty = stored.select(*[quote_identifier(name) for name in stored.columns if fold_name(name) in needed])
            writer = empty.limit(0).writeTo(table.sql())
            writer.options(**options, userMetadata=create_commit_tag(self._metadata)).append()
