"""The stream that a team would write instead of ``run --every``: ``python -m benchmarks.stream SERVERS TABLE``."""

from __future__ import annotations

import sys

from benchmarks.script import LARGE_BATCHES, SCHEMA
from lakelog import local_session

# The fastest settings for small batches on one machine.
SETTINGS = {"spark.sql.shuffle.partitions": "1", "spark.databricks.delta.snapshotPartitions": "1"}


def main(servers: str, table: str) -> None:
    """MERGE each micro-batch of the Kafka topic ``peer``, and start the next one at once."""
    spark = local_session(kafka=True, config=SETTINGS | LARGE_BATCHES)
    options = {"kafka.bootstrap.servers": servers, "subscribe": "peer", "startingOffsets": "earliest"}
    options["kafka.fetch.max.wait.ms"] = "10"
    messages = spark.readStream.format("kafka").options(**options).load()
    rows = messages.selectExpr(f"from_json(string(value), '{SCHEMA}') AS row", "offset").select("row.*", "offset")

    def upsert(batch, number: int) -> None:
        rank = "row_number() OVER (PARTITION BY id ORDER BY offset DESC) AS rank"
        batch.selectExpr("*", rank).filter("rank = 1").drop("rank", "offset").createOrReplaceTempView("changes")
        batch.sparkSession.sql(
            f"MERGE INTO delta.`{table}` t USING changes s ON t.id = s.id"
            " WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        )

    rows.writeStream.foreachBatch(upsert).option("checkpointLocation", f"{table}.checkpoint").start().awaitTermination()


if __name__ == "__main__":
    main(*sys.argv[1:])
