"""Replicate a database: ``python -m benchmarks replicate``. It needs PostgreSQL's server programs.

The first load compares ``lakelog replicate`` with Spark's JDBC read and a Delta write. Each is a new process with a
2 GB driver, and the server's CPU time is left out of both. The second part loads the same change events from one
directory and from a directory per table, in one session. The third follows a small and a large table through a slot.
"""

from __future__ import annotations

import json
import shutil
import statistics
import tempfile
from pathlib import Path

from deltalake import DeltaTable

from benchmarks.measure import measure_block
from benchmarks.scheduled import run_job
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.job.databases import prepare_databases
from lakelog.job.engines import Engines
from lakelog.job.settings import load
from lakelog.sources.append import append_from
from tests.databases.servers import PostgreSQL
from tests.ingest.debezium.streams import postgresql

TABLES, EVENTS_PER_TABLE = 20, 5_000
DELETION_VECTORS = "delta.enableDeletionVectors = true"
ORDERS = """
CREATE TABLE orders (
    id bigint PRIMARY KEY, customer text, status text, qty int, amount numeric(12, 2), ordered_on date,
    updated_at timestamptz
);
INSERT INTO orders SELECT i, 'customer-' || abs(hashint8(i)) % 100000, (ARRAY['new', 'paid', 'shipped'])[1 + i % 3],
    i % 20, abs(hashint8(i + 1)) % 100000 / 100.0, date '2025-01-01' + (i % 365)::int,
    timestamptz '2026-01-01' + i * interval '1 second'
FROM generate_series(1::bigint, {rows}) i;
VACUUM ANALYZE orders;
"""


def summarize(title: str, samples: list[tuple[float, float]], base: Line | None = None) -> Line:
    return Line(title, *map(statistics.median, zip(*samples, strict=True)), base and base.cpu)


def measure_first_load(work: Path, rows: int, repeats: int) -> None:
    """Load one table both ways, and check that the results are equal."""
    plain, ours, folder = [], [], work / "first"
    with PostgreSQL() as server:
        server.execute(ORDERS.format(rows=rows))
        for _ in range(repeats):
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            (folder / "lakelog.toml").write_text('root = "./lake"\n[session]\nmemory = "2g"\n')
            plain.append(run_job("jdbc", [f"{server.url}?user=cdc", rows, folder / "plain"]))
            ours.append(
                run_job("lakelog", ["replicate", server.url, "--user", "cdc", "--config", folder / "lakelog.toml"])
            )
    tables = (
        DeltaTable(folder / name).to_pyarrow_dataset().to_table().sort_by("id")
        for name in ("plain", "lake/orders/published")
    )
    expected, actual = tables
    if actual.num_rows != rows or actual.columns != expected.columns:
        raise SystemExit("The published table differs from the plain one.")
    base = summarize("JDBC read and Delta write", plain)
    show(f"First load of {rows:,} rows", [base, summarize("lakelog replicate", ours, base)])


def write_events(work: Path, number: int, count: int) -> None:
    """Write one batch of updates to the shared directory, and again to each table's own."""
    shared = []
    for index in range(TABLES * count):
        key, lsn = index // TABLES, number * 10**6 + index + 1
        row = {"id": key, "name": f"name-{lsn}", "qty": lsn % 20}
        event = postgresql("u", row, lsn, table=f"t{index % TABLES}", second=number)
        shared.append(json.dumps({"key": {"id": key}, "value": event}) + "\n")
    for name, lines in {"all": shared, **{f"t{index}": shared[index::TABLES] for index in range(TABLES)}}.items():
        (work / "in" / name).mkdir(parents=True, exist_ok=True)
        (work / "in" / name / f"{number}.ndjson").write_text("".join(lines))


def append_all(lake: Lake, toml: Path) -> list[int]:
    """Do what the append step of ``run --all`` does, and return the number of records of each topic."""
    settings, _ = prepare_databases(load(root=lake.root, config=str(toml)), Engines.of(lake))
    return [append_from(lake.topic(name), sources)[0].records for name, sources in settings.sources.items()]


