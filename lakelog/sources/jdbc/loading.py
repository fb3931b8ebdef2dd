"""Append the rows of a database table that differ from a topic's: `plan_read` decides, and `apply_read` writes."""

from __future__ import annotations

import contextlib
import copy
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending import sync
from lakelog.api.operations.appending.append import append_input
from lakelog.checks.sync import Difference
from lakelog.errors import NOTHING_WRITTEN, Conflict, FencedEpoch, Invalid, InvalidRequest, extend_message
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.inputs.tabular import CORRUPT, flatten_type, flatten_types
from lakelog.latest.erasure.erased_keys import describe_erased, select_is_erased
from lakelog.metadata.tail import read_log_end
from lakelog.model.acceptance import Binding
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.hints import compare_hint, configure_hint, copy_hint
from lakelog.model.input_settings import DROPPED_COLUMN
from lakelog.model.limits import INTERPRETED_MAX_ROWS
from lakelog.model.names import quote_identifier
from lakelog.model.records import UNUSED_FIELD, as_datetime, build_size_sql, format_ddl
from lakelog.model.results import Appended, Taken
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.sources.jdbc import digests, following
from lakelog.sources.jdbc.connection import JdbcConnection
from lakelog.sources.jdbc.dialects import MAX_FETCH_ROWS
from lakelog.sources.jdbc.reading import ROWS_PER_CONNECTION, Extent, JdbcColumn, JdbcTableReader
from lakelog.sources.jdbc.settings import JdbcSettings
from lakelog.sources.jdbc.shared_snapshot import read_in_snapshot
from lakelog.sources.jdbc.state import ReadState, describe_columns, hash_layout, read_last_state
from lakelog.sources.native_files import append_few_rows
from lakelog.sources.protocol import build_batch, build_result
from lakelog.storage.lost_executors import survives_lost_executors

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

MISSED_ROWS = (
    "The full comparison repaired rows that the cursor had missed. They were committed later than the overlap allows,"
    " or changed without a new cursor value. Raise overlap, or lower compare_every."
)
# Queues and tables of locks or sessions empty in normal use. By default, a table may lose this many rows unconfirmed.
UNGUARDED_ROWS = 1000


@dataclass(frozen=True)
class ReadPlan:
    """One read of a table.

    Attributes:
        extent: The rows to read. If they are the whole table, keys that they lack are deleted.
        scope: If digests have shown that all other keys are equal, the keys to compare.
        state: The ledger entry to commit with the differences.
        epoch: The log's epoch before the read.
        is_first: Whether the log is empty and no key was erased, so that there is nothing to compare.
        must_commit: Whether ``state`` has to be stored even if no row differs.
        is_reported: Whether the run reports this read as a comparison of all rows.
        cursor_start: For a periodic comparison, the start of the window that the cursor alone would have read.
        warnings: What to report with the append.
    """

    extent: Extent
    scope: digests.Scope
    state: ReadState
    epoch: int
    is_first: bool
    must_commit: bool
    is_reported: bool
    cursor_start: int | None
    warnings: Mapping[str, int]


@survives_lost_executors
def load_table(
    topic: TopicContext,
    source: JdbcSettings,
    *,
    log: Mapping[str, Any] | None = None,
    reader: JdbcTableReader | None = None,
) -> Taken:
    """Follow the table's columns, read all rows or the cursor's window, and append the differences in one commit.

    ``log`` is the position in a replication slot at which the topic continues afterwards.

    Raises:
        Refused: The table has lost too many rows (SYNC_UNCONFIRMED).
        Conflict: The database is unreachable, or has cancelled the read (NETWORK_EXCEPTION).
        LakelogError: See `JdbcTableReader` and `Topic.sync`.

    Cost: One query that counts the rows, and their read. Except in a first load, also two scans of the latest table.
    """
    reader = reader or JdbcTableReader(topic.spark, source)
    notices: dict[str, int] = {}
    misfits: list[str] = []
    exhausted = Conflict(
        f"{topic.name}: the log was restored during each of {MAX_ATTEMPTS} loads of {source}.", fix="Retry later."
    )
    attempts = Attempts(topic.name, error=exhausted)
    while attempts.start_next():
        with contextlib.suppress(FencedEpoch), source.connection.translate_errors():
            last = read_last_state(topic.log, source.identity)
            following.require_exclusions(reader, last)
            notices |= following.follow_columns(topic, reader, last, misfits)
            plan = plan_read(topic, reader, last, log)
            if plan is None:
                return build_result(topic.name, source, [], kind="read")
            if misfits := [column.name for column in plan.extent.misfits]:
                continue
            try:
                return apply_read(topic, reader, replace(plan, warnings={**notices, **plan.warnings}))
            except Invalid as error:
                extend_message(error, after=_advise(topic, reader, plan, last, error))
                raise


