"""Write values as TOML."""

from __future__ import annotations

import datetime
import json
import math
import re
from collections.abc import Mapping
from typing import Any


def format_value(value: Any) -> str:
    """Format a value as TOML. JSON's strings, numbers and booleans are also TOML's."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{format_key(str(name))} = {format_value(item)}" for name, item in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(format_value, value))}]"
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    if isinstance(value, float) and not math.isfinite(value):
        return repr(value)
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def format_key(name: str) -> str:
    """Format the name of a setting or a table, in quotes if TOML needs them."""
    return name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else format_value(name)
