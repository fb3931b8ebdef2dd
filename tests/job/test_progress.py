"""Run progress: a bar on a terminal (honouring NO_COLOR), one line per step elsewhere, and nothing with --quiet."""

from __future__ import annotations

import json
import os
import pty
import re
import subprocess
import sys
from pathlib import Path

import pyarrow.parquet
import pytest

from lakelog import Lake
from lakelog.cli.main import main
from lakelog.job import entry
from lakelog.storage import activity
from lakelog.storage.activity import Activity
from tests.job.processes import COMMAND, ended, start
from tests.races.processes import REPOSITORY
from tests.sources.inputs import write

APPENDING = """
import time
from lakelog.cli.console.progress import show_progress
with show_progress("orders: appending", None, of="files") as tell:
    for done in range(1, 4):
        tell(done, 3)
        time.sleep(0.3)
print("orders: append: done")
"""
COLOUR = re.compile(r"\x1b\[(?:\d+;)*(?:3[0-79]|38;[\d;]+|9[0-7])(?:;\d+)*m")


def on_a_terminal(code: str, *arguments: str, **environment: str) -> str:
    """Return a process's stdout and stderr on a 100-column terminal."""
    ours, theirs = pty.openpty()
    known = {
        name: text for name, text in os.environ.items() if name not in ("NO_COLOR", "FORCE_COLOR", "TTY_COMPATIBLE")
    }
    settings = {**known, "PYTHONPATH": str(REPOSITORY), "TERM": "xterm-256color", "COLUMNS": "100", **environment}
    process = subprocess.Popen(
        [sys.executable, "-c", code, *arguments], stdin=theirs, stdout=theirs, stderr=theirs, env=settings
    )
    os.close(theirs)
    shown = b""
    while True:
        try:
            part = os.read(ours, 65536)
        except OSError:
            # Linux signals the end of a pty with EIO.
            break
        if not part:
            break
        shown += part
    os.close(ours)
    process.wait(60)
    return shown.decode()


def test_bar_on_terminal() -> None:
    shown = on_a_terminal(APPENDING)
    assert "orders: appending" in shown and "2 of 3 files" in shown and COLOUR.search(shown)
    assert shown.rstrip().endswith("orders: append: done")
    plain = on_a_terminal(APPENDING, NO_COLOR="1")
    assert "2 of 3 files" in plain and not COLOUR.search(plain)
    assert "2 of 3" not in on_a_terminal(APPENDING, TERM="dumb").replace("3 of 3", "")


def test_no_bar_without_terminal() -> None:
    process = subprocess.run(
        [sys.executable, "-c", APPENDING], cwd=REPOSITORY, capture_output=True, text=True, check=True
    )
    assert (process.stdout, process.stderr) == ("orders: append: done\n", "")


@pytest.mark.parametrize(
    ("totals", "text", "is_large"),
    [
        (Activity(9, 40, 1_200_000_000, 3_000_000), "1.2 GB read, 3,000,000 rows, 9 of 40 tasks", True),
        (Activity(0, 1, 0, 250_000), "250,000 rows, 0 of 1 task", True),
        (Activity(3, 30, 0, 96), "3 of 30 tasks", True),
        (Activity(1, 2, 900, 4), "900 bytes read, 1 of 2 tasks", False),
    ],
)
def test_activity_shows_the_totals_that_spark_knows(totals: Activity, text: str, is_large: bool) -> None:
    assert (totals.describe(), totals.is_large) == (text, is_large)


