"""Replicate a database: ``python -m benchmarks replicate``. It needs PostgreSQL's server programs.

The first load compares ``lakelog replicate`` with Spark's JDBC read and a Delta write. Each is a new process with a
2 GB driver, and the server's CPU time is left out of both. The part ``slot`` follows a small and a large table
through a slot, and ``net`` compares a day of the safety net for the large one with its first load.
"""

from __future__ import annotations

import contextlib
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import polars
import psutil
from pyspark.sql import SparkSession

from benchmarks.measure import measure_block, read_cpu_seconds
from benchmarks.scheduled import run_job
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.model.records import as_datetime
from lakelog.run import steps
from lakelog.sources.databases import safety_net
from lakelog.sources.databases.slot_feed import SlotReader
from lakelog.sources.jdbc.settings import JdbcSettings
from tests.sources.databases.servers import PostgreSQL

SMALL_TABLE = 100_000
SMALL_RUN = 1_000
LARGE_TRANSACTION = 1_000_000
PERIOD_MS = 3_600_000
DELETION_VECTORS = "delta.enableDeletionVectors = true"
ORDERS = """
CREATE TABLE orders (
    id bigint, customer text, status text, qty int, amount numeric(12, 2), ordered_on date,
    updated_at timestamptz
);
INSERT INTO orders SELECT i, 'customer-' || abs(hashint8(i)) % 100000, (ARRAY['new', 'paid', 'shipped'])[1 + i % 3],
    i % 20, abs(hashint8(i + 1)) % 100000 / 100.0, date '2025-01-01' + (i % 365)::int,
    timestamptz '2026-01-01' + i * interval '1 second'
FROM generate_series(1::bigint, {rows}) i;
ALTER TABLE orders ADD PRIMARY KEY (id);
VACUUM ANALYZE orders;
"""


def summarize(title: str, samples: list[tuple[float, float]], base: Line | None = None) -> Line:
    return Line(title, *map(statistics.median, zip(*samples, strict=True)), base and base.cpu)


def measure_first_load(work: Path, rows: int, repeats: int) -> None:
    """Load one table both ways, and check that the results are equal."""
    plain = []
    ours = []
    folder = work / "first"
    with PostgreSQL() as server:
        server.execute(ORDERS.format(rows=rows))
        for _ in range(repeats):
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            (folder / "lakelog.toml").write_text('root = "./lake"\n[session]\nmemory = "2g"\n')
            plain.append(run_job("jdbc", [f"{server.url}?user=cdc", rows, folder / "plain"]))
            ours.append(
                run_job("lakelog", ["replicate", server.url, "--user", "cdc", "--config", folder / "lakelog.toml"])
            )
    tables = (
        polars.read_delta(str(folder / name)).sort("id").to_arrow() for name in ("plain", "lake/orders/published")
    )
    expected, actual = tables
    if actual.num_rows != rows or actual.columns != expected.columns:
        raise SystemExit("The published table differs from the plain one.")
    base = summarize("JDBC read and Delta write", plain)
    show(f"First load of {rows:,} rows", [base, summarize("lakelog replicate", ours, base)])


class SlotReplica(NamedTuple):
    """A server whose table has this many rows, and the lake that follows it."""

    rows: int
    server: PostgreSQL
    lake: Lake
    toml: Path

    def time_run(self, changes: int) -> tuple[float, float]:
        """Return the CPU and wall seconds of a run that must load, merge and publish this many changes."""
        metrics = {}
        with measure_block(self.toml.parent / "unmeasured", metrics):
            (run,) = self.lake.run(self.toml)
        if run.counts.get("appended") != changes or run.counts.get("published") != changes:
            raise SystemExit(f"Expected {changes} changes, but the run reported {run.counts}.")
        return metrics["cpu_s"], metrics["wall_s"]

    def time_update(self, changes: int, step: int) -> tuple[float, float]:
        """Update every ``step``-th row from the newest on, in one transaction, and time the run that follows."""
        keys = f"SELECT {self.rows} - {step} * i FROM generate_series(0, {changes - 1}) i"
        self.server.execute(f"UPDATE orders SET qty = qty + 1 WHERE id IN ({keys})")
        cost = self.time_run(changes)
        (load,) = self.lake.topic("orders").loads(limit=1)
        if not str(load.position).startswith("log "):
            raise SystemExit(f"The run read {load.position}, and not the slot.")
        return cost


@dataclass
class BothSides:
    """The CPU seconds of lakelog and of a server, and the wall seconds, added up over some blocks."""

    server: PostgreSQL
    own_cpu: float = 0.0
    server_cpu: float = 0.0
    wall: float = 0.0

    def _read_server_cpu(self) -> float:
        """Count the connections that have ended, and so none of the server's background work."""
        time.sleep(0.1)
        pid = int(Path(self.server.folder, "data", "postmaster.pid").read_text().split()[0])
        times = psutil.Process(pid).cpu_times()
        return times.children_user + times.children_system

    @contextlib.contextmanager
    def measure(self) -> Iterator[None]:
        server_cpu = self._read_server_cpu()
        own_cpu = read_cpu_seconds()
        wall = time.perf_counter()
        yield
        self.wall += time.perf_counter() - wall
        self.own_cpu += read_cpu_seconds() - own_cpu
        self.server_cpu += self._read_server_cpu() - server_cpu


