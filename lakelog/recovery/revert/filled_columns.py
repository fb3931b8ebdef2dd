"""Find the keys whose kept, insert-only or change-only columns may still depend on a reverted load.

An append fills those columns in from the key's row, and the log has only the result. So a revert cannot correct a later
record that took such a value from the load. It reports the key among the derived ones.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.latest.fold import add_ranks
from lakelog.latest.soft_deletes import KEY, is_soft
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS, INSERT_ONLY_COLUMNS
from lakelog.model.derived import read_flagged
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hints import configure_hint
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.recovery.revert.target import Target
from lakelog.storage import joins

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame


def mark_derived(log: TopicLog, target: Target, candidates: DataFrame, keys: DataFrame) -> DataFrame:
    """Set ``derived`` in `Changes.keys` for the keys of `find_dependent_keys`.

    Cost: nothing in a topic without such columns. Otherwise, one more sort of the candidates.
    """
    if not select_columns(log, *CARRYING_SETTINGS):
        return keys
    records = candidates.filter("NOT stored").withColumn("is_own", target.contains() & F.col("kept_by").isNull())
    dependent = find_dependent_keys(log, records).select(*[F.col(name).alias(name) for name in KEY], "depends")
    joined = keys.join(joins.hint_shuffle(dependent), list(KEY), "left")
    return joined.withColumn("derived", F.expr("derived OR depends IS TRUE")).drop("depends")


def warn_of_fixed_columns(log: TopicLog) -> None:
    """Say how to correct the derived keys, if loading their rows again would leave some columns as they are."""
    for setting in (INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS):
        if names := select_columns(log, setting):
            unset, restore = (configure_hint(log.name, setting, text) for text in ("", log.config.text(setting)))
            warn(
                f"Loading a row again does not correct {', '.join(names)}. To correct that too, run {unset}, load the"
                f" rows, and then run {restore}.",
                subject=log.name,
            )


def find_dependent_keys(log: TopicLog, records: DataFrame) -> DataFrame:
    """Return each key whose winner without the load ``depends`` on it. ``is_own`` marks the records of the load.

    A value depends on the load if the load set it, or decided whether a later record could. That is also assumed after
    a record has lost to the load on arrival, because that record passed nothing on.
    """
    from pyspark.sql import Window

    earlier = Window.partitionBy(*KEY).orderBy("offset").rowsBetween(Window.unboundedPreceding, -1)

    def select_last_winners(value: Column) -> Column:
        return F.last(F.when(F.col("wins"), value), ignorenulls=True).over(earlier)

    wins = F.expr("before IS NULL OR rank > before" if log.rule.versioned else "true")
    rows = add_ranks(log, records).withColumns({"wins": wins, "has_row": ~F.col("tombstone") | is_soft()})
    rows = rows.withColumn("previous", select_last_winners(F.struct("is_own", "has_row")))

    names = select_columns(log, *CARRYING_SETTINGS)
    # For each column, whether the load is behind the value that a record sets. It is NULL if the value stays.
    causes = {}
    for index, name in enumerate(names):
        state = _select_state(log, name)
        sets_value = ~state["item"].eqNullSafe(select_last_winners(state)["item"])
        causes[f"cause_{index}"] = F.when(sets_value, F.col("is_own") | _is_decided_by_load(log, name))
    rows = rows.withColumns(causes)

    has_lost_to_load = ~F.col("wins") & ~F.col("is_own") & F.col("previous.is_own")
    reasons = [F.coalesce(name, select_last_winners(F.col(name))) for name in causes]
    depends = F.col("has_row") & F.array_contains(F.array(*reasons, F.bool_or(has_lost_to_load).over(earlier)), True)
    # The revert corrects a delete without values of its own, which then shows those of the record before it.
    only_carries = is_soft() & read_flagged()["keeps"].isNull()
    others = rows.select(*records.columns, depends.alias("depends")).filter(~F.col("is_own") & ~only_carries)
    return add_ranks(log, others).filter("rank = best AND depends").select(*KEY, "depends")


def _select_state(log: TopicLog, name: str) -> Column:
    """Select a struct whose ``item`` has a column's value, and is NULL if the next record is free to set it."""
    value_type: Any = log.types.value
    value = F.expr(build_comparable_sql(f"value.{quote_identifier(name)}", value_type[name].dataType))
    # In a kept column, NULL is the same as no row.
    holds = F.col("has_row")
    if name not in select_columns(log, INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS):
        holds &= value.isNotNull()
    return F.struct(F.when(holds, F.struct(value.alias("value"))).alias("item"))


def _is_decided_by_load(log: TopicLog, name: str) -> Column:
    """Test whether a record may have set a column only because it follows a record of the load."""
    follows_load = F.col("previous.is_own").eqNullSafe(True)
    if name in select_columns(log, CHANGE_ONLY_COLUMNS):
        return follows_load
    return follows_load & ~F.col("previous.has_row") & F.lit(name in select_columns(log, INSERT_ONLY_COLUMNS))
