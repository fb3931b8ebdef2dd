"""Parse every scheduler recipe under jobs/, and check each job call with the real parameter parser."""

from __future__ import annotations

import ast
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from lakelog import errors
from lakelog.job.commands.parameters import parse
from lakelog.project.settings import load
from lakelog.storage.session import DELTA_CONF
from lakelog.storage.versions import build_delta_coordinates
from tests.job.recipes import ALERT, CRON, DAY, JOBS, PROJECT, RECIPES, SCHEDULED, documents, parsed, pin, takes_all

# ---- cron ----


def test_crontab() -> None:
    lines = [
        line
        for line in (JOBS / "cron" / "lakelog.crontab").read_text(encoding="utf-8").splitlines()
        if line and line[0] != "#"
    ]
    settings = dict(line.split("=", 1) for line in lines if re.match(r"[A-Z_]+=", line))
    assert settings["MAILTO"] == ALERT and settings["CRON_TZ"] == "UTC"
    verbs = []
    for line in lines[len(settings) :]:
        *when, user, command = line.split(" ", 6)
        assert CRON.fullmatch(" ".join(when)) and user == "lakelog"
        assert not re.search(r"(?<!\\)%", command), "cron ends the command at a %"
        assert re.match(r"\(?flock -n -E 0 \$LOCKS/[\w-]+ timeout [1-4]h \$PYTHON ", command), (
            "each job needs a lock and a timeout"
        )
        command = command.replace("\\%", "%")
        subprocess.run(["sh", "-n", "-c", command], check=True)
        calls = parsed(command)
        assert all(map(takes_all, calls))
        verbs += [call.verb for call in calls]
    assert sorted(verbs) == sorted(SCHEDULED)


@pytest.mark.skipif(shutil.which("flock") is None, reason="flock is not installed")
def test_cron_job_skips_itself_but_waits_for_no_other(tmp_path: Path) -> None:
    job = tmp_path / "job"
    job.write_text("#!/bin/sh\necho start >>events; until [ -e go ]; do sleep 0.02; done; echo end >>events\n")
    job.chmod(0o700)
    variables = {"PATH": "/usr/bin:/bin", "PYTHON": str(job), **dict.fromkeys(("LOCKS", "LOGS"), ".")}
    commands = re.findall(r" lakelog (\(?flock .*)", (JOBS / "cron" / "lakelog.crontab").read_text(encoding="utf-8"))
    started = f'until [ "$(wc -l <events)" = {len(commands)} ]; do sleep 0.02; done'
    script = " & ".join([*commands, "; ".join([started, *commands, "touch go", "wait"])])
    (tmp_path / "events").touch()
    subprocess.run(["sh", "-c", script], cwd=tmp_path, env=variables, check=True, timeout=60)
    assert (tmp_path / "events").read_text().split() == ["start"] * len(SCHEDULED) + ["end"] * len(SCHEDULED)


@pytest.mark.skipif(shutil.which("flock") is None, reason="flock is not installed")
@pytest.mark.parametrize(
    ("line", "code", "mailed"), [("Warning: a notice", 0, 0), ("t needs attention: a file", 0, 1), ("Error", 2, 2)]
)
def test_cron_mails_only_failures_and_alerts(tmp_path: Path, line: str, code: int, mailed: int) -> None:
    job = tmp_path / "job"
    job.write_text(f"#!/bin/sh\necho '{line}' >&2; exit {code}\n")
    job.chmod(0o700)
    variables = {"PATH": "/usr/bin:/bin", "PYTHON": str(job), **dict.fromkeys(("LOCKS", "LOGS"), ".")}
    commands = re.findall(r" lakelog (\(?flock .*)", (JOBS / "cron" / "lakelog.crontab").read_text(encoding="utf-8"))
    script = "; ".join([*commands, "true"])
    done = subprocess.run(["sh", "-c", script], cwd=tmp_path, env=variables, check=True, capture_output=True, text=True)
    assert (done.stdout.count(line), done.stderr) == (mailed, "")
    assert line in (tmp_path / "run.log").read_text()


# ---- systemd ----

UNITS = sorted((JOBS / "systemd").glob("*"))


def unit(path: Path) -> dict[str, list[str]]:
    directives: dict[str, list[str]] = {}
    for line in path.read_text(encoding="utf-8").splitlines():
        if "=" in line and not line.startswith("#"):
            name, _, value = line.partition("=")
            directives.setdefault(name, []).append(value)
    return directives


