"""Ordinary MERGE jobs, from trial to switch. The reference is the old job, continued on a copy of its table."""

import re
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field

import pyarrow
import pytest
from deltalake import write_deltalake
from pyspark.sql import functions as F

from lakelog import Lake
from tests.adoption.shop import FIELDS, Folder, Kafka
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

# Events of id, qty, rev and op. The trial starts before the job reads day 2, and the switch before it reads day 3.
# Order 3 arrives again unchanged, and order 1 returns to an earlier quantity.
DAYS = {
    1: [(key, 10 * key, 1, "I") for key in range(1, 7)],
    2: [(1, 11, 2, "U"), (2, 20, 2, "D"), (3, 30, 1, "I"), (6, 61, 2, "U"), (7, 70, 1, "I")],
    3: [(1, 10, 3, "U"), (4, 41, 2, "D"), (8, 80, 1, "I")],
    4: [(3, 30, 1, "I"), (5, 51, 2, "U"), (7, 71, 2, "D"), (9, 90, 1, "I")],
    5: [(5, 52, 3, "U"), (10, 100, 1, "I")],
    6: [(6, 62, 3, "U"), (9, 91, 2, "D"), (11, 110, 1, "I")],
}
STAMPS = ("created_at", "updated_at")
INSERT = "WHEN NOT MATCHED THEN INSERT *"
UPSERT = f"WHEN MATCHED THEN UPDATE SET * {INSERT}"


class Bronze:
    """A table that another tool appends to."""

    mode = "append"

    def __init__(self, spark, folder):
        self.location = str(folder / "bronze")

    def send(self, day, events):
        rows = [dict(zip(FIELDS, (*event, day), strict=True)) for event in events]
        write_deltalake(self.location, pyarrow.Table.from_pylist(rows), mode=self.mode)


class Staging(Bronze):
    """A table that each batch overwrites."""

    mode = "overwrite"


@dataclass(frozen=True)
class Job:
    """A job, and the options of `adopt` that describe it. Its ``select`` or ``transform`` prepares each batch.

    Attributes:
        advice: The options that `compare` should suggest, which are then added.
        ties: The number of ties that it should report.
        differing: The number of keys that differ without the advice.
        tie_options: The options that keep later ties from changing a row. No advice names them, as they could hide
            a difference in the input.
    """

    columns: str
    clauses: str
    options: dict = field(default_factory=dict)
    feed: Callable = Bronze
    advice: dict = field(default_factory=dict)
    ties: int = 0
    differing: int = 0
    tie_options: dict = field(default_factory=dict)
    days: dict = field(default_factory=lambda: DAYS)

    def merge(self, spark, table, day):
        rows = ", ".join(str((*event, day)) for event in self.days[day])
        batch = spark.sql(f"FROM VALUES {rows} AS t({', '.join(FIELDS)})")
        batch = self.options.get("transform", lambda rows: rows)(batch).selectExpr(*self.options.get("select", "*"))
        batch.createOrReplaceTempView("batch")
        spark.sql(f"MERGE INTO {table} t USING batch s ON t.id = s.id {self.clauses}")
        spark.catalog.dropTempView("batch")


def clean(rows):
    towns = rows.sparkSession.sql("FROM VALUES (0, ' berlin'), (1, 'hamburg ') AS towns(zip, town)")
    located = rows.withColumn("zip", rows.qty % 3).join(towns, "zip", "left").drop("zip", "rev", "op")
    cleaned = located.filter("qty != 80").withColumn("town", F.initcap(F.trim("town")))
    return cleaned.withColumn("updated_at", F.current_timestamp())


