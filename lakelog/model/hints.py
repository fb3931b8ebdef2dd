"""How error messages spell the recovery commands, in Python and on the command line."""

from __future__ import annotations

import shlex

from lakelog.model.text import choose_hint


def quote_argument(text: str) -> str:
    """Quote an argument for a POSIX shell, preferring double quotes if it contains single quotes."""
    return f'"{text}"' if "'" in text and not set(text) & set('"$`\\!') else shlex.quote(text)


def verify_hint(topic: str = "TOPIC") -> str:
    """Return the call or command that verifies a topic."""
    return choose_hint("verify()", f"`lakelog verify {topic}`")


def repair_hint(topic: str = "TOPIC") -> str:
    """Return the call or command that repairs a topic."""
    return choose_hint("repair()", f"`lakelog verify {topic} --repair`")


def rebuild_hint(topic: str = "TOPIC") -> str:
    """Return the call or command that rebuilds a topic's latest table."""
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
        f"`lakelog topic configure {topic} --config {shlex.quote(f'{setting}={value}')}`",
    )


def copy_hint(topic: str = "TOPIC", **options: object) -> str:
    """Return the call or command that copies a topic with these options."""
    arguments = "".join(f", {name}={value!r}" for name, value in options.items())
    flags = ""
    for name, value in options.items():
        if value is True:
            flags += f" --{name.replace('_', '-')}"
            continue
        for text in [f"{key}={item}" for key, item in value.items()] if isinstance(value, dict) else [str(value)]:
            flags += f" --{name} {shlex.quote(text)}"
    return choose_hint(f"lake.copy_topic({topic!r}, 'NEW'{arguments})", f"`lakelog topic copy {topic} NEW{flags}`")
