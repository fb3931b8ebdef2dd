"""Generate starter suites from a topic's schema and a profile of its latest table.

The proposed rules describe the current data: non-null columns, small value sets, fixed lengths and non-negative
numbers. No column rules are proposed for an empty table.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.latest import silver
from lakelog.model.names import quote_identifier, quote_literal, to_local_path
from lakelog.model.records import list_flat_columns
from lakelog.model.results import Initialized
from lakelog.model.row_rules import MAX_ROW_RULES
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality.conditions import flatten_rows
from lakelog.quality.suite_loader import read_builtin_suite
from lakelog.quality.suites import DEFAULT, METRIC, ROWS, STAGES, Suite, make_unique_name, parse_suite
from lakelog.storage import tables
from lakelog.storage.frames import prepare_for_collect

# Propose a value set for at most DISTINCT values, and only if the table has at least EACH rows per value.
DISTINCT = 12
EACH = 5
# Rule categories in priority order. Within a category, key columns come first.
RULE_PRIORITY = ("present", "known", "form", "not_negative", "not_empty")
# By stage, the name, metric, maximum and description of each metric rule.
METRIC_LIMITS = {
    "append": [("few_quarantined", "quarantined_share", 0.05, "at most 5% of the records are quarantined")],
    "merge": [
        ("few_deletes", "deleted_share", 0.5, "a merge deletes at most half of the live rows"),
        ("no_drop", "drop_share", 0.5, "the table does not lose more than half of its rows at once"),
    ],
}
NUMERIC_TYPES = ("tinyint", "smallint", "int", "bigint", "float", "double", "decimal")


def write_suites(log: TopicLog, folder: str, *, now: int) -> Initialized:
    """Write a topic's starter suites and the default suites to a local directory. Existing files are kept.

    The result is valid in combination with the default suites: rule names do not clash, and the lowest-priority
    rules are omitted if a stage would have too many.
    """
    requested = folder
    folder = to_local_path(folder) or ""
    if not folder:
        raise InvalidRequest(
            f"{requested} is not a local folder. Write the suites locally, review them, and then copy them there."
        )
    defaults = {stage: _read_default_suite(log.name, folder, stage) for stage in STAGES}
    stats = profile_table(log, now=now)
    proposal = propose_suites(
        log.name,
        list_columns(log),
        stats,
        {stage: parse_suite(log.name, stage, [file]) for stage, file in defaults.items()},
    )
    documents = proposal.documents
    texts = {f"{DEFAULT}/{stage}.json": defaults[stage][1] for stage in STAGES}
    if log.name == DEFAULT:
        # A topic named "default" shares its files with the default suites.
        for stage, document in documents.items():
            document["expectations"] = [*json.loads(defaults[stage][1])["expectations"], *document["expectations"]]
    texts |= {
        f"{log.name}/{stage}.json": json.dumps(documents[stage], indent=2, ensure_ascii=False) + "\n"
        for stage in STAGES
    }
    written = []
    kept = []
    for name, text in texts.items():
        path = Path(folder, name)
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            if path.exists():
                kept.append(str(path))
            else:
                path.write_text(text, encoding="utf-8")
                written.append(str(path))
        except OSError as error:
            raise InvalidRequest(f"{path} cannot be written: {error.strerror}.") from error
    rule_count = sum(len(documents[stage]["expectations"]) for stage in STAGES)
    return Initialized(log.name, folder, written, kept, rule_count, stats, proposal.left_out)


def _read_default_suite(topic: str, folder: str, stage: str) -> tuple[str, str]:
    """Return the path and text of a stage's default suite: the directory's if it has one, else the built-in one."""
    path = Path(folder, DEFAULT, f"{stage}.json")
    try:
        if path.is_file() and topic != DEFAULT:
            return str(path), path.read_text(encoding="utf-8")
        return read_builtin_suite(stage)
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidRequest(f"{path} cannot be read: {error}.") from error


def list_columns(log: TopicLog) -> dict[str, tuple[str, str]]:
    """Map each flattened column name to (``key`` or ``value``, SQL type)."""
    types = flatten_types(log.types)
    columns = list_flat_columns(log.types.key, log.types.value)
    return {name: (side, types[name].simpleString()) for name, side, _ in columns}


def profile_table(log: TopicLog, *, now: int) -> dict[str, Any]:
    """Profile the live rows: their count, and each column's nulls, distinct values, lengths and minimum."""
    rows = flatten_rows(log, silver.read_rows(log), now).filter(~F.col("_tombstone"))
    aggregates = {"rows": F.count(F.lit(1))}
    columns = list_columns(log)
    for index, (name, (_, sql_type)) in enumerate(columns.items()):
        column = F.col(quote_identifier(name))
        aggregates[f"nulls_{index}"] = F.count_if(column.isNull())
        if sql_type == "string":
            aggregates |= {f"short_{index}": F.min(F.length(column)), f"long_{index}": F.max(F.length(column))}
            aggregates[f"distinct_{index}"] = F.approx_count_distinct(column)
            aggregates[f"hex_{index}"] = F.count_if(~column.rlike("^[0-9a-f]+$"))
        if sql_type.startswith(NUMERIC_TYPES):
            aggregates[f"least_{index}"] = F.min(column).cast("double")
    with tables.translate_errors(log.silver):
        totals = rows.agg(*[column.alias(name) for name, column in aggregates.items()]).collect()[0].asDict()
        count = int(totals["rows"])
        by_column = dict[str, Any]()
        for index, name in enumerate(columns):
            stats = {
                statistic: totals[f"{statistic}_{index}"]
                for statistic in ("nulls", "short", "long", "distinct", "hex", "least")
                if f"{statistic}_{index}" in totals
            }
            if 0 < (stats.get("distinct") or 0) <= DISTINCT and count >= EACH * stats["distinct"]:
                column = F.col(quote_identifier(name))
                distinct = rows.select(column).filter(column.isNotNull()).distinct().limit(DISTINCT + 1)
                values = prepare_for_collect(distinct).collect()
                # Check again, because the distinct count was approximate.
                stats |= {"texts": sorted(row[0] for row in values)} if len(values) <= DISTINCT else {}
            by_column[name] = stats
    return {"rows": count, "columns": by_column}


