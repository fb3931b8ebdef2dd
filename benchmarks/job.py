"""Measure an append of a million records as a scheduled job, including the startup of Python, the JVM and Spark.

The variants are a plain Delta append, ``topic.append(df)``, and ``jobs/append.py`` with a token.
"""

from __future__ import annotations

import hashlib
import json
import statistics
import subprocess
import sys
import time
from pathlib import Path

import pyarrow
from pyarrow import parquet

from benchmarks.measure import read_cpu_seconds

RECORDS = 1_000_000


def write_input(folder: Path) -> None:
    """Write the records as two Parquet files, with keys of 16 characters and values of 96."""
    folder.mkdir()
    for half in (0, 1):
        numbers = range(half * RECORDS // 2, (half + 1) * RECORDS // 2)
        keys = [f"k{number * 7919 % (2 * RECORDS):015}" for number in numbers]
        values = [hashlib.md5(str(number).encode()).hexdigest() * 3 for number in numbers]
        parquet.write_table(pyarrow.table({"key": keys, "value": values}), folder / f"part-{half}.parquet")


def run(kind: str, folder: Path) -> None:
    """Run one job in this process."""
    source = str(folder / "input")
    if kind == "plain":
        from lakelog import local_session

        local_session().read.parquet(source).write.format("delta").mode("append").save(str(folder / "plain"))
        return
    from jobs.append import main
    from lakelog import Lake, local_session

    root = str(folder / "lake")
    if kind == "topics":
        lake = Lake(local_session(), root)
        lake.create_topic("t", key="STRING", value="STRING")
        lake.create_topic("of_frames", key="STRING", value="STRING")
    elif kind == "frame":
        spark = local_session()
        Lake(spark, root).topic("of_frames").append(spark.read.parquet(source))
    elif main(["--root", root, "--topic", "t", "--format", "parquet", "--token", f"at {time.time_ns()}", source]):
        raise SystemExit("jobs/append.py failed")


def measure_jobs(folder: Path, rounds: int) -> dict[str, tuple[float, float]]:
    """Run the three jobs alternately, and return their median CPU and wall seconds."""
    write_input(folder / "input")
    samples: dict[str, list[tuple[float, float]]] = {"plain": [], "frame": [], "files": []}
    for kind in ["topics", *list(samples) * rounds]:
        command = [sys.executable, "-m", "benchmarks.job", kind, str(folder)]
        process = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
        if kind in samples:
            samples[kind].append(tuple(json.loads(process.stdout.splitlines()[-1])))
    names = {
        "plain": "plain Delta append, a job",
        "frame": "lakelog append, a job",
        "files": "jobs/append.py of the files",
    }
    return {
        names[kind]: tuple(statistics.median(times[index] for times in runs) for index in (0, 1))
        for kind, runs in samples.items()
    }


if __name__ == "__main__":
    began = time.perf_counter()
    run(sys.argv[1], Path(sys.argv[2]))
    sys.stdout.write(json.dumps([read_cpu_seconds(), time.perf_counter() - began]) + "\n")
