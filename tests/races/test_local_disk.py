"""Concurrent commits on a local disk, where Delta's check-then-rename can overwrite another process's commit."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.storage import tables
from tests.races.logs import assert_contiguous_and_unique
from tests.races.processes import race

pytestmark = pytest.mark.long
# Simulate a slow disk: delay each rename of a commit file, so that other writers see the version as free.
SLOW_RENAMES = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <string.h>
#include <unistd.h>
int rename(const char *from, const char *to) {
    size_t n = strlen(to);
    if (strstr(to, "/_delta_log/") && n > 5 && !strcmp(to + n - 5, ".json")) usleep(SLEEP);
    return ((int (*)(const char *, const char *)) dlsym(RTLD_NEXT, "rename"))(from, to);
}
"""


def build_slow_rename_library(folder: Path, seconds: float) -> str:
    """Compile a library that delays the renaming of commit files."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("there is no C compiler to make renames slow")
    (folder / "slow.c").write_text(SLOW_RENAMES)
    library = folder / "slow.so"
    subprocess.run(
        [
            compiler,
            "-shared",
            "-fPIC",
            f"-DSLEEP={int(seconds * 1e6)}",
            "-o",
            str(library),
            str(folder / "slow.c"),
            "-ldl",
        ],
        check=True,
    )
    return str(library)


def read_attempt_counts(lake: Lake, topic: Any) -> list[int]:
    """Return the number of attempts that each append recorded in its commit metadata."""
    notes = [
        json.loads(row["userMetadata"])
        for row in tables.read_history(lake.spark, topic.bronze, 1000)
        if row["userMetadata"]
    ]
    return [metadata["attempts"] for metadata in notes if metadata.get("lakelog") == "append"]


@pytest.mark.integration
def test_overlapping_renames_lose_no_commit(lake: Lake, tmp_path: Path) -> None:
    """Each rename is delayed by two seconds. Without the lock, one process would overwrite the other's commit."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    plans = [{"root": lake.root, "topic": "t", "name": f"w{index}", "mode": "plain", "count": 4} for index in range(2)]
    lines = race(plans, preload=build_slow_rename_library(tmp_path, 2.0))
    reported = [tuple(line["offsets"]) for answers in lines.values() for line in answers if "append" in line]
    assert sorted(reported) == [(start, start + 3) for start in range(0, 24, 3)]
    assert_contiguous_and_unique(topic, {0: 24})
    assert topic.verify().problems == []


@pytest.mark.integration
def test_processes_queue_on_table_lock(lake: Lake) -> None:
    """Every append succeeds on its first attempt."""
    writers, appends = 3, 5
    topic = lake.create_topic("t", key="STRING", value="STRING")
    plans = [
        {"root": lake.root, "topic": "t", "name": f"w{index}", "mode": "plain", "count": appends}
        for index in range(writers)
    ]
    began = time.monotonic()
    lines = race(plans)
    seconds = time.monotonic() - began
    waits = [line["span"][1] - line["span"][0] for answers in lines.values() for line in answers if "append" in line]
    print(
        f"{len(waits)} appends in {seconds:.0f} s including Spark startup;"
        f" {len(waits) / (sum(waits) / writers):.2f} commits/s"
    )
    assert len(waits) == writers * appends
    assert_contiguous_and_unique(topic, {0: writers * appends * 3})
    assert read_attempt_counts(lake, topic) == [1] * (writers * appends)
