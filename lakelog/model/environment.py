"""Values of lakelog.toml that come from the environment: ``env:NAME``, or ``env:NAME/orders`` for a place below it."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Any

from lakelog.errors import InvalidConfig

PREFIX = "env:"
REFERENCE = re.compile(rf"{PREFIX}([^/.]+)(.*)", re.DOTALL)
# The entries of a source or a database that say where it is.
LOCATIONS = ("directory", "table", "kafka", "bootstrap_servers", "jdbc")


def expand(value: Any, where: str, environment: Mapping[str, str] = os.environ) -> Any:
    """Replace the reference with which a text starts. Any other value is returned as it is.

    Raises:
        InvalidConfig: The variable is unset or empty.
    """
    reference = REFERENCE.fullmatch(value) if isinstance(value, str) else None
    if reference is None:
        return value
    name, rest = reference.groups()
    if not environment.get(name):
        raise InvalidConfig(
            f"{where} refers to the environment variable {name}, which is not set.",
            fix=f"Set {name}, or write the value in its place.",
            setting=where,
        )
    start = environment[name]
    return (start.rstrip("/") if rest.startswith("/") else start) + rest


def expand_locations(table: Mapping[str, Any], where: str) -> dict[str, Any]:
    """Return a source's or a database's table with its locations expanded."""
    return {name: expand(value, f"{where}.{name}") if name in LOCATIONS else value for name, value in table.items()}
