"""The interactive shell: Ctrl-C cancels only the statement, and history persists."""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import psutil
import pytest

from tests.cli.terminals import CTRL_C, CTRL_D, UP, environment, own_cache, terminal
from tests.docs.pages import find_block, matches

if TYPE_CHECKING:
    from lakelog import Lake

pytestmark = pytest.mark.long

PROMPT = r"lakelog> ?\Z"
# Each query takes minutes and returns 1000000000000. Spark checks for cancellation every 1,000 rows of the left side.
LONG = {
    "duckdb": "SELECT count(*) AS n FROM range(1000000) a, range(1000000) b;",
    "spark": "SELECT count(*) AS n FROM range(100000000) a, range(10000) b;",
}


def worked(pid: int) -> float:
    """Return the CPU seconds used by a process and its JVM."""
    processes = [psutil.Process(pid), *psutil.Process(pid).children(recursive=True)]
    return sum(sum(process.cpu_times()[:2]) for process in processes)


@pytest.mark.integration
@pytest.mark.parametrize("engine", ["duckdb", "spark"])
def test_ctrl_c_cancels_only_the_statement(lake: Lake, tmp_path: Path, engine: str) -> None:
    """Interrupt Spark's start and two queries, the last with a double Ctrl-C. The next query gets its own result."""
    lake.create_topic("orders", key="STRING", value="STRING")
    with terminal("--root", lake.root, "shell", "--engine", engine, cache=own_cache(tmp_path / "cache")) as shell:
        shell.wait_for(PROMPT)
        if engine == "spark":
            shell.type("SELECT 5 * 4 AS first;\n")
            shell.wait_for("starting Spark")
            shell.type(CTRL_C)
            shell.wait_for(r"Error \(INTERRUPTED\): Stopped by Ctrl-C\.[\s\S]*lakelog> ?\Z")
        shell.type("SELECT 5 * 5 AS first;\n")
        shell.wait_for(r"(?<!\d)25\n[\s\S]*lakelog> ?\Z")
        for number in (7, 8):
            shell.type(LONG[engine] + "\n")
            shell.wait_for("querying")
            before = worked(shell.process.pid)
            while worked(shell.process.pid) < before + 3:
                time.sleep(0.1)
            shell.type(CTRL_C * (number - 6))
            shell.wait_for(r"Error \(INTERRUPTED\): Stopped by Ctrl-C\.[\s\S]*lakelog> ?\Z")
            shell.type(f"SELECT count(*) + 400 AS n FROM range({number});\n")
            shown = shell.wait_for(rf"(?<!\d){400 + number}\n[\s\S]*lakelog> ?\Z")
            assert "Error" not in shown and "1000000000000" not in shown
        shell.type("topic list\n")
        shell.wait_for(r"orders\n")
        shell.type(CTRL_D)
        assert shell.ended() == 0


def test_history_persists(lake: Lake, tmp_path: Path) -> None:
    lake.create_topic("orders", key="STRING", value="STRING")
    cache = tmp_path / "not" / "there"
    with terminal("--root", lake.root, "shell", cache=cache) as shell:
        shell.wait_for(PROMPT)
        shell.type("SELECT 40 +\n")
        shell.wait_for(r"-> ?\Z")
        shell.type("2 AS answer;\n")
        shell.wait_for(r"(?<!\d)42\n[\s\S]*lakelog> ?\Z")
        # At the prompt, Ctrl-C discards the line.
        shell.type("topic lost" + CTRL_C)
        shell.wait_for(PROMPT)
        shell.type("exit\n")
        assert shell.ended() == 0
    assert (cache / "shell_history").is_file()
    with terminal("--root", lake.root, "shell", cache=cache) as shell:
        shell.wait_for(PROMPT)
        shell.type(UP + UP)
        shell.wait_for(r"2 AS answer;\Z")
        shell.type(UP)
        shell.wait_for(r"SELECT 40 \+\Z")
        shell.type("\n2;\n")
        shell.wait_for(r"(?<!\d)42\n[\s\S]*lakelog> ?\Z")
        shell.type(CTRL_D)
        assert shell.ended() == 0


