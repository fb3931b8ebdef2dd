"""Start runs, and create and read a lake's runs table."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pyarrow
from deltalake import write_deltalake

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.model.results import Run
from lakelog.project.settings import Settings
from lakelog.run.interrupt import Signals
from lakelog.run.leases import runs_table
from lakelog.run.preparation import Caller, RunOptions
from lakelog.run.start import start_run
from lakelog.sources.protocol import Source
from lakelog.storage import tables


def run(
    lake: Lake, name: str, sources: Sequence[Source] = (), *, signals: Signals | None = None, **options: Any
) -> Run:
    """Run a topic that is configured with these sources. ``options`` are those of `RunOptions`."""
    settings = Settings(file=Path("lakelog.toml"), sources={name: tuple(sources)})
    return start_run(lambda: settings, RunOptions(name, **options), Caller(signals), lake=get_context(lake))


def fail_to_start(root: str, name: str, error: BaseException, **options: Any) -> Run:
    """Start a run that meets an error while it reads its settings."""

    def load_settings() -> Settings:
        raise error

    return start_run(load_settings, RunOptions(name, root=root, **options))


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
        for row in tables.read(lake.spark, runs_table.get_runs_table(lake.root))
        .filter("verb = 'run'")
        .orderBy("started_at")
        .collect()
    ]
