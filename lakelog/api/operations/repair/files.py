"""The first stage of a repair: make the tables that have lost files readable."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.repair.log import describe_losses
from lakelog.api.operations.repair.plan import RepairPlan
from lakelog.errors import Damaged
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.tail import scan_log_end
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.repair import damage
from lakelog.recovery.repair.refill import Shortfall
from lakelog.storage import tables
from lakelog.storage.salvage.fsck import Loss, require_salvageable, salvage_table
from lakelog.storage.salvage.survey import Survey, survey_table

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def salvage_tables(spark: SparkSession, root: str, plan: RepairPlan) -> None:
    """Salvage the system tables, the log and the quarantine, and a latest table that has all its rows."""
    damaged = damage.find_damage(spark, root, None) | damage.find_damage(spark, root, plan.topic)
    is_latest_lost = "silver" in damaged and (damaged["silver"].has_lost_rows or not damaged["silver"].metadata)
    if is_latest_lost:
        del damaged["silver"]
    if not damaged:
        return
    losses = []
    for name, survey in damaged.items():
        damage.require_definition(survey, plan.topic)
        require_salvageable(survey)
        losses += damage.describe_losses(name, survey)
    if (log := damaged.get("bronze")) is not None and log.has_lost_rows:
        if "runs" not in damaged:
            LakeTable(spark, root).require_writable()
        losses += describe_losses(Shortfall("", log.version, None, [Loss.of(log)]), has_latest=not is_latest_lost)
    problems = [f"{survey.table}: {survey.summarize()}" for survey in damaged.values()]
    plan.approve(problems, "keep what is readable, and derive the rest from the other tables", losses)
    for survey in damaged.values():
        salvage_table(spark, survey)
        plan.done.append(f"{survey.table} was made readable")


def salvage_latest_table(log: TopicLog, plan: RepairPlan) -> None:
    """Prepare a latest table that has lost rows for its rebuild, which keeps the deletes that it still remembers."""
    survey = survey_table(log.spark, log.silver)
    if not plan.dry_run:
        drop_if_empty(log.spark, log.silver)
    # A rebuild replaces a table without a Delta log.
    if survey is None or not survey.has_lost_rows:
        return
    damage.require_definition(survey, plan.topic)
    with contextlib.suppress(Damaged):
        if not survey.has_lost_commits and scan_log_end(log).needs_snapshot:
            # Only a snapshot can replace these rows. If there is none, see `published.stand_in_for_snapshot`.
            return
    require_salvageable(survey)
    plan.approve([f"{survey.table}: {survey.summarize()}"], "rebuild the latest table from the log")
    salvage_without_progress(log, survey)


def salvage_without_progress(log: TopicLog, survey: Survey) -> None:
    """Salvage the latest table and drop its merge progress, so that nothing builds on it, even after a kill."""
    for path, file in list(survey.live.items()):
        if file["partitionValues"].get("bucket") == str(CONTROL_BUCKET):
            survey.lost.append(survey.live.pop(path))
    salvage_table(log.spark, survey)


def drop_if_empty(spark: SparkSession, table: TableRef) -> None:
    """Drop a catalog's entry for a table whose directory is gone, so that the table can be created again."""
    survey = survey_table(spark, table) if table.path is None else None
    if survey is not None and not survey.files.list_sizes():
        tables.drop(spark, table)
