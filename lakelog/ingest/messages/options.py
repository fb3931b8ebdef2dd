"""The ``decode`` options that several formats share."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from lakelog.errors import InvalidConfig
from lakelog.model.config import did_you_mean

# Each option with its valid values. An empty tuple allows any text, and ``name.*`` stands for ``name.COLUMN``.
Choices = Mapping[str, tuple[str, ...]]
CHANGE_OPTIONS: Choices = {
    "table": (),
    "truncate.handling.mode": ("fail", "skip", "delete"),
    "snapshot.missing.keys": ("fail", "warn", "keep", "delete"),
    "nanosecond.handling.mode": ("fail", "truncate"),
    "position.field": (),
    "timestamp.field": (),
}
KEY_IDENTIFIES_ROW = "key.identifies.row"
KEY_COLUMN = "key.column"
VALUE_COLUMN = "value.column"
USE_LATEST = "use.latest.version"
READ_LOGICAL_TYPES = "logical.types"
KEY_OPTIONS: Choices = {KEY_IDENTIFIES_ROW: ("true", "false"), KEY_COLUMN: ()}
# The options that say how a key and a value make up a row.
LAYOUT_OPTIONS: Choices = {**KEY_OPTIONS, VALUE_COLUMN: ()}


def has_layout(settings: Mapping[str, str]) -> bool:
    """Return whether a ``decode`` mapping has any of the `LAYOUT_OPTIONS`."""
    return not settings.keys().isdisjoint(LAYOUT_OPTIONS)


class DecodeOptions(NamedTuple):
    """Validated options, as sent to executors.

    Attributes:
        settings: The normalized ``decode`` mapping.
        ignore_unknown: Drop value fields that the topic does not declare.
        unknown_remedy: The advice that follows the name of such a field otherwise.
    """

    settings: Mapping[str, str]
    ignore_unknown: bool = False
    unknown_remedy: str = ""


def find_choices(name: str, options: Choices) -> tuple[str, ...] | None:
    """Return the valid values of an option, or None if it is not among ``options``."""
    prefixed = (choices for known, choices in options.items() if known.endswith("*") and name.startswith(known[:-1]))
    return options[name] if name in options else next(prefixed, None)


def validate_option(name: str, value: str, choices: tuple[str, ...], where: str) -> None:
    """Raise `InvalidConfig` if an option has an invalid value."""
    if choices and value not in choices:
        problem = f"{value!r} is not valid.{did_you_mean(value, choices)} Use one of: {', '.join(choices)}."
    elif not value:
        problem = "the value is empty. Set it or remove the option."
    elif value.startswith("hex:") and not re.fullmatch(r"hex:([0-9A-Fa-f]{2})+", value):
        problem = f"{value!r} is not valid. Write two hexadecimal digits per byte after hex:."
    else:
        return
    raise InvalidConfig(f"{where}.{name}: {problem}", setting=where)