def plan_read(
    topic: TopicContext, reader: JdbcTableReader, last: ReadState | None, log: Mapping[str, Any] | None = None
) -> ReadPlan | None:
    """Choose between the cursor's window and the whole table, and count those rows. Return None if there is no work."""
    source = reader.source
    now = topic.clock()
    end = read_log_end(topic.log)
    known = last if last is not None and last.has_columns_of(reader) and last.topic in (None, topic.uuid) else None
    warnings = {} if known else _check_dropped_columns(topic, reader)
    key = list_names("key", topic.types.key)
    _require_key_columns(topic, reader, key)
    reader.require_unique_keys(topic.name, key)
    # A column is reported once, because a table may use such values on purpose.
    reported = [] if last is None else last.substituted
    watched = _list_watched_columns(topic, reader, reported)

    start = None
    is_due = True
    if known and known.cursor is not None and known.storage in (None, reader.table.storage):
        start = reader.find_window_start(known.cursor)
        is_due = not known.compared <= now < source.find_due_time(known.compared)
    extent = reader.measure(key, None if is_due else start, watched)
    if known and not extent.is_whole and _is_reloaded(known, extent):
        start = None
        is_due = True
        extent = reader.measure(key, None, watched)

    is_first = not any(end.ends().values())
    if known and is_first and not extent.rows and log is None:
        return None
    warnings |= {reader.describe_substitution(column): count for column, count in extent.substituted.items()}
    positions = {column.name: column.position for column in reader.table.columns}
    state = ReadState(
        number=1 if last is None else last.number + 1,
        layout=hash_layout(reader),
        cursor=known.cursor if known and not is_due and extent.cursor is None else extent.cursor,
        compared=known.compared if known and not is_due else now,
        label="all rows" if is_due else f"rows with a recent {source.cursor}",
        substituted=[*reported, *(column.source for column in extent.substituted)],
        topic=topic.uuid,
        columns=describe_columns(reader),
        identity=reader.table.identity,
        storage=reader.table.storage,
        highest_key=None if extent.key_range is None else extent.key_range[1],
        log=log,
        excluded={name: positions.get(name) for name in source.exclude_columns},
    )
    is_outdated = (
        known is None or known.identity not in (None, state.identity) or (known.excluded or {}) != state.excluded
    )
    has_moved = source.cursor is not None and (is_due or known is None or state.cursor != known.cursor)
    scope = digests.ALL_KEYS
    # Other tables are compared in each run, and their changes would be all over them.
    is_followed = source.cursor is not None or log is not None
    if known and is_due and is_followed and not is_first and extent.rows > ROWS_PER_CONNECTION:
        # The guard against mass deletes only sees a whole table, so it must have no cause to stop a smaller scope.
        scope = digests.find_differing(topic, reader, scope, min(0.5, topic.config.share(sync.MAX_DELETE_RATIO)))
        extent = replace(extent, condition=scope.source)
    return ReadPlan(
        extent,
        scope,
        state,
        epoch=end.epoch,
        is_first=is_first and select_is_erased(topic.log, end, topic.properties) is None,
        must_commit=is_outdated or has_moved or log is not None,
        is_reported=is_due and last is not None,
        cursor_start=start if is_due else None,
        warnings=warnings,
    )


def apply_read(topic: TopicContext, reader: JdbcTableReader, plan: ReadPlan) -> Taken:
    """Read the planned rows, and commit those that differ together with the plan's ledger entry."""
    if not plan.extent.predicates:
        return _append_differences(topic, reader, plan)

    def read_through(connection: JdbcConnection) -> Taken:
        connected = copy.copy(reader)
        connected.source = replace(reader.source, connection=connection)
        return _append_differences(topic, connected, plan)

    return read_in_snapshot(topic.spark, reader.source.connection, read_through)


