"""Compare lakelog's history table with AUTO CDC's type 2: ``python -m benchmarks history``.

It needs Spark 4.3. The method is that of `benchmarks.autocdc`, except that the versions are times.
"""

from __future__ import annotations

import itertools
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame, functions

from benchmarks.autocdc import LARGE, NATIVE_PACKAGES, PEER, WARM_UP, Cost, show_medians, take_turns
from benchmarks.autocdc_files import date_versions, generate_files, write_next_file
from benchmarks.autocdc_sides import (
    COLUMNS,
    IS_DELETE,
    UNPUBLISHED,
    AutoCdc,
    Lakelog,
    Side,
    count_differences,
    start_session,
)


class AutoCdcHistory(AutoCdc):
    """AUTO CDC with ``STORED AS SCD TYPE 2``. With ``tracked``, only changes of those columns start a period."""

    def __init__(self, spark, schema: str, *, tracked: Sequence[str] = (), has_vectors: bool = False) -> None:
        super().__init__(spark, schema, has_vectors=has_vectors)
        self._tracked = tracked

    def read(self):
        """Return the periods, under lakelog's names."""
        bounds = ("__START_AT AS _valid_from", "__END_AT AS _valid_to", "__END_AT IS NULL AS _is_current")
        return self.spark.table(self.table).selectExpr(*COLUMNS, *bounds)

    def _create_flow(self, changes):
        """Create the target and the table of hidden changes, as a pipeline does, and return their handler."""
        tracked = self.spark._jvm.scala.Option.empty()
        if self._tracked:
            tracked = self._select_columns("Include", *self._tracked)
        arguments = self._build_arguments("Type2", tracked)
        processor = self._classes.Scd2BatchProcessor(arguments, self._get_sequence_type(changes))
        empty = DataFrame(processor.preprocessMicrobatch(changes._jdf), self.spark).limit(0)
        deleted_by = self._get_scala_object("Scd2BatchProcessor").deletedByBatchIdColName()
        auxiliary = empty.withColumn(deleted_by, functions.lit(None).cast("long"))
        return self._classes.Scd2ForeachBatchHandler(processor, *self._create_tables(auxiliary, empty))


class LakelogHistory(Lakelog):
    """A topic from ``init --history``, read through its history table."""

    def __init__(
        self, spark, schema: str, settings: Mapping[str, object] | None = None, *, has_vectors: bool = False
    ) -> None:
        super().__init__(spark, schema, settings, has_vectors=has_vectors)
        self._options["history"] = True

    def read(self):
        """Return the periods."""
        periods = self.spark.table(f"{self.schema}.orders_periods")
        return periods.select(*COLUMNS, "_valid_from", "_valid_to", "_is_current")


SIDES: dict[str, Callable[..., Side]] = {
    PEER: AutoCdcHistory,
    "history": partial(LakelogHistory, settings=UNPUBLISHED),
    "both": LakelogHistory,
}


class Plan(NamedTuple):
    """What to measure. If ``loads`` is not 0, the same tables are measured again after that many more files."""

    keys: int
    changes: int
    sides: Sequence[str]
    repeats: int
    loads: int
    has_vectors: bool


class Result(NamedTuple):
    """The arguments of `show_medians`."""

    title: str
    costs: Sequence[Mapping[str, Cost]]
    differences: Mapping[str, int]


def load_quickly(sides: Mapping[str, Side], files: Iterable[pa.Table], folder: Path) -> None:
    """Give the tables the contents that a run for each file would leave, in a fraction of the time.

    Each file is a load of its own in lakelog's log, because a publish reads the log. The next run merges and publishes
    them together. AUTO CDC never reads its bronze table, so it applies them as one batch.
    """
    for rows in files:
        file = write_next_file(folder, rows)
        for side in sides.values():
            if isinstance(side, Lakelog):
                side.topic.append(str(file), delete_when=IS_DELETE)
    sides[PEER].apply(folder)


def compare_sides(sides: Mapping[str, Side]) -> dict[str, int]:
    """Count the keys whose periods differ from AUTO CDC's, for each other side."""
    return {name: count_differences(side.read(), sides[PEER].read()) for name, side in sides.items() if name != PEER}


def measure(spark, folder: Path, plan: Plan) -> Iterable[Result]:
    """Warm Java up, and yield the costs of the first load, of the next runs, and of the runs after ``plan.loads``."""

    def create_sides(prefix: str) -> dict[str, Side]:
        names = dict.fromkeys([PEER, *plan.sides])
        return {name: SIDES[name](spark, f"{prefix}_{name}", has_vectors=plan.has_vectors) for name in names}

    if plan.keys >= WARM_UP.keys:
        warm_up = generate_files(WARM_UP.keys, WARM_UP.changes, 2)
        take_turns(create_sides("warm"), map(date_versions, warm_up), folder / "warm")
    sides = create_sides("measured")
    inbox = folder / "in"
    files = map(date_versions, generate_files(plan.keys, plan.changes, 2 + plan.loads + 2 * plan.repeats))
    load, first, *later = take_turns(sides, itertools.islice(files, 2 + plan.repeats), inbox)
    yield Result(f"First load of {plan.keys:,} rows, one run", [load], {})
    yield Result(f"The first {plan.changes:,} changes, one run", [first], {})
    title = f"{plan.changes:,} late, repeated and deleting changes into {plan.keys:,} keys"
    yield Result(title, later, compare_sides(sides))
    if plan.loads:
        load_quickly(sides, itertools.islice(files, plan.loads - 1), folder / "earlier")
        # The first of these runs also merges and publishes the loads before it.
        _, *aged = take_turns(sides, files, inbox)
        yield Result(f"The same after {plan.loads} more loads", aged, compare_sides(sides))


def main(plan: Plan) -> None:
    """Measure AUTO CDC and the named sides. Call it in a process of its own, which can then not import delta-rs."""
    if unknown := set(plan.sides) - SIDES.keys():
        raise SystemExit(f"--sides {', '.join(sorted(unknown))}: choose from {', '.join(SIDES)}.")
    if plan.loads < 0 or plan.loads == 1:
        raise SystemExit(f"--loads {plan.loads}: give 0, or at least 2.")
    sys.modules.update(dict.fromkeys(NATIVE_PACKAGES))
    settings = LARGE.settings if plan.keys >= LARGE.keys else {}
    wrong = set()
    with (
        tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary,
        start_session(Path(temporary), settings) as spark,
    ):
        for result in measure(spark, Path(temporary), plan):
            show_medians(*result)
            wrong.update(name for name, count in result.differences.items() if count)
    if wrong:
        raise SystemExit(f"The periods of {', '.join(sorted(wrong))} differ from AUTO CDC's.")
