"""Measure what eight row rules add to an append of a million records: ``python -m benchmarks gate``.

They should add at most 40% CPU, both when all records pass and when 1% are quarantined. One rule is a regular
expression over 96 characters, which costs the JVM a second per million records, so the others are also measured alone.

What affects the cost:

- Under ``quality.on.failure=refuse``, only the write evaluates the rules. With quarantine, the batch summary does too,
  because files are read twice and the write must match what was checked.
- A higher-order function such as ``forall`` in one rule disables code generation for all of them.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.append import measure_variants
from benchmarks.table import Line, show
from tests.quality.folders import rows, write

if TYPE_CHECKING:
    from lakelog import Topic

RECORDS, WARM_UP = 1_000_000, 3
RULES = [
    rows("key_form", "key LIKE 'k%' AND length(key) = 16"),
    rows("value_present", "_tombstone OR value IS NOT NULL"),
    rows("value_long", "length(value) BETWEEN 32 AND 1000"),
    rows("value_hex", "value RLIKE '^[0-9a-f]+$'"),
    rows("recent", "_timestamp > TIMESTAMP '2000-01-01'"),
    rows("flag", "_tombstone IS NOT NULL"),
    rows("partition", "_partition >= 0"),
    rows("few_headers", "coalesce(size(_headers), 0) < 10", "warning"),
]


def measure_rules(folder: Path, rounds: int) -> dict[str, tuple[float, float]]:
    """Return the median CPU and wall seconds of each variant."""
    from lakelog import Lake, local_session

    spark = local_session(master="local[2]", memory="4g")
    frame = spark.range(RECORDS).selectExpr(
        "concat('k', lpad(id * 7919 % 2000000, 15, '0')) AS key", "repeat(md5(cast(id AS string)), 3) AS value"
    )
    frame.coalesce(2).write.parquet(str(folder / "good"))
    frame.selectExpr("key", "if(hash(key) % 100 = 0, 'short', value) AS value").coalesce(2).write.parquet(
        str(folder / "damaged")
    )
    suites = write(folder / "suites", "gated", append=RULES)
    write(folder / "suites", "split", append=RULES)
    write(folder / "suites", "plain", append=[rule for rule in RULES if "RLIKE" not in rule["kwargs"]["expression"]])
    write(folder / "suites", "aside", append=RULES)
    lake = Lake(spark, str(folder / "lake"))

    def topic(name: str, **config: str) -> Topic:
        return lake.create_topic(name, key="STRING", value="STRING", config=config)

    quarantine = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topics = {
        "without a gate": (topic("free"), "good"),
        "eight row rules": (topic("gated", **{"quality.suites": suites}), "good"),
        "the same without the regular expression": (topic("plain", **{"quality.suites": suites}), "good"),
        "eight row rules, records may be quarantined": (topic("aside", **quarantine), "good"),
        "eight row rules, one record in a hundred quarantined": (topic("split", **quarantine), "damaged"),
    }
    variants: dict[str, Callable[[], object]] = {
        name: lambda target=target, source=source: target.append(str(folder / source), format="parquet")
        for name, (target, source) in topics.items()
    }
    return measure_variants(variants, rounds, WARM_UP)


def main(rounds: int) -> None:
    """Run the benchmark in a separate process and print the results."""
    root = Path(tempfile.mkdtemp(prefix="lakelog-bench-"))
    try:
        command = [sys.executable, "-m", "benchmarks.gate", str(root), str(rounds)]
        process = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
        results = json.loads(process.stdout.splitlines()[-1])
        base, lines = None, []
        for name, (cpu, wall) in results.items():
            lines.append(Line(name, cpu, wall, base))
            base = base or cpu
        show("Append of a million records past a gate", lines)
    finally:
        shutil.rmtree(root, ignore_errors=True)


if __name__ == "__main__":
    sys.stdout.write(json.dumps(measure_rules(Path(sys.argv[1]), int(sys.argv[2]))) + "\n")
