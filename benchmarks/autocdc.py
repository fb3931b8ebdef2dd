"""Compare lakelog with Spark's AUTO CDC and with hand-written jobs: ``python -m benchmarks autocdc``.

It needs Spark 4.3. The sides take turns in one classic session. Their tables are in its catalog, and lakelog runs
without delta-rs, as on a platform. Before the first load, each side warms up Java on a small table of its own.
A large table takes other plans, so its first file of changes is reported apart from the later ones.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa

from benchmarks.autocdc_files import generate_files, write_next_file
from benchmarks.autocdc_sides import (
    UNPUBLISHED,
    AutoCdc,
    AutoCdcWithFeed,
    Bare,
    Lakelog,
    Script,
    Side,
    count_differences,
    start_session,
)
from benchmarks.measure import measure_block
from benchmarks.table import Line, show
from lakelog.storage.operation_conf import SHUFFLE_PARTITIONS

NATIVE_PACKAGES = ("deltalake", "duckdb", "obstore", "xxhash")
PEER = "autocdc"
SIDES: dict[str, Callable[..., Side]] = {
    PEER: AutoCdc,
    "feed": AutoCdcWithFeed,
    "bare": Bare,
    "lakelog": Lakelog,
    "unpublished": partial(Lakelog, settings=UNPUBLISHED),
    "script": Script,
}
Cost = dict[str, float]


class Case(NamedTuple):
    """The size of the table and of each file of changes, and the session's settings for that size."""

    keys: int
    changes: int
    settings: Mapping[str, str] = {}


LARGE = Case(10_000_000, 500_000, {"spark.driver.memory": "8g", SHUFFLE_PARTITIONS: "8"})
WARM_UP = Case(200_000, 10_000)


def measure_file(side: Side, file: Path, warehouse: Path) -> Cost:
    """Apply a file, and return the cost."""
    scheduler = side.spark._jsc.sc().dagScheduler()
    jobs = scheduler.numTotalJobs()
    metrics: Cost = {}
    with measure_block(warehouse, metrics):
        side.apply(file)
    return {**metrics, "jobs": scheduler.numTotalJobs() - jobs}


def take_turns(sides: Mapping[str, Side], files: Iterable[pa.Table], inbox: Path) -> list[dict[str, Cost]]:
    """Give each side one file after another. Return the sides' costs for each file."""
    costs = []
    for number, rows in enumerate(files):
        file = write_next_file(inbox, rows)
        # Java is still compiling one side's code when the next starts, so the order alternates.
        order = list(sides)[::-1] if number % 2 else list(sides)
        costs.append({name: measure_file(sides[name], file, inbox.parent / "warehouse") for name in order})
    return costs


def show_medians(title: str, costs: Sequence[Mapping[str, Cost]], differences: Mapping[str, int]) -> None:
    """Print each side's medians over some files."""
    base = statistics.median(by_side[PEER]["cpu_s"] for by_side in costs)
    lines = []
    for name in sorted(costs[0]):
        median = {metric: statistics.median(by_side[name][metric] for by_side in costs) for metric in costs[0][name]}
        remark = f"{median['jobs']:g} jobs"
        if len(costs) > 1:
            remark += ", CPU s by run: " + " ".join(f"{by_side[name]['cpu_s']:.1f}" for by_side in costs)
        if name in differences:
            remark += f", {differences[name]:,} rows differ from AUTO CDC's"
        lines.append(Line(name, median["cpu_s"], median["wall_s"], base, median["written_mb"], remark))
    show(title, lines)


def main(case: Case, names: Sequence[str], repeats: int, *, has_vectors: bool = False) -> None:
    """Measure AUTO CDC and the named sides. Call it in a process of its own, which can then not import delta-rs."""
    sys.modules.update(dict.fromkeys(NATIVE_PACKAGES))
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        folder = Path(temporary)
        spark = start_session(folder, case.settings)

        def create_sides(prefix: str) -> dict[str, Side]:
            return {
                name: SIDES[name](spark, f"{prefix}_{name}", has_vectors=has_vectors)
                for name in dict.fromkeys([PEER, *names])
            }

        take_turns(create_sides("warm"), generate_files(WARM_UP.keys, WARM_UP.changes, 2), folder / "warm")
        sides = create_sides("measured")
        load, first, *later = take_turns(sides, generate_files(case.keys, case.changes, 2 + repeats), folder / "in")
        expected = sides.pop(PEER).read()
        differences = {name: count_differences(side.read(), expected) for name, side in sides.items()}
        spark.stop()
    show_medians(f"First load of {case.keys:,} rows, one run", [load], {})
    show_medians(f"The first {case.changes:,} changes, one run", [first], {})
    show_medians(f"{case.changes:,} late, repeated and deleting changes into {case.keys:,} keys", later, differences)
    if wrong := [name for name, side in sides.items() if differences[name] and not isinstance(side, Script)]:
        raise SystemExit(f"The rows of {', '.join(wrong)} differ from AUTO CDC's.")
