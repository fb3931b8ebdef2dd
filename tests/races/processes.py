"""Start, race and kill writer processes."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from lakelog.cli.demo import FAST_JIT_OPTION
from tests.conftest import QUICK_JAVA

REPOSITORY = Path(__file__).parent.parent.parent


def build_environment(**kwargs: str) -> dict[str, str]:
    """Return the environment for a short-lived process, in which the JVM's optimizing compiler does not pay off."""
    return {
        **os.environ,
        "PYTHONPATH": str(REPOSITORY),
        "JDK_JAVA_OPTIONS": f"{QUICK_JAVA} {FAST_JIT_OPTION}",
        **kwargs,
    }


def start(plan: dict[str, Any], *, module: str = "tests.races.worker", preload: str = "") -> subprocess.Popen[str]:
    """Start a writer that waits for ``go``, in a new process group that includes its JVM.

    ``preload`` is passed as LD_PRELOAD.
    """
    variables = build_environment(**({"LD_PRELOAD": preload} if preload else {}))
    return subprocess.Popen(
        [sys.executable, "-m", module, json.dumps(plan)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=variables,
        cwd=REPOSITORY,
        start_new_session=True,
    )


def race(
    plans: list[dict[str, Any]], *, module: str = "tests.races.worker", preload: str = ""
) -> dict[str, list[dict[str, Any]]]:
    """Start the plans simultaneously and return each writer's output. A crashed writer fails the test."""
    writers = [(plan["name"], start(plan, module=module, preload=preload)) for plan in plans]
    try:
        for name, writer in writers:
            assert writer.stdout is not None
            first = writer.stdout.readline()
            assert json.loads(first or "{}").get("ready") == name, (
                f"{name} did not start: {writer.stderr.read() if writer.stderr else ''}"
            )
        for _, writer in writers:
            assert writer.stdin is not None
            writer.stdin.write("go\n")
            writer.stdin.flush()
        # Read all pipes concurrently, because a writer blocks when its pipe is full.
        with ThreadPoolExecutor(len(writers)) as pool:
            reported = list(pool.map(lambda named: named[1].communicate(timeout=1500), writers))
        lines = {}
        for (name, _), (out, err) in zip(writers, reported, strict=True):
            lines[name] = [json.loads(line) for line in out.splitlines()]
            assert lines[name] and lines[name][-1] == {"end": name}, f"{name} crashed: {err[-2000:]}"
        return lines
    finally:
        for _, writer in writers:
            kill(writer)


def kill(writer: subprocess.Popen[str]) -> None:
    """Kill a writer and its JVM, as a crash would."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(writer.pid, signal.SIGKILL)
    writer.wait(timeout=60)
