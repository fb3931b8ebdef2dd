"""Find the tables that have lost files, and say what no other table can give back. Needs no Spark session."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged
from lakelog.latest import merge
from lakelog.latest.erasure import lost_erasures
from lakelog.maintenance.maintain import SYSTEM_TABLES
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.hints import lake_repair_hint
from lakelog.model.names import TableRef
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, target
from lakelog.publishing.conversion import fold_name
from lakelog.recovery.repair import lost_tables, spark_only
from lakelog.storage.errors import build_damaged_file_error
from lakelog.storage.salvage.survey import Survey, survey_table

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TOPIC_TABLES = ("bronze", "silver", "quarantine")
# What the rows of a table are, unless they can be derived again. `refill` and `describe_own_columns` cover the rest.
CONTENTS = {
    "quarantine": "quarantined records, which can then not be requeued",
    "runs": "run reports and leases",
    "erased": "notes about erased keys",
    "snapshots": "the names of snapshots",
    "verdicts": "the results of quality checks",
    "positions": "the positions of consumer groups",
    "exports": "the directories of exports, which an erasure then no longer finds",
    "versions": "the versions of deleted keys, so an old record that brings one back is no longer reported",
}
# What is lost with a whole table.
DROPPED = CONTENTS | {
    "bronze": "the history, the unmerged records and the positions of the sources",
    "silver": "its earlier versions with their snapshots, and any rows that only it has",
    "runs": "the run reports and the lake's defaults",
    "streams": "nothing that the next run cannot find again",
}


def find_damage(spark: SparkSession | None, root: str, topic: str | None) -> dict[str, Survey]:
    """Survey a topic's own tables, or without a topic the system tables. Return the damaged ones by name.

    Raises:
        Damaged: A table that cannot be surveyed is unreadable.
    """
    names = SYSTEM_TABLES if topic is None else TOPIC_TABLES
    surveys = {name: survey_table(spark, TableRef.of(root, topic or "_lakelog", name)) for name in names}
    for name in names:
        if spark is not None and surveys[name] is None:
            _require_readable(spark, root, topic, name)
    return {name: survey for name, survey in surveys.items() if survey is not None and survey.problems}


def _require_readable(spark: SparkSession, root: str, topic: str | None, name: str) -> None:
    table = TableRef.of(root, topic or "_lakelog", name)
    # A rebuild replaces the data files of the latest table.
    problem = spark_only.find_problem(spark, table, with_data=name != "silver")
    if problem is None:
        return
    if topic and name == "bronze" and spark_only.find_problem(spark, TableRef.of(root, topic, "silver")):
        raise build_both_lost_error(topic)
    raise spark_only.build_error(table, problem, topic, loss=DROPPED[name])


def build_both_lost_error(topic: str) -> Damaged:
    """Build the error for a log of which nothing can be kept, and a latest table that cannot stand in for it."""
    return Damaged(
        f"{topic}: the log is missing or unreadable, and the latest table has lost files, so their rows are lost.",
        fix="Restore one of them from a backup, or delete the topic and adopt its published table.",
    )


def find_published_damage(log: TopicLog) -> Survey | None:
    """Return the survey of the published table, if that is damaged."""
    table = target.locate(log)
    survey = None if table is None else survey_table(log.spark, table)
    return survey if survey is not None and survey.problems else None


def list_published_damage(log: TopicLog) -> list[Survey | None]:
    """Return the result of `find_published_damage` for each of the topic's published tables."""
    return [find_published_damage(aimed) for aimed, _ in target.list_published(log)]


def require_undamaged(surveys: Iterable[Survey | None]) -> None:
    """Raise `Damaged` for the first of these damaged tables."""
    for survey in filter(None, surveys):
        raise build_damaged_file_error(survey.table, survey.summarize())


def require_whole(log: TopicLog, properties: Mapping[str, str]) -> None:
    """Raise `Damaged` if a table of the topic has lost a file, if its tables disagree, or if bookkeeping is lost."""
    require_undamaged([*find_damage(log.spark, log.root, log.name).values(), *list_published_damage(log)])
    merged = read_progress(log)
    end = read_log_end(log, pin=True)
    if end.intent is None:
        merge.require_same_log(log, merged, end)
    require_bookkeeping(log, end, properties)


def require_bookkeeping(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> None:
    """Raise `Damaged` if the lake has lost an erasure that applies to the topic, or a table that it has used."""
    if count := len(lost_erasures.find_lost(log, end)) + lost_erasures.count_lost_inherited(log, properties):
        raise lost_erasures.build_error(log, count)
    lost_tables.require_none(log, properties)


def require_definition(survey: Survey, topic: str) -> None:
    """Raise `Damaged` if too little is left of a table's Delta log to salvage it."""
    if not survey.metadata:
        raise Damaged(
            f"{survey.table}: {survey.summarize()}. Its columns and the list of its files are lost.",
            effect="The table is unchanged.",
            fix="Restore it from a backup. To continue without its rows, delete its directory and run"
            f" {lake_repair_hint(topic)} again.",
        )


def describe_lost_rows(survey: Survey) -> str:
    """Count the rows that a table has lost, as far as its statistics tell."""
    counts = [json.loads(file.get("stats") or "{}").get("numRecords") for file in survey.lost]
    if survey.has_lost_commits:
        return "the changes of its lost commits"
    return f"the rows of {format_count(len(counts), 'file')}" if None in counts else format_count(sum(counts), "row")


def describe_losses(name: str, survey: Survey) -> list[str]:
    """Say what is lost for good with the rows of one of the tables in `CONTENTS`."""
    if name not in CONTENTS or not survey.has_lost_rows:
        return []
    defaults = ", and any change of the lake's defaults" if name == "runs" and survey.has_lost_commits else ""
    return [f"{survey.table} loses {describe_lost_rows(survey)}: {CONTENTS[name]}{defaults}"]


def list_own_columns(log: TopicLog, schema: Mapping[str, Any]) -> list[str]:
    """List the columns in the published table's JSON schema that neither a publish nor Delta fills."""
    written = set(map(fold_name, columns.build_table_schema(log).names))
    return [
        field["name"]
        for field in schema["fields"]
        if fold_name(field["name"]) not in written and "delta.generationExpression" not in field["metadata"]
    ]


def describe_own_columns(log: TopicLog, survey: Survey) -> list[str]:
    """Say which values the published table loses, because the topic does not have their columns."""
    own = list_own_columns(log, json.loads(survey.metadata["schemaString"]))
    if not own or not survey.has_lost_rows:
        return []
    return [f"{survey.table} loses the values of its own columns ({', '.join(own)}) in {describe_lost_rows(survey)}"]
