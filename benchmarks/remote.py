"""Compare lakelog with a MERGE script on a user's own Spark: ``python -m benchmarks remote``.

A session with only Delta's extension and catalog serves Spark Connect. The lake is a schema of its catalog, so nothing
is read without Spark. Each measured call gets a new client session, after the caches of Delta and lakelog were cleared,
as a scheduled job on a shared cluster does.
"""

from __future__ import annotations

import contextlib
import os
import random
import statistics
import sys
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from benchmarks.measure import read_cpu_seconds
from benchmarks.script import start_stock_session
from benchmarks.table import Line, show
from lakelog import Lake
from lakelog.storage import commit_cache, location
from lakelog.storage.operation_conf import ADAPTIVE, SHUFFLE_PARTITIONS, SNAPSHOT_PARTITIONS, WRITER_CONF, WRITER_TUNING
from lakelog.storage.workarounds import conf_requests
from lakelog.storage.workarounds.connect_client import ignore_repeated_close

KEYS = 100_000
CHANGES = 1_000
# The measured batches of changes in a round.
BATCHES = 2
# The runs with nothing new in a round. Each commits twice to the runs table, so one of five writes its checkpoint.
IDLE_RUNS = 5
KEY = "id BIGINT"
VALUE = "customer STRING, version BIGINT"
# Every setting that lakelog applies to the MERGE of a small table.
TUNED = {
    **WRITER_CONF,
    **WRITER_TUNING,
    SNAPSHOT_PARTITIONS: "1",
    SHUFFLE_PARTITIONS: "1",
    ADAPTIVE: "false",
    "spark.databricks.delta.merge.materializeSource": "none",
}
# A Connect server gives each session its own Python workers and class loader, but PySpark turns that off in its JVM.
ISOLATED_SESSIONS = {"spark.sql.artifact.isolation.enabled": "true"}
# The requests that a client waits for.
ROUND_TRIPS = ("ExecutePlan", "AnalyzePlan", "Config", "CloneSession")


class Cost(NamedTuple):
    """The cost of one call. CPU seconds are those of the client and the server together."""

    jobs: float
    tasks: float
    round_trips: float
    cpu: float
    wall: float


class Server:
    """A Spark Connect server on loopback, in the JVM of a classic session."""

    def __init__(self, spark, port: int) -> None:
        self._spark = spark
        self._port = port

    @contextlib.contextmanager
    def connect(self, *, is_stock: bool = True):
        """Yield a new client. A stock one has Spark's default for each SQL setting that the server has tuned."""
        from pyspark.sql.connect.session import SparkSession

        client = SparkSession.builder.remote(f"sc://127.0.0.1:{self._port}").create()
        ignore_repeated_close(client)
        try:
            for name, _ in self._spark.sparkContext.getConf().getAll():
                is_tuning = name.startswith(("spark.sql.", "spark.databricks.")) and ".catalog." not in name
                if is_stock and is_tuning and client.conf.isModifiable(name):
                    client.conf.unset(name)
            yield client
        finally:
            client.stop()

    def measure(self, work: Callable[..., object]) -> Cost:
        """Call ``work`` with a new client, and return the cost."""
        self._spark._jvm.org.apache.spark.sql.delta.DeltaLog.clearCache()
        commit_cache._commits.clear()
        location._schema_locations.clear()
        context = self._spark._jsc.sc()
        with self.connect() as client, contextlib.ExitStack() as patches:
            stub = client.client._stub
            calls = [
                patches.enter_context(mock.patch.object(stub, name, wraps=getattr(stub, name))) for name in ROUND_TRIPS
            ]

            def read_totals() -> Cost:
                return Cost(
                    jobs=context.dagScheduler().numTotalJobs(),
                    tasks=context.taskScheduler().nextTaskId(),
                    round_trips=sum(call.call_count for call in calls),
                    cpu=read_cpu_seconds(),
                    wall=time.perf_counter(),
                )

            before = read_totals()
            work(client)
            return Cost(*(end - start for start, end in zip(before, read_totals(), strict=True)))


@contextlib.contextmanager
def serve(spark) -> Iterator[Server]:
    """Serve Spark Connect from a classic session's JVM. In the block, PySpark builds Connect plans."""
    import delta.connect.exceptions  # noqa: F401 - so that conflicts arrive as Delta's own errors

    jvm = spark._jvm
    # Py4J cannot inspect SparkEnv, which refers to classes that PySpark 4.3 does not ship.
    settings = spark._jsc.sc().conf()
    settings.set("spark.connect.grpc.binding.address", "127.0.0.1")
    settings.set("spark.connect.grpc.binding.port", "0")
    service = getattr(getattr(jvm.org.apache.spark.sql.connect.service, "SparkConnectService$"), "MODULE$")
    service.start(spark._jsc.sc())
    try:
        with mock.patch.dict(os.environ, SPARK_CONNECT_MODE_ENABLED="1"):
            yield Server(spark, service.localPort())
    finally:
        service.stop(jvm.scala.Option.empty(), jvm.scala.Option.empty())


