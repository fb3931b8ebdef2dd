"""Take over a table whose old job flags deleted rows: propose the option, and keep those rows at the switch."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.comparison.applied import Applied, is_passed
from lakelog.comparison.pairing import SWITCH_HEADER, join_by_key
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.latest import soft_deletes
from lakelog.latest.fresh import build_records_sql, plan_pinned_query
from lakelog.model import derived
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hints import name_invocation, spell_option
from lakelog.model.names import quote_identifier
from lakelog.model.soft_deletes import Flag
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.setup.topic_setup import Dialog, SetupRequest

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

OPTION = "soft_delete"


def propose_flag(name: str, request: SetupRequest, dialog: Dialog) -> bool:
    """Return whether to flag deleted rows in a column, as the old job seems to do.

    Raises:
        InvalidRequest: Nobody has decided. Without the option, the next delete or dump would remove rows.
    """
    option = spell_option(OPTION, name)
    reason = f"The old job's MERGE updates the rows of deleted keys, probably to flag them in {name}."
    answer = dialog.offer(f"{reason} Use {option}?")
    if answer is None and not (request.accept or request.dry_run):
        raise InvalidRequest(
            reason,
            effect=NOTHING_WRITTEN,
            fix=f"Add {option} to {name_invocation()}, or {spell_option('yes')} to accept it. To remove deleted rows"
            f" from the table instead, add {spell_option(OPTION, 'none')}.",
            proposed={OPTION: name},
        )
    if answer is None:
        dialog.inform(f"{reason} Using {option}.")
    return answer is not False


def restate_flagged(
    log: TopicLog, flag: Flag, current: DataFrame, table: DataFrame, *, applied: Applied, log_version: int
) -> DataFrame:
    """Build the soft deletes after which the topic shows the table's flagged rows as they are, with their times.

    A key is left out if it is live in the topic, or has been since the old job stopped reading.

    Args:
        current: The latest record of each key, including tombstones.
        table: The result of `ExistingTable.select_records`. The value lacks the columns that are not published.
        applied: The records that the old job has passed.
        log_version: The version of the log that was compared.
    """
    value_type: Any = log.types.value
    stored: Any = table.schema["value"].dataType

    def select_state(value: Column, time: Column) -> Column:
        return F.struct(value.alias("value"), (time if flag.is_time else F.lit(0)).alias("time"))

    micros = F.expr(soft_deletes.MICROS)
    ours = current.select(
        *("key", "version", "timestamp", "headers"),
        (~F.col("tombstone")).alias("is_live"),
        F.when(soft_deletes.is_soft(), select_state(soft_deletes.select_shown_value(log), micros)).alias("ours"),
    )
    mark = derived.read_header(soft_deletes.DELETED)
    theirs = table.filter("tombstone").select(
        "key",
        mark.alias("mark"),
        select_state(widen_column(table["value"], stored, value_type), mark.try_cast("bigint")).alias("theirs"),
    )
    upserts = plan_pinned_query(log, build_records_sql(log, log_version)).filter("NOT tombstone")
    pending = upserts.selectExpr("key", "struct(`partition`, `offset`, `timestamp`) AS record")
    pending = pending.filter(~is_passed("record", applied)).select("key")
    rows = join_by_key(join_by_key(theirs, pending, "left_anti"), ours, "left").filter("is_live IS NOT TRUE")

    def compare(side: str) -> str:
        paths = {name: f"{side}.value.{quote_identifier(name)}" for name in stored.names}
        cells = [f"{side}.time", *(build_comparable_sql(paths[name], value_type[name].dataType) for name in paths)]
        return f"struct({', '.join(f'{cell} AS f{index}' for index, cell in enumerate(cells))})"

    def choose_field(name: str) -> Column:
        field = F.col("theirs.value" if name in stored.names else "ours.value")[name]
        if name in log.rule.columns:
            # The record repeats the version of the topic's delete, and wins by its offset.
            version = F.col("version" if len(log.rule.columns) == 1 else f"version.v{log.rule.columns.index(name)}")
            field = F.when(F.col("is_live").isNull(), field).otherwise(version)
        return field.alias(name)

    rows = rows.filter(f"ours IS NULL OR NOT ({compare('ours')} <=> {compare('theirs')})")
    rows = rows.withColumn("value", F.struct(*map(choose_field, value_type.names)))
    rows = rows.withColumn("headers", soft_deletes.remove_marks(F.col("headers")))
    rows = rows.withColumn("headers", derived.add_header(F.col("headers"), soft_deletes.DELETED, F.col("mark")))
    rows = rows.withColumn("headers", derived.add_header(F.col("headers"), SWITCH_HEADER, F.lit("")))
    headers = soft_deletes.mark_shown_order(log, F.col("headers"), shown=F.col("theirs.value"), value=F.col("value"))
    return rows.select(
        *("key", "value", F.lit(True).alias("tombstone"), headers.alias("headers")),
        *(["timestamp"] if log.rule.strategy == "timestamp" else []),
    )
