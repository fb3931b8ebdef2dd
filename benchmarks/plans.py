"""Measure each cheaper plan beside ``merge.plan=plain``: ``python -m benchmarks plans``.

Two topics get the same changes, and take turns in one warm session. Each line names the plans that its step took.
With ``--comet``, both topics choose their own plans, and DataFusion Comet runs the queries of the second.
"""

from __future__ import annotations

import itertools
import os
import statistics
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from benchmarks.autocdc_files import write_next_file
from benchmarks.measure import measure_block
from benchmarks.table import Line, show
from lakelog import Lake, local_session
from lakelog.latest.plans import trace_plans
from lakelog.model.config import ALL_VECTORS

COMET_SWITCH = "spark.comet.enabled"


class Table(NamedTuple):
    """The size and kind of a topic. Cases with the same table share its first load."""

    keys: int
    has_vectors: bool


class Case(NamedTuple):
    """A kind of run.

    Attributes:
        spread: The changes fall on so many of the highest keys, or on all.
        repeats_rows: Whether they deliver rows again that the topic already has.
        reverts: Whether to measure the revert of the load, and not its merge.
        has_feed: Whether the latest table has a change data feed, which only a MERGE writes.
    """

    table: Table
    changes: int
    spread: int | None = None
    repeats_rows: bool = False
    reverts: bool = False
    has_feed: bool = False


class Side(NamedTuple):
    """One of the two topics, with its own settings and those of the session."""

    name: str
    config: dict[str, str]
    session: dict[str, str]


class Sample(NamedTuple):
    """The cost of one step, and its plans."""

    cpu: float
    wall: float
    plans: str


WITH_VECTORS = Table(1_000_000, has_vectors=True)
WITHOUT_VECTORS = Table(1_000_000, has_vectors=False)
CASES = {
    "small": Case(Table(1000, has_vectors=False), 100),
    "scattered": Case(WITH_VECTORS, 10_000),
    "many": Case(WITH_VECTORS, 150_000),
    "revert": Case(WITH_VECTORS, 10_000, reverts=True),
    "feed": Case(WITH_VECTORS, 10_000, has_feed=True),
    "repeated": Case(WITHOUT_VECTORS, 50_000, repeats_rows=True),
    "many-repeated": Case(WITHOUT_VECTORS, 300_000, repeats_rows=True),
    "recent": Case(WITHOUT_VECTORS, 10_000, spread=50_000),
    "dense": Case(WITHOUT_VECTORS, 150_000, spread=300_000),
    "large": Case(Table(10_000_000, has_vectors=True), 500_000),
    "most": Case(Table(300_000, has_vectors=True), 190_000),
}
PLAN_SIDES = (Side("auto", {}, {}), Side("plain", {"merge.plan": "plain"}, {}))
COMET_SIDES = (Side("spark", {}, {COMET_SWITCH: "false"}), Side("comet", {}, {COMET_SWITCH: "true"}))


def build_comet_conf(jar: str) -> dict[str, str]:
    """Build the settings of a session in which Comet runs as many operators as it can, also above Delta's scans."""
    from lakelog.storage.local_spark.class_archive import exclude_bundled_jars
    from lakelog.storage.local_spark.prerequisites import fetch_delta_jars

    # Delta depends on older versions of some of Spark's own libraries, which must not come before those.
    delta_jars = exclude_bundled_jars(fetch_delta_jars(print))
    return {
        "spark.driver.extraClassPath": os.pathsep.join([jar, *map(str, delta_jars)]),
        "spark.plugins": "org.apache.spark.CometPlugin",
        "spark.shuffle.manager": "org.apache.spark.sql.comet.execution.shuffle.CometShuffleManager",
        "spark.memory.offHeap.enabled": "true",
        "spark.memory.offHeap.size": "2g",
        "spark.comet.convert.parquet.enabled": "true",
        "spark.comet.sparkToColumnar.enabled": "true",
        "spark.comet.exec.localTableScan.enabled": "true",
    }


