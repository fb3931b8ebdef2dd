"""Measure ``lakelog run --every`` on a real Kafka broker: ``python -m benchmarks continuous``.

The topic has a published table. Unless it is small, all tables have deletion vectors. The peer is `benchmarks.stream`.
Each contender is a process of its own, and its table is checked against the messages at the end.
"""

from __future__ import annotations

import bisect
import contextlib
import datetime
import itertools
import json
import multiprocessing
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import psutil
from deltalake import DeltaTable

from benchmarks import scheduled
from benchmarks.script import SCHEMA, upsert_with_spark
from lakelog import Lake, local_session
from lakelog.model.names import TableRef
from lakelog.storage.deltars.table import Table

PARTS = ("latency", "cycle", "age", "idle")
RATE = 200
PARTITIONS = 3
SMALL_CHANGES = 100
BURSTS = 5
# Small files are combined every 40 cycles, so each figure of the measure age is the mean of as many.
WINDOW = 40
# No figure should grow beyond this ratio to its value at a tenth of the way: at cycle 200 of 2,000.
MAX_GROWTH = 1.2
IDLE_SECONDS = 60
TIMEOUT_SECONDS = 600
# A smaller table keeps the default, and has its file rewritten.
MIN_ROWS_FOR_DELETION_VECTORS = 100_000


@dataclass(frozen=True)
class Plan:
    """What to measure, and for how long. Traffic runs for ``seconds`` to warm up, and as long again to be measured.

    ``work`` is a new folder that keeps the tables and the processes' output.
    """

    rows: int
    seconds: int
    cycles: int
    parts: Sequence[str]
    work: Path | None = None


class Sample(NamedTuple):
    """The cost of one cycle, and the state of the processes after it."""

    cpu_seconds: float
    seconds: float
    megabytes: float
    threads: float
    open_files: float
    temporary_files: float
    reference_ms: float


