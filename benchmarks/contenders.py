"""The variants of the merge benchmark: a naive MERGE, a tuned MERGE, and lakelog with and without deletion vectors.

Each runs in its own process on the same table and batches. It saves its final table as Parquet, and the parent process
compares those before it prints any result.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from benchmarks.measure import PeakMemory, measure_block
from lakelog import Lake, local_session

NAIVE = "WHEN MATCHED AND s.version > t.version THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"


def print_progress(line: str) -> None:
    """Print progress to stderr."""
    sys.stderr.write(f"  {sys.argv[1]} {line}\n")


def run_plain_merge(spark, data: Path, work: Path, batches: list[str], *, expert: bool) -> list[dict]:
    """Deduplicate with row_number, then MERGE. ``expert`` adds deletion vectors, a broadcast and fewer partitions."""
    table = work / "table"
    writer = spark.read.parquet(str(data / "base")).select("key", "payload", "version").write.format("delta")
    if expert:
        spark.conf.set("spark.sql.shuffle.partitions", "4")
        writer = writer.option("delta.enableDeletionVectors", "true")
    writer.save(str(table))
    results, previous = [], ""
    for name in batches:
        metrics: dict = {"batch": name}
        previous = previous if name == "again" else name
        with measure_block(table, metrics):
            spark.read.parquet(str(data / previous)).createOrReplaceTempView("batch")
            numbered = "SELECT *, row_number() OVER (PARTITION BY key ORDER BY version DESC, id DESC) r FROM batch"
            source = f"SELECT key, payload, version FROM ({numbered}) WHERE r = 1"
            if expert:
                spark.sql(source).hint("broadcast").createOrReplaceTempView("winners")
            else:
                spark.sql(source).createOrReplaceTempView("winners")
            spark.sql(f"MERGE INTO delta.`{table}` t USING winners s ON t.key = s.key {NAIVE}").collect()
        results.append(metrics)
        print_progress(f"{name}: {metrics['cpu_s']} CPU-s")
    spark.read.format("delta").load(str(table)).select("key", "payload", "version").write.parquet(str(work / "final"))
    return results


def lakelog(spark, data: Path, work: Path, batches: list[str], *, vectors: bool) -> list[dict]:
    """Measure lakelog's append and merge separately."""
    lake = Lake(spark, str(work / "lake"))
    config = {"compaction.strategy": "column", "compaction.strategy.column": "version", "deletion.vectors": vectors}
    topic = lake.create_topic("t", key="STRING", value="payload STRING, version BIGINT", config=config)
    shape = "key", "struct(payload, version) AS value"
    topic.append(spark.read.parquet(str(data / "base")).selectExpr(*shape))
    topic.merge()
    silver = work / "lake" / "t" / "silver"
    results, previous = [], ""
    for name in batches:
        metrics: dict = {"batch": name}
        appended: dict = {}
        # "again" repeats the previous call with the same token.
        previous = previous if name == "again" else name
        with measure_block(work / "lake" / "t" / "bronze", appended):
            result = topic.append(
                spark.read.parquet(str(data / previous)).orderBy("id").selectExpr(*shape), token=previous
            )
        assert result.repeated == (name == "again") and bool(appended["written_mb"]) != result.repeated
        metrics["append_cpu_s"] = appended["cpu_s"]
        with measure_block(silver, metrics):
            metrics["merged"] = topic.merge().to_dict()
        results.append(metrics)
        print_progress(f"{name}: {metrics['cpu_s']} CPU-s")
    topic.rows().filter("NOT tombstone").selectExpr("key", "value.payload", "value.version").write.parquet(
        str(work / "final")
    )
    return results


def main() -> None:
    """Run ``contenders.py NAME DATA WORK BATCH…`` and print the metrics as one line of JSON."""
    name, data, work, *batches = sys.argv[1:]
    plain = (
        {"spark.sql.shuffle.partitions": "200", "spark.databricks.delta.snapshotPartitions": "50"}
        if name == "naive"
        else {}
    )
    spark = local_session(master="local[2]", memory="6g", config=plain)
    spark.range(1000).selectExpr("sum(id)").collect()
    peak = PeakMemory()
    run = {
        "naive": lambda: run_plain_merge(spark, Path(data), Path(work), batches, expert=False),
        "expert": lambda: run_plain_merge(spark, Path(data), Path(work), batches, expert=True),
        "lakelog": lambda: lakelog(spark, Path(data), Path(work), batches, vectors=False),
        "lakelog-dv": lambda: lakelog(spark, Path(data), Path(work), batches, vectors=True),
    }[name]
    results = run()
    sys.stdout.write(json.dumps({"contender": name, "peak_mb": round(peak.stop() / 1e6), "batches": results}) + "\n")


if __name__ == "__main__":
    main()
