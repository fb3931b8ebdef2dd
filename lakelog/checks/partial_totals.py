"""Find the keys whose totals a transform would replace with those of a single delivery."""

from __future__ import annotations

from dataclasses import replace

from lakelog.checks.known_keys import read_known_keys
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.ingest.transforms.code_digest import may_mention
from lakelog.ingest.transforms.plan_warnings import DELIVERY, list_aggregates
from lakelog.model.hazards import Hazard, allow_hint
from lakelog.model.input_settings import PARTIAL_TOTALS
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

# Code that aggregates has one of these in a name or a string.
GROUPING_WORDS = ("group", "agg", "rollup", "cube", "sql")


def flag_partial_totals(log: TopicLog, opened: TransformedInput, request: Request) -> Request:
    """Add a hazard if a function aggregates its input, and returns a key that the topic or another delivery has.

    Cost: the function's code is parsed. If it may aggregate, Spark plans its result. Only if it does, the keys are
    looked up.
    """
    if not may_mention(opened.transform, GROUPING_WORDS):
        return request
    aggregates = list_aggregates(explain_frame(opened.call_again()), log.rule.columns)
    if not aggregates:
        return request
    with tables.translate_errors(log.name), tables.translate_input_errors():
        upserts = request.rows.filter("problem IS NULL AND NOT tombstone")
        # The messages of a batch are one delivery, whatever their partitions.
        deliveries = F.lit(1) if request.offsets else F.count_distinct("src")
        by_key = frames.checkpoint_lazily(upserts.groupBy("key").agg(deliveries.alias("deliveries")), ordered=False)
        replaced = by_key.filter("deliveries > 1").select("key")
        if (known := read_known_keys(log, by_key)) is not None:
            live = known.filter("NOT tombstone").join(by_key, "key", "left_semi")
            replaced = replaced.unionAll(live.select("key"))
        affected = find_affected(replaced)
    if not affected.count:
        return request
    hazard = Hazard(
        f"The transform {opened.transform} computes {', '.join(aggregates)} from {DELIVERY}, and would replace the"
        f" earlier result of {format_count(affected.count, 'key')}.",
        kind=PARTIAL_TOTALS,
        fix="Load the rows themselves, and sync a query of them into a topic of totals. If a delivery always has all"
        f" rows of its keys, run {allow_hint(log, PARTIAL_TOTALS)}.",
        examples=affected.examples,
    )
    return replace(request, hazards=(*request.hazards, hazard))