def test_systemd_services_and_timers() -> None:
    services = {path.name: unit(path) for path in UNITS if path.suffix == ".service"}
    timers = {path.stem: unit(path) for path in UNITS if path.suffix == ".timer"}
    assert set(timers) == {name.removesuffix(".service") for name in services if "@" not in name}
    verbs = set()
    for name, service in services.items():
        assert service["Type"] == ["oneshot"] and service["TimeoutStartSec"], (
            "a oneshot service has no limit of its own"
        )
        if name == "lakelog-alert@.service":
            assert ALERT in service["ExecStart"][0]
            continue
        assert service["OnFailure"] == ["lakelog-alert@%n.service"] and "WantedBy" not in service
        assert "SuccessExitStatus" not in service, "the exit code of an overlap is also that of an outage"
        for command in service["ExecStart"]:
            invocations = parsed(command.replace("$$", "$").replace("%%", "%").replace("%i", "before-migration"))
            assert all(map(takes_all, invocations))
            verbs |= {call.verb for call in invocations}
    assert verbs == RECIPES
    for service in timers.values():
        assert (
            service["OnCalendar"][0].endswith(" UTC")
            and service["Persistent"] == ["true"]
            and service["WantedBy"] == ["timers.target"]
        )


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed")
def test_systemd_verifies_units(tmp_path: Path) -> None:
    for path in UNITS:
        text = path.read_text(encoding="utf-8").replace("/opt/lakelog/venv/bin/python", sys.executable)
        (tmp_path / path.name).write_text(text, encoding="utf-8")
    names = [path.name.replace("@.", "@friday.") for path in UNITS]
    process = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *names], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    if re.search(
        r"Failed to (initialize|create) manager|Read-only file system|Operation not permitted", process.stderr
    ):
        pytest.skip(f"systemd-analyze does not work here: {process.stderr.strip()}")
    lines = [line for line in process.stderr.splitlines() if "lakelog" in line]
    assert (process.returncode, lines) == (0, []), process.stderr
    for path in UNITS:
        for when in unit(path).get("OnCalendar", []):
            subprocess.run(["systemd-analyze", "calendar", when], capture_output=True, check=True)


# ---- Airflow ----


def operators(tree: ast.Module, name: str) -> list[dict[str, ast.expr]]:
    """Return the keyword arguments of each call to ``name``."""
    nodes = [
        node
        for node in ast.walk(tree)
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == name
    ]
    return [{str(keyword.arg): keyword.value for keyword in node.keywords} for node in nodes]


def common(tree: ast.Module) -> dict[str, ast.expr]:
    """Return the default arguments of the tasks."""
    (assignment,) = [
        node for node in tree.body if isinstance(node, ast.AnnAssign) and getattr(node.target, "id", "") == "COMMON"
    ]
    assert isinstance(assignment.value, ast.Dict)
    return {
        str(ast.literal_eval(key)): value
        for key, value in zip(assignment.value.keys, assignment.value.values, strict=True)
        if key
    }


def templated(text: str) -> str:
    return text.replace("{{ dag_run.run_after | ds }}", DAY)


@pytest.mark.parametrize("file", ["lakelog_bash.py", "lakelog_spark_submit.py"])
def test_airflow_dags(file: str) -> None:
    tree = ast.parse((JOBS / "airflow" / file).read_text(encoding="utf-8"))
    assert ast.get_docstring(tree)
    defaults = common(tree)
    assert "pool" not in defaults, "a pool would have to be created first"
    assert ALERT in ast.unparse(defaults["on_failure_callback"])
    assert "execution_timeout" in defaults
    for operator in operators(tree, "DAG"):
        assert (ast.literal_eval(operator["max_active_runs"]), ast.literal_eval(operator["catchup"])) == (1, False)
        schedule = ast.literal_eval(operator["schedule"])
        assert (schedule is None) == ("params" in operator), "a restore has parameters, and no schedule"
        assert schedule is None or CRON.fullmatch(schedule)
    if file == "lakelog_bash.py":
        commands = [
            templated(ast.literal_eval(operator["bash_command"])) for operator in operators(tree, "BashOperator")
        ]
        calls = [call for command in commands for call in parsed(command)]
        assert {call.verb for call in calls} == RECIPES and all(map(takes_all, calls))
        # User input is passed as a quoted environment variable, never spliced into the command.
        assert not any("params" in command for command in commands)
        assert ['"$TO"' in command for command in commands if "restore" in command] == [True, True]
        return
    for operator in operators(tree, "SparkSubmitOperator"):
        verb = Path(ast.literal_eval(operator["application"])).stem
        call = parse([verb, *map(templated, ast.literal_eval(operator["application_args"]))])
        assert call.verb == verb and takes_all(call)
    assert Path(ast.literal_eval(defaults["py_files"])).suffix == ".zip", "executors take no wheel"
    assert Path(ast.literal_eval(defaults["properties_file"])).name == "spark-defaults.conf"


# ---- Kubernetes ----


def shell(container: dict[str, Any]) -> str:
    return shlex.join([*container["command"], *container.get("args", [])])


