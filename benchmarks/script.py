"""One scheduled job, in its own process: lakelog's CLI, or the script that a team would write instead.

``python -m benchmarks.script KIND ARGUMENT...`` runs it, and then prints the CPU seconds of all its processes.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

SCHEMA = (
    "id BIGINT, customer STRING, status STRING, qty INT, amount DECIMAL(12,2), ordered_on DATE, updated_at TIMESTAMP"
)
# A peer knows that its rows are short, so it does not need the small batches of `local_session`.
LARGE_BATCHES = {"spark.sql.parquet.columnarReaderBatchSize": "4096"}


def start_stock_session(more=()):
    """Start Spark with Delta, a 4 GB heap, the settings in ``more``, and otherwise Spark's own defaults."""
    from pyspark.sql import SparkSession

    from lakelog.storage.local_spark.prerequisites import fetch_delta_jars
    from lakelog.storage.session import DELTA_CONF, LOOPBACK

    jars = ",".join(map(str, fetch_delta_jars(print)))
    settings = {**DELTA_CONF, **LOOPBACK, "spark.jars": jars, "spark.driver.memory": "4g", **dict(more)}
    # Spark's web UI would otherwise listen on every interface.
    os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")
    return SparkSession.builder.config(map=settings | {"spark.sql.session.timeZone": "UTC"}).getOrCreate()


def upsert_with_spark(spark, file: str, table: str, *, is_first: bool = False) -> None:
    """Read a file, keep the newest row of each key, and MERGE it."""
    rows = spark.read.csv(file, SCHEMA, header=True) if file.endswith(".csv") else spark.read.parquet(file)
    rank = "row_number() OVER (PARTITION BY id ORDER BY updated_at DESC) AS rank"
    newest = rows.selectExpr("*", rank).filter("rank = 1").drop("rank")
    if is_first or not ("://" in table or Path(table).exists()):
        newest.write.format("delta").save(table)
        return
    newest.createOrReplaceTempView("changes")
    spark.sql(
        f"MERGE INTO delta.`{table}` t USING changes s ON t.id = s.id"
        " WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
    )


def upsert_with_delta_rs(file: str, table: str) -> None:
    """Do the same with DuckDB and delta-rs."""
    import duckdb
    from deltalake import DeltaTable, write_deltalake

    connection = duckdb.connect()
    connection.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
    newest = connection.sql(
        "FROM read_parquet($file) QUALIFY row_number() OVER (PARTITION BY id ORDER BY updated_at DESC) = 1",
        params={"file": file},
    ).to_arrow_table()
    if not Path(table).exists():
        write_deltalake(table, newest)
        return
    merge = DeltaTable(table).merge(newest, "t.id = s.id", source_alias="s", target_alias="t")
    merge.when_matched_update_all().when_not_matched_insert_all().execute()


def copy_with_jdbc(url: str, rows: str, table: str) -> None:
    """Read the table ``orders`` on two connections, and write it."""
    from lakelog import local_session
    from lakelog.sources.jdbc.dialects import PostgreSQL
    from lakelog.storage.local_spark.prerequisites import fetch_driver_jars

    spark = local_session(memory="2g")
    # Unlike spark.jars, this keeps the class archive in use.
    spark.sql(f"ADD JAR '{fetch_driver_jars(PostgreSQL.PACKAGE, print)[0]}'")
    options = {"driver": PostgreSQL.DRIVER, "fetchsize": "10000"}
    spark.read.jdbc(url, "orders", "id", 1, int(rows), 2, properties=options).write.format("delta").save(table)


def run(kind: str, arguments: list[str]) -> int:
    """Run a job. Except for ``lakelog`` and ``jdbc``, the arguments are pairs of a file and a table."""
    if kind == "lakelog":
        from lakelog.cli.main import main

        return main(arguments)
    if kind == "jdbc":
        copy_with_jdbc(*arguments)
        return 0
    pairs = list(zip(arguments[::2], arguments[1::2], strict=True))
    if kind == "delta-rs":
        for pair in pairs:
            upsert_with_delta_rs(*pair)
        return 0
    from lakelog import local_session

    if kind in ("s3", "s3-first"):
        # Java and the Parquet reader are tuned as for lakelog, but Delta has its default LogStore.
        config = {"spark.delta.logStore.class": "io.delta.storage.S3SingleDriverLogStore", **LARGE_BATCHES}
        upsert_with_spark(local_session(brief=True, s3=True, config=config), *pairs[0], is_first=kind == "s3-first")
        return 0
    spark = start_stock_session() if kind == "stock" else local_session(brief=kind == "brief", config=LARGE_BATCHES)
    for pair in pairs:
        upsert_with_spark(spark, *pair)
    return 0


if __name__ == "__main__":
    code = run(sys.argv[1], sys.argv[2:])
    from benchmarks.measure import read_cpu_seconds

    sys.stdout.write(f"\n{read_cpu_seconds()}\n")
    sys.exit(code)
