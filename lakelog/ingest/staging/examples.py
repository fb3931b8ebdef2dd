"""Count the keys that a hazard affects, and describe some of them for its message."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from lakelog.model.hazards import MAX_EXAMPLES, Affected, format_example
from lakelog.model.names import quote_identifier
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def find_affected(rows: DataFrame) -> Affected:
    """Summarize rows that have a ``key``. An example shows the key and the other columns, apart from NULLs.

    Cost: one Spark job, and another if there are such rows.
    """
    columns = ", ".join(map(quote_identifier, rows.columns))
    texts = rows.selectExpr("to_json(struct(key)) AS id", f"to_json(struct({columns})) AS example")
    by_key = frames.checkpoint_lazily(texts.groupBy("id").agg({"example": "min"}).toDF("id", "example"), ordered=False)
    count = by_key.count()
    if not count:
        return Affected()
    first = by_key.orderBy("id").limit(MAX_EXAMPLES).collect()
    return Affected(count, [format_example(json.loads(row["example"], parse_float=str)) for row in first])
