"""The program that wrote tests/data/release-8613c0c6.tar.gz. Run it with release 0.8.0 and an empty FOLDER as argument.

With release 0.9.0, it wrote tests/data/release-97cc68f5-trials.tar.gz.

The archive holds the tables of a catalog schema. Two trials of the table ``production`` are in progress: ``orders``
has the old job's function, and ``careless`` has one that forgets to mask the addresses. During the trials, the job has
let a late event win for order 2, and someone has edited order 3.
"""

import sys
from pathlib import Path

from pyspark.sql import functions as F

from lakelog import Lake, local_session
from tests.compatibility.write_release_5fa898eb import NOW

SCHEMA = "release_8613c0c6"
BRONZE = f"{SCHEMA}.bronze"
PRODUCTION = f"{SCHEMA}.production"
FUNCTIONS = {"orders": "clean", "careless": "stamp"}


def stamp(rows):
    return rows.withColumn("updated_at", F.current_timestamp())


def clean(rows):
    return stamp(rows.withColumn("mail", F.regexp_replace("mail", ".*@", "***@")))


def send(spark, *events):
    """Append events of id, qty, rev and op to the source, and return them."""
    batch = spark.sql(
        f"SELECT *, concat('user', id, '@example.com') AS mail FROM VALUES {', '.join(map(str, events))}"
        " AS t(id, qty, rev, op)"
    )
    batch.coalesce(1).write.format("delta").mode("append").saveAsTable(BRONZE)
    return batch


def merge_by_hand(batch):
    """Apply a batch as the old job does, which never compares revisions."""
    spark = batch.sparkSession
    clean(batch).createOrReplaceTempView("batch")
    spark.sql(f"""
        MERGE INTO {PRODUCTION} t USING batch s ON t.id = s.id
        WHEN MATCHED AND s.op = 'D' THEN DELETE
        WHEN MATCHED THEN UPDATE SET *
        WHEN NOT MATCHED AND s.op != 'D' THEN INSERT *""")
    spark.catalog.dropTempView("batch")


def adopt(lake, topic, **options):
    return lake.adopt(
        topic,
        PRODUCTION,
        source=BRONZE,
        transform=f"tests.compatibility.write_release_8613c0c6:{FUNCTIONS[topic]}",
        key_columns="id",
        order_by="rev",
        delete_when="op = 'D'",
        starting_version=1,
        **options,
    )


def write(spark, folder):
    spark.sql(f"CREATE SCHEMA {SCHEMA} LOCATION '{folder / 'tables'}'")
    spark.sql(f"CREATE TABLE {PRODUCTION} (id INT, qty INT, rev INT, mail STRING, updated_at TIMESTAMP) USING delta")
    merge_by_hand(send(spark, *[(key, 10 * key, 1, "I") for key in range(1, 6)]))
    lake = Lake(spark, SCHEMA, clock=lambda: NOW)
    trials = [adopt(lake, topic, trial=True) for topic in FUNCTIONS]

    merge_by_hand(send(spark, (1, 11, 2, "U"), (2, 25, 5, "U"), (4, 40, 2, "D")))
    spark.sql(f"UPDATE {PRODUCTION} SET qty = -1 WHERE id = 3")
    merge_by_hand(send(spark, (2, 23, 3, "U"), (6, 60, 1, "I")))
    for trial in trials:
        lake.run(trial.configuration)


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
