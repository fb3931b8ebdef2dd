"""Compare lakelog with Spark's AUTO CDC and a MERGE script: ``python -m benchmarks autocdc``. It needs Spark 4.2.

The sides take turns in one classic session. Their tables are in its catalog, and lakelog runs without delta-rs, as on a
platform. The first load and the first file of changes are not counted.
"""

from __future__ import annotations

import random
import statistics
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from benchmarks.autocdc_sides import UNPUBLISHED, AutoCdc, Change, Lakelog, Script, Side, deliver, start_session
from benchmarks.measure import measure_block
from benchmarks.table import Line, show

NATIVE_PACKAGES = ("deltalake", "duckdb", "obstore", "xxhash")
PEER = "AUTO CDC, after an append to a bronze table"
UNCOUNTED_FILES = 2
LATE_SHARE = 0.4
DELETE_SHARE = 0.2
REPEATED_SHARE = 0.02


def generate_files(keys: int, changes: int, count: int) -> Iterator[list[Change]]:
    """Yield a row for each key, and then ``count - 1`` files of changes to twice as many scattered keys as changes.

    A late change belongs to the period of an earlier file. Only exact repeats share a version, because AUTO CDC does
    not define the winner of a tie within a batch.
    """
    chance = random.Random(0)

    def build(key: int, version: int, op: str) -> Change:
        return Change(key, chance.randbytes(16).hex(), chance.randrange(100_000), version, op)

    yield [build(key, 0, "U") for key in range(keys)]
    active = chance.sample(range(keys), min(keys, 2 * changes))
    for number in range(1, count):
        rows = []
        for serial in range(number * changes, (number + 1) * changes):
            period = chance.randrange(number) if chance.random() < LATE_SHARE else number
            op = "D" if chance.random() < DELETE_SHARE else "U"
            rows.append(build(chance.choice(active), period * count * changes + serial, op))
        yield rows + chance.sample(rows, int(changes * REPEATED_SHARE))


def measure_file(side: Side, file: Path, warehouse: Path) -> dict[str, float]:
    """Apply a file, and return the cost."""
    scheduler = side.spark._jsc.sc().dagScheduler()
    jobs = scheduler.numTotalJobs()
    metrics: dict[str, float] = {}
    with measure_block(warehouse, metrics):
        side.apply(file)
    return {**metrics, "jobs": scheduler.numTotalJobs() - jobs}


def count_differences(rows, expected) -> int:
    """Count the keys whose row is missing, extra, duplicated or different."""
    differences = rows.exceptAll(expected).union(expected.exceptAll(rows))
    return len({row["id"] for row in differences.collect()})


def main(keys: int, changes: int, repeats: int) -> None:
    """Print each side's medians. Call it in a process of its own, which can then no longer import delta-rs."""
    sys.modules.update(dict.fromkeys(NATIVE_PACKAGES))
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        folder = Path(temporary)
        spark = start_session(folder)
        sides = {
            PEER: AutoCdc(spark, "peer"),
            "lakelog from init": Lakelog(spark, "published"),
            "lakelog without a published table": Lakelog(spark, "unpublished", UNPUBLISHED),
            "script": Script(spark, "script"),
        }
        samples: dict[str, list[dict[str, float]]] = {title: [] for title in sides}
        for number, rows in enumerate(generate_files(keys, changes, UNCOUNTED_FILES + repeats)):
            file = deliver(folder / "in", rows)
            # Java is still compiling one side's code when the next starts, so the order alternates.
            for title in reversed(sides) if number % 2 else sides:
                cost = measure_file(sides[title], file, folder / "warehouse")
                if number >= UNCOUNTED_FILES:
                    samples[title].append(cost)
        expected = sides[PEER].read()
        differences = {
            title: count_differences(side.read(), expected) for title, side in sides.items() if title != PEER
        }
        spark.stop()
    base = statistics.median(cost["cpu_s"] for cost in samples[PEER])
    lines = []
    for title, costs in samples.items():
        median = {name: statistics.median(cost[name] for cost in costs) for name in costs[0]}
        remark = f"{median['jobs']:g} jobs"
        if title != PEER:
            remark += f", {differences[title]:,} rows differ from AUTO CDC's"
        lines.append(Line(title, median["cpu_s"], median["wall_s"], base, median["written_mb"], remark))
    show(f"{changes:,} late, repeated and deleting changes into {keys:,} keys, a catalog without delta-rs", lines)
    if any(differences[title] for title, side in sides.items() if isinstance(side, Lakelog)):
        raise SystemExit("lakelog's rows differ from AUTO CDC's.")