def show_both_sides(rows: int, first_load: BothSides, days: list[BothSides]) -> None:
    """Show the medians of the days beside the first load."""
    lines = []
    for side, read in {
        "lakelog": lambda cost: cost.own_cpu,
        "server": lambda cost: cost.server_cpu,
        "both sides": lambda cost: cost.own_cpu + cost.server_cpu,
    }.items():
        base = Line(f"{side}: first load", read(first_load), first_load.wall)
        lines += [base, summarize(f"{side}: a day of the safety net", [(read(day), day.wall) for day in days], base)]
    show(f"The safety net for {rows:,} rows", lines)


def measure_safety_net(replica: SlotReplica, first_load: BothSides, repeats: int) -> None:
    """Pass over the table by a simulated clock, with a run for each range of keys, and compare the published table.

    A short period stands for the day, so that no maintenance falls due.
    """
    now = replica.lake.clock()
    days = []
    lake = Lake(replica.lake.spark, replica.lake.root, clock=lambda: now)
    ranges = max(1, replica.rows // safety_net.RANGE_ROWS)

    def measure_calls(owner: object, name: str) -> contextlib.AbstractContextManager[object]:
        function = getattr(owner, name)

        def call(*arguments: object, **options: object) -> object:
            with days[-1].measure():
                return function(*arguments, **options)

        return mock.patch.object(owner, name, call)

    with (
        measure_calls(SlotReader, "_verify"),
        measure_calls(steps, "_prove_published"),
        mock.patch.object(JdbcSettings, "period_ms", PERIOD_MS),
        mock.patch.object(JdbcSettings, "find_next_turn", lambda source, after: after + PERIOD_MS),
    ):
        for _ in range(repeats):
            days.append(BothSides(replica.server))
            for _ in range(ranges):
                now += PERIOD_MS // ranges + 1
                (report,) = lake.run(replica.toml)
                if "missed" in report.counts:
                    raise SystemExit("The safety net found wrong rows.")
            if (
                report.schedule["compared_at"] != now
                or report.backlog[0]["verified_at"] != as_datetime(now).isoformat()
            ):
                raise SystemExit("The safety net did not finish its pass.")
    show_both_sides(replica.rows, first_load, days)


def load_replica(spark: SparkSession, work: Path, server: PostgreSQL, rows: int) -> tuple[SlotReplica, BothSides]:
    """Load a table for the first time, and give its published table deletion vectors. Also return the load's cost."""
    replica = SlotReplica(rows, server, Lake(spark, work / f"slot{server.port}"), work / f"slot{server.port}.toml")
    replica.toml.write_text(f'[databases.shop]\njdbc = "{server.url}"\nuser = "cdc"\nslot = "lakelog"\n')
    cost = BothSides(server)
    with cost.measure():
        own = Line(f"{rows:,} rows", *replica.time_run(rows))
    show("First load through a slot", [own])
    spark.sql(f"ALTER TABLE delta.`{replica.lake.root}/orders/published` SET TBLPROPERTIES ({DELETION_VECTORS})")
    return replica, cost


def measure_small_runs(replicas: list[SlotReplica], repeats: int, *, scattered: bool) -> None:
    """Alternate between the tables, so that the JVM is equally warm for both. The first round does not count."""
    samples = [[] for _ in replicas]
    for number in range(repeats + 1):
        for index in sorted(range(len(replicas)), reverse=number % 2 == 1):
            step = replicas[index].rows // SMALL_RUN if scattered else 1
            samples[index].append(replicas[index].time_update(SMALL_RUN, step))
    base = summarize(f"of {replicas[0].rows:,} rows", samples[0][1:])
    lines = [base, summarize(f"of {replicas[1].rows:,} rows", samples[1][1:], base)]
    show(f"A warm run after updates of {SMALL_RUN:,} {'scattered' if scattered else 'recent'} rows", lines)


def measure_changes(replicas: list[SlotReplica], repeats: int) -> None:
    """Measure runs after few updates and after many. The servers' CPU time is left out."""
    for scattered in (False, True):
        measure_small_runs(replicas, repeats, scattered=scattered)
    rows = replicas[1].rows
    count = min(rows, LARGE_TRANSACTION)
    cpu, wall = replicas[1].time_update(count, 1)
    line = Line(f"{count:,} updates of {rows:,} rows", cpu, wall, more=f"{count / wall:,.0f} changes a second")
    show("A run after one large transaction", [line])


def measure_slot(work: Path, rows: int, repeats: int, cases: list[str]) -> None:
    """Follow a small and a large table in a session with the default heap. The small one warms it up."""
    with PostgreSQL() as small, PostgreSQL() as large, ThreadPoolExecutor() as pool:
        # The large table is filled while Spark starts and loads the small one.
        filled = pool.submit(large.execute, ORDERS.format(rows=rows))
        small.execute(ORDERS.format(rows=SMALL_TABLE))
        spark = local_session()
        replicas = [load_replica(spark, work, small, SMALL_TABLE)[0]]
        filled.result()
        replica, first_load = load_replica(spark, work, large, rows)
        replicas.append(replica)
        if "slot" in cases:
            measure_changes(replicas, repeats)
        if "net" in cases:
            measure_safety_net(replica, first_load, repeats)


def main(rows: int, repeats: int, cases: list[str]) -> None:
    """Measure the cases ``first``, ``net`` and ``slot``."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        if "first" in cases:
            measure_first_load(Path(temporary), rows, repeats)
        if "slot" in cases or "net" in cases:
            measure_slot(Path(temporary), rows, repeats, cases)
