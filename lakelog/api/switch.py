"""End a trial: make the table that the old job has maintained the topic's published table.

The steps are: read the table again, load the sources, append what the table keeps, publish to the table in one commit,
change ``publish.table``, and drop the trial's table. Runs do not write to the table until that setting has changed, and
the table's history shows whether the commit was made, so a repeated call resumes after any step.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.api import merge
from lakelog.api.append import append_prepared, read_current_rows
from lakelog.api.publishing import publish_audited, require_audit
from lakelog.api.topic import Topic
from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.log.append import AppendOptions
from lakelog.model.column_settings import select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS, TopicConfig
from lakelog.model.databases import ComparedWithTable
from lakelog.model.hints import replace_hint
from lakelog.model.names import TableRef
from lakelog.model.records import format_ddl
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.model.widening import add_fields, order_fields, plan_type_changes
from lakelog.publishing import columns, publish, state, target
from lakelog.publishing.adoption import ExistingTable
from lakelog.publishing.difference_report import report_differences
from lakelog.publishing.differences import ERASED, MISTAKE, UNEXPLAINED, classify_differences
from lakelog.publishing.reconciliation import reconcile
from lakelog.publishing.switch import publish_over, require_unchanged
from lakelog.storage import filesystem, frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column

UNCHANGED = "The table is unchanged, and the trial goes on."


class Switched(NamedTuple):
    """What a switch has done with the keys in which the table differed. See `Adopted`."""

    corrected: int = 0
    kept: int = 0
    applied: int = 0
    compared: ComparedWithTable | None = None


def preview(topic: Topic, existing: ExistingTable) -> ComparedWithTable:
    """Compare the table with what the trial has loaded so far. Writes nothing."""
    ignored = _list_own_columns(topic.log)
    found = classify_differences(topic.log, existing.table, version=existing.version, ignored=ignored, is_loaded=False)
    return report_differences(topic.log, found)


def switch(
    topic: Topic, existing: ExistingTable, *, load: Callable[[], object], confirm: Callable[[ComparedWithTable], bool]
) -> Switched:
    """Publish a topic to the table that its trial started from.

    Args:
        existing: The table as it is now. Its keys are unique.
        load: Appends what is new in the sources.
        confirm: Returns whether to correct the mistakes in a report. It is called only if there are any.

    Raises:
        Refused: The old job is still writing to the table (SOURCE_CHANGED), or the table rejects the rows.
        GateFailed: The rows fail the topic's table suite.
    """
    table = existing.table
    published = state.read_state(topic.log, table)
    is_committed = published and published.cursor and published.cursor.uuid == topic.uuid and not published.foreign
    result = Switched()
    if not is_committed:
        _follow_columns(topic, existing)
        publish.require_publishable(_plan_log(topic, table), table)
        load()
        result = _keep_differences(topic, existing, confirm)
        merge.merge_all(topic._context)
        publish_over(_plan_log(topic, table), table, read=existing.version, version=require_audit(topic._context))
    topic.configure({target.SETTING: str(table)})
    drop_trial_table(topic, table)
    if is_committed:
        publish_audited(topic._context)
    return result


def drop_trial_table(topic: Topic, adopted: TableRef) -> None:
    """Drop the table beside the topic if the topic has published it. An erasure would no longer reach its rows."""
    spark = topic.spark
    trial = TableRef.of(topic.log.root, topic.name, target.DEFAULT_NAME)
    published = state.read_table_state(spark, trial)
    if published is None or published.cursor is None or published.cursor.uuid != topic.uuid:
        return
    if tables.read_table_id(spark, trial) == tables.read_table_id(spark, adopted):
        return
    if trial.path is None:
        tables.drop(spark, trial)
        return
    try:
        filesystem.remove(spark, trial.path)
    except InvalidRequest as error:
        warn(f"Delete the trial's table {trial} yourself. {error.problem}", subject=topic.name)


def _plan_log(topic: Topic, table: TableRef) -> TopicLog:
    """Return the topic's log with the settings that it will have after the switch."""
    settings = {**topic._context.settings, target.SETTING: str(table)}
    return replace(topic.log, config=TopicConfig(settings, topic.lake_defaults()))


