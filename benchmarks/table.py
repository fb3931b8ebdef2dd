"""Print benchmark results: CPU and wall seconds, CPU relative to the baseline, and bytes written."""

from __future__ import annotations

import os
import platform
import sys
from collections.abc import Sequence
from dataclasses import dataclass

import psutil

WIDTH = 52


@dataclass(frozen=True)
class Line:
    """One result. ``base`` is the baseline's CPU time, ``mb`` the amount written, and ``more`` a remark."""

    what: str
    cpu: float
    wall: float
    base: float | None = None
    mb: float | None = None
    more: str = ""


def describe_machine() -> str:
    """Describe the hardware and software."""
    import pyspark

    cores = os.cpu_count()
    memory = psutil.virtual_memory().total / 2**30
    return f"{cores} cores, {memory:.0f} GiB memory, Python {platform.python_version()}, Spark {pyspark.__version__}"


def print_heading() -> None:
    """Print the machine description and the column headings."""
    sys.stdout.write(
        f"Medians of one run on {describe_machine()}; CPU of all processes, Java's start and compiler included.\n\n"
    )
    sys.stdout.write(f"{'':{WIDTH}} {'CPU s':>8} {'wall s':>8} {'ratio':>7} {'MB':>8}\n")
    sys.stdout.flush()


def show(title: str, lines: Sequence[Line]) -> None:
    """Print a group of results."""
    sys.stdout.write(f"{title}\n")
    for line in lines:
        ratio = f"{line.cpu / line.base:7.2f}" if line.base else f"{'1':>7}"
        mb = "" if line.mb is None else f"{line.mb:8.1f}"
        sys.stdout.write(
            f"  {line.what:{WIDTH - 2}} {line.cpu:8.2f} {line.wall:8.2f} {ratio} {mb:>8}  {line.more}".rstrip() + "\n"
        )
    sys.stdout.flush()
