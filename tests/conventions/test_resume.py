"""A selection of tests can be run in pieces."""

import contextlib
import os
import subprocess
import sys

import psutil
import pytest

from tests.changes import count_changed_lines, locate_tests
from tests.conventions.modules import ROOT
from tests.tiers import PROMISES

SUITE = """
import os, pytest

@pytest.mark.parametrize("name", "abcd")
def test_it(name):
    with open("started", "a") as file:
        file.write(name)
    if name == "c":
        pytest.skip("no server")
    assert name != "b" or os.path.exists("fixed")
"""


def run_piece(folder, *options):
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, *"-m pytest -p xdist -p tests.resume --dist loadfile --resume=log".split(), *options]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)


def test_the_seed_chooses_a_sample_which_fails_only_if_a_test_does(tmp_path):
    (tmp_path / "test_good.py").write_text("def test_it(): pass")
    (tmp_path / "test_bad.py").write_text("def test_it(): assert False")
    for seed, code, summary in [("a", 0, "0 failed, 0 skipped, 1 passed"), ("b", 1, "1 failed, 0 skipped, 0 passed")]:
        piece = run_piece(tmp_path, f"--sample={seed}", "--budget=1e-9")
        assert piece.returncode == code and f"{summary}, 1 to go" in piece.stdout
        (tmp_path / "log").unlink()


def test_a_sample_starts_with_the_package_that_changed(tmp_path):
    for package in ("latest", "log"):
        for file in (f"lakelog/{package}/code.py", f"tests/{package}/test_{package}.py"):
            (tmp_path / file).parent.mkdir(parents=True)
            (tmp_path / file).write_text("def test_it(): pass")
    for package in ("latest", "log"):
        before = subprocess.check_output("git init -q && git add . && git write-tree", shell=True, cwd=tmp_path)
        (tmp_path / f"lakelog/{package}/code.py").write_text("")
        assert run_piece(tmp_path, "--sample=a", f"--since={before.decode().strip()}", "--budget=1e-9").returncode == 0
        (result,) = (tmp_path / "log").read_text().splitlines()
        assert f"tests/{package}/" in result
        (tmp_path / "log").unlink()


def test_each_package_leads_to_tests_that_exist():
    modules = [file.relative_to(ROOT).as_posix() for file in ROOT.glob("lakelog/*/**/*.py")]
    for prefix in {locate_tests(ROOT, module) for module in modules if not module.startswith("lakelog/lake/")}:
        assert list(ROOT.glob(f"{prefix}**/test_*.py")), prefix


@pytest.mark.parametrize(
    ("path", "tests"),
    [
        ("lakelog/latest/erasure/erased.py", "tests/erasure/"),
        ("lakelog/api/operations/recovery/restore.py", "tests/recovery/"),
        ("lakelog/sources/adoption/steps.py", "tests/adoption/"),
        ("lakelog/sources/files/planning/order.py", "tests/sources/files/"),
        ("README.md", None),
    ],
)
def test_a_change_leads_to_the_tests_of_its_feature(path, tests):
    assert locate_tests(ROOT, path) == tests


def test_a_moved_file_counts_only_its_changed_lines(tmp_path):
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/old.py").write_text("pass\n" * 50)
    script = "git init -q && git add . && git write-tree && git mv tests/old.py tests/new.py && echo >> tests/new.py"
    before = subprocess.check_output(script, shell=True, cwd=tmp_path, text=True).strip()
    assert count_changed_lines(tmp_path, before) == {"tests/new.py": 1}


def test_a_sample_runs_the_promises_despite_its_budget(tmp_path):
    assert all(list(ROOT.glob(pattern.replace("/*", "/**/*"))) for pattern in PROMISES)
    (tmp_path / "tests").mkdir()
    for name in ("a", "b_costs", "c", "d_costs"):
        (tmp_path / f"tests/test_{name}.py").write_text("def test_it(): pass")
    assert "2 passed, 2 to go" in run_piece(tmp_path, "--sample=a", "--budget=1e-9").stdout
    assert (tmp_path / "log").read_text().count("_costs.py") == 2


STUCK_SUITE = """
import os, pathlib, subprocess, pytest

@pytest.fixture(scope="module")
def server():
    process = subprocess.Popen(["sleep", "600"], start_new_session=True)
    pathlib.Path("server").write_text(str(process.pid))
    process.wait()

def test_first():
    assert os.path.exists("fixed")

def test_stuck(server):
    pass
"""
# The limit is reached once the first result is recorded and the fixture hangs.
STUCK_CONFTEST = """
import os
from tests.resume import Journal

def has_passed(self, minutes, grace=0):
    return minutes and self.results and os.path.exists("server") and os.path.getsize("server")

Journal.has_passed = has_passed
"""


@pytest.mark.long
@pytest.mark.parametrize(("is_fixed", "code"), [(True, 0), (False, 1)])
def test_the_limit_abandons_a_stuck_fixture_and_keeps_the_earlier_results(tmp_path, is_fixed, code):
    (tmp_path / "test_suite.py").write_text(STUCK_SUITE)
    (tmp_path / "conftest.py").write_text(STUCK_CONFTEST)
    if is_fixed:
        (tmp_path / "fixed").touch()
    piece = run_piece(tmp_path, "-n1", "--sample=a", "--limit=1")
    assert piece.returncode == code and "1 to go" in piece.stdout, piece.stdout
    with contextlib.suppress(psutil.NoSuchProcess):
        assert psutil.Process(int((tmp_path / "server").read_text())).status() == psutil.STATUS_ZOMBIE


def test_an_interrupted_sample_does_not_pass(tmp_path):
    (tmp_path / "test_suite.py").write_text("def test_it(): raise KeyboardInterrupt")
    assert run_piece(tmp_path, "--sample=a", "--budget=10").returncode == 2


@pytest.mark.parametrize("workers", ["0", pytest.param("2", marks=pytest.mark.long)])
def test_pieces_run_each_test_once_and_repeat_only_failures(tmp_path, workers):
    (tmp_path / "test_suite.py").write_text(SUITE)
    for options, code, started, summary in [
        (["--budget=1e-9"], 2, "a", "0 failed, 0 skipped, 1 passed, 3 to go"),
        ([], 1, "abcd", "SKIPPED [1] no server"),
        (["--budget=0"], 1, "abcd", "FAILED test_suite.py::test_it[b]"),
        (["--repeat=failed"], 0, "abcdb", "0 failed, 1 skipped, 3 passed, 0 to go"),
    ]:
        piece = run_piece(tmp_path, f"-n{workers}", *options)
        assert summary in piece.stdout
        assert (piece.returncode, (tmp_path / "started").read_text()) == (code, started)
        if code == 1:
            (tmp_path / "fixed").touch()
