"""Compare the erasure of a list with that of one key, in a warm session: ``python -m benchmarks erasure``.

The list has 1% of the keys of a published topic, spread evenly. Each erasure gets its own copy of the lake.
"""

from __future__ import annotations

import shutil
import statistics
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.measure import measure_block
from benchmarks.table import Line, show
from lakelog import Lake, local_session

ROWS_PER_KEY = 100


def create_lake(spark, root: Path, rows: int) -> None:
    """Create a published topic with one record for each key."""
    topic = Lake(spark, str(root)).create_topic(
        "people", key="id BIGINT", value="email STRING, rev BIGINT", order_by="rev", settings={"publish.table": True}
    )
    topic.append(spark.range(rows).selectExpr("id", "concat(md5(string(id)), '@example.com') AS email", "1L AS rev"))
    topic.merge()
    topic.publish()


def measure_erasure(spark, original: Path, rows: int, keys: Sequence[int]) -> dict[str, float]:
    """Erase keys in a copy of the lake, check the published table, and return the times."""
    times: dict[str, float] = {}
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as work:
        root = shutil.copytree(original, Path(work, "lake"))
        topic = Lake(spark, str(root)).topic("people")
        with measure_block(root, times):
            receipt = topic.erase(keys=keys)
        left = spark.read.format("delta").load(f"{root}/people/published").count()
        if (receipt.found, left) != (len(keys), rows - len(keys)):
            raise SystemExit(f"Erased {receipt.found} of {len(keys)} keys, and {left} of {rows} rows are left.")
    return times


def compare(spark, rows: int, repeats: int, *, warms_up: bool) -> None:
    """Measure one key and the list in turn, and print their medians."""
    cases = {"1 key": [rows // 2], f"{rows // ROWS_PER_KEY:,} keys": range(0, rows, ROWS_PER_KEY)}
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as work:
        root = Path(work, "lake")
        create_lake(spark, root, rows)
        if warms_up:
            measure_erasure(spark, root, rows, [1])
        rounds = [
            {name: measure_erasure(spark, root, rows, keys) for name, keys in cases.items()} for _ in range(repeats)
        ]

    def compute_median(case: str, name: str = "cpu_s") -> float:
        return statistics.median(times[case][name] for times in rounds)

    lines = [
        Line(case, compute_median(case), compute_median(case, "wall_s"), base=compute_median("1 key")) for case in cases
    ]
    show(f"Erase from {rows:,} keys", lines)


def main(rows: int, repeats: int) -> None:
    """Measure a table with a tenth of the rows, and then with all of them."""
    spark = local_session()
    compare(spark, rows // 10, repeats, warms_up=True)
    compare(spark, rows, repeats, warms_up=False)
    spark.stop()
