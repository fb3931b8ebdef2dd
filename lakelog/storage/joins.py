"""Tell Spark how to join a batch with a table, so that it never broadcasts the table.

Spark broadcasts a side whose estimated size is small. Its estimate is the table's compressed size, times the share of
the columns that the query reads, so the keys of many million narrow rows can pass for a few megabytes. The broadcast
then fails for lack of memory, in every retry. Hints also work on serverless compute, which rejects the settings.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# For a MERGE with deletion vectors and a broadcast source. One of its passes is an outer join that cannot follow that
# hint, and the statement has no place for a hint on its target.
HINTED_BROADCASTS_CONF = {"spark.sql.autoBroadcastJoinThreshold": "-1"}


def hint_shuffle(side: DataFrame) -> DataFrame:
    """Make a join shuffle and sort both sides. Unlike a hash join, that spills to disk when a partition is large."""
    return side.hint("merge")


def hint_batch(batch: DataFrame, *, can_broadcast: bool) -> DataFrame:
    """Broadcast a batch in its join with a table if it fits the driver's memory, and otherwise shuffle both.

    Spark ignores a broadcast hint on the side whose unmatched rows an outer join keeps. Use `hint_shuffle` there.
    """
    return batch.hint("broadcast") if can_broadcast else hint_shuffle(batch)