def _append_differences(topic: TopicContext, reader: JdbcTableReader, plan: ReadPlan) -> Taken:
    source = reader.source
    token = plan.state.build_token(source.identity)
    rows = reader.read(plan.extent, _list_targets(topic, reader))
    rows = following.add_nulls(topic, rows, following.list_dropped_columns(topic, reader))
    if plan.is_first and reader.has_unique_key_in(list_names("key", topic.types.key)) and not source.mapping.select:
        is_few = plan.extent.rows <= INTERPRETED_MAX_ROWS and plan.extent.fetch_rows == MAX_FETCH_ROWS
        appended = append_few_rows(topic, rows, token, plan.epoch) if is_few and not source.mapping else None
        appended = appended or append_input(topic, rows, token=token, epoch=plan.epoch, mapping=source.mapping)
        return _build_result(topic, source, plan, appended, {})
    synced, difference = sync.sync_rows(
        topic,
        rows,
        source.mapping,
        token=token,
        epoch=plan.epoch,
        advice=f"If {source.table} has lost those rows on purpose, run"
        f" {compare_hint(topic.name, 'repair', 'confirm')}. To allow this in every run, raise"
        f" {sync.MAX_DELETE_RATIO} to 1.",
        narrow=_choose_narrowing(plan),
        skip_if_equal=not plan.must_commit,
        # A slot passes on every delete, so a TRUNCATE or a dropped partition needs no confirmation either.
        confirm=plan.state.log is not None,
        describe_risk=_describe_shrinking,
    )
    if synced is None or difference is None:
        if difference is not None and difference.counts["erased"]:
            warn(f"{topic.name} {describe_erased(difference.counts['erased'])}")
        return build_result(topic.name, source, [], kind="read", verified_at=as_datetime(plan.state.compared))
    compared = {name: difference.counts[name] for name in ("inserted", "updated", "deleted") if plan.is_reported}
    if plan.cursor_start is not None:
        compared |= _count_missed(topic, reader, difference, plan.cursor_start)
    return _build_result(topic, source, plan, synced, compared)


def _choose_narrowing(plan: ReadPlan) -> sync.Narrow | None:
    if plan.scope != digests.ALL_KEYS:
        return lambda dump, current: (dump, current.read_all().filter(plan.scope.topic))
    if plan.extent.is_whole:
        return None
    return sync.restrict_to_listed_keys


def _build_result(
    topic: TopicContext, source: JdbcSettings, plan: ReadPlan, appended: Appended, compared: dict[str, int]
) -> Taken:
    warnings = {**appended.warnings, **plan.warnings}
    if compared.get("missed"):
        warnings[MISSED_ROWS] = compared["missed"]
    batch = build_batch([plan.state.label], replace(appended, warnings=warnings))
    batches = [] if appended.repeated else [batch]
    verified_at = as_datetime(plan.state.compared)
    return build_result(topic.name, source, batches, kind="read", compared=compared, verified_at=verified_at)


def _list_targets(topic: TopicContext, reader: JdbcTableReader) -> dict[str, DataType]:
    return {} if reader.source.mapping.select else flatten_types(topic.types)


def _list_watched_columns(topic: TopicContext, reader: JdbcTableReader, reported: Sequence[str]) -> list[JdbcColumn]:
    """List the columns that may get a stand-in for a value, or that become text if a value does not fit."""
    targets = _list_targets(topic, reader)
    watched = [column for column in reader.list_substituting_columns(targets) if column.source not in reported]
    if reader.source.replica is None or not following.can_rebuild(topic, reader):
        return watched
    stored = {fold_name(name): format_ddl(data_type) for name, data_type in targets.items()}
    derived = [column for column in reader.columns if column.name not in reader.source.replica.types]
    return watched + [item for item in derived if item.type.misfit and stored[fold_name(item.name)] == item.type.ddl]


def _is_reloaded(last: ReadState, window: Extent) -> bool:
    """Return whether the rows that the cursor had reached are gone, or all keys are beyond the earlier ones."""
    if not window.rows:
        return True
    return window.key_range is not None and last.highest_key is not None and window.key_range[0] > last.highest_key


