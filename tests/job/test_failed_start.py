"""A run that cannot start still produces its JSON, report file and metrics, and a row if delta-rs can write one."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from deltalake import DeltaTable

from jobs import run
from lakelog.run.interrupt import Interrupted
from lakelog.run.leases import holder
from lakelog.run.leases.holder import LeaseHolder
from lakelog.run.leases.lease import LEASE_MS, Lease
from lakelog.storage.deltars.stores import use_settings
from tests.conftest import CliResult
from tests.job import runs
from tests.job.processes import COMMAND, JOB, ended, start
from tests.job.runs import fail_to_start


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A lake without topics, made without Spark."""
    return runs.make(tmp_path / "lake")


def rows(root: Path) -> list[dict[str, Any]]:
    return list(DeltaTable(root / "_lakelog" / "runs").to_pyarrow_dataset().to_table().to_pylist())


def test_unknown_topic(root: Path, cli: Callable[..., CliResult], tmp_path: Path) -> None:
    report, figures = tmp_path / "run.json", tmp_path / "run.prom"
    answer = cli(f"--root {root} run nothing --json --report {report} --metrics-file {figures}")
    printed_report = json.loads(answer.out)
    assert (answer.code, printed_report["outcome"], printed_report["exit_code"], printed_report["recorded"]) == (
        5,
        "failed",
        5,
        True,
    )
    assert (
        printed_report["error"]["error"],
        printed_report["steps"],
        printed_report["root"],
        printed_report["topic"],
    ) == (
        "UNKNOWN_TOPIC",
        [],
        str(root),
        "nothing",
    )
    assert json.loads(report.read_text()) == printed_report
    assert f'lakelog_run_exit_code{{root="{root}",topic="nothing"}} 5.0\n' in figures.read_text()
    assert [(row["run_id"], row["verb"], row["topic"], row["error"]) for row in rows(root)] == [
        (printed_report["run"], "run", "nothing", "UNKNOWN_TOPIC")
    ]
    assert answer.err.startswith("Error (UNKNOWN_TOPIC): There is no topic nothing")


@pytest.mark.parametrize(
    ("toml", "more", "name"),
    [
        ('root = "./lake"\nrot = 1', "", "INVALID_CONFIG"),
        ('root = "./lake"\n[topics.orders]\nsources = 3', "", "INVALID_CONFIG"),
        ('root = "./lake"', "--wait soon", "INVALID_REQUEST"),
        ('root = "./lake"', "--report /nowhere/at/all.json", "INVALID_REQUEST"),
        ("", "", "INVALID_REQUEST"),
    ],
)
def test_invalid_configuration(
    root: Path,
    cli: Callable[..., CliResult],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    toml: str,
    more: str,
    name: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "lakelog.toml").write_text(toml)
    answer = cli(f"run orders --json {more}" + ("" if "--report" in more else " --report run.json"))
    printed_report = json.loads(answer.out)
    assert (answer.code, printed_report["exit_code"], printed_report["error"]["error"]) == (2, 2, name)
    if "--report" not in more:
        assert json.loads((tmp_path / "run.json").read_text()) == printed_report
    # The run is recorded if the root is known.
    assert len(rows(root)) == (name == "INVALID_REQUEST" and toml != "")


