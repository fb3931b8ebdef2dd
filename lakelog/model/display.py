"""Show results in a console or a notebook."""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import Iterable, Sequence
from typing import Any

# A longer list is cut, so that one result cannot fill the screen.
MAX_ITEMS = 5


def render_html_table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render an HTML table for notebooks."""
    import html

    head = "".join(f"<th>{html.escape(name)}</th>" for name in columns)
    body = "".join(f"<tr>{''.join(f'<td>{html.escape(text)}</td>' for text in row)}</tr>" for row in rows)
    body = body.replace("\n", "<br>")
    return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"


def select_fields(result: Any, names: Sequence[str]) -> dict[str, Any]:
    """Return the named fields of a dataclass, or all of them, without those that are None, False or empty."""
    values = {name: getattr(result, name) for name in names or [field.name for field in dataclasses.fields(result)]}
    return {name: value for name, value in values.items() if value or type(value) in (int, float)}


def format_value(value: Any) -> str:
    """Format a field like `repr`, but with at most `MAX_ITEMS` items of a list, and times in ISO 8601."""
    if isinstance(value, datetime.date):
        return value.isoformat()
    if isinstance(value, (list, tuple)) and len(value) > MAX_ITEMS:
        return f"[{', '.join(map(repr, value[:MAX_ITEMS]))}, and {len(value) - MAX_ITEMS} more]"
    return repr(value)


def format_cell(value: Any) -> str:
    """Format a field for a table, where text needs no quotes, None is blank, and each item of a list has a line."""
    if value is None:
        return ""
    if isinstance(value, str):
        return value
    if isinstance(value, (list, tuple)):
        items = [format_cell(item) for item in value[:MAX_ITEMS]]
        if len(value) > MAX_ITEMS:
            items.append(f"and {len(value) - MAX_ITEMS} more")
        return "\n".join(items)
    return format_value(value)