def _describe_shrinking(log: TopicLog, difference: Difference) -> str | None:
    """Guard against a table that was emptied by mistake. A completed query is whole, so replaced rows are no risk."""
    lost = difference.counts["deleted"] - difference.counts["inserted"]
    limit = log.config.share(sync.MAX_DELETE_RATIO)
    is_default = any(item.name == sync.MAX_DELETE_RATIO and item.origin == "default" for item in log.config.effective())
    if lost <= limit * difference.live or (is_default and lost <= UNGUARDED_ROWS):
        return None
    return (
        f"the table has shrunk by {lost:,} of {format_count(difference.live, 'row')}, more than"
        f" {sync.MAX_DELETE_RATIO}={limit:g}."
    )


def _require_key_columns(topic: TopicContext, reader: JdbcTableReader, key: Sequence[str]) -> None:
    if reader.source.mapping.select or topic.types.key.typeName() != "struct":
        return
    present = {fold_name(column.name) for column in reader.columns}
    if missing := [name for name in key if fold_name(name) not in present]:
        replica = reader.source.replica
        rename = json.dumps(next((name for name in reader.table.key if name not in key), "NEW_NAME"))
        place = "on the source" if replica is None else f'under {replica.section}. Otherwise set topic = "NEW" there'
        raise InvalidRequest(
            f"{topic.name}: {reader.table.table} has no column {missing[0]}, which is in the topic's key.",
            effect=NOTHING_WRITTEN,
            fix=f"If it was renamed, set rename_columns = {{{rename} = {json.dumps(missing[0])}}} {place}.",
        )


def _advise(
    topic: TopicContext, reader: JdbcTableReader, plan: ReadPlan, last: ReadState | None, error: Invalid
) -> str:
    """Return what the table adds to the error of an append: the row that is too large, or a change of type."""
    if error.name == "MESSAGE_TOO_LARGE":
        rows = reader.read(plan.extent, _list_targets(topic, reader)).drop(CORRUPT)
        key = ", ".join(map(quote_identifier, next(iter(reader.keys), rows.columns[:1])))
        size = build_size_sql("", rows.schema)
        (largest,) = rows.selectExpr(f"max_by(to_json(struct({key})), {size})", f"max({size})").collect()
        hint = configure_hint(topic.name, "max.message.bytes", str(2 * largest[1]))
        return f"The largest row of {reader.table.table} has the key {largest[0]}. To load it, run {hint}."
    if not reader.source.mapping.select and (
        changes := following.plan_changes(topic, reader, last).describe_rebuild(topic)
    ):
        hint = copy_hint(topic.name, select="COLUMNS", take_published=True)
        return f"In {reader.table.table}, {changes}. Convert the topic with {hint}, and load the copy."
    return ""


def _check_dropped_columns(topic: TopicContext, reader: JdbcTableReader) -> dict[str, int]:
    dropped = following.list_dropped_columns(topic, reader)
    excluded = [name for name in dropped if fold_name(name) in map(fold_name, reader.source.exclude_columns)]
    gone = [name for name in dropped if name not in (*excluded, UNUSED_FIELD)]
    problem = f"{reader.table.table} has no column {', '.join(gone)}, so NULL replaces the topic's values."
    notices = {}
    if gone and reader.source.connection.dialect.LISTS_DENIED_COLUMNS:
        notices[problem] = 0
    elif gone:
        hazard = Hazard(
            f"{problem} A column that the user may no longer read looks the same.",
            kind=DROPPED_COLUMN,
            fix="If the column still exists, grant SELECT on it.",
            columns=gone,
            binding=Binding(reader.source.identity, covers_findings=True),
        )
        notices |= apply_policy(topic, {hazard: 0})
    if excluded:
        notice = (
            f"NULL replaces the values of the excluded column {', '.join(excluded)}. The log and older table versions"
            " keep them until compaction and VACUUM remove them."
        )
        notices[notice] = 0
    return notices


def _count_missed(topic: TopicContext, reader: JdbcTableReader, difference: Difference, start: int) -> dict[str, int]:
    """Count the new and changed rows before the cursor's window, if the topic has the cursor's column."""
    assert reader.cursor is not None
    for side in ("key", "value"):
        for name, data_type in flatten_type(side, getattr(topic.types, side)).items():
            if fold_name(name) == fold_name(reader.cursor.name) and format_ddl(data_type) != "string" and name != side:
                if not difference.counts["inserted"] + difference.counts["updated"]:
                    return {"missed": 0}
                cursor = reader.build_cursor_sql(f"{side}.{quote_identifier(name)}", format_ddl(data_type))
                return {"missed": difference.upserts.filter(f"{cursor} < {start}").count()}
    return {}
