"""Change or remove one table in TOML text, and keep the comments."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from lakelog.model.toml_text import format_key, format_value

# Strings are matched so that a # in one starts no comment.
STRING_OR_COMMENT = re.compile(r'''"""(?:\\.|[^\\])*?"{3,5}|'{3}.*?'{3,5}|"(?:\\.|[^"\\])*"|'[^']*'|(#[^\n]*)''', re.S)


class _Statement(NamedTuple):
    """A table's header or an assignment, with the comments and blank lines above it, and the keys that lead to it."""

    text: str
    table: tuple[str, ...]
    path: tuple[str, ...]


def edit_section(text: str, path: tuple[str, str], section: Mapping[str, Any]) -> str:
    """Give the table at ``path`` the settings of ``section``. The text is unchanged if it has no header for the table.

    A changed setting is written as one line, below all its comments. The others stay as they are written.
    """
    statements = list(_split_statements(text))
    own = [index for index, statement in enumerate(statements) if statement.table == path]
    if not own:
        return text
    old = tomllib.loads(text)[path[0]][path[1]]
    pieces = [statement.text for statement in statements]
    added = ""
    for name in {**old, **section}:
        if old.get(name) == section.get(name):
            continue
        places = [index for index, statement in enumerate(statements) if statement.path[:3] == (*path, name)]
        lines: list[str] = []
        for index in places:
            lines += filter(None, STRING_OR_COMMENT.findall(pieces[index]))
            pieces[index] = ""
        if name in section:
            written = "".join(f"{line}\n" for line in (*lines, f"{format_key(name)} = {format_value(section[name])}"))
            if places and places[0] in own:
                pieces[places[0]] = written
            else:
                added += written
    pieces[own[-1]] += added
    return "".join(pieces)


def remove_section(text: str, path: tuple[str, str]) -> str:
    """Remove the table at ``path`` and its subtables. The comments above its header stay."""
    kept = []
    for statement in _split_statements(text):
        if statement.table[:2] != path:
            kept.append(statement.text)
        elif statement.path == path and (comments := "\n".join(statement.text.split("\n")[:-2]).rstrip()):
            kept.append(f"{comments}\n")
    return "".join(kept)


def _split_statements(text: str) -> Iterator[_Statement]:
    table: tuple[str, ...] = ()
    pending = ""
    for line in text.removesuffix("\n").split("\n"):
        pending += f"{line}\n"
        try:
            keys = _list_first_keys(tomllib.loads(pending))
        except tomllib.TOMLDecodeError:
            # The value continues on the next line.
            continue
        if not keys:
            continue
        if STRING_OR_COMMENT.sub("", pending).lstrip().startswith("["):
            table = keys
            keys = ()
        yield _Statement(pending, table, (*table, *keys))
        pending = ""
    yield _Statement(pending, (), ())


def _list_first_keys(value: object) -> tuple[str, ...]:
    if not (isinstance(value, dict) and value):
        return ()
    key = next(iter(value))
    return (key, *_list_first_keys(value[key]))