@dataclass(frozen=True)
class Proposal:
    """The suite document for each stage. ``left_out`` names the row rules that exceeded the limit."""

    documents: dict[str, dict[str, Any]]
    left_out: list[str]


def propose_suites(
    topic: str, columns: dict[str, tuple[str, str]], stats: dict[str, Any], defaults: Mapping[str, Suite]
) -> Proposal:
    """Propose a suite for each stage.

    Args:
        columns: The result of `list_columns`.
        stats: The result of `profile_table`.
        defaults: Each stage's default suite, which applies in addition to the topic's.
    """
    taken = {check.name for default in defaults.values() for check in default.checks}
    rules = [
        rule
        for name, (side, sql_type) in columns.items()
        for rule in _propose_column_rules(name, side, sql_type, stats)
    ]
    key_columns = {name for name, (side, _) in columns.items() if side == "key"}
    ranked = sorted(rules, key=lambda rule: (RULE_PRIORITY.index(rule.what), rule.column not in key_columns))
    documents = {}
    left_out = dict[str, None]()
    for stage in STAGES:
        row_rules: list[dict[str, Any]] = []
        if stage != "merge":
            capacity = MAX_ROW_RULES - len(defaults[stage].rules(quarantine=False).rules)
            selected = set(ranked[: max(capacity, 0)])
            row_rules = [_build_row_expectation(rule, taken) for rule in rules if rule in selected]
            left_out |= {make_unique_name(rule.name, taken): None for rule in rules if rule not in selected}
            if not rules:
                rule = ProposedRule("_key", "present", "_key IS NOT NULL", "the key is not null", "key_present")
                row_rules.append(_build_row_expectation(rule, taken))
        metric_rules = [_build_metric_expectation(*limit, taken) for limit in METRIC_LIMITS.get(stage, ())]
        documents[stage] = {"name": f"{topic}.{stage}", "expectations": [*row_rules, *metric_rules]}
    return Proposal(documents, list(left_out))


@dataclass(frozen=True)
class ProposedRule:
    """A proposed row rule for one column. ``what`` is its category in `RULE_PRIORITY`."""

    column: str
    what: str
    expression: str
    description: str
    name: str


def _propose_column_rules(name: str, side: str, sql_type: str, table_stats: dict[str, Any]) -> list[ProposedRule]:
    stats = table_stats.get("columns", {}).get(name, {})
    column = quote_identifier(name)
    prefix = "" if side == "key" else "_tombstone OR "
    rules: list[ProposedRule] = []
    if not table_stats["rows"]:
        return rules

    def add(category: str, expression: str, description: str) -> None:
        rules.append(
            ProposedRule(name, category, f"{prefix}{expression}", f"{name} {description}", f"{name}_{category}")
        )

    if stats.get("nulls") == 0:
        add("present", f"{column} IS NOT NULL", "is not null")
    if stats.get("texts"):
        values = ", ".join(quote_literal(text) for text in stats["texts"])
        add("known", f"{column} IS NULL OR {column} IN ({values})", "is one of the known values")
    elif sql_type == "string" and stats.get("short") is not None and stats["short"] == stats["long"]:
        length = stats["long"]
        if length and stats.get("hex") == 0:
            pattern = quote_literal(f"^[0-9a-f]{{{length}}}$")
            add("form", f"{column} IS NULL OR {column} RLIKE {pattern}", f"has {length} hexadecimal digits")
        else:
            add("form", f"{column} IS NULL OR length({column}) = {length}", f"has {length} characters")
    elif sql_type == "string" and (stats.get("short") or 0) > 0:
        add("not_empty", f"{column} IS NULL OR length({column}) > 0", "is not an empty string")
    if sql_type.startswith(NUMERIC_TYPES) and stats.get("least") is not None and stats["least"] >= 0:
        add("not_negative", f"{column} IS NULL OR {column} >= 0", "is not negative")
    return rules


def _build_row_expectation(rule: ProposedRule, taken: Collection[str]) -> dict[str, Any]:
    kwargs = {"name": make_unique_name(rule.name, taken), "expression": rule.expression}
    return {"type": ROWS, "kwargs": kwargs, "severity": "critical", "description": rule.description}


def _build_metric_expectation(
    name: str, metric: str, maximum: float, description: str, taken: Collection[str]
) -> dict[str, Any]:
    kwargs = {"name": make_unique_name(name, taken), "figure": metric, "max_value": maximum}
    return {"type": METRIC, "kwargs": kwargs, "severity": "critical", "description": description}
