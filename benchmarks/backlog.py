"""Compare a run that finds many small files with a MERGE script, in a warm session: ``python -m benchmarks backlog``.

Each file changes 20 of 10,000 keys. The script reads the whole folder, keeps each key's newest row and merges once. It
keeps no ledger and stores no verdict. It runs with and without tuning, and all tables must end with the same rows.

The kinds ``delta`` and ``delta-connect`` compare many small commits of a Delta source with as many rows in one commit.
"""

from __future__ import annotations

import contextlib
import datetime
import json
import os
import random
import statistics
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import pyarrow
from deltalake import DeltaTable, write_deltalake
from pyarrow import csv, parquet

from benchmarks.measure import measure_block
from benchmarks.remote import TUNED, serve
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.storage.many_files import LISTING_THRESHOLD, OPEN_COST
from lakelog.storage.session_conf import override_conf

KEYS = 10_000
CHANGES = 20
WARM_UP_FILES = 40
VALUE = "status STRING, qty BIGINT, rev BIGINT"
MAX_QTY = 1000
RULE = {"type": "expect_column_values_to_be_between", "kwargs": {"column": "qty", "max_value": MAX_QTY}}
MAPPINGS = {"none": {}, "delete_when": {"delete_when": "Op = 'D'"}, "dms": {"preset": "dms"}}
# The tuned script lists the files on the driver, packs them into few tasks, and reads them only once.
SCRIPTS = {
    "script": {},
    "tuned": {
        **TUNED,
        LISTING_THRESHOLD: "1000000",
        OPEN_COST: "16384",
        "spark.databricks.delta.merge.materializeSource": "all",
    },
}


class Case(NamedTuple):
    """The pattern of the file names, a key of `MAPPINGS`, and ``quality.on.failure`` if the topic has a row rule."""

    title: str
    name: str
    mapping: str = "none"
    on_failure: str = ""


CASES = {
    "csv": Case("CSV", "{number:06}.csv"),
    "gzip": Case("Compressed CSV", "{number:06}.csv.gz"),
    "parquet": Case("Parquet", "{number:06}.parquet"),
    "deletes": Case("Parquet with delete_when", "{number:06}.parquet", "delete_when"),
    "dms": Case("Parquet with the DMS preset", "{time:%Y%m%d-%H%M%S}000.parquet", "dms"),
    "names": Case("JSON with unusual names", "neue Aufträge+0+{number}.json"),
    "rules": Case("CSV with a row rule", "{number:06}.csv", on_failure="refuse"),
    "quarantine": Case("CSV with a row to quarantine in each file", "{number:06}.csv", on_failure="quarantine"),
}
# Whether a Delta source is read by its catalog name over Spark Connect, into a lake in the catalog.
DELTA_CASES = {"delta": False, "delta-connect": True}


def init_topic(lake: Lake, source: Path | str, **options) -> dict:
    """Set up the topic ``orders`` as a user would, and return its configuration."""
    return lake.init("orders", source, key_columns="id", order_by="rev", **options)


def build_first_rows(spark):
    """Return a row for each key."""
    return spark.range(KEYS, numPartitions=1).selectExpr("id", "'new' AS status", "1L AS qty", "0L AS rev")


def build_changes(number: int) -> list[dict]:
    """Return the rows of a file or commit."""
    keys = random.Random(number).sample(range(KEYS), CHANGES)
    return [{"id": key, "status": "paid", "qty": key % 100, "rev": number} for key in keys]


