"""Messages build their commands with model/hints.py, which adds the lake's options and quotes the arguments."""

import ast
import re

import pytest
import typer

from lakelog.cli.main import app
from tests.conventions.modules import get_module_name, parse_modules

COMMANDS = "|".join(typer.main.get_group(app).commands)
# A command starts a string, or follows a backtick or a colon.
WRITTEN_COMMAND = re.compile(rf"(?:^ *|`|: )lakelog (?:{COMMANDS})\b|`lakelog $")
# A check of the installation needs no lake, and these bare names are mentioned rather than advised.
WITHOUT_LAKE = re.compile(r"lakelog doctor|`lakelog (?:init|append|adopt|shell)`")


def find_written_commands(tree):
    """Return the lines that spell out a command, except in docstrings, help and the comments of lakelog.toml."""
    exempt = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        is_help = isinstance(node, ast.keyword) and node.arg in ("help", "example")
        if is_help or (isinstance(node, ast.Assign) and ast.unparse(node.targets[0]).endswith("COMMENTS")):
            exempt.update(ast.walk(node))
    return [node.lineno for node in ast.walk(tree) if node not in exempt and is_command(node)]


def is_command(node):
    if isinstance(node, ast.List):
        return len(node.elts) > 1 and ast.unparse(node.elts[0]) == "'lakelog'"
    return isinstance(node, ast.Constant) and WRITTEN_COMMAND.search(WITHOUT_LAKE.sub("", str(node.value)))


def test_no_message_spells_out_a_command():
    found = [(get_module_name(path), line) for path, tree in parse_modules() for line in find_written_commands(tree)]
    assert not found, "use spell_command, command_hint, cli_hint or spell_cli from lakelog.model.hints"


@pytest.mark.parametrize(
    "code", ['f"Run `lakelog merge {t}`."', 'f"`lakelog {verb}`"', '"next: lakelog run --all"', '["lakelog", "sync"]']
)
def test_spelled_out_command_is_found(code):
    assert find_written_commands(ast.parse(f"print({code})")) == [1]
