"""The decode option ``table``, and the origin by which a record remembers its table. Runs on executors too."""

from __future__ import annotations

import json
import re
from collections.abc import Collection

from lakelog.ingest.messages.events import TableName


class TableChoice:
    """The tables that a ``table`` option names: ``orders``, ``public.orders``, ``orders_*``, or ``a|b``.

    Case is ignored. An empty option matches every table, but does not allow more than one.

    Attributes:
        text: The option's value.
        allows_several: The option is a pattern, so the user means to combine tables.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.allows_several = not set(text).isdisjoint("*?|")
        names = (re.escape(name.strip()).replace(r"\*", ".*").replace(r"\?", ".") for name in text.split("|"))
        self._pattern = re.compile("|".join(names) or ".*", re.IGNORECASE | re.DOTALL)

    @property
    def is_selective(self) -> bool:
        """Whether some tables are left out."""
        return self.text not in ("", "*")

    def matches(self, table: TableName) -> bool:
        """Return whether the option names a table, with or without its schema and database."""
        parts = [part for part in table if part]
        return any(self._pattern.fullmatch(".".join(parts[start:])) for start in range(len(parts)))


def list_tables(tables: Collection[TableName]) -> str:
    """Name up to ten tables for a message."""
    names = sorted(map(str, tables))
    return ", ".join(names[:10]) + (f" and {len(names) - 10} more" if len(names) > 10 else "")


def format_origin(table: TableName | None, server: str | None) -> str | None:
    """Return the JSON array of database, schema, table and server, or None if none of them is known."""
    if table is None and server is None:
        return None
    return json.dumps([*(table or (None, None, None)), server], separators=(",", ":"))


def parse_origin(origin: str | None) -> tuple[TableName | None, str | None]:
    """Return the table and the server of `format_origin`. Any other text has neither."""
    try:
        database, schema, name, server = (None if part is None else str(part) for part in json.loads(origin or ""))
    except (ValueError, TypeError):
        return None, None
    return TableName(database, schema, name) if name else None, server
