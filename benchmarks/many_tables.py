"""Replicate many small PostgreSQL tables in a warm session: ``python -m benchmarks tables``.

lakelog and the script take turns in one session, after both have warmed it up on other tables. The script is at its
best: it uses a thread for each core, is told which tables have changed, and does not materialize the source of a MERGE.
It has nothing to do if nothing is new, so that run is compared with its MERGE of one table.

CPU time leaves out the database server. The heap is measured after a collection, and resident memory before it. Both
belong to the whole session; their figures per table count only what the contender's own runs have added.
"""

from __future__ import annotations

import gc
import itertools
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import psutil
from pyspark.sql import DataFrame, SparkSession

from benchmarks.measure import read_cpu_seconds
from benchmarks.replicate import ORDERS
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.sources.jdbc import dialects
from lakelog.storage.local_spark.prerequisites import fetch_driver_jars
from tests.sources.databases.servers import PostgreSQL

ROWS = 1_000
CHANGED_ROWS = 20
PLACES = ("path", "catalog")
MATERIALIZE_SOURCE = "spark.databricks.delta.merge.materializeSource"
# Gives each case a folder and a schema of its own.
CASE_NUMBERS = itertools.count()


class Plan(NamedTuple):
    """What to measure. ``loads`` is the number of first loads, and ``repeats`` that of each later run."""

    counts: Sequence[int]
    places: Sequence[str]
    loads: int
    repeats: int
    warm_up_tables: int
    has_slot: bool
    has_script: bool
    parallel: int | None


class Counters(NamedTuple):
    """Totals since the session started, or the difference of two. ``cpu`` includes the JVM, Python and the workers."""

    jobs: float
    cpu: float
    jvm_cpu: float
    python_cpu: float
    wall: float


class Memory(NamedTuple):
    """Megabytes of Java's heap, and of the resident memory of all processes."""

    heap: float
    resident: float


class Sample(NamedTuple):
    """The cost of a run, the session's memory after it, and how much of that the contender has added so far."""

    cost: Counters
    memory: Memory
    added: Memory


def read_counters(spark: SparkSession) -> Counters:
    jvm = psutil.Process(spark._jvm.ProcessHandle.current().pid()).cpu_times()
    return Counters(
        jobs=spark._jsc.sc().dagScheduler().numTotalJobs(),
        cpu=read_cpu_seconds(),
        jvm_cpu=jvm.user + jvm.system,
        python_cpu=time.process_time(),
        wall=time.perf_counter(),
    )


def read_memory(spark: SparkSession) -> Memory:
    resident = 0
    for process in [psutil.Process(), *psutil.Process().children(recursive=True)]:
        with suppress(psutil.Error):
            resident += process.memory_info().rss
    gc.collect()
    spark._jvm.System.gc()
    # Spark releases broadcasts and cached blocks in the background, once a collection has found them unused.
    time.sleep(1)
    spark._jvm.System.gc()
    runtime = spark._jvm.Runtime.getRuntime()
    return Memory((runtime.totalMemory() - runtime.freeMemory()) / 1e6, resident / 1e6)


def add_driver(spark: SparkSession) -> None:
    """Let the calling thread load PostgreSQL's JDBC driver."""
    spark.sql(f"ADD JAR '{fetch_driver_jars(dialects.PostgreSQL.PACKAGE, print)[0]}'")


class Database:
    """Tables of orders. Each batch of updates has a later ``updated_at`` than any before."""

    def __init__(self, server: PostgreSQL, count: int) -> None:
        self.server = server
        self.tables = [f"t{index:03}" for index in range(count)]
        self.batch = 0
        server.execute("".join(ORDERS.format(rows=ROWS).replace("orders", table) for table in self.tables))

    @property
    def batch_time(self) -> str:
        """The ``updated_at`` of the newest batch, in SQL."""
        return f"timestamptz '2027-01-01' + interval '{self.batch} hours'"

    def update(self, tables: Sequence[str]) -> None:
        self.batch += 1
        step = ROWS // CHANGED_ROWS
        change = f"SET qty = qty + 1, updated_at = {self.batch_time} WHERE id % {step} = {self.batch % step}"
        self.server.execute("".join(f"UPDATE {table} {change};" for table in tables))

    def read(self, spark: SparkSession, table: str) -> DataFrame:
        options = {"driver": dialects.PostgreSQL.DRIVER, "user": "cdc", "fetchsize": "10000"}
        return spark.read.jdbc(self.server.url, table, properties=options)


