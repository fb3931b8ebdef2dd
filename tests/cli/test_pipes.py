"""Closed pipes, full disks and non-UTF-8 text on the standard streams."""

from __future__ import annotations

import json
import os
import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.processes import empty
from tests.races.processes import REPOSITORY

MANY = ["sql", "--engine", "duckdb", "FROM range(100000)", "--format"]


def answered(
    lake: Path, *arguments: str, given: bytes = b"", closed: bool = False, **environment: str
) -> tuple[int, str, str]:
    """Run the CLI with ``given`` on stdin; return the exit code, stdout and stderr. ``closed`` closes stdout's pipe."""
    empty(lake)
    ours, theirs = os.pipe()
    if closed:
        os.close(ours)
    process = subprocess.Popen(
        [sys.executable, "-m", "lakelog.cli.main", "--root", str(lake), *arguments],
        stdin=subprocess.PIPE,
        stdout=theirs,
        stderr=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(REPOSITORY), **environment},
    )
    os.close(theirs)
    output = process.communicate(given)[1].decode()
    out = "" if closed else os.fdopen(ours).read()
    return process.returncode, out, output


@pytest.mark.parametrize("buffered", [True, False])
@pytest.mark.parametrize("command", [["--help"], [*MANY, "json"], [*MANY, "table", "--limit", "5000"]])
def test_closed_pipe_is_not_an_error(command: list[str], buffered: bool, tmp_path: Path) -> None:
    """``lakelog read orders | head -1``, whether the pipe is closed while a command prints or before its end."""
    assert answered(tmp_path / "lake", *command, closed=True, PYTHONUNBUFFERED="" if buffered else "1") == (0, "", "")


@pytest.mark.parametrize("buffered", [True, False])
def test_error_is_printed_despite_closed_pipe(buffered: bool, tmp_path: Path) -> None:
    code, _, err = answered(
        tmp_path / "lake", "--json", "latest", "nope", closed=True, PYTHONUNBUFFERED="" if buffered else "1"
    )
    assert (code, err.count("\n")) == (5, 1), err
    assert err.startswith("Error (UNKNOWN_TOPIC)")


@pytest.mark.parametrize("encoding", ["utf-8:strict", "ascii:strict"])
def test_error_with_undecodable_file_name(encoding: str, tmp_path: Path) -> None:
    """The message contains a file name that is not valid UTF-8."""
    code, out, err = answered(
        tmp_path / "lake", "--json", "append", "t", os.fsdecode(b"\xff\xc3\xa9.csv"), PYTHONIOENCODING=encoding
    )
    assert (code, err.count("\n")) == (5, 1), err
    assert os.fsdecode(b"\xff\xc3\xa9") in json.loads(out)["message"]


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
@pytest.mark.parametrize("command", ["topic list", "latest nope", "shell"])
def test_closed_standard_streams(closed: str, command: str, tmp_path: Path) -> None:
    empty(tmp_path / "lake")
    line = f"{sys.executable} -m lakelog.cli.main --root {tmp_path}/lake {command} {closed}"
    process = subprocess.run(
        line, shell=True, env={**os.environ, "PYTHONPATH": str(REPOSITORY)}, capture_output=True, text=True, check=False
    )
    assert (process.returncode, "Traceback" in process.stderr) == (5 if command == "latest nope" else 0, False), (
        process.stderr
    )


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs the device /dev/full")
@pytest.mark.parametrize("options", [[], ["--json"]])
def test_full_disk_on_stdout(options: list[str], tmp_path: Path) -> None:
    empty(tmp_path / "lake")
    command = [sys.executable, "-m", "lakelog.cli.main", "--root", str(tmp_path / "lake"), *options, "lake", "describe"]
    with open("/dev/full", "w") as full:
        process = subprocess.run(
            command, stdout=full, stderr=subprocess.PIPE, env={**os.environ, "PYTHONPATH": str(REPOSITORY)}, check=False
        )
    assert (process.returncode, process.stderr.decode()) == (
        1,
        "Error (OUTPUT_NOT_WRITTEN): Cannot write to standard output: No space left on device. Any changes the command"
        " made remain in effect.\n",
    )


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs the device /dev/full")
@pytest.mark.parametrize(
    ("command", "code"),
    [(["latest", "nope"], 5), (["--root", "/nowhere/lake", "topic", "list"], 5), ([*MANY, "table"], 0)],
)
def test_full_disk_on_stderr_keeps_exit_code(command: list[str], code: int, tmp_path: Path) -> None:
    empty(tmp_path / "lake")
    with open("/dev/full", "w") as full:
        process = subprocess.run(
            [sys.executable, "-m", "lakelog.cli.main", "--root", str(tmp_path / "lake"), *command],
            stdout=subprocess.PIPE,
            stderr=full,
            env={**os.environ, "PYTHONPATH": str(REPOSITORY)},
            check=False,
        )
    assert process.returncode == code


@pytest.mark.long
def test_non_utf8_stdin_is_rejected(tmp_path: Path) -> None:
    def strict(*arguments: str, given: bytes) -> tuple[int, str, str]:
        """Run with strict decoding, as in locales other than C.UTF-8."""
        return answered(tmp_path / secrets.token_hex(4), *arguments, given=given, PYTHONIOENCODING="utf-8:strict")

    code, out, err = strict("shell", "--engine", "duckdb", given=b"-- caf\xe9\nhelp\n\nSELECT 'caf\xe9';\nhelp\n")
    assert (code, out.count("Run a lakelog command")) == (2, 1), err
    assert "Error (NOT_A_QUERY): The SQL text is not valid UTF-8 ('\\udce9' after \"SELECT 'caf\")" in err
    assert err.endswith("The script stopped at line 4: SELECT 'caf\\udce9';\n")
    for command in (["sql", "-", "--json"], ["sql", "-", "--json", "--engine", "duckdb"]):
        code, out, err = strict(*command, given=b"SELECT 'caf\xe9'")
        assert (code, json.loads(out)["error"]) == (2, "NOT_A_QUERY"), err
    for line in (b"latest caf\xe9", b"caf\xe9"):
        code, out, err = strict("--json", "shell", given=line)
        assert (code in (2, 5), json.loads(out)["error"] != "UNEXPECTED", err.count("line 1: ")) == (True, True, 1), err
