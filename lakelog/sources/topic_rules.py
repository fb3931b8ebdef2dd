"""Collect the choices of a topic and its sources that can stand for a clause of the old job's MERGE."""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from lakelog.comparison.merge_history.judging import TopicRules
from lakelog.comparison.scope import Scope
from lakelog.latest.soft_deletes import find_flag
from lakelog.model.column_settings import select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS, UNPUBLISHED_COLUMNS
from lakelog.model.mapping import parse_output_name
from lakelog.model.topic_log import TopicLog
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.protocol import Source
from lakelog.sources.sampled_input import has_tombstone_column
from lakelog.sources.table.settings import TableSettings


def add_sources(rules: TopicRules, sources: Sequence[Source], has_tombstone_column: Callable[[], bool]) -> TopicRules:
    """Add the choices of the sources to those of their topic."""
    filters = [source.mapping.where or "" for source in sources]
    markers = [source.mapping.delete_when for source in sources]
    return replace(
        rules,
        where=" OR ".join(dict.fromkeys(filters)) if all(filters) else None,
        delete_when=" OR ".join(dict.fromkeys(filter(None, markers))) or None,
        has_transform=any(source.transform is not None for source in sources),
        has_own_deletes=any(map(_has_own_deletes, sources)),
        has_tombstone_column=functools.cache(has_tombstone_column),
        deletes_absent_keys=any(map(_deletes_absent_keys, sources)),
    )


def add_rules(scope: Scope, sources: Sequence[Source]) -> Scope:
    """Have a comparison review the other job's clauses, unless the topic has no sources to tell its choices."""
    return replace(scope, read_rules=lambda log: _read_rules(log, sources, scope.ignored)) if sources else scope


def _read_rules(log: TopicLog, sources: Sequence[Source], ignored: Collection[str]) -> TopicRules:
    values = getattr(log.types.value, "names", ())
    fixed = select_columns(log, INSERT_ONLY_COLUMNS, KEPT_COLUMNS, UNPUBLISHED_COLUMNS)
    rules = TopicRules(
        keys=getattr(log.types.key, "names", ["key"]),
        order=log.rule.columns,
        has_positions=log.rule.versioned and not log.rule.columns,
        ignored=ignored,
        only_inserts=set(values) <= {*fixed, *log.rule.columns} and bool(log.config.names(INSERT_ONLY_COLUMNS)),
        flag=flag.name if (flag := find_flag(log)) else None,
    )
    return add_sources(rules, sources, lambda: has_tombstone_column(log.spark, log.name, sources, log.types))


def _deletes_absent_keys(source: Source) -> bool:
    if isinstance(source, DirectorySettings):
        return bool(source.sync)
    if isinstance(source, TableSettings):
        return not source.has_events
    return source.KIND != "kafka"


def _has_own_deletes(source: Source) -> bool:
    if source.mapping.preset or "_tombstone" in map(parse_output_name, source.mapping.select):
        return True
    if isinstance(source, DirectorySettings):
        return bool(source.sync or source.decode)
    return not isinstance(source, TableSettings) or not source.has_events
