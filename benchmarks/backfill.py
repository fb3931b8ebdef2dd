"""Backfill a topic with a corrected mapping: ``python -m benchmarks.backfill [--rows N] [--repeats N]``.

The backfill changes 1% of the published rows. It is compared with the topic's first load, which is a run that appends,
merges and publishes the same CSV file. Everything first runs twice on a smaller file, to warm up the JVM.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
from pathlib import Path

from benchmarks.files import CONFIG, DIGEST, Sample, write_orders
from benchmarks.measure import measure_block
from benchmarks.script import SCHEMA
from benchmarks.table import Line, print_heading, show
from lakelog import Lake, local_session

WARM_UP_ROWS = 150_000
WARM_UP_ROUNDS = 2
CORRECTED = ["id", "customer", "status", "if(id % 100 = 0, qty + 1, qty) AS qty", "amount", "ordered_on", "updated_at"]


def measure_backfill(spark, rows: int) -> Sample:
    """Load a file and backfill it in a new lake, and check the published rows."""
    sample = Sample()
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as work:
        folder = Path(work, "in")
        folder.mkdir()
        path = write_orders(folder, "csv", rows)
        key, _, value = SCHEMA.partition(", ")
        source = {"directory": str(folder), "sync": False}
        config = {"topics": {"orders": {"key": key, "value": value, "settings": CONFIG, "sources": [source]}}}
        lake = Lake(spark, f"{work}/lake")
        lake.apply(config)
        with measure_block(Path(lake.root), sample.setdefault("first load", {})):
            lake.run(config)
        source["select"] = ", ".join(CORRECTED)
        with measure_block(Path(lake.root), sample.setdefault("backfill", {})):
            result = lake.backfill(config, topic="orders")
        expected = spark.read.schema(SCHEMA).csv(path, header=True).selectExpr(*CORRECTED)
        published = spark.read.format("delta").load(f"{lake.root}/orders/published")
        if tuple(published.selectExpr(*DIGEST).first()) != tuple(expected.selectExpr(*DIGEST).first()):
            raise SystemExit("The published rows differ from the corrected input.")
        if result.published.updated != len(range(0, rows, 100)):
            raise SystemExit(f"The backfill updated {result.published.updated:,} rows, and not 1% of them.")
    return sample


def build_lines(samples: list[Sample]) -> list[Line]:
    """Return the medians of both steps, with each repeat's CPU seconds as a remark."""
    base = statistics.median(sample["first load"]["cpu_s"] for sample in samples)
    lines = []
    for step in ("first load", "backfill"):
        cpu = [sample[step]["cpu_s"] for sample in samples]
        wall = statistics.median(sample[step]["wall_s"] for sample in samples)
        lines.append(Line(step, statistics.median(cpu), wall, base, more=" ".join(f"{item:.1f}" for item in cpu)))
    return lines


def main() -> None:
    """Parse the arguments and run."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.backfill", description=__doc__)
    parser.add_argument("--rows", type=int, default=300_000, help="rows in the file (default 300000)")
    parser.add_argument("--repeats", type=int, default=3, help="measured backfills (default 3)")
    options = parser.parse_args()
    print_heading()
    spark = local_session()
    for _ in range(WARM_UP_ROUNDS):
        measure_backfill(spark, min(options.rows, WARM_UP_ROWS))
    samples = [measure_backfill(spark, options.rows) for _ in range(options.repeats)]
    show(f"A backfill that corrects 1% of {options.rows:,} rows", build_lines(samples))


if __name__ == "__main__":
    main()
