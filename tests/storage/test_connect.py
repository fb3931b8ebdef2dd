"""Run tests over Spark Connect, which has no JVM access. The session needs a separate process."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent.parent


FOLDERS = sorted(
    folder.name
    for folder in (ROOT / "tests").iterdir()
    if list(folder.glob("test_*.py")) and folder.name not in ("conventions", "cluster")
)


def run_over_connect(*what: str) -> str:
    """Run tests over Spark Connect, assert that they pass, and return pytest's output."""
    environment = {**os.environ, "LAKELOG_TEST_SESSION": "connect"}
    process = subprocess.run(
        [sys.executable, "-m", "pytest", "-n", "0", *what],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=4 * 3600,
    )
    assert process.returncode == 0, process.stdout[-6000:] + process.stderr[-2000:]
    return process.stdout


@pytest.mark.integration
@pytest.mark.long
def test_conditional_appends_over_spark_connect() -> None:
    assert " passed" in run_over_connect("tests/log/test_append_terms.py")


@pytest.mark.soak
@pytest.mark.parametrize("folder", FOLDERS)
def test_full_suite_over_spark_connect(folder: str) -> None:
    """Runs all tests not marked classic, with one server per directory."""
    assert " passed" in run_over_connect(
        "-m", "not soak", f"tests/{folder}", "--deselect", "tests/storage/test_connect.py"
    )
