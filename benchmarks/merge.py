"""Compare lakelog with Iceberg and a hand-written Delta MERGE: ``python -m benchmarks merge``.

Each contender runs in its own process, through the table sizes in ascending order. It loads a table, applies batches of
10,000 random keys, and checks the result against a recomputation from the input. The first table also gets three
batches that warm up the JVM.

Results are printed as they arrive. With ``--work``, inputs, loaded lakes and results are kept for later runs.
"""

from __future__ import annotations

import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.contenders import COLUMNS, DIGEST, TITLES, LakelogTable, MergeTable, Steps, link_copy, start_session
from benchmarks.data import write_base, write_batch
from benchmarks.measure import PeakMemory, measure_block
from benchmarks.table import Line, show

PARTS = tuple(TITLES)
WARM_UP_BATCHES = 3


def read_results(work: Path) -> dict[tuple[str, int, str, str], dict]:
    """Return the newest result for each (contender, keys, workload, step)."""
    path = work / "results.jsonl"
    results = map(json.loads, path.read_text().splitlines() if path.exists() else [])
    return {tuple(result["id"]): result for result in results}


def measure_steps(folder: Path, steps: Steps) -> dict[str, dict[str, float]]:
    """Run the steps of an operation and return the metrics of each."""
    metrics: dict[str, dict[str, float]] = {}
    for name, action in steps:
        peak = PeakMemory()
        with measure_block(folder, metrics.setdefault(name, {})):
            action()
        metrics[name]["peak_mb"] = peak.stop() / 1e6
    return metrics


