"""Compare snapshots and restores of a small and a large table: ``python -m benchmarks snapshot``.

Taking, listing, describing and restoring a snapshot must not get slower with more keys. Each restore undoes an append
and merge of 1,000 records. The dry run compares rows, so it is reported separately.
"""

from __future__ import annotations

import shutil
import statistics
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from benchmarks.measure import measure_block
from benchmarks.table import Line, show

TAIL = 1000
WARM = 10_000


def main(sizes: list[int], rounds: int) -> None:
    """Measure each size after a warm-up, with the first as the baseline."""
    from lakelog import Lake, local_session

    root = Path(tempfile.mkdtemp(prefix="lakelog-bench-"))
    try:
        lake = Lake(local_session(master="local[2]", memory="6g"), str(root / "lake"))
        samples = {
            size: measure_size(lake, root / "lake", size, 1 if size == WARM else rounds) for size in [WARM, *sizes]
        }
        for step in samples[sizes[0]]:
            lines = []
            for size in sizes:
                cpu, wall = (
                    statistics.median(sample[field] for sample in samples[size][step]) for field in ("cpu_s", "wall_s")
                )
                base = statistics.median(sample["cpu_s"] for sample in samples[sizes[0]][step])
                lines.append(Line(f"{size:,} keys", cpu, wall, None if size == sizes[0] else base))
            show(step, lines)
    finally:
        shutil.rmtree(root, ignore_errors=True)


def measure_size(lake: object, root: Path, size: int, rounds: int) -> dict[str, list[dict[str, float]]]:
    """Return the metrics of each step on a table with ``size`` keys."""
    spark = lake.spark  # type: ignore[attr-defined]
    name = f"keys_{size}"
    topic = lake.create_topic(name, key="BIGINT", value="text STRING", partitions=2)  # type: ignore[attr-defined]
    topic.append(spark.range(size).selectExpr("id AS key", "struct(concat('value ', id) AS text) AS value"))
    topic.merge()
    samples: dict[str, list[dict[str, float]]] = {}

    def step(title: str, action: Callable[[], object]) -> object:
        metrics: dict[str, float] = {}
        with measure_block(root / name / "silver", metrics):
            result = action()
        samples.setdefault(title, []).append(metrics)
        return result

    for number in range(rounds):
        for mode in ("truncate", "keep"):
            label = f"{mode}-{number}"
            step("snapshot", lambda label=label: topic.snapshot(label, keep="1 day"))
            topic.append(spark.range(TAIL).selectExpr("id * 7 AS key", f"struct('{label}' AS text) AS value"))
            topic.merge()
            step("list and describe", lambda label=label: (topic.snapshots(), topic.describe_snapshot(label)))
            step(
                f"restore, log={mode}: dry run",
                lambda label=label, mode=mode: topic.restore(label, log=mode, dry_run=True),
            )
            restored = step(f"restore, log={mode}", lambda label=label, mode=mode: topic.restore(label, log=mode))
            sys.stderr.write(f"  {size:,} keys: {restored}\n")
    return samples
