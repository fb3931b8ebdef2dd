"""A job has the options of its command, and they do the same."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import typer.main

from lakelog.cli.main import app
from lakelog.job.commands.parameters import COMMANDS, _build_parser
from lakelog.job.entry import run
from lakelog.model.results import Repaired
from lakelog.project.settings import Settings

TERMINAL_OPTIONS = {"--json", "--yes", "-y", "--debug"}
COMMAND_NAMES = {"snapshot": "snapshot create", "upgrade": "lake upgrade"}
COMMAND_ONLY = {
    "run": {"--from", "--quiet", "-q"},
    "append": {"--bulk", "--chunk", "--epoch", "--expected-offset", "--problems"},
    "check": {"--init", "--folder"},
    "doctor": {"--spark"},
}


def describe_commands():
    """Return the flags of every CLI command and job."""

    def walk(name, command):
        options = [parameter for parameter in command.params if parameter.param_type_name == "option"]
        yield name, sorted(flag for option in options for flag in (*option.opts, *option.secondary_opts))
        for child_name, child in getattr(command, "commands", {}).items():
            yield from walk(f"{name} {child_name}", child)

    commands = dict(walk("lakelog", typer.main.get_command(app)))
    jobs = next(action.choices for action in _build_parser()._actions if action.dest == "verb")
    return commands | {f"lakelog-job {name}": sorted(job._option_string_actions) for name, job in jobs.items()}


@pytest.fixture(scope="module")
def options():
    return describe_commands()


@pytest.fixture
def topic(monkeypatch):
    topic = Mock()
    topic.name = "orders"
    topic.merge.return_value = topic.clean.return_value = SimpleNamespace(to_json=lambda: "{}")
    monkeypatch.setattr(
        Settings, "open_lake", lambda self: SimpleNamespace(topic=lambda name: topic, repair=topic.repair)
    )
    return topic


@pytest.mark.parametrize("job", COMMANDS)
def test_job_has_the_options_of_its_command(options, job):
    command = options[f"lakelog {COMMAND_NAMES.get(job, job)}"]

    missing = set(command) - set(options[f"lakelog-job {job}"]) - TERMINAL_OPTIONS

    assert missing == COMMAND_ONLY.get(job, set())


def test_merge_job_accepts_a_rejected_run(topic):
    assert run("merge", ["--topic=orders", "--accept=f00d", "--reason=a sale"]) == 0
    assert topic.merge.call_args.kwargs.items() >= {"accept": "f00d", "reason": "a sale"}.items()


def test_clean_job_rolls_first(topic):
    assert run("clean", ["--topic=orders", "--roll"]) == 0
    assert [call[0] for call in topic.method_calls] == ["roll", "clean"]


def test_repair_job(topic, capsys):
    topic.repair.return_value = Repaired("orders", ["a row is wrong"], ["rebuilt"], 1, {0: 3}, 3, 7)

    assert run("repair", ["--topic=orders"]) == 0
    assert json.loads(capsys.readouterr().out)["done"] == ["rebuilt"]
    topic.repair.assert_called_once_with("orders", dry_run=False, confirm=False, rewind=False)


@pytest.mark.parametrize(
    ("job", "arguments", "message"),
    [
        ("merge", ["--topic=orders", "--accept=f00d"], "--accept requires"),
        ("merge", ["--all", "--accept=f00d", "--reason=a sale"], "--accept requires"),
        ("verify", ["--topic=orders", "--dry-run"], "Unrecognized arguments: --dry-run"),
        ("clean", ["--topic=orders", "--dry-run", "--roll"], "cannot be combined"),
    ],
)
def test_contradicting_options_change_nothing(topic, capsys, job, arguments, message):
    assert run(job, arguments) == 2
    assert message in json.loads(capsys.readouterr().out)["message"]
    assert topic.method_calls == []