class Tmux:
    """A tmux session on a private server, which renders the screen as a user sees it."""

    def __init__(self, socket: Path, command: list[str], variables: dict[str, str]) -> None:
        self._socket = str(socket)
        assignments = [word for name, value in variables.items() for word in ("-e", f"{name}={value}")]
        # Wide enough for a message whose command names the temporary directory.
        self("-f", "/dev/null", "new-session", "-d", "-s", "t", "-x", "300", "-y", "60", *assignments, *command)

    def __call__(self, *words: str) -> str:
        return subprocess.run(["tmux", "-S", self._socket, *words], capture_output=True, text=True, check=True).stdout

    def type(self, text: str, *keys: str) -> None:
        # tmux would treat a trailing semicolon as its command separator.
        self("send-keys", "-t", "t", "-l", re.sub(";$", r"\;", text))
        if keys:
            self("send-keys", "-t", "t", *keys)

    def wait_for(self, pattern: str) -> str:
        """Wait for a pattern, and return the screen without trailing blank lines."""
        until = time.monotonic() + 300
        while not re.search(pattern, text := self("capture-pane", "-p", "-t", "t").rstrip() + "\n"):
            assert time.monotonic() < until, f"no {pattern!r} in\n{text}"
            time.sleep(0.2)
        return text


@pytest.fixture
def prices(lake: Lake, tmp_path: Path) -> Lake:
    """The topic used by the shell example in docs/guides/querying.md."""
    inbox = tmp_path / "in"
    inbox.mkdir()
    (inbox / "day-1.csv").write_text(find_block("docs/guides/querying.md", "file: in/day-1.csv").text)
    os.utime(inbox / "day-1.csv", (1, 1))
    lake.run(lake.init("prices", inbox, key_columns="fruit", order_by="seq", delete_when="op = 'D'"))
    topic = lake.topic("prices")
    topic.append([{"key": {"fruit": "fig"}, "value": {"price": 40, "seq": 7}}])
    topic.merge()
    return lake


def typed(shown: list[str]) -> Iterator[tuple[str, bool]]:
    """Yield each input line of a transcript, and whether Ctrl-C interrupts it."""
    for line, following in itertools.pairwise([*shown, ""]):
        if line.startswith(("lakelog> ", "      -> ")):
            yield line[9:], "INTERRUPTED" in following


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("tmux") is None, reason="tmux is not installed")
def test_documented_transcript_matches(prices: Lake, tmp_path: Path) -> None:
    """Also use Tab to complete names, and the up arrow to recall an earlier statement."""
    shown = find_block("docs/guides/querying.md", "shell").text
    variables = {
        name: text
        for name, text in environment(own_cache(tmp_path / "cache")).items()
        if name in ("PYTHONPATH", "LAKELOG_CACHE", "PATH", "JDK_JAVA_OPTIONS")
    }
    command = [sys.executable, "-m", "lakelog.cli.main", "--root", prices.root, "shell"]
    screen = Tmux(tmp_path / "tmux", command, variables)
    try:
        screen.wait_for("lakelog>\n$")
        before: list[str] = []
        for text, interrupted in typed(shown.splitlines()):
            if text == "latest prices":
                screen.type("lat", "Tab")
                screen.wait_for("lakelog> latest\n$")
                screen.type(" pr", "Tab")
            elif text in before:
                screen("send-keys", "-t", "t", *["Up"] * (len(before) - before.index(text)))
            else:
                screen.type(text)
            screen.wait_for(rf"(lakelog|     -)> {re.escape(text)}\n$")
            before.append(text)
            screen("send-keys", "-t", "t", "Enter")
            if interrupted:
                screen.wait_for("querying")
                screen("send-keys", "-t", "t", "C-c")
            screen_text = screen.wait_for(r"(lakelog>|      ->)\n$")
        remainder = screen_text.partition("Tab completes.\n")[2].removesuffix("lakelog>\n")
        assert matches(shown, remainder), remainder
    finally:
        screen("kill-server")
