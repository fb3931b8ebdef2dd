"""Create a lake's runs table without Spark."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow
from deltalake import write_deltalake

from lakelog import Lake
from lakelog.job import runs
from lakelog.storage import tables


def make(lake: Path) -> Path:
    """Create a lake without topics and return its path."""
    times, texts = pyarrow.timestamp("us", "UTC"), pyarrow.string()
    columns = {
        "started_at": times,
        "ended_at": times,
        **dict.fromkeys(("run_id", "verb", "topic", "error", "report"), texts),
    }
    (lake / "_lakelog" / "runs").mkdir(parents=True)
    write_deltalake(lake / "_lakelog" / "runs", pyarrow.schema(list(columns.items())).empty_table())
    return lake


def rows(lake: Lake) -> list[dict[str, Any]]:
    """Return a lake's run rows, without the lease rows in the same table."""
    return [
        row.asDict()
        for row in tables.read(lake.spark, runs.get_runs_table(lake.root))
        .filter("verb = 'run'")
        .orderBy("started_at")
        .collect()
    ]
