"""What a check could not read is not ``ok``, and every failure reaches the metrics with its cause."""

from __future__ import annotations

import errno
import json
import shutil
from dataclasses import replace
from pathlib import Path

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import Damaged, InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.api.binding.lake_context import system_clock
from lakelog.api.operations.recovery.integrity import require_whole
from lakelog.cli.console.failure import convert_failure
from lakelog.job.commands.flags import RepairFlags
from lakelog.recovery.repair import damage, lost_tables
from lakelog.run.interrupt import to_lakelog_error
from lakelog.run.leases import lease, runs_table
from lakelog.run.reporting.report_files import format_metrics
from lakelog.run.run import build_unstarted
from lakelog.storage.errors import translate_error
from lakelog.storage.table_properties import IDENTITY
from tests.printed import find_commands
from tests.recovery.repair.damages import find_data_file
from tests.tables import unpack_lake

RUN = replace(build_unstarted("/lake", "t", InvalidRequest(""), 0), outcome="done", error=None, exit_code=0)


def read_state(cli, lake) -> str:
    return json.loads(cli(f"--root {lake.root} status orders --json").out)["topics"][0]["state"]


def record_run(lake, name: str, *, ahead_ms: int = 0, fails: bool = False, starts: bool = True) -> None:
    lake.clock.now = system_clock() + ahead_ms
    run = build_unstarted(lake.root, "orders", InvalidRequest("no"), lake.clock(), name)
    run = replace(run, lease=lease.acquire(get_context(lake), "orders", name).number if starts else None)
    run = run if fails else replace(run, outcome="done", error=None, exit_code=0)
    assert runs_table.record(lake.root, [run], None) is True


@pytest.mark.parametrize(("ahead_ms", "starts"), [(30_000, True), (86_400_000, True), (86_400_000, False)])
def test_run_with_a_fast_clock_hides_no_later_failure(stored, cli, ahead_ms, starts):
    record_run(stored, "fast", ahead_ms=ahead_ms)
    assert read_state(cli, stored) == "ok"
    record_run(stored, "failed", fails=True, starts=starts)
    assert read_state(cli, stored) == "run failed"


def test_unreadable_reports_are_not_ok(stored, cli):
    record_run(stored, "first")
    find_data_file(Path(stored.root, "_lakelog/runs")).unlink()
    assert read_state(cli, stored) == "unreadable"
    assert find_commands(cli(f"--root {stored.root} status").err, "repair --all")


@pytest.mark.parametrize("name", ["streams", "versions"])
def test_doctor_checks_the_tables_that_few_lakes_have(stored, cli, name):
    table = Path(stored.root, "_lakelog", name)
    write_deltalake(table, pyarrow.table({"uuid": ["a"]}))
    find_data_file(table).unlink()
    assert f"{table}: " in cli(f"--root {stored.root} doctor").out


@pytest.mark.parametrize(
    ("count", "table"), [("snapshots", "_lakelog/snapshots"), ("quarantined", "orders/quarantine")]
)
def test_run_report_shows_that_a_table_is_lost(stored, monkeypatch, count, table):
    monkeypatch.setattr(lost_tables, "_has_quarantined", lambda *arguments: False)
    orders = stored.topic("orders")
    for folder in (table, "_lakelog/locks"):
        shutil.rmtree(Path(stored.root, folder))
    for identity, number in (("a replaced topic", 1), (orders.uuid, 0), (orders.uuid, 1)):
        require_whole(get_context(orders))
        run = build_unstarted(stored.root, "orders", InvalidRequest("no"), stored.clock())
        run = replace(run, counts={"appended": 5, count: number}, schedule={"properties": {IDENTITY: identity}})
        runs_table.record(stored.root, [run], None)
    with pytest.raises(Damaged, match=f"{table} is missing"):
        require_whole(get_context(orders))


@pytest.mark.parametrize("release", ["8a4dbb1", "1167e8dd", "5fa898eb", "c4261baf"])
def test_lake_of_an_earlier_release_is_not_damaged(release, tmp_path):
    unpack_lake(Path(__file__).parents[1] / f"data/release-{release}.tar.gz", tmp_path)
    root = str(next(tmp_path.rglob("_lakelog/runs")).parents[1])
    assert damage.find_damage(None, root, None) == {}
    lake = Lake(root)
    for name in lake.topics():
        require_whole(get_context(lake.topic(name)))


def test_shared_loss_uses_up_the_confirmation(stored, monkeypatch):
    monkeypatch.setattr(RepairFlags, "repair", lambda flags, lake, name: flags.confirm)
    flags = RepairFlags(confirm=True)
    record_run(stored, "first")
    assert list(map(flags.bind(stored, "ab"), "ab")) == [True, True]
    find_data_file(Path(stored.root, "_lakelog/runs")).unlink()
    assert list(map(flags.bind(stored, "ab"), "ab")) == [True, False]


def test_unreadable_source_is_not_ok(stored, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("lakelog.toml").write_text('[topics.orders]\nsources = ["./unmounted"]\n')
    assert read_state(cli, stored) == "unreadable"


@pytest.mark.parametrize(("before", "labels"), [([RUN], 'root="/lake",topic="t"'), ([], 'root="",topic=""')])
def test_typo_in_the_configuration_reaches_the_metrics(cli, tmp_path, monkeypatch, before, labels):
    monkeypatch.chdir(tmp_path)
    Path("lakelog.toml").write_text("rooot = ")
    Path("run.prom").write_text(format_metrics(before))
    assert cli("run --all --metrics-file run.prom").code == 2
    codes = [line for line in Path("run.prom").read_text().splitlines() if line.startswith("lakelog_run_exit_code")]
    assert codes == [f"lakelog_run_exit_code{{{labels}}} 2.0"]


@pytest.mark.parametrize("convert", [to_lakelog_error, lambda error: convert_failure(error, None)])
def test_failure_names_its_cause(convert, monkeypatch):
    monkeypatch.setenv("LAKELOG_CACHE", "/cache")
    java = (
        "An error occurred\n: [TASK_WRITE_FAILED]\n" + "\tat a.B.c(B.java)\n" * 50 + "Caused by: java.io.IOException: "
    )
    for error, code, cause in (
        (RuntimeError(f"{java}File too large"), 2, "File too large"),
        (RuntimeError(f"{java}Input/output error"), 1, "Input/output error"),
        (OSError(errno.EROFS, "Read-only file system", "/cache/log4j2.properties"), 2, "set LAKELOG_CACHE"),
    ):
        assert (convert(error).exit_code, cause in str(convert(error))) == (code, True)


@pytest.mark.parametrize(("status", "code"), [(503, 75), (403, 2)])
def test_file_that_the_store_withholds_from_spark_is_not_damage(status, code):
    text = f"[FAILED_READ_FILE.NO_HINT] x\nCaused by: S3Exception: (Service: S3, Status Code: {status}, Request ID: 1)"
    assert translate_error(RuntimeError(text), "orders").exit_code == code
