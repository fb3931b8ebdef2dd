"""A run executes the steps that are due, stops at the first failure, and always reports."""

from __future__ import annotations

import datetime
import json
import re
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from prometheus_client.utils import floatToGoString

from lakelog import Conflict, Damaged, InvalidRequest, Lake, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.model.results import Finding, Run, Verdict
from lakelog.model.retry import Attempts
from lakelog.model.warning import log_warning
from lakelog.quality import findings
from lakelog.run.leases import runs_table
from lakelog.run.reporting import report_files
from lakelog.sources.configured import DirectorySource
from lakelog.storage import tables
from lakelog.storage.reader import open_table
from tests.conftest import NOON, Clock
from tests.job.runs import rows, run
from tests.sources.inputs import DAY, write

SUITE = {
    "name": "orders.table",
    "expectations": [
        {
            "type": "expect_rows_to_satisfy",
            "kwargs": {"name": "value_x", "expression": "_tombstone OR value = 'x'"},
            "description": "only x",
        }
    ],
}


def outcomes(report: Run) -> dict[str, str]:
    return {step.step: step.outcome for step in report.steps}


@pytest.mark.long
def test_runs_over_several_nights(lake: Lake, clock: Clock, tmp_path: Path) -> None:
    suites = tmp_path / "expectations" / "orders"
    suites.mkdir(parents=True)
    config = {
        "segment.ms": DAY,
        "max.snapshot.interval.ms": DAY,
        "max.compaction.lag.ms": 3 * DAY,
        "min.cleanable.dirty.ratio": 1,
    }
    topic = lake.create_topic("orders", key="STRING", value="STRING", settings={**config, "maintenance.interval.ms": 0})
    source = DirectorySource(str(tmp_path / "in"))
    files = {"report": tmp_path / "run.json", "metrics": tmp_path / "lakelog.prom"}
    write(tmp_path / "in", "1.ndjson", "a", "b")
    clock.tick(2 * DAY)
    first = run(lake, "orders", [source], **files)  # type: ignore[arg-type]

    assert (first.outcome, first.exit_code, first.error, first.recorded) == ("done", 0, None, True)
    assert outcomes(first) == {
        "append": "done",
        "merge": "done",
        "snapshot": "done",
        "clean": "nothing",
        "check": "skipped",
    }
    assert first.counts == {"files": 1, "appended": 2, "merged": 2, "inserted": 2, "snapshots": 1}
    assert (first.before["ends"], first.after["ends"], first.after["merged"]) == ({"0": 0}, {"0": 2}, {"0": 2})
    assert first.after["bronze"] == topic.status().bronze_version and first.after["silver"] == 1
    assert set(first.versions) == {"lakelog", "spark", "delta", "python"}
    assert json.loads((tmp_path / "run.json").read_text()) == first.to_dict()
    text = (tmp_path / "lakelog.prom").read_text()
    assert f'lakelog_run_exit_code{{root="{lake.root}",topic="orders"}} 0.0\n' in text
    assert f'lakelog_run_count{{kind="appended",root="{lake.root}",topic="orders"}} 2.0\n' in text

    # Again: nothing to do. Days later the log is overdue.
    again = run(lake, "orders", [source])
    assert outcomes(again) == {
        "append": "nothing",
        "merge": "nothing",
        "snapshot": "nothing",
        "clean": "nothing",
        "check": "skipped",
    }
    assert (again.configuration, again.counts) == (first.configuration, {})
    assert [again.before[name] for name in ("ends", "silver")] == [again.after[name] for name in ("ends", "silver")]
    clock.tick(5 * DAY)
    write(tmp_path / "in", "2.ndjson", "a")
    third = run(lake, "orders", [source])
    assert third.step("clean").outcome == "done" and third.counts["removed"] == 1  # type: ignore[union-attr]

    # The audit fails, and the earlier steps remain in effect.
    (suites / "table.json").write_text(json.dumps(SUITE))
    topic.configure({"quality.suites": str(suites.parent)})
    write(tmp_path / "in", "3.ndjson", "c", value="y")
    clock.tick(1000)
    refused = run(lake, "orders", [source], **files)  # type: ignore[arg-type]
    assert (refused.outcome, refused.exit_code, refused.error["error"]) == ("failed", 3, "GATE_FAILED")  # type: ignore[index]
    assert list(outcomes(refused).values())[:2] == ["done", "done"] and outcomes(refused)["check"] == "failed"
    assert refused.configuration != first.configuration
    text = (tmp_path / "lakelog.prom").read_text()
    assert f'lakelog_run_exit_code{{root="{lake.root}",topic="orders"}} 3.0\n' in text
    last_success = floatToGoString((NOON + 2 * DAY) / 1000)
    assert f'last_success_timestamp_seconds{{root="{lake.root}",topic="orders"}} {last_success}\n' in text

    # A failing source stops all later steps.
    write(tmp_path / "in", "1.ndjson", "changed")
    write(tmp_path / "other", "0.ndjson", "d")
    clock.tick(1000)
    stopped = run(lake, "orders", [DirectorySource(str(tmp_path / "other")), source])
    assert (outcomes(stopped), stopped.exit_code) == ({"append": "failed"}, 4)
    (tmp_path / "in" / "4.ndjson").write_text("{")
    write(tmp_path / "in", "1.ndjson", "a", "b")
    stopped = run(lake, "orders", [DirectorySource(str(tmp_path / "other")), source])
    # The file before a bad one is merged.
    assert (outcomes(stopped)["append"], stopped.exit_code, stopped.counts["appended"]) == ("failed", 2, 1)
    assert topic.latest().filter("key = 'd'").count() == 1
    with pytest.warns(LakelogWarning, match="no topic"):
        missing = run(lake, "nothing")
    assert (missing.exit_code, missing.steps, missing.recorded) == (5, [], True)

    run_rows = rows(lake)
    assert [row["error"] for row in run_rows[:4]] == [None, None, None, "GATE_FAILED"]
    assert sorted(str(row["error"]) for row in run_rows[4:]) == [
        "INVALID_RECORD",
        "SOURCE_FILE_CHANGED",
        "UNKNOWN_TOPIC",
    ]
    assert {row["verb"] for row in run_rows} == {"run"}
    report = json.loads(run_rows[3]["report"])
    assert (report["run"], report["exit_code"]) == (run_rows[3]["run_id"], 3)
    assert {**report, "recorded": True} == refused.to_dict()