class Feed:
    """Produces changes to random keys, and follows the commits of the table that receives them."""

    def __init__(self, servers: str, topic: str, table: Path, rows: int) -> None:
        from confluent_kafka import Producer

        self._producer = Producer({"bootstrap.servers": servers, "linger.ms": 20})
        self._topic = topic
        self._table = table
        self._rows = rows
        self._random = random.Random(0)
        self._version = DeltaTable(table).version()
        self.sent_ms: list[int] = []
        self.expected: dict[int, int] = {}
        # The time of each commit, and the newest produce time that the table has by then.
        self.commits: list[tuple[float, int]] = []

    def send(self, count: int) -> None:
        """Produce messages. ``updated_at`` is the produce time, so Delta's statistics show which have arrived."""
        now_ms = max(time.time_ns() // 1_000_000, self.sent_ms[-1] + 1 if self.sent_ms else 0)
        stamp = datetime.datetime.fromtimestamp(now_ms / 1000, datetime.UTC).isoformat(timespec="milliseconds")
        for _ in range(count):
            key = self._random.randrange(self._rows)
            self.expected[key] = len(self.sent_ms)
            row = {"id": key, "customer": f"customer-{key}", "status": "streamed", "qty": len(self.sent_ms)}
            row |= {"amount": 9.99, "ordered_on": "2026-01-01", "updated_at": stamp}
            self._producer.produce(self._topic, json.dumps(row), json.dumps({"id": key}))
            self.sent_ms.append(now_ms)
        self._producer.flush()

    def has_arrived(self) -> bool:
        """Read the table's new commits, and return whether it has the newest message."""
        while (file := self._table / "_delta_log" / f"{self._version + 1:020}.json").exists():
            added = [action["add"] for action in map(json.loads, file.read_text().splitlines()) if "add" in action]
            stamps = [json.loads(add["stats"])["maxValues"]["updated_at"] for add in added if add["dataChange"]]
            times = [datetime.datetime.fromisoformat(stamp.replace("Z", "+00:00")) for stamp in stamps]
            # Older rows come from the first load.
            if newest := [ms for at in times if (ms := round(at.timestamp() * 1000)) >= self.sent_ms[0]]:
                self.commits.append((file.stat().st_mtime, max(newest)))
            self._version += 1
        return bool(self.commits) and self.commits[-1][1] >= self.sent_ms[-1]

    def list_latencies(self, first: int) -> list[float]:
        """Return the seconds from produce to commit of the messages from number ``first`` on."""
        marks = [newest for _, newest in self.commits]
        return [self.commits[bisect.bisect_left(marks, sent)][0] - sent / 1000 for sent in self.sent_ms[first:]]

    def check_table(self) -> None:
        """Exit unless the table has the last message of each key, and all other keys."""
        table = Table(TableRef(path=str(self._table)))
        rows = table.select("SELECT id, qty FROM t WHERE status = 'streamed'")
        (total,) = table.select("SELECT count(*) AS n FROM t")
        if {row["id"]: row["qty"] for row in rows} != self.expected or total["n"] != self._rows:
            raise SystemExit(f"{self._table} does not have the rows that were produced.")


class Contender:
    """A process that keeps a table current, with its output in a file."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process = process
        self.log = log

    def list_processes(self) -> list[psutil.Process]:
        """List the process and its JVM."""
        parent = psutil.Process(self.process.pid)
        return [parent, *parent.children(recursive=True)]

    def read_cpu_seconds(self) -> float:
        """Return the CPU time that the processes have used. That of a child that has ended counts for its parent."""
        seconds = 0.0
        for process in self.list_processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                seconds += sum(process.cpu_times()[:4])
        return seconds

    def read_resources(self) -> tuple[float, int, int]:
        """Return the megabytes of memory, the threads and the file descriptors of the processes."""
        usages = []
        for process in self.list_processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                usages.append((process.memory_info().rss, process.num_threads(), process.num_fds()))
        memory, threads, descriptors = map(sum, zip(*usages, strict=True))
        return memory / 1e6, threads, descriptors

    def list_loads(self) -> list[float]:
        """Return the seconds of each of lakelog's cycles that appended something."""
        return [float(seconds) for seconds in re.findall(r" appended.*\(([\d.]+) s\)", self.log.read_text())]

    def wait_for(self, condition) -> None:
        """Poll until a condition holds. Exit if the process ends first."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"{self.process.args} stopped or is stuck:\n{self.log.read_text()[-3000:]}")
            time.sleep(0.05)

    def send(self, feed: Feed, count: int) -> None:
        """Produce messages while the process is paused, so that it finds them as one batch."""
        self.process.send_signal(signal.SIGSTOP)
        feed.send(count)
        self.process.send_signal(signal.SIGCONT)

    def load(self, feed: Feed, count: int) -> None:
        """Have messages loaded as one batch."""
        self.send(feed, count)
        self.wait_for(feed.has_arrived)


@contextlib.contextmanager
def start(folder: Path, *arguments: object) -> Iterator[Contender]:
    """Run a Python module for the length of a block."""
    log = folder / "output.log"
    temporary = folder / "tmp"
    shutil.rmtree(temporary, ignore_errors=True)
    temporary.mkdir()
    java_options = f"{os.environ.get('JDK_JAVA_OPTIONS', '')} -Djava.io.tmpdir={temporary}"
    environment = {**os.environ, "TMPDIR": str(temporary), "JDK_JAVA_OPTIONS": java_options}
    with log.open("w") as output:
        command = [sys.executable, "-m", *map(str, arguments)]
        process = subprocess.Popen(
            command, stdout=output, stderr=output, cwd=scheduled.REPOSITORY, env=environment, start_new_session=True
        )
    try:
        yield Contender(process, log)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def start_lakelog(folder: Path, every: str) -> Iterator[Contender]:
    """Run lakelog for the length of a block, and then stop it as a supervisor would."""
    options = ["--every", every, "--config", folder / "lakelog.toml", "--report", folder / "run.json"]
    with start(folder, "lakelog.cli.main", "run", "orders", *options) as contender:
        yield contender
        contender.process.terminate()
        if contender.process.wait(60):
            raise SystemExit(f"lakelog did not stop cleanly:\n{contender.log.read_text()[-3000:]}")


def prepare(folder: Path, servers: str, plan: Plan) -> None:
    """Load the same rows into a topic, and into a table that the stream and the cold script each get a copy of."""
    key, value = SCHEMA.split(", ", 1)
    has_vectors = json.dumps(plan.rows >= MIN_ROWS_FOR_DELETION_VECTORS)
    stream = f'{{kafka = "orders", bootstrap_servers = "{servers}", decode = {{key = "json", value = "json"}}}}'
    (folder / "lakelog.toml").write_text(
        f'root = "./lake"\n[topics.orders]\nkey = "{key}"\nvalue = "{value}"\nsources = ["./in", {stream}]\n'
        f'settings = {{"publish.table" = true, "deletion.vectors" = {has_vectors}, "unknown.columns" = "ignore"}}\n'
    )
    (base,) = scheduled.Comparison(folder, plan.rows).list_inputs("parquet")
    (folder / "in").mkdir()
    shutil.copy2(base, folder / "in")
    spark = local_session(kafka=True)
    lake = Lake(spark, str(folder / "lake"))
    lake.apply(folder / "lakelog.toml")
    lake.run(folder / "lakelog.toml")
    tables = [folder / "lake/orders/published"]
    if {"latency", "cycle"} & set(plan.parts):
        upsert_with_spark(spark, str(base), str(folder / "script-parquet"))
        tables.append(shutil.copytree(folder / "script-parquet", folder / "peer"))
    for table in tables:
        spark.sql(f"ALTER TABLE delta.`{table}` SET TBLPROPERTIES (delta.enableDeletionVectors = {has_vectors})")


def measure_latency(contender: Contender, feed: Feed, seconds: int) -> float:
    """Produce steadily, and return the median latency of the second half."""
    contender.load(feed, SMALL_CHANGES)
    started = time.monotonic()
    for tick in range(20 * seconds):
        feed.send(RATE // 10)
        time.sleep(max(0.0, started + (tick + 1) / 10 - time.monotonic()))
    contender.wait_for(feed.has_arrived)
    return statistics.median(feed.list_latencies(len(feed.sent_ms) - RATE * seconds))


def measure_cycle(contender: Contender, feed: Feed, count: int) -> tuple[float, float]:
    """Load one batch, and return the CPU and wall seconds of its cycle."""
    cpu = contender.read_cpu_seconds()
    earlier = len(contender.list_loads())
    contender.load(feed, count)
    contender.wait_for(lambda: len(contender.list_loads()) > earlier)
    return contender.read_cpu_seconds() - cpu, sum(contender.list_loads()[earlier:])


def sample_cycles(contender: Contender, feed: Feed, folder: Path) -> Iterator[Sample]:
    """Keep a process busy. Each batch is produced as soon as the last is published, while that cycle is ending."""
    cpu = contender.read_cpu_seconds()
    now = time.monotonic()
    contender.send(feed, SMALL_CHANGES)
    while True:
        contender.wait_for(feed.has_arrived)
        contender.send(feed, SMALL_CHANGES)
        earlier_cpu = cpu
        cpu = contender.read_cpu_seconds()
        earlier = now
        now = time.monotonic()
        temporary_files = sum(len(names) for _, _, names in os.walk(folder / "tmp"))
        yield Sample(cpu - earlier_cpu, now - earlier, *contender.read_resources(), temporary_files, time_reference())


def time_reference() -> float:
    """Return the CPU milliseconds of a fixed task, which tell a slower machine from a slower process."""
    start = time.thread_time()
    sorted({str(number * 7919 % 100_003): number for number in range(50_000)})
    return 1000 * (time.thread_time() - start)


def measure_age(contender: Contender, feed: Feed, folder: Path, cycles: int) -> None:
    """Run small cycles without a pause, and compare the last with those at a tenth of the way."""
    window = min(WINDOW, max(cycles // 10, 1))
    samples = sample_cycles(contender, feed, folder)
    names = [name.replace("_", " ") for name in Sample._fields]
    print_row(["cycle", *names, "live files"])
    means = {}
    for cycle in range(window, cycles + 1, window):
        means[cycle] = [statistics.mean(values) for values in zip(*itertools.islice(samples, window), strict=True)]
        live_files = sum(len(DeltaTable(log.parent).file_uris()) for log in (folder / "lake").glob("*/*/_delta_log"))
        print_row([cycle, *(f"{mean:.2f}" for mean in means[cycle]), live_files])
    contender.wait_for(feed.has_arrived)
    first = min(cycle for cycle in means if cycle >= cycles // 10)
    figures = list(zip(names, means[max(means)], means[first], strict=True))
    for name, last, base in figures:
        report(f"At cycle {max(means)}, and at cycle {first}: {name}", last, base)
    grown = [name for name, last, base in figures if last > MAX_GROWTH * base]
    sys.stdout.write(f"  More than {MAX_GROWTH} times the value at cycle {first}: {', '.join(grown) or 'nothing'}\n")


def print_row(cells: Sequence[object]) -> None:
    """Print a row of a table at once."""
    sys.stdout.write("".join(f"{cell:>17}" for cell in cells) + "\n")
    sys.stdout.flush()


def measure_idle(folder: Path, feed: Feed, seconds: int) -> None:
    """Measure a process that has started Spark, and then finds nothing in its directory and its Kafka topic."""
    with start_lakelog(folder, "10 seconds") as contender:
        measure_cycle(contender, feed, SMALL_CHANGES)
        # Java is still compiling.
        time.sleep(10)
        cpu = contender.read_cpu_seconds()
        time.sleep(seconds)
        report("Idle, every 10 seconds: percent of a core", 100 * (contender.read_cpu_seconds() - cpu) / seconds)


def report(what: str, figure: float, base: float | None = None) -> None:
    """Print a figure, with its baseline and their ratio."""
    comparison = "" if not base else f" {base:9.2f} {figure / base:7.2f}"
    sys.stdout.write(f"  {what:64} {figure:9.2f}{comparison}\n")
    sys.stdout.flush()


def measure_stream(folder: Path, servers: str, plan: Plan) -> float:
    """Return the peer's median latency."""
    feed = Feed(servers, "peer", folder / "peer", plan.rows)
    with start(folder, "benchmarks.stream", servers, folder / "peer") as contender:
        latency = measure_latency(contender, feed, plan.seconds)
    feed.check_table()
    report("Median seconds from produce to row, hand-written stream", latency)
    return latency


def measure_busy(folder: Path, feed: Feed, plan: Plan, peer_latency: float | None) -> None:
    """Measure the parts that share one warm process."""
    comparison = scheduled.Comparison(folder, plan.rows)
    script = comparison.run_script("changes", "script")[0] if "cycle" in plan.parts else None
    with start_lakelog(folder, "1 second" if "latency" in plan.parts else "0.2 seconds") as contender:
        measure_cycle(contender, feed, SMALL_CHANGES)
        if "latency" in plan.parts:
            latency = measure_latency(contender, feed, plan.seconds)
            report("Median seconds from produce to published row, and the stream's", latency, peer_latency)
            contender.wait_for(lambda: json.loads((folder / "run.json").read_text())["counts"] == {})
        if "cycle" in plan.parts:
            cycles = [measure_cycle(contender, feed, comparison.changes)[0] for _ in range(BURSTS)]
            title = f"CPU seconds for {comparison.changes:,} changes, and the cold script's"
            report(title, statistics.median(cycles), script)
        if "age" in plan.parts:
            measure_age(contender, feed, folder, plan.cycles)


def main(plan: Plan) -> None:
    """Measure the parts of a plan."""
    from tests.sources.kafka import broker, topics

    if unknown := sorted(set(plan.parts) - set(PARTS)):
        raise SystemExit(f"Unknown name {unknown[0]!r}. Choose from {', '.join(PARTS)}.")
    sys.stdout.write(f"Continuous runs: {RATE} messages a second into {plan.rows:,} keys (lakelog, baseline, ratio)\n")
    # Without this, a SIGTERM would leave the broker and the contender running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        folder = (plan.work or Path(temporary)).resolve()
        with broker.running(folder / "broker") as kafka:
            for name in ("orders", "peer"):
                topics.create(kafka, name, PARTITIONS)
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                pool.submit(prepare, folder, kafka.address, plan).result()
            peer_latency = measure_stream(folder, kafka.address, plan) if "latency" in plan.parts else None
            feed = Feed(kafka.address, "orders", folder / "lake/orders/published", plan.rows)
            if set(plan.parts) != {"idle"}:
                measure_busy(folder, feed, plan, peer_latency)
            if "idle" in plan.parts:
                measure_idle(folder, feed, min(plan.seconds, IDLE_SECONDS))
            feed.check_table()
