"""Find the keys for which a transform computes, from a single delivery, what should cover earlier ones too."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import CurrentRows, read_known_keys
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.row_checks import list_fields
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.ingest.transforms.code_digest import may_mention
from lakelog.ingest.transforms.plan_warnings import DELIVERY, list_aggregates, list_window_calls
from lakelog.model.hazards import Affected, Hazard, allow_hint
from lakelog.model.input_settings import PARTIAL_TOTALS
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, joins, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Code that aggregates or uses a window has one of these in a name or a string.
GROUPING_WORDS = ("group", "agg", "rollup", "cube", "sql", "over")


def flag_partial_totals(log: TopicLog, opened: TransformedInput, request: Request, current: CurrentRows) -> Request:
    """Add a hazard if a function combines its input rows in groups that the topic or another delivery has too.

    Cost: the function's code is parsed. If it may combine rows, Spark plans its result. Only if it does, the keys are
    looked up. A window over other columns than the key's takes a scan of the table.
    """
    if not may_mention(opened.transform, GROUPING_WORDS):
        return request
    plan = explain_frame(opened.call_again())
    hazards = []
    with tables.translate_errors(log.name), tables.translate_input_errors():
        if aggregates := list_aggregates(plan, log.rule.columns):
            affected = _find_shared_groups(log, request, current, [field.name for field in list_fields(log, "key")])
            if affected.count:
                problem = f"{', '.join(aggregates)} from {DELIVERY}, and would replace the earlier result of"
                fix = "Load the rows themselves, and sync a query of them into a topic of totals. If a delivery always"
                hazards.append(_describe(log, opened, affected, problem, f"{fix} has all rows of its keys"))
        for call in list_window_calls(plan, log.rule.columns):
            affected = _find_shared_groups(log, request, current, call.partition)
            if affected.count:
                problem = f"{call.function} over a window of {DELIVERY}, and would miss the earlier rows for"
                fix = "Compute that column from the published table instead. If a delivery always has all rows of its"
                hazards.append(_describe(log, opened, affected, problem, f"{fix} windows"))
    return replace(request, hazards=(*request.hazards, *hazards)) if hazards else request


def _find_shared_groups(log: TopicLog, request: Request, current: CurrentRows, columns: Sequence[str]) -> Affected:
    """Find the request's keys whose values in ``columns`` also occur in a live row, or in another delivery.

    A column that the topic does not store cannot tell groups apart.
    """
    names = set(map(fold_name, columns))
    keys = list_fields(log, "key")
    fields = [field for field in (*keys, *list_fields(log, "value")) if fold_name(field.name) in names]
    cells = [F.col(field.sql).alias(f"c{index}") for index, field in enumerate(fields)]
    group = F.struct(F.lit(0).alias("all"), *cells).alias("group")
    # The messages of a batch are one delivery, whatever their partitions.
    delivery = F.lit("") if request.offsets else F.coalesce("src", F.lit(""))
    upserts = request.rows.filter("problem IS NULL AND NOT tombstone").select("key", group, delivery.alias("delivery"))
    upserts = frames.checkpoint_lazily(upserts, ordered=False)
    shared = upserts.groupBy("group").agg(F.expr("min(delivery) < max(delivery) AS is_shared")).filter("is_shared")
    shared = shared.select("group")
    known: DataFrame | None = read_known_keys(log, upserts) if fields == keys else current.read_all()
    if known is not None:
        shared = shared.unionAll(known.filter("NOT tombstone").select(group).distinct())
    shared = joins.hint_shuffle(shared.toDF("shared"))
    return find_affected(upserts.join(shared, F.col("group") == F.col("shared"), "left_semi").select("key"))


def _describe(log: TopicLog, opened: TransformedInput, affected: Affected, problem: str, fix: str) -> Hazard:
    return Hazard(
        f"The transform {opened.transform} computes {problem} {format_count(affected.count, 'key')}.",
        kind=PARTIAL_TOTALS,
        fix=f"{fix}, run {allow_hint(log, PARTIAL_TOTALS)}.",
        examples=affected.examples,
    )
