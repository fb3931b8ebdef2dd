"""Start commands and jobs as processes."""

from __future__ import annotations

import subprocess
import sys

from tests.races.processes import REPOSITORY, build_environment, kill

COMMAND, JOB = "from lakelog.cli.main import main", "from jobs.run import main"


def start(what: str, entry: str, *arguments: str) -> subprocess.Popen[str]:
    """Start a run in its own process group, which includes its JVM."""
    return subprocess.Popen(
        [sys.executable, "-c", f"{what}\nimport sys\n{entry}\nsys.exit(main(sys.argv[1:]))", *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=build_environment(),
        cwd=REPOSITORY,
        start_new_session=True,
    )


def ended(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    try:
        out, err = process.communicate(timeout=300)
        return process.returncode, out, err
    finally:
        kill(process)
