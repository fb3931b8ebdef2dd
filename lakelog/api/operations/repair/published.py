"""The last stage of a repair: keep what only the published table has, and write again what it has lost.

The history table is written again in the same way. It cannot supply records, because it has only their periods.
"""

from __future__ import annotations

import contextlib

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations import merge, publishing
from lakelog.api.operations.appending.append import append_prepared
from lakelog.api.operations.appending.checklist import CHECKS, SOFT_DELETES
from lakelog.api.operations.repair.files import drop_if_empty, salvage_without_progress
from lakelog.api.operations.repair.log import REWIND_LOSS
from lakelog.api.operations.repair.plan import RepairPlan
from lakelog.api.operations.topics import reloading
from lakelog.errors import Damaged, NotFound
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.latest import rebuild
from lakelog.latest.erasure import erased
from lakelog.log.append import AppendOptions
from lakelog.model.names import TableRef
from lakelog.model.targets import CURRENT, Target
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import ownership, publish, surviving_periods, survivors, target
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.state import TableState, find_pending, read_state
from lakelog.publishing.verify import verify_published
from lakelog.recovery.repair import damage, spark_only
from lakelog.storage import frames, tables
from lakelog.storage.salvage.fsck import CHANGE_FEED, Loss, require_salvageable, salvage_table
from lakelog.storage.salvage.survey import Survey, survey_table
from lakelog.storage.statement import lock_for_commit

RESTART = "empty its target, and start it with a new checkpoint location and no startingVersion."
RESTART_FAILED = "If a stream that reads {table} fails at a lost file, " + RESTART
RESTART_ALL = "Streams that read {table} cannot get all the changes of this repair. For each stream, " + RESTART
STREAMS_CONTINUE = (
    "Change feed streams continue, and get the rows of the lost files again as inserts. " + RESTART_FAILED
)


def repair_published(context: TopicContext, plan: RepairPlan, kind: Target) -> None:
    """Repair one of the published tables, if it is this topic's. Another writer's changes are only reported.

    Raises:
        GateFailed: The table needs rows that do not pass the audit.
    """
    log = context.log.aim_at(kind)
    table = target.locate(log)
    if table is None:
        return
    surveyed = survey_table(log.spark, table)
    if surveyed is None and (unreadable := spark_only.find_problem(log.spark, table)):
        _rewrite_through_spark(context, log, plan, table, unreadable)
        return
    survey = surveyed if surveyed is not None and surveyed.problems else None
    version = None if survey is None else _salvage(context, log, plan, survey)
    state = read_state(log, table)
    is_owned = kind.owned in context.properties if state is None else ownership.is_owned(log, table, state)
    if not is_owned or ownership.find_other_lake(log, table, state) or reloading.is_reloading(context):
        return
    is_incomplete = state is None or any(map(Loss.parse, state.foreign))
    if is_incomplete and survey is None:
        problem = "does not exist" if state is None else "lacks the rows of its lost files"
        plan.approve([f"the {kind.noun} {table} {problem}"], "publish its rows again")
        drop_if_empty(log.spark, table)
    if state is not None and not all(map(Loss.parse, state.foreign)):
        changed = ownership.build_changed_error(log, table, state)
        if is_incomplete:
            raise changed
        plan.warnings.append(str(changed))
        return
    is_rewound = plan.rewind and bool(plan.problems)
    if kind == CURRENT:
        has_survivors = state is not None and _keep_survivors(context, plan, table, state)
    else:
        has_survivors = _approve_lost_periods(log, plan)
    if has_survivors or is_rewound:
        version = publishing.require_audit(context)
    elif survey is None and is_incomplete:
        published = _find_published_version(log, table)
        version = publishing.require_audit(context) if published is None else published
        plan.warnings.append((RESTART_ALL if published is None else RESTART_FAILED).format(table=table))
    elif survey is None:
        plan.warnings += [] if plan.problems else verify_published(log)[0]
        return
    _publish(log, plan, table, version, overwrite=is_incomplete or plan.rewind)


def _approve_lost_periods(log: TopicLog, plan: RepairPlan) -> bool:
    """Return whether only the history table has some periods. Raise unless the user confirms that they go."""
    found = surviving_periods.find_for_topic(log)
    if found is not None:
        plan.approve([found.describe()], "publish the history that the log still has", [found.describe_loss()])
    return found is not None


def _publish(log: TopicLog, plan: RepairPlan, table: TableRef, version: int | None, *, overwrite: bool) -> None:
    written = publish.publish(log, table, version=version, overwrite=overwrite, compare=True, loses_periods=True)
    plan.done.append(
        f"published {format_count(written.inserted + written.updated + written.deleted, 'row')} to {table}"
    )


def stand_in_for_snapshot(context: TopicContext, plan: RepairPlan) -> bool:
    """Rebuild a lost latest table from a truncated log, if `repair_published` can then supply the earlier rows.

    Return whether it can. Until it has, a publish stops at those rows.
    """
    log = context.log
    table = None if damage.find_published_damage(log) else ownership.find_owned(log)
    state = None if table is None else read_state(log, table)
    if table is None or state is None or state.cursor is None or state.cursor.uuid != log.uuid or plan.rewind:
        return False
    if state.foreign or survivors.is_taken_back_on_purpose(log, table, state):
        return False
    survey = damage.find_damage(log.spark, log.root, log.name).get("silver")
    known = None if survey else rebuild.read_rebuild_baseline(log)
    # A latest table that is merely wrong has earlier versions to go back to.
    if known is not None and not Loss.parse(tables.read_history(log.spark, log.silver, 1)[0]):
        return False
    end = context.read_end()
    if end.intent is not None:
        return False
    plan.approve(
        ["the latest table has lost rows that neither the truncated log nor a snapshot has"],
        "take them from the published table",
        ["before the log start, unpublished changes and deleted keys are lost", survivors.LOSS],
    )
    if survey is not None and survey.metadata:
        salvage_without_progress(log, survey)
    rebuild.prepare_rebuild(log, end, rebuild.read_rebuild_baseline(log), now=context.clock(), remember=True).commit()
    plan.done.append("the latest table was rebuilt from what the log has")
    return True


