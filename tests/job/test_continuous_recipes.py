"""The recipes for a continuous run call it with valid options, and restart it."""

import os
import shlex
import shutil
import subprocess
import sys

import pytest

from lakelog.job.commands.parameters import parse
from lakelog.run.reporting.cycles import parse_interval_ms
from tests.job.bundles import TARGETS, bundle
from tests.job.recipes import JOBS, PROJECT, documents, parsed
from tests.job.test_recipes import shell, unit

SERVICE = JOBS / "continuous" / "lakelog.service"
(DEPLOYMENT,) = documents(JOBS / "continuous" / "deployment.yaml")
(CONTAINER,) = DEPLOYMENT["spec"]["template"]["spec"]["containers"]


def test_systemd_service():
    service = unit(SERVICE)
    call = parse(shlex.split(service["ExecStart"][0])[1:])
    assert call.all
    assert parse_interval_ms(call.every) == 10_000
    assert service["Restart"] == ["on-failure"]
    assert service["KillMode"] == ["mixed"]
    assert service["WatchdogSec"] == ["1h"]


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed")
def test_systemd_verifies_the_service(tmp_path):
    (tmp_path / SERVICE.name).write_text(SERVICE.read_text().replace("/opt/lakelog/venv/bin/lakelog", sys.executable))
    command = ["systemd-analyze", "verify", "--man=no", SERVICE.name]
    process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert [line for line in process.stderr.splitlines() if "lakelog" in line] == []


def test_deployment_has_one_pod():
    (call,) = parsed(shell(CONTAINER))
    assert call.all
    assert parse_interval_ms(call.every) == 10_000
    assert DEPLOYMENT["spec"]["replicas"] == 1
    assert DEPLOYMENT["spec"]["strategy"] == {"type": "Recreate"}
    assert CONTAINER["image"].endswith(PROJECT["project"]["version"])


def test_liveness_probe_fails_on_an_old_report(tmp_path):
    (call,) = parsed(shell(CONTAINER))
    report = tmp_path / "run.json"
    probe = [word.replace(call.report, str(report)) for word in CONTAINER["livenessProbe"]["exec"]["command"]]
    report.touch()
    assert subprocess.run(probe, check=False).returncode == 0
    os.utime(report, (1, 1))
    assert subprocess.run(probe, check=False).returncode == 1


@pytest.mark.parametrize("target", TARGETS)
def test_databricks_job_is_paused_and_has_no_timeout(target):
    job = bundle(target)["continuous"]
    assert job["continuous"] == {"pause_status": "PAUSED"}
    assert not {"schedule", "timeout_seconds"} & set(job)
    assert parse_interval_ms({item["name"]: item["default"] for item in job["parameters"]}["every"]) == 30_000
