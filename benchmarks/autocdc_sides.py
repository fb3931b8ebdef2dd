"""AUTO CDC, lakelog and hand-written jobs. Each applies Parquet files of changes to a table in a new schema."""

from __future__ import annotations

import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path

import pyspark
from pyspark.sql import DataFrame, functions

from benchmarks.script import start_stock_session
from lakelog import Lake, Topic
from lakelog.api.binding.lake_context import system_clock
from lakelog.model.config import PUBLISHED_VECTORS
from lakelog.storage.catalog import DELETION_VECTORS
from lakelog.storage.operation_conf import SHUFFLE_PARTITIONS, SNAPSHOT_PARTITIONS
from lakelog.storage.versions import parse_series

# The classes of AUTO CDC are internal to Spark, so another series may have other ones.
SPARK_SERIES = (4, 3)
COLUMNS = ("id", "note", "amount", "version")
IS_DELETE = "op = 'D'"
UNPUBLISHED = {"publish.table": False}
CLASS_CACHE = "spark.sql.codegen.cache.maxEntries"
# As the platforms guide advises. Every side generates more classes in a run than Spark's default of 100.
CACHED_CLASSES = 1000


def start_session(folder: Path, more: Mapping[str, str] | None = None):
    """Start the session that the sides share, with the settings in ``more``, or exit if Spark is of another series."""
    if parse_series(pyspark.__version__) != SPARK_SERIES:
        raise SystemExit(f"This needs Spark 4.3, not {pyspark.__version__}. Run `nox -s autocdc`, which installs it.")
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    return start_stock_session(
        {
            "spark.master": "local[2]",
            "spark.log.level": "ERROR",
            "spark.ui.showConsoleProgress": "false",
            "spark.sql.warehouse.dir": str(folder / "warehouse"),
            "spark.sql.parquet.compression.codec": "zstd",
            CLASS_CACHE: str(CACHED_CLASSES),
            SNAPSHOT_PARTITIONS: "1",
            SHUFFLE_PARTITIONS: "2",
            **(more or {}),
        }
    )


def count_differences(rows, expected) -> int:
    """Count the keys whose row is missing, extra, duplicated or different."""

    def digest(frame):
        return frame.selectExpr("count(*)", "sum(CAST(xxhash64(*) AS DECIMAL(38)))").collect()

    # Equal digests spare two shuffles of both tables.
    if digest(rows) == digest(expected):
        return 0
    return len({row["id"] for row in rows.exceptAll(expected).union(expected.exceptAll(rows)).collect()})


def keep_newest(changes):
    """Keep each key's change with the highest version."""
    rank = "row_number() OVER (PARTITION BY id ORDER BY version DESC) AS rank"
    return changes.selectExpr("*", rank).filter("rank = 1").drop("rank")


class Side(ABC):
    """A way to keep the current rows in ``table``, which has deletion vectors by ``has_vectors``.

    With None, each side has its default.
    """

    columns = COLUMNS

    def __init__(self, spark, schema: str, *, has_vectors: bool | None = False) -> None:
        self.spark = spark
        self.schema = schema
        self.has_vectors = has_vectors
        self.table = f"{schema}.orders"
        spark.sql(f"CREATE SCHEMA {schema}")

    @abstractmethod
    def apply(self, file: Path) -> None:
        """Apply the newest file of a directory. The first call creates the tables."""

    def create_table(self, rows) -> None:
        """Create ``table`` with its first rows."""
        writer = rows.writeTo(self.table).using("delta")
        writer.tableProperty(DELETION_VECTORS, str(bool(self.has_vectors)).lower()).create()

    def read(self):
        """Return the current rows."""
        return self.spark.table(self.table).select(*self.columns)


class AutoCdc(Side):
    """An append to a bronze table, followed by the class that applies each batch of an AUTO CDC flow.

    A pipeline rejects a Delta target, so the class is called directly. That also spares it the pipeline's overhead.
    """

    def __init__(self, spark, schema: str, *, has_vectors: bool | None = False) -> None:
        super().__init__(spark, schema, has_vectors=has_vectors)
        self._handler = None
        self._batches = 0

    def apply(self, file: Path) -> None:
        """Append the file, and apply it as one batch."""
        changes = self.spark.read.parquet(str(file))
        if self._handler is None:
            self._handler = self._create_flow(changes)
        changes.write.format("delta").mode("append").saveAsTable(f"{self.schema}.bronze")
        self._handler.execute(changes._jdf, self._batches)
        self._batches += 1

    def _create_flow(self, changes):
        """Create the target and the table of deleted keys, as a pipeline does, and return their handler."""
        arguments = self._build_arguments("Type1", self.spark._jvm.scala.Option.empty())
        processor = self._classes.Scd1BatchProcessor(arguments, self._get_sequence_type(changes))
        empty = DataFrame(processor.extendMicrobatchRowsWithCdcMetadata(changes._jdf), self.spark).limit(0)
        (metadata,) = set(empty.columns) - set(changes.columns)
        identifiers = self._create_tables(empty.select("id", metadata), empty.select(*self.columns, metadata))
        return self._classes.Scd1ForeachBatchHandler(processor, *identifiers)

    @property
    def _classes(self):
        return self.spark._jvm.org.apache.spark.sql.pipelines.autocdc

    def _get_scala_object(self, name: str):
        return getattr(getattr(self._classes, f"{name}$"), "MODULE$")

    def _get_sequence_type(self, changes):
        return changes._jdf.schema().apply("version").dataType()

    def _list_columns(self, *names: str):
        return self.spark._jvm.PythonUtils.toSeq([self._classes.UnqualifiedColumnName(name) for name in names])

    def _select_columns(self, kind: str, *names: str):
        """Build the optional argument that includes or excludes some columns."""
        selection = getattr(self._classes, f"ColumnSelection${kind}Columns")(self._list_columns(*names))
        return self.spark._jvm.scala.Some(selection)

    def _build_arguments(self, scd_type: str, tracked):
        """Describe the flow: its key, its sequence, its type, its deletes, and its stored and tracked columns."""
        return self._classes.ChangeArgs(
            self._list_columns("id"),
            functions.col("version")._jc,
            self._get_scala_object(f"ScdType${scd_type}"),
            self.spark._jvm.scala.Some(functions.expr(IS_DELETE)._jc),
            self._select_columns("Exclude", "op"),
            tracked,
        )

    def _create_tables(self, auxiliary, target) -> list:
        """Create the flow's own table and its target from two empty frames, and return their identifiers."""
        name = f"{self.schema}.auxiliary"
        auxiliary.write.format("delta").saveAsTable(name)
        self.create_table(target)
        identify = self.spark._jsparkSession.sessionState().sqlParser().parseTableIdentifier
        return [identify(name), identify(self.table)]


