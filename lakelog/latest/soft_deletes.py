"""Soft deletes: tombstones that carry the last values of their key, so that the published table can keep the row.

Such a tombstone ranks like any other. It has the row's values in its ``value``, as KIP-87 allows, and the header
`DELETED` with the time of the delete in microseconds since 1970. If that is empty, the record's timestamp counts.

The ordering columns of the ``value`` are the version of the delete, and are NULL if it has none. If the row is to show
other ordering values, the header `SHOWN_ORDER` has those as JSON.

Under ``soft.delete.values=source``, a delete with the header `derived.FLAGGED` brings values and a time of its own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.latest.change_times import FROM_MICROS, TO_MICROS
from lakelog.latest.erasure.erased import HASH_JSON_OPTIONS
from lakelog.latest.fold import add_ranks
from lakelog.model import derived
from lakelog.model.names import quote_identifier
from lakelog.model.records import HEADERS
from lakelog.model.soft_deletes import SETTING, SOURCE, VALUES, Flag
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

DELETED = "lakelog.deleted"
SHOWN_ORDER = "lakelog.deleted.order"
KEY = ("partition", "key")
MARKED_MICROS = (
    f"try_cast(CAST(try_element_at(filter(headers, header -> header.key = '{DELETED}'), -1).value AS STRING) AS BIGINT)"
)
MICROS = f"coalesce({MARKED_MICROS}, unix_micros(`timestamp`))"


def find_flag(log: TopicLog) -> Flag | None:
    """Return the column that flags deleted rows, or None if the topic has no soft deletes."""
    return Flag.parse(log.config.text(SETTING)) if hasattr(log.types.value, "names") else None


def follows_source(log: TopicLog) -> bool:
    """Return whether a row that the source flags gets the values and the time of the flagged record."""
    return log.config.text(VALUES) == SOURCE and find_flag(log) is not None


def build_is_soft_sql(row: str = "") -> str:
    """Build the condition that a record is a tombstone that carries values. ``row`` is an alias with its dot."""
    return f"({row}tombstone AND array_contains({row}headers.key, '{DELETED}') IS TRUE)"


def is_soft() -> Column:
    """Test whether a record is a tombstone that carries values."""
    return F.expr(build_is_soft_sql()) & F.col("value").isNotNull()


def select_shown_value(log: TopicLog) -> Column:
    """Select a record's value with the ordering values that its row shows."""
    value_type: Any = log.types.value
    value = F.col("value")
    if log.rule.columns:
        order_type = build_struct({name: value_type[name].dataType for name in log.rule.columns})
        text = F.when(F.col("tombstone"), derived.read_header(SHOWN_ORDER))
        shown = F.from_json(text, order_type, HASH_JSON_OPTIONS)
        for name in log.rule.columns:
            value = value.withField(quote_identifier(name), F.coalesce(shown[name], F.col("value")[name]))
    return value


def select_flag(flag: Flag) -> Column:
    """Select a record's value in the column that flags deleted rows."""
    if not flag.is_time:
        return F.col("tombstone")
    return F.when(F.col("tombstone"), F.expr(FROM_MICROS[flag.type_name].format(MICROS)))


def show_deleted(log: TopicLog, flag: Flag, stored: DataFrame) -> DataFrame:
    """Return rows of the latest table as readers see them: a soft delete is live, and its value has the flag.

    The added column ``is_flagged`` marks those rows.
    """
    # The cleaner gives a tombstone a delete horizon only while soft deletes are off. It will then expire.
    is_flagged = is_soft() & F.col("delete_horizon").isNull()
    value = select_shown_value(log).withField(quote_identifier(flag.name), select_flag(flag))
    return stored.withColumns({"value": value, "tombstone": F.col("tombstone") & ~is_flagged, "is_flagged": is_flagged})


def drop_moved(shown: DataFrame) -> DataFrame:
    """Drop the flagged rows whose key is live in another partition, or was deleted there later."""
    from pyspark.sql import Window

    place = F.row_number().over(Window.partitionBy("key").orderBy("is_flagged", F.desc("timestamp"), "partition"))
    return shown.withColumn("place", place).filter("NOT is_flagged OR place = 1").drop("place")


def remove_marks(headers: Column) -> Column:
    """Remove the headers of a soft delete."""
    return derived.remove_headers(headers, DELETED, SHOWN_ORDER, derived.FLAGGED)


def undo_carrying(log: TopicLog) -> dict[str, Column]:
    """Select a tombstone's ``headers`` and ``value``, so that `carry_values` uses nothing that it has added before."""
    value = F.col("value")
    if follows_source(log):
        keeps = derived.read_flagged()["keeps"]
        fields = [
            F.when(F.lit(name in log.rule.columns) | ~F.array_contains(keeps, name), value[name]).alias(name)
            for name in _list_fields(log)
        ]
        value = F.when(keeps.isNotNull(), F.struct(*fields)).otherwise(value)
    return {"headers": _remove_carried(F.col("headers")), "value": value}


def _remove_carried(headers: Column) -> Column:
    return derived.remove_headers(headers, DELETED, SHOWN_ORDER)


