"""Compare appends with a plain Delta append: ``python -m benchmarks append``.

Four cases, each reported as the median CPU time of all processes:

- One million records with a new process per append (job.py).
- The same, repeated in one process.
- Batches of 100 records: unconditional, with an expected offset, and with a token.
- The same on a log of 10,000 commits. No cost of lakelog's own may grow with the length of the log.

What affects the ratios (see docs/performance.md for results):

- The JVM class archive speeds up every new process, which raises the ratios. ``LAKELOG_CLASS_ARCHIVE=off`` disables it.
- lakelog writes twelve columns for the input's two, summarizes the batch, evaluates the guard, and may checkpoint a
  DataFrame. Delta's ``txnAppId`` cannot replace the guard, because it can name only one partition of a request.
- lakelog reads no more on a long log (tests/log/test_long_log.py), but Delta lists all of ``_delta_log`` on a local
  disk, rebuilds the table state after each commit, and checkpoints it every ten. Object stores list only from the
  requested version.
"""

from __future__ import annotations

import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import pyarrow
from pyarrow import parquet

from benchmarks import job
from benchmarks.measure import read_cpu_seconds
from benchmarks.table import Line, show

SMALL_BATCH = 100
TITLES = {
    "job": "Append of a million records, in a new process",
    "million": "Append of a million records, repeated in one process",
    "small": f"Append of {SMALL_BATCH} records",
}
# Rounds that are not counted, while the JVM compiles Spark's planner.
WARM_UP = 8


def time_call(work: Callable[[], object]) -> tuple[float, float]:
    """Run a function, and return the CPU seconds of all processes and the wall seconds."""
    cpu, wall = read_cpu_seconds(), time.perf_counter()
    work()
    return read_cpu_seconds() - cpu, time.perf_counter() - wall


def measure_variants(
    variants: dict[str, Callable[[], object]], rounds: int, warm_up: int
) -> dict[str, tuple[float, float]]:
    """Run all variants in each round, and return their median CPU and wall seconds after the warm-up."""
    samples: dict[str, list[tuple[float, float]]] = {name: [] for name in variants}
    for number in range(rounds + warm_up):
        for name, work in variants.items():
            sample = time_call(work)
            if number >= warm_up:
                samples[name].append(sample)
    return {
        name: tuple(statistics.median(times[index] for times in group) for index in (0, 1))
        for name, group in samples.items()
    }


def write_long_log(table: Path, commits: int, start_ms: int) -> None:
    """Write single-record commits to a new one-partition log in lakelog's format, every tenth with a token.

    The files are written directly, because delta-rs needs at least a sixth of a second per commit.
    """
    from deltalake import DeltaTable

    from lakelog.log.tokens import Token
    from lakelog.metadata.commit_metadata import build_metadata
    from lakelog.metadata.log_rows import build_control_row

    schema = pyarrow.schema(DeltaTable(table).schema().to_arrow())
    stored = pyarrow.schema([field for field in schema if field.name not in ("partition", "segment")])
    names = ("partition", "segment", "offset", "tombstone", "epoch", "batch", "control")
    for offset in range(commits):
        batch, stamp, version = f"{offset:032x}", (start_ms + offset) * 1000, offset + 1
        rows = [
            build_control_row(
                0, 0, offset, 0, {"type": "batch", "octets": 20 * version, "first": start_ms, "records": 1}, batch
            )
        ]
        if offset % 10 == 0:
            rows += Token(f"token-{offset}").rows(batch, 0, {0: (offset, version)}, 1, {})
        rows_by_segment: dict[tuple[int, int], list[dict]] = {}
        for row in rows:
            rows_by_segment.setdefault(row[:2], []).append({**dict(zip(names, row, strict=True)), "appended_at": stamp})
        record = {
            "key": f"k{offset % 1000}",
            "value": "v",
            "headers": [],
            "timestamp": stamp,
            "tombstone": False,
            "control": None,
        }
        rows_by_segment[0, 0].append({**rows_by_segment[0, 0][0], **record})
        commit_info = {
            "timestamp": start_ms + offset,
            "operation": "WRITE",
            "operationParameters": {"mode": "Append"},
            "engineInfo": "benchmark",
        }
        commit_info["userMetadata"] = build_metadata("append", batch=batch, checked=offset, ends={0: version})
        actions: list[dict] = [{"commitInfo": commit_info}]
        for (partition, segment), file_rows in rows_by_segment.items():
            path = f"partition={partition}/segment={segment}/part-{version:020}.parquet"
            (table / path).parent.mkdir(parents=True, exist_ok=True)
            parquet.write_table(
                pyarrow.Table.from_pylist([{n: row.get(n) for n in stored.names} for row in file_rows], schema=stored),
                table / path,
            )
            bounds = {"offset": file_rows[0]["offset"]}
            stats = {"numRecords": len(file_rows), "minValues": bounds, "maxValues": bounds, "nullCount": {"offset": 0}}
            values = {"partition": str(partition), "segment": str(segment)}
            size = (table / path).stat().st_size
            add = {
                "path": path,
                "partitionValues": values,
                "size": size,
                "modificationTime": start_ms,
                "dataChange": True,
            }
            actions.append({"add": {**add, "stats": json.dumps(stats)}})
        (table / "_delta_log" / f"{version:020}.json").write_text(
            "".join(json.dumps(action) + "\n" for action in actions)
        )
    DeltaTable(table).create_checkpoint()


