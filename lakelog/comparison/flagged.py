"""Compare the rows of deleted keys, in a topic with soft deletes and in another job's table.

The two agree on a key if neither has a live row. What remains of it often differs for harmless reasons: a job that
applies only a key's last change of a batch never sees the update before a delete. That is a warning, and no difference.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from lakelog.latest.soft_deletes import find_flag
from lakelog.model.names import TableRef, format_json_key, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.adoption import match_flag
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import StructType


class Split(NamedTuple):
    """A table's live rows, and its flagged ones. Those are None if the topic has no soft deletes."""

    live: DataFrame
    flagged: DataFrame | None


def split_rows(log: TopicLog, table: TableRef, schema: StructType, rows: DataFrame) -> Split:
    """Separate the rows that a table flags in the topic's ``soft.delete.column``."""
    if (wanted := find_flag(log)) is None:
        return Split(rows, None)
    flag = match_flag(wanted, table, schema)
    is_flagged = F.expr(flag.build_is_set_sql(quote_identifier(flag.name))) if flag else F.lit(False)
    return Split(rows.filter(~is_flagged), rows.filter(is_flagged))


def describe_remains(log: TopicLog, remains: DataFrame | None) -> list[str]:
    """Return warnings for the result of `Pairing.pair_flagged`. Cost: one Spark query, if there is such a result."""
    if remains is None:
        return []
    summary = remains.groupBy("difference").agg(
        F.expr("count(*) AS keys"),
        F.expr("min(to_json(struct(key))) AS example"),
        F.expr("array_sort(array_distinct(flatten(collect_set(columns)))) AS columns"),
    )
    with tables.translate_errors(log.name):
        groups = sorted(summary.collect())
    sentences = {
        "different": "The flagged row differs in {columns} for {keys}. A switch keeps the other table's values.",
        "missing": "Only the other table has a flagged row for {keys}. A switch keeps it.",
        "extra": "Only the topic has a flagged row for {keys}. A switch adds it.",
    }
    return [
        sentences[difference].format(
            columns=", ".join(columns), keys=f"{format_count(keys, 'deleted key')}, such as {format_json_key(example)}"
        )
        for difference, keys, example, columns in groups
    ]
