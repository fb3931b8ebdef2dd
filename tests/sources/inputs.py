"""Write the files and tables of sources, and read back what was loaded."""

from __future__ import annotations

import json
from pathlib import Path

from pyspark.sql import SparkSession

from lakelog import Topic
from lakelog.model.results import Taken

DAY = 86_400_000


def write(folder: Path, name: str, *keys: str, value: str = "x") -> Path:
    file = folder / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key in keys))
    return file


def keys(topic: Topic) -> list[str]:
    return [row["key"] for row in topic.read().orderBy("partition", "offset").collect()]


def names(taken: Taken) -> list[list[str]]:
    return [batch.names for batch in taken.batches]


def add(spark: SparkSession, table: str, *args: str) -> None:
    rows = ", ".join(f"('{key}', 'x')" for key in args)
    spark.sql(f"SELECT * FROM VALUES {rows} AS t(key, value)").write.format("delta").mode("append").save(table)