def measure_streams(work: Path, repeats: int) -> None:
    """Append each batch to all topics. The first warms up the JVM. Merges cost the same, and are left out."""
    spark, source = local_session(memory="2g"), '{{directory = "./in/{}", decode = "debezium"}}'
    configs = {
        "shared": f"databases.depot = {source.format('all')}",
        "separate": "\n".join(f"topics.t{index}.sources = [{source.format(f't{index}')}]" for index in range(TABLES)),
    }
    for name, text in configs.items():
        (work / f"{name}.toml").write_text(text)
    write_events(work, 0, 100)
    Lake(spark, work / "shared").apply(work / "shared.toml")
    shutil.copytree(work / "shared", work / "separate")
    samples = {name: [] for name in configs}
    for number in range(repeats + 1):
        count = EVENTS_PER_TABLE if number else 100
        if number:
            write_events(work, number, count)
        for name in sorted(configs, reverse=number % 2 == 1):
            metrics = {}
            with measure_block(work / name, metrics):
                appended = append_all(Lake(spark, work / name), work / f"{name}.toml")
            if appended != [count] * TABLES:
                raise SystemExit(f"The {name} topics got {appended} records.")
            samples[name].append((metrics["cpu_s"], metrics["wall_s"]))
    base = summarize(f"{TABLES} separate streams", samples["separate"][1:])
    lines = [base, summarize(f"one stream of {TABLES} tables", samples["shared"][1:], base)]
    show(f"{TABLES * EVENTS_PER_TABLE:,} change events", lines)


def time_run(lake: Lake, toml: Path, changes: int) -> tuple[float, float]:
    """Return the CPU and wall seconds of a run that must load, merge and publish this many changes."""
    metrics = {}
    with measure_block(toml.parent / "unmeasured", metrics):
        (run,) = lake.run(toml)
    if run.counts["appended"] != changes or run.counts["published"] != changes:
        raise SystemExit(f"Expected {changes} changes, but the run reported {run.counts}.")
    return metrics["cpu_s"], metrics["wall_s"]


def measure_slot(work: Path, rows: int, repeats: int) -> None:
    """Update the 1,000 newest rows of a table, or 1,000 scattered ones, and then all rows in one transaction."""
    spark, lines, bases = local_session(), [], {}
    for size in (100_000, rows):
        with PostgreSQL() as server:
            server.execute(ORDERS.format(rows=size))
            toml, lake = work / f"slot{len(lines)}.toml", Lake(spark, work / f"slot{len(lines)}")
            toml.write_text(f'[databases.shop]\njdbc = "{server.url}"\nuser = "cdc"\nslot = "lakelog"\n')
            lake.run(toml)
            spark.sql(f"ALTER TABLE delta.`{lake.root}/orders/published` SET TBLPROPERTIES ({DELETION_VECTORS})")
            for name, chosen in {"newest": f"id > {size - 1000}", "scattered": f"id % {size // 1000} = 0"}.items():
                samples = []
                for _ in range(repeats + 1):
                    server.execute(f"UPDATE orders SET qty = qty + 1 WHERE {chosen}")
                    samples.append(time_run(lake, toml, 1000))
                lines.append(summarize(f"1,000 {name} rows of {size:,}", samples[1:], bases.get(name)))
                bases.setdefault(name, lines[-1])
            if size == rows:
                count = min(size, 1_000_000)
                server.execute(f"UPDATE orders SET qty = qty + 1 WHERE id <= {count}")
                cpu, wall = time_run(lake, toml, count)
                lines.append(
                    Line(f"One transaction of {count:,} rows", cpu, wall, more=f"{count / wall:,.0f} a second")
                )
    show("A warm run through a slot", lines)


def main(rows: int, repeats: int, cases: list[str]) -> None:
    """Measure the cases ``first``, ``streams`` and ``slot``."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        if "first" in cases:
            measure_first_load(Path(temporary), rows, repeats)
        if "streams" in cases:
            measure_streams(Path(temporary), repeats)
        if "slot" in cases:
            measure_slot(Path(temporary), rows, repeats)
