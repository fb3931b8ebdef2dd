"""The systems in the merge benchmark. Each keeps the record with the highest version of each key."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable
from functools import cached_property, partial
from pathlib import Path

from lakelog import Lake, Topic, local_session
from lakelog.storage.local_spark import prerequisites

ICEBERG = "org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:1.12.0"
TITLES = {
    "iceberg": "Iceberg v3, deletion vectors",
    "iceberg-v2": "Iceberg v2, position deletes",
    "delta": "Delta MERGE, deletion vectors",
    "lakelog": "lakelog, default settings",
    "lakelog-dv": "lakelog, deletion vectors",
}
PROPERTIES = {
    "iceberg": {"write.merge.mode": "merge-on-read", "format-version": "3", "write.distribution-mode": "none"},
    "iceberg-v2": {"write.merge.mode": "merge-on-read"},
    "delta": {"delta.enableDeletionVectors": "true"},
}
COLUMNS = ("key", "payload", "version")
DIGEST = "count(*)", f"bit_xor(xxhash64({', '.join(COLUMNS)}))"
# The named steps of an operation, which are measured separately.
Steps = Iterable[tuple[str, Callable[[], object]]]


def start_session(contender: str, work: Path):
    """Start Spark with the same memory and cores for every contender. The part ``feed`` gets only 2 GB.

    ``iceberg`` has the best settings that we have found for it, which include stock JVM options. The others run on
    lakelog's session.
    """
    config = {}
    if contender.startswith("iceberg"):
        folder = prerequisites.get_cache_dir() / "jars" / ICEBERG.replace(":", "-")
        jars = prerequisites._fetch_jars(folder, [ICEBERG], "Iceberg", "50 MB", print)
        config = {
            "spark.jars": ",".join(map(str, jars)),
            "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            "spark.sql.catalog.iceberg": "org.apache.iceberg.spark.SparkCatalog",
            "spark.sql.catalog.iceberg.type": "hadoop",
            "spark.sql.catalog.iceberg.warehouse": str(work),
        }
    if contender == "iceberg":
        config |= {"spark.sql.shuffle.partitions": "4", "spark.driver.extraJavaOptions": ""}
    return local_session(master="local[2]", memory="2g" if contender == "feed" else "6g", config=config)


def link_copy(source: Path, target: Path) -> Path:
    """Copy a lake with hard links to its Parquet files, which never change."""

    def copy(old: str, new: str) -> None:
        (os.link if old.endswith(".parquet") else shutil.copy2)(old, new)

    return shutil.copytree(source, target, copy_function=copy)


class MergeTable:
    """An Iceberg or Delta table, updated by a MERGE from a deduplicated batch."""

    def __init__(self, spark, contender: str, folder: Path) -> None:
        self.spark = spark
        self.contender = contender
        self.folder = folder
        self.format = contender.partition("-")[0]
        if self.format == "iceberg":
            self.name = ".".join(f"`{part}`" for part in ("iceberg", *folder.parts[-2:]))
        else:
            self.name = f"delta.`{folder}`"

    def create(self, source: Path) -> Steps:
        """Create the table in key order, as lakelog does."""
        writer = self.spark.read.parquet(str(source)).select(*COLUMNS).orderBy("key").writeTo(self.name)
        for name, value in PROPERTIES[self.contender].items():
            writer = writer.tableProperty(name, value)
        yield "write", writer.using(self.format).create

    def upsert(self, source: Path) -> Steps:
        """Apply one batch."""
        rank = "row_number() OVER (PARTITION BY key ORDER BY version DESC) AS rank"
        winners = self.spark.read.parquet(str(source)).selectExpr("*", rank).filter("rank = 1").select(*COLUMNS)
        (winners if self.contender == "iceberg" else winners.hint("broadcast")).createOrReplaceTempView("winners")
        statement = (
            f"MERGE INTO {self.name} t USING winners s ON t.key = s.key"
            " WHEN MATCHED AND s.version > t.version THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        )
        yield "merge", lambda: self.spark.sql(statement).collect()

    def read(self):
        """Return the current rows."""
        return self.spark.table(self.name)


class LakelogTable:
    """A topic, updated by an append and a merge."""

    def __init__(self, spark, folder: Path) -> None:
        self.spark = spark
        self.folder = folder

    @cached_property
    def topic(self) -> Topic:
        """The lake's only topic."""
        return Lake(self.spark, str(self.folder)).topic("t")

    def create(self, source: Path) -> Steps:
        """Create the topic and append its first records."""
        rule = {"compaction.strategy": "column", "compaction.strategy.column": "version"}
        lake = Lake(self.spark, str(self.folder))
        lake.create_topic("t", key="STRING", value="payload STRING, version BIGINT", settings=rule)
        return list(self.upsert(source))[:1]

    def upsert(self, source: Path) -> Steps:
        """Apply one batch."""
        records = self.spark.read.parquet(str(source)).selectExpr("key", "struct(payload, version) AS value")
        return [("append", partial(self.topic.append, records)), ("merge", self.topic.merge)]

    def read(self):
        """Return the current rows."""
        return self.topic.latest()