class Run:
    """One part of the benchmark in a running session."""

    def __init__(self, spark, part: str, work: Path, sizes: Sequence[int], batches: int) -> None:
        self.spark = spark
        self.part = part
        self.work = work
        self.sizes = sorted(sizes)
        self.batches = batches

    def execute(self) -> None:
        """Measure everything that belongs to this part."""
        for keys in self.sizes:
            self.measure_random_batches(keys)
        if self.part == "lakelog":
            self.measure_narrow_batches()

    def locate(self, keys: int, name: str) -> Path:
        """Return a folder that belongs to a table size."""
        return self.work / str(keys) / name

    def copy_lake(self, keys: int, source: str, target: str) -> LakelogTable:
        """Open a new copy of a lake. Spark caches tables by path, so use each ``target`` only once in a process."""
        shutil.rmtree(self.locate(keys, target), ignore_errors=True)
        return LakelogTable(self.spark, link_copy(self.locate(keys, source), self.locate(keys, target)))

    def load_lake(self, keys: int, contender: str) -> None:
        """Load the contender's lake, unless an earlier run did. Both kinds of lake share the append."""
        if not self.locate(keys, "appended").exists():
            shutil.rmtree(self.locate(keys, "appending"), ignore_errors=True)
            table = LakelogTable(self.spark, self.locate(keys, "appending"))
            metrics = measure_steps(table.folder, table.create(write_base(self.locate(keys, "data"), keys)))
            self.report("lakelog", keys, "first load", [metrics])
            table.folder.rename(self.locate(keys, "appended"))
        if self.locate(keys, contender).exists():
            return
        table = self.copy_lake(keys, "appended", f"{contender}-loading")
        table.topic.configure({"deletion.vectors": contender == "lakelog-dv"})
        metrics = measure_steps(table.folder, [("merge", table.topic.merge)])
        table.folder.rename(self.locate(keys, contender))
        self.report(contender, keys, "first load", [metrics])

    def measure_random_batches(self, keys: int) -> None:
        """Load a table and apply batches whose keys are spread over all of it."""
        data = self.locate(keys, "data")
        if self.part.startswith("lakelog"):
            self.load_lake(keys, self.part)
            table = self.copy_lake(keys, self.part, f"{self.part}-random")
        else:
            table = MergeTable(self.spark, self.part, self.locate(keys, self.part))
            shutil.rmtree(table.folder, ignore_errors=True)
            load = measure_steps(table.folder, table.create(write_base(data, keys)))
            self.report(self.part, keys, "first load", [load])
        warm_up = WARM_UP_BATCHES if keys == self.sizes[0] else 0
        batches = [write_batch(data, keys, number) for number in range(warm_up + self.batches)]
        samples = [measure_steps(table.folder, table.upsert(batch)) for batch in batches]
        self.check(table, keys, batches)
        self.report(self.part, keys, "random keys", samples[warm_up:])

    def measure_narrow_batches(self) -> None:
        """Apply batches within 1% of the key range, alternating between the sizes so that all are equally warm."""
        tables = {keys: self.copy_lake(keys, "lakelog", "narrow") for keys in self.sizes}
        batches = {keys: [] for keys in tables}
        samples = {keys: [] for keys in tables}
        for number in range(2 * self.batches):
            for keys in sorted(tables, reverse=number % 2 == 0):
                batches[keys].append(write_batch(self.locate(keys, "data"), keys, number, narrow=True))
                samples[keys].append(measure_steps(tables[keys].folder, tables[keys].upsert(batches[keys][-1])))
        for keys, table in tables.items():
            self.check(table, keys, batches[keys])
            self.report(self.part, keys, "1% of the key range", samples[keys])

    def check(self, table: LakelogTable | MergeTable, keys: int, batches: Sequence[Path]) -> None:
        """Exit unless the table has the highest version of each key in the input. Then delete the table."""
        data = self.locate(keys, "data")
        saved = data / f"expected-{batches[-1].name}.json"
        if not saved.exists():
            rows = self.spark.read.parquet(str(data / "base")).select(*COLUMNS)
            changes = self.spark.read.parquet(*map(str, batches)).select(*COLUMNS)
            rank = "row_number() OVER (PARTITION BY key ORDER BY version DESC) AS rank"
            candidates = rows.join(changes, "key", "left_semi").union(changes).selectExpr("*", rank)
            rows = rows.join(changes, "key", "left_anti").union(candidates.filter("rank = 1").drop("rank"))
            saved.write_text(json.dumps(rows.selectExpr(*DIGEST).first()))
        actual = list(table.read().selectExpr(*DIGEST).first())
        expected = json.loads(saved.read_text())
        if actual != expected:
            raise SystemExit(f"{table.folder} has the row count and checksum {actual}, expected {expected}.")
        shutil.rmtree(table.folder)

    def report(self, contender: str, keys: int, workload: str, samples: Sequence[dict]) -> None:
        """Save and print the medians of each step. The ratio is to Iceberg, or else to the smallest table."""
        lines = []
        known = read_results(self.work)
        for step, metrics in samples[0].items():
            result = {name: statistics.median(sample[step][name] for sample in samples) for name in metrics}
            with (self.work / "results.jsonl").open("a") as file:
                file.write(json.dumps({"id": [contender, keys, workload, step], **result}) + "\n")
            bases = [("iceberg", keys, workload, name) for name in ("merge", "write")]
            base = next((key for key in [*bases, (contender, self.sizes[0], workload, step)] if key in known), None)
            remark = f"peak {result['peak_mb']:,.0f} MB" + (f", ratio to {base[0]} at {base[1]:,}" if base else "")
            base_cpu = known[base]["cpu_s"] if base else None
            lines.append(Line(step, result["cpu_s"], result["wall_s"], base_cpu, result["written_mb"], remark))
        show(f"{TITLES[contender]}, {keys:,} keys: {workload}", lines)


def main(sizes: list[int], batches: int, parts: list[str], work: Path | None) -> None:
    """Run each part in its own process."""
    if unknown := sorted(set(parts) - set(PARTS)):
        raise SystemExit(f"Unknown contender {unknown[0]!r}. Choose from {', '.join(PARTS)}.")
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        work = (work or Path(temporary)).resolve()
        # Generate the input here, so that it does not count toward a contender's memory.
        for keys in sizes:
            write_base(work / str(keys) / "data", keys)
        for part in parts:
            command = [sys.executable, "-m", "benchmarks.merge", part, *map(str, [work, batches, *sizes])]
            if subprocess.run(command, check=False).returncode:
                raise SystemExit(f"{part} failed.")


if __name__ == "__main__":
    name, folder, count, *tables = sys.argv[1:]
    Run(start_session(name, Path(folder)), name, Path(folder), list(map(int, tables)), int(count)).execute()
