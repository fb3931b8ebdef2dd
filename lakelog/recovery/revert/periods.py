"""Count what a revert would change in the history table. It may change the past without changing any live row."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.latest.erasure import erased
from lakelog.latest.fresh import TopicState, plan_pinned_query
from lakelog.latest.history import build_history_records_sql
from lakelog.latest.history_columns import name_period_columns
from lakelog.metadata.published_table import locate_history
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.targets import HISTORY
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.periods import compute_periods
from lakelog.recovery.revert.changes import KEY, KINDS, Changes
from lakelog.recovery.revert.kept import PLACE, redate_kept, takes_dump_times
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def count_changed_periods(log: TopicLog, state: TopicState, changes: Changes) -> dict[str, int] | None:
    """Count the periods of each of the `KINDS`, or return None if the topic has no history table.

    A period whose start moves gets another id, so it counts as one that is removed and one that is added.

    Cost: one scan of the log. The history of the load's keys is computed twice.
    """
    if locate_history(log) is None:
        return None
    log = log.aim_at(HISTORY)
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    period_id = quote_identifier(name_period_columns(log).period_id)
    with tables.translate_errors(log.name):
        records = plan_pinned_query(log, build_history_records_sql(log, state))
        records = records.join(changes.load.hint_join(changes.keys.select(*KEY), "key"), KEY, "left_semi")
        records = frames.checkpoint_lazily(erased.exclude_erased(records, log.uuid, erasures))
        before, after = (
            compute_periods(log, rows).selectExpr(f"{period_id} AS id", f"struct(*) AS {side}")
            for side, rows in (("before", records), ("after", _remove_load(log, state, changes, records)))
        )
        row_type = before.schema["before"].dataType
        is_same = " <=> ".join(build_comparable_sql(side, row_type) for side in ("before", "after"))
        kind = F.expr(
            f"CASE WHEN before IS NULL THEN 'added' WHEN after IS NULL THEN 'removed' WHEN NOT ({is_same})"
            " THEN 'changed' END"
        )
        pairs = before.join(after, "id", "full")
        return pairs.select(*[F.count_if(kind == name).alias(name) for name in KINDS]).collect()[0].asDict()


def _remove_load(log: TopicLog, state: TopicState, changes: Changes, records: DataFrame) -> DataFrame:
    """Return the records as the revert would leave them."""
    target = changes.target
    if changes.kept.places is None:
        return records.filter(~target.contains())
    left = records.join(changes.kept.places, PLACE, "left").filter(~target.contains() | F.col("kept_by").isNotNull())
    return (redate_kept(log, target, left) if takes_dump_times(log, state.end, target) else left).drop("kept_by")
