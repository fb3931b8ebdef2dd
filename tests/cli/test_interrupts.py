"""Ctrl-C and SIGTERM end a command with one line and their exit code, without partial commits or temporary files."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from lakelog import Lake
from tests.races.processes import build_environment, kill

COUNT = 150_000


def start(folder: Path, *arguments: str, stdin: str = "") -> subprocess.Popen[str]:
    """Start the CLI in its own process group, as a shell does, with its own temporary directory."""
    (folder / "tmp").mkdir(exist_ok=True)
    with open(stdin or os.devnull) as input_file:
        return subprocess.Popen(
            [sys.executable, "-m", "lakelog.cli.main", *arguments],
            stdin=input_file,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=build_environment(TMPDIR=str(folder / "tmp")),
            cwd=folder,
            start_new_session=True,
        )


def ended_by(process: subprocess.Popen[str], number: int, happened: Callable[[], bool]) -> tuple[int, str, str]:
    """Send a signal once ``happened`` is true; return the exit code, stdout and stderr. Ctrl-C goes to the group."""
    try:
        until = time.monotonic() + 300
        while not happened() and process.poll() is None and time.monotonic() < until:
            time.sleep(0.01)
        assert process.poll() is None, f"it ended before: {process.communicate()}"
        (os.killpg if number == signal.SIGINT else os.kill)(process.pid, number)
        out, err = process.communicate(timeout=120)
        return process.returncode, out, err
    finally:
        kill(process)


def copies(folder: Path) -> list[Path]:
    """List the command's temporary directories, except that of the background class archive build."""
    return [path for path in (folder / "tmp").glob("lakelog-*") if not path.name.startswith("lakelog-doctor-")]


@pytest.fixture
def records(tmp_path: Path) -> str:
    file = tmp_path / "many.ndjson"
    file.write_text("".join(json.dumps({"key": f"k{index}", "value": "x" * 50}) + "\n" for index in range(COUNT)))
    return str(file)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("number", "code", "verb"),
    [
        pytest.param(signal.SIGTERM, 143, "append", marks=pytest.mark.long),
        pytest.param(signal.SIGINT, 130, "append", marks=pytest.mark.long),
        pytest.param(signal.SIGINT, 130, "merge", marks=pytest.mark.long),
        pytest.param(signal.SIGTERM, 143, "merge", marks=pytest.mark.long),
    ],
)
def test_signal_stops_command_cleanly(
    lake: Lake, tmp_path: Path, records: str, number: int, code: int, verb: str
) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "first", "value": "x"}])
    if verb == "merge":
        topic.append(records)
    end, folder = topic.ends()[0], Path(lake.root, "orders", "bronze" if verb == "append" else "silver")
    files = set(folder.rglob("*.parquet"))
    process = start(tmp_path, verb, "orders", *(["-"] if verb == "append" else []), "--root", lake.root, stdin=records)
    answer = ended_by(process, number, lambda: set(folder.rglob("*.parquet")) > files)

    assert answer[0] == code, answer
    assert answer[1] == ""
    assert re.fullmatch(r"Error \(INTERRUPTED\): Stopped by (Ctrl-C|SIGTERM)\. .*\n", answer[2]), answer[2]
    assert copies(tmp_path) == []
    topic = lake.topic("orders")
    assert topic.ends()[0] in (end, end + COUNT)
    merged = topic.merge()
    assert merged.to_offsets == topic.ends()
    assert topic.verify().problems == []


@pytest.mark.parametrize("module", ["typer", "lakelog.cli.records", "lakelog.cli.console.output"])
def test_ctrl_c_during_imports(module: str) -> None:
    script = (
        "import os, signal, sys, time\n"
        # A shell starts its background jobs with this signal ignored.
        "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        "class Finder:\n"
        "    def find_spec(self, name, path=None, target=None):\n"
        f"        if name == {module!r} and self in sys.meta_path:\n"
        "            sys.meta_path.remove(self)\n"
        "            os.kill(os.getpid(), signal.SIGINT)\n"
        "            time.sleep(30)\n"
        "sys.meta_path.insert(0, Finder())\n"
        "from lakelog.cli import command\n"
        "sys.argv = ['lakelog', 'topic', 'list', '--json']\n"
        "sys.exit(command())"
    )
    ended = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, env=build_environment(), timeout=60, check=False
    )
    assert (ended.returncode, ended.stderr.count("\n")) == (130, 1), ended
    assert ended.stderr.startswith("Error (INTERRUPTED): Stopped by Ctrl-C."), ended
    assert json.loads(ended.stdout)["error"] == "INTERRUPTED"


