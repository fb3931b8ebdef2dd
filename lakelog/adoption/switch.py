"""End a trial: make the table that the old job has maintained the topic's published table.

The steps are: read the table again, load the sources, stop if the two jobs differ, append what the table keeps, publish
to the table in one commit, change ``publish.table``, and drop the trial's table. Runs do not write to the table until
that setting has changed, and the table's history shows whether the commit was made, so a repeated call resumes after
any step.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.adoption.disagreement import UNCHANGED, build_error, describe_acceptance, require_evidence
from lakelog.adoption.first_publish import publish_over, require_unchanged
from lakelog.adoption.flagged_rows import restate_flagged
from lakelog.adoption.reconciliation import reconcile
from lakelog.api.binding.context import TopicContext
from lakelog.api.operations import merge
from lakelog.api.operations.appending.append import append_prepared, read_current_rows
from lakelog.api.operations.appending.checklist import COPIED_ROW_CHECKS
from lakelog.api.operations.publishing import publish_audited, require_audit
from lakelog.api.operations.snapshots import take_snapshot
from lakelog.api.operations.topics.configuration import configure_topic
from lakelog.comparison.difference_report import advise_on_stamps, describe_ties, report_differences
from lakelog.comparison.differences import Differences
from lakelog.comparison.merge_history.review import require_applied
from lakelog.comparison.scope import NO_SOURCES, Scope
from lakelog.comparison.verdict import Group, Verdict, judge
from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.latest.erasure import erased_keys
from lakelog.log.append import AppendOptions
from lakelog.metadata.adoption import SWITCH_LOAD_PREFIX, Takeover
from lakelog.metadata.tail import LogEnd
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS, INSERT_ONLY_COLUMNS, KEPT_COLUMNS, TopicConfig
from lakelog.model.hints import replace_hint
from lakelog.model.names import TableRef
from lakelog.model.records import format_ddl
from lakelog.model.results.databases import NOT_LOADED, UNEXPLAINED, ComparedWithTable
from lakelog.model.spark_functions import F
from lakelog.model.targets import CURRENT, Target
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import GAINED_COLUMNS
from lakelog.model.warning import warn
from lakelog.model.widening import add_fields, order_fields, plan_type_changes
from lakelog.publishing import columns, publish, state, target
from lakelog.publishing.adoption import ExistingTable
from lakelog.storage import filesystem, frames, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Returns warnings about the settings of the sources that may have caused differences.
Explain = Callable[[Differences], list[str]]


class Switched(NamedTuple):
    """What a switch has done with the keys in which the table differed. See `Adopted`."""

    corrected: int = 0
    kept: int = 0
    applied: int = 0
    compared: ComparedWithTable | None = None
    notes: Sequence[str] = ()


def preview(
    topic: TopicContext, existing: ExistingTable, scope: Scope, explain: Explain, settings: Mapping[str, str]
) -> ComparedWithTable:
    """Compare the table with what the trial has loaded so far, as if it had these ``settings``. Writes nothing."""
    log = _plan_log(topic, settings)
    verdict = _judge(topic, log, existing, scope, is_loaded=False)
    warnings = [*verdict.predict_stop(), *verdict.list_doubts(), *explain(verdict.differences)]
    return report_differences(log, verdict, [*warnings, *_count_deletes(verdict).announce()])


def _judge(topic: TopicContext, log: TopicLog, existing: ExistingTable, scope: Scope, *, is_loaded: bool) -> Verdict:
    properties = topic.properties
    return judge(
        log, properties, existing.table, version=existing.version, scope=scope, is_trial=True, is_loaded=is_loaded
    )


class _Deletes(NamedTuple):
    """How many of the table's rows a switch deletes in any case, and how many if it corrects the mistakes."""

    certain: int
    if_corrected: int

    def announce(self) -> list[str]:
        """Return a sentence with the numbers, unless no row is at stake."""
        if not self.if_corrected:
            return []
        sentence = f"The switch will delete {format_count(self.if_corrected, 'row')} from the table"
        if self.certain != self.if_corrected:
            sentence += f" if it corrects the mistakes, and otherwise {self.certain:,}"
        return [f"{sentence}."]


def _count_deletes(verdict: Verdict) -> _Deletes:
    missing = [group for group in verdict.groups if group.difference == "missing"]
    decided = [group for group in missing if group.ruling.rule.cause != NOT_LOADED]
    return _Deletes(
        certain=sum(group.keys for group in decided if not group.ruling.keeps_row(corrects=False)),
        if_corrected=sum(group.keys for group in decided if not group.ruling.keeps_row(corrects=True)),
    )


