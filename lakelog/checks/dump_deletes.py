"""The rows of a dump that are deletes themselves, because they match ``delete_when``. See `checks.sync`.

The expressions read a dump's record, joined with its key's ``old`` value, its ``old_version`` and `select_stored`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.latest import soft_deletes
from lakelog.latest.change_times import TO_MICROS, find_time_bounds
from lakelog.model import derived
from lakelog.model.column_settings import select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

    from lakelog.model.topic_log import TopicLog


def select_stored(log: TopicLog) -> list[Column]:
    """Select what a key's latest record says about its soft delete.

    ``flagged_at`` is its time, or NULL if the record is none. ``was_flagged`` means that a source has flagged it.
    """
    is_soft = soft_deletes.is_soft() if soft_deletes.follows_source(log) else F.lit(False)
    return [
        F.when(is_soft, F.expr(soft_deletes.MICROS)).alias("flagged_at"),
        (is_soft & derived.read_header(derived.FLAGGED).isNotNull()).alias("was_flagged"),
    ]


def changes_flagged_row(log: TopicLog) -> Column:
    """Test whether a record would add or change a flagged row of the published table, if its key is not live."""
    if not soft_deletes.follows_source(log):
        return F.lit(False)
    flagged = derived.read_flagged()
    ignored = {*log.rule.columns, *select_columns(log, CHANGE_ONLY_COLUMNS)}
    value_type: Any = log.types.value
    differences = [flagged["micros"] != F.col("flagged_at"), _is_newer(log)]
    for field in (field for field in value_type if field.name not in ignored):
        cells = (f"{side}.{quote_identifier(field.name)}" for side in ("value", "old"))
        is_same = F.expr(" <=> ".join(build_comparable_sql(cell, field.dataType) for cell in cells))
        differences.append(~F.array_contains(flagged["keeps"], field.name) & ~is_same)
    differs = flagged.isNotNull() & F.array_contains(F.array(*differences), True)
    return F.when(F.col("flagged_at").isNull(), flagged["keeps"].isNotNull()).otherwise(differs).eqNullSafe(True)


def _is_newer(log: TopicLog) -> Column:
    """Test whether a record has ordering values, and they are above the stored ones."""
    if not log.rule.columns:
        return F.lit(False)
    version = log.rule.version()
    return version.isNotNull() & F.coalesce(version > F.col("old_version"), F.lit(True))


def select_value(log: TopicLog) -> Column:
    """Select the value of a delete. It never ranks below the stored row, because the dump says that the key is gone.

    Only a flagged record keeps its own values. Any other delete has just the ordering values of the stored row.
    """
    columns = log.rule.columns
    is_flagged = derived.read_flagged().isNotNull() if soft_deletes.follows_source(log) else F.lit(False)
    if not columns:
        return F.when(is_flagged, F.col("value"))
    fields = []
    for name in getattr(log.types.value, "names", ()):
        field = F.when(is_flagged, F.col("value")[name])
        if name in columns:
            stored = F.col("old_version" if len(columns) == 1 else f"old_version.v{columns.index(name)}")
            field = F.when(is_flagged & _is_newer(log), F.col("value")[name]).otherwise(stored)
        fields.append(field.alias(name))
    return F.struct(*fields)


def select_time(log: TopicLog) -> Column:
    """Select when a row says that it was deleted, in microseconds: by its flag, its timestamp, or a newer version."""
    times = [derived.read_flagged()["micros"]] if soft_deletes.follows_source(log) else []
    times.append(F.when(F.col("stamped"), F.unix_micros("timestamp")))
    if (bounds := find_time_bounds(log)) is not None and bounds.ordering:
        version = TO_MICROS[bounds.type_name].format(f"value.{quote_identifier(log.rule.columns[0])}")
        times.append(F.when(_is_newer(log), F.expr(version)))
    return F.when(F.col("tombstone"), F.coalesce(*times))