@pytest.mark.integration
def test_signal_while_reading_stdin(tmp_path: Path, spark: object) -> None:
    lake = Lake(spark, str(tmp_path / "lake"))  # type: ignore[arg-type]
    lake.create_topic("orders", key="STRING", value="STRING")
    fifo = tmp_path / "slow"
    os.mkfifo(fifo)
    holding = os.open(fifo, os.O_RDWR)
    process = start(tmp_path, "append", "orders", "-", "--root", lake.root, "--json", stdin=str(fifo))
    answer = ended_by(process, signal.SIGTERM, lambda: bool(copies(tmp_path)))
    os.close(holding)

    assert answer[0] == 143
    assert json.loads(answer[1])["error"] == "INTERRUPTED"
    assert copies(tmp_path) == []
    assert lake.topic("orders").ends() == {0: 0}


def test_signal_in_finalizer_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Python swallows an exception that a signal handler raises inside a finalizer."""
    from lakelog.run import interrupt

    monkeypatch.setattr(interrupt, "REPEAT_SECONDS", 0.2)
    signals, ended = interrupt.Signals(), []

    class Finalized:
        def __del__(self) -> None:
            os.kill(os.getpid(), signal.SIGTERM)
            ended.append(signals.received)

    with signals.handle_signals():
        Finalized()
        time.sleep(30)
        pytest.fail("the command kept running")
    assert signals.received == signal.SIGTERM and ended == [], "the signal was handled within the finalizer"
    assert signal.getitimer(signal.ITIMER_REAL) == (0.0, 0.0)


def test_shutdown_and_report_are_not_interrupted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both may take longer than the interval at which a running command is interrupted again."""
    from lakelog.run import interrupt
    from lakelog.storage.workarounds import stopping

    monkeypatch.setattr(interrupt, "REPEAT_SECONDS", 0.1)
    signals, events = interrupt.Signals(), []

    def end(spark: object, *, patience: float) -> None:
        time.sleep(0.5)
        events.append("ended")

    monkeypatch.setattr(stopping, "stop_session", end)
    with signals.handle_signals():
        signals.register_session(object())  # type: ignore[arg-type]
        try:
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(30)
        finally:
            signals.defer()
            time.sleep(0.5)
            events.append("told")
    assert (events, signals.received) == (["ended", "told"], signal.SIGTERM)


IN_FINALIZER = """
class Finalized:
    def __del__(self):
        signal.raise_signal(signal.SIGTERM)

def work(signals):
    Finalized()
    raise ConnectionRefusedError("the next call finds the JVM gone")
"""
# A server plays a JVM that exits while Py4J is releasing an object. Closing with unread data resets the connection.
CONNECTION_RESET = """
import socket, threading
from types import SimpleNamespace
from py4j.clientserver import JavaClient, JavaParameters, PythonParameters

def work(signals):
    server = socket.create_server(("127.0.0.1", 0))
    client = JavaClient(JavaParameters(port=server.getsockname()[1]), PythonParameters(), SimpleNamespace(pool=None))
    finalizer = threading.Thread(target=client.garbage_collect_object, args=("o1", False))
    finalizer.start()
    connection, _ = server.accept()
    connection.recv(1)

    def stop():
        server.close()
        connection.close()
        finalizer.join()

    signals.register_session(SimpleNamespace(stop=stop))
    signal.raise_signal(signal.SIGTERM)
"""


@pytest.mark.parametrize("scenario", [IN_FINALIZER, CONNECTION_RESET], ids=["in_finalizer", "connection_reset"])
def test_signal_prints_no_traceback(scenario: str) -> None:
    script = f"""
import signal, sys
from lakelog.cli.main import app, main
from lakelog.run.interrupt import Signals
{scenario}
signals = Signals()
app.command("work")(lambda: work(signals))
sys.exit(main(["work"], signals))
"""
    result = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, env=build_environment(), timeout=60, check=False
    )
    assert (result.returncode, result.stdout) == (143, ""), result
    assert re.fullmatch(r"Error \(INTERRUPTED\): Stopped by SIGTERM\. .*\n", result.stderr), result.stderr
