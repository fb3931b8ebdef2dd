"""Compare a declared type with a stored one without Spark, so that a run with nothing to do need not start it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from lakelog.model.sql_tokens import COMMENT, NAME, STRING, Token, scan
from lakelog.model.widening import INTEGER_DIGITS, WIDENINGS

# The atomic types in a type, by the names that lead to each.
Leaves = dict[tuple[str, ...], str]
SYNONYMS = {
    "long": "bigint",
    "integer": "int",
    "short": "smallint",
    "byte": "tinyint",
    "real": "float",
    "dec": "decimal",
    "numeric": "decimal",
    "timestamp_ltz": "timestamp",
}
# No field can have these names, which contain a space.
ELEMENT = "an element"
MAP_KEY = "a key"
MAP_VALUE = "a value"


def parse_leaves(text: str) -> Leaves | None:
    """List the atomic types in a type or a list of fields. None means that only Spark can tell."""
    tokens = [token for token in scan(text) if token.kind != COMMENT]
    for read in (_read_type, _read_fields):
        rest = tokens[::-1]
        try:
            leaves = dict(read(rest, ()))
        except (IndexError, ValueError):
            continue
        if not rest:
            return leaves
    return None


def list_leaves(data_type: Any, path: tuple[str, ...] = ()) -> Leaves:
    """List the atomic types in a type of Spark or of `delta_types`."""
    if data_type.typeName() == "array":
        return list_leaves(data_type.elementType, (*path, ELEMENT))
    if data_type.typeName() == "map":
        keys = list_leaves(data_type.keyType, (*path, MAP_KEY))
        return keys | list_leaves(data_type.valueType, (*path, MAP_VALUE))
    if data_type.typeName() != "struct":
        return {path: data_type.simpleString()}
    leaves: Leaves = {}
    for field in data_type.fields:
        leaves |= list_leaves(field.dataType, (*path, field.name))
    return leaves


def list_narrowed(old: Any, new: Any) -> list[str]:
    """Describe each part of a value type that cannot become that of a new type in place."""
    after = list_leaves(new)
    found = []
    for path, leaf in list_leaves(old).items():
        name = ".".join(["value", *(part for part in path if part not in (ELEMENT, MAP_KEY, MAP_VALUE))])
        if path not in after:
            found.append(f"{name}: its structure cannot change")
        elif leaf != after[path] and (MAP_KEY in path or not is_widening(leaf, after[path])):
            found.append(f"{name}: {leaf} cannot become {after[path]}")
    return found


def is_widening(before: str, after: str) -> bool:
    """Return whether one atomic type can become another in place."""
    old = _count_digits(before)
    new = _count_digits(after)
    if old and new and after.startswith("decimal"):
        return new[0] >= old[0] and new[1] >= old[1]
    return (before, after) in WIDENINGS


def _count_digits(leaf: str) -> tuple[int, int] | None:
    if size := re.fullmatch(r"decimal\((\d+),(\d+)\)", leaf):
        return int(size[1]) - int(size[2]), int(size[2])
    return (INTEGER_DIGITS[leaf], 0) if leaf in INTEGER_DIGITS else None


def _read_fields(rest: list[Token], path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    """Read fields from the end of ``rest``, which has the tokens in reverse."""
    while True:
        (name,) = rest.pop().path
        _skip(rest, ":")
        yield from _read_type(rest, (*path, name))
        if _skip(rest, "NOT"):
            _require(rest, "NULL")
        if _skip(rest, "COMMENT") and rest.pop().kind != STRING:
            raise ValueError("a comment must be a string")
        if not _skip(rest, ","):
            return


def _read_type(rest: list[Token], path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    token = rest.pop()
    if token.kind != NAME:
        raise ValueError("a type starts with a name")
    name = SYNONYMS.get(token.text.lower(), token.text.lower())
    if name in ("struct", "array", "map"):
        _require(rest, "<")
        if name == "map":
            yield from _read_type(rest, (*path, MAP_KEY))
            _require(rest, ",")
            yield from _read_type(rest, (*path, MAP_VALUE))
        elif name == "array":
            yield from _read_type(rest, (*path, ELEMENT))
        else:
            yield from _read_fields(rest, path)
        _require(rest, ">")
    elif name == "decimal":
        precision = 10
        scale = 0
        if _skip(rest, "("):
            precision = int(rest.pop().text)
            if _skip(rest, ","):
                scale = int(rest.pop().text)
            _require(rest, ")")
        yield path, f"decimal({precision},{scale})"
    else:
        yield path, name


def _skip(rest: list[Token], word: str) -> bool:
    is_next = bool(rest) and rest[-1].word == word
    if is_next:
        rest.pop()
    return is_next


def _require(rest: list[Token], word: str) -> None:
    if not _skip(rest, word):
        raise ValueError(f"{word} is missing")
