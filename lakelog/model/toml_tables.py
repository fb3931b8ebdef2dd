"""Validate and flatten the tables of ``lakelog.toml``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model.config import did_you_mean


class NonEmpty(str):
    """The type of a setting whose text must not be empty."""


# The type of a setting, or its alternatives.
SettingType = type | tuple[type, ...]
DESCRIPTIONS = {
    NonEmpty: "a non-empty string",
    str: "a string",
    bool: "true or false",
    int: "an integer",
    list: "a list",
    dict: "a table",
}


def validate_table(table: object, types: Mapping[str, SettingType], where: str = "", *, file: object = None) -> None:
    """Check that a table has only known settings, each of its type.

    Args:
        types: The type of each setting. ``object`` leaves the check to the caller.
        where: The table's dotted name, or "" for the top level.
        file: The file to name in errors, unless ``where`` does.

    Raises:
        InvalidConfig: The message names the setting, and a similar one if it is unknown.
    """

    def reject(problem: str, setting: str) -> InvalidConfig:
        if file is None:
            return InvalidConfig(problem, setting=setting)
        return InvalidConfig(f"{file}: {problem}", setting=setting, file=str(file))

    if not isinstance(table, Mapping):
        raise reject(f"{where} must be a table.", where)
    for name, value in table.items():
        setting = f"{where}.{name}" if where else name
        if name not in types:
            hint = did_you_mean(name, types) or f" Known: {', '.join(types)}."
            raise reject(f"{where}{': ' if where else ''}there is no setting {name}.{hint}", setting)
        expected = types[name]
        alternatives = expected if isinstance(expected, tuple) else (expected,)
        if not any(_has_type(value, alternative) for alternative in alternatives):
            raise reject(f"{setting} must be {' or '.join(DESCRIPTIONS[kind] for kind in alternatives)}.", setting)


def _has_type(value: object, expected: type) -> bool:
    if expected is NonEmpty:
        return isinstance(value, str) and value != ""
    # A bool is an int to isinstance.
    return expected is object or type(value) is expected


def flatten_table(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the values by their dotted names, which TOML reads as nested tables unless they are quoted."""
    for name, value in table.items():
        if isinstance(value, Mapping):
            yield from flatten_table(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value
