"""A selection of tests can be run in pieces."""

import os
import subprocess
import sys

import pytest

from tests.changes import ELSEWHERE, locate_tests
from tests.conventions.modules import ROOT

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
    assert all((ROOT / package).is_dir() for package in ELSEWHERE)
    for prefix in {prefix for module in modules for prefix in locate_tests(module)}:
        assert list(ROOT.glob(f"{prefix}*.py")) or list(ROOT.glob(f"{prefix}/test_*.py")), prefix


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
