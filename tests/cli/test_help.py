"""Help is readable, and its examples work."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import typer
from pyspark.sql import SparkSession

from docs.generate import walk_commands
from lakelog.cli.console.help import SECTIONS
from lakelog.cli.main import app
from tests.conftest import CliResult

Cli = Callable[..., CliResult]
ORDERS = (
    '{"key": {"order_id": 1001}, "value": {"status": "new", "updated_at": "2026-05-06T10:00:00Z"}}\n'
    '{"key": {"order_id": 1002}, "value": {"status": "new", "updated_at": "2026-05-06T10:01:00Z"}}\n'
)
GROUPS = ("topic", "lake", "snapshot", "quarantine")
# Commands that change the lake, in a workable order. The others run between the two lists.
FIRST = ["topic create", "append", "merge", "snapshot create", "restore"]
# tests/sources/databases runs these.
WITH_DATABASE = ("replicate", "compare")
LAST = [
    "quarantine list",
    "quarantine requeue",
    "quarantine drop",
    "clean",
    "maintain",
    "snapshot delete",
    "publish",
    "topic delete",
]


def commands(cli: Cli) -> list[str]:
    """List every command by parsing the help."""
    names = re.findall(r"^  ([\w-]+)  ", cli("--help").out.partition("Everyday commands:")[2], re.MULTILINE)
    inside = {
        group: re.findall(r"^  ([\w-]+)  ", cli(f"{group} --help").out.partition("Commands:")[2], re.MULTILINE)
        for group in GROUPS
    }
    return [
        command
        for name in names
        for command in ([f"{name} {sub}" for sub in inside[name]] if name in inside else [name])
    ]


@pytest.mark.parametrize("group", ["", *GROUPS])
def test_no_command_shows_help(group: str, cli: Cli) -> None:
    answer = cli(group)

    assert (answer.code, answer.out) == (2, "")
    assert answer.err.startswith("Usage: lakelog")
    assert answer.err.count("\n") > 8
    assert max(map(len, answer.err.splitlines())) <= 100


def test_every_command_is_in_one_section(cli: Cli) -> None:
    registered = typer.main.get_group(app).commands
    assert sorted(name for names in SECTIONS.values() for name in names) == sorted(registered)
    assert {command.split()[0] for command in commands(cli)} == set(registered)
    assert re.search(r"^Load data:\n  append ", cli("--help").out, re.MULTILINE)


@pytest.mark.parametrize("group", ["", *GROUPS])
def test_summaries_are_not_truncated(group: str, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "50")
    top = typer.main.get_group(app)
    printed = "".join(cli(f"{group} --help").out.split())
    for name, command in (top.commands[group] if group else top).commands.items():
        assert name + "".join(command.help.partition("\n\n")[0].split()) in printed


@pytest.mark.parametrize(("command", "essential"), [("init", "--sync"), ("adopt", "--trial")])
def test_long_help_starts_with_the_few_main_options(command: str, essential: str, cli: Cli) -> None:
    sections = re.findall(r"^(\w[\w ]+):\n((?: .*\n)+)", cli(f"{command} --help").out, re.MULTILINE)
    flags = {title: re.findall(r"^  (?:-\w, )?(--[\w-]+)", text, re.MULTILINE) for title, text in sections}
    assert list(flags)[:2] == ["Arguments", "Options"]
    assert {"--key-columns", "--order-by", "--delete-when", "--dry-run", essential} <= set(flags["Options"])
    assert len(flags["Options"]) <= 12
    assert "--parts-by-date" in flags["Files and folders"]
    assert "--delimiter" in flags["File formats"]


@pytest.mark.parametrize("command", ["init", "adopt"])
def test_short_help_has_the_example_and_only_the_main_options(command: str, cli: Cli) -> None:
    short, full = cli(f"{command} -h").out, cli(f"{command} --help").out
    main_options = re.search(r"^Options:\n(?: .*\n)+", full, re.MULTILINE)[0]
    assert short.index(f"lakelog {command} ", short.index("Example:")) < short.index(main_options)
    assert re.findall(r"^(\w[\w ]+):$", short, re.MULTILINE) == ["Arguments", "Options"]
    assert "--help" in short.partition(main_options)[2]
    assert cli(f"{command} -h --help").out == full


def test_short_help_of_a_command_with_few_options_is_complete(cli: Cli) -> None:
    assert cli("status -h").out == cli("status --help").out


def test_help_shows_every_flag_and_no_python_type() -> None:
    for name, command in walk_commands(typer.main.get_group(app)):
        text = command.get_help(typer.Context(command, info_name=name))
        assert not re.search(r"<(str|int|float|list|path)|x>=", text), name
        assert "--config FILE" in text, name
        options = [option for option in command.params if option.param_type_name == "option" and not option.hidden]
        assert [flag for option in options for flag in option.opts if flag not in text] == [], name


@pytest.mark.parametrize("file", ["prod.toml", "env=prod.toml", "s3://bucket/env=prod/lakelog.toml"])
def test_config_names_a_file_and_set_a_setting(file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("env=prod.toml").touch()
    by_name = dict(walk_commands(typer.main.get_group(app)))
    required = {
        "adopt": "t table --key-columns id",
        "topic create": "t",
        "topic configure": "t",
        "topic copy": "t new",
        "lake configure": "",
        "replicate": "jdbc:postgresql://db/shop",
    }
    for name, arguments in required.items():
        words = f"{arguments} --set a.b=1 --config {file} --set a.b=2 --set=c=./d".split()
        parsed = by_name[f"lakelog {name}"].make_context(name, words).params
        assert (parsed["config"], list(parsed["setting"])) == (file, ["a.b=1", "a.b=2", "c=./d"])


@pytest.fixture
def customers(spark: SparkSession) -> Iterator[None]:
    """The tables that the example of ``adopt`` names."""
    spark.sql("CREATE SCHEMA sales")
    spark.sql("CREATE TABLE sales.customers USING delta AS SELECT 1 AS id, TIMESTAMP '2026-05-06' AS updated_at")
    spark.sql("CREATE TABLE sales.changes USING delta AS SELECT * FROM sales.customers")
    yield
    spark.sql("DROP SCHEMA sales CASCADE")


@pytest.mark.long
@pytest.mark.usefixtures("customers")
def test_help_examples_work(cli: Cli, spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n[topics.orders]\n')
    (tmp_path / "products.csv").write_text("sku,price\napple,135\n")
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "1.csv").write_text("sku,price,updated_at,op\napple,135,2026-05-06T10:00:00Z,I\n")
    (tmp_path / "orders.ndjson").write_text(ORDERS)
    (tmp_path / "requests.csv").write_text("order_id\n1017\n1018\n")
    monkeypatch.chdir(tmp_path)
    assert cli('topic create products --key "sku STRING" --value "price INT"').code == 0
    command_names = [command for command in commands(cli) if command not in WITH_DATABASE]
    assert set(FIRST + LAST) < set(command_names)
    sampled = r"Of \d sampled rows?: .*\n"
    notices = {
        "init": sampled,
        "adopt": rf"Nothing shows that sales\.customers loses the keys .*\n{sampled}",
        "restore": r"Warning: This restore changes no row: .*\n",
        "topic delete": r"The published table .* stays, with its rows.*\n",
        "demo": sampled
        + r"Error \(GATE_FAILED\): .*day5\.csv.*\nError \(GATE_FAILED\): 1 of 1 topics failed: orders\.\n",
    }
    failures = {}
    for command in [*FIRST, *[command for command in command_names if command not in FIRST + LAST], *LAST]:
        examples = re.findall(r"^  +lakelog (.+)$", cli(f"{command} --help").out.partition("Example:")[2], re.MULTILINE)
        assert examples, command
        if command == "publish":
            assert cli("topic configure orders --set publish.table=true").code == 0
        for example in examples:
            assert shlex.split(example)[: len(command.split())] == command.split()
            answer = cli(example, *(["status\n"] if command == "shell" else []))
            if answer.code or not re.fullmatch(notices.get(command, ""), answer.err) or not answer.out:
                failures[example] = answer
    assert not failures, "\n".join(map(str, failures.items()))


@pytest.mark.parametrize(
    ("command", "arguments"), [("revert", "TOPIC LOAD..."), ("erase", "TOPIC [KEY]..."), ("history", "TOPIC [KEY]")]
)
def test_usage_marks_optional_and_repeated_arguments_once(cli, command, arguments):
    assert cli(f"{command} --help").out.startswith(f"Usage: lakelog {command} [OPTIONS] {arguments}\n")
