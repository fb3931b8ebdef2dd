"""Compare cleaning 5 million records of 1.25 million keys with copying them: ``python -m benchmarks clean``.

The rewrite step should cost at most 1.3 times the CPU of reading and writing the same Parquet files in Spark. Planning
is reported separately, and the merge is excluded. Each round uses a new topic, and the first is a warm-up.
"""

from __future__ import annotations

import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.measure import PeakMemory, measure_block
from benchmarks.table import Line, show

KEYS, COPIES, APPENDS = 1_250_000, 4, 8


def run(folder: Path, rounds: int, scale: float) -> dict[str, list[float]]:
    """Return the CPU seconds of each step and the peak memory, per round."""
    from lakelog import Lake, local_session
    from lakelog.maintenance.cleaner import clean, rewrite
    from lakelog.metadata.progress import read_progress
    from lakelog.metadata.tail import read_log_end

    spark = local_session(master="local[2]", memory="4g")
    keys = int(KEYS * scale)
    lake = Lake(spark, str(folder / "lake"))
    samples: dict[str, list[float]] = {
        "copy": [],
        "rewrite": [],
        "plan": [],
        "whole": [],
        "wall": [],
        "left": [],
        "peak": [],
    }
    share = keys * COPIES // APPENDS
    for number in range(rounds + 1):
        topic = lake.create_topic(f"t{number}", key="STRING", value="STRING", config={"segment.bytes": 100_000_000})
        for part in range(APPENDS):
            ids = spark.range(part * share, (part + 1) * share)
            topic.append(
                ids.selectExpr(
                    f"concat('k', lpad(id * 7919 % {keys}, 15, '0')) AS key",
                    "repeat(md5(cast(id AS string)), 3) AS value",
                )
            )
        topic.roll()
        topic.append([{"key": "active", "value": "x"}])
        while topic.merge().remaining:
            pass
        table = folder / "lake" / f"t{number}" / "bronze"
        records = [
            str(path) for path in sorted(table.glob("partition=0/segment=*")) if int(path.name.partition("=")[2]) >= 0
        ][:-1]
        metrics: dict[str, dict[str, float]] = {name: {} for name in ("copy", "plan", "rewrite")}
        with measure_block(table, metrics["copy"]):
            spark.read.parquet(*records).write.option("compression", "zstd").parquet(str(folder / f"copy{number}"))
        peak = PeakMemory()
        log, now = topic.log, topic.clock()
        with measure_block(table, metrics["plan"]):
            end = read_log_end(log, pin=True)
            state = read_progress(log, from_rows=True)
            rows = clean.load_winners(log, state, end, ahead=False)
            plan = clean.plan(log, end, rows, merged=state.next, force=True, max_bytes=None, now=now)
        groups = clean.group_segments(plan.segments_to_rewrite, clean.MAX_COMMIT_BYTES, clean.MAX_COMMIT_SEGMENTS)
        with measure_block(table, metrics["rewrite"]):
            for group in groups:
                rewrite.rewrite(log, rows, end, group, plan.to, now=now)
        top = peak.stop()
        left = topic.read().count()
        assert left == keys + 1, left
        if number:
            for name in ("copy", "plan", "rewrite"):
                samples[name].append(metrics[name]["cpu_s"])
            samples["wall"].append(metrics["rewrite"]["wall_s"])
            samples["whole"].append(metrics["rewrite"]["cpu_s"] + metrics["plan"]["cpu_s"])
            samples["left"].append(left)
            samples["peak"].append(top / 2**20)
        lake.delete_topic(f"t{number}")
        shutil.rmtree(folder / f"copy{number}")
    return samples


def main(rounds: int, scale: float) -> None:
    """Run the benchmark in a separate process and print the results."""
    root = Path(tempfile.mkdtemp(prefix="lakelog-bench-"))
    try:
        command = [sys.executable, "-m", "benchmarks.clean", str(root), str(rounds), str(scale)]
        process = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
        medians = {
            name: statistics.median(values) for name, values in json.loads(process.stdout.splitlines()[-1]).items()
        }
        copy = medians["copy"]
        peak = f"peak {medians['peak']:.0f} MiB of all processes"
        show(
            f"A clean of {int(KEYS * COPIES * scale):,} records of which {int(KEYS * scale):,} stay",
            [
                Line("the same Parquet files copied", copy, copy),
                Line("the rewriting step", medians["rewrite"], medians["wall"], copy, None, peak),
                Line("its plan", medians["plan"], medians["plan"], copy),
            ],
        )
    finally:
        shutil.rmtree(root, ignore_errors=True)


if __name__ == "__main__":
    sys.stdout.write(json.dumps(run(Path(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))) + "\n")
