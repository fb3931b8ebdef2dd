"""The advice in error messages works, and is spelled for the interface that shows it."""

from __future__ import annotations

import ast
import re
import shlex
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import typer
from pyspark.sql import SparkSession

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.cli.console.failure import UsageError
from lakelog.cli.main import app
from lakelog.model import hints
from lakelog.model.hints import rebuild_hint, spell_options
from lakelog.model.text import command_line_hints, hints_for_topic
from tests.conftest import CliResult
from tests.conventions.modules import get_module_name, parse_modules
from tests.printed import find_commands, run_printed, split_command

Cli = Callable[..., CliResult]
# Python calls and keyword arguments, which mean nothing on the command line.
PYTHON = re.compile(
    r"\b(merge|append|read|latest|verify|repair|topic|configure|create_topic|delete_topic|rebuild)\(|\w_topic\b"
    r"|(?<![\w.])(rebuild|format|at|encoding|delimiter|null|key_columns|decode|wait_ms|report|metrics)="
)
# The functions that build a command, with the position of the command's name among their arguments.
BUILDERS = {"spell_cli": 0, "spell_command": 0, "cli_hint": 0, "command_hint": 1}
NAMED = {"create": " extra", "init": " extra ./in --key-columns id --yes"}


def get_function(node: ast.AST) -> str:
    return getattr(node.func, "id", "") if isinstance(node, ast.Call) else ""


def is_hint(node: ast.AST) -> bool:
    return get_function(node) == "choose_hint"


def messages() -> Iterator[tuple[str, str]]:
    """Yield the location and CLI text of every error message and constant sentence, with x for other values."""
    for path, tree in parse_modules():
        for node in tree.body:
            if isinstance(node, ast.Assign) and _text(node.value).endswith("."):
                yield f"{get_module_name(path)}:{node.lineno}", _text(node.value)
        for node in ast.walk(tree):
            if (
                isinstance(node, ast.Call)
                and isinstance(node.func, ast.Name)
                and node.func.id[:1].isupper()
                and node.args
            ):
                text = _text(node.args[0])
                if text and " " in text:
                    yield f"{get_module_name(path)}:{node.lineno}", text


def _text(node: ast.expr) -> str:
    if is_hint(node):
        return _text(node.args[1])
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else ""
    if isinstance(node, ast.JoinedStr):
        return "".join(_text(part) or _text(part.value) or "x" for part in node.values)
    return ""


def test_cli_errors_have_no_python_syntax() -> None:
    texts = list(messages())
    assert len(texts) > 60
    # CommitLog is reachable only from Python.
    wrong = [(where, text) for where, text in texts if "commit_log" not in where and PYTHON.search(text)]
    assert not wrong, "give both spellings with lakelog.model.text.choose_hint"


def test_python_errors_have_no_cli_options() -> None:
    shells = ("cli.", "job.", "project.", "run.", "model.hints", "storage.local_spark.prerequisites")
    # These write lakelog.toml, which only commands do.
    shells += ("setup.init", "setup.replicate")
    wrong = []
    for path, tree in parse_modules():
        if get_module_name(path).startswith(shells):
            continue
        docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
        allowed = docstrings | {part for node in ast.walk(tree) if is_hint(node) for part in ast.walk(node.args[1])}
        wrong += [
            (get_module_name(path), node.lineno, node.value)
            for node in ast.walk(tree)
            if isinstance(node, ast.Constant)
            and node not in allowed
            and re.search(r"(?<![\w-])--[a-z]", _text(node))
            # These are the options of another program.
            and not _text(node).startswith("protoc ")
        ]
    assert not wrong, "give both spellings with lakelog.model.text.choose_hint"


def spell_flag(option: ast.keyword) -> str:
    prefix = "--no-" if "False" in ast.unparse(option.value) else "--"
    return prefix + option.arg.rstrip("_").replace("_", "-")


def list_advised_commands() -> Iterator[tuple[str, str]]:
    """Yield the location and arguments of each command in backticks or built by `hints`, with x for other values."""
    for path, tree in parse_modules():
        docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
        hinted = [node for node in ast.walk(tree) if is_hint(node) or get_function(node) == "command_hint"]
        python_only = {part for node in hinted for part in ast.walk(node.args[0])}
        parts = {part for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values}
        for node in ast.walk(tree):
            if isinstance(node, (ast.Constant, ast.JoinedStr)) and node not in docstrings and node not in parts:
                for command in re.findall(r"`lakelog ([^`]+)`", _text(node)):
                    yield f"{get_module_name(path)}:{node.lineno}", command
            if get_function(node) in BUILDERS and node not in python_only:
                command, *arguments = [_text(argument) or "x" for argument in node.args[BUILDERS[node.func.id] :]]
                flags = [spell_flag(option) for option in node.keywords if option.arg]
                # Each option is tried alone, because the call does not show whether it takes a value.
                for flag in flags or [""]:
                    yield f"{get_module_name(path)}:{node.lineno}", f"{command} {shlex.join(arguments)} {flag}"