class AutoCdcWithFeed(AutoCdc):
    """AUTO CDC into a table that writes a change data feed, as lakelog's published table does."""

    def create_table(self, rows) -> None:
        """Create ``table``, and enable its feed."""
        super().create_table(rows)
        self.spark.sql(f"ALTER TABLE {self.table} SET TBLPROPERTIES ('delta.enableChangeDataFeed' = 'true')")


class Lakelog(Side):
    """A topic from ``init``, read through its published table, or through its view if it has none."""

    clock = staticmethod(system_clock)

    def __init__(
        self, spark, schema: str, settings: Mapping[str, object] | None = None, *, has_vectors: bool | None = False
    ) -> None:
        super().__init__(spark, schema, has_vectors=has_vectors)
        if has_vectors is False:
            settings = {PUBLISHED_VECTORS: False, **(settings or {})}
        self._options: dict[str, object] = {"settings": settings}
        self._config = None
        self.last_run = None

    @property
    def topic(self) -> Topic:
        """The lake's only topic."""
        return Lake(self.spark, self.schema, clock=self.clock).topic("orders")

    def apply(self, file: Path) -> None:
        """Run the topic, which finds the file itself."""
        lake = Lake(self.spark, self.schema, clock=self.clock)
        if self._config is None:
            self._config = lake.init(
                "orders",
                file.parent,
                key_columns="id",
                order_by="version",
                delete_when=IS_DELETE,
                **self._options,
            )
        (self.last_run,) = lake.run(self._config)
        if self.last_run.published:
            self.table = self.last_run.published["table"]


class Script(Side):
    """The hand-written job. It compares versions, but a delete leaves nothing to compare a late update with."""

    def apply(self, file: Path) -> None:
        """Keep the newest change of each key, and MERGE it."""
        newest = keep_newest(self.spark.read.parquet(str(file)))
        if not self.spark.catalog.tableExists(self.table):
            self.create_table(newest.filter(f"NOT ({IS_DELETE})").select(*COLUMNS))
            return
        newest.createOrReplaceTempView("changes")
        self.spark.sql(
            f"""MERGE INTO {self.table} t USING changes s ON t.id = s.id
            WHEN MATCHED AND s.version >= t.version AND {IS_DELETE} THEN DELETE
            WHEN MATCHED AND s.version >= t.version THEN UPDATE SET *
            WHEN NOT MATCHED AND NOT ({IS_DELETE}) THEN INSERT *"""
        )


class Bare(Side):
    """Three statements that write lakelog's three tables, without a guard, a lease, counts or a change data feed."""

    def apply(self, file: Path) -> None:
        """Append the file, merge it into a table that keeps deletes as rows, and merge what changed there."""
        latest = f"{self.schema}.latest"
        run = int(file.stem)
        changes = self.spark.read.parquet(str(file))
        changes.write.format("delta").mode("append").saveAsTable(f"{self.schema}.bronze")
        newest = keep_newest(changes).selectExpr("*", f"{run} AS run")
        if not self.spark.catalog.tableExists(latest):
            newest.writeTo(latest).using("delta").tableProperty(DELETION_VECTORS, "true").create()
            live = self.spark.table(latest).filter(f"NOT ({IS_DELETE})")
            self.create_table(live.select(*COLUMNS))
            return
        newest.createOrReplaceTempView("changes")
        self.spark.sql(
            f"""MERGE INTO {latest} t USING changes s ON t.id = s.id
            WHEN MATCHED AND s.version >= t.version THEN UPDATE SET *
            WHEN NOT MATCHED THEN INSERT *"""
        )
        self.spark.sql(
            f"""MERGE INTO {self.table} t USING (SELECT * FROM {latest} WHERE run = {run}) s ON t.id = s.id
            WHEN MATCHED AND {IS_DELETE} THEN DELETE
            WHEN MATCHED THEN UPDATE SET *
            WHEN NOT MATCHED AND NOT ({IS_DELETE}) THEN INSERT *"""
        )
