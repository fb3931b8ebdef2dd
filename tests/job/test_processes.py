"""Runs in subprocesses: killed, terminated and concurrent."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.run.leases.lease import HUNG_AFTER_MS, LEASE_MS
from lakelog.sources.configured import DirectorySource
from lakelog.sources.files import batches
from tests.job.processes import COMMAND, JOB, ended, start
from tests.job.runs import rows, run
from tests.sources.inputs import keys, write

pytestmark = pytest.mark.integration

# Patches that a subprocess applies before it starts the CLI or the job.
KILLED = """
import os, signal
from lakelog.sources.files import loading
loading.build_batch = lambda *given: os.kill(os.getpid(), signal.SIGKILL)
"""
TERMINATED = """
import os, signal, threading, time
from lakelog.run import steps
merge = steps.merge
def terminated(*given):
    threading.Timer(0.3, os.kill, (os.getpid(), signal.SIGTERM)).start()
    merge(*given)
    time.sleep(60)  # stay in the step, however fast the merge is
steps.STEPS["merge"] = terminated
"""
BESIDE = """
import sys
from lakelog.run import steps
from lakelog.sources.files import batches
batches.MAX_BATCH_FILES = 1
append = steps.append
def waiting(*given):
    sys.stderr.write("ready\\n")
    sys.stderr.flush()
    sys.stdin.readline()
    return append(*given)
steps.STEPS["append"] = waiting
"""


@pytest.fixture
def place(tmp_path: Path) -> dict[str, Any]:
    toml = tmp_path / "lakelog.toml"
    toml.write_text(
        'root = "./lake"\n[session]\nmaster = "local[2]"\nmemory = "1g"\n[topics.orders]\nsources = ["./in"]\n'
    )
    return {"in": tmp_path / "in", "toml": str(toml), "report": tmp_path / "run.json", "prom": tmp_path / "run.prom"}


@pytest.mark.long
def test_killed_between_commit_and_report(lake: Lake, place: dict[str, Any]) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    write(place["in"], "a.ndjson", "a1", "a2")
    code, out, err = ended(start(KILLED, COMMAND, "run", "orders", "--config", place["toml"], "--json"))
    assert (code, out) == (-signal.SIGKILL, ""), err
    assert topic.ends() == {0: 2}

    rerun = run(lake, "orders", [DirectorySource(str(place["in"]))])
    assert rerun.exit_code == 0
    assert [rerun.steps[0].report["sources"][0][name] for name in ("files", "known")] == [0, 1]
    assert keys(topic) == ["a1", "a2"]
    assert [row["run_id"] for row in rows(lake)] == [rerun.run]


@pytest.mark.long
def test_terminated_during_step(lake: Lake, place: dict[str, Any]) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    write(place["in"], "a.ndjson", *[f"a{number}" for number in range(1000)])
    arguments = [
        "--topic",
        "orders",
        "--config",
        place["toml"],
        "--report",
        str(place["report"]),
        "--metrics-file",
        str(place["prom"]),
    ]
    code, out, err = ended(start(TERMINATED, JOB, *arguments))

    assert code == 143, (out, err)
    report = json.loads(out)
    assert (report["outcome"], report["exit_code"], report["error"]["error"], report["recorded"]) == (
        "interrupted",
        143,
        "INTERRUPTED",
        True,
    )
    assert [(step["step"], step["outcome"]) for step in report["steps"]] == [
        ("append", "done"),
        ("merge", "interrupted"),
    ]
    assert json.loads(place["report"].read_text()) == report
    assert 'topic="orders"} 143.0\n' in place["prom"].read_text()
    assert [(row["run_id"], row["error"]) for row in rows(lake)] == [(report["run"], "INTERRUPTED")]
    rerun = run(lake, "orders", [DirectorySource(str(place["in"]))])
    assert (rerun.exit_code, rerun.after["merged"], rerun.recorded) == (0, {"0": 1000}, True)
    assert topic.verify().problems == []
    assert len(rows(lake)) == 2


@pytest.mark.long
def test_concurrent_runs(lake: Lake, place: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    """The lease rejects the second run. Once it has long expired, both run and Delta's conflict detection decides."""
    monkeypatch.setattr(batches, "MAX_BATCH_FILES", 1)
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    names = [f"{number}.ndjson" for number in range(8)]
    for name in names:
        write(place["in"], name, name)
    now = Lake(lake.spark, lake.root)
    other = start(BESIDE, COMMAND, "run", "orders", "--config", place["toml"], "--json", "--quiet")
    try:
        assert other.stderr is not None and other.stdin is not None
        while (line := other.stderr.readline()) != "ready\n":
            assert line, "it ended before"
        refused = run(now, "orders", [DirectorySource(str(place["in"]))])
        assert (refused.exit_code, refused.error["pid"]) == (75, other.pid)  # type: ignore[index]
        later = Lake(lake.spark, lake.root, clock=lambda: now.clock() + LEASE_MS + HUNG_AFTER_MS + 60_000)
        other.stdin.write("go\n")
        other.stdin.flush()
        report = run(later, "orders", [DirectorySource(str(place["in"]))])
    finally:
        code, out, err = ended(other)
    theirs = json.loads(out)
    assert (report.exit_code, code, report.lease, theirs["lease"]) == (0, 0, 2, 1), err
    assert sorted(keys(topic)) == names
    assert report.counts.get("files", 0) + theirs["counts"].get("files", 0) == len(names)
    assert run(later, "orders").after["merged"] == {"0": len(names)}
    assert topic.verify().problems == []
    assert len(rows(lake)) == 4
