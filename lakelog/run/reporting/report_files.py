"""Write a run's JSON report and its Prometheus metrics, the latter for node_exporter's textfile collector.

prometheus_client is imported on demand, so that runs without a metrics file do not need it.
"""

from __future__ import annotations

import contextlib
import datetime
import os
import stat
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from lakelog.errors import InvalidRequest
from lakelog.model.results import DONE, FAILED, Run, still_overdue_ms
from lakelog.run.reporting.cycles import SHOWN_COUNTS

if TYPE_CHECKING:
    from prometheus_client.samples import Sample

# A report or a page can quote values from the data. Metrics cannot, and their collector runs as another user.
OWNER_ONLY = 0o600
WORLD_READABLE = 0o644
LAST_SUCCESS = "lakelog_run_last_success_timestamp_seconds"
MAX_STALENESS = "lakelog_max_staleness_seconds"
LAST_END = "lakelog_run_end_timestamp_seconds"
LAST_COUNT = "lakelog_run_count"
# The help text of each gauge. Users' alerts depend on the names and labels, so never change them.
GAUGES = {
    LAST_SUCCESS: "End time of the last successful run, or 0 if none is known.",
    LAST_END: "End time of the last run.",
    "lakelog_run_exit_code": "Exit code of the last run.",
    "lakelog_run_seconds": "Duration of the last run, by step.",
    LAST_COUNT: "Files, records and keys processed by the last run, by kind.",
    "lakelog_run_retries": "Retries after commit conflicts in the last run.",
    "lakelog_compaction_overdue_seconds": "Time by which compaction exceeds max.compaction.lag.ms after the last run.",
    "lakelog_publish_lag_records": "Records merged but not yet in the published table after the last run.",
    "lakelog_publish_lag_seconds": "Age of the oldest unpublished change after the last run.",
    "lakelog_source_backlog": "Files, messages or table versions that a source had left after the last run.",
    "lakelog_source_retained_bytes": "Log that a replication slot kept on its server in the last run.",
    "lakelog_source_verified_timestamp_seconds": "Time at which the topic was last proven equal to a database table.",
    "lakelog_paused_since_timestamp_seconds": "Start of the topic's pause, if the last run found it paused.",
    "lakelog_waiting": "1 for each topic of after for which the sources waited in the last run.",
    MAX_STALENESS: "The topic's max.staleness.ms, a limit for the age of the last successful run.",
}
# A scrape sees only some of the runs, so these add up all that have written the file.
COUNTERS = {
    "lakelog_runs_total": "Runs, by outcome.",
    "lakelog_processed_total": "Files, records and keys processed, by kind.",
}
Samples = dict[str, list[tuple[dict[str, str], float]]]


def require_writable(option: str, file: str | os.PathLike[str] | None) -> None:
    """Raise `InvalidRequest` if an output file cannot be written. ``option`` names the argument in the error."""
    if file is None:
        return
    path = Path(file).absolute()
    is_writable = path.parent.is_dir() and os.access(path.parent, os.W_OK | os.X_OK)
    if not is_writable or (path.exists() and not path.is_file()):
        raise InvalidRequest(
            f"{option} {file} cannot be written.", fix="Specify a file in an existing, writable directory."
        )


def write(file: str | os.PathLike[str], text: str, *, mode: int = OWNER_ONLY) -> None:
    """Replace a file atomically, and keep its mode and group. A new file gets ``mode``.

    On `OSError`, the previous file is unchanged.
    """
    target = Path(file).absolute()
    descriptor, name = tempfile.mkstemp(prefix=f".{target.name}.", dir=target.parent)
    try:
        with open(descriptor, "w", encoding="utf-8") as stream:
            stream.write(text)
        if target.exists():
            previous = target.stat()
            mode = stat.S_IMODE(previous.st_mode)
            # Only a member of a group can give it a file.
            with contextlib.suppress(PermissionError):
                os.chown(name, -1, previous.st_gid)
        os.chmod(name, mode)
        os.replace(name, target)
    except BaseException:
        with contextlib.suppress(OSError):
            os.remove(name)
        raise


