"""Give the tombstones of an append the last values of their keys. See `latest.soft_deletes`."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import CurrentRows
from lakelog.ingest.inputs.opening import ORDER
from lakelog.ingest.request import Request
from lakelog.ingest.staging.hazards import prepare_checks
from lakelog.ingest.staging.screening import is_accepted
from lakelog.ingest.staging.spark import validate_records
from lakelog.latest.lookup import collect_keys
from lakelog.latest.soft_deletes import KEY, carry_values
from lakelog.model.row_rules import RowRules, evaluate_rules
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

RECORD = (*KEY, "value", "headers", "timestamp", "tombstone")


def fill_deletes(log: TopicLog, request: Request, current: CurrentRows, now: int, rules: RowRules) -> Request:
    """Turn the tombstones of a request into soft deletes.

    Args:
        rules: The row rules. A record that they quarantine passes no values on.

    Cost: one more pass over the input. Only if it has a delete, also a lookup of the deleted keys.
    """
    from pyspark.sql import Window

    if not request.repeatable:
        request = replace(request, rows=frames.checkpoint_lazily(request.rows))
    keys = collect_keys(log, request.rows.filter("problem IS NULL AND (tombstone OR value IS NULL)"))
    if not keys.count:
        return request

    rows = frames.checkpoint_lazily(request.rows) if request.repeatable else request.rows
    records = _select_accepted(log, rows, now, rules)
    new = keys.match(records).select(*RECORD, log.rule.version().alias("version"), *ORDER)
    stored = current.look_up(keys).select(*RECORD, "version")
    # The stored row has only NULLs in the columns of the order, so it sorts first.
    offset = F.row_number().over(Window.partitionBy(*KEY).orderBy(*ORDER)).cast("bigint")
    # Messages apply one by one, so that the result does not depend on how they are batched.
    delivery = F.col("offset") if request.offsets else F.struct(F.col("row_order").isNotNull().alias("is_new"), "src")
    both = new.unionByName(stored, allowMissingColumns=True).withColumn("offset", offset)
    carried = carry_values(log, both.withColumn("delivery", delivery))
    carried = carried.filter("row_order IS NOT NULL AND carried IS NOT NULL").select("row_order", "carried")

    # Hazards go by what the input has, so that a file of only keys is still reported.
    rows = prepare_checks(log, replace(request, rows=rows)).drop("absent")
    is_carried = F.col("carried").isNotNull()
    columns = {name: F.when(is_carried, F.col("carried")[name]).otherwise(F.col(name)) for name in ("value", "headers")}
    filled = rows.join(carried, "row_order", "left").withColumns(
        {**columns, "tombstone": is_carried | F.col("tombstone")}
    )
    return replace(request, rows=filled.drop("carried").sortWithinPartitions("row_order"), repeatable=False)


def _select_accepted(log: TopicLog, rows: DataFrame, now: int, rules: RowRules) -> DataFrame:
    """Select the valid records, without the upserts that will be quarantined."""
    from pyspark.errors import PySparkException

    records = validate_records(log, rows, now).filter("problem IS NULL AND key IS NOT NULL")
    if rules.quarantine and rules.exclusion_mask:
        # The gate evaluates the rules too, and reports one that cannot be evaluated.
        with contextlib.suppress(PySparkException):
            checked = evaluate_rules(records, log.types, rules, now)
            accepted = frames.checkpoint_lazily(checked.filter(F.col("tombstone") | is_accepted(rules)))
            accepted.count()
            return accepted
    return records
