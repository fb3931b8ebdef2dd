"""Compare CLI latency with the native engine and with Spark: ``python -m benchmarks read``.

Runs ``topic list``, ``status``, ``latest`` and ``read``, each in a new process, on topics with 10,000 keys, 4 million
keys, and 10,000 commits.
"""

from __future__ import annotations

import compileall
import ctypes
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil

import lakelog
from benchmarks.append import write_long_log
from benchmarks.measure import read_cpu_seconds
from benchmarks.table import Line, show

PR_SET_CHILD_SUBREAPER = 36
SMALL, LARGE = 10_000, 4_000_000
COMMANDS = ("topic list", "status {0}", "latest {0}", "read {0}")


def build(folder: Path, commits: int) -> list[tuple[str, Path, str]]:
    """Create the lakes, and return the title, root and topic of each."""
    from lakelog import Lake, local_session

    spark = local_session(master="local[2]", memory="6g")
    lakes = []
    for size in (SMALL, LARGE):
        lake = Lake(spark, str(folder / f"lake_{size}"))
        topic = lake.create_topic("t", key="BIGINT", value="text STRING", partitions=2)
        topic.append(spark.range(size).selectExpr("id AS key", "struct(concat('value ', id) AS text) AS value"))
        topic.merge()
        lakes.append((f"{size:,} keys", folder / f"lake_{size}", "t"))
    lake = Lake(spark, str(folder / "lake_long"))
    topic = lake.create_topic("t", key="STRING", value="STRING")
    write_long_log(folder / "lake_long" / "t" / "bronze", commits, 1_700_000_000_000)
    topic.merge()
    spark.stop()
    return [*lakes, (f"a log of {commits:,} commits", folder / "lake_long", "t")]


def time_command(root: Path, command: str, engine: str) -> tuple[float, float]:
    """Return a command's CPU and wall seconds. The CPU time includes a JVM that exits after the command."""
    words = [sys.executable, "-m", "lakelog.cli.main", "--root", str(root), *command.split(), "--engine", engine]
    known = {child.pid for child in psutil.Process().children()}
    cpu, start = read_cpu_seconds(), time.perf_counter()
    subprocess.run(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True, env=dict(os.environ))
    wall = time.perf_counter() - start
    psutil.wait_procs([child for child in psutil.Process().children() if child.pid not in known])
    return read_cpu_seconds() - cpu, wall


def main(times: int, commits: int) -> None:
    """Create the lakes, run the commands and print the results."""
    # An installed package has compiled bytecode.
    compileall.compile_dir(str(Path(lakelog.__file__).parent), quiet=1)
    # Adopt orphaned JVMs, so that their CPU time is counted.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
    folder = Path(tempfile.mkdtemp(prefix="lakelog-bench-"))
    try:
        for title, root, topic in build(folder, commits):
            lines = []
            for command in COMMANDS:
                text = command.format(topic)
                medians = {}
                for engine in ("spark", "native"):
                    samples = [time_command(root, text, engine) for _ in range(times)]
                    medians[engine] = tuple(statistics.median(sample[index] for sample in samples) for index in (0, 1))
                (base, slow), (cpu, quick) = medians["spark"], medians["native"]
                lines += [
                    Line(f"{text}, Spark", base, slow),
                    Line(text, cpu, quick, base, None, f"answers in 1/{slow / quick:.2f} of the time"),
                ]
            show(f"Command latency, {title}, medians of {times}", lines)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
