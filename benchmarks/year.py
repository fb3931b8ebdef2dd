"""Compare a run of a new topic with one after a year of runs every 15 minutes: ``python -m benchmarks year``.

35,000 real runs would take days, so the history is written without Spark, under an injected clock. Every load leaves
its ledger entry and its file in the source directory. The loads of a past week share one append, as if their segment
had been compacted, and those of the last week are separate. The 30 days that Delta and the runs table retain are filled
with empty commits and copies of a run record. One real run then cleans and maintains the topic.
"""

from __future__ import annotations

import datetime
import os
import shutil
import statistics
import tempfile
import uuid
from dataclasses import replace
from pathlib import Path

from deltalake import DeltaTable
from pyarrow import parquet

from benchmarks.scheduled import SMALL_CHANGES, SMALL_KEYS, check_rows, run_job, write_configuration, write_rows
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.api.binding.access import get_context
from lakelog.api.binding.lake_context import system_clock
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.maintenance.maintain import RECORD_FILE
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.model.results import Run
from lakelog.run.leases import lease, runs_table
from lakelog.run.steps import COMPACTION_COMMITS
from lakelog.sources.files.listing import File, fingerprint_file
from lakelog.storage.deltars.table import Table
from lakelog.storage.deltars.writing import commit_files

RUN_MS = 900_000
RUNS_PER_DAY = 96
RETAINED_DAYS = 30


class NewToken(SourceToken):
    """A token that is known to be new, which saves looking it up."""

    def remembered(self, log, now):
        """Return None."""
        return None


class History:
    """Writes the past of the topic ``t0``."""

    def __init__(self, folder: Path, changes: Path, days: int) -> None:
        self.folder = folder
        self.changes = changes
        self.rows = parquet.read_table(changes)
        self.now = system_clock() - days * RUNS_PER_DAY * RUN_MS
        self.loads = 0
        self.lake = Lake(folder / "lake", clock=lambda: self.now)

    def load(self, appends: int, files: int = 1) -> None:
        """Append the same changes several times, each time in the name of some new files."""
        topic = self.lake.topic("t0")
        status = self.changes.stat()
        digest = fingerprint_file(File("", str(self.changes), 0, 0)).digest
        for _ in range(appends):
            names = [f"changes-{number:06}.parquet" for number in range(self.loads, self.loads + files)]
            for name in names:
                os.link(self.changes, self.folder / "in" / "t0" / name)
            self.loads = self.loads + files
            self.now = self.now + files * RUN_MS
            entries = [LedgerEntry(name, status.st_size, digest, status.st_mtime_ns) for name in names]
            topic.append(self.rows, token=NewToken.of("directory t0", entries))

    def add_commits(self, count: int) -> None:
        """Add the commits that ``count`` runs leave in the Delta logs."""
        topic = self.lake.topic("t0")
        ends = topic.ends()
        for ref, commits in (
            (topic.bronze, count),
            (topic.silver, count),
            (runs_table.get_runs_table(topic.root), 2 * count),
        ):
            last = Table(ref).version
            for version in range(last, last + commits):
                commit_files(ref, version + 1, [], build_metadata("maintain", checked=version, ends=ends))

    def add_records(self, report: Run, days: int) -> None:
        """Add a copy of a report for every run of the last days, compacting as runs do."""
        for day in range(days, 0, -1):
            times = [self.now - (day * RUNS_PER_DAY - number) * RUN_MS for number in range(RUNS_PER_DAY)]
            moments = [datetime.datetime.fromtimestamp(time / 1000, datetime.UTC) for time in times]
            copies = [replace(report, run=uuid.uuid4().hex, started_at=at, ended_at=at) for at in moments]
            runs_table.record(self.lake.root, copies, None)
            lease.compact_if_due(get_context(self.lake))


def build(spark, folder: Path, base: Path, changes: Path, days: int) -> None:
    """Create a topic that was loaded ``days`` ago, and has had a run every 15 minutes since."""
    write_configuration(folder, ["t0"], setup="")
    shutil.copy2(base, folder / "in" / "t0")
    history = History(folder, changes, days)
    toml = folder / "lakelog.toml"
    lake = Lake(spark, folder / "lake", clock=history.lake.clock)
    lake.apply(toml)
    (report,) = lake.run(toml)
    if not days:
        return
    weeks = (days - 1) // 7
    retained = min(days, RETAINED_DAYS)
    # The last loads follow the maintenance, so that nearly as many files as possible are waiting for compaction.
    waiting = COMPACTION_COMMITS - 10
    history.load(weeks, 7 * RUNS_PER_DAY)
    history.add_commits(retained * RUNS_PER_DAY)
    history.load((days - 7 * weeks) * RUNS_PER_DAY - waiting)
    history.add_records(report, retained)
    lake.run(toml)
    history.load(waiting)
    lake.topic("t0").merge()


def count_bookkeeping_files(root: Path) -> int:
    """Count the live files of the log's control segments and of the lake's system tables."""
    system = [DeltaTable(log.parent) for log in root.glob("_lakelog/*/_delta_log")]
    control = [uri for uri in DeltaTable(root / "t0" / "bronze").file_uris() if not RECORD_FILE.search(uri)]
    return len(control) + sum(len(table.file_uris()) for table in system)


def main(days: int, repeats: int) -> None:
    """Measure runs with and without a new file, each in a new process."""
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        work = Path(temporary)
        files = [write_rows(work / "base.parquet", SMALL_KEYS)]
        files += [write_rows(work / f"{n}.parquet", SMALL_KEYS, SMALL_CHANGES, n) for n in range(1, repeats + 2)]
        for file in files:
            os.utime(file, (1, 1))
        spark = local_session(brief=True)
        for age in (0, days):
            build(spark, work / str(age), files[0], files[1], age)
        spark.stop()
        samples = {(kind, age): [] for kind in ("100 changes", "Nothing new") for age in (0, days)}
        for file in files[2:]:
            for kind, age in samples:
                if kind == "100 changes":
                    shutil.copy2(file, work / str(age) / "in" / "t0" / f"next-{file.name}")
                samples[kind, age].append(
                    run_job("lakelog", ["run", "t0", "--config", work / str(age) / "lakelog.toml"])
                )
        for age, loaded in ((0, [files[0], *files[2:]]), (days, files)):
            check_rows(Lake(work / str(age) / "lake").topic("t0").to_arrow(), loaded, f"the topic of {age} days")
        medians = {key: tuple(map(statistics.median, zip(*times, strict=True))) for key, times in samples.items()}
        remark = f"{count_bookkeeping_files(work / str(days) / 'lake')} bookkeeping files"
        for kind in ("100 changes", "Nothing new"):
            new = medians[kind, 0]
            old = medians[kind, days]
            show(kind, [Line("new topic", *new), Line(f"after {days} days", *old, new[0], more=remark)])
