"""Find the keys whose winner is arbitrary, because nothing orders their rows in a table version or in several files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Affected, Hazard, allow_hint, is_reported
from lakelog.model.hints import spell_option
from lakelog.model.input_settings import REORDERED_FILES, UNORDERED_ROWS
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.storage import frames
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

    from lakelog.model.topic_log import TopicLog


def check_order(log: TopicLog, request: Request, accepted: DataFrame, groups: Sequence[Row]) -> dict[Hazard, int]:
    """Return the hazard, if any, of staged rows that have no order within their file, with its number of rows.

    Cost: one Spark job that groups the keys. If some rows tie, their keys are looked up.
    """
    if not request.is_unordered or (log.rule.versioned and not log.rule.columns):
        return {}
    if not is_reported(log.config, UNORDERED_ROWS):
        return {}
    sizes = Counter[str]()
    for group in groups:
        sizes[group["src"]] += group["records"]
    if max(sizes.values(), default=0) < 2:
        return {}

    value = build_comparable_sql("value", log.types.value)
    # A hash skips NULL fields, and JSON rounds timestamps, so each covers for the other.
    digest = F.expr(f"if(tombstone, 0L, xxhash64({value}, to_json(named_struct('value', {value}))))")
    # Under an ordering column, only rows with the same value tie, and a delete in a later block wins that tie.
    place = ["src", "block"] if log.rule.columns else ["src"]
    rank = F.struct(log.rule.version().alias("version"), *place)
    rows = accepted.filter("key IS NOT NULL").select("partition", "key", rank.alias("rank"), digest.alias("digest"))
    ties = rows.groupBy("partition", "key", "rank").agg(
        F.expr("min(digest) < max(digest) AS differs"), F.expr("count(*) AS size")
    )
    with small_statement(rows.sparkSession, sizes.total()):
        if not ties.filter("differs").count():
            return {}
        winning = frames.checkpoint_lazily(_select_winning(log, request, ties), ordered=False)
        ((source, size),) = winning.selectExpr("min(rank.src)", "sum(size)").collect()
        if not size:
            return {}
        affected = find_affected(winning.select("key"))
    return {_describe(log, format_file_path(source), affected): size}


def confirm_file_order(log: TopicLog, request: Request, accepted: DataFrame) -> Request:
    """Drop the request's hazard `REORDERED_FILES`, unless the order of the files decides a key's row.

    Cost: one Spark job, only if the files were named in another order than that of their paths.
    """
    others = tuple(hazard for hazard in request.hazards if hazard.kind != REORDERED_FILES)
    if len(others) == len(request.hazards) or not is_reported(log.config, REORDERED_FILES):
        return request
    rows = accepted.filter("key IS NOT NULL").select("key", "src", log.rule.version().alias("version"))
    # A delete without a version ranks by its place against every version.
    by_key = "bool_or(version IS NULL) OVER (PARTITION BY key)"
    ranked = rows.selectExpr("key", "src", f"if({by_key}, NULL, version) AS version")
    ties = ranked.groupBy("key", "version").agg(F.expr("min(src) < max(src) AS is_shared")).filter("is_shared")
    shared = find_affected(ties.select("key"))
    if not shared.count:
        return replace(request, hazards=others)
    for hazard in request.hazards:
        if hazard.kind == REORDERED_FILES:
            hazard.examples = shared.examples
    return request


def _select_winning(log: TopicLog, request: Request, ties: DataFrame) -> DataFrame:
    """Select the ties of different rows that neither a row of the batch nor a stored row outranks."""
    highest = ties.withColumn("highest", F.expr("max(rank) OVER (PARTITION BY partition, key)"))
    winning = highest.filter("differs AND rank = highest")
    known = request.read_known_keys(winning) if log.rule.columns and request.read_known_keys else None
    if known is None:
        return winning
    stored = known.selectExpr("key AS stored_key", "version AS stored_version")
    is_newer = "stored_version IS NOT NULL AND (rank.version IS NULL OR stored_version > rank.version)"
    return winning.join(stored, F.expr(f"key = stored_key AND {is_newer}"), "left_anti")


def _describe(log: TopicLog, file: str, affected: Affected) -> Hazard:
    keys = format_count(affected.count, "key")
    if log.rule.columns:
        problem = f"{file} has different rows with the same {', '.join(log.rule.columns)} for {keys}."
        order_by = ",".join([*log.rule.columns, "COLUMN"])
        remedy = f"Set the topic up with a second ordering column, as in {spell_option('order_by', order_by)}."
    else:
        problem = f"{file} has different rows for {keys}, and the topic has no ordering column."
        remedy = f"Set the topic up with {spell_option('order_by', 'COLUMN')}."
    return Hazard(
        f"{problem} The rows of a table or a transform have no order, so any of them may win.",
        kind=UNORDERED_ROWS,
        fix=f"{remedy} To allow only this hazard, run {allow_hint(log, UNORDERED_ROWS)}.",
        examples=affected.examples,
        file=file,
    )