def format_metrics(runs: Run | Sequence[Run], previous: str = "") -> str:
    """Format the metrics of one run per topic in the Prometheus text format, given the file's old content."""
    from prometheus_client import Metric, generate_latest

    old_samples = list(_parse_samples(previous))
    by_run = [_collect_samples(run, old_samples) for run in (runs if isinstance(runs, Sequence) else [runs])]
    # Prometheus reserves the suffix _count for histograms, and promtool rejects a gauge that has it.
    kinds = dict.fromkeys(COUNTERS, "counter") | {LAST_COUNT: "unknown"}
    families = []
    for name, description in (GAUGES | COUNTERS).items():
        family = Metric(name.removesuffix("_total"), description, kinds.get(name, "gauge"))
        for labels, value in (sample for collected in by_run for sample in collected[name]):
            family.add_sample(name, labels, value)
        families.append(family)
    return generate_latest(cast(Any, SimpleNamespace(collect=lambda: families))).decode()


def _collect_samples(run: Run, previous: Sequence[Sample]) -> Samples:
    """Return the labels and values of each metric for a run.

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
    known = [lag for lag in (run.published, run.history) if lag and lag["state"] != "unknown"]
    # Of two tables, the gauges show the one that is further behind.
    lags = sorted(known, key=lambda lag: (lag["unpublished_records"] or 0, lag["unpublished_age_ms"] or 0))[-1:]
    pauses = [run.pause.since.timestamp()] if run.pause and run.pause.since else []
    own = [sample for sample in earlier if sample.labels.get("root") == root]
    # A continuous run writes a report again while its topic waits for a retry.
    is_counted = any((sample.name, sample.value) == (LAST_END, end) for sample in own)
    outcomes = {DONE: 0, FAILED: 0, run.outcome: 0 if is_counted else 1}
    counts = dict.fromkeys(("files", *SHOWN_COUNTS), 0) | ({} if is_counted else dict(run.counts))
    samples: Samples = {
        LAST_SUCCESS: [({}, time) for time in ([end] if run.outcome == DONE else successes or [0.0])],
        LAST_END: [({}, end)],
        "lakelog_run_exit_code": [({}, run.exit_code)],
        "lakelog_run_seconds": [({"step": step.step}, step.seconds) for step in run.steps],
        LAST_COUNT: [({"kind": kind}, number) for kind, number in sorted(run.counts.items())],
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
        "lakelog_source_verified_timestamp_seconds": [
            ({"source": entry["source"]}, datetime.datetime.fromisoformat(entry["verified_at"]).timestamp())
            for entry in run.backlog
            if "verified_at" in entry
        ],
        "lakelog_paused_since_timestamp_seconds": [({}, start) for start in pauses],
        "lakelog_waiting": [({"after": name}, 1) for name in run.waiting_for],
        MAX_STALENESS: [({}, seconds) for seconds in limits],
        "lakelog_runs_total": _add_to_counter(own, "lakelog_runs_total", "outcome", outcomes),
        "lakelog_processed_total": _add_to_counter(own, "lakelog_processed_total", "kind", counts),
    }
    return {name: [(labels | extra, value) for extra, value in values] for name, values in samples.items()}


def _add_to_counter(
    previous: Sequence[Sample], name: str, label: str, increases: Mapping[str, int]
) -> list[tuple[dict[str, str], float]]:
    """Add to a counter's previous samples. Increases of 0 start a series, without which Prometheus misses its rise."""
    totals = {item.labels[label]: item.value for item in previous if item.name == name and label in item.labels}
    return [({label: key}, totals.get(key, 0) + increases.get(key, 0)) for key in sorted({*totals, *increases})]


def _parse_samples(text: str) -> Iterator[Sample]:
    """Yield lakelog's samples from a metrics file, skipping malformed lines."""
    from prometheus_client.parser import text_string_to_metric_families

    for line in text.split("\n"):
        with contextlib.suppress(ValueError, IndexError):
            for family in text_string_to_metric_families(line):
                if family.name in GAUGES or family.name in COUNTERS:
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
    write(file, format_metrics(runs, _read_previous(file)), mode=WORLD_READABLE)


def list_topics(file: str | os.PathLike[str]) -> list[str]:
    """List the topics that a metrics file has."""
    return sorted({sample.labels.get("topic", "") for sample in _parse_samples(_read_previous(file))})


def _read_previous(file: str | os.PathLike[str]) -> str:
    try:
        return Path(file).read_text(encoding="utf-8") if Path(file).is_file() else ""
    except (OSError, UnicodeDecodeError):
        return ""