class Pair:
    """Two topics with the same rows."""

    def __init__(self, spark, folder: Path, table: Table, sides: Sequence[Side]) -> None:
        self.spark = spark
        self.folder = folder
        self.table = table
        self.sides = sides
        self.chance = np.random.default_rng(0)
        self.versions = np.zeros(table.keys, "int64")
        self.loads = 0
        config = {"publish.table": True, **dict.fromkeys(ALL_VECTORS, table.has_vectors)}
        lake = Lake(spark, str(folder / "lake"))
        value = "note STRING, amount BIGINT, version BIGINT"
        self.topics = {
            side.name: lake.create_topic(
                side.name, key="id BIGINT", value=value, order_by="version", settings=config | side.config
            )
            for side in sides
        }
        file = self._write(np.arange(table.keys))
        for _, topic in self._take_turns():
            topic.append(file)
            topic.merge()
            topic.publish()

    def run(self, case: Case) -> Iterator[tuple[str, str, Sample]]:
        """Apply one delivery to both topics, and yield the side, the name and the cost of each step."""
        spread = case.spread or self.table.keys
        keys = self.table.keys - 1 - self.chance.choice(spread, case.changes, replace=False)
        before = self.versions[keys]
        if not case.repeats_rows:
            self.versions[keys] = self.loads
        file = self._write(keys)
        if case.reverts:
            self.versions[keys] = before
        for side, topic in self._take_turns():
            load = topic.append(file)
            if case.reverts:
                topic.merge()
                topic.publish()
                yield side, "revert", self._measure(topic.revert, load, publish=False)
            else:
                yield side, "merge", self._measure(topic.merge)
            yield side, "publish", self._measure(topic.publish)

    def enable_feed(self) -> None:
        """Turn on the change data feed of both latest tables."""
        for topic in self.topics.values():
            self.spark.sql(f"ALTER TABLE {topic.silver.sql()} SET TBLPROPERTIES (delta.enableChangeDataFeed = true)")

    def check(self) -> None:
        """Check the rows that readers see on both sides."""
        expected = (self.table.keys, int((self.versions * np.arange(self.table.keys)).sum()))
        for name in self.topics:
            published = self.spark.read.format("delta").load(str(self.folder / "lake" / name / "published"))
            assert tuple(published.selectExpr("count(*)", "sum(version * id)").first()) == expected, name

    def _take_turns(self):
        for side in reversed(self.sides) if self.loads % 2 else self.sides:
            for name, value in side.session.items():
                self.spark.conf.set(name, value)
            yield side.name, self.topics[side.name]

    def _write(self, keys: np.ndarray) -> str:
        """Write the current rows of some keys. A row's values follow from its key and its version."""
        self.loads += 1
        versions = self.versions[keys]
        scrambled = (keys + versions * self.table.keys).astype("uint64") * np.uint64(0x9E3779B97F4A7C15)
        amounts = (scrambled % np.uint64(100_000)).astype("int64")
        rows = {"id": keys, "note": pa.array(scrambled).cast("string"), "amount": amounts, "version": versions}
        return str(write_next_file(self.folder / "in", pa.table(rows)))

    def _measure(self, step: Callable[..., object], *arguments, **options) -> Sample:
        times: dict[str, float] = {}
        with trace_plans() as trace, measure_block(self.folder, times):
            step(*arguments, **options)
        assert not trace.fallbacks, trace.fallbacks
        return Sample(times["cpu_s"], times["wall_s"], ", ".join(plan.value for plan in dict.fromkeys(trace.plans)))


def compare(pair: Pair, name: str, repeats: int) -> None:
    """Print the medians of each step of a case, on both sides."""
    if CASES[name].has_feed:
        pair.enable_feed()
    samples: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for _ in range(repeats):
        for side, step, sample in pair.run(CASES[name]):
            samples[step, side].append(sample)
    lines = []
    for step, side in itertools.product(dict.fromkeys(step for step, _ in samples), pair.topics):
        cpu, wall, plans = zip(*samples[step, side], strict=True)
        base = statistics.median(sample.cpu for sample in samples[step, pair.sides[0].name])
        more = f"{min(cpu):.1f} to {max(cpu):.1f} CPU s; {plans[-1]}"
        lines.append(Line(f"{step}, {side}", statistics.median(cpu), statistics.median(wall), base, more=more))
    show(name, lines)


def main(names: Sequence[str], repeats: int, *, comet_jar: str | None = None) -> None:
    """Measure the named cases in one session."""
    spark = local_session(config=build_comet_conf(comet_jar) if comet_jar else None)
    for table, group in itertools.groupby(names, key=lambda name: CASES[name].table):
        with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as folder:
            pair = Pair(spark, Path(folder), table, COMET_SIDES if comet_jar else PLAN_SIDES)
            for name in group:
                compare(pair, name, repeats)
            pair.check()
