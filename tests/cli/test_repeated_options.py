"""An option that is given twice is never dropped silently."""

import tomllib
from pathlib import Path

import pytest

from lakelog.job import entry
from tests.job.idle_lakes import unpack

INIT = "init sales in --dry-run --key-columns id --order-by none --delete-when none"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(unpack(tmp_path))
    Path("in/1.csv").write_text("id,qty\n1,2\n")


@pytest.mark.parametrize(
    ("command", "option"),
    [
        (f"{INIT} --key-columns=qty", "--key-columns"),
        (f"{INIT} --sync --no-sync", "--sync"),
        (f"{INIT} --set input.hazards=warn --set input.hazards=fail", "--set input.hazards"),
        (f"{INIT} --source-option name=secret --source-option name=other", "--source-option name"),
        ("latest prices -n1 --limit 2", "--limit"),
        ("--root ./secret --root ./lake status", "--root"),
        ("--root ./secret status --root ./lake", "--root"),
        (f"{INIT} --key-columns id --dry-run --exclude a --exclude b --set input.hazards=warn", None),
        (f"{INIT} --pattern '*' --null --pattern --source-option name=a", None),
        ("--root ./lake status --root ./lake", None),
    ],
)
def test_command_warns_once_of_different_values(cli, command, option):
    result = cli(command)
    warnings = [line for line in result.err.splitlines() if "more than once" in line]
    expected = f"Warning: {option} is given more than once, with different values. Only the last one applies."
    assert (result.code, warnings) == (0, [expected] if option else [])
    assert "secret" not in result.err


def test_job_warns_too(capsys):
    Path("in/1.csv").unlink()
    arguments = "--topic missing --topic prices --report a.json --report b.json --wait 1s --wait 1s"
    assert entry.run("run", arguments.split()) == 0
    warnings = [line.split()[1] for line in capsys.readouterr().err.splitlines() if "more than once" in line]
    assert warnings == ["--topic", "--report"]


def test_adopt_rejects_two_sources_and_shows_how_to_declare_one(cli):
    before = Path("lakelog.toml").read_text()
    result = cli(
        "adopt sales ./table --key-columns id --from in --from raw --delete-when \"op = 'D'\" --where 'id > 0'"
    )
    assert result.code == 2
    assert "with only --from raw." in result.err
    declared = tomllib.loads(result.err.split("`")[1])
    assert declared == {"sources": [{"directory": "./in", "where": "id > 0", "delete_when": "op = 'D'"}]}
    assert Path("lakelog.toml").read_text() == before
