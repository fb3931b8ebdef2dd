"""A part of a replication slot's changes, decoded once and kept while each table's topic takes its own."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.messages import pgoutput
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.model import limits
from lakelog.model.spark_functions import F
from lakelog.storage import frames
from lakelog.storage.workarounds.frame_transfer import move_frame

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


class Changed(NamedTuple):
    """The number of a table's changes in a chunk, and the position of the last one of each kind, or -1.

    Attributes:
        last_reload: A `RELOAD`.
        last_partial: An update that leaves out an unchanged value.
        last_infinite: A row that may have an infinite date or time.
        size_bytes: The length of all their values.
    """

    changes: int = 0
    last: int = -1
    last_reload: int = -1
    last_partial: int = -1
    last_infinite: int = -1
    size_bytes: int = 0

    @property
    def is_few(self) -> bool:
        """Whether the driver appends them faster than Spark would."""
        return self.changes <= limits.INTERPRETED_MAX_ROWS and self.size_bytes <= limits.SINGLE_TASK_MAX_BYTES


class Chunk(NamedTuple):
    """The decoded changes before the position ``end``, and what each table has among them, by its object id."""

    rows: DataFrame
    end: int
    changed: Mapping[int, Changed]
    is_last: bool

    def select(self, spark: SparkSession, relation: int, start: int, end: int) -> DataFrame:
        """Return a table's changes from the position ``start`` and before ``end``, in order."""
        rows = move_frame(self.rows, spark)
        rows = rows.filter(f"relation = {relation} AND operation != '{pgoutput.END}' AND position >= {start}")
        return rows if end == self.end else rows.filter(f"position < {end}")


def decode_chunk(messages: DataFrame, layouts: Mapping[int, pgoutput.Layout], *, end: int, limit: int) -> Chunk:
    """Decode the messages up to ``end``, or about ``limit`` of them, into memory or onto local disk."""
    ship_decoder()
    rows = messages.mapInArrow(lambda batches: pgoutput.decode_batches(batches, layouts), pgoutput.COLUMNS)
    rows = frames.checkpoint_lazily(rows)
    groups = (
        rows.groupBy(F.expr(f"operation = '{pgoutput.END}' AS is_end"), "relation")
        .agg(
            F.expr("count(*) AS changes"),
            F.expr("max(position) AS last"),
            F.expr(f"max(if(operation = '{pgoutput.RELOAD}', position, -1)) AS last_reload"),
            F.expr("max(if(unchanged IS NULL, -1, position)) AS last_partial"),
            F.expr("max(if(contains(array_join(texts, ''), 'infinity'), position, -1)) AS last_infinite"),
            F.expr("coalesce(sum(octet_length(array_join(texts, ''))), 0) AS size_bytes"),
        )
        .collect()
    )
    (summary,) = (group for group in groups if group["is_end"])
    changed = {group["relation"]: Changed(*group[2:]) for group in groups if not group["is_end"]}
    is_last = summary["relation"] < limit
    return Chunk(rows, max(end, summary["last"]) if is_last else summary["last"], changed, is_last)