def find_parse_error(command: str) -> str | None:
    """Parse a command with the CLI's own parser. Advice may leave out arguments, and name an option without a value."""
    words, current = shlex.split(command), typer.main.get_command(app)
    while True:
        parser = current.make_parser(current.context_class(current))
        try:
            _, rest, _ = parser.parse_args([*words])
        except UsageError as error:
            return None if "requires an argument" in str(error) else str(error)
        if not rest:
            return None
        if not hasattr(current, "commands"):
            return f"unexpected arguments {rest}"
        if rest[0] not in current.commands:
            return None if rest[0] == "x" else f"no command {rest[0]}"
        current, words = current.commands[rest[0]], rest[1:]


def test_every_advised_command_parses() -> None:
    with command_line_hints():
        built = [
            hints.configure_hint("orders", "publish.table", "true"),
            hints.copy_hint("orders", key="id BIGINT", partitions=2, settings={"silver.buckets": 4}),
            hints.compare_hint("orders", "repair", "confirm"),
        ]
    advised = [*list_advised_commands(), *(("hints", text.strip("`").removeprefix("lakelog ")) for text in built)]
    assert len(advised) > 60
    assert [(where, command, error) for where, command in advised if (error := find_parse_error(command))] == []


@pytest.mark.parametrize("command", ["merge orders --rebiuld", "loads orders now", "topic change orders"])
def test_wrong_advice_is_found(command: str) -> None:
    assert find_parse_error(command)


def test_run_says_where_input_options_belong(cli: Cli) -> None:
    answer = cli("run orders --delete-when x")
    assert answer.code == 2
    assert "Set delete_when on the topic's source in lakelog.toml" in answer.err


def test_advice_names_the_topic_of_the_operation() -> None:
    with command_line_hints():
        with hints_for_topic("orders"):
            assert rebuild_hint() == "`lakelog merge orders --rebuild`"
        assert rebuild_hint() == "`lakelog merge TOPIC --rebuild`"


def test_options_are_spelled_for_the_interface() -> None:
    options = {"null": ["NA", "n a"], "sync": False, "dry_run": True, "where": "id = 'Total'", "types": None}

    assert spell_options(**options) == """null=['NA', 'n a'], sync=False, dry_run=True, where="id = 'Total'\""""
    with command_line_hints():
        assert spell_options(**options) == """--null NA --null 'n a' --no-sync --dry-run --where "id = 'Total'\""""


@pytest.mark.parametrize("name", ["root", "config"])
@pytest.mark.parametrize("place", ["before", "after", "environment"])
def test_advice_names_the_lake_however_it_was_chosen(name, place, cli, tmp_path, monkeypatch) -> None:
    (tmp_path / "prod.toml").write_text('root = "./my lake"\n')
    monkeypatch.chdir(tmp_path)
    value = "./my lake" if name == "root" else "prod.toml"
    if place == "environment":
        monkeypatch.setenv(f"LAKELOG_{name.upper()}", value)
    call = {"before": [f"--{name}", value, "status"], "after": ["status", f"--{name}", value]}.get(place, ["status"])

    (command,) = find_commands(cli(call).err)
    assert split_command(command) == [f"--{name}", str(tmp_path / value), "init"]


@pytest.mark.long
def test_stored_advice_reaches_the_lake_from_another_directory(here, cli, monkeypatch, tmp_path_factory) -> None:
    (here / "in").mkdir()
    (here / "in" / "-1.csv").write_text("id,name\n1,a\n")
    for command in ("init t ./in --key-columns id", "run t", "revert t -- -1.csv", "run t"):
        result = cli(f"--yes {command}")
        assert result.code == 0, result
    monkeypatch.chdir(tmp_path_factory.mktemp("elsewhere"))

    # Without the configuration, the status knows the source only from the last run's report.
    run_printed(cli, cli(f"--root {here}/lake status t").out, "--reload")
    assert cli(f"--config {here}/lakelog.toml run t").code == 0
    assert Lake(str(here / "lake")).topic("t").get(1)["name"] == "a"


def follow(cli: Cli, call: str) -> None:
    """Check that a command fails, run the commands its error suggests, and check that it then succeeds."""
    refused = cli(call)
    assert refused.code != 0
    advised = re.findall(r"`lakelog ([^`]+)`", refused.err)
    assert advised, refused
    for command in advised:
        result = cli(command + NAMED.get(command.split()[-1], ""))
        assert result.code == 0, (command, result)
    after = cli(call)
    assert after.code == 0, after


def read_rows(here: Path, name: str) -> list[tuple[str, str]]:
    """Return the live keys and values of a topic's latest table."""
    return sorted((row["key"], row["value"]) for row in Lake(str(here / "lake")).topic(name).latest().collect())


