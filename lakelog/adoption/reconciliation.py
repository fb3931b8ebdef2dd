"""Derive the records with which a topic keeps what another writer has put into the table that it takes over."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.comparison.pairing import SWITCH_HEADER, join_by_key
from lakelog.errors import Refused
from lakelog.latest import soft_deletes
from lakelog.latest.fresh import build_records_sql, plan_pinned_query
from lakelog.model.column_settings import select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hints import configure_hint
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.publishing.alteration import REJECTED
from lakelog.storage import frames
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame


class Reconciliation(NamedTuple):
    """The records to append, in their order, and the number of their keys."""

    records: DataFrame
    keys: int


def reconcile(
    log: TopicLog,
    current: DataFrame,
    table: DataFrame,
    differences: DataFrame,
    *,
    log_version: int,
    own_columns: Collection[str],
    stamped: Collection[str],
) -> Reconciliation:
    """Build the records after which the topic agrees with the table on some keys, and on some columns of all keys.

    A record repeats the version of the key's latest record where it can, and then wins by its offset. If the table has
    an older version, a barrier goes first, which discards the key's earlier records.

    Args:
        current: The latest record of each key, including tombstones.
        table: The table's live rows as ``key`` and ``value``. The value lacks the unpublished columns.
        differences: The rows of `Differences`. With ``is_kept``, a key's row or absence stays as the table has it.
        log_version: The version of the log that was compared.
        own_columns: The value columns in which the table is right, unless a record has set another value than the
            record that the table shows.
        stamped: The own columns that every change sets, such as its time. A changing row has the topic's value.

    Raises:
        Refused: A barrier is needed, and the topic's ordering rule has none.
    """
    value_type: Any = log.types.value
    stored: Any = table.schema["value"].dataType
    ours = current.selectExpr(
        "key",
        "value AS ours",
        "version",
        "`timestamp`",
        "headers",
        "NOT tombstone AND control IS NULL AS is_live",
        f"{soft_deletes.build_is_soft_sql()} AS is_soft",
    )
    theirs = table.select("key", widen_column(table["value"], stored, value_type).alias("theirs"))
    places = differences.select("key", "is_kept", "shown.partition", "shown.offset")
    logged = plan_pinned_query(log, build_records_sql(log, log_version))
    shown = logged.selectExpr("`partition`", "`offset`", "value AS shown", "version AS shown_version")
    places = places.join(hint_shuffle(shown), ["partition", "offset"], "left")
    rows = join_by_key(join_by_key(ours, theirs, "full"), places, "left")
    if insert_only := select_columns(log, INSERT_ONLY_COLUMNS):
        last = [F.max(name).alias(f"deleted_{name}") for name in ("offset", "version")]
        rows = join_by_key(rows, logged.filter("tombstone").groupBy("key").agg(*last), "left")
    is_stored = F.col("theirs").isNotNull()

    def differs(name: str, other: str) -> str:
        sides = (f"{side}.{quote_identifier(name)}" for side in ("ours", other))
        return "NOT ({} <=> {})".format(*(build_comparable_sql(side, value_type[name].dataType) for side in sides))

    def has_own_value(name: str) -> str:
        is_supplied = f"shown IS NOT NULL AND ours.{quote_identifier(name)} IS NOT NULL AND {differs(name, 'shown')}"
        if name in stamped:
            is_supplied = "is_kept IS FALSE"
        elif name in insert_only:
            # An update may have set the column before it became insert-only. Only a new insert counts.
            is_supplied += " AND (deleted_offset > `offset` OR deleted_version > shown_version) IS TRUE"
        return f"({differs(name, 'theirs')} AND NOT ({is_supplied}))" if name in own_columns else "false"

    def choose_field(name: str) -> Column:
        takes_theirs = is_stored & F.lit(name in stored.names) & F.expr(f"is_kept OR {has_own_value(name)}")
        return F.when(takes_theirs, F.col("theirs")[name]).otherwise(F.col("ours")[name]).alias(name)

    has_own_values = F.expr(" OR ".join(map(has_own_value, own_columns)) or "false")
    rows = rows.filter(F.col("is_kept") | (F.expr("is_live OR is_soft") & is_stored & has_own_values))
    # A row that the switch flags gets the table's own columns too.
    is_flagged = F.expr("is_soft IS TRUE AND is_kept IS NOT TRUE")
    rows = rows.withColumn(
        "headers", F.when(is_flagged, F.col("headers")).otherwise(soft_deletes.remove_marks(F.col("headers")))
    )
    rows = rows.withColumn("value", F.struct(*map(choose_field, value_type.names)))
    is_older = F.col("version").isNotNull() & F.coalesce(log.rule.version() < F.col("version"), F.lit(True))
    rows = frames.checkpoint_lazily(
        rows.select(
            "key",
            "value",
            "timestamp",
            "headers",
            (~is_stored | is_flagged).alias("tombstone"),
            is_older.alias("is_older"),
        )
    )
    keys, older = rows.selectExpr("count(*)", "count_if(is_older)").collect()[0]
    if older and not log.rule.barriers:
        raise Refused(
            f"{log.name}: {format_count(older, 'row')} cannot be kept, because the topic has newer versions.",
            effect="The table is unchanged.",
            fix=f"Allow that with {configure_hint(log.name, 'tombstone.unversioned', 'win_by_offset')}.",
            name=REJECTED,
        )
    mark = f"array(named_struct('key', '{SWITCH_HEADER}', 'value', X''))"
    records = rows.selectExpr("*", "explode(if(is_older, array(true, false), array(false))) AS is_barrier").selectExpr(
        "key",
        "if(is_barrier, NULL, value) AS value",
        "is_barrier OR tombstone AS tombstone",
        f"if(is_barrier OR headers IS NULL, {mark}, concat(headers, {mark})) AS headers",
        *(["`timestamp`"] if log.rule.strategy == "timestamp" else []),
    )
    return Reconciliation(records, keys)
