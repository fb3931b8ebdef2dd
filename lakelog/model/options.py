"""Declare an option as a field of a dataclass. The CLI, the jobs and lakelog.toml are built from such fields."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, fields
from typing import Any, NamedTuple, get_args, get_type_hints

from lakelog.model.toml_tables import NonEmpty, SettingType


class Option(NamedTuple):
    """One option, under its name in Python and in lakelog.toml.

    Attributes:
        kind: What a command line takes: ``bool``, ``int``, ``float``, ``str``, or ``list`` for repeatable text.
        metavar: The placeholder for its value in the help.
        choices: The only values that it takes, if there are few.
        minimum: The lowest value of a number.
        required: Whether a job needs it. A command reports that in its own words.
        may_be_empty: Whether a job accepts an empty value, which a scheduler passes for an unset parameter.
        negatable: Whether False differs from leaving it out. The command then also has ``--no-NAME``.
        word: Its name on a command line, if that is reserved in Python.
        toml: Its type in lakelog.toml, if that does not follow from ``kind``.
        adjustable: It does not affect how a row is read, so a repeated ``init`` can change it.
    """

    name: str
    kind: type
    metavar: str | None
    help: str
    choices: tuple[str, ...] = ()
    default: Any = None
    minimum: int | None = None
    required: bool = False
    may_be_empty: bool = True
    negatable: bool = False
    word: str | None = None
    toml: SettingType | None = None
    adjustable: bool = False

    @property
    def flag(self) -> str:
        """The option's name on a command line."""
        return f"--{self.word or self.name.replace('_', '-')}"

    @property
    def setting_type(self) -> SettingType:
        """The option's type in lakelog.toml."""
        if self.toml is not None:
            return self.toml
        if self.kind is list:
            return NonEmpty, list
        return NonEmpty if self.kind is str else self.kind

    def without_default(self) -> Option:
        """Return the option for a parser that must tell whether the user gave it."""
        return self._replace(default=False if self.kind is bool and not self.negatable else None)


def option(default: Any, help: str, **attributes: Any) -> Any:
    """Declare a field as an option. ``attributes`` are those of `Option`; its name and kind default to the field's."""
    return field(default=default, metadata={"help": help, **attributes})


def list_options(*owners: type[Any]) -> dict[str, Option]:
    """Return the options that some dataclasses declare, by name."""
    options = []
    for owner in owners:
        hints = get_type_hints(owner)
        for item in fields(owner):
            if item.metadata:
                # The kind of ``int | None`` is int.
                kind = next(iter(get_args(hints[item.name])), hints[item.name])
                derived = Option(item.name, kind, metavar=None, help="", default=item.default)
                options.append(derived._replace(**item.metadata))
    return {item.name: item for item in options}


def select_fields(owner: type[Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the ``given`` options that a dataclass declares, as keywords of its constructor."""
    names = {item.name: item.metadata.get("name", item.name) for item in fields(owner) if item.metadata}
    return {keyword: given[name] for keyword, name in names.items() if name in given}
