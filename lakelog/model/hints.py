"""How messages spell options and commands, in Python and on the command line.

`spell_cli` builds every command line that lakelog prints, so that each can be pasted into a shell and addresses the
lake that the user is working on. `spell_command` and `command_hint` choose between that line and a Python call.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping
from typing import Any

from lakelog.model.text import choose_hint, choose_source_hint, get_hinted_lake, get_hinted_topic
from lakelog.model.toml_text import format_value

PROGRAM = "lakelog"
# The methods of `Lake` whose first argument is a topic's name, by command.
_LAKE_METHODS = {
    "init": "init",
    "adopt": "adopt",
    "topic create": "create_topic",
    "topic copy": "copy_topic",
    "topic delete": "delete_topic",
}
# The methods of `Lake` that take ``topic=``, and work on all topics without it.
_PROJECT_METHODS = ("backfill", "compare", "run")
# The methods that are not named after the last word of their command.
_RENAMED_METHODS = {
    "quarantine list": "quarantined",
    "snapshot create": "snapshot",
    "snapshot delete": "delete_snapshot",
    "snapshot list": "snapshots",
    "topic list": "topics",
}
_ESCAPES = {"\t": r"\t", "\n": r"\n", "\r": r"\r", "\\": r"\\", "'": r"\'"}
# A word as `quote_argument` writes it, and a command as `cli_hint` writes it.
_WORD = r"""(?:\$'(?:\\.|[^'\\])*'|'[^']*'|"[^"]*"|[^\s`'"$])+"""
_HINT = re.compile(rf"`{PROGRAM}(?: --(?:config|root) {_WORD})*(?P<rest>(?: {_WORD})+)`")
_URL_PASSWORD = re.compile(r"\A([\w+.:-]+://[^/:@\s]*:)[^/@\s]+(?=@)")


def quote_argument(text: str) -> str:
    """Quote an argument for a POSIX shell, preferring double quotes if it contains single quotes.

    A tab or a line break would not survive being copied from a terminal, so such text is escaped within ``$'...'``.
    """
    if not text.isprintable():
        return f"$'{''.join(map(_escape_character, text))}'"
    return f'"{text}"' if "'" in text and not set(text) & set('"$`\\!') else shlex.quote(text)


def _escape_character(character: str) -> str:
    if character in _ESCAPES or character.isprintable():
        return _ESCAPES.get(character, character)
    return "".join(f"\\{byte:03o}" for byte in os.fsencode(character))


def _spell_word(value: object) -> str:
    """Quote a value for the shell, and hide the password of a URL."""
    return quote_argument(_URL_PASSWORD.sub(r"\1***", str(value)))


def _spell_flags(options: Mapping[str, object]) -> list[str]:
    """Return each option as the command line takes it. See `spell_cli` for the kinds of values."""
    flags = []
    for name, value in options.items():
        flag = name.rstrip("_").replace("_", "-")
        if isinstance(value, bool):
            flags.append(f"--{flag}" if value else f"--no-{flag}")
        elif isinstance(value, Mapping):
            flags += [f"--{flag} {_spell_word(f'{key}={item}')}" for key, item in value.items()]
        elif isinstance(value, (list, tuple)):
            flags += [f"--{flag} {_spell_word(item)}" for item in value]
        elif value is not None:
            flags.append(f"--{flag} {_spell_word(value)}")
    return flags


def name_option(name: str) -> str:
    """Return an option's name in the user's interface: ``order_by`` in Python, and otherwise ``--order-by``."""
    return choose_hint(name, f"--{name.replace('_', '-')}")


def spell_option(name: str, value: object = True) -> str:
    """Return an option with its value in the user's interface, such as ``null='NA'`` or ``--null NA``.

    On the command line, True and False are flags, and a list repeats the option.
    """
    return choose_hint(f"{name}={value!r}", " ".join(_spell_flags({name: value})))


def spell_options(**options: object) -> str:
    """Return options as the user would add them to a call or a command. Those that are None are left out."""
    spelled = [spell_option(name, value) for name, value in options.items() if value is not None]
    return choose_hint(", ", " ").join(spelled)


def spell_source_option(name: str, *values: object) -> str:
    """Return a source's option as ``sync = true`` for lakelog.toml, or as ``sync=True`` for `Lake.init`.

    Several values are alternatives.
    """
    return " or ".join(choose_source_hint(f"{name}={value!r}", f"{name} = {format_value(value)}") for value in values)


def locate_source_option(name: str, *values: object) -> str:
    """Return `spell_source_option`, or without a value just the name, followed by where the user sets it."""
    place = choose_source_hint("in lake.init()", "on the source in lakelog.toml")
    return f"{spell_source_option(name, *values) or name} {place}"


def _spell_program() -> str:
    """Return the start of every command: the program, and the options that select the lake."""
    return " ".join([PROGRAM, *_spell_flags(get_hinted_lake())])


def spell_cli(command: str, /, *arguments: object, **options: object) -> str:
    """Return a command line that is ready to paste, with the invocation's ``--config`` and ``--root``.

    Args:
        command: The command's name, such as ``snapshot create``.
        *arguments: The topic and the other positional arguments. None is left out.
        **options: True and False are flags, a list repeats the option, a mapping repeats it with ``NAME=VALUE``, and
            None is left out. A trailing underscore is dropped, as in ``from_``.
    """
    texts = [str(argument) for argument in arguments if argument is not None]
    words = [_spell_word(text) for text in texts]
    flags = _spell_flags(options)
    if any(text.startswith("-") and text != "-" for text in texts):
        return " ".join([_spell_program(), command, *flags, "--", *words])
    return " ".join([_spell_program(), command, *words, *flags])


def spell_command(command: str, topic: str | None = None, /, *arguments: object, **options: object) -> str:
    """Return `spell_cli` on the command line, and otherwise the call of `Lake` or `Topic` with the same arguments."""
    method = _RENAMED_METHODS.get(command, command.rpartition(" ")[2])
    call = f"lake.{_LAKE_METHODS.get(command, method)}"
    parts = [repr(argument) for argument in arguments]
    keywords = dict(options)
    if command in _PROJECT_METHODS:
        keywords = {"topic": topic, **options, "all": None}
    elif topic is not None and command in _LAKE_METHODS:
        parts.insert(0, repr(topic))
    elif topic is not None:
        call = f"lake.topic({topic!r}).{method}"
    parts += [f"{name}={value!r}" for name, value in keywords.items() if value is not None]
    return choose_hint(f"{call}({', '.join(parts)})", spell_cli(command, topic, *arguments, **options))


def cli_hint(command: str, /, *arguments: object, **options: object) -> str:
    """Return `spell_cli` in backticks, for use in a sentence."""
    return f"`{spell_cli(command, *arguments, **options)}`"


def command_hint(python: str, command: str, /, *arguments: object, **options: object) -> str:
    """Return `cli_hint` on the command line, and otherwise ``python``: a call that takes different arguments."""
    return choose_hint(python, cli_hint(command, *arguments, **options))


def readdress_commands(stored: Any) -> Any:
    """Give the commands in a stored report this invocation's lake options. In Python, they stay as they are.

    The run that wrote the report may have had another working directory, or run on another machine.
    """
    if isinstance(stored, dict):
        return {name: readdress_commands(value) for name, value in stored.items()}
    if isinstance(stored, list):
        return [readdress_commands(item) for item in stored]
    if isinstance(stored, str):
        return _HINT.sub(lambda hint: choose_hint(hint[0], f"`{_spell_program()}{hint['rest']}`"), stored)
    return stored


def shorten_message(message: str, limit: int) -> str:
    """Cut a message after ``limit`` characters, or after the command at that place: half a command could do harm."""
    ends = [hint.end() for hint in _HINT.finditer(message) if hint.start() < limit]
    return message[: max([limit, *ends])]


def name_invocation() -> str:
    """Return what the user has run: "the call" or "the command"."""
    return choose_hint("the call", "the command")


def replace_hint() -> str:
    """Return the advice to set a topic up again, to which the caller adds the options that must change."""
    return f"repeat {name_invocation()} with {spell_option('replace')}"


def verify_hint(topic: str | None = None) -> str:
    """Return the call or command that verifies a topic."""
    topic = topic or get_hinted_topic()
    return command_hint("verify()", "verify", topic)


def repair_hint(topic: str | None = None) -> str:
    """Return the call or command that repairs a topic."""
    topic = topic or get_hinted_topic()
    return command_hint("repair()", "repair", topic)


def lake_repair_hint(topic: str | None = None, **flags: bool) -> str:
    """Return `repair_hint` with flags, in a form that needs no open topic. Without a topic, it covers all."""
    topic = topic or get_hinted_topic()
    call = f"lake.repair({', '.join([repr(topic), *(f'{name}=True' for name in flags)])})"
    if topic == "TOPIC":
        return command_hint(call, "repair", all=True, **flags)
    return command_hint(call, "repair", topic, **flags)


def describe_repair_choice(topic: str) -> str:
    """Describe both choices for a topic whose log lacks changes that another table has."""
    return (
        f"To keep these changes, run {lake_repair_hint(topic, confirm=True)}. To drop them, because the older state was"
        " restored on purpose or the sources will deliver them again,"
        f" run {lake_repair_hint(topic, confirm=True, rewind=True)}."
    )


def rebuild_hint(topic: str | None = None) -> str:
    """Return the call or command that rebuilds a topic's latest table."""
    topic = topic or get_hinted_topic()
    return command_hint("merge(rebuild=True)", "merge", topic, rebuild=True)


def compare_hint(topic: str | None, *flags: str) -> str:
    """Return the call or command that compares a topic, or all of them, with flags such as ``repair``."""
    spelled = spell_command("compare", topic, all=None if topic else True, **dict.fromkeys(flags, True))
    return choose_hint(spelled, f"`{spelled}`")


def configure_hint(topic: str, setting: str, value: str) -> str:
    """Return the call or command that changes a topic setting."""
    change = {setting: value}
    return command_hint(f"lake.topic({topic!r}).configure({change!r})", "topic configure", topic, set=change)


def backfill_hint(topic: str) -> str:
    """Return the call or command that builds a topic again from its declaration."""
    return command_hint(f"lake.backfill(config, topic={topic!r})", "backfill", topic)


def copy_hint(topic: str | None = None, **options: object) -> str:
    """Return the call or command that copies a topic with these options."""
    topic = topic or get_hinted_topic()
    flags = {"set" if name == "settings" else name: value for name, value in options.items()}
    return command_hint(spell_command("topic copy", topic, "NEW", **options), "topic copy", topic, "NEW", **flags)
