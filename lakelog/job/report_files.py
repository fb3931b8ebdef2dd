"""Write a run's JSON report and its Prometheus metrics, the latter for node_exporter's textfile collector.

prometheus_client is imported on demand, so that runs without a metrics file do not need it.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.model.results import DONE, Run, still_overdue_ms

if TYPE_CHECKING:
    from prometheus_client.samples import Sample

LAST_SUCCESS = "lakelog_run_last_success_timestamp_seconds"
MAX_STALENESS = "lakelog_max_staleness_seconds"
# The help text of each gauge. Users' alerts depend on the names and labels, so never change them.
GAUGES = {
    LAST_SUCCESS: "End time of the last successful run.",
    "lakelog_run_end_timestamp_seconds": "End time of the last run.",
    "lakelog_run_exit_code": "Exit code of the last run.",
    "lakelog_run_seconds": "Duration of the last run, by step.",
    "lakelog_run_count": "Files, records and keys processed by the last run, by kind.",
    "lakelog_run_retries": "Retries after commit conflicts in the last run.",
    "lakelog_compaction_overdue_seconds": "Time by which compaction exceeds max.compaction.lag.ms after the last run.",
    "lakelog_publish_lag_records": "Records merged but not yet in the published table after the last run.",
    "lakelog_publish_lag_seconds": "Age of the oldest unpublished change after the last run.",
    "lakelog_source_backlog": "Files, messages or table versions that a source had left after the last run.",
    "lakelog_source_retained_bytes": "Log that a replication slot kept on its server in the last run.",
    MAX_STALENESS: "The topic's max.staleness.ms, a limit for the age of the last successful run.",
}


def require_writable(option: str, file: str | os.PathLike[str] | None) -> None:
    """Raise `InvalidRequest` if an output file cannot be written. ``option`` names the argument in the error."""
    if file is None:
        return
    folder = Path(file).absolute().parent
    if (
        not folder.is_dir()
        or not os.access(folder, os.W_OK | os.X_OK)
        or (Path(file).exists() and not Path(file).is_file())
    ):
        raise InvalidRequest(f"{option} {file} cannot be written. Specify a file in an existing, writable directory.")


def write(file: str | os.PathLike[str], text: str) -> None:
    """Replace a file atomically. On `OSError`, the previous file is unchanged."""
    target = Path(file).absolute()
    descriptor, name = tempfile.mkstemp(prefix=f".{target.name}.", dir=target.parent)
    try:
        with open(descriptor, "w", encoding="utf-8") as stream:
            stream.write(text)
        os.chmod(name, 0o644)
        os.replace(name, target)
    except BaseException:
        with contextlib.suppress(OSError):
            os.remove(name)
        raise


def format_metrics(runs: Run | Sequence[Run], previous: str = "") -> str:
    """Format the metrics of one run per topic in the Prometheus text format, given the file's old content."""
    from prometheus_client import CollectorRegistry, Gauge, generate_latest

    old_samples = list(_parse_samples(previous))
    by_run = [_collect_samples(run, old_samples) for run in (runs if isinstance(runs, Sequence) else [runs])]
    registry = CollectorRegistry()
    for name, description in GAUGES.items():
        samples = [sample for collected in by_run for sample in collected[name]]
        gauge = Gauge(name, description, list(samples[0][0]) if samples else ["topic"], registry=registry)
        for labels, value in samples:
            gauge.labels(**labels).set(value)
    return generate_latest(registry).decode()


def _collect_samples(run: Run, previous: Sequence[Sample]) -> dict[str, list[tuple[dict[str, str], float]]]:
    """Return the labels and values of each gauge for a run.

    A failed run carries over the time of the last success from ``previous``, the file's old content. If it does not
    know its root or its limit, it carries those over too, because alerts would lose track of the series.
    """
    earlier = [sample for sample in previous if sample.labels.get("topic") == run.topic]
    root = run.root or next((sample.labels.get("root", "") for sample in earlier), "")
    labels = {"root": root, "topic": run.topic}
    end = run.ended_at.timestamp()
    successes = [sample.value for sample in earlier if (sample.name, sample.labels) == (LAST_SUCCESS, labels)]
    limits = [] if run.max_staleness_ms is None else [run.max_staleness_ms / 1000]
    if not run.steps:
        limits = [sample.value for sample in earlier if (sample.name, sample.labels) == (MAX_STALENESS, labels)]
    lags = [run.published] if run.published and run.published["state"] != "unknown" else []
    samples: dict[str, list[tuple[dict[str, str], float]]] = {
        LAST_SUCCESS: [({}, time) for time in ([end] if run.outcome == DONE else successes)],
        "lakelog_run_end_timestamp_seconds": [({}, end)],
        "lakelog_run_exit_code": [({}, run.exit_code)],
        "lakelog_run_seconds": [({"step": step.step}, step.seconds) for step in run.steps],
        "lakelog_run_count": [({"kind": kind}, number) for kind, number in sorted(run.counts.items())],
        "lakelog_run_retries": [({}, len(run.retries))],
        "lakelog_compaction_overdue_seconds": [({}, ms / 1000) for ms in _get_overdue_ms(run)],
        "lakelog_publish_lag_records": [({}, lag["unpublished_records"]) for lag in lags],
        "lakelog_publish_lag_seconds": [({}, (lag["unpublished_age_ms"] or 0) / 1000) for lag in lags],
        "lakelog_source_backlog": [
            ({"source": entry["source"], "unit": entry["unit"]}, entry["count"]) for entry in run.backlog
        ],
        "lakelog_source_retained_bytes": [
            ({"source": entry["source"]}, entry["retained_bytes"]) for entry in run.backlog if "retained_bytes" in entry
        ],
        MAX_STALENESS: [({}, seconds) for seconds in limits],
    }
    return {name: [(labels | extra, value) for extra, value in values] for name, values in samples.items()}


def _parse_samples(text: str) -> Iterator[Sample]:
    """Yield lakelog's samples from a metrics file, skipping malformed lines."""
    from prometheus_client.parser import text_string_to_metric_families

    for line in text.split("\n"):
        with contextlib.suppress(ValueError, IndexError):
            for family in text_string_to_metric_families(line):
                if family.name in GAUGES:
                    yield from family.samples


def _get_overdue_ms(run: Run) -> list[int]:
    """Return the longest overdue time of any uncleaned partition, or nothing if the run never reached cleaning."""
    reports = [
        step.report
        for step in run.steps
        if step.step == "clean" and isinstance(step.report, dict) and "partitions" in step.report
    ]
    return [max(map(still_overdue_ms, report["partitions"]), default=0) for report in reports]


def write_metrics(file: str | os.PathLike[str], runs: Sequence[Run]) -> None:
    """Replace a metrics file with the runs' metrics. On `OSError`, the previous file is unchanged."""
    try:
        previous = Path(file).read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError):
        previous = ""
    write(file, format_metrics(runs, previous))
