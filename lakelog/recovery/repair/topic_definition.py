"""Recover the properties of a lost or outdated log, from the latest table and from the copy in a run's report."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

from lakelog.latest import evolution
from lakelog.log import reverted_input
from lakelog.log.bronze import LOG_PROPERTIES
from lakelog.maintenance.create import build_identity
from lakelog.metadata.progress import Progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.results.runs import Schedule
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import (
    REVERTED_FILES,
    SKIPPED_INPUT,
    Operation,
    find_declaration,
    select_kept,
)
from lakelog.storage import tables
from lakelog.storage.catalog import PART_PREFIX
from lakelog.storage.reader import select_if_exists
from lakelog.storage.table_properties import FORMAT, IDENTITY, PREFIX

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def select_reported(properties: Mapping[str, str]) -> dict[str, str]:
    """Select the properties of a log that each run copies into its report: the settings, and what a repair keeps."""
    settings = {
        name: text
        for name, text in properties.items()
        if name.startswith(PREFIX) and not name.startswith(PART_PREFIX) and find_declaration(name) is None
    }
    return dict(sorted((settings | select_kept(Operation.REPAIR, properties)).items()))


def report_reverted(
    log: TopicLog, properties: Mapping[str, str], earlier: Mapping[str, Any], *, epoch: int, version: int
) -> dict[str, Any]:
    """Describe the topic's reverted input for a run's report. Return an empty dict if it can have none.

    Args:
        earlier: The result for this topic's previous run, which is reused if the reverted input cannot have changed.
        epoch: The log's epoch.
        version: The log's version.
    """
    if earlier and epoch < earlier["epoch"]:
        # The log is an older copy, which a repair has yet to bring up to date.
        return dict(earlier)
    inherited = [properties.get(name) for name in (SKIPPED_INPUT, REVERTED_FILES)]
    if not epoch and not any(inherited):
        return {}
    basis = {"uuid": log.uuid, "epoch": epoch, "inherited": hashlib.sha256(repr(inherited).encode()).hexdigest()[:12]}
    # A revert starts an epoch. A file that is corrected or loaded again does not.
    is_same = basis.items() <= earlier.items()
    if is_same and (REVERTED_FILES not in earlier["properties"] or earlier["version"] == version):
        return dict(earlier)
    found = reverted_input.build_properties(log, read_log_end(log, pin=True), properties)
    return {**basis, "version": version, "properties": found}


def read_schedule(spark: SparkSession, root: str, topic: str, identity: str) -> Schedule:
    """Return the schedule in the newest report of the topic with this id. It is empty if no run has left one."""
    query = """SELECT report FROM t WHERE verb = 'run' AND topic = :topic AND report LIKE :pattern
               ORDER BY ended_at DESC LIMIT 50"""
    runs = TableRef.of(root, "_lakelog", "runs")
    rows = select_if_exists(spark, runs, query, topic=topic, pattern=f'%"{IDENTITY}"%"{identity}"%')
    reports = [json.loads(row["report"]) for row in rows]
    # The lease's number orders the runs that a coarse clock gives the same time.
    newest: dict[str, Any] = max(
        reports, key=lambda item: (item["ended_at"] == reports[0]["ended_at"], item.get("lease") or 0), default={}
    )
    return cast("Schedule", newest.get("schedule", {}))


def read_reported(spark: SparkSession, root: str, topic: str, identity: str) -> dict[str, str]:
    """Return the copy of the properties in the topic's newest report, or an empty dict if no run has left one."""
    return read_schedule(spark, root, topic, identity).get("properties", {})


def derive_properties(spark: SparkSession, latest: TableRef, merged: Progress) -> dict[str, str]:
    """Return the properties that the latest table shows: the topic's id, partitions and types."""
    schema = tables.read(spark, latest).schema
    types = evolution.serialize_types(schema["key"].dataType, schema["value"].dataType)
    identity = build_identity(merged.uuid, len(merged.marks), types)
    # The format says how to read the other properties, so it comes from where they do.
    del identity[FORMAT]
    return {**LOG_PROPERTIES, **identity}


def describe_rule(rule: OrderingRule) -> dict[str, str]:
    """Return the properties that give a topic this ordering rule."""
    settings = {"compaction.strategy": rule.strategy}
    if rule.header:
        settings |= {"compaction.strategy.header": rule.header, "compaction.header.encoding": rule.encoding}
    if rule.columns:
        settings["compaction.strategy.column"] = ",".join(rule.columns)
    if rule.header or rule.columns:
        settings["tombstone.unversioned"] = rule.unversioned
    return {PREFIX + name: text for name, text in settings.items()}