# It leaves the ordering open, so `adopt` would stop if it proposed updated_at.
LOOKUP = Job("id BIGINT, qty BIGINT, town STRING, updated_at TIMESTAMP", UPSERT, {"transform": clean, "order_by": None})
JOBS = {
    "cleans_in_pyspark_with_a_lookup_a_clock_and_no_ordering": LOOKUP,
    "deletes_on_op_with_computed_columns_and_a_clock": Job(
        "id BIGINT, rev BIGINT, day BIGINT, net BIGINT, gross BIGINT, updated_at TIMESTAMP",
        "WHEN MATCHED AND s.op = 'D' THEN DELETE WHEN MATCHED AND s.rev > t.rev THEN UPDATE SET *"
        " WHEN NOT MATCHED AND s.op != 'D' THEN INSERT *",
        {
            "order_by": "rev",
            "delete_when": "op = 'D'",
            "select": ["*", "qty * 2 AS net", "net + 1 AS gross", "current_timestamp() AS updated_at"],
        },
        tie_options={"change_only": "day,updated_at"},
        ties=1,
    ),
    "compares_a_hash": Job(
        "id BIGINT, qty BIGINT, hash STRING, created_at TIMESTAMP, updated_at TIMESTAMP",
        "WHEN MATCHED AND s.hash != t.hash THEN UPDATE SET qty = s.qty, hash = s.hash, updated_at = s.updated_at"
        f" {INSERT}",
        {"select": ["id", "qty", "md5(string(qty)) AS hash", "now() AS created_at", "created_at AS updated_at"]},
        feed=Folder,
        advice={"insert_only": "created_at", "change_only": "updated_at"},
        # Orders 1 and 6 are updated, but order 1 then has a pending change.
        differing=1,
    ),
    "only_inserts": Job("id BIGINT, qty BIGINT, day BIGINT", INSERT, {"insert_only": "*"}),
    "reads_a_staging_table_and_leaves_a_default": Job(
        "id BIGINT, qty BIGINT, state STRING NOT NULL DEFAULT 'new'",
        "WHEN MATCHED THEN UPDATE SET qty = s.qty WHEN NOT MATCHED THEN INSERT (id, qty) VALUES (s.id, s.qty)",
        feed=Staging,
    ),
}


def read_rows(spark, table, before=None):
    """Return the rows by id. Two jobs read different clocks, so a stamp that is not from ``before`` becomes "new"."""
    collected = spark.table(table).collect()
    rows = {row["id"]: row.asDict() for row in collected}
    assert len(rows) == len(collected)
    for key, row in rows.items() if before else ():
        row.update({name: "new" for name in STAMPS if row.get(name) and row[name] != before.get(key, {}).get(name)})
    return rows


def play(job, lake, feed, folder):
    spark = lake.spark
    path = str(folder / "orders")
    production = f"delta.`{path}`"
    reference = f"delta.`{folder}/copy`"
    features = "TBLPROPERTIES (delta.feature.allowColumnDefaults = 'supported')" if "DEFAULT" in job.columns else ""
    spark.sql(f"CREATE TABLE {production} ({job.columns}) USING delta {features}")
    feed.send(1, DAYS[1])
    job.merge(spark, production, 1)
    feed.send(2, DAYS[2])

    options = {"source": feed.location, "key_columns": "id", "order_by": "none", "delete_when": "none", **job.options}
    trial = lake.adopt("orders", path, **options, trial=True)
    assert "uncertain whether the old job has read them" in " ".join(trial.notes)
    job.merge(spark, production, 2)
    feed.send(3, DAYS[3])
    (compared,) = lake.compare(trial.configuration, topic="orders", with_table=path)
    assert (compared.mistakes, compared.unexplained, compared.ties) == (0, job.differing, job.ties), compared.describe()
    assert dict(re.findall(r"""with (\w+)=['"](.*?)['"]""", " ".join(compared.warnings))) == job.advice
    assert job.advice or job.ties or not compared.warnings

    before = read_rows(spark, production)
    shutil.copytree(path, folder / "copy")
    switched = lake.adopt("orders", path, **options, **job.advice, correct=True)
    if job.tie_options:
        lake.adopt("orders", path, **options, **job.tie_options)
    job.merge(spark, reference, 3)
    assert read_rows(spark, production, before) == read_rows(spark, reference, before)
    assert (switched.corrected, switched.kept, switched.applied) == (0, job.ties, compared.pending)

    feed.send(4, DAYS[4])
    lake.run(switched.configuration)
    job.merge(spark, reference, 4)
    assert read_rows(spark, production, before) == read_rows(spark, reference, before)


@pytest.mark.parametrize("job", JOBS.values(), ids=JOBS)
def test_production_ends_as_the_old_job_would_leave_it(job, lake, spark, tmp_path):
    play(job, lake, job.feed(spark, tmp_path), tmp_path)


@pytest.mark.integration
def test_the_lookup_reads_kafka(lake, spark, tmp_path):
    with running(tmp_path / "broker") as broker:
        play(LOOKUP, lake, Kafka(spark, broker), tmp_path)


@pytest.mark.integration
def test_the_lookup_reads_a_folder_into_a_catalog_over_spark_connect(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client:
        play(LOOKUP, Lake(client, schema), Folder(client, tmp_path), tmp_path)
