"""Interrupt operations in-process before each of their commits. `tests/races` does the same with kill -9.

The steps are counted in a traced run: every commit takes its table's lock once.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog import Lake
from tests.conftest import NOON
from tests.races.operations import OPERATIONS
from tests.races.operations.append import gated, split
from tests.races.operations.snapshots import branched, named
from tests.races.operations.state import MERGED, WAITING, create, records
from tests.recovery.crashes import run

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

NAMES = ("snapshot", "truncate", "forward", "keep", "maintain", "aside", "aside_without_token", "requeue")


def create_template(spark: SparkSession, folder: Path, name: str) -> Path:
    """Create the lake that an operation starts from."""
    own_lake = Lake(spark, str(folder / "template"), clock=lambda: NOON)
    if OPERATIONS[name].template == "named":
        named(own_lake)
        return folder / "template"
    if OPERATIONS[name].template == "branched":
        branched(own_lake)
        return folder / "template"
    if OPERATIONS[name].template in ("gated", "aside"):
        gated(own_lake)
        if OPERATIONS[name].template == "aside":
            split(own_lake)
        return folder / "template"
    topic = create(own_lake)
    topic.append(records(MERGED))
    topic.merge()
    topic.append(records(WAITING))
    return folder / "template"


def interrupt_and_recover(
    spark: SparkSession, folder: Path, name: str, step: int, other_first: bool, patch: pytest.MonkeyPatch
) -> str | None:
    """Interrupt an operation, recover with the same call or another write, and return any failure."""
    copy = shutil.copytree(folder / "template", folder / str(step))
    run(Lake(spark, str(copy), clock=lambda: NOON), name, step, patch)
    operation = OPERATIONS[name]
    try:
        operation.afterwards(operation, Lake(spark, str(copy), clock=lambda: NOON), other_first, step != 1)
    except Exception as error:
        return f"{name}, step {step}, {other_first=}: {type(error).__name__}: {error}"
    return None


@pytest.mark.long
def test_next_append_finishes_interrupted_restore(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log has been truncated, but the latest table has not been restored yet."""
    create_template(spark, tmp_path, "truncate")
    # Steps 1 to 4: write the intent, create the quarantine, fill it, truncate bronze.
    assert interrupt_and_recover(spark, tmp_path, "truncate", 5, True, monkeypatch) is None


@pytest.mark.long
def test_next_append_finishes_the_return_of_a_log(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The crash is just before the records return to the log, or before they leave the quarantine."""
    create_template(spark, tmp_path, "forward")
    assert [interrupt_and_recover(spark, tmp_path, "forward", step, True, monkeypatch) for step in (3, 4)] == [
        None,
        None,
    ]


# In the long suite real processes are killed at the same steps (tests/races), in half the time.
@pytest.mark.soak
@pytest.mark.parametrize("name", NAMES)
def test_recovery_at_every_step(
    name: str, spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = create_template(spark, tmp_path, name)
    traced = shutil.copytree(folder, tmp_path / "traced")
    steps = run(Lake(spark, str(traced), clock=lambda: NOON), name, None, monkeypatch)
    least = {
        "snapshot": 3,
        "truncate": 7,
        "forward": 7,
        "keep": 4,
        "maintain": 6,
        "aside": 4,
        "aside_without_token": 4,
        "requeue": 4,
    }
    assert steps >= least[name]
    wrong = [
        interrupt_and_recover(spark, tmp_path, name, step, step % 2 == 0, monkeypatch) for step in range(1, steps + 1)
    ]
    assert [problem for problem in wrong if problem] == []
