"""How messages spell options and recovery commands, in Python and on the command line."""

from __future__ import annotations

import shlex

from lakelog.model.text import choose_hint, choose_source_hint, get_hinted_topic
from lakelog.model.toml_text import format_value


def quote_argument(text: str) -> str:
    """Quote an argument for a POSIX shell, preferring double quotes if it contains single quotes."""
    return f'"{text}"' if "'" in text and not set(text) & set('"$`\\!') else shlex.quote(text)


def name_option(name: str) -> str:
    """Return an option's name in the user's interface: ``order_by`` in Python, and otherwise ``--order-by``."""
    return choose_hint(name, f"--{name.replace('_', '-')}")


def spell_option(name: str, value: object = True) -> str:
    """Return an option with its value in the user's interface, such as ``null='NA'`` or ``--null NA``.

    On the command line, True and False are flags, and a list repeats the option.
    """
    flag = name.replace("_", "-")
    if isinstance(value, bool):
        return choose_hint(f"{name}={value}", f"--{flag}" if value else f"--no-{flag}")
    items = value if isinstance(value, (list, tuple)) else [value]
    return choose_hint(f"{name}={value!r}", " ".join(f"--{flag} {quote_argument(str(item))}" for item in items))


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


def spell_command(command: str, topic: str, *arguments: object, **options: object) -> str:
    """Return a command on a topic, ready to run. In Python, its last word is the method of `Topic`."""
    parts = [choose_hint(repr(argument), quote_argument(str(argument))) for argument in arguments]
    parts += filter(None, [spell_options(**options)])
    return choose_hint(
        f"lake.topic({topic!r}).{command.rpartition(' ')[2]}({', '.join(parts)})",
        " ".join(["lakelog", command, topic, *parts]),
    )


def name_invocation() -> str:
    """Return what the user has run: "the call" or "the command"."""
    return choose_hint("the call", "the command")


def replace_hint() -> str:
    """Return the advice to set a topic up again, to which the caller adds the options that must change."""
    return f"repeat {name_invocation()} with {spell_option('replace')}"


def verify_hint(topic: str | None = None) -> str:
    """Return the call or command that verifies a topic."""
    topic = topic or get_hinted_topic()
    return choose_hint("verify()", f"`lakelog verify {topic}`")


def repair_hint(topic: str | None = None) -> str:
    """Return the call or command that repairs a topic."""
    topic = topic or get_hinted_topic()
    return choose_hint("repair()", f"`lakelog verify {topic} --repair`")


def rebuild_hint(topic: str | None = None) -> str:
    """Return the call or command that rebuilds a topic's latest table."""
    topic = topic or get_hinted_topic()
    return choose_hint("merge(rebuild=True)", f"`lakelog merge {topic} --rebuild`")


def compare_hint(topic: str | None, *flags: str) -> str:
    """Return the call or command that compares a topic, or all of them, with flags such as ``repair``."""
    arguments = [*([] if topic is None else [f"topic={topic!r}"]), *(f"{flag}=True" for flag in flags)]
    return choose_hint(
        f"lake.compare({', '.join(arguments)})",
        f"`lakelog compare {topic or '--all'}{''.join(f' --{flag}' for flag in flags)}`",
    )


def configure_hint(topic: str, setting: str, value: str) -> str:
    """Return the call or command that changes a topic setting."""
    return choose_hint(
        f"lake.topic({topic!r}).configure({ {setting: value}!r})",
        f"`lakelog topic configure {topic} --set {shlex.quote(f'{setting}={value}')}`",
    )


def copy_hint(topic: str | None = None, **options: object) -> str:
    """Return the call or command that copies a topic with these options."""
    topic = topic or get_hinted_topic()
    arguments = "".join(f", {name}={value!r}" for name, value in options.items())
    flags = ""
    for name, value in options.items():
        if value is True:
            flags += f" --{name.replace('_', '-')}"
            continue
        if isinstance(value, dict):
            flag = "set" if name == "config" else name
            flags += "".join(f" --{flag} {shlex.quote(f'{key}={item}')}" for key, item in value.items())
        else:
            flags += f" --{name} {shlex.quote(str(value))}"
    return choose_hint(f"lake.copy_topic({topic!r}, 'NEW'{arguments})", f"`lakelog topic copy {topic} NEW{flags}`")