def switch(
    topic: TopicContext,
    existing: ExistingTable,
    *,
    load: Callable[[], object],
    confirm: Callable[[ComparedWithTable], bool],
    scope: Scope = NO_SOURCES,
    explain: Explain = lambda differences: [],
    announce: Callable[[str], None] = lambda text: None,
    accept_differences: bool = False,
) -> Switched:
    """Publish a topic to the table that its trial started from.

    Args:
        existing: The table as it is now. Its keys are unique.
        load: Appends what is new in the sources.
        confirm: Returns whether to correct the mistakes in a report. It is called only if there are any.
        scope: The columns that are not compared, and the input of the sources.
        announce: Tells the user how many rows will be deleted, before the table changes.
        accept_differences: Switch even if the jobs differ, and keep the table's rows where they do.

    Raises:
        Refused: The old job is still writing to the table (SOURCE_CHANGED), or the table rejects the rows.
        GateFailed: The jobs differ in a row or a clause (SOURCE_DIFFERS), or the rows fail the topic's table suite.
    """
    table = existing.table
    switched = {target.SETTING: str(table)}
    published = state.read_state(topic.log, table)
    is_committed = published and published.cursor and published.cursor.uuid == topic.uuid and not published.foreign
    result = Switched()
    if not is_committed:
        _follow_columns(topic, existing)
        publish.require_publishable(_plan_log(topic, switched), table)
        load()
        result = _keep_differences(
            topic,
            existing,
            confirm=confirm,
            scope=scope,
            explain=explain,
            announce=announce,
            accept_differences=accept_differences,
        )
        merge.merge_all(topic)
        publish_over(_plan_log(topic, switched), table, read=existing.version, version=require_audit(topic))
    _release_gained_columns(topic)
    configure_topic(topic, switched)
    drop_trial_table(topic, table)
    if is_committed:
        publish_audited(topic)
    return result


def drop_trial_table(topic: TopicContext, adopted: TableRef, kind: Target = CURRENT) -> None:
    """Drop the table beside the topic if the topic has published it. An erasure would no longer reach its rows."""
    spark = topic.spark
    trial = target.resolve(spark, topic.log.root, topic.name, "true", kind)
    assert trial is not None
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


def _plan_log(topic: TopicContext, settings: Mapping[str, str]) -> TopicLog:
    """Return the topic's log as it will be with other settings."""
    return replace(topic.log, config=TopicConfig({**topic.settings, **settings}, topic.lake_defaults()))


def _list_own_columns(log: TopicLog, ignored: Collection[str]) -> list[str]:
    """List the published columns that the old job has filled by its own rules, such as the time of an insert."""
    published = [name for name, side, _ in columns.list_columns(columns.select_types(log)) if side == "value"]
    listed = [*select_columns(log, *CARRYING_SETTINGS), *ignored]
    return [name for name in published if name.lower() in map(str.lower, listed)]


def _follow_columns(topic: TopicContext, existing: ExistingTable) -> None:
    """Give the topic the columns and the wider types that the table has gained during the trial."""
    stored: Any = frames.parse_type(topic.spark, existing.format_type(existing.values), what="value")
    before: Any = topic.types.value
    published: Any = columns.select_types(topic.log).value
    flag = columns.find_flag(topic.log)
    if lacking := [name for name in published.names if name not in stored.names and not (flag and name == flag.name)]:
        raise InvalidRequest(
            f"{existing.table} lacks {', '.join(lacking)}, which the trial of {topic.name} publishes.",
            effect=UNCHANGED,
            fix=f"Add that to the table. Or {replace_hint()}, to start again from the table as it is now.",
        )
    value = order_fields(add_fields(stored, before), before)
    if plan_type_changes(before, value):
        added = [name for name in stored.names if name not in before.names]
        if added:
            gained = ",".join([*_list_gained_columns(topic), *added])
            table_properties.change(topic.spark, topic.bronze, {GAINED_COLUMNS: gained})
        configure_topic(topic, value=format_ddl(value))
    kept = topic.config.names(KEPT_COLUMNS)
    if unkept := [name for name in _list_gained_columns(topic) if name not in kept]:
        configure_topic(topic, {KEPT_COLUMNS: ",".join([*kept, *unkept])})


def _list_gained_columns(topic: TopicContext) -> list[str]:
    return list(dict.fromkeys(filter(None, topic.properties.get(GAINED_COLUMNS, "").split(","))))


def _release_gained_columns(topic: TopicContext) -> None:
    """Take the gained columns out of ``keep.columns``. The next load first puts back any that the sources lack."""
    gained = _list_gained_columns(topic)
    takeover = Takeover.parse(topic.properties)
    if gained and takeover is not None:
        replace(takeover, unsampled=takeover.sources).store(topic.log)
        kept = ",".join(name for name in topic.config.names(KEPT_COLUMNS) if name not in gained)
        changes = {table_properties.PREFIX + KEPT_COLUMNS: kept or None, GAINED_COLUMNS: None}
        table_properties.change(topic.spark, topic.bronze, changes)


