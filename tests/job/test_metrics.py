"""The Prometheus metrics of a run."""

from __future__ import annotations

import datetime
import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lakelog import InvalidRequest
from lakelog.model.results import Run, Step
from lakelog.run.reporting.report_files import format_metrics
from tests.job.runs import fail_to_start

NOON = datetime.datetime(2026, 5, 6, 12, tzinfo=datetime.UTC)
RUN = Run(
    "r", "t", "/lake", "done", 0, NOON, NOON, 2.0, None, {}, {}, {}, [Step("merge", "done", 1.5)], {"files": 2}, {}
)


def left(*partitions: tuple[bool, str | None, int]) -> dict[str, Any]:
    """Build a clean report from each partition's (selected, error, overdue_ms)."""
    return {
        "partitions": [{"selected": selected, "error": error, "overdue_ms": ms} for selected, error, ms in partitions]
    }


@pytest.mark.parametrize(
    ("report", "overdue"),
    [
        (left((True, None, 9000), (False, None, 0)), "0.0"),
        (left((True, None, 9000), (False, None, 2500)), "2.5"),
        (left((True, "t: commit conflict", 9000), (False, None, 2500)), "9.0"),
        (None, None),
    ],
)
def test_overdue_counts_only_uncleaned_partitions(report: dict[str, Any] | None, overdue: str | None) -> None:
    """A run that never reached the clean step has no sample."""
    steps = [Step("merge", "done", 1.0), *([] if report is None else [Step("clean", "done", 1.0, report)])]
    text = format_metrics(Run("r", "t", "/lake", "done", 0, NOON, NOON, 2.0, None, {}, {}, {}, steps, {}, {}))
    samples = [line for line in text.splitlines() if line.startswith("lakelog_compaction_overdue_seconds")]
    assert samples == (
        [] if overdue is None else [f'lakelog_compaction_overdue_seconds{{root="/lake",topic="t"}} {overdue}']
    )


def test_metric_names_and_labels() -> None:
    assert [line for line in format_metrics(RUN).splitlines() if not line.startswith("#")] == [
        'lakelog_run_last_success_timestamp_seconds{root="/lake",topic="t"} 1.7780688e+09',
        'lakelog_run_end_timestamp_seconds{root="/lake",topic="t"} 1.7780688e+09',
        'lakelog_run_exit_code{root="/lake",topic="t"} 0.0',
        'lakelog_run_seconds{root="/lake",step="merge",topic="t"} 1.5',
        'lakelog_run_count{kind="files",root="/lake",topic="t"} 2.0',
        'lakelog_run_retries{root="/lake",topic="t"} 0.0',
        'lakelog_runs_total{outcome="done",root="/lake",topic="t"} 1.0',
        'lakelog_runs_total{outcome="failed",root="/lake",topic="t"} 0.0',
        'lakelog_processed_total{kind="appended",root="/lake",topic="t"} 0.0',
        'lakelog_processed_total{kind="files",root="/lake",topic="t"} 2.0',
        'lakelog_processed_total{kind="merged",root="/lake",topic="t"} 0.0',
        'lakelog_processed_total{kind="published",root="/lake",topic="t"} 0.0',
        'lakelog_processed_total{kind="quarantined",root="/lake",topic="t"} 0.0',
    ]


def test_counters_add_up_each_run_once() -> None:
    runs = [
        replace(RUN, ended_at=NOON + datetime.timedelta(milliseconds=ms), counts=counts)
        for ms, counts in enumerate([{"files": 2, "removed": 1}, {}, {"files": 3}, {}])
    ]
    text = ""
    for run in runs:
        text = format_metrics(run, format_metrics(run, text))
    assert 'lakelog_processed_total{kind="files",root="/lake",topic="t"} 5.0' in text
    assert 'lakelog_processed_total{kind="removed",root="/lake",topic="t"} 1.0' in text
    assert 'lakelog_runs_total{outcome="done",root="/lake",topic="t"} 4.0' in text


def test_topic_that_never_succeeded_has_a_last_success() -> None:
    text = format_metrics(replace(RUN, outcome="failed", exit_code=5))
    assert 'lakelog_run_last_success_timestamp_seconds{root="/lake",topic="t"} 0.0' in text


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool, from Debian's package prometheus")
def test_promtool_accepts_the_file_and_fires_the_alerts_of_the_guide(tmp_path) -> None:
    def promtool(*arguments: str, text: str = "") -> None:
        result = subprocess.run(["promtool", *arguments], input=text, cwd=tmp_path, capture_output=True, text=True)
        assert result.returncode == 0, result.stdout + result.stderr

    failed = replace(RUN, outcome="failed", exit_code=5)
    runs = [replace(RUN, max_staleness_ms=60_000), replace(failed, topic="late", max_staleness_ms=60_000)]
    text = format_metrics([*runs, replace(failed, topic="unstarted", steps=[])])
    promtool("check", "metrics", text=text)
    guide = (Path(__file__).parents[2] / "docs/guides/monitoring.md").read_text()
    (tmp_path / "rules.yml").write_text(guide.partition("```yaml\n")[2].partition("```")[0])
    promtool("check", "rules", "rules.yml")
    samples = [line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#")]
    firing = {"LakelogStale": ["late"], "LakelogFailing": ["late", "unstarted"]}
    case = {
        "interval": "1m",
        "input_series": [{"series": series, "values": f"{float(value):f}+0x30"} for series, value in samples],
        "alert_rule_test": [
            {
                "eval_time": "20m",
                "alertname": name,
                "exp_alerts": [{"exp_labels": {"root": "/lake", "topic": topic}} for topic in topics],
            }
            for name, topics in firing.items()
        ],
    }
    # A topic without a limit whose runs are killed, and a lake whose runs have never ended.
    killed = {
        "interval": "1m",
        "input_series": [{"series": 'lakelog_run_last_success_timestamp_seconds{topic="t"}', "values": "0+0x1700"}],
        "alert_rule_test": [
            {"eval_time": "27h", "alertname": "LakelogStale", "exp_alerts": [{"exp_labels": {"topic": "t"}}]},
            {"eval_time": "27h", "alertname": "LakelogSilent", "exp_alerts": [{"exp_labels": {}}]},
        ],
    }
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [case, killed]}))
    promtool("test", "rules", "test.yml")


@pytest.mark.parametrize("root", ["/lake", '/a "b", {c}=\\n\n# é\\'])
def test_failed_run_keeps_last_success(root: str) -> None:
    previous = format_metrics(replace(RUN, root=root))
    (success,) = [line for line in previous.splitlines() if line.startswith("lakelog_run_last_success")]
    failed = replace(RUN, root="", outcome="failed", exit_code=2, ended_at=NOON + datetime.timedelta(days=1))
    assert success in format_metrics(failed, f'not a sample\nlakelog_run_retries{{root="\n{previous}').splitlines()


def test_missing_prometheus_client_only_warns(tmp_path, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    with pytest.warns(UserWarning, match="run.prom was not written.*Install prometheus-client"):
        run = fail_to_start("", "t", InvalidRequest("no root"), metrics=tmp_path / "run.prom")
    assert run.exit_code == 2
