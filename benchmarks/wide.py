"""Set up a topic for a wide CSV file with ``init``, in a warm session: ``python -m benchmarks wide``.

The baseline is a script's whole load: Spark infers the schema, keeps the newest row of each key and writes a Delta
table. ``init`` should cost at most twice that, or 5 CPU seconds if that is more. Ten times the rows should not
double it.
"""

from __future__ import annotations

import datetime
import random
import re
import statistics
import tempfile
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.measure import measure_block
from benchmarks.table import Line, show


class Case(NamedTuple):
    """The size of a file, and whether its dates are like 05/21/2026."""

    columns: int
    rows: int
    is_month_first: bool = False


CASES = (
    Case(300, 200, is_month_first=True),
    Case(300, 2000, is_month_first=True),
    Case(300, 5000),
    Case(300, 10_000),
    Case(1000, 5000),
    Case(300, 50_000),
)
WARM_UP = Case(100, 1000)
# The types of the columns after the key, in turn.
TYPES = ("timestamp", "bigint", "decimal(18,2)", "string", "date", "boolean")
# The number of values of each type from which the cells are drawn.
VALUES = 20_000
MIN_TARGET_SECONDS = 5


def write_export(folder: Path, case: Case) -> None:
    """Write a file with a unique key, an ordering column, and other columns of all `TYPES`."""
    generator = random.Random(0)
    day = "%m/%d/%Y" if case.is_month_first else "%Y-%m-%d"
    numbers = generator.sample(range(10**8), VALUES)
    times = [datetime.datetime.fromtimestamp(1_600_000_000 + number, datetime.UTC) for number in numbers]
    values = (
        [time.strftime(f"{day} %H:%M:%S") for time in times],
        [str(number // 1000) for number in numbers],
        [f"{number / 10_000:.2f}" for number in numbers],
        [f"item {number // 1000}" for number in numbers],
        [time.strftime(day) for time in times],
        ["true", "false"],
    )
    columns = [generator.choices(values[index % len(TYPES)], k=case.rows) for index in range(case.columns - 1)]
    header = ["id", "updated_at", *(f"c{index}" for index in range(2, case.columns))]
    folder.mkdir()
    with (folder / "export.csv").open("w") as file:
        file.write(",".join(header) + "\n")
        file.writelines(f"{key},{','.join(row)}\n" for key, row in enumerate(zip(*columns, strict=True)))


def load_with_spark(spark, folder: Path, table: Path, case: Case) -> None:
    """Load the file as a script would, whose author knows the date format."""
    formats = {"dateFormat": "M/d/yyyy", "timestampFormat": "M/d/yyyy H:mm:ss"} if case.is_month_first else {}
    rows = spark.read.options(**formats).csv(str(folder), header=True, inferSchema=True)
    rank = "row_number() OVER (PARTITION BY id ORDER BY updated_at DESC) AS rank"
    rows.selectExpr("*", rank).filter("rank = 1").drop("rank").write.format("delta").save(str(table))


def measure_case(spark, case: Case, repeats: int) -> list[Line]:
    """Return the medians of the script and of ``init``, and check the topic's types."""
    from lakelog import Lake

    scripts: list[dict[str, float]] = [{} for _ in range(repeats)]
    inits: list[dict[str, float]] = [{} for _ in range(repeats)]
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as name:
        work = Path(name)
        write_export(work / "in", case)
        for index in range(repeats):
            with measure_block(work, scripts[index]):
                load_with_spark(spark, work / "in", work / f"script{index}", case)
            lake = Lake(spark, str(work / f"lake{index}"))
            with warnings.catch_warnings(), measure_block(work, inits[index]):
                warnings.simplefilter("ignore")
                lake.init("export", work / "in", yes=True)
            types = ",".join(TYPES[index % len(TYPES)] for index in range(case.columns - 1))
            if re.sub(r"\w+:", "", lake.topic("export").value.simpleString()) != f"struct<{types}>":
                raise SystemExit(f"{case}: init chose wrong types.")

    def median(samples: Sequence[dict[str, float]], measure: str) -> float:
        return statistics.median(sample[measure] for sample in samples)

    base = median(scripts, "cpu_s")
    target = f"target: {max(2 * base, MIN_TARGET_SECONDS):.1f} CPU s"
    return [
        Line("the script's whole load", base, median(scripts, "wall_s")),
        Line("lakelog init", median(inits, "cpu_s"), median(inits, "wall_s"), base, more=target),
    ]


def main(repeats: int) -> None:
    """Measure and print every case."""
    from lakelog import local_session

    spark = local_session()
    measure_case(spark, WARM_UP, 2)
    for case in CASES:
        dates = "month first" if case.is_month_first else "ISO"
        show(f"{case.columns:,} columns, {case.rows:,} rows, {dates} dates", measure_case(spark, case, repeats))
