"""Review the clauses in a table's history against a topic and its sources."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.latest.soft_deletes import find_flag
from lakelog.metadata.commit_metadata import get_metadata, preserves_data
from lakelog.model.column_settings import select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS, UNPUBLISHED_COLUMNS
from lakelog.model.mapping import parse_output_name
from lakelog.model.names import TableRef
from lakelog.model.results.previews import MergeClause
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.merge_history.judging import TopicRules, judge_statements
from lakelog.sources.merge_history.statements import Statement, parse_statement, select_current
from lakelog.sources.protocol import Source
from lakelog.sources.sampled_input import has_tombstone_column
from lakelog.sources.table.commits import Commit
from lakelog.sources.table.settings import IGNORE, TableSettings
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.model.topic_log import TopicLog

# The number of commits that are read, and the number of the old job's newest writes among them that count.
READ_COMMITS = 200
EXAMINED_WRITES = 20


def collect_rules(
    sources: Sequence[Source],
    *,
    keys: Sequence[str],
    order: Sequence[str],
    only_inserts: bool,
    has_tombstone_column: Callable[[], bool],
    flag: str | None = None,
) -> TopicRules:
    """Collect the choices that can stand for a clause. A condition of any source counts."""
    mappings = [source.mapping for source in sources]
    return TopicRules(
        keys,
        order,
        where=" OR ".join(dict.fromkeys(item.where for item in mappings if item.where)) or None,
        delete_when=" OR ".join(dict.fromkeys(item.delete_when for item in mappings if item.delete_when)) or None,
        has_transform=any(source.transform is not None for source in sources),
        has_own_deletes=any(map(_has_own_deletes, sources)),
        has_tombstone_column=functools.cache(has_tombstone_column),
        deletes_absent_keys=any(map(_deletes_absent_keys, sources)),
        only_inserts=only_inserts,
        flag=flag,
    )


def read_rules(log: TopicLog, sources: Sequence[Source]) -> TopicRules:
    """Collect the choices of an existing topic."""
    values = getattr(log.types.value, "names", ())
    fixed = select_columns(log, INSERT_ONLY_COLUMNS, KEPT_COLUMNS, UNPUBLISHED_COLUMNS)
    return collect_rules(
        sources,
        keys=getattr(log.types.key, "names", ["key"]),
        order=log.rule.columns,
        only_inserts=set(values) <= {*fixed, *log.rule.columns} and bool(log.config.names(INSERT_ONLY_COLUMNS)),
        has_tombstone_column=lambda: has_tombstone_column(log.spark, log.name, sources, log.types),
        flag=flag.name if (flag := find_flag(log)) else None,
    )


def _deletes_absent_keys(source: Source) -> bool:
    if isinstance(source, DirectorySettings):
        return bool(source.sync)
    if isinstance(source, TableSettings):
        return source.removed_rows != IGNORE
    return source.KIND != "kafka"


def _has_own_deletes(source: Source) -> bool:
    if source.mapping.preset or "_tombstone" in map(parse_output_name, source.mapping.select):
        return True
    if isinstance(source, DirectorySettings):
        return bool(source.sync or source.decode)
    return not isinstance(source, TableSettings) or source.removed_rows != IGNORE


class JobHistory(NamedTuple):
    """The newest rows of a table's history, and the SQL type of each of its columns."""

    commits: Sequence[Any]
    columns: Mapping[str, str]

    def list_statements(self) -> list[Statement]:
        """List the MERGE statements that the table's job still runs."""
        return select_current(_parse_writes(self.commits, self.columns)[1])


def read_job_history(spark: SparkSession, table: TableRef) -> JobHistory:
    """Read what a table tells about the job that maintains it."""
    with tables.translate_errors(table):
        columns = dict(tables.read(spark, table).dtypes)
    return JobHistory(tables.read_history(spark, table, READ_COMMITS), columns)


def review_clauses(spark: SparkSession, table: TableRef, rules: TopicRules) -> list[MergeClause]:
    """Return the clauses of the job that maintains a table, or none if its history has none. Cost: reads that."""
    return review_history(*read_job_history(spark, table), rules)


def _parse_writes(history: Sequence[Any], columns: Mapping[str, str]) -> tuple[list[Commit], list[Statement]]:
    """Return the other writers' newest commits, and the statements among them."""
    writes = [Commit(row) for row in history if not (preserves_data(row) or get_metadata(row))][:EXAMINED_WRITES]
    parsed = [
        parse_statement(commit.version, commit.row["operationParameters"] or {}, columns)
        for commit in writes
        if commit.operation == "MERGE"
    ]
    return writes, [statement for statement in parsed if statement is not None]


def review_history(history: Sequence[Any], columns: Mapping[str, str], rules: TopicRules) -> list[MergeClause]:
    """Judge the clauses in the rows of a history, which start at the newest. lakelog's own commits do not count."""
    writes, statements = _parse_writes(history, columns)
    if not statements:
        return []
    later = [commit for commit in writes if commit.version >= statements[-1].version]
    return judge_statements(select_current(statements), rules, has_other_writes=len(later) > len(statements))


def warn_of_clauses(clauses: Sequence[MergeClause]) -> list[str]:
    """Return a warning for each clause that the topic will not apply."""
    return [
        f"The old job's MERGE (version {clause.version}) has {clause.text}, which lakelog will not apply:"
        f" {clause.problem}"
        for clause in clauses
        if clause.problem
    ]
