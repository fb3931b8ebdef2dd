"""Find the commands that lakelog prints, and run them exactly as printed."""

import os
import re
import subprocess

# Quoted text may contain backticks.
_COMMAND = r"""lakelog (?:\$'(?:\\.|[^'\\])*'|'[^'\n]*'|"[^"\n]*"|[^`'"\n])+"""
# A command is in backticks, or ends its line after a colon or an indent.
_PRINTED = re.compile(rf"`({_COMMAND})`|(?:^ *|: +)({_COMMAND})$", re.MULTILINE)


def find_commands(text, containing=""):
    """Return the commands in some output, in order. ``containing`` is sought after the lake's options."""
    commands = [quoted or plain for quoted, plain in _PRINTED.findall(text)]
    return [command for command in commands if containing in drop_lake_options(command)]


def drop_lake_options(text):
    """Return text without the --config and --root of its commands, to compare the rest."""
    return re.sub(r"\blakelog(?: --(?:config|root) (?:'[^']*'|\S+))+", "lakelog", text)


def split_command(command):
    """Return the arguments that lakelog receives when a command is pasted into bash."""
    assert command.startswith("lakelog "), command
    script = f"lakelog() {{ printf '%s\\0' \"$@\"; }}\n{command}"
    printed = subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout
    return [os.fsdecode(word) for word in printed.split(b"\0")[:-1]]


def run_printed(cli, text, containing="", *, json=False):
    """Run the only matching command in some output, confirm its prompt, and return its successful result."""
    commands = set(find_commands(text, containing))
    assert len(commands) == 1, (commands, text)
    result = cli(["--yes", *(["--json"] if json else []), *split_command(commands.pop())])
    assert result.code == 0, result
    return result