@pytest.mark.parametrize(
    ("broken", "name", "rules"), [("passed", "GATE_FAILED", ["positive"]), ("broken", "GATE_BROKEN", ["usual"])]
)
def test_audit_error_names_blocking_rules(
    broken: str, name: str, rules: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Rules that could not be evaluated take precedence, even warnings, because they must be fixed first."""
    from lakelog.run import steps

    failures = [
        Finding("positive", "expect_rows_to_satisfy", "critical", "failed", "", "1 of 2 break it"),
        Finding("usual", "expect_rows_to_satisfy", "warning", broken, "", "no such column"),
        Finding("small", "expect_rows_to_satisfy", "warning", "failed", "", "2 of 2 break it"),
    ]
    verdict = Verdict(
        "f" * 32,
        "orders",
        "table",
        findings.decide_outcome(failures),
        failures,
        "d" * 64,
        datetime.datetime(2026, 5, 6),
        7,
    )
    monkeypatch.setattr(steps.suite_loader, "load_gate_suite", lambda log, door: door)
    topic: Any = SimpleNamespace(name="orders", log=SimpleNamespace(root="/lake"))
    monkeypatch.setattr(steps, "audit_topic", lambda context: verdict)
    checked = steps.check(steps.RunContext(topic, []), lambda done, of: None)
    assert checked.error is not None
    assert (checked.outcome, checked.error.name, checked.error.exit_code) == ("failed", name, 3)
    assert (checked.error.details["rules"], checked.error.details["run"]) == (rules, verdict.run)
    assert (checked.report, rules[0] in str(checked.error)) == (verdict.to_dict(), True)


@pytest.mark.long
def test_recording_failure_keeps_outcome(lake: Lake, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    lake.create_topic("orders", key="STRING", value="STRING")

    def broken(*args: object, **options: object) -> None:
        raise OSError("disk full")

    monkeypatch.setattr(runs_table, "append", broken)
    monkeypatch.setattr(report_files, "write", broken)
    report = run(lake, "orders", report=tmp_path / "r.json")
    assert (report.outcome, report.exit_code, report.recorded) == ("done", 0, "OSError: disk full")
    assert rows(lake) == []
    refused = run(lake, "orders", metrics=tmp_path / "nowhere" / "m.prom")
    assert (refused.exit_code, refused.steps) == (InvalidRequest.exit_code, [])
    assert re.match("The metrics file .* cannot be written", refused.error["message"])


@pytest.mark.long
def test_unexpected_error_and_retries_are_reported(lake: Lake, monkeypatch: pytest.MonkeyPatch, caplog) -> None:
    from lakelog.run import steps

    caplog.set_level("ERROR", logger="lakelog")
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "x"}])

    def merge(*args: object) -> None:
        attempts = Attempts("orders", limit=2)
        attempts.start_next()
        attempts.start_next()
        log_warning("not a retry; attempt 2 of 10")
        raise ZeroDivisionError("of ours")

    monkeypatch.setitem(steps.STEPS, "merge", merge)
    report = run(lake, "orders")
    assert (report.outcome, report.exit_code, report.error["error"]) == ("failed", 1, "UNEXPECTED")  # type: ignore[index]
    assert outcomes(report) == {"append": "skipped", "merge": "failed"}
    assert report.retries == [{"step": "merge", "reason": "orders: commit conflict; attempt 2 of 2"}]
    assert report.warnings == ["not a retry; attempt 2 of 10"]
    assert rows(lake)[0]["error"] == "UNEXPECTED"


def conflict(*args: object) -> int:
    raise Conflict("a default of the lake was changed")


@pytest.fixture(params=["delta-rs", "spark"])
def reader(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LAKELOG_METADATA_READER", request.param)
        yield


@pytest.mark.long
@pytest.mark.usefixtures("reader")
def test_one_run_per_topic(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """A second run is rejected unless the lease was released, has expired, or its process has exited."""
    from lakelog.run import steps
    from lakelog.run.leases import lease

    for name in ("orders", "other"):
        lake.create_topic(name, key="STRING", value="STRING")
    within: list[Run] = []

    def merge(work: Any, tell: Any) -> steps.StepResult:
        within.append(run(lake, work.reader.name))
        within.append(run(lake, work.reader.name, wait=1))
        clock.tick(20 * 60_000)
        return steps.merge(work, tell)

    monkeypatch.setitem(steps.STEPS, "merge", merge)
    first = run(lake, "orders")
    monkeypatch.undo()
    assert (first.exit_code, first.lease) == (0, 1)
    for refused in within:
        assert (refused.exit_code, refused.steps, refused.lease, refused.recorded) == (75, [], None, True)
        error = refused.error or {}
        assert (error["error"], error["lease"], error["run"], error["retry"]) == ("RUN_IN_PROGRESS", 1, first.run, True)
        assert (error["since"], error["until"]) == ("2023-11-14T22:13:20+00:00", "2023-11-14T22:43:20+00:00")
    assert 'with wait="10 minutes".' in within[0].error["message"] and "wait=" not in within[1].error["message"]
    # The lease was renewed after twenty minutes.
    table = open_table(lake.spark, runs_table.get_runs_table(lake.root))
    assert lease.read_newest(table)["orders"].until == clock.now + lease.LEASE_MS
    assert (run(lake, "other").lease, run(lake, "orders").lease) == (1, 2)

    # An unreleased lease ends when it expires, or at once if its local process has exited.
    lease.acquire(get_context(lake), "orders", "lost")
    assert run(lake, "orders").exit_code == 75
    clock.tick(lease.LEASE_MS)
    assert run(lake, "orders").lease == 4
    here = lease.LeaseHolder.here()
    monkeypatch.setattr(
        lease.LeaseHolder, "here", classmethod(lambda kind: kind(here.host, here.pid, here.machine, "another start"))
    )
    lost = lease.acquire(get_context(lake), "orders", "killed")
    monkeypatch.undo()
    with pytest.raises(Conflict) as elsewhere:
        monkeypatch.setattr("lakelog.run.leases.holder._read_machine_id", lambda: "another machine")
        lease.acquire(get_context(lake), "orders", "mine")
    assert elsewhere.value.details["host"] == here.host
    monkeypatch.undo()
    assert run(lake, "orders").lease == lost.number + 1 == 6

    # If a renewal hits a conflict, the run continues and retries later.
    own_lease = lease.acquire(get_context(lake), "other", "long")
    clock.tick(lease.LEASE_MS // 2)
    monkeypatch.setattr(tables, "append", conflict)
    assert lease.renew_if_due(get_context(lake), own_lease) == own_lease
    monkeypatch.undo()
    assert lease.renew_if_due(get_context(lake), own_lease).until == clock.now + lease.LEASE_MS

    # A run stops when another has taken over its expired lease.
    own_lease = lease.acquire(get_context(lake), "orders", "slow")
    clock.tick(lease.LEASE_MS + 1)
    assert run(lake, "orders").lease == 8
    with pytest.raises(Conflict) as taken_over:
        lease.renew_if_due(get_context(lake), own_lease)
    assert (taken_over.value.name, taken_over.value.details["lease"]) == ("LEASE_LOST", 8)


@pytest.mark.long
def test_snapshot_and_clean_failures(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    from lakelog.compaction import rewrite
    from lakelog.metadata import snapshot_registry
    from lakelog.snapshots import take

    settings = {"max.snapshot.interval.ms": DAY, "segment.ms": DAY, "min.cleanable.dirty.ratio": 0.5}
    topic = lake.create_topic("orders", key="STRING", value="STRING", settings=settings)
    topic.append([{"key": "a", "value": "1"}, {"key": "a", "value": "2"}])
    clock.tick(2 * DAY)

    def taken(*args: object) -> bool:
        raise Conflict("the registry is busy")

    monkeypatch.setattr(snapshot_registry, "add", taken)
    report = run(lake, "orders")
    monkeypatch.undo()
    assert (report.exit_code, report.error["error"]) == (75, "CONFLICT")  # type: ignore[index]
    assert outcomes(report) == {"append": "skipped", "merge": "done", "snapshot": "failed"}
    assert report.step("snapshot").why == "the registry is busy" and topic.status().unmerged_records == 0  # type: ignore[union-attr]

    def broken(*args: object, **kwargs: object) -> None:
        raise Damaged("a file is missing")

    monkeypatch.setattr(rewrite, "rewrite", broken)
    report = run(lake, "orders")
    assert (report.exit_code, report.error["error"], outcomes(report)["clean"]) == (70, "DAMAGED", "failed")  # type: ignore[index]
    # Nothing was left to merge, and the snapshot that was due is taken, once.
    assert (outcomes(report)["merge"], outcomes(report)["snapshot"], report.counts["snapshots"]) == (
        "nothing",
        "done",
        1,
    )
    assert [(snapshot.ends, snapshot.automatic) for snapshot in topic.snapshots()] == [({0: 2}, True)]
    assert "partition 0: a file is missing" in report.error["message"]  # type: ignore[index]
    # A snapshot that was not due at merge time does not become due later.
    clock.tick(DAY // 2)
    topic.append([{"key": "b", "value": "1"}])
    assert topic.merge().snapshot is None
    assert take.take_missed_snapshot(get_context(topic).log, now=clock.now + 2 * DAY) is None


@pytest.mark.long
def test_signal_after_last_step_is_ignored(lake: Lake, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    import os
    import signal

    from lakelog.run import run as run_module
    from lakelog.run.interrupt import Signals

    lake.create_topic("orders", key="STRING", value="STRING")
    signals, place, calls = Signals(), run_module.read_topic_state, []

    def terminated(*args: Any) -> dict[str, Any]:
        if calls:
            os.kill(os.getpid(), signal.SIGTERM)
        calls.append(True)
        return place(*args)

    monkeypatch.setattr(run_module, "read_topic_state", terminated)
    reports: list[Run] = []
    with signals.handle_signals():
        reports.append(run(lake, "orders", signals=signals, report=tmp_path / "r.json"))
    assert (reports[0].outcome, reports[0].exit_code, reports[0].recorded, signals.late) == (
        "done",
        0,
        True,
        signal.SIGTERM,
    )
    assert json.loads((tmp_path / "r.json").read_text()) == reports[0].to_dict()
    assert len(rows(lake)) == 1