@pytest.fixture
def here(spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n')
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.long
def test_advice_is_followed(here: Path, cli: Cli, spark: SparkSession) -> None:
    (here / "in").mkdir()
    (here / "in" / "1.csv").write_text("id,name\n1,a\n")
    follow(cli, "topic list")
    lake = Lake(spark, str(here / "lake"))
    for name in ("orders", "prices"):
        topic = lake.create_topic(name, key="STRING", value="STRING")
        topic.append([{"key": "a", "value": name}])
        topic.merge()

    changed = cli("topic configure orders --set compaction.strategy=timestamp")
    warning = "Warning: The latest table was built with the rule offset, but the topic now uses timestamp."
    assert warning in changed.err
    assert "`lakelog merge orders --rebuild` once." in changed.err
    follow(cli, "merge orders")

    assert cli("topic configure orders --set compaction.strategy=timestamp").err == ""

    # Replace the latest table with another topic's.
    shutil.rmtree(here / "lake" / "orders" / "silver")
    shutil.copytree(here / "lake" / "prices" / "silver", here / "lake" / "orders" / "silver")
    follow(cli, "merge orders")
    assert read_rows(here, "orders") == [("a", "orders")]
    assert cli("verify orders").code == 0

    # An interrupted creation: the log exists, but the topic is not registered.
    get_context(lake).table.register_topic("prices", None)
    unlisted = cli("read prices")
    assert unlisted.code == 5
    assert "its creation to complete the topic, or run `lakelog topic delete prices` to remove it" in unlisted.err
    assert cli("topic create prices --key STRING --value STRING").code == 2
    assert cli("read prices").code == 0

    # Another writer's commit in the log.
    spark.sql(
        f"INSERT INTO delta.`{here}/lake/prices/bronze` SELECT * FROM delta.`{here}/lake/prices/bronze`"
        " WHERE segment >= 0 AND control IS NULL"
    )
    foreign = cli("append prices -", '{"key": "b"}\n')
    assert foreign.code == 70
    version = re.search(r"RESTORE to version (\d+)", foreign.err)
    assert version is not None
    assert re.findall(r"`lakelog ((?:verify|repair) [^`]+)`", foreign.err) == ["verify prices", "repair prices"]
    spark.sql(f"RESTORE TABLE delta.`{here}/lake/prices/bronze` TO VERSION AS OF {version[1]}").collect()
    assert cli("verify prices").code == 0
    assert cli("append prices -", '{"key": "b"}\n').code == 0

    # The other suggested fix keeps the log's current content.
    spark.sql(f"DELETE FROM delta.`{here}/lake/prices/bronze` WHERE key = 'b'")
    assert cli("append prices -", '{"key": "c"}\n').code == 70
    assert cli("verify prices").code == 70
    assert cli("repair prices").code == 0
    assert cli("append prices -", '{"key": "c"}\n').code == 0
    assert cli("verify prices").code == 0


@pytest.mark.long
def test_advice_for_missing_control_rows(here: Path, cli: Cli, spark: SparkSession) -> None:
    topic = Lake(spark, str(here / "lake")).create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    topic.merge()
    spark.sql(f"DELETE FROM delta.`{here}/lake/orders/silver`")
    follow(cli, "merge orders")
    assert read_rows(here, "orders") == [("a", "1")]


@pytest.mark.long
def test_advice_for_truncated_log(here: Path, cli: Cli, spark: SparkSession) -> None:
    topic = Lake(spark, str(here / "lake")).create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    topic.snapshot("s")
    topic.append([{"key": "b", "value": "1"}])
    assert cli("truncate orders --to-snapshot s --yes").code == 0
    topic.merge()
    spark.sql(f"DELETE FROM delta.`{here}/lake/orders/silver`")
    follow(cli, "merge orders")
    assert read_rows(here, "orders") == [("a", "1"), ("b", "1")]

    topic.append([{"key": "c", "value": "1"}])
    topic.merge()
    version = spark.sql(f"DESCRIBE HISTORY delta.`{here}/lake/orders/bronze` LIMIT 1").collect()[0]["version"]
    spark.sql(f"RESTORE TABLE delta.`{here}/lake/orders/bronze` TO VERSION AS OF {version - 1}").collect()
    follow(cli, "merge orders")
    assert cli("verify orders").code == 0
    assert {row["key"] for row in topic.latest().collect()} == {"a", "b"}


@pytest.mark.long
def test_advice_for_manually_restored_log(here: Path, cli: Cli, spark: SparkSession) -> None:
    topic = Lake(spark, str(here / "lake")).create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    topic.append([{"key": "b", "value": "1"}])
    topic.merge()
    spark.sql(f"RESTORE TABLE delta.`{here}/lake/orders/bronze` TO VERSION AS OF 1").collect()
    follow(cli, "merge orders")
    assert read_rows(here, "orders") == [("a", "1")], "the RESTORE took b out of the log"
    assert cli("verify orders").code == 0
