"""Drive the CLI through a pseudo-terminal."""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import select
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from pathlib import Path

from lakelog.storage.local_spark.prerequisites import get_cache_dir
from tests.races import processes

# Cursor movement and colour sequences, which a terminal does not display.
ESCAPES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\x1b[()][A-Z0-9]|\x1b[=>]|\r")
CTRL_C, CTRL_D, UP = "\x03", "\x04", "\x1b[A"


def own_cache(folder: Path) -> Path:
    """Create a cache directory that shares this machine's jars but has its own shell history."""
    folder.mkdir()
    for entry in get_cache_dir().iterdir():
        if entry.name != "shell_history":
            (folder / entry.name).symlink_to(entry)
    return folder


def environment(cache: Path) -> dict[str, str]:
    """Return the environment for a command on a terminal."""
    return processes.build_environment(LAKELOG_CACHE=str(cache), TERM="xterm", PROMPT_TOOLKIT_NO_CPR="1")


class Terminal:
    """A running command. ``seen`` is its output since the last call to `type`."""

    def __init__(self, *arguments: str, cache: Path) -> None:
        self._terminal, inside = os.openpty()
        fcntl.ioctl(inside, termios.TIOCSWINSZ, b"\x32\x00\xa0\x00\x00\x00\x00\x00")

        def take() -> None:
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)

        self.process = subprocess.Popen(
            [sys.executable, "-m", "lakelog.cli.main", *arguments],
            stdin=inside,
            stdout=inside,
            stderr=inside,
            start_new_session=True,
            preexec_fn=take,
            env=environment(cache),
        )
        os.close(inside)
        self.seen = ""

    def type(self, text: str) -> None:
        """Discard the earlier output and type text."""
        self._read(0.2)
        self.seen = ""
        os.write(self._terminal, text.encode())

    def wait_for(self, pattern: str, *, seconds: float = 300) -> str:
        """Read until a pattern appears, and return the output since the last call to `type`."""
        until = time.monotonic() + seconds
        while not re.search(pattern, self.seen):
            assert time.monotonic() < until, f"no {pattern!r} in {self.seen[-3000:]!r}"
            assert self._read(0.2) or self.process.poll() is None, (
                f"it ended without {pattern!r}: {self.seen[-3000:]!r}"
            )
        return self.seen

    def ended(self, *, seconds: float = 120) -> int:
        """Wait for the process to exit, and return its exit code."""
        until = time.monotonic() + seconds
        while self.process.poll() is None and time.monotonic() < until:
            self._read(0.2)
        return self.process.wait(1)

    def _read(self, seconds: float) -> bool:
        """Read the available output, waiting up to ``seconds``. Return whether there was any."""
        received = False
        with contextlib.suppress(OSError):
            while select.select([self._terminal], [], [], 0 if received else seconds)[0]:
                data = os.read(self._terminal, 65536)
                if not data:
                    break
                self.seen = ESCAPES.sub("", self.seen + data.decode(errors="replace"))
                received = True
        return received

    def close(self) -> None:
        """Kill the process and its JVM."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(60)
        os.close(self._terminal)


@contextlib.contextmanager
def terminal(*arguments: str, cache: Path) -> Iterator[Terminal]:
    """Run a command on a terminal for the duration of the block."""
    running = Terminal(*arguments, cache=cache)
    try:
        yield running
    finally:
        running.close()
