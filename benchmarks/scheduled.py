"""Compare ``lakelog run`` with a MERGE script, each in a new process: ``python -m benchmarks scheduled``.

Every measurement starts from a copy of a saved state, and ends by checking the tables against the input. With
``--work``, the inputs, states and results are kept, so that one case can be repeated alone.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import duckdb
from deltalake import DeltaTable

from benchmarks.script import SCHEMA, upsert_with_delta_rs
from benchmarks.table import Line, show
from lakelog.cli.main import main as run_cli

CONTENDERS = {
    "script": "script on lakelog's session",
    "lakelog": "lakelog run",
    "parallel": "lakelog run --parallel 2",
    "stock": "script on stock Spark settings",
    "brief": "script on local_session(brief=True)",
    "delta-rs": "DuckDB and delta-rs",
}
SMALL_TOPICS = 10
SMALL_KEYS = 1_000
SMALL_CHANGES = 100
REPOSITORY = Path(__file__).resolve().parent.parent


@dataclass(frozen=True)
class Case:
    """One scheduled job: the case whose result it starts from, the file that has arrived since, and who competes.

    ``baseline`` is the case whose script the ratios refer to, if this one has no script.
    """

    title: str
    start: str | None
    file: str | None
    contenders: tuple[str, ...]
    small: bool = False
    baseline: str | None = None


CASES = {
    "apply": Case("Create one topic", None, None, ("lakelog",)),
    "parquet": Case("First load of {rows:,} rows, Parquet", "apply", "base.parquet", ("script", "lakelog", "brief")),
    "csv": Case("First load of {rows:,} rows, CSV", "apply", "base.csv", ("script", "lakelog", "brief")),
    "changes": Case(
        "{changes:,} changes into {rows:,} keys",
        "parquet",
        "changes.parquet",
        ("script", "lakelog", "stock", "brief", "delta-rs"),
    ),
    "idle": Case("The same topic, nothing new", "changes", None, ("lakelog",), baseline="changes"),
    "topics-apply": Case("Create 10 topics", None, None, ("lakelog",), small=True),
    "topics-load": Case("10 topics, first load of 1,000 keys", "topics-apply", "base.parquet", ("lakelog",), True),
    "topics": Case(
        "10 topics, 100 changes each",
        "topics-load",
        "changes.parquet",
        ("script", "lakelog", "parallel", "brief"),
        True,
    ),
    "topics-idle": Case("The same topics, nothing new", "topics", None, ("lakelog",), True, "topics"),
}


def write_rows(file: Path, keys: int, changes: int | None = None, number: int = 1) -> Path:
    """Write every key in random order, or the ``number``-th batch of changes to random keys, a tenth of them new."""
    if not file.exists():
        file.parent.mkdir(parents=True, exist_ok=True)
        if changes is None:
            numbers = f"SELECT i, i AS id FROM range({keys}) t(i) ORDER BY hash(i)"
        else:
            first = keys + (number - 1) * changes
            key = f"if(i % 10 = 0, i, (hash(i) % {keys})::BIGINT)"
            numbers = f"SELECT i, {key} AS id FROM range({first}, {first + changes}) t(i)"
        connection = duckdb.connect()
        connection.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
        connection.execute(
            f"""COPY (
                SELECT id, 'customer-' || hash(i + 1) % 100000 AS customer,
                       ['new', 'paid', 'shipped', 'returned'][1 + (hash(i + 2) % 4)::INT] AS status,
                       (hash(i + 3) % 20)::INT AS qty, (hash(i + 4) % 100000 / 100)::DECIMAL(12, 2) AS amount,
                       DATE '2025-01-01' + (hash(i + 5) % 365)::INT AS ordered_on,
                       TIMESTAMPTZ '2026-01-01' + to_seconds(i) AS updated_at
                FROM ({numbers})
            ) TO '{file}'"""
        )
    return file


def build_setup() -> str:
    """Return the lines that ``lakelog init`` adds to a topic's types and source. Its dry run starts no Spark."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as folder:
        sample = write_rows(Path(folder) / "in" / "base.parquet", SMALL_KEYS)
        choices = ["--key-columns", "id", "--order-by", "updated_at"]
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            if run_cli(["init", "t", str(sample.parent), *choices, "--root", f"{folder}/lake", "--dry-run"]):
                raise SystemExit("lakelog init failed.")
    lines = printed.getvalue().splitlines(keepends=True)
    return "".join(line for line in lines if line.startswith(("order_by =", "settings =")))


def write_configuration(folder: Path, names: Sequence[str], setup: str | None = None) -> None:
    """Declare the topics, each with a directory as its source. Named sources let the folder be copied."""
    setup = build_setup() if setup is None else setup
    key, value = SCHEMA.split(", ", 1)
    text = 'root = "./lake"\n'
    for name in names:
        (folder / "in" / name).mkdir(parents=True)
        source = f'{{directory = "./in/{name}", name = "{name}"}}'
        text += f'[topics.{name}]\nkey = "{key}"\nvalue = "{value}"\nsources = [{source}]\n{setup}'
    (folder / "lakelog.toml").write_text(text)


def run_job(kind: str, arguments: Sequence[object]) -> tuple[float, float]:
    """Run a job in a new process, and return its CPU and wall seconds."""
    command = [sys.executable, "-m", "benchmarks.script", kind, *map(str, arguments)]
    started = time.perf_counter()
    # An installed package has its bytecode.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    process = subprocess.run(command, capture_output=True, text=True, cwd=REPOSITORY, env=environment, check=False)
    if process.returncode:
        raise SystemExit(f"{' '.join(command)} failed:\n{process.stdout}{process.stderr}")
    return float(process.stdout.split()[-1]), time.perf_counter() - started