def _list_fields(log: TopicLog) -> list[str]:
    return list(getattr(log.types.value, "names", ()))


def mark_flagged(flag: Flag, column: str, headers: Column | None = None) -> Column:
    """Build the headers of a record that copies a table's row. ``column`` is the SQL for its value in the flag."""
    text = f"string({TO_MICROS[flag.type_name].format(column)})" if flag.is_time else f"if({column}, '', NULL)"
    others = F.lit(None).cast(HEADERS) if headers is None else remove_marks(headers)
    return derived.add_header(others, DELETED, F.expr(text))


def mark_shown_order(log: TopicLog, headers: Column, *, shown: Column, value: Column) -> Column:
    """Build the headers with which a soft delete that has this ``value`` shows the ordering values of ``shown``."""
    if not log.rule.columns:
        return headers
    wanted, own = (F.struct(*[side[name].alias(name) for name in log.rule.columns]) for side in (shown, value))
    text = F.when(~wanted.eqNullSafe(own), F.to_json(wanted, HASH_JSON_OPTIONS))
    return derived.add_header(derived.remove_headers(headers, SHOWN_ORDER), SHOWN_ORDER, text)


def carry_values(log: TopicLog, records: DataFrame) -> DataFrame:
    """Add ``carried``, a struct of the ``value`` and the ``headers`` that make each tombstone a soft delete.

    Deliveries apply in turn, and the records of one delivery by their rank. A tombstone carries the values of the last
    winner that had any, which is the tombstone itself if its source has flagged a whole row. ``carried`` is NULL for an
    upsert, for a tombstone that loses, and for one that has no values and an unknown key.

    Args:
        records: Valid records with their ``version``, an ``offset`` that orders a key's records, and a ``delivery``
            that sorts like the offsets.
    """
    from pyspark.sql import Window

    in_turn = Window.partitionBy(*KEY).orderBy("delivery", "rank")
    earlier = in_turn.rowsBetween(Window.unboundedPreceding, -1)
    so_far = in_turn.rowsBetween(Window.unboundedPreceding, Window.currentRow)
    wins = F.col("wins")
    is_delete = F.col("tombstone")

    def select_last(condition: Column, value: Column) -> Column:
        return F.last(F.when(wins & condition, value), ignorenulls=True).over(so_far)

    flagged_type = f"struct<{derived.FLAGGED_FIELDS}>"
    rows = add_ranks(log, records).withColumns(
        {
            "wins": F.coalesce(F.col("rank") > F.max("rank").over(earlier), F.lit(True)),
            "shown": select_shown_value(log),
            "flagged": derived.read_flagged() if follows_source(log) else F.lit(None).cast(flagged_type),
        }
    )
    keeps = F.col("flagged.keeps")
    has_values = ~is_delete | is_soft() | keeps.isNotNull()
    rows = rows.withColumns(
        {
            # Without an upsert, the first values are those of an earlier soft delete, or of a flagged record.
            "creates_row": has_values & ~F.coalesce(F.bool_or(wins & has_values).over(earlier), F.lit(False)),
            "has_upsert": F.bool_or(wins & ~is_delete).over(so_far),
            "follows_upsert": F.last(F.when(wins, ~is_delete), ignorenulls=True).over(earlier),
        }
    )
    sets_all = ~is_delete | F.col("creates_row")
    shown = select_last(sets_all, F.col("shown"))
    if follows_source(log):
        # The struct tells a NULL that a record sets from a field that it leaves as it is.
        cells = {
            name: select_last(sets_all | ~F.array_contains(keeps, name), F.struct(F.col("shown")[name].alias("field")))
            for name in _list_fields(log)
        }
        fields = F.struct(*[cell["field"].alias(name) for name, cell in cells.items()])
        shown = F.when(select_last(has_values, F.lit(True)), fields)
    rows = rows.withColumn("last_row", shown)
    shown = value = F.col("last_row")
    for name in log.rule.columns:
        own = F.when(F.col("has_upsert"), F.col("value")[name]).otherwise(F.col("shown")[name])
        newest = select_last(sets_all | own.isNotNull(), F.struct(own.alias("field")))["field"]
        shown = shown.withField(quote_identifier(name), newest)
        value = value.withField(quote_identifier(name), F.col("value")[name])
    # A repeated delete keeps the time of the first, unless its source states another.
    sets_time = is_delete & (F.col("follows_upsert") | F.col("creates_row") | F.col("flagged.micros").isNotNull())
    micros = select_last(sets_time, F.coalesce(F.expr(MARKED_MICROS), "flagged.micros", F.unix_micros("timestamp")))
    rows = rows.withColumns({"shown": shown, "kept": value, "micros": micros})

    headers = derived.add_header(_remove_carried(F.col("headers")), DELETED, F.col("micros").cast("string"))
    rows = rows.withColumn("marked", headers)
    headers = mark_shown_order(log, F.col("marked"), shown=F.col("shown"), value=F.col("kept"))
    carried = F.struct(F.col("kept").alias("value"), headers.alias("headers"))
    return rows.select(*records.columns, F.when(wins & is_delete & F.col("kept").isNotNull(), carried).alias("carried"))