def measure_large_appends(folder: Path, rounds: int) -> dict[str, tuple[float, float]]:
    """Measure a plain Delta append of a million records, and lakelog's from a DataFrame and from files."""
    from lakelog import Lake, local_session

    spark = local_session(master="local[2]", memory="4g")
    frame = spark.range(1_000_000).selectExpr(
        "concat('k', lpad(id * 7919 % 2000000, 15, '0')) AS key", "repeat(md5(cast(id AS string)), 3) AS value"
    )
    frame.coalesce(2).write.parquet(str(folder / "input"))
    frame = spark.read.parquet(str(folder / "input"))
    topic = Lake(spark, str(folder / "lake")).create_topic("t", key="STRING", value="STRING")
    variants = {
        "plain Delta append": lambda: frame.write.format("delta").mode("append").save(str(folder / "plain")),
        "lakelog append": lambda: topic.append(frame),
        "lakelog append of the files": lambda: topic.append(str(folder / "input"), format="parquet"),
    }
    return measure_variants(variants, rounds, WARM_UP)


def measure_small_appends(folder: Path, rounds: int, lengths: Sequence[int]) -> dict[str, tuple[float, float]]:
    """Measure batches of 100 records on logs with the given numbers of commits."""
    from lakelog import Lake, local_session

    spark = local_session(master="local[2]", memory="4g")
    lake = Lake(spark, str(folder / "lake"))
    variants: dict[str, Callable[[], object]] = {}
    for length in lengths:
        name = f"{length} commits" if length else "empty"
        topic = lake.create_topic(f"t_{length}", key="STRING", value="STRING")
        if length:
            took = time_call(
                lambda length=length: write_long_log(
                    folder / "lake" / f"t_{length}" / "bronze", length, 1_700_000_000_000
                )
            )
            sys.stderr.write(f"a log of {length} commits built in {took[1]:.0f} s\n")
        ends = dict(topic.ends())
        frame = spark.createDataFrame(
            pyarrow.table({"key": [f"k{i}" for i in range(SMALL_BATCH)], "value": ["v" * 100] * SMALL_BATCH})
        )

        def write(kind: str, topic=topic, ends=ends, frame=frame) -> None:
            conditions = {
                "conditional": {"expected_offset": {0: ends[0]}},
                "token": {"token": f"batch at {ends[0]}"},
            }.get(kind, {})
            ends[0] = topic.append(frame, **conditions).offsets[0][1]

        for kind in ("unconditional", "conditional", "token"):
            variants[f"{kind}, {name}"] = lambda kind=kind, write=write: write(kind)
    return measure_variants(variants, rounds, WARM_UP)


def main(rounds: int, commits: int) -> None:
    """Run each case in a separate process and print the results."""
    root = Path(tempfile.mkdtemp(prefix="lakelog-bench-"))
    try:
        for case in ("job", "million", "small"):
            folder = root / case
            folder.mkdir()
            if case == "job":
                results = job.measure_jobs(folder, min(rounds, 5))
            else:
                lengths = ["0", str(commits)] if case == "small" else []
                command = [sys.executable, "-m", "benchmarks.append", case, str(folder), str(rounds), *lengths]
                process = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
                results = {name: tuple(times) for name, times in json.loads(process.stdout.splitlines()[-1]).items()}
            base, lines = None, []
            for name, (cpu, wall) in results.items():
                lines.append(Line(name, cpu, wall, base, None, f"{1 / wall:.2f} commits/s" if case == "small" else ""))
                base = base or cpu
            show(TITLES[case], lines)
    finally:
        shutil.rmtree(root, ignore_errors=True)


if __name__ == "__main__":
    # Logs of all the given lengths are measured in one process.
    chosen, where, times, lengths = (
        sys.argv[1],
        Path(sys.argv[2]),
        int(sys.argv[3]),
        [int(length) for length in sys.argv[4:]],
    )
    answers = (
        measure_large_appends(where, times) if chosen == "million" else measure_small_appends(where, times, lengths)
    )
    sys.stdout.write(json.dumps(answers) + "\n")
