"""Run CLI commands one after another in a separate process, so that they share a JVM with jars of its own."""

from __future__ import annotations

import contextlib
import io
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.conftest import QUICK_SPARK, CliResult
from tests.races.processes import build_environment, kill

SESSION = {**QUICK_SPARK, "spark.databricks.delta.snapshotPartitions": "1"}


@dataclass
class Commands:
    """A running process."""

    process: subprocess.Popen[str]

    def send(self, command: str) -> None:
        """Start a command."""
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()

    def receive(self) -> CliResult | None:
        """Wait for the next result. Return None if the process has died."""
        line = self.process.stdout.readline()
        return CliResult(*json.loads(line)) if line else None

    def __call__(self, command: str) -> CliResult:
        """Run a command that must succeed."""
        self.send(command)
        result = self.receive()
        assert result is not None and result.code == 0, (command, result)
        return result


def write_configuration(folder: Path, root: str, topics: str = "", spark: Mapping[str, str] = {}) -> None:
    """Write a lakelog.toml for a small session."""
    settings = "".join(f'"{name}" = "{value}"\n' for name, value in {**SESSION, **spark}.items())
    session = f'[session]\nmaster = "local[2]"\nmemory = "1g"\n[session.config]\n{settings}'
    (folder / "lakelog.toml").write_text(f'root = "{root}"\n{session}{topics}')


@contextlib.contextmanager
def start_commands(folder: Path, environment: Mapping[str, str]) -> Iterator[Commands]:
    """Start the process in a directory, with more environment variables."""
    process = subprocess.Popen(
        [sys.executable, "-m", __name__],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=build_environment(**environment),
        cwd=folder,
        start_new_session=True,
    )
    try:
        yield Commands(process)
    finally:
        kill(process)


def serve() -> None:
    from lakelog.cli.main import main

    results = os.fdopen(os.dup(1), "w")
    for line in sys.stdin:
        out, err = io.StringIO(), io.StringIO()
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            code = main(shlex.split(line))
        results.write(json.dumps([code, out.getvalue(), err.getvalue()]) + "\n")
        results.flush()


if __name__ == "__main__":
    serve()