def _keep_differences(
    topic: TopicContext,
    existing: ExistingTable,
    *,
    confirm: Callable[[ComparedWithTable], bool],
    scope: Scope,
    explain: Explain,
    announce: Callable[[str], None],
    accept_differences: bool,
) -> Switched:
    """Append the table's own columns, and the rows that the switch must not change."""
    context = topic
    end = context.prepare_write()
    log = context.log
    own_columns = _list_own_columns(log, scope.ignored)
    updated = set(map(str.lower, [*scope.list_renewed(log), *select_columns(log, CHANGE_ONLY_COLUMNS)]))
    updated -= set(map(str.lower, select_columns(log, INSERT_ONLY_COLUMNS)))
    stamped = [name for name in own_columns if name.lower() in updated]
    verdict = _judge(topic, log, existing, scope, is_loaded=True)
    found = verdict.differences
    doubts = [*verdict.list_doubts(), *explain(found)]
    if verdict.keys and not accept_differences:
        raise build_error(log, verdict, report_differences(log, verdict, doubts))
    deletes = _count_deletes(verdict)
    compared = report_differences(log, verdict, [*doubts, *deletes.announce()])
    if not accept_differences:
        require_applied(verdict.review, log.name, effect=UNCHANGED)
        require_evidence(log, Takeover.parse(context.properties), compared)
    corrects = bool(compared.mistakes) and confirm(compared)
    deleted = deletes.if_corrected if corrects else deletes.certain
    if deleted:
        announce(" ".join([*doubts, *_Deletes(deleted, deleted).announce()]))

    def is_kept(group: Group) -> bool:
        return group.ruling.keeps_row(corrects=corrects)

    records = replace(existing, source_only={}).select_records()
    with tables.translate_errors(log.name):
        reconciled = reconcile(
            log,
            read_current_rows(context, log, end),
            records if existing.flag is None else records.filter("NOT tombstone"),
            found.rows.withColumn("is_kept", verdict.select(is_kept)),
            log_version=end.version,
            own_columns=own_columns,
            stamped=stamped,
        )
    if reconciled.keys:
        _append_copies(topic, existing, reconciled.records, end)
    has_copies = _keep_flagged_rows(topic, existing, records, found) or bool(reconciled.keys)
    if has_copies:
        # The trial's snapshots lack what the table keeps, so none of them may be the newest.
        take_snapshot(topic, note=f"switch to {existing.table}")
    corrected = compared.mistakes if corrects else 0
    kept = verdict.count(is_kept)
    changed = verdict.count(lambda group: not is_kept(group))
    notes = [*describe_acceptance(verdict), *doubts, *advise_on_stamps(log, found), *describe_ties(log, verdict)]
    if not (verdict.keys or compared.inserts or compared.updates or compared.deletes):
        notes.append("No change was applied by both jobs during the trial, so nothing shows that they agree.")
    if deleted:
        notes.append(
            f"The switch deleted {format_count(deleted, 'row')} that version {existing.version} of the table has."
        )
    if absent := verdict.count(lambda group: is_kept(group) and not group.facts.has_row):
        notes.append(f"The table stays without {format_count(absent, 'key')} that the trial had a row for.")
    if erased := compared.erased:
        notes.append(
            f"The switch deleted {format_count(erased, 'erased key')} from the table, but not from its older versions."
            " Repeat the erasure to cover them."
        )
    if replaced := verdict.count(lambda group: group.ruling.rule.cause == UNEXPLAINED and not is_kept(group)):
        notes.append(
            f"For {format_count(replaced, 'key')} with an unexplained difference, the switch applied a newer change"
            f" that the old job had not read. Version {existing.version} of the table has the earlier rows."
        )
    if stamped and changed:
        notes.append(
            f"The changed rows have the {', '.join(stamped)} of their load, so a reader that follows such a column may"
            " miss them."
        )
    if (gained := _list_gained_columns(topic)) and changed > erased:
        notes.append(
            f"The trial's runs left out {', '.join(gained)}, so that may be outdated in up to"
            f" {format_count(changed - erased, 'changed row')}."
        )
    if has_copies:
        notes.append("A restore to a state of the trial would take back what the switch has kept of the table.")
    return Switched(corrected, kept, changed - corrected, compared, notes)


def _append_copies(topic: TopicContext, existing: ExistingTable, records: DataFrame, end: LogEnd) -> None:
    """Append records with the table's own rows, which pass no quality rule and need no completion."""
    require_unchanged(topic.log, existing.table, existing.version)
    options = AppendOptions(token=SWITCH_LOAD_PREFIX + uuid.uuid4().hex, as_of=end)
    append_prepared(topic, records, FileOptions(), options, checks=COPIED_ROW_CHECKS)


def _keep_flagged_rows(topic: TopicContext, existing: ExistingTable, records: DataFrame, found: Differences) -> bool:
    """Append the flagged rows that the topic would show differently. Return whether there are any."""
    if existing.flag is None:
        return False
    context = topic
    end = context.prepare_write()
    log = context.log
    with tables.translate_errors(log.name):
        current = read_current_rows(context, log, end)
        rows = restate_flagged(log, existing.flag, current, records, applied=found.applied, log_version=end.version)
        if (is_erased := erased_keys.select_is_erased(log, end, context.properties)) is not None:
            rows = rows.filter(~F.coalesce(is_erased, F.lit(False)))
        rows = frames.checkpoint_lazily(rows)
        count = rows.count()
    if count:
        _append_copies(topic, existing, rows, end)
    return bool(count)
