"""Compare runs of a published topic in a catalog with a MERGE script: ``scheduled --cases catalog``.

Unlike the other cases, these share one warm session, as the runs of a job cluster or of ``run --every`` do.
"""

from __future__ import annotations

import os
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from benchmarks.measure import read_cpu_seconds
from benchmarks.scheduled import check_rows, write_configuration, write_rows
from benchmarks.script import upsert_with_spark
from benchmarks.table import Line, show
from lakelog import Lake, local_session

KEYS, CHANGES = 100_000, 1_000
# Rounds that warm up the JVM, and the fewest that are measured. The median leaves out Delta's checkpoints.
WARM_UP_ROUNDS, MIN_ROUNDS = 1, 3


class Sample(NamedTuple):
    """The cost of one run."""

    cpu: float
    wall: float
    jobs: int


def measure(spark, work: Callable[[], object]) -> Sample:
    """Measure a call's CPU seconds, wall seconds and Spark jobs."""
    scheduler = spark._jsc.sc().dagScheduler()
    before = Sample(read_cpu_seconds(), time.perf_counter(), scheduler.numTotalJobs())
    work()
    return Sample(
        read_cpu_seconds() - before.cpu, time.perf_counter() - before.wall, scheduler.numTotalJobs() - before.jobs
    )


def write_batch(folder: Path, keys: int, number: int) -> Path:
    """Write the first load, or a later batch of changes, as a CSV file that is old enough to be trusted."""
    changes = min(CHANGES, keys) if number else None
    file = folder / "data" / f"{number}.csv"
    for written in (file, file.with_suffix(".parquet")):
        write_rows(written, keys, changes, number)
    os.utime(file, (1, 1))
    return file


def create_lake(spark, folder: Path, root: str) -> Callable[[], object]:
    """Create a published topic whose source is in the folder. Return the function that runs it."""
    write_configuration(folder, ["orders"])
    config = folder / "lakelog.toml"
    config.write_text(config.read_text().replace('"./lake"', f'"{root}"'))
    lake = Lake(spark, root)
    lake.apply(config)
    return lambda: lake.run(config, topic="orders")


def main(rounds: int, keys: int = KEYS) -> None:
    """Load the same files with the script, into a catalog and under a path, and print the medians."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        folder = Path(temporary)
        spark = local_session(config={"spark.sql.warehouse.dir": str(folder / "warehouse")})
        spark.sql("CREATE SCHEMA sales")
        roots = {"a catalog": "sales", "a local path": str(folder / "lake")}
        runs = {place: create_lake(spark, folder / place, root) for place, root in roots.items()}
        samples: dict[str, list[Sample]] = defaultdict(list)
        files = []
        for number in range(1 + WARM_UP_ROUNDS + max(rounds, MIN_ROUNDS)):
            files.append(write_batch(folder, keys, number))
            samples["script"].append(measure(spark, lambda: upsert_with_spark(spark, str(files[-1]), f"{folder}/t")))
            for place, run in runs.items():
                os.link(files[-1], folder / place / "in" / "orders" / files[-1].name)
                samples[f"lakelog run in {place}"].append(measure(spark, run))
                samples[f"lakelog run in {place}, nothing new"].append(measure(spark, run))
        for table in (f"delta.`{folder}/t`", "sales.orders_published", f"delta.`{folder}/lake/orders/published`"):
            check_rows(spark.table(table).toArrow(), files, table)
        spark.stop()
    medians = {
        name: Sample(*map(statistics.median, zip(*listed[1 + WARM_UP_ROUNDS :], strict=True)))
        for name, listed in samples.items()
    }
    lines = [
        Line(name, cpu, wall, None if name == "script" else medians["script"].cpu, more=f"{jobs:g} Spark jobs")
        for name, (cpu, wall, jobs) in medians.items()
    ]
    show(f"Warm session, {min(CHANGES, keys):,} changes into {keys:,} published keys", lines)
