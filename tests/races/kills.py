"""Kill operations with SIGKILL, before a step or during a commit, and recover in another process.

The victim (victim.py) pauses before every step of every operation, each in its own lake, so one kill interrupts them
all.
"""

from __future__ import annotations

import json
import os
import shutil
import time
from pathlib import Path
from typing import TYPE_CHECKING

from lakelog import Lake
from tests.conftest import NOON
from tests.races.operations import OPERATIONS
from tests.races.operations.append import gated, split
from tests.races.operations.cleaning import EARLIER, expiring, segmented
from tests.races.operations.publishing import create_unpublished, publish_and_change
from tests.races.operations.readers import exported
from tests.races.operations.reverts import compacted, dumped
from tests.races.operations.snapshots import branched, named
from tests.races.operations.state import MERGED, MORE, WAITING, create, records
from tests.races.processes import kill, start
from tests.tables import read_table_version, unpack_lake

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

ARCHIVE = Path(__file__).parent.parent / "data" / "format-1.tar.gz"
RELEASE = ARCHIVE.with_name("release-8d7f0c85.tar.gz")
GOING_ON = 0
# The minimum number of steps per operation. Fewer means that the trace misses commits or directory removals.
LEAST: dict[str, int] = {
    "merge": 1,
    "bulk": 2,
    "settings": 3,
    "repair": 3,
    "create": 4,
    "delete": 4,
    "upgrade": 5,
    "upgrade_project": 7,
    "types": 6,
    "snapshot": 3,
    "truncate": 7,
    "forward": 7,
    "keep": 4,
    "revert": 5,
    "revert_before_dump": 5,
    "maintain": 6,
    "cut": 4,
    "commit": 2,
    "clean": 5,
    "expire": 8,
    "erase": 6,
    "export": 3,
    "import": 2,
    "aside": 4,
    "aside_without_token": 4,
    "requeue": 4,
    "publish": 3,
    "republish": 2,
    "adopt": 6,
    "copy": 8,
}
# Each operation belongs to one group, and each group takes one kill.
GROUPS = {
    "appends": ["expected", "token", "plain", "bulk", "aside", "aside_without_token", "requeue"],
    "latest": ["merge", "rebuild", "types", "settings"],
    "topics": ["create", "delete", "repair", "upgrade"],
    "project": ["upgrade_project"],
    "snapshots": ["snapshot", "truncate", "forward", "keep", "maintain"],
    "reverts": ["revert"],
    "dumps": ["revert_before_dump"],
    "readers": ["cut", "commit", "export", "import"],
    "cleaning": ["clean", "expire", "erase"],
    "publishing": ["publish", "republish", "adopt", "copy"],
}


def create_templates(spark: SparkSession, folder: Path, names: set[str]) -> dict[str, str]:
    """Create the named template lakes that operations start from."""
    lake = Lake(spark, str(folder / "sound" / "lake"), clock=lambda: NOON)
    topic = create(lake)
    topic.append(records(MERGED))
    topic.merge()
    before = read_table_version(folder / "sound" / "lake" / "t" / "bronze")
    topic.append(records(WAITING))
    if "named" in names:
        named(Lake(spark, str(folder / "named" / "lake"), clock=lambda: NOON))
    if "branched" in names:
        branched(Lake(spark, str(folder / "branched" / "lake"), clock=lambda: NOON))
    if "compacted" in names:
        compacted(Lake(spark, str(folder / "compacted" / "lake"), clock=lambda: NOON))
    if "dumped" in names:
        dumped(Lake(spark, str(folder / "dumped" / "lake"), clock=lambda: NOON))
    if "restored" in names:
        shutil.copytree(folder / "sound", folder / "restored")
        log = Lake(spark, str(folder / "restored" / "lake"), clock=lambda: NOON).topic("t").bronze
        spark.sql(f"RESTORE {log.sql()} TO VERSION AS OF {before}")
    if "covered" in names:
        shutil.copytree(folder / "sound", folder / "covered")
        topic = Lake(spark, str(folder / "covered" / "lake"), clock=lambda: NOON).topic("t")
        topic.configure({"segment.bytes": 14})
        topic.append(records(MORE))
        topic.snapshot("s")
    if "gated" in names:
        gated(Lake(spark, str(folder / "gated" / "lake"), clock=lambda: NOON))
    if "segments" in names:
        segmented(Lake(spark, str(folder / "segments" / "lake"), clock=lambda: NOON))
    if "expiring" in names:
        expiring(Lake(spark, str(folder / "expiring" / "lake"), clock=lambda: EARLIER))
    if "exported" in names:
        shutil.copytree(folder / "sound", folder / "exported")
        exported(Lake(spark, str(folder / "exported" / "lake"), clock=lambda: NOON))
    if "aside" in names:
        lake = Lake(spark, str(folder / "aside" / "lake"), clock=lambda: NOON)
        gated(lake)
        split(lake)
    if names & {"unpublished", "published"}:
        create_unpublished(Lake(spark, str(folder / "unpublished" / "lake"), clock=lambda: NOON))
    if "published" in names:
        shutil.copytree(folder / "unpublished", folder / "published")
        publish_and_change(Lake(spark, str(folder / "published" / "lake"), clock=lambda: NOON))
    if "old" in names:
        unpack_lake(ARCHIVE, folder / "old")
        old = Lake(spark, str(folder / "old" / "lake"), clock=lambda: NOON)
        for name in ("prices", "empty"):
            old.delete_topic(name)
    if "release" in names:
        unpack_lake(RELEASE, folder / "release")
        shutil.rmtree(folder / "release" / "tables")
    return {name: str(folder / name) for name in names - {"nothing"}}


