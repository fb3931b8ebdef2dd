"""Find the tables that have lost files, and say what no other table can give back. Needs no Spark session."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import TYPE_CHECKING

from lakelog.errors import Damaged
from lakelog.latest import merge
from lakelog.latest.erasure import lost_erasures
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.hints import heal_hint
from lakelog.model.names import TableRef
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, target
from lakelog.publishing.conversion import fold_name
from lakelog.storage.errors import build_damaged_file_error
from lakelog.storage.salvage.survey import Survey, survey_table

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TOPIC_TABLES = ("bronze", "silver", "quarantine")
SYSTEM_TABLES = ("runs", "erased", "snapshots", "verdicts", "positions", "exports", "streams")
# What the rows of a table are, unless they can be derived again. `refill` and `describe_own_columns` cover the rest.
CONTENTS = {
    "quarantine": "quarantined records, which can then not be requeued",
    "runs": "run reports and leases",
    "erased": "notes about erased keys",
    "snapshots": "the names of snapshots",
    "verdicts": "the results of quality checks",
    "positions": "the positions of consumer groups",
    "exports": "the directories of exports, which an erasure then no longer finds",
}


def find_damage(spark: SparkSession | None, root: str, topic: str | None) -> dict[str, Survey]:
    """Survey a topic's own tables, or without a topic the system tables. Return the damaged ones by name."""
    names = SYSTEM_TABLES if topic is None else TOPIC_TABLES
    surveys = {name: survey_table(spark, TableRef.of(root, topic or "_lakelog", name)) for name in names}
    return {name: survey for name, survey in surveys.items() if survey is not None and survey.problems}


def find_published_damage(log: TopicLog) -> Survey | None:
    """Return the survey of the published table, if that is damaged."""
    table = target.locate(log)
    survey = None if table is None else survey_table(log.spark, table)
    return survey if survey is not None and survey.problems else None


def require_undamaged(surveys: Iterable[Survey | None]) -> None:
    """Raise `Damaged` for the first of these damaged tables."""
    for survey in filter(None, surveys):
        raise build_damaged_file_error(survey.table, survey.summarize())


def require_whole(log: TopicLog) -> None:
    """Raise `Damaged` if a table of the topic has lost a file, or if the lake has lost one of its erasures."""
    require_undamaged([*find_damage(log.spark, log.root, log.name).values(), find_published_damage(log)])
    merged = read_progress(log)
    end = read_log_end(log, pin=True)
    if end.intent is None:
        merge.require_same_log(log, merged, end)
    if lost := lost_erasures.find_lost(log, end):
        raise lost_erasures.build_error(log, len(lost))


def require_definition(survey: Survey, topic: str) -> None:
    """Raise `Damaged` if too little is left of a table's Delta log to salvage it."""
    if not survey.metadata:
        raise Damaged(
            f"{survey.table}: {survey.summarize()}. Its columns and the list of its files are lost.",
            effect="The table is unchanged.",
            fix="Restore it from a backup. To continue without its rows, delete its directory and run"
            f" {heal_hint(topic)} again.",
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


def describe_own_columns(log: TopicLog, survey: Survey) -> list[str]:
    """Say which values the published table loses, because the topic does not have their columns."""
    written = set(map(fold_name, columns.build_table_schema(log).names))
    own = [
        field["name"]
        for field in json.loads(survey.metadata["schemaString"])["fields"]
        if fold_name(field["name"]) not in written and "delta.generationExpression" not in field["metadata"]
    ]
    if not own or not survey.has_lost_rows:
        return []
    return [f"{survey.table} loses the values of its own columns ({', '.join(own)}) in {describe_lost_rows(survey)}"]
