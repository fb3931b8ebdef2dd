"""The package ships type hints that work with mypy --strict."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent.parent
SCRIPT = """
from pyspark.sql import DataFrame

from lakelog import Appended, ExpectedOffsetMismatch, Lake, Merged, local_session


def run(root: str) -> DataFrame:
    lake = Lake(local_session(), root)
    orders = lake.create_topic("orders", key="order_id BIGINT", value="status STRING", settings={"segment.ms": 5000})
    try:
        done: Appended = orders.append([{"key": {"order_id": 1}, "value": {"status": "new"}}], expected_offset={0: 0})
    except ExpectedOffsetMismatch as error:
        print(error.partition, error.expected, error.to_dict()["error"])
        raise
    merged: Merged = orders.merge()
    print(done.offsets[0][1], merged.version, repr(lake), orders.status().partitions[0].log_end_offset)
    return orders.latest().join(lake.sql("SELECT order_id FROM orders"), "order_id")
"""
INVALID_SCRIPT = """
from lakelog import Lake


def run(lake: Lake) -> int:
    return lake.topic('orders').merge(rebuild='yes').version
"""


def run_mypy(folder: Path, text: str) -> subprocess.CompletedProcess[str]:
    (folder / "script.py").write_text(text)
    return subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "script.py"],
        cwd=folder,
        env={**os.environ, "MYPYPATH": "", "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.long
def test_user_script_is_type_checked(tmp_path: Path) -> None:
    assert (ROOT / "lakelog" / "py.typed").is_file()
    result = run_mypy(tmp_path, SCRIPT)
    assert result.returncode == 0, result.stdout + result.stderr
    errors = run_mypy(tmp_path, INVALID_SCRIPT).stdout
    assert 'Argument "rebuild" to "merge" of "Topic" has incompatible type "str"' in errors
    assert "Incompatible return value type" in errors