def list_files(folder: Path, sign: str) -> set[str]:
    """List the files under a directory that have the given suffix."""
    return {f"{place}/{name}" for place, _, names in os.walk(folder) for name in names if name.endswith(sign)}


def kill_at_steps(
    spark: SparkSession,
    folder: Path,
    operations: list[str],
    *,
    steps: str = "middle",
    sign: str = "",
    share: float = 0.5,
) -> list[tuple[str, int, int]]:
    """Pause a process at the steps of operations, resume one run of each, and kill the process.

    ``steps`` selects where to pause: at ``every`` step, in the ``middle``, or at a ``sample`` (the last step and one
    that varies by operation). The kill happens once files with the suffix ``sign`` have appeared or disappeared in a
    fraction ``share`` of the resumed lakes.

    Return the (operation, step, total steps) of each run.
    """
    plan = {
        "folder": str(folder / "copies"),
        "operations": operations,
        "steps": steps,
        "templates": create_templates(spark, folder, {OPERATIONS[name].template for name in operations}),
    }
    (folder / "copies").mkdir()
    victim = start(plan, module="tests.races.victim")
    try:
        assert victim.stdin is not None and victim.stdout is not None and victim.stderr is not None
        line = victim.stdout.readline()
        assert line, victim.stderr.read()[-4000:]
        going = [folder / "copies" / f"{name}-{GOING_ON}" for name in operations]
        before = [list_files(path, sign) for path in going]
        victim.stdin.write("go\n")
        victim.stdin.flush()
        until = time.monotonic() + 300
        while sum(list_files(one, sign) != seen for one, seen in zip(going, before, strict=True)) < share * len(going):
            assert time.monotonic() < until and victim.poll() is None, "the expected files did not change"
            time.sleep(0.002)
    finally:
        kill(victim)
    assert victim.returncode == -9
    return [(name, step, steps) for name, step, steps in json.loads(line)]


def recover(spark: SparkSession, folder: Path, run: tuple[str, int, int]) -> str | None:
    """Recover a killed run with the same call or another write, and return any failure."""
    name, step, steps = run
    operation, lake = (
        OPERATIONS[name],
        Lake(spark, str(folder / "copies" / f"{name}-{step}" / "lake"), clock=lambda: NOON),
    )
    # A run paused before step 1 has not started. A run resumed from step 1 may or may not have.
    other_first = (step + len(name)) % 2 == 0 and not (step == GOING_ON and steps < 3)
    try:
        operation.afterwards(operation, lake, other_first, step != 1)
    except Exception as error:
        return f"{name}, step {step} of {steps}, {other_first=}: {type(error).__name__}: {error}"
    return None


def find_recovery_failures(spark: SparkSession, folder: Path, group: str, *, sample: bool) -> list[str]:
    """Kill a group's operations at every step, or at three with ``sample``. Recover and return the failures."""
    runs = kill_at_steps(spark, folder, GROUPS[group], steps="sample" if sample else "every")
    steps = {name: count for name, _, count in runs}
    few = [f"{name}: {count} steps were seen" for name, count in steps.items() if count < LEAST.get(name, 1)]
    return few + [wrong for run in runs if (wrong := recover(spark, folder, run))]