def _salvage(context: TopicContext, log: TopicLog, plan: RepairPlan, survey: Survey) -> int | None:
    """Make the table readable, and return the version of the latest table to publish to it."""
    damage.require_definition(survey, log.name)
    problem = f"{survey.table}: {survey.summarize()}"
    _require_rewritable(context, log, survey.table, survey.metadata["id"], TableState(survey.version), problem)
    require_salvageable(survey)
    plan.approve([problem], f"write the {log.target.noun} again in place", damage.describe_own_columns(log, survey))
    published = _find_published_version(log, survey.table) if survey.has_intact_log else None
    # The audit comes first: readers are better off with an error than with a table that silently lacks rows.
    version = publishing.require_audit(context) if published is None else published
    # Another version may lack a key of the lost files. A stream would never get that delete, so it is left to fail.
    will_refill = published is not None and not plan.rewind and survey.is_enabled(CHANGE_FEED)
    salvage_table(log.spark, survey, will_refill=will_refill)
    plan.done.append(f"{survey.table} was made readable")
    if survey.has_lost_rows:
        plan.warnings.append((STREAMS_CONTINUE if will_refill else RESTART_ALL).format(table=survey.table))
    elif survey.gaps:
        plan.warnings.append(RESTART_FAILED.format(table=survey.table))
    return version


def _rewrite_through_spark(
    context: TopicContext, log: TopicLog, plan: RepairPlan, table: TableRef, problem: str
) -> None:
    """Empty a table whose files only Spark can reach, and publish to it again. It keeps its id and its grants."""
    if spark_only.find_problem(log.spark, table, with_data=False):
        raise spark_only.build_error(table, problem, log.name, loss="its history, grants, properties and own columns")
    state = read_state(log, table)
    _require_rewritable(context, log, table, tables.read_table_id(log.spark, table), state, problem)
    losses = ["readers see the table empty until it is published again, and its streams need a new checkpoint"]
    if own := damage.list_own_columns(log, tables.read(log.spark, table).schema.jsonValue()):
        losses.append(f"{table} loses all values of its own columns ({', '.join(own)})")
    pending = find_pending(log, state)
    if (state is not None and state.foreign) or (pending is not None and not pending.is_known):
        losses.append(f"any changes that only the {log.target.noun} has are lost")
    plan.approve([problem], f"write the {log.target.noun} again in place", losses)
    published = _find_published_version(log, table)
    version = publishing.require_audit(context) if published is None else published
    # Without a condition, Delta removes the files without reading them.
    with lock_for_commit(log.spark, table), tables.translate_errors(table):
        log.spark.sql(f"DELETE FROM {table.sql()}").collect()  # noqa: S608
    plan.warnings.append(RESTART_ALL.format(table=table))
    _publish(log, plan, table, version, overwrite=True)


def _require_rewritable(
    context: TopicContext, log: TopicLog, table: TableRef, table_id: str, state: TableState | None, problem: str
) -> None:
    """Raise unless the damaged table is this topic's, and the topic has all the rows for it."""
    is_owned = table_id == context.properties.get(log.target.owned)
    if not is_owned or ownership.find_other_lake(log, table, state):
        raise Damaged(
            f"{problem}. This lake has not published to that table.",
            effect="The table is unchanged.",
            fix=f"Repair it from the lake that has, or set {log.target.setting} to another table.",
        )
    if reloading.is_reloading(context):
        raise reloading.build_error(context)


def _find_published_version(log: TopicLog, table: TableRef) -> int | None:
    """Return a readable version of the latest table with the rows that were published last, if there is one."""
    newest = tables.read_latest_version(log.spark, log.silver)
    state = read_state(log, table)
    if state is not None and state.cursor is not None:
        pending = find_pending(log, state, newest)
        if pending is None or (pending.is_known and not pending.commits):
            return newest
        if pending.cursor.basis != state.cursor.basis:
            # The log may no longer have the records of that version.
            return None
        with contextlib.suppress(Damaged, NotFound):
            if pending.is_known and not any(map(Loss.parse, pending.commits)):
                spark_only.require_files(log.spark, log.silver, state.cursor.version)
                return state.cursor.version
    return None


def _keep_survivors(context: TopicContext, plan: RepairPlan, table: TableRef, state: TableState) -> bool:
    """Append the changes that only the published table has, unless the user rewinds. Return whether it has any."""
    log = context.log
    pending = find_pending(log, state)
    if pending is None:
        return False
    found = survivors.find_survivors(
        Attempt(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid))
    )
    found = None if found is None else frames.checkpoint_lazily(found)
    count = 0 if found is None else found.count()
    if found is None or not count:
        return False
    problems = [survivors.describe(table, count)]
    if plan.rewind:
        plan.approve(problems, "take the published table back to the state of the log", [REWIND_LOSS], is_choice=True)
        return True
    plan.approve(problems, "append those changes to the log", [survivors.LOSS], is_choice=True)
    context.prepare_write()
    # The rows have passed the append's quality gate before.
    records = survivors.build_records(log, found)
    append_prepared(context, records, FileOptions(), AppendOptions(), checks=CHECKS.without(SOFT_DELETES))
    merge.merge_all(context)
    plan.done.append(f"appended the published state of {format_count(count, 'key')}")
    return True
