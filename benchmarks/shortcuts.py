"""Measure what each shortcut saves on the workload that it was built for: ``python -m benchmarks shortcuts``.

One topic from ``init`` is run with and without the shortcut in turn, in a warm session.
"""

from __future__ import annotations

import contextlib
import os
import statistics
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from benchmarks.autocdc_files import generate_files, write_next_file
from benchmarks.measure import measure_block
from benchmarks.remote import Orders, serve
from benchmarks.script import start_stock_session
from benchmarks.table import Line, show
from lakelog import Lake
from lakelog.storage.local_tables import READER_VARIABLE

# Delivers the next changes, runs the topic, and returns the CPU and wall seconds of the run.
Run = Callable[[], tuple[float, float]]
MAX_FILES = 1000


def measure(work: Callable[[], object], folder: Path) -> tuple[float, float]:
    """Return the CPU and wall seconds of a call."""
    times: dict[str, float] = {}
    with measure_block(folder, times):
        work()
    return times["cpu_s"], times["wall_s"]


@contextlib.contextmanager
def load_parquet(spark, folder: Path, *, keys: int, changes: int, is_in_catalog: bool) -> Iterator[Run]:
    """Load Parquet files in a classic session: under a path, or in a catalog that is read only through Spark."""
    root = f"shop_{uuid.uuid4().hex}" if is_in_catalog else str(folder / "lake")
    if is_in_catalog:
        spark.sql(f"CREATE SCHEMA {root}")
    # The native writer takes only files that need no mapping.
    files = (rows.drop_columns("op") for rows in generate_files(keys, changes, MAX_FILES))
    write_next_file(folder / "in", next(files))

    def run() -> tuple[float, float]:
        write_next_file(folder / "in", next(files))
        return measure(lambda: Lake(spark, root).run(config), folder)

    with (
        mock.patch.dict(os.environ, {READER_VARIABLE: "spark"} if is_in_catalog else {}),
        # The commit by offsets is needed where the commit by keys is not available, as on Databricks.
        mock.patch("lakelog.storage.replace_on.is_supported", return_value=False),
    ):
        config = Lake(spark, root).init("orders", folder / "in", key_columns="id", order_by="version")
        Lake(spark, root).run(config)
        yield run


@contextlib.contextmanager
def load_over_connect(spark, folder: Path, *, keeps_client: bool) -> Iterator[Run]:
    """Load CSV files as the benchmark ``remote`` does: with one client, or with a new client for each run."""
    with serve(spark) as server, server.connect() as client:
        orders = Orders(server, folder)
        orders.run(client)

        def run() -> tuple[float, float]:
            orders.deliver()
            if keeps_client:
                return measure(lambda: orders.run(client), folder)
            cost = server.measure(orders.run)
            return cost.cpu, cost.wall

        yield run


@contextlib.contextmanager
def append_over_connect(spark, folder: Path) -> Iterator[Run]:
    """Append a small CSV file in each call of one client, as a notebook or a service does."""
    with serve(spark) as server, server.connect() as client:
        orders = Orders(server, folder, keys=100)
        topic = Lake(client, orders.schema).topic("orders")

        def run() -> tuple[float, float]:
            orders.deliver()
            return measure(lambda: topic.append(orders.files[-1]), folder)

        yield run


def do_nothing(*arguments, **options) -> None:
    """Stand in for a function whose caller falls back when it gets None."""


class Workload(NamedTuple):
    """A kind of run, and the attributes whose replacement turns off each of its shortcuts."""

    start: Callable[..., contextlib.AbstractContextManager[Run]]
    switches: dict[str, object]


NO_CLONE_REUSE = {"storage.workarounds.connect_clone.ClonePool._take_idle": do_nothing}
WORKLOADS = {
    "small": Workload(
        partial(load_parquet, keys=1000, changes=100, is_in_catalog=False),
        {"sources.native_files.append_parquet": do_nothing, "latest.upsert.Upsert.rewrites_most": False},
    ),
    "large": Workload(
        partial(load_parquet, keys=1_000_000, changes=10_000, is_in_catalog=True),
        {"latest.upsert.MAX_PREDICATE_OFFSETS": -1},
    ),
    "new-client": Workload(partial(load_over_connect, keeps_client=False), {"run.run.load_findings": do_nothing}),
    "one-client": Workload(partial(load_over_connect, keeps_client=True), NO_CLONE_REUSE),
    "appends": Workload(append_over_connect, NO_CLONE_REUSE),
}


def compare(spark, name: str, repeats: int) -> None:
    """Print the medians of a workload with all its shortcuts, and without each."""
    start, switches = WORKLOADS[name]
    variants = {
        "every shortcut": contextlib.nullcontext(),
        **{f"without {target}": mock.patch(f"lakelog.{target}", value) for target, value in switches.items()},
    }
    samples: dict[str, list[tuple[float, float]]] = {title: [] for title in variants}
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as folder, start(spark, Path(folder)) as run:
        run()
        for number in range(repeats):
            for title in reversed(variants) if number % 2 else variants:
                with variants[title]:
                    samples[title].append(run())
    base = statistics.median(cpu for cpu, _ in samples["every shortcut"])
    lines = []
    for title, times in samples.items():
        cpu, wall = zip(*times, strict=True)
        spread = f"{min(cpu):.1f} to {max(cpu):.1f} CPU s"
        lines.append(Line(title, statistics.median(cpu), statistics.median(wall), base, more=spread))
    show(name, lines)


def main(names: Sequence[str], repeats: int) -> None:
    """Measure the named workloads in one session."""
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    with (
        tempfile.TemporaryDirectory(prefix="lakelog-bench-") as warehouse,
        start_stock_session({"spark.sql.warehouse.dir": warehouse}) as spark,
    ):
        for name in names:
            compare(spark, name, repeats)
