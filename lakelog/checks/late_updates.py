"""Detect the values that late partial updates lose.

The log holds complete rows, so an update that arrives after a newer record of its key loses as a whole. That is the
right result only for the columns that a newer record has set.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.fresh import build_records_sql
from lakelog.latest.lookup import collect_keys
from lakelog.model import derived
from lakelog.model.column_settings import select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS, INSERT_ONLY_COLUMNS
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Hazard, apply_policy, is_reported
from lakelog.model.input_settings import LATE_PARTIAL_UPDATE
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.spark_functions import F
from lakelog.storage import frames
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.ingest.request import Request
    from lakelog.model.topic_log import TopicLog

WARNING = (
    "Partial updates arrived after a newer record of their key, so their values for {} are lost, although no newer"
    " record has set those columns. To apply the values, send them again without a version."
)
KEY = ["partition", "key"]


def flag_lost_values(log: TopicLog, request: Request, records: DataFrame) -> Request:
    """Stop if a late update has a value that the current row lacks, and that no newer record has replaced.

    Args:
        records: The batch, and the current rows of its keys. The current rows have no ``row_order``.

    Cost: one pass over ``records``. Only if an update is late, also a scan of its key's range in the log.
    """
    if not is_reported(log.config, LATE_PARTIAL_UPDATE):
        return request
    late = frames.checkpoint_lazily(_select_late_values(log, records))
    keys = collect_keys(log, late)
    if not keys.count:
        return request
    columns = [*KEY, "version", "tombstone", "headers"]
    logged = keys.scan(log.spark.sql(build_records_sql(log, None))).select(*columns)
    known = logged.unionByName(keys.match(records).filter("problem IS NULL").select(*columns))
    # ``assigned`` is NULL for a delete or a complete record, which replace every column.
    rivals = known.select(*KEY, "version", derived.read_partial()["columns"].alias("assigned"))
    is_replaced = F.expr(
        "late.key = rival.key AND late.`partition` = rival.`partition` AND rival.version > late.version"
        " AND coalesce(array_contains(rival.assigned, late.name), true)"
    )
    lost = late.alias("late").join(hint_shuffle(rivals.alias("rival")), is_replaced, "left_anti")
    count, names = lost.agg(F.count_distinct("row_order"), F.collect_set("name")).collect()[0]
    if not count:
        return request
    text = WARNING.format(", ".join(sorted(names)))
    examples = find_affected(lost.select("late.key")).examples
    hazard = Hazard(text, kind=LATE_PARTIAL_UPDATE, columns=sorted(names), examples=examples)
    apply_policy(log, {hazard: count})
    return replace(request, warnings={**request.warnings, text: count})


def _select_late_values(log: TopicLog, records: DataFrame) -> DataFrame:
    """Return a row with the ``name`` of each column in which a late update differs from its key's live row."""
    from pyspark.sql import Window

    by_key = Window.partitionBy(*KEY)
    live_row = F.when(F.expr("row_order IS NULL AND NOT tombstone"), F.struct("value", "version"))
    is_barrier = log.rule.is_barrier(F.col("version"))
    paired = records.withColumns(
        {"stored": F.first(live_row, ignorenulls=True).over(by_key), "has_barrier": F.max(is_barrier).over(by_key)}
    )
    late = paired.filter(
        "is_partial AND NOT tombstone AND NOT lacks_version AND NOT has_barrier AND version < stored.version"
    )
    value_type: Any = log.types.value
    ignored = {*log.rule.columns, *select_columns(log, INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS)}
    differing = ["string(NULL)"]
    for field in (field for field in value_type.fields if field.name not in ignored):
        sides = [f"{value}.{quote_identifier(field.name)}" for value in ("value", "stored.value")]
        is_same = " <=> ".join(build_comparable_sql(side, field.dataType) for side in sides)
        differing.append(f"if({is_same}, NULL, {quote_literal(field.name)})")
    names = F.array_except(F.expr(f"array_compact(array({', '.join(differing)}))"), "absent")
    return late.select(*KEY, "row_order", "version", F.explode(names).alias("name"))