def test_unwritable_report(root: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    figures, toml = tmp_path / "run.prom", tmp_path / "lakelog.toml"
    toml.write_text('root = "./lake"')
    arguments = [
        "--config",
        str(toml),
        "--topic",
        "orders",
        "--report",
        "/nowhere/at/all.json",
        "--metrics-file",
        str(figures),
    ]
    assert run.main(arguments) == 2
    report = json.loads(capsys.readouterr().out)
    assert (report["outcome"], report["error"]["error"], report["recorded"]) == ("failed", "INVALID_REQUEST", True)
    assert report["error"]["message"].startswith("--report /nowhere/at/all.json cannot be written.")
    assert (
        f'lakelog_run_exit_code{{root="{root}",topic="orders"}} 2.0\n' in figures.read_text() and len(rows(root)) == 1
    )


def test_root_label_is_normalized(root: Path, tmp_path: Path) -> None:
    """Different labels would be a different series, which would silence an alert on the last success."""
    figures = tmp_path / "run.prom"
    success = f'lakelog_run_last_success_timestamp_seconds{{root="file:{root}",topic="orders"}} 5.0\n'
    figures.write_text(success)
    report = fail_to_start(f"file:{root}/", "orders", Interrupted(signal.SIGTERM), metrics=figures)
    assert (report.root, report.recorded) == (f"file:{root}", True)
    assert success in figures.read_text()


@pytest.mark.parametrize(
    ("place", "why"),
    [
        ("main.sales", "Spark is not running, and catalog tables require Spark"),
        ("hdfs:///data/lake", "Spark is not running, and delta-rs does not support hdfs://"),
        ("s3a://bucket/lake", "Spark is not running, and the LogStore used for S3 commits is unknown"),
    ],
)
def test_not_recorded_when_spark_is_required(place: str, why: str) -> None:
    use_settings({})
    assert fail_to_start(place, "orders", Interrupted(signal.SIGTERM)).recorded == why


def test_delta_rs_panic_is_reported(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Panic(BaseException):
        pass

    def panics(*args: object) -> None:
        raise Panic("index out of bounds")

    monkeypatch.setattr("lakelog.storage.deltars.writing.commit_files", panics)
    recorded = fail_to_start(str(root), "orders", Interrupted(signal.SIGTERM)).recorded
    assert recorded == "NotReady: Panic: index out of bounds" and rows(root) == []


@pytest.mark.parametrize("more", ["", "--root ./lake", "environment"])
@pytest.mark.parametrize("job", [False, True])
def test_invalid_configuration_keeps_metrics(
    cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, more: str, job: bool
) -> None:
    """The series must survive, so that an alert on the time of the last success can fire."""
    lake = tmp_path / 'the "first"' / "lake"
    lake.mkdir(parents=True)
    labels = '{root="' + str(lake).replace('"', '\\"') + '",topic="orders"}'
    success = f"lakelog_run_last_success_timestamp_seconds{labels} 1790000000\n"
    monkeypatch.chdir(lake.parent)
    if more == "environment":
        monkeypatch.setenv("LAKELOG_ROOT", "./lake")
        more = ""
    figures, toml = Path("orders.prom"), Path("lakelog.toml")
    toml.write_text('root = "./lake"\n[sesion]\n' if more else "root = ")
    figures.write_text(success.replace("orders", "prices").replace("first", "second") + success)
    options = f"{more} --metrics-file {figures}".split()
    code = run.main(["--topic", "orders", *options]) if job else cli(["run", "orders", *options]).code
    assert code == 2
    samples = [line for line in figures.read_text().splitlines(keepends=True) if not line.startswith("#")]
    assert samples[0] == success.replace(" 1790000000", " 1.79e+09")
    assert f"lakelog_run_exit_code{labels} 2.0\n" in samples
    assert all(labels[1:-1] in line for line in samples)


def test_job_without_lake_reports(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "lakelog.toml").write_text("rot = 1")
    assert (
        run.main(
            ["--topic", "orders", "--config", str(tmp_path / "lakelog.toml"), "--report", str(tmp_path / "run.json")]
        )
        == 2
    )
    report = json.loads(capsys.readouterr().out)
    assert (report["outcome"], report["error"]["error"]) == ("failed", "INVALID_CONFIG")
    assert json.loads((tmp_path / "run.json").read_text()) == report


def test_exited_holder_is_detected() -> None:
    here = LeaseHolder.here()
    assert here.machine and here.started and not here.is_gone()
    assert LeaseHolder.of(here.to_dict()) == here
    assert LeaseHolder(here.host, here.pid, here.machine, "1").is_gone()
    assert LeaseHolder(here.host, 2**22 + 1, here.machine, here.started).is_gone()
    assert not LeaseHolder("elsewhere", here.pid, "another machine", "1").is_gone()
    assert not LeaseHolder(here.host, here.pid).is_gone()


def test_hidden_process_counts_as_running(monkeypatch: pytest.MonkeyPatch) -> None:
    """As with hidepid, for processes of another user."""
    here = LeaseHolder.here()
    there, absent = os.getppid(), 2**22 + 1
    monkeypatch.setattr(holder, "_read_start_time", lambda pid: None)
    assert not LeaseHolder(here.host, there, here.machine, here.started).is_gone()
    assert LeaseHolder(here.host, absent, here.machine, here.started).is_gone()


def test_lease_from_the_future_is_ignored() -> None:
    elsewhere, now = LeaseHolder("elsewhere", 1, "another machine", "1"), 1_800_000_000_000
    assert Lease("t", 1, "r", elsewhere, now - 1000, now + LEASE_MS - 1000).is_live(now)
    assert Lease("t", 1, "r", elsewhere, now + 60_000, now + 60_000 + LEASE_MS).is_live(now), (
        "a clock that is a minute ahead"
    )
    assert not Lease("t", 1, "r", elsewhere, now + 86_400_000, now + 86_400_000 + LEASE_MS).is_live(now)


def test_expired_lease_of_running_process() -> None:
    """A step may outlast the lease when there is no heartbeat to renew it."""
    here, now, parent = LeaseHolder.here(), 1_800_000_000_000, os.getppid()
    beside = LeaseHolder(here.host, parent, here.machine, holder._read_start_time(parent) or "")

    def is_live(held_by: LeaseHolder, over: int) -> bool:
        return Lease("t", 1, "r", held_by, now - LEASE_MS - over, now - over).is_live(now)

    assert is_live(beside, 60_000) and not is_live(beside, 86_400_000), (
        "a process that has hung for a day no longer blocks others"
    )
    assert not is_live(LeaseHolder("elsewhere", parent, "another machine", beside.started), 60_000)
    assert not is_live(LeaseHolder(here.host, parent, here.machine, "1"), 60_000)
    assert not is_live(here, 60_000), "the current process being alive does not mean that its earlier run is"


SLOW = """
import sys, time
from lakelog.project.settings import Settings
def open_lake(self):
    sys.stderr.write("starting\\n")
    sys.stderr.flush()
    time.sleep(60)
Settings.open_lake = open_lake
"""


@pytest.mark.parametrize(("entry", "topic"), [(COMMAND, ["run", "orders"]), (JOB, ["--topic", "orders"])])
def test_terminated_while_spark_starts(root: Path, tmp_path: Path, entry: str, topic: list[str]) -> None:
    for table in ("bronze", "silver"):
        (root / "orders" / table / "_delta_log").mkdir(parents=True)
    report = tmp_path / "run.json"
    flags = ["--json"] if entry == COMMAND else []
    process = start(SLOW, entry, *topic, "--root", str(root), "--report", str(report), *flags)
    assert process.stderr is not None
    while (line := process.stderr.readline()) != "starting\n":
        assert line, "it ended before"
    process.terminate()
    code, out, err = ended(process)
    printed_report = json.loads(out)
    assert (code, printed_report["outcome"], printed_report["exit_code"], printed_report["recorded"]) == (
        143,
        "interrupted",
        143,
        True,
    ), err
    assert json.loads(report.read_text()) == printed_report
    assert [(row["run_id"], row["error"]) for row in rows(root)] == [(printed_report["run"], "INTERRUPTED")]
