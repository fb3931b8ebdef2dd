"""Compare whole runs over weeks, with cleaning and maintenance: ``python -m benchmarks weeks``.

It needs Spark 4.3. As in `autocdc`, the sides take turns in one classic session, in a catalog and without delta-rs.
lakelog's clock advances with each run. AUTO CDC's table has a change data feed, as lakelog's published table does.
"""

from __future__ import annotations

import contextlib
import statistics
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from unittest import mock

from benchmarks.autocdc import NATIVE_PACKAGES, Cost, measure_file
from benchmarks.autocdc_files import write_next_file
from benchmarks.autocdc_sides import AutoCdcWithFeed, Lakelog, Side, count_differences, start_session
from benchmarks.measure import read_cpu_seconds
from benchmarks.retained import RetainedFiles
from benchmarks.table import Line, show
from benchmarks.weeks_files import COLUMNS, Workload, generate_files
from lakelog.api.binding.lake_context import system_clock
from lakelog.run import steps

DAY_MS = 86_400_000
WEEK_MS = 7 * DAY_MS
PEER = "autocdc"
# Large enough for the plans of the measured table. Its three runs span a week, and so include maintenance.
WARM_UP = Workload(keys=400_000, days=3)
LOOKED_UP_KEYS = 10
# The costs of a young and of an old table are medians of this many runs.
COMPARED_RUNS = 3


class Clock:
    """The benchmark's time in milliseconds."""

    def __init__(self) -> None:
        self.now = system_clock()

    def __call__(self) -> int:
        return self.now


class UnmaintainedAutoCdc(AutoCdcWithFeed):
    """AUTO CDC with a feed, and no maintenance at all."""

    columns = COLUMNS
    vacuumed_at: int | None = None

    def __init__(self, spark, schema: str, *, has_vectors: bool | None, clock: Clock) -> None:
        super().__init__(spark, schema, has_vectors=has_vectors)
        self.clock = clock


class MaintainedAutoCdc(UnmaintainedAutoCdc):
    """The same, with a weekly OPTIMIZE and VACUUM of the table that readers query."""

    def apply(self, file: Path) -> None:
        """Apply the file, and maintain the table if a week has passed."""
        super().apply(file)
        if self.vacuumed_at is None:
            self.vacuumed_at = self.clock()
        elif self.clock() - self.vacuumed_at >= WEEK_MS:
            self.spark.sql(f"OPTIMIZE {self.table}").collect()
            self.spark.sql(f"VACUUM {self.table}").collect()
            self.vacuumed_at = self.clock()


class AutoCdcWithVectors(MaintainedAutoCdc):
    """The same with deletion vectors, also where the other sides have their defaults."""

    def __init__(self, spark, schema: str, *, has_vectors: bool | None, clock: Clock) -> None:
        super().__init__(spark, schema, has_vectors=True, clock=clock)


class ScheduledLakelog(Lakelog):
    """A topic from ``init``, whose runs clean and maintain it when they see fit."""

    columns = COLUMNS
    vacuumed_at: int | None = None

    def __init__(self, spark, schema: str, *, has_vectors: bool | None, clock: Clock) -> None:
        super().__init__(spark, schema, has_vectors=has_vectors)
        self.clock = clock

    def apply(self, file: Path) -> None:
        """Run the topic, and note whether it has vacuumed."""
        super().apply(file)
        if any(step.step == "maintain" and step.report["vacuumed"] for step in self.last_run.steps):
            self.vacuumed_at = self.clock()


SIDES: dict[str, Callable[..., Side]] = {
    PEER: MaintainedAutoCdc,
    "unmaintained": UnmaintainedAutoCdc,
    "vectors": AutoCdcWithVectors,
    "lakelog": ScheduledLakelog,
}
USUAL_SIDES = (PEER, "unmaintained", "lakelog")


@contextlib.contextmanager
def measure_steps(seconds: Counter[str]) -> Iterator[None]:
    """Add the CPU time of each step of a run to ``seconds``."""

    def measure(name: str, step: Callable) -> Callable:
        def run(*arguments):
            before = read_cpu_seconds()
            try:
                return step(*arguments)
            finally:
                seconds[name] += read_cpu_seconds() - before

        return run

    with mock.patch.dict(steps.STEPS, {name: measure(name, step) for name, step in steps.STEPS.items()}):
        yield


def measure_get(side: ScheduledLakelog, keys: Sequence[object]) -> float:
    """Return the CPU time of looking up some keys in one call."""
    topic = side.topic
    before = read_cpu_seconds()
    topic.get_many([{"id": key} for key in keys]).collect()
    return read_cpu_seconds() - before


