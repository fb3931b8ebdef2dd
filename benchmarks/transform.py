"""Measure what a source's transform costs: ``python -m benchmarks transform``.

Topics from ``init`` follow a Delta table in a warm session. Each figure is a whole run, including publishing.
"""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
import warnings
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

import pyarrow
from deltalake import write_deltalake

from benchmarks.shortcuts import Run, measure
from benchmarks.table import Line, show
from lakelog import Lake, LakelogWarning
from lakelog.model.spark_functions import F
from lakelog.storage.session import local_session

KEYS = 100_000
CHANGES = 10_000
COMMITS = 200
COMMIT_ROWS = 10
TOWNS = 1000
SELECT = "id, rev, zip, upper(item) AS item, qty * 2 AS net"


def clean(df):
    """Do what `SELECT` does."""
    return df.select("id", "rev", "zip", F.upper("item").alias("item"), (df.qty * 2).alias("net"))


def join_towns(df):
    """Join a Delta table of the catalog."""
    return df.join(df.sparkSession.table("towns"), "zip", "left").withColumn("net", df.qty * 2).drop("zip")


class Orders:
    """A bronze table, and a loaded topic that follows it with some options of ``init``."""

    def __init__(self, spark, folder: Path, **options) -> None:
        self._folder = folder
        self._lake = Lake(spark, str(folder / "lake"))
        self._events = 0
        self._commit(KEYS)
        choices = {"key_columns": "id", "order_by": "rev", "removed_rows": "ignore"}
        self._config = self._lake.init("orders", folder / "bronze", **choices, **options)
        self._lake.run(self._config)

    def _commit(self, rows: int) -> None:
        numbers = range(self._events, self._events + rows)
        self._events += rows
        columns = {
            "id": [number * 7919 % KEYS for number in numbers],
            "rev": list(numbers),
            "zip": [number % TOWNS for number in numbers],
            "item": [f"item {number % 97}" for number in numbers],
            "qty": [number % 11 for number in numbers],
        }
        write_deltalake(self._folder / "bronze", pyarrow.table(columns), mode="append")

    def run(self, commits: int, rows: int) -> tuple[float, float]:
        """Add commits of so many rows each, and return the CPU and wall seconds of the run that loads them."""
        for _ in range(commits):
            self._commit(rows)
        return measure(lambda: self._lake.run(self._config), self._folder / "lake")

    def check(self) -> None:
        """Fail unless the published table has the newest event of every key."""
        published = self._lake.spark.read.format("delta").load(str(self._folder / "lake" / "orders" / "published"))
        if tuple(published.selectExpr("count(*)", "min(rev)").first()) != (KEYS, self._events - KEYS):
            raise RuntimeError("The published table lacks some of the changes.")


def compare(title: str, runs: Mapping[str, Run], repeats: int) -> None:
    """Print the medians of runs that take turns after one round of warm-up. The first is the baseline."""
    samples: dict[str, list[tuple[float, float]]] = {name: [] for name in runs}
    for number in range(repeats + 1):
        for name in reversed(list(runs)) if number % 2 else runs:
            samples[name].append(runs[name]())
    base = statistics.median(cpu for cpu, _ in next(iter(samples.values()))[1:])
    lines = []
    for name, times in samples.items():
        cpu, wall = zip(*times[1:], strict=True)
        spread = f"{min(cpu):.1f} to {max(cpu):.1f} CPU s"
        lines.append(Line(name, statistics.median(cpu), statistics.median(wall), base, more=spread))
    show(title, lines)


def compare_with_select(spark, folder: Path, repeats: int) -> None:
    """Compare a transform with the same expressions in ``select``."""
    sides = {
        "select": Orders(spark, folder / "select", select=SELECT),
        "transform": Orders(spark, folder / "transform", transform=clean),
    }
    runs = {name: partial(orders.run, commits=1, rows=CHANGES) for name, orders in sides.items()}
    compare(f"{CHANGES:,} changes into {KEYS:,} keys (target: 1.15)", runs, repeats)
    for orders in sides.values():
        orders.check()


def compare_backlog(spark, folder: Path, repeats: int) -> None:
    """Compare a backlog of small commits with one commit of as many rows."""
    spark.sql(f"CREATE TABLE towns USING delta AS SELECT id AS zip, concat('town ', id) AS town FROM range({TOWNS})")
    orders = Orders(spark, folder / "lookup", transform=join_towns)
    runs = {
        "1 commit": partial(orders.run, commits=1, rows=COMMITS * COMMIT_ROWS),
        f"{COMMITS} commits": partial(orders.run, commits=COMMITS, rows=COMMIT_ROWS),
    }
    compare(f"{COMMITS * COMMIT_ROWS:,} changes with a lookup (target: 5)", runs, repeats)
    orders.check()


COMPARISONS = {"select": compare_with_select, "backlog": compare_backlog}


def main(names: Sequence[str], repeats: int) -> None:
    """Run the named comparisons in one session."""
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    warnings.simplefilter("ignore", LakelogWarning)
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as folder:
        with local_session("transform", config={"spark.sql.warehouse.dir": f"{folder}/warehouse"}) as spark:
            for name in names:
                COMPARISONS[name](spark, Path(folder), repeats)