class Backlog:
    """A topic and the scripts' tables, which all get the same files."""

    def __init__(self, spark, folder: Path, case: Case) -> None:
        self.spark = spark
        self.folder = folder
        self.case = case
        self.files = 0
        settings = {}
        if case.on_failure:
            (folder / "suites/orders").mkdir(parents=True)
            (folder / "suites/orders/append.json").write_text(json.dumps({"name": "orders", "expectations": [RULE]}))
            settings = {"quality.suites": str(folder / "suites"), "quality.on.failure": case.on_failure}
        (folder / "in").mkdir()
        self.lake = Lake(spark, folder / "lake")
        # The sample for ``init`` is no delivery, so the scripts and the topic start from the same rows.
        sample = folder / "in" / next(self.deliver(1).iterdir()).name
        self.config = init_topic(self.lake, folder / "in", settings=settings, **MAPPINGS[case.mapping])
        sample.unlink()
        rows = build_first_rows(spark)
        for table in SCRIPTS:
            rows.write.format("delta").save(str(folder / table))
        self.lake.topic("orders").append(rows)

    def deliver(self, files: int) -> Path:
        """Add files to the source. Return a folder that has only those, for the script."""
        new = self.folder / f"from-{self.files}"
        new.mkdir()
        for number in range(self.files + 1, self.files + files + 1):
            time = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(minutes=number)
            file = new / self.case.name.format(number=number, time=time)
            write_rows(file, self._build_rows(number))
            os.utime(file, (time.timestamp(), time.timestamp()))
            os.link(file, self.folder / "in" / file.name)
        self.files += files
        return new

    def _build_rows(self, number: int) -> list[dict]:
        rows = build_changes(number)
        if self.case.on_failure == "quarantine":
            rows[0]["qty"] = MAX_QTY + 1
        if self.case.mapping != "none":
            return [{"Op": "U" if index else "D", **row} for index, row in enumerate(rows)]
        return rows

    def run_script(self, new: Path, table: str) -> None:
        """Merge the newest valid row of each key."""
        form = self.case.name.removesuffix(".gz").rpartition(".")[2]
        has_deletes = self.case.mapping != "none"
        schema = f"Op STRING, id BIGINT, {VALUE}" if has_deletes else f"id BIGINT, {VALUE}"
        rows = self.spark.read.load(str(new), form, schema, header=True).filter(f"qty <= {MAX_QTY}")
        ranked = rows.selectExpr("*", "row_number() OVER (PARTITION BY id ORDER BY rev DESC) AS rank")
        ranked.filter("rank = 1").createOrReplaceTempView("changes")
        clauses = "WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED"
        if has_deletes:
            clauses = f"WHEN MATCHED AND Op = 'D' THEN DELETE {clauses} AND Op != 'D'"
        self.spark.sql(
            f"MERGE INTO delta.`{self.folder / table}` t USING changes s ON t.id = s.id {clauses} THEN INSERT *"
        )

    def measure(self, files: int) -> dict[str, dict[str, float]]:
        """Deliver files, and measure each side."""
        new = self.deliver(files)
        sample: dict[str, dict[str, float]] = {side: {} for side in (*SCRIPTS, "lakelog")}
        for table, settings in SCRIPTS.items():
            with override_conf(self.spark, settings), measure_block(self.folder / table, sample[table]):
                self.run_script(new, table)
        with measure_block(self.folder / "lake", sample["lakelog"]):
            (run,) = self.lake.run(self.config)
        (appended,) = (step.report for step in run.steps if step.step == "append")
        sample["lakelog"]["appends"] = len(appended["sources"][0]["batches"])
        return sample

    def require_equal(self) -> None:
        """Stop if the tables differ."""
        published, *expected = (
            sorted(self.spark.read.format("delta").load(str(self.folder / table)).collect())
            for table in ("lake/orders/published", *SCRIPTS)
        )
        if any(rows != published for rows in expected):
            raise SystemExit(f"{self.case.title}: the published rows differ from the script's.")


