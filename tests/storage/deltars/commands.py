"""List the commands that have a choice of engine."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import typer

from lakelog.cli.main import app


def list_engine_commands() -> set[str]:
    """List the CLI commands that have an --engine option with the default auto."""

    def below(group: Any, names: tuple[str, ...] = ()) -> Iterator[str]:
        for name, command in group.commands.items():
            if hasattr(command, "commands"):
                yield from below(command, (*names, name))
            elif any(parameter.name == "engine" and parameter.default == "auto" for parameter in command.params):
                yield " ".join((*names, name))

    return set(below(typer.main.get_group(app)))
