"""A printed command reaches lakelog unchanged when it is pasted into a shell."""

import pytest

from lakelog.cli.console.output import print_error
from lakelog.model.hints import cli_hint, readdress_commands, shorten_message, spell_cli, spell_command
from lakelog.model.text import command_line_hints, set_hinted_lake
from tests.printed import find_commands, split_command


@pytest.mark.parametrize(
    "value",
    ["\t", "a  b", "a = 'x' -- note\nOR `b c` = \"\\n\"", "`a b` = '$HOME!'", "it's", "", "*", "\xa07", "\udce9.csv"],
)
def test_values_survive_an_error_and_the_shell(value, capsys):
    print_error("REFUSED", f"Two\n  lines. Run {cli_hint('sync', 'orders', value, where=value)}, or `wait`.")

    (line,) = capsys.readouterr().err.splitlines()
    (command,) = find_commands(line)
    assert line.isprintable()
    assert split_command(command) == ["sync", "orders", value, "--where", value]


def test_argument_with_a_leading_dash_follows_a_separator():
    assert spell_cli("revert", "orders", "-1.csv", reload=True) == "lakelog revert --reload -- orders -1.csv"
    assert spell_cli("append", "orders", "-") == "lakelog append orders -"


def test_lake_options_precede_the_command_until_the_invocation_ends():
    with command_line_hints():
        set_hinted_lake(config="/my project/lakelog.toml", root="main.shop")
        command = spell_command("run", all=True)

    assert command == "lakelog --config '/my project/lakelog.toml' --root main.shop run --all"
    assert spell_cli("status") == "lakelog status"


def test_stored_commands_address_the_lake_of_the_reader():
    with command_line_hints():
        set_hinted_lake(config="/it's `here`/lakelog.toml", root="/old")
        stored = {"errors": [f"Run {cli_hint('sync', 't', where='`lakelog x` > 1')} or `lakelog apply`.", 3]}
        set_hinted_lake(config=None, root="/new")
        message, number = readdress_commands(stored)["errors"]

    assert message == "Run `lakelog --root /new sync t --where '`lakelog x` > 1'` or `lakelog --root /new apply`."
    assert number == 3
    assert readdress_commands(stored) == stored


def test_shortened_message_keeps_a_command_whole():
    hint = cli_hint("sync", "t", where="`a` > 1", confirm=True)
    assert shorten_message(f"Run {hint}, or wait.", 20) == f"Run {hint}"
    assert shorten_message(f"Run {hint}, or wait.", 3) == "Run"


def test_password_in_a_url_is_hidden():
    assert spell_cli("init", "t", "s3a://key:secret@bucket/in") == "lakelog init t 's3a://key:***@bucket/in'"
    assert spell_cli("init", "t", "abfss://box@account/in") == "lakelog init t abfss://box@account/in"


def test_python_calls_name_the_lake_or_the_topic():
    assert spell_command("run", all=True) == "lake.run()"
    assert spell_command("compare", "t", repair=True) == "lake.compare(topic='t', repair=True)"
    assert spell_command("topic delete", "t") == "lake.delete_topic('t')"
    assert spell_command("lake upgrade") == "lake.upgrade()"
    assert spell_command("snapshot create", "t", name="s") == "lake.topic('t').snapshot(name='s')"
