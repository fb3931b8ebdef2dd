"""Compare lakelog's merge with hand-written MERGE statements: ``python -m benchmarks merge``.

The table has 1 or 4 million STRING keys with 100-byte values. It gets four batches each of 10,000 and 100,000 records,
of which 20% are late, then an entirely late batch, then that batch again with its token. Ratios are within one run.

What matters at 4 million keys and 10,000 changes, most important first:

- Finding the winners with a narrow key scan. A late batch then rewrites nothing, and the MERGE joins on numbers.
- Deletion vectors write 1 MB instead of 450. A MERGE with new keys cannot broadcast its source and shuffles the entire
  table, unless a bitmap of the replaced offsets in ON filters it. An ``IN`` list loses that gain in planning.
- Without deletion vectors, overwriting a bucket whose files mostly change avoids a full outer join and saves a quarter.
- ``maxConcurrentOutputFileWriters`` avoids sorting every row by a constant before the write.
- Every Spark job has a fixed cost. Guarding within the statement, reading progress from the newest commit and sending
  small DataFrames through Arrow all avoid jobs.
- Planning and JIT compilation cost more than the tasks. Higher thresholds for the C2 compiler reduce that cost.
- A codegen cache above Spark's 100 classes helps every variant. Changing numbers are passed as data, and small
  statements skip code generation.
- The two-pass hash pays off only above 100,000 records. Below that, one sorted task is cheaper.
"""

from __future__ import annotations

import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import duckdb

from benchmarks.table import Line, show

CONTENDERS = ("naive", "expert", "lakelog", "lakelog-dv")
PAYLOAD = (
    "substr(md5({0}::VARCHAR) || md5(({0} + 1000000007)::VARCHAR) || md5(({0} + 2000000011)::VARCHAR)"
    " || md5(({0} + 3)::VARCHAR), 1, 100)"
)


def make_data(folder: Path, keys: int, sizes: list[int], per_size: int) -> list[str]:
    """Write the base table and the batches as Parquet, and return the batch names in order."""
    con = duckdb.connect()
    key = "'k' || lpad(({0} * 7919 % " + str(keys * 2) + ")::VARCHAR, 15, '0')"
    (folder / "base").mkdir(parents=True)
    con.execute(
        f"COPY (SELECT i AS id, {key.format('i')} AS key, {PAYLOAD.format('i')} AS payload,"
        f" 1000000 + i AS version FROM range({keys}) t(i))"
        f" TO '{folder / 'base' / 'base.parquet'}' (FORMAT parquet, ROW_GROUP_SIZE 500000)"
    )
    names = []
    plan = [(f"batch-{size}-{number}", size, 0.2) for size in sizes for number in range(per_size)]
    plan.append((f"late-{sizes[0]}", sizes[0], 1.0))
    for number, (name, size, late) in enumerate(plan):
        (folder / name).mkdir()
        # 90 % of the records are of known keys, 10 % of new ones; late ones carry a version below the base table's.
        fresh, old = f"{keys} + ({number * 1_000_003} + i) % {keys}", f"(i * 104729 + {number * 7_368_787}) % {keys}"
        known = f"CASE WHEN i % 10 = 9 AND {late} < 1 THEN {fresh} ELSE {old} END"
        version = (
            f"CASE WHEN i % 100 < {int(late * 100)} THEN i % 1000"
            f" ELSE 10000000000 + {number}::BIGINT * 100000000 + i END"
        )
        con.execute(
            f"COPY (SELECT i AS id, {key.format('k')} AS key,"
            f" {PAYLOAD.format('(i + ' + str(number * 10**9) + ')')} AS payload, {version} AS version"
            f" FROM (SELECT i, {known} AS k FROM range({size}) t(i)))"
            f" TO '{folder / name / 'batch.parquet'}' (FORMAT parquet)"
        )
        names.append(name)
    return [*names, "again"]


def run(contender: str, data: Path, work: Path, batches: list[str]) -> dict:
    """Run one contender in a separate process."""
    command = [sys.executable, "-m", "benchmarks.contenders", contender, str(data), str(work), *batches]
    process = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if process.returncode:
        raise SystemExit(f"{contender} failed")
    return json.loads(process.stdout.splitlines()[-1])


def require_equal_tables(finals: dict[str, Path]) -> int:
    """Exit unless all final tables are equal, and return their row count."""
    con = duckdb.connect()
    digest = "SELECT count(*), sum(hash(key, payload, version)::HUGEINT) FROM read_parquet('{}/*.parquet')"
    digests = {name: con.execute(digest.format(path)).fetchone() for name, path in finals.items()}
    if len(set(digests.values())) != 1:
        raise SystemExit(f"The final tables differ: {digests}")
    return next(iter(digests.values()))[0]


def main(keys: int, sizes: list[int], per_size: int, contenders: list[str]) -> None:
    """Run the benchmark and print the results."""
    root = Path(tempfile.mkdtemp(prefix="lakelog-bench-"))
    try:
        batches = make_data(root / "data", keys, sizes, per_size)
        results, finals = {}, {}
        for contender in contenders:
            work = root / contender
            work.mkdir()
            results[contender] = run(contender, root / "data", work, batches)
            finals[contender] = work / "final"
            for part in ("table", "lake"):
                shutil.rmtree(work / part, ignore_errors=True)
        rows = require_equal_tables(finals)
        _show(results, keys, rows)
    finally:
        shutil.rmtree(root, ignore_errors=True)


def _show(results: dict[str, dict], keys: int, rows: int) -> None:
    """Print each kind of batch, with the first contender as the baseline."""
    medians: dict[str, dict[str, dict[str, float]]] = {}
    for contender, result in results.items():
        groups: dict[str, list[dict]] = {}
        for metrics in result["batches"]:
            name = metrics["batch"]
            groups.setdefault(name.rsplit("-", 1)[0] if name.startswith("batch") else name, []).append(metrics)
        for name, group in groups.items():
            fields = ("wall_s", "cpu_s", "written_mb", "files_rewritten", "append_cpu_s")
            medians.setdefault(name, {})[contender] = {
                field: statistics.median(sample.get(field, 0) for sample in group) for field in fields
            }
    for name, by_contender in medians.items():
        base, lines = None, []
        for contender, sample in by_contender.items():
            remark = f"{sample['files_rewritten']:.0f} files rewritten" + (
                f", append {sample['append_cpu_s']:.2f} CPU-s" if sample["append_cpu_s"] else ""
            )
            lines.append(Line(contender, sample["cpu_s"], sample["wall_s"], base, sample["written_mb"], remark))
            base = base or sample["cpu_s"]
        show(f"Merge of {name} into {keys:,} keys (equal tables of {rows:,} rows in the end)", lines)
    sys.stdout.write(
        "  peak MB: " + ", ".join(f"{contender} {result['peak_mb']}" for contender, result in results.items()) + "\n"
    )
