"""Measure wall time, CPU time of this process tree, bytes written, files rewritten and peak memory."""

from __future__ import annotations

import contextlib
import json
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import psutil


def read_cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants, including those that have exited."""
    own = os.times()
    total = own.user + own.system + own.children_user + own.children_system
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            times = child.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


def list_file_sizes(folder: Path) -> dict[str, int]:
    """Return the size of every file under a directory."""
    sizes = {}
    for path, _, files in os.walk(folder):
        for name in files:
            with contextlib.suppress(OSError):
                sizes[os.path.join(path, name)] = os.path.getsize(os.path.join(path, name))
    return sizes


def count_removed_files(table: Path, after: set[str]) -> int:
    """Count the data files removed by commits that are not in ``after``, excluding files of control rows."""
    count = 0
    for log in table.glob("_delta_log/*.json"):
        if log.name not in after and len(log.name) == 25:
            for line in log.read_text().splitlines():
                action = json.loads(line)
                if (
                    "remove" in action
                    and "bucket=-1" not in action["remove"]["path"]
                    and action["remove"].get("dataChange", True)
                ):
                    added_again = any(
                        "add" in other and other["add"]["path"] == action["remove"]["path"]
                        for other in map(json.loads, log.read_text().splitlines())
                    )
                    count += not added_again
    return count


class PeakMemory:
    """The largest resident memory of this process and its children, sampled."""

    def __init__(self) -> None:
        self.bytes = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while not self._stop.wait(0.2):
            total = 0
            for process in [psutil.Process(), *psutil.Process().children(recursive=True)]:
                with contextlib.suppress(psutil.Error):
                    total += process.memory_info().rss
            self.bytes = max(self.bytes, total)

    def stop(self) -> int:
        """Stop sampling and return the peak in bytes."""
        self._stop.set()
        return self.bytes


@contextlib.contextmanager
def measure_block(table: Path, metrics: dict[str, float]) -> Iterator[None]:
    """Measure the block's work on a table and store the results in ``metrics``."""
    before = list_file_sizes(table)
    logs = {log.name for log in table.glob("_delta_log/*.json")}
    cpu = read_cpu_seconds()
    wall = time.perf_counter()
    yield
    metrics["wall_s"] = round(time.perf_counter() - wall, 2)
    metrics["cpu_s"] = round(read_cpu_seconds() - cpu, 2)
    after = list_file_sizes(table)
    metrics["written_mb"] = round(sum(size for path, size in after.items() if path not in before) / 1e6, 2)
    metrics["files_rewritten"] = count_removed_files(table, logs)
