"""Revert a batch of 10,000 records, against the merge of that batch: ``python -m benchmarks revert``.

Each round merges a bad batch and a good one, and reverts the bad one. The first round is not counted.
"""

from __future__ import annotations

import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from benchmarks import data
from benchmarks.contenders import DIGEST, LakelogTable
from benchmarks.measure import read_cpu_seconds
from benchmarks.table import Line, show
from lakelog import local_session


def main(keys: int, rounds: int) -> None:
    """Measure with default settings and with deletion vectors."""
    spark = local_session(master="local[2]", memory="6g")
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as directory:
        for title, vectors in (("default settings", False), ("deletion vectors", True)):
            table = LakelogTable(spark, Path(directory, title.replace(" ", "-")))
            show(f"revert in {keys:,} keys, {title}", measure(table, Path(directory), keys, rounds, vectors=vectors))


def measure_call(what: str, action: Callable[[], object]) -> Line:
    """Measure one call."""
    cpu = read_cpu_seconds()
    wall = time.perf_counter()
    action()
    return Line(what, read_cpu_seconds() - cpu, time.perf_counter() - wall)


def measure(table: LakelogTable, work: Path, keys: int, rounds: int, *, vectors: bool) -> list[Line]:
    """Return the median costs of the merge and the revert, and check the table against the inputs that remain."""
    kept = [data.write_base(work, keys)]
    for _, load in table.create(kept[0]):
        table.topic.configure({"deletion.vectors": vectors})
        load()
    topic, merges, reverts = table.topic, [], []
    topic.merge()
    for number in range(rounds + 1):
        bad = dict(table.upsert(data.write_batch(work, keys, 2 * number)))["append"]()
        merges.append(measure_call("merge of the batch", topic.merge))
        kept.append(data.write_batch(work, keys, 2 * number + 1))
        for _, step in table.upsert(kept[-1]):
            step()
        reverts.append(measure_call("revert of the batch", lambda bad=bad: topic.revert(bad)))
    winners = table.spark.read.parquet(*map(str, kept)).groupBy("key").max("version").toDF("key", "version")
    digest = (DIGEST[0], "bit_xor(xxhash64(key, version))")
    assert topic.latest().selectExpr(*digest).first() == winners.selectExpr(*digest).first()
    merge, revert = (
        [statistics.median(getattr(line, name) for line in lines[1:]) for name in ("cpu", "wall")]
        for lines in (merges, reverts)
    )
    return [Line(merges[0].what, *merge), Line(reverts[0].what, *revert, base=merge[0], more="the target is 3")]