def _list_own_columns(log: TopicLog) -> list[str]:
    """List the published columns that the old job has filled by its own rules, such as the time of an insert."""
    published = columns.build_schema(columns.select_types(log)).names
    listed = [*select_columns(log, KEPT_COLUMNS), *select_columns(log, INSERT_ONLY_COLUMNS)]
    return [name for name in published if name in listed]


def _follow_columns(topic: Topic, existing: ExistingTable) -> None:
    """Give the topic the columns and the wider types that the table has gained during the trial."""
    stored: Any = frames.parse_type(topic.spark, existing.format_type(existing.values), what="value")
    before: Any = topic.types.value
    published: Any = columns.select_types(topic.log).value
    if lacking := [name for name in published.names if name not in stored.names]:
        raise InvalidRequest(
            f"{existing.table} lacks {', '.join(lacking)}, which the trial of {topic.name} publishes.",
            effect=UNCHANGED,
            fix=f"Add that to the table. Or {replace_hint()}, to start again from the table as it is now.",
        )
    value = order_fields(add_fields(stored, before), before)
    if plan_type_changes(before, value):
        added = [name for name in stored.names if name not in before.names]
        kept = ",".join([*topic.config.names(KEPT_COLUMNS), *added])
        topic.configure({KEPT_COLUMNS: kept} if added else {}, value=format_ddl(value))


def _keep_differences(topic: Topic, existing: ExistingTable, confirm: Callable[[ComparedWithTable], bool]) -> Switched:
    """Append the table's own columns, and the rows that the switch must not change."""
    context = topic._context
    end = context.prepare_write()
    log = context.log
    own_columns = _list_own_columns(log)
    found = classify_differences(log, existing.table, version=existing.version, ignored=own_columns)
    compared = report_differences(log, found)
    corrects = bool(compared.mistakes) and confirm(compared)
    is_kept = _select_kept(corrects=corrects)
    with tables.translate_errors(log.name):
        counts = [F.count("*"), F.count_if(is_kept), F.count_if(F.col("cause") == ERASED)]
        total, kept, erased = found.rows.agg(*counts).collect()[0]
        reconciled = reconcile(
            log,
            read_current_rows(context, log, end),
            replace(existing, source_only={}).select_records(),
            found.rows.withColumn("is_kept", is_kept),
            log_version=end.version,
            own_columns=own_columns,
        )
    if reconciled.keys:
        require_unchanged(log, existing.table, existing.version)
        # The rows are the table's own, so they pass no quality rule and need no completion.
        options = AppendOptions(as_of=end)
        append_prepared(context, reconciled.records, FileOptions(), options, rewrite=lambda _, rows, *__: rows)
    if erased:
        warn(
            f"The switch deletes {format_count(erased, 'erased key')} from {existing.table}, but not from its older"
            " versions. Repeat the erasure to cover that table.",
            subject=log.name,
        )
    if replaced := compared.unexplained + (0 if corrects else compared.mistakes) - kept:
        warn(
            f"For {format_count(replaced, 'key')} with an unexplained difference, the switch applies a newer change"
            f" that the old job has not read. Version {existing.version} of {existing.table} has the earlier rows.",
            subject=log.name,
        )
    corrected = compared.mistakes if corrects else 0
    return Switched(corrected, kept, total - kept - corrected, compared)


def _select_kept(*, corrects: bool) -> Column:
    """Select the differences that stay. A row with a pending change does not, because the old job would replace it."""
    causes = [UNEXPLAINED] if corrects else [UNEXPLAINED, MISTAKE]
    is_pending = F.expr("NOT is_passed AND coalesce(their_version < ours.version, true)")
    return F.col("cause").isin(causes) & ~is_pending
