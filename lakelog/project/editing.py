"""Change one table of TOML text in place, and keep the user's layout and comments."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from typing import Any

import tomlkit
from tomlkit.items import AoT, Array, Comment, Item, Table, Whitespace

from lakelog.model.toml_text import format_key, format_value


def put_section(text: str, kind: str, name: str, section: Mapping[str, Any], written: str) -> str:
    """Give ``[kind.name]`` exactly the entries of ``section``, whose own text is ``written``.

    That text goes at the end if the table is new, or if it was not written in one piece below a header.
    """
    document = tomlkit.parse(text)
    tables = document.get(kind, {})
    if _has_header(tables.get(name)):
        _edit_table(tables[name], section)
        return document.as_string()
    if name in tables:
        del tables[name]
        text = document.as_string()
    return f"{text.rstrip()}\n\n{written}"


def rename_section(text: str, kind: str, name: str, new: str) -> str:
    """Rename ``[kind.name]`` and its subtables. A table without a header of its own moves to the end."""
    expected = tomllib.loads(text)
    section = expected[kind].pop(name)
    expected[kind][new] = section
    header = rf"""(?m)^([ \t]*\[\[?\s*{kind}\s*\.\s*)(["']?){re.escape(name)}\2(?=\s*[].])"""
    renamed = re.sub(header, lambda match: match[1] + format_key(new), text)
    if tomllib.loads(renamed) == expected:
        return renamed
    document: Any = tomlkit.parse(text)
    del document[kind][name]
    lines = [f"{format_key(key)} = {format_value(value)}\n" for key, value in section.items()]
    return f"{document.as_string().rstrip()}\n\n[{kind}.{format_key(new)}]\n{''.join(lines)}"


def _has_header(item: object) -> bool:
    return isinstance(item, Table) and not item.is_super_table()


def _edit_entry(parent: Any, key: str | int, wanted: Any) -> None:
    """Change as little of ``parent[key]`` as gives it the wanted value."""
    current = parent[key]
    if current == wanted:
        return
    if isinstance(wanted, Mapping) and _has_header(current):
        _edit_table(current, wanted)
    elif isinstance(wanted, list) and _can_hold(current, wanted):
        del current[len(wanted) :]
        for index in range(len(current)):
            _edit_entry(current, index, wanted[index])
        current.extend(map(_build_item, wanted[len(current) :]))
    else:
        parent[key] = _build_item(wanted)


def _can_hold(current: object, wanted: list[Any]) -> bool:
    if isinstance(current, AoT):
        return len(current) == len(wanted) and all(isinstance(item, Mapping) for item in wanted)
    return isinstance(current, Array)


def _edit_table(table: Any, wanted: Mapping[str, Any]) -> None:
    # To tomlkit, the comments above the next header end this table. They must stay below whatever is added or removed.
    ending = []
    body = _find_last_body(table)
    while body and isinstance(body[-1][1], (Comment, Whitespace)):
        ending.append(body.pop())
    for name in [name for name in table if name not in wanted]:
        del table[name]
    for name, value in wanted.items():
        if name in table:
            _edit_entry(table, name, value)
        else:
            table[name] = _build_item(value)
    _find_last_body(table).extend(reversed(ending))


def _find_last_body(table: Table | AoT) -> list[Any]:
    """Return the lines of a table's last subtable, or else its own."""
    if isinstance(table, AoT):
        return _find_last_body(table[-1])
    body = table.value.body
    if body and isinstance(body[-1][1], (Table, AoT)) and not body[-1][0].is_dotted():  # type: ignore[union-attr]
        return _find_last_body(body[-1][1])
    return body


def _build_item(value: Any) -> Item:
    # tomlkit would give a mapping a header of its own.
    return tomlkit.value(format_value(value))