def check_rows(actual, files: Sequence[Path], what: object) -> None:
    """Exit unless an Arrow table has exactly the newest row of each key in the files."""
    connection = duckdb.connect()
    connection.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
    connection.register("actual", actual)
    parquet = [str(file.with_suffix(".parquet")) for file in files]
    digest = "SELECT count(*), bit_xor(hash(id, customer, status, qty, amount, ordered_on, epoch_us(updated_at)))"
    newest = f"FROM read_parquet({parquet}) QUALIFY row_number() OVER (PARTITION BY id ORDER BY updated_at DESC) = 1"
    found, expected = (connection.sql(f"{digest} FROM {rows}").fetchall() for rows in ("actual", f"({newest})"))
    if found != expected:
        raise SystemExit(f"{what} has the row count and checksum {found}, expected {expected}.")


class Comparison:
    """The inputs, saved states and results for one table size."""

    def __init__(self, work: Path, rows: int) -> None:
        self.work = work
        self.rows = rows
        self.changes = max(rows // 100, 10)
        self.saved = work / "results.json"
        self.results: dict[str, float] = json.loads(self.saved.read_text()) if self.saved.exists() else {}

    def list_inputs(self, name: str | None) -> list[Path]:
        """Return the files that have arrived up to a case, writing them if necessary."""
        if name is None:
            return []
        case = CASES[name]
        if case.file is None:
            return self.list_inputs(case.start)
        keys, changes = (SMALL_KEYS, SMALL_CHANGES) if case.small else (self.rows, self.changes)
        file = self.work / "data" / str(keys) / case.file
        for written in (file, file.with_suffix(".parquet")):
            write_rows(written, keys, changes if file.stem == "changes" else None)
        return [*self.list_inputs(case.start), file]

    def run_lakelog(self, name: str, *options: str) -> tuple[float, float]:
        """Run a case with lakelog, and keep the lake for the cases that follow."""
        case = CASES[name]
        folder = self.work / "running"
        names = [f"t{index}" for index in range(SMALL_TOPICS if case.small else 1)]
        if case.start is not None and not (self.work / case.start).exists():
            self.run_lakelog(case.start)
        shutil.rmtree(folder, ignore_errors=True)
        write_configuration(folder, names) if case.start is None else shutil.copytree(self.work / case.start, folder)
        files = self.list_inputs(name)
        for topic in names if case.file else ():
            shutil.copy2(files[-1], folder / "in" / topic)
        command = ["apply"] if case.start is None else ["run", "--all" if case.small else names[0], *options]
        seconds = run_job("lakelog", [*command, "--config", folder / "lakelog.toml"])
        for topic in names if files else ():
            check_rows(DeltaTable(folder / "lake" / topic / "published").scan(), files, f"{name}: {topic}")
        shutil.rmtree(self.work / name, ignore_errors=True)
        folder.rename(self.work / name)
        return seconds

    def run_script(self, name: str, kind: str) -> tuple[float, float]:
        """Run a case with a script. Its table starts as the script's first load left it; delta-rs writes small ones."""
        case = CASES[name]
        folder = self.work / "running"
        files = self.list_inputs(name)
        tables = [folder / f"t{index}" for index in range(SMALL_TOPICS if case.small else 1)]
        loaded = self.work / "script-parquet"
        if len(files) > 1 and not case.small and not loaded.exists():
            self.run_script("parquet", "script")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        for table in tables if len(files) > 1 else ():
            upsert_with_delta_rs(str(files[0]), str(table)) if case.small else shutil.copytree(loaded, table)
        seconds = run_job(kind, [item for table in tables for item in (files[-1], table)])
        for table in tables:
            check_rows(DeltaTable(table).scan(), files, f"{name}: {kind}")
        if name == "parquet" and not loaded.exists():
            tables[0].rename(loaded)
        return seconds

    def measure(self, name: str, contenders: Sequence[str], repeats: int) -> None:
        """Run a case's contenders in turn, and print their medians."""
        case = CASES[name]
        samples = {kind: list[tuple[float, float]]() for kind in case.contenders if kind in contenders}
        for kind in list(samples) * repeats:
            if kind in ("lakelog", "parallel"):
                samples[kind].append(self.run_lakelog(name, *(["--parallel", "2"] if kind == "parallel" else [])))
            else:
                samples[kind].append(self.run_script(name, kind))
        lines = []
        for kind, runs in samples.items():
            cpu, wall = map(statistics.median, zip(*runs, strict=True))
            self.results[f"{name} {kind}"] = cpu
            base = None if kind == "script" else self.results.get(f"{case.baseline or name} script")
            lines.append(Line(CONTENDERS[kind] if case.start else "lakelog apply", cpu, wall, base))
        self.saved.write_text(json.dumps(self.results))
        if lines:
            show(case.title.format(rows=self.rows, changes=self.changes), lines)


def main(rows: int, repeats: int, cases: Sequence[str], contenders: Sequence[str], work: Path | None) -> None:
    """Measure the cases in order."""
    for chosen, known in ((cases, CASES), (contenders, CONTENDERS)):
        if unknown := sorted(set(chosen) - set(known)):
            raise SystemExit(f"Unknown name {unknown[0]!r}. Choose from {', '.join(known)}.")
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        folder = (work or Path(temporary)).resolve() / f"scheduled-{rows}"
        folder.mkdir(parents=True, exist_ok=True)
        comparison = Comparison(folder, rows)
        for name in cases:
            comparison.measure(name, contenders, repeats)
