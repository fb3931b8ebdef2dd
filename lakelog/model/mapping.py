"""The mapping options of an append or a source: ``select``, ``where``, ``delete_when`` and ``preset``."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from lakelog.errors import InvalidConfig

MAPPING_OPTIONS = ("select", "where", "delete_when", "preset")
DMS = "dms"

_NAME = r"(?:`(?:[^`]|``)*`|[^\W\d]\w*)"
_TOKEN = re.compile(
    rf"""(?P<comment>--[^\n]*|/\*.*?\*/)
    |(?P<literal>[rR]'[^']*'|[rR]"[^"]*"|'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\d[\w.]*)
    |(?P<path>{_NAME}(?:\.{_NAME})*)
    |\S""",
    re.VERBOSE | re.DOTALL,
)


@dataclass(frozen=True)
class RowMapping:
    """How input rows become records. All expressions are Spark SQL over the input's columns.

    Attributes:
        select: The columns to keep, one expression each. Empty keeps all columns.
        where: The condition for rows to keep.
        delete_when: The condition for rows that are deletes.
        preset: ``dms`` for files written by AWS Database Migration Service.
    """

    select: tuple[str, ...] = ()
    where: str | None = None
    delete_when: str | None = None
    preset: str | None = None

    @classmethod
    def of(
        cls,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
        preset: str | None = None,
        *,
        prefix: str = "",
    ) -> RowMapping:
        """Validate a user's options without Spark. ``prefix`` goes before option names in errors.

        Raises:
            InvalidConfig: An option has the wrong type, is empty, or is not computed from a single row.
        """
        expressions: list[str] = []
        if select is not None:
            for text in select if isinstance(select, (list, tuple)) and select else [select]:
                expressions += _split_expressions(_validate_sql(f"{prefix}select", text))
        for expression in expressions:
            _validate_sql(f"{prefix}select", expression)
        for option, condition in (("where", where), ("delete_when", delete_when)):
            if condition is not None:
                _validate_sql(prefix + option, condition)
        if preset not in (None, DMS):
            raise InvalidConfig(f"{prefix}preset must be {DMS!r}, got {preset!r}.", setting=f"{prefix}preset")
        return cls(tuple(expressions), where, delete_when, preset)

    def __bool__(self) -> bool:
        return bool(self.arguments())

    def arguments(self) -> dict[str, Any]:
        """Return the options that are set, as keyword arguments of `Topic.append`."""
        return {name: value for name, value in asdict(self).items() if value}

    def is_full_load(self, path: str) -> bool:
        """Return whether a file is part of a full load, which goes before change files."""
        return self.preset == DMS and path.rsplit("/", 1)[-1].startswith("LOAD")


def find_references(*expressions: str | None) -> list[tuple[str, ...]]:
    """List the dotted names that expressions may read. Keywords are included; functions and aliases are not."""
    paths = []
    for expression in expressions:
        tokens = _tokenize(expression or "")
        words = ["", *(token[0].upper() for token in tokens), ""]
        for index, token in enumerate(tokens):
            if token["path"] and words[index] != "AS" and words[index + 2] != "(":
                paths.append(_split_path(token[0]))
    return paths


def parse_rename(expression: str) -> tuple[str, str] | None:
    """Return the input and output names of ``column`` or ``column AS name``, or None for any other expression."""
    match = re.fullmatch(rf"({_NAME})(?:\s+(?:AS\s+)?({_NAME}))?", expression, re.IGNORECASE)
    return None if match is None else (_split_path(match[1])[0], _split_path(match[2] or match[1])[0])


def _split_path(path: str) -> tuple[str, ...]:
    return tuple(name[1:-1].replace("``", "`") if name[0] == "`" else name for name in re.findall(_NAME, path))


def _tokenize(sql: str) -> list[re.Match[str]]:
    return [token for token in _TOKEN.finditer(sql) if not token["comment"]]


def _split_expressions(sql: str) -> Iterator[str]:
    """Split a select list at the commas outside brackets, strings and comments."""
    depth = start = 0
    for token in _tokenize(sql):
        depth += (token[0] in ("(", "[")) - (token[0] in (")", "]"))
        if token[0] == "," and not depth:
            yield sql[start : token.start()].strip()
            start = token.end()
    yield sql[start:].strip()


def _validate_sql(option: str, sql: object) -> str:
    if not isinstance(sql, str) or not sql.strip():
        raise InvalidConfig(f"{option} must be a Spark SQL expression, got {sql!r}.", setting=option)
    words = [token[0].upper() for token in _tokenize(sql)]
    # Both shuffle the rows, and input order decides which record of a key is the latest.
    if {("OVER", "("), ("(", "SELECT")} & set(zip(words, words[1:], strict=False)):
        raise InvalidConfig(
            f"{option} cannot use a window function or a subquery: {sql}. Transform a DataFrame and append that.",
            setting=option,
        )
    return sql
