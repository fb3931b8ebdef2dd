"""Compare runs of the setup that ``init`` writes with a MERGE script, in a warm session: ``python -m benchmarks warm``.

Rows have five columns and take about 40 bytes. The script gets lakelog's session and Parquet settings. The sides take
turns, and each final table is checked against the input.
"""

from __future__ import annotations

import os
import statistics
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import duckdb

from benchmarks.measure import measure_block
from benchmarks.script import LARGE_BATCHES, upsert_with_spark
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.storage.session_conf import override_conf

CHANGES = 10_000
NEWEST_KEYS = 50_000
WARM_UP_ROUNDS = 3
PARQUET_CONF = {
    "spark.sql.parquet.compression.codec": "zstd",
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
    "spark.hadoop.parquet.compression.codec.zstd.level": "1",
}
Metrics = dict[str, float]


class Case(NamedTuple):
    """A table size, and the tables that have deletion vectors: ``none``, ``default`` or ``all``, the script's too."""

    title: str
    keys: int
    vectors: str = "default"


SCATTERED = {
    "defaults": Case("Defaults", 3_000_000),
    "vectors": Case("Deletion vectors on every table", 3_000_000, "all"),
    "no-vectors": Case("Deletion vectors on no table", 3_000_000, "none"),
    "small": Case("Defaults", 300_000),
}
CASES = (*SCATTERED, "newest")


class Orders:
    """A directory of Parquet files, and the topic that ``init`` makes of it, after its first load."""

    def __init__(self, spark, folder: Path, keys: int, vectors: str = "default") -> None:
        self.spark = spark
        self.folder = folder
        self.keys = keys
        self.files: list[Path] = []
        self._rows = 0
        self._write(keys, "i")
        self.lake = Lake(spark, folder / "lake")
        self.config = self.lake.init(
            "orders", str(folder / "in"), key_columns="id", order_by="updated_at", deletion_vectors=vectors == "all"
        )
        if vectors == "none":
            self.lake.topic("orders").configure({"deletion.vectors": False, "publish.deletion.vectors": False})
        self.run()

    def deliver(self, changes: int, among: int | None = None) -> None:
        """Write changes to random keys, by default among all and otherwise among the newest. A tenth are new keys."""
        old_key = f"{self.keys - 1} - (hash(n) % {among or self.keys})::BIGINT"
        self._write(changes, f"if(i % 10 = 0, {self.keys} + i // 10, {old_key})")
        self.keys += changes // 10

    def _write(self, rows: int, key: str) -> None:
        file = self.folder / "in" / f"{len(self.files):04}.parquet"
        file.parent.mkdir(parents=True, exist_ok=True)
        duckdb.connect().execute(
            f"""SET enable_progress_bar = false; COPY (
                SELECT {key} AS id, ['new', 'paid', 'shipped'][1 + (hash(n + 1) % 3)::INT] AS status,
                       sha256(n::TEXT) AS note, (hash(n + 2) % 100000 / 100)::DECIMAL(12, 2) AS amount,
                       to_timestamp(1700000000 + n) AS updated_at
                FROM (SELECT i, i + {self._rows} AS n FROM range({rows}) t(i))
            ) TO '{file}'"""
        )
        self.files.append(file)
        self._rows += rows
        # A run does not rely on the modification time of a file that has just been written.
        os.utime(file, (len(self.files), len(self.files)))

    def run(self) -> Metrics:
        """Run the topic."""
        return self._measure("lake", lambda: self.lake.run(self.config))

    def run_script(self) -> Metrics:
        """Merge the newest file into the script's table."""
        table = str(self.folder / "script")
        with override_conf(self.spark, LARGE_BATCHES):
            return self._measure("script", lambda: upsert_with_spark(self.spark, str(self.files[-1]), table))

    def _measure(self, name: str, work: Callable[[], object]) -> Metrics:
        metrics: Metrics = {}
        with measure_block(self.folder / name, metrics):
            work()
        return metrics

    def check(self, table: str = "lake/orders/published") -> None:
        """Exit unless a table has the newest row of each key."""
        newest = f"SELECT id, epoch(max(updated_at))::BIGINT AS second FROM '{self.folder}/in/*.parquet' GROUP BY id"
        expected = duckdb.connect().sql(f"SELECT count(*), bit_xor((id + 1) * second) FROM ({newest})").fetchall()[0]
        rows = self.spark.read.format("delta").load(str(self.folder / table))
        found = tuple(rows.selectExpr("count(*)", "bit_xor((id + 1) * unix_seconds(updated_at))").first())
        if found != expected:
            raise SystemExit(f"{table} has the row count and checksum {found}, expected {expected}.")


def summarize(title: str, samples: Sequence[Metrics], base: Line | None = None) -> Line:
    """Take the medians."""
    medians = {name: statistics.median(sample[name] for sample in samples) for name in samples[0]}
    return Line(title, medians["cpu_s"], medians["wall_s"], base and base.cpu, medians["written_mb"])


def measure_scattered(spark, folder: Path, case: Case, scale: float, repeats: int) -> None:
    """Compare runs whose changes fall all over the table with the script."""
    keys = int(case.keys * scale)
    changes = int(CHANGES * scale)
    orders = Orders(spark, folder, keys, case.vectors)
    orders.run_script()
    if case.vectors == "all":
        spark.sql(f"ALTER TABLE delta.`{folder}/script` SET TBLPROPERTIES (delta.enableDeletionVectors = true)")
    runs = []
    scripts = []
    for _ in range(WARM_UP_ROUNDS + repeats):
        orders.deliver(changes)
        runs.append(orders.run())
        scripts.append(orders.run_script())
    orders.check()
    orders.check("script")
    script = summarize("script", scripts[-repeats:])
    title = f"{case.title}, {changes:,} scattered changes into {keys:,} keys"
    show(title, [script, summarize("lakelog run", runs[-repeats:], script)])


def measure_newest(spark, folder: Path, scale: float, repeats: int, age: int) -> None:
    """Compare two table sizes whose changes fall on the newest keys, at first and after ``age`` runs."""
    sizes = [int(keys * scale) for keys in (1_000_000, 10_000_000)]
    newest = int(NEWEST_KEYS * scale)
    topics = {keys: Orders(spark, folder / str(keys), keys) for keys in sizes}
    samples: dict[int, list[Metrics]] = {keys: [] for keys in sizes}
    for number in range(max(WARM_UP_ROUNDS, age) + repeats):
        for keys in sorted(sizes, reverse=number % 2 == 1):
            topics[keys].deliver(int(CHANGES * scale), newest)
            samples[keys].append(topics[keys].run())
    for orders in topics.values():
        orders.check()
    for start in sorted({WARM_UP_ROUNDS, age}):
        smaller = summarize(f"{sizes[0]:,} keys", samples[sizes[0]][start : start + repeats])
        larger = summarize(f"{sizes[1]:,} keys", samples[sizes[1]][start : start + repeats], smaller)
        show(f"Changes to the newest {newest:,} keys, after {start} runs", [smaller, larger])


def main(cases: Sequence[str], scale: float, repeats: int, age: int) -> None:
    """Measure the cases in one session. ``scale`` multiplies the numbers of keys and changes."""
    if unknown := sorted(set(cases) - set(CASES)):
        raise SystemExit(f"Unknown case {unknown[0]!r}. Choose from {', '.join(CASES)}.")
    spark = local_session(memory="4g", config=PARQUET_CONF)
    for name in cases:
        with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
            if name in SCATTERED:
                measure_scattered(spark, Path(temporary), SCATTERED[name], scale, repeats)
            else:
                measure_newest(spark, Path(temporary), scale, repeats, age)
