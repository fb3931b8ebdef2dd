"""CI passes only if its whole set has run. These tests plant faults in a small project with the same plugins."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from tests.conventions.modules import ROOT
from tests.tiers import DEFAULT_TIER, PROMISES

SETTINGS = f"""
[pytest]
addopts = -p xdist -p timeout -p tests.tiers -p tests.required -p tests.resume -p tests.dead_workers
    -m '{DEFAULT_TIER}' --dist loadgroup
timeout_method = thread
markers =
    fast
    java
    long
    required
"""
HEADER = "import os, pathlib, signal, time, pytest\npytestmark = pytest.mark.long\n"
PROMISE = "tests/compatibility/test_old.py"
PASSING = "def test_passing(): pass\n"
FAILING = "def test_behind(): assert False\n"
LINTERS = ("mypy", "ruff", "lint-imports", "mkdocs")


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for name in ("PYTEST_ADDOPTS", "CI_LIMIT", "CI_RESULTS"):
        monkeypatch.delenv(name, raising=False)
    folder = tmp_path / "project"
    write(folder, "pytest.ini", SETTINGS)
    write(folder, "tests/test_default.py", PASSING)
    return folder


def write(folder, name, text):
    (folder / name).parent.mkdir(parents=True, exist_ok=True)
    (folder / name).write_text(text)


def run_pytest(project, *options):
    command = [sys.executable, "-m", "pytest", *options]
    return subprocess.run(command, cwd=project, capture_output=True, text=True)


def test_each_pattern_of_the_promises_has_tests():
    assert all(list(ROOT.glob(pattern.replace("/*", "/**/*"))) for pattern in PROMISES)


def test_the_set_is_the_default_tier_the_promises_and_the_marked_tests(project):
    write(project, PROMISE, HEADER + PASSING)
    write(project, "tests/test_run_costs.py", HEADER + PASSING)
    write(project, "tests/test_sequences.py", HEADER + FAILING + "@pytest.mark.required\n" + PASSING)
    write(project, "tests/test_spark.py", "import pytest\n@pytest.mark.java\n" + PASSING)
    assert run_pytest(project, "--ci", "--resume=log").returncode == 0
    results = [json.loads(line) for line in (project / "log").read_text().splitlines()]
    assert [(result["test"].removesuffix("::test_passing"), result["tier"]) for result in results] == [
        ("tests/test_spark.py", "default"),
        (PROMISE, "long"),
        ("tests/test_sequences.py", "long"),
        ("tests/test_default.py", "fast"),
    ]


def test_a_skipped_promise_fails_only_in_ci(project):
    faults = """
@pytest.fixture
def server(): pytest.skip("no server")
def test_with_server(server): pass
@pytest.mark.skipif(True, reason="no program")
def test_with_program(): pass
@pytest.mark.xfail(reason="known fault")
def test_known(): assert False
"""
    write(project, PROMISE, HEADER + faults)
    write(project, "tests/test_optional.py", "import pytest\ndef test_it(): pytest.skip('no tmux')")
    assert run_pytest(project, "-m", "required").returncode == 0
    run = run_pytest(project, "--ci", "-n1")
    assert run.returncode == 1 and "1 failed, 1 passed, 1 skipped, 2 errors" in run.stdout
    assert all(reason in run.stdout for reason in ("no server", "no program", "known fault"))


@pytest.mark.parametrize(
    ("fault", "options", "expected"),
    [
        pytest.param(
            "@pytest.mark.timeout(1)\ndef test_it(): time.sleep(600)\n" + FAILING,
            ["-n1"],
            [f"FAILED {PROMISE}::test_it", f"FAILED {PROMISE}::test_behind", "2 failed, 1 passed"],
            id="a hanging test, and a failing one behind it",
        ),
        pytest.param(
            "def test_it():\n    if not os.path.exists('died'):\n        open('died', 'w'), os._exit(0)\n",
            ["-n1", "--resume=log"],
            [f"FAILED {PROMISE}::test_it", "1 failed, 0 skipped, 1 passed, 0 to go"],
            id="a worker that dies once",
        ),
        pytest.param(
            "def test_it(): pytest.exit('enough', returncode=0)\n" + FAILING,
            [],
            ["3 of CI's 3 tests did not finish"],
            id="a test that ends the session",
        ),
        pytest.param("pytest.importorskip('no_such_client')\n" + PASSING, [], ["no_such_client"], id="a skipped file"),
    ],
)
def test_an_unfinished_promise_fails(project, fault, options, expected):
    write(project, PROMISE, HEADER + fault)
    run = run_pytest(project, "--ci", *options)
    assert run.returncode != 0 and all(line in run.stdout for line in expected), run.stdout


def run_script(project, *failing_linters, **variables):
    """Commit the project with ``.ci/run`` and run that. The linters and PostgreSQL are scripts that only exit."""
    write(project, "README.md", f"<!-- ci: test -->\n```sh\ntrue && {sys.executable} -m pytest -n1\n```\n")
    (project / ".ci").mkdir()
    shutil.copy(ROOT / ".ci/run", project / ".ci")
    programs = project.with_name("programs")
    for name in (*LINTERS, "initdb"):
        write(programs, name, f"#!/bin/sh\necho ran {name}\nexit {int(name in failing_linters)}\n")
        (programs / name).chmod(0o755)
    commit = "git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm Start"
    subprocess.run(commit, shell=True, cwd=project, check=True)
    environment = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", **variables}
    return subprocess.run([project / ".ci/run"], env=environment, capture_output=True, text=True)


def test_the_script_passes_with_its_whole_set_and_keeps_the_results(project, tmp_path):
    write(project, PROMISE, HEADER + PASSING)
    run = run_script(project, CI_RESULTS=str(tmp_path / "the results"))
    assert run.returncode == 0 and all(f"ran {name}" in run.stdout for name in LINTERS), run.stdout + run.stderr
    assert f"{PROMISE}::test_passing" in (tmp_path / "the results").read_text()


def test_the_script_reports_each_step_that_fails(project, tmp_path):
    write(project, PROMISE, HEADER + FAILING)
    write(tmp_path, "results", json.dumps({"test": f"{PROMISE}::test_behind", "outcome": "passed"}) + "\n")
    run = run_script(project, *LINTERS, CI_RESULTS=str(tmp_path / "results"))
    assert run.returncode == 1 and f"FAILED {PROMISE}::test_behind" in run.stdout
    assert all(f"FAILED, exit code 1: {step}" in run.stderr for step in (*LINTERS, "true && "))


def test_the_script_fails_at_its_limit(project):
    # The alarm makes `timeout` act as it does at the limit, once the test is known to hang.
    hanging = """
def test_hanging():
    import psutil
    next(parent for parent in psutil.Process().parents() if parent.name() == "timeout").send_signal(signal.SIGALRM)
    time.sleep(600)
"""
    write(project, PROMISE, HEADER + hanging + FAILING)
    run = run_script(project)
    assert run.returncode == 1 and "FAILED, did not finish within 80 minutes" in run.stderr
    assert all(f"NOT FINISHED {PROMISE}::{test}" in run.stdout for test in ("test_hanging", "test_behind")), run.stdout