class Contender:
    """Keeps a copy of a database in a folder, or in a schema of the catalog."""

    name: str

    def __init__(self, spark: SparkSession, database: Database, work: Path, place: str, plan: Plan) -> None:
        self.spark = spark
        self.database = database
        self.plan = plan
        self.folder = work / f"case{next(CASE_NUMBERS)}"
        self.folder.mkdir()
        self.schema = self.folder.name if place == "catalog" else None
        if self.schema:
            spark.sql(f"CREATE SCHEMA {self.schema}")
        self._added = Memory(0, 0)

    def run(self, changed: Sequence[str]) -> None:
        raise NotImplementedError

    def locate(self, table: str) -> str:
        """Return the SQL name of a table's copy."""
        raise NotImplementedError

    def measure(self, changed: Sequence[str]) -> Sample:
        memory_before = read_memory(self.spark)
        before = read_counters(self.spark)
        self.run(changed)
        cost = Counters(*(end - start for start, end in zip(before, read_counters(self.spark), strict=True)))
        memory = read_memory(self.spark)
        self._added = Memory(
            heap=self._added.heap + memory.heap - memory_before.heap,
            resident=self._added.resident + memory.resident - memory_before.resident,
        )
        return Sample(cost, memory, self._added)


class Script(Contender):
    """A JDBC read and a Delta write for each table, and later a MERGE of its changed rows."""

    name = "script"

    def locate(self, table: str) -> str:
        return f"{self.schema}.{table}" if self.schema else f"delta.`{self.folder / table}`"

    def run(self, changed: Sequence[str]) -> None:
        self.spark.conf.set(MATERIALIZE_SOURCE, "none")
        with ThreadPoolExecutor(
            self.spark.sparkContext.defaultParallelism, initializer=add_driver, initargs=[self.spark]
        ) as pool:
            list(pool.map(self._merge if self.database.batch else self._copy, changed))
        self.spark.conf.unset(MATERIALIZE_SOURCE)

    def _copy(self, table: str) -> None:
        writer = self.database.read(self.spark, table).write.format("delta")
        if self.schema:
            writer.saveAsTable(self.locate(table))
        else:
            writer.save(str(self.folder / table))

    def _merge(self, table: str) -> None:
        query = f"(SELECT * FROM {table} WHERE updated_at >= {self.database.batch_time}) changes"
        self.database.read(self.spark, query).createOrReplaceTempView(f"changes_{table}")
        self.spark.sql(
            f"MERGE INTO {self.locate(table)} t USING changes_{table} s ON t.id = s.id"
            " WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        )


class Lakelog(Contender):
    """``Lake.run`` with a ``[databases]`` section and the default settings."""

    name = "lakelog"

    def __init__(self, spark: SparkSession, database: Database, work: Path, place: str, plan: Plan) -> None:
        super().__init__(spark, database, work, place, plan)
        self.lake = Lake(spark, self.schema or self.folder / "lake")
        self.config = self.folder / "lakelog.toml"
        slot = 'slot = "lakelog"\n' if plan.has_slot else ""
        self.config.write_text(f'[databases.shop]\njdbc = "{database.server.url}"\nuser = "cdc"\n{slot}')

    def locate(self, table: str) -> str:
        return f"{self.schema}.{table}_published" if self.schema else f"delta.`{self.lake.root}/{table}/published`"

    def run(self, changed: Sequence[str]) -> None:
        options = {"parallel": self.plan.parallel} if self.plan.parallel else {}
        runs = self.lake.run(self.config, **options)
        published = {run.topic: run.counts["published"] for run in runs if run.counts.get("published")}
        if published != dict.fromkeys(changed, CHANGED_ROWS if self.database.batch else ROWS):
            raise SystemExit(f"{len(changed)} tables have changed, but the run published {published}.")


@contextmanager
def set_up(spark: SparkSession, work: Path, place: str, count: int, plan: Plan) -> Iterator[list[Contender]]:
    """Yield the contenders for a new database, and afterwards check that their tables equal it."""
    spark._jvm.org.apache.spark.sql.delta.DeltaLog.clearCache()
    with PostgreSQL() as server:
        database = Database(server, count)
        kinds = [Script, Lakelog] if plan.has_script else [Lakelog]
        contenders = [kind(spark, database, work, place, plan) for kind in kinds]
        yield contenders
        for table in database.tables:
            expected = sorted(database.read(spark, table).collect())
            for contender in contenders:
                if sorted(spark.table(contender.locate(table)).collect()) != expected:
                    raise SystemExit(f"{contender.locate(table)} differs from the database.")


def measure_round(contenders: Sequence[Contender], changed: Sequence[str]) -> dict[str, Sample]:
    """Measure one run of each contender. The one that goes first alternates."""
    in_turn = contenders[::-1] if contenders[0].database.batch % 2 else contenders
    return {each.name: each.measure(changed) for each in in_turn if changed or isinstance(each, Lakelog)}


def measure_updates(contenders: Sequence[Contender], count: int) -> dict[str, Sample]:
    """Update this many tables, and measure the runs that follow."""
    database = contenders[0].database
    database.update(database.tables[:count])
    return measure_round(contenders, database.tables[:count])


def compute_medians(rows: Sequence[Sequence[float]]) -> list[float]:
    return [statistics.median(column) for column in zip(*rows, strict=True)]


def report(title: str, rounds: Sequence[dict[str, Sample]], count: int, base: float | None = None) -> float | None:
    """Print the medians, in all and per table. Return the script's CPU seconds, or ``base`` if it did not run."""
    lines = []
    for name in (Script.name, Lakelog.name):
        samples = [each[name] for each in rounds if name in each]
        if not samples:
            continue
        cost = Counters(*compute_medians([sample.cost for sample in samples]))
        memory = Memory(*compute_medians([sample.memory for sample in samples]))
        added = Memory(*compute_medians([sample.added for sample in samples]))
        if name == Script.name:
            base = cost.cpu
        workers = max(0, cost.cpu - cost.jvm_cpu - cost.python_cpu)
        total = (
            f"{cost.jobs:g} jobs; CPU s of JVM {cost.jvm_cpu:.1f}, Python {cost.python_cpu:.1f}, workers {workers:.1f};"
            f" heap {memory.heap:.0f} MB, resident {memory.resident:.0f} MB"
        )
        per_table = (
            f"{cost.jobs / count:.1f} jobs; heap {added.heap / count:+.2f} MB,"
            f" resident {added.resident / count:+.1f} MB"
        )
        lines.append(Line(name, cost.cpu, cost.wall, base, more=total))
        lines.append(Line("  per table", cost.cpu / count, cost.wall / count, base and base / count, more=per_table))
    show(title, lines)
    return base


def measure_case(spark: SparkSession, work: Path, place: str, count: int, plan: Plan) -> None:
    """Measure the four kinds of run for one number of tables."""
    title = f"{count} tables, {place}, {'with' if plan.has_slot else 'without'} a slot"
    loads = []
    for _ in range(plan.loads - 1):
        with set_up(spark, work, place, count, plan) as contenders:
            loads.append(measure_round(contenders, contenders[0].database.tables))
    with set_up(spark, work, place, count, plan) as contenders:
        loads.append(measure_round(contenders, contenders[0].database.tables))
        report(f"{title}: first load", loads, count)
        base = None
        for what, changed in (
            (f"{CHANGED_ROWS} rows of every table changed", count),
            ("one table changed", 1),
            ("nothing new (the ratio is to the script's MERGE of one table)", 0),
        ):
            rounds = [measure_updates(contenders, changed) for _ in range(plan.repeats)]
            base = report(f"{title}: {what}", rounds, count, base)
    show(f"{title}: the published tables equal the database", [])


def warm_up(spark: SparkSession, work: Path, place: str, plan: Plan) -> None:
    """Take both contenders through a first load and two batches of updates."""
    with set_up(spark, work, place, plan.warm_up_tables, plan) as contenders:
        measure_round(contenders, contenders[0].database.tables)
        for _ in range(2):
            measure_updates(contenders, plan.warm_up_tables)


def main(plan: Plan) -> None:
    """Measure each number of tables in each place."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        work = Path(temporary)
        spark = local_session(config={"spark.sql.warehouse.dir": str(work / "warehouse")})
        add_driver(spark)
        for place in plan.places:
            if plan.warm_up_tables:
                warm_up(spark, work, place, plan)
            for count in plan.counts:
                measure_case(spark, work, place, count, plan)
        spark.stop()
