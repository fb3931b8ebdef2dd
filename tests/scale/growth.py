"""Compare what a step costs on a table and on one ten times its size, by Spark's counts of rows."""

import contextlib
from collections import defaultdict

from lakelog import Lake
from lakelog.latest import layout
from lakelog.maintenance import small_files
from lakelog.model import limits
from lakelog.sources import native_files
from tests.conftest import Clock
from tests.scale.growing_steps import GROWING_STEPS
from tests.scale.metrics import count_rows
from tests.scale.sizes import lower_limits

FACTOR = 10
# The smaller table has this many files.
FILES = 4
# A count grows if it rises by this share of the additional rows. Delta also reads a few rows for each file.
TOLERATED_SHARE = 0.1


class Bed:
    """A lake for a table of ``rows`` rows, and the counts of the steps that were measured in it."""

    def __init__(self, spark, folder, rows):
        self.spark = spark
        self.folder = folder
        self.rows = rows
        self.clock = Clock()
        self.lake = Lake(spark, str(folder / "lake"), clock=self.clock)
        self.counts = defaultdict(list)
        folder.mkdir()

    @contextlib.contextmanager
    def measure(self, step):
        with count_rows(self.spark.sparkContext) as counts:
            yield
        self.counts[step].append(counts)


def find_growth(spark, folder, monkeypatch, play, rows):
    """Call ``play`` with a `Bed` of each size. Return the smaller and the larger of each count that grows, by step."""
    # The batches stay within these limits, and the tables exceed them. Spark keeps its own threshold, so that
    # it takes both tables for small, as it does with millions of narrow rows.
    kept = ("BROADCAST_MAX_KEYS", "BROADCAST_MAX_ROWS", "SINGLE_TASK_MAX_RECORDS")
    lower_limits(monkeypatch, **dict.fromkeys(kept, rows // FILES), BROADCAST_MAX_BYTES=limits.BROADCAST_MAX_BYTES)
    monkeypatch.setattr(layout, "compute_file_rows", lambda *_, **__: rows // FILES)
    monkeypatch.setattr(native_files, "MAX_RECORDS", rows // FILES)
    # A file is then small only in comparison with the others.
    for name in ("MIN_LIMIT", "MIN_UNORDERED_LIMIT"):
        monkeypatch.setattr(small_files, name, 1)
    session = spark.newSession()
    # Adaptive execution would broadcast a table that it has measured, as it may.
    session.conf.set("spark.sql.adaptive.autoBroadcastJoinThreshold", "-1")
    # An append reads the log's last page, which would otherwise have all of the first load.
    session.conf.set("parquet.page.row.count.limit", str(rows // FILES))
    small, large = (Bed(session, folder / str(size), size) for size in (rows, FACTOR * rows))
    play(small)
    play(large)

    assert small.counts.keys() == large.counts.keys()
    assert any(counts["read"] for step in small.counts.values() for counts in step), "nothing was counted"
    growth = defaultdict(dict)
    for step in small.counts:
        for few, many in zip(small.counts[step], large.counts[step], strict=True):
            print(step, {name: (few[name], count) for name, count in many.items() if count})
            for name, count in many.items():
                if count - few[name] > TOLERATED_SHARE * (large.rows - small.rows):
                    growth[step][name] = (few[name], count)
    return {step: growth[step] for step in small.counts}


def require_listed(growth):
    """Assert that exactly the counts in `GROWING_STEPS` grow."""
    expected = {step: set(GROWING_STEPS[step].counts) if step in GROWING_STEPS else set() for step in growth}
    assert {step: set(counts) for step, counts in growth.items()} == expected, growth