def check_job(spec: dict[str, Any]) -> list[Any]:
    """Check a Job spec's deadline and retry policy, and return its job calls."""
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    (rule,) = spec["podFailurePolicy"]["rules"]
    kinds = (errors.Invalid, errors.GateFailed, errors.Refused, errors.NotFound, errors.Damaged)
    assert rule["action"] == "FailJob" and rule["onExitCodes"]["values"] == sorted(kind.exit_code for kind in kinds)
    assert rule["onExitCodes"]["containerName"] == container["name"]
    assert pod["restartPolicy"] == "Never", "a podFailurePolicy needs it"
    assert 0 < spec["activeDeadlineSeconds"] <= 14_400
    mounted = {mount["name"] for mount in container["volumeMounts"]}
    assert mounted == {volume["name"] for volume in pod["volumes"]}
    return parsed(shell(container))


def test_kubernetes_cronjobs(tmp_path: Path) -> None:
    manifests = documents(JOBS / "kubernetes" / "cronjobs.yaml")
    verbs = []
    for manifest in manifests:
        if manifest["kind"] == "CronJob":
            spec = manifest["spec"]
            assert (spec["concurrencyPolicy"], spec["timeZone"]) == ("Forbid", "Etc/UTC")
            assert CRON.fullmatch(spec["schedule"]) and spec["startingDeadlineSeconds"] >= 10
            (call,) = check_job(spec["jobTemplate"]["spec"])
            assert manifest["metadata"]["name"] == f"lakelog-{call.verb}" and takes_all(call)
            verbs.append(call.verb)
    assert sorted(verbs) == sorted(SCHEDULED)
    (config,) = [manifest for manifest in manifests if manifest["kind"] == "ConfigMap"]
    (tmp_path / "lakelog.toml").write_text(config["data"]["lakelog.toml"], encoding="utf-8")
    assert load(folder=tmp_path, environment={}).root == "/data/lake"


def test_restore_job_is_manual_dry_run() -> None:
    (manifest,) = documents(JOBS / "kubernetes" / "restore.yaml")
    assert (
        manifest["kind"] == "Job" and "generateName" in manifest["metadata"] and manifest["spec"]["backoffLimit"] == 0
    )
    (call,) = check_job(manifest["spec"])
    assert (call.verb, call.dry_run) == ("restore", True)


def test_alerts_match_existing_jobs() -> None:
    (manifest,) = documents(JOBS / "kubernetes" / "alerts.yaml")
    rules = [rule for group in manifest["spec"]["groups"] for rule in group["rules"]]
    names = [f"lakelog-{verb}" for verb in SCHEDULED]
    for rule in rules:
        if not rule["alert"].startswith("SparkApplication"):
            pattern = re.search(r'=~"([^"]+)"', rule["expr"])
            assert pattern and any(re.fullmatch(pattern[1], name) for name in names)
    # A failed pod is not a failed Job, because the Job retries it.
    failed = next(rule["expr"] for rule in rules if rule["alert"] == "LakelogJobFailed")
    assert failed.startswith("kube_job_failed{") and 'condition="true"' in failed


# ---- Spark ----


def spark_defaults() -> dict[str, str]:
    lines = (JOBS / "spark-defaults.conf").read_text(encoding="utf-8").splitlines()
    return dict(line.split(None, 1) for line in lines if line and not line.startswith("#"))


def test_spark_defaults() -> None:
    settings = spark_defaults()
    assert settings["spark.jars.packages"] == build_delta_coordinates(
        pin("pyspark", "local"), pin("delta-spark", "local")
    )
    assert settings.items() >= DELTA_CONF.items()
    assert settings["spark.sql.session.timeZone"] == "UTC"
    assert "spark.master" not in settings, "the caller chooses the master"


def test_spark_applications() -> None:
    for manifest in documents(JOBS / "kubernetes" / "scheduledsparkapplication.yaml"):
        spec, template = manifest["spec"], manifest["spec"]["template"]
        assert spec["concurrencyPolicy"] == "Forbid" and CRON.fullmatch(spec["schedule"])
        assert template["sparkConf"] == {
            name: value for name, value in spark_defaults().items() if name != "spark.jars.packages"
        }
        assert template["sparkVersion"] == pin("pyspark", "local")
        (call,) = parsed(shlex.join([template["mainApplicationFile"], *template["arguments"]]))
        assert manifest["metadata"]["name"] == f"lakelog-{call.verb}"


def test_image_versions() -> None:
    text = (JOBS / "kubernetes" / "Dockerfile.spark").read_text(encoding="utf-8")
    package = build_delta_coordinates(pin("pyspark", "local"), pin("delta-spark", "local"))
    assert f"FROM apache/spark:{pin('pyspark', 'local')} " in text and package in text
    assert package.replace(":", "_", 1).replace(":", "-") + ".jar" in text
    for image, file in (("lakelog:", "Dockerfile"), ("lakelog-spark:", "Dockerfile.spark")):
        assert f"registry.example.com/{image}{PROJECT['project']['version']}" in (JOBS / "kubernetes" / file).read_text(
            encoding="utf-8"
        )
