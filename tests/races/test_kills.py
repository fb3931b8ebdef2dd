"""Kill writes to the log and the latest table at every step, and during a commit."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.races.kills import GOING_ON, GROUPS, kill_at_steps, recover
from tests.races.operations import OPERATIONS

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def test_every_operation_is_in_a_group() -> None:
    assert sorted(name for group in GROUPS.values() for name in group) == sorted(OPERATIONS)


@pytest.mark.parametrize(
    "sample",
    [
        pytest.param(False, marks=pytest.mark.soak),
        pytest.param(True, marks=[pytest.mark.integration, pytest.mark.long]),
    ],
)
@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("group", ["appends", "latest", "topics", "project"])
def test_operations_killed_at_every_step(kill_and_recover, group, sample):
    """After any interruption, a retry or another write gives the same result as an uninterrupted run."""
    assert kill_and_recover(group) == []


@pytest.mark.parametrize(
    "sign",
    [
        pytest.param(".parquet", marks=pytest.mark.soak),
        pytest.param(".json", marks=[pytest.mark.integration, pytest.mark.long]),
    ],
)
def test_appends_killed_during_commit(spark: SparkSession, tmp_path: Path, sign: str) -> None:
    """Covers data files without a commit, and a commit that was never acknowledged."""
    modes = ["expected", "token", "plain", "bulk"]
    runs = [run for run in kill_at_steps(spark, tmp_path, modes, sign=sign, share=0.1) if run[1] == GOING_ON]
    assert len(runs) == len(modes)
    assert [wrong for run in runs if (wrong := recover(spark, tmp_path, run))] == []
