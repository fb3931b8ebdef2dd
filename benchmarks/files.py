"""Load one large file of seven typed columns: ``python -m benchmarks.files [--cases NAME...] [--cores 1 2]``.

An append is compared with Spark's reader and a Delta write. A load is an append, a merge and a publish, and is compared
with the script that keeps each key's newest row. Each number of cores gets its own process, pinned to that many, with
the default heap. Everything first runs on a smaller file, to warm up the JVM.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import statistics
import sys
import tempfile
from collections.abc import Callable, Collection
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from benchmarks.measure import measure_block
from benchmarks.script import SCHEMA, upsert_with_spark
from benchmarks.table import Line, print_heading, show

# The default number of rows of each case.
CASES = {"csv-append": 2_000_000, "ndjson-append": 1_000_000, "parquet-load": 2_000_000, "csv-load": 2_000_000}
WARM_UP_ROWS = 150_000
CONFIG = {"compaction.strategy": "column", "compaction.strategy.column": "updated_at", "publish.table": True}
DIGEST = "count(*)", "sum(CAST(xxhash64(id, customer, status, qty, amount, ordered_on, updated_at) AS DECIMAL(38)))"
# The CPU and wall seconds of each step.
Sample = dict[str, dict[str, float]]


def write_orders(folder: Path, form: str, rows: int) -> str:
    """Write a file of orders with DuckDB. Their keys are unique, and in scattered order."""
    import duckdb

    path = folder / f"{rows}.{form}"
    time = "TIMESTAMPTZ '2026-01-01 00:00:00+00'" if form == "parquet" else "TIMESTAMP '2026-01-01'"
    query = f"""
        SELECT i * 2654435761 % {rows} AS id, 'Customer ' || i * 7919 % 50000 AS customer,
            ['new', 'paid', 'shipped'][i % 3 + 1] AS status, (i % 100)::INT AS qty,
            (i % 99991 / 100)::DECIMAL(12,2) AS amount, DATE '2026-01-01' + (i % 365)::INT AS ordered_on,
            {time} + to_seconds(i) AS updated_at
        FROM range({rows}) AS numbers(i)"""
    if not path.exists():
        duckdb.execute(
            f"SET enable_progress_bar = false; COPY ({query}) TO '{path}' (FORMAT {form.removeprefix('nd')})"
        )
    return str(path)


def measure_file(path: str, kinds: Collection[str], cores: int, checkout: Path | None) -> Sample:
    """Run the steps of ``append`` and ``load`` and their baselines on a file, and check that the rows are equal."""
    sys.path[:0] = [str(checkout)] if checkout else []
    from lakelog import Lake, local_session

    if hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:cores])
    spark = local_session(master=f"local[{cores}]")
    sample = Sample()
    with tempfile.TemporaryDirectory(dir=Path(path).parent) as work:

        def measure(step: str, action: Callable[[], object]) -> None:
            with measure_block(Path(work), sample.setdefault(step, {})):
                action()

        def require_equal(rows, table: str) -> None:
            expected = spark.read.format("delta").load(table).selectExpr(*DIGEST).first()
            if tuple(rows.selectExpr(*DIGEST).first()) != tuple(expected):
                raise SystemExit(f"{path}: the rows differ from those in {table}.")

        key, _, value = SCHEMA.partition(", ")
        topic = Lake(spark, f"{work}/lake").create_topic("orders", key=key, value=value, settings=CONFIG)
        measure("append", lambda: topic.append(path))
        if "append" in kinds:
            reader = spark.read.format(path.rpartition(".")[2].removeprefix("nd")).schema(SCHEMA).option("header", True)
            measure("plain", lambda: reader.load(path).write.format("delta").save(f"{work}/plain"))
            require_equal(topic.read().select("key.*", "value.*"), f"{work}/plain")
        if "load" in kinds:
            measure("merge", topic.merge)
            measure("publish", topic.publish)
            measure("script", lambda: upsert_with_spark(spark, path, f"{work}/script"))
            require_equal(spark.read.format("delta").load(f"{work}/lake/orders/published"), f"{work}/script")
    return sample


def build_lines(kind: str, samples: list[Sample]) -> list[Line]:
    """Return the medians of a case, with its baseline first."""

    def compute_medians(*steps: str) -> list[float]:
        return [
            statistics.median(sum(sample[step][name] for step in steps) for sample in samples)
            for name in ("cpu_s", "wall_s")
        ]

    if kind == "append":
        rows = {"Spark's reader and a Delta write": ["plain"], "lakelog append": ["append"]}
    else:
        steps = ["append", "merge", "publish"]
        rows = {"script": ["script"], **{f"lakelog {step}": [step] for step in steps}, "lakelog, all three": steps}
    medians = {title: compute_medians(*steps) for title, steps in rows.items()}
    base = next(iter(medians.values()))[0]
    return [Line(title, cpu, wall, base) for title, (cpu, wall) in medians.items()]


def main() -> None:
    """Parse the arguments and run."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.files", description=__doc__)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES), help="default: all")
    parser.add_argument("--cores", nargs="+", type=int, default=[2, 1], help="default: 2 1")
    parser.add_argument("--rows", nargs="+", type=int, help="rows per file (default: 2000000, for ndjson 1000000)")
    parser.add_argument("--rounds", type=int, default=1, help="runs of each case (default 1)")
    parser.add_argument("--checkout", type=Path, help="measure the lakelog code in this checkout instead")
    options = parser.parse_args()
    # The cases of one file share its append.
    files: dict[tuple[str, int], list[str]] = {}
    for case in options.cases:
        form, kind = case.split("-")
        for rows in options.rows or [CASES[case]]:
            files.setdefault((form, rows), []).append(kind)
    print_heading()
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as folder:
        for cores in options.cores:
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                warmed: set[str] = set()
                for (form, rows), kinds in files.items():
                    sizes = [WARM_UP_ROWS] * (form not in warmed) + [rows] * options.rounds
                    paths = [write_orders(Path(folder), form, size) for size in sizes]
                    samples = [
                        pool.submit(measure_file, path, kinds, cores, options.checkout).result() for path in paths
                    ]
                    warmed.add(form)
                    for kind in kinds:
                        title = f"{kind.capitalize()} of {rows:,} rows of {form} on {cores} core{'s' * (cores > 1)}"
                        show(title, build_lines(kind, samples[-options.rounds :]))


if __name__ == "__main__":
    main()