@pytest.mark.long
@pytest.mark.classic("Spark Connect clients cannot see task progress")
@pytest.mark.parametrize("program", ["cli", "job"])
def test_long_load_prints_bytes_and_rows_without_terminal(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], program: str
) -> None:
    lake.create_topic("orders", key="BIGINT", value="BIGINT")
    # The first file's task must end long before the second's, even on a warm JVM.
    (tmp_path / "in").mkdir()
    for name, count in (("a", 1000), ("b", 2_000_000)):
        numbers = pyarrow.array(range(count))
        pyarrow.parquet.write_table(pyarrow.table({"key": numbers, "value": numbers}), tmp_path / f"in/{name}.parquet")
    toml = tmp_path / "lakelog.toml"
    toml.write_text(f'root = "{lake.root}"\n[topics.orders]\nsources = ["./in"]\n')
    monkeypatch.setattr(activity, "LINE_SECONDS", 0.05)
    monkeypatch.setattr(activity, "MIN_ROWS", 1000)
    if program == "cli":
        label = "orders: appending 1 file"
        code = main(["append", "orders", str(tmp_path / "in"), "--root", lake.root])
    else:
        label = r"orders: (append|merge): running"
        code = entry.run("run", ["--topic", "orders", "--config", str(toml)])
    assert code == 0
    line = rf"(?m)^{label} for \d+ s: [\d.]+ \w+ read, [\d,]+ rows, \d+ of \d+ tasks$"
    assert re.search(line, capsys.readouterr().err)


@pytest.mark.integration
@pytest.mark.long
def test_run_prints_steps(lake: Lake, tmp_path: Path) -> None:
    lake.create_topic("orders", key="STRING", value="STRING")
    toml = tmp_path / "lakelog.toml"
    toml.write_text(
        'root = "./lake"\n[session]\nmaster = "local[2]"\nmemory = "1g"\n[topics.orders]\nsources = ["./in"]\n'
    )
    write(tmp_path / "in", "a.ndjson", "a")
    code = f"import sys\n{COMMAND}\nsys.exit(main(sys.argv[1:]))"
    shown = on_a_terminal(code, "run", "orders", "--config", str(toml))
    for text in ("starting Spark", "orders: appending", "1 of 1 files", "orders: merging", "orders: checking"):
        assert text in shown, text
    steps = [
        line
        for line in re.sub(r"\x1b\[[?\d;]*[A-Za-z]", "", shown).replace("\r", "\n").splitlines()
        if re.match(r"orders: \w+: ", line)
    ]
    assert [line.split(":")[1].strip() for line in steps] == ["append", "merge", "snapshot", "check", "clean"]

    write(tmp_path / "in", "b.ndjson", "b")
    ran, out, err = ended(start("", COMMAND, "run", "orders", "--config", str(toml), "--json"))
    assert ran == 0 and json.loads(out)["counts"]["files"] == 1
    assert [line.split(":")[1].strip() for line in err.splitlines()] == [
        "append",
        "merge",
        "snapshot",
        "check",
        "clean",
    ]
    ran, out, err = ended(start("", COMMAND, "run", "orders", "--config", str(toml), "--quiet"))
    assert (ran, out, err) == (0, "", "")


def test_run_survives_closed_pipe() -> None:
    """``lakelog run orders | head -1``: the pipe is closed between two steps."""
    ours, theirs = os.pipe()
    code = """
import sys
from types import SimpleNamespace
from lakelog.cli.console.run_progress import TerminalCaller
from lakelog.model.results import Step
watcher = TerminalCaller(SimpleNamespace(json=False, signals=None), quiet=False).watch(None, "orders")
sys.stdin.readline()
for step in ("append", "merge"):
    watcher.after(Step(step, "nothing", 0.1))
    print("after", step, file=sys.stderr)
"""
    settings = {**os.environ, "PYTHONPATH": str(REPOSITORY)}
    process = subprocess.Popen(
        [sys.executable, "-c", code],
        stdin=subprocess.PIPE,
        stdout=theirs,
        stderr=subprocess.PIPE,
        text=True,
        env=settings,
    )
    os.close(theirs)
    os.close(ours)
    _, stderr = process.communicate("closed\n")
    assert (process.returncode, stderr.splitlines()) == (0, ["after append", "after merge"])
