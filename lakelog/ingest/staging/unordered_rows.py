"""Find the keys whose winner is arbitrary: a table version has different rows for them, which nothing orders."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.request import Request
from lakelog.ingest.staging import screening
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Caution, Hazard, allow_hint, is_reported
from lakelog.model.hints import spell_option
from lakelog.model.input_settings import UNORDERED_ROWS
from lakelog.model.names import format_json_key
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

    from lakelog.model.row_rules import RowRules
    from lakelog.model.topic_log import TopicLog


def check_order(
    log: TopicLog, request: Request, rows: DataFrame, groups: Sequence[Row], rules: RowRules | None
) -> dict[Hazard, int]:
    """Return the hazard, if any, of staged rows that have no order within their file, with its number of rows.

    Cost: one Spark job that groups the keys.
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
    accepted = rows.filter(F.col("problem").isNull() if rules is None else screening.is_accepted(rules))
    # Under an ordering column, only rows with the same value tie, and a delete in a later block wins that tie.
    rank = [log.rule.version().alias("version"), F.col("block")] if log.rule.columns else []
    keys = accepted.filter("key IS NOT NULL").withColumn("digest", digest).groupBy("src", "partition", "key", *rank)
    ambiguous = keys.agg(F.expr("min(digest) < max(digest) AS differs"), F.expr("count(*) AS size")).filter("differs")
    with small_statement(rows.sparkSession, sizes.total()):
        found = ambiguous.selectExpr(
            "min(struct(src, to_json(struct(key)) AS key)) AS first", "count(*) AS keys", "sum(size) AS size"
        ).collect()[0]
    if not found["keys"]:
        return {}

    file = format_file_path(found["first"]["src"])
    others = f" (like {format_count(found['keys'] - 1, 'other key')})" if found["keys"] > 1 else ""
    allow = allow_hint(log, UNORDERED_ROWS)
    if log.rule.columns:
        caution = Caution(
            f"{file} has different rows with the same {', '.join(log.rule.columns)} for the key"
            f" {format_json_key(found['first']['key'])}{others}. The rows of a table have no order, so any of them may"
            f" win. Add an ordering column that breaks the tie. To turn this check off, run {allow}.",
            kind=UNORDERED_ROWS,
            file=file,
        )
        return {caution: found["size"]}
    hazard = Hazard(
        f"{file} has different rows for the key {format_json_key(found['first']['key'])}{others}. The rows of a table"
        " or a transform have no order, and the topic has no ordering column, so any of them may win.",
        fix=f"Set the topic up with {spell_option('order_by', 'COLUMN')}. To allow only this hazard, run {allow}.",
        kind=UNORDERED_ROWS,
        file=file,
    )
    return {hazard: found["size"]}
