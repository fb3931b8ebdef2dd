"""Take one large topic through its life with a 4 GB driver: ``python -m benchmarks scale --million 100``.

Run it at two sizes to find an operation that grows faster than the data. A million keys take about 0.1 GB of disk.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path

from benchmarks.merge import measure_steps
from benchmarks.table import Line, show
from lakelog import Lake, local_session

CHANGES = 10_000


def main(keys: int, work: Path | None) -> None:
    """Load, merge, look up, snapshot, change, restore and clean, and check the result of each."""
    spark = local_session(memory="4g")

    def build_rows(numbers, key: str, version: int):
        return numbers.selectExpr(f"{key} AS id", f"md5(CAST(id + {version} AS STRING)) AS payload", f"{version} AS n")

    with tempfile.TemporaryDirectory(prefix="lakelog-bench-", dir=work) as temporary:
        root = Path(temporary) / "lake"
        topic = Lake(spark, root).create_topic(
            "t", key="id BIGINT", value="payload STRING, n INT", settings={"deletion.vectors": True}
        )

        def measure(what: str, action: Callable[[], object], expected: object) -> None:
            results = []
            metrics = measure_steps(root, [(what, lambda: results.append(action()))])[what]
            if results != [expected]:
                raise SystemExit(f"{what} gave {results[0]!r}, expected {expected!r}.")
            peak = f"peak {metrics['peak_mb']:,.0f} MB"
            show(what, [Line(f"{keys:,} keys", metrics["cpu_s"], metrics["wall_s"], None, metrics["written_mb"], peak)])

        # Multiplying by a prime that does not divide the number of keys visits every key once, in scattered order.
        scattered = f"id * 2654435761 % {keys}"
        base = build_rows(spark.range(keys, numPartitions=max(2, keys // 2_000_000)), scattered, 0)
        count = min(CHANGES, keys)
        changes = build_rows(spark.range(count), scattered, 1)
        measure("First append", lambda: topic.append(base).records, keys)
        measure("First merge", lambda: topic.merge().inserted, keys)
        measure("Snapshot", lambda: topic.snapshot("loaded").created, True)
        for title in ("", " after a restore"):
            measure(f"Append of {count:,} changes{title}", lambda: topic.append(changes).records, count)
            measure(f"Merge of {count:,} changes{title}", lambda: topic.merge().updated, count)
            if not title:
                measure("Lookup", lambda: topic.get(0)["n"], 1)
                measure("Restore", lambda: topic.restore("loaded") and topic.get(0)["n"], 0)
        topic.roll()
        measure("Clean", lambda: topic.clean(force=True).records, count)
        measure("Count", lambda: topic.latest().count(), keys)