class Orders:
    """A topic as ``init`` sets it up in a new schema, and the directory of CSV files that feeds it."""

    def __init__(self, server: Server, folder: Path, keys: int = KEYS) -> None:
        self.schema = f"shop_{uuid.uuid4().hex}"
        self.files: list[Path] = []
        self.versions: dict[int, int] = {}
        self._keys = keys
        self._inbox = folder / self.schema
        self._inbox.mkdir()
        self.deliver()
        with server.connect() as spark:
            spark.sql(f"CREATE SCHEMA {self.schema}")
            self._config = Lake(spark, self.schema).init("orders", self._inbox, key_columns="id", order_by="version")

    def deliver(self) -> None:
        """Write every key the first time, and then scattered changes."""
        number = len(self.files)
        keys = range(number, self._keys + number, max(self._keys // CHANGES, 1)) if number else range(self._keys)
        file = self._inbox / f"{number:04}.csv"
        customers = random.Random(number)
        lines = (f"{key},customer-{customers.randrange(100_000)},{number}\n" for key in keys)
        file.write_text("id,customer,version\n" + "".join(lines))
        # A run does not rely on the modification time of a file that has just been written.
        os.utime(file, (number + 1, number + 1))
        self.files.append(file)
        self.versions |= dict.fromkeys(keys, number)

    def run(self, spark) -> None:
        """Run the topic."""
        (self.report,) = Lake(spark, self.schema).run(self._config)
        if not self.report.is_idle:
            self._earlier_version = self.report.before["silver"]

    def restore(self, spark) -> None:
        """Restore the version of the latest table from before the last changes."""
        Lake(spark, self.schema).topic("orders").restore(self._earlier_version, publish=False)

    def read_versions(self, spark, table: str = "orders_published") -> dict[int, int]:
        """Return the version of each key in a table."""
        rows = spark.table(f"{self.schema}.{table}").toArrow()
        return dict(zip(rows["id"].to_pylist(), rows["version"].to_pylist(), strict=True))


class Script:
    """The hand-written job: keep the newest row of each key in the last file, and MERGE it."""

    def __init__(self, orders: Orders, name: str, settings: Mapping[str, str]) -> None:
        self.name = name
        self._orders = orders
        self._table = f"{orders.schema}.{name}"
        self._settings = settings

    def run(self, spark) -> None:
        """Load the last file."""
        conf_requests.write(spark, self._settings)
        rows = spark.read.csv(str(self._orders.files[-1]), f"{KEY}, {VALUE}", header=True)
        rank = "row_number() OVER (PARTITION BY id ORDER BY version DESC) AS rank"
        newest = rows.selectExpr("*", rank).filter("rank = 1").drop("rank")
        if len(self._orders.files) == 1:
            newest.write.format("delta").saveAsTable(self._table)
            return
        newest.createOrReplaceTempView("changes")
        spark.sql(
            f"MERGE INTO {self._table} t USING changes s ON t.id = s.id"
            " WHEN MATCHED AND s.version >= t.version THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        )

    def restore(self, spark) -> None:
        """Take back the last file."""
        conf_requests.write(spark, self._settings)
        spark.sql(f"RESTORE TABLE {self._table} TO VERSION AS OF {len(self._orders.files) - 2}")


def measure_round(server: Server, folder: Path) -> Iterator[tuple[str, str, Cost]]:
    """Take a new topic and the scripts' tables through every case. Yield each case, its contender and the cost."""
    orders = Orders(server, folder)
    scripts = {"script": Script(orders, "stock", {}), "script with lakelog's settings": Script(orders, "tuned", TUNED)}
    contenders = {**scripts, "lakelog": orders}
    # The second run reads again what the first publish has changed, which happens only once in a topic's life.
    for case in ("First load", None, *[f"{CHANGES:,} changes"] * BATCHES):
        if case != "First load":
            orders.deliver()
        for name, contender in contenders.items():
            cost = server.measure(contender.run)
            if case is not None:
                yield case, name, cost
    for _ in range(IDLE_RUNS):
        yield "Nothing new", "lakelog", server.measure(orders.run)
    with server.connect() as spark:
        for table in ("orders_published", *(script.name for script in scripts.values())):
            if orders.read_versions(spark, table) != orders.versions:
                raise SystemExit(f"{table} has wrong rows.")
    for name, contender in contenders.items():
        yield "Restore by version", name, server.measure(contender.restore)


def main(rounds: int) -> None:
    """Print the medians of so many rounds, after one that warms up Java."""
    samples: dict[str, dict[str, list[Cost]]] = defaultdict(lambda: defaultdict(list))
    # The workers that parse CSV need PyArrow, as a platform provides it.
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        spark = start_stock_session({"spark.sql.warehouse.dir": f"{temporary}/warehouse", **ISOLATED_SESSIONS})
        with serve(spark) as server:
            for number in range(1 + rounds):
                for case, name, cost in measure_round(server, Path(temporary)):
                    if number:
                        samples[case][name].append(cost)
        spark.stop()
    for case, by_name in samples.items():
        medians = {name: Cost(*map(statistics.median, zip(*costs, strict=True))) for name, costs in by_name.items()}
        base = medians["script"].cpu if "script" in medians else None
        lines = []
        for name, (jobs, tasks, round_trips, cpu, wall) in medians.items():
            most_jobs = max(cost.jobs for cost in by_name[name])
            counts = f"{jobs:g} jobs (at most {most_jobs:g}), {tasks:g} tasks, {round_trips:g} round trips"
            lines.append(Line(name, cpu, wall, base, more=counts))
        show(f"{case}, {KEYS:,} published keys, Spark Connect and a catalog", lines)