class Life:
    """The sides' tables, from their first load on, and the cost of each later run."""

    def __init__(self, spark, folder: Path, prefix: str, names: Sequence[str], *, has_vectors: bool | None) -> None:
        self.inbox = folder / prefix
        self.clock = Clock()
        self.sides = {
            name: SIDES[name](spark, f"{prefix}_{name}", has_vectors=has_vectors, clock=self.clock) for name in names
        }
        self.files = {name: RetainedFiles(folder / "warehouse" / f"{prefix}_{name}.db") for name in names}
        self.costs: dict[str, list[Cost]] = defaultdict(list)
        self.steps: list[Counter[str]] = []
        self.gets: list[float] = []

    def play(self, workload: Workload, step_ms: int, *, is_verbose: bool = False) -> None:
        """Load the table, and then give the sides each file in turn, ``step_ms`` after the one before."""
        for run, rows in enumerate(generate_files(workload)):
            file = write_next_file(self.inbox, rows)
            seconds: Counter[str] = Counter()
            # Java is still compiling one side's code when the next starts, so the order alternates.
            for name in list(self.sides)[:: -1 if run % 2 else 1]:
                with measure_steps(seconds):
                    cost = measure_file(self.sides[name], file, self.files[name].folder)
                self.files[name].follow(self.clock())
                if run:
                    self.costs[name].append(cost)
            if run:
                self.steps.append(seconds)
            is_compared = 0 < run <= COMPARED_RUNS + 1 or run > workload.runs - COMPARED_RUNS
            if is_compared and "lakelog" in self.sides:
                self.gets.append(measure_get(self.sides["lakelog"], rows["id"][:LOOKED_UP_KEYS].to_pylist()))
            if run and is_verbose:
                self._print_run(run, seconds)
            self.clock.now += step_ms

    def _print_run(self, run: int, seconds: Mapping[str, float]) -> None:
        sides = (
            f"{name} {cost[-1]['cpu_s']:.1f} s {cost[-1]['written_mb']:.1f} MB" for name, cost in self.costs.items()
        )
        print(f"run {run}: {', '.join(sorted(sides))}; {format_steps(seconds)}", flush=True)

    def sum_costs(self, name: str) -> Cost:
        """Return a side's costs since its first load, and the size of the files that it retains at the end."""
        retained = self.files[name].count_bytes(self.sides[name].vacuumed_at)
        return {**sum(map(Counter, self.costs[name]), Counter()), "retained_mb": retained / 1e6}

    def count_differences(self) -> int:
        """Count the keys for which a side's table differs from the first side's."""
        expected, *others = (side.read() for side in self.sides.values())
        return sum(count_differences(rows, expected) for rows in others)


def compute_medians(samples: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """Return the median of each figure."""
    return {name: statistics.median(sample.get(name, 0) for sample in samples) for name in samples[0]}


def show_lives(title: str, lives: Sequence[Life]) -> None:
    """Print the medians of each side's totals, and how lakelog's costs have changed with the table's age."""
    totals = {name: compute_medians([life.sum_costs(name) for life in lives]) for name in lives[0].sides}
    base = totals.get(PEER)
    lines = []
    for name, total in totals.items():
        remark = f"{total['retained_mb']:,.0f} MB retained, {total['jobs']:g} jobs"
        if base:
            remark = f"{total['written_mb'] / base['written_mb']:.2f} times the bytes, {remark}"
        lines.append(Line(name, total["cpu_s"], total["wall_s"], base and base["cpu_s"], total["written_mb"], remark))
    show(title, lines)
    if "lakelog" not in totals:
        return
    print(f"lakelog's steps: {format_steps(compute_medians([sum(life.steps, Counter()) for life in lives]))}")
    merges = [[run["merge"] for run in life.steps] for life in lives]
    for what, by_life in (("A merge", merges), ("A get of ten keys", [life.gets for life in lives])):
        young = statistics.median(cpu for seconds in by_life for cpu in seconds[1 : 1 + COMPARED_RUNS] or seconds)
        old = statistics.median(cpu for seconds in by_life for cpu in seconds[-COMPARED_RUNS:])
        print(f"{what}: {young:.2f} CPU s from the second run on, {old:.2f} at the end, ratio {old / young:.2f}")


def show_weeks(lives: Sequence[Life], runs_a_week: int) -> None:
    """Print each side's median week. Every whole week includes the weekly maintenance once."""
    weeks: dict[str, list[Cost]] = defaultdict(list)
    for life in lives:
        for name, costs in sorted(life.costs.items()):
            for start in range(0, len(costs) - runs_a_week + 1, runs_a_week):
                weeks[name].append(sum(map(Counter, costs[start : start + runs_a_week]), Counter()))
    base = compute_medians(weeks[PEER])["cpu_s"] if PEER in weeks else None
    lines = []
    for name, sums in weeks.items():
        median = compute_medians(sums)
        remark = "CPU s by week: " + " ".join(f"{week['cpu_s']:.0f}" for week in sums)
        lines.append(Line(name, median["cpu_s"], median["wall_s"], base, median["written_mb"], remark))
    if lines:
        show("The median week", lines)


def format_steps(seconds: Mapping[str, float]) -> str:
    """List the steps that took any time."""
    return ", ".join(f"{name} {cpu:.1f} s" for name, cpu in seconds.items() if cpu >= 0.05)


def main(workload: Workload, names: Sequence[str], repeats: int, *, has_vectors: bool | None, is_verbose: bool) -> None:
    """Play the workload on new tables ``repeats`` times.

    Call it in a process of its own, which can then not import delta-rs.
    """
    sys.modules.update(dict.fromkeys(NATIVE_PACKAGES))
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary:
        folder = Path(temporary)
        spark = start_session(folder, {"spark.driver.memory": "4g"})
        warm_up = workload._replace(keys=min(workload.keys, WARM_UP.keys), days=WARM_UP.days, runs_a_day=1)
        Life(spark, folder, "warm", names, has_vectors=has_vectors).play(warm_up, WEEK_MS // WARM_UP.days + 1)
        lives = []
        for number in range(repeats):
            life = Life(spark, folder, f"measured{number}", names, has_vectors=has_vectors)
            life.play(workload, DAY_MS // workload.runs_a_day, is_verbose=is_verbose)
            lives.append(life)
        title = (
            f"Sums of {workload.runs} runs in {workload.days} days, without the first load of {workload.keys:,} keys"
        )
        show_lives(f"{title}, median of {repeats}", lives)
        show_weeks(lives, 7 * workload.runs_a_day)
        differences = sum(life.count_differences() for life in lives)
        spark.stop()
    if differences:
        raise SystemExit(f"The sides differ in {differences:,} rows.")