class DeltaBacklog:
    """A topic with a bronze table. delta-rs makes the commits, which Spark would need minutes for."""

    def __init__(self, spark, folder: Path, schema: str | None) -> None:
        self.folder = folder
        self.path = folder / "bronze"
        self.number = 0
        self.expected = dict.fromkeys(range(KEYS), 0)
        write_deltalake(self.path, build_first_rows(spark).toArrow())
        self.published = f"delta.`{folder}/lake/orders/published`"
        if schema:
            spark.sql(f"CREATE SCHEMA {schema} LOCATION '{folder}/lake'")
            spark.sql(f"CREATE TABLE {schema}.bronze USING delta LOCATION '{self.path}'")
            self.published = f"{schema}.orders_published"
        self.lake = Lake(spark, schema or folder / "lake")
        self.config = init_topic(self.lake, f"{schema}.bronze" if schema else self.path, removed_rows="ignore")
        self.lake.run(self.config)

    def measure(self, count: int, *, together: bool) -> dict[str, float]:
        """Commit batches of changes, one by one or together, and measure the run."""
        batches = [build_changes(self.number + index + 1) for index in range(count)]
        self.number += count
        changes = [row for rows in batches for row in rows]
        self.expected |= {row["id"]: row["rev"] for row in changes}
        table = DeltaTable(self.path)
        for rows in [changes] if together else batches:
            write_deltalake(table, pyarrow.Table.from_pylist(rows), mode="append")
        # Spark's writers never leave more than ten commits without a checkpoint.
        table.create_checkpoint()
        sample: dict[str, float] = {}
        with measure_block(self.folder / "lake", sample):
            self.lake.run(self.config)
        return sample

    def require_equal(self) -> None:
        """Stop unless the newest row of each key is published."""
        if dict(self.lake.spark.sql(f"SELECT id, rev FROM {self.published}").collect()) != self.expected:
            raise SystemExit(f"{self.published} does not have the newest rows of {self.path}.")


def measure_commits(spark, counts: Sequence[int], repeats: int, *, is_remote: bool) -> None:
    """Print the medians for each number of commits."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="lakelog-bench-")))
        if is_remote:
            server = stack.enter_context(serve(spark))
            spark = stack.enter_context(server.connect())
        backlog = DeltaBacklog(spark, folder, "backlog" if is_remote else None)
        backlog.measure(WARM_UP_FILES, together=False)
        for count in counts:
            samples = [
                [backlog.measure(count, together=together) for together in (False, True)] for _ in range(repeats)
            ]
            backlog.require_equal()
            many, one = (
                [statistics.median(sample[name] for sample in side) for name in ("cpu_s", "wall_s")]
                for side in zip(*samples, strict=True)
            )
            place = "in a catalog over Spark Connect" if is_remote else "on a path"
            show(
                f"Delta source {place}, {count * CHANGES:,} rows",
                [Line("one commit", *one), Line(f"{count:,} commits", *many, base=one[0])],
            )


def write_rows(file: Path, rows: list[dict]) -> None:
    """Write rows in the format that a file's name gives."""
    if file.suffix == ".parquet":
        parquet.write_table(pyarrow.Table.from_pylist(rows), file)
    elif file.suffix == ".json":
        file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    else:
        with pyarrow.output_stream(file) as stream:
            csv.write_csv(pyarrow.Table.from_pylist(rows), stream)


def measure_case(spark, case: Case, counts: Sequence[int], repeats: int) -> None:
    """Print the medians for each number of files."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as folder:
        backlog = Backlog(spark, Path(folder), case)
        backlog.measure(WARM_UP_FILES)
        for files in counts:
            samples = [backlog.measure(files) for _ in range(repeats)]
            backlog.require_equal()
            script, tuned, run = (
                {name: statistics.median(sample[side][name] for sample in samples) for name in samples[0][side]}
                for side in (*SCRIPTS, "lakelog")
            )
            lines = [
                Line("script", script["cpu_s"], script["wall_s"]),
                Line("tuned script", tuned["cpu_s"], tuned["wall_s"], script["cpu_s"]),
                Line(
                    "lakelog run", run["cpu_s"], run["wall_s"], script["cpu_s"], more=f"appends: {run['appends']:.0f}"
                ),
            ]
            show(f"{case.title}, {files:,} files", lines)


def main(cases: Sequence[str], counts: Sequence[int], repeats: int) -> None:
    """Measure the named cases in one session."""
    spark = local_session()
    for name in cases:
        if name in DELTA_CASES:
            measure_commits(spark, counts, repeats, is_remote=DELTA_CASES[name])
        else:
            measure_case(spark, CASES[name], counts, repeats)
