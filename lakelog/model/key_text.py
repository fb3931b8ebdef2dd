"""Parse a key as it is written on a command line or in a list of keys. No I/O."""

from __future__ import annotations

import json
import re
from decimal import Decimal
from typing import Any

from lakelog.errors import InvalidRequest


def parse_key_text(text: str, key_type: Any, topic: str) -> Any:
    """Convert the text of a key, or of one of its fields, to a JSON value.

    Strings are literal, bytes are text or ``{"hex": …}``, and other types are JSON, in which a single date or time
    needs no quotes. A key with one field may be given as that field's value.
    """
    fields = getattr(key_type, "fields", [])
    # Braces without a colon or a quotation mark, as around a GUID, are no attempt at a JSON object.
    is_object = re.match(r'\s*\{(\s*\}|.*[:"])', text, re.DOTALL) is not None
    inner = fields[0].dataType if len(fields) == 1 and not is_object else key_type
    name = inner.simpleString()
    is_literal = name == "string" or (name == "binary" and not text.startswith('{"hex"'))
    try:
        value = text if is_literal else json.loads(text, parse_float=Decimal)
    except ValueError as error:
        if name.startswith(("struct<", "array<", "binary")):
            raise InvalidRequest(
                f"key {text}: a key of {topic} is {key_type.simpleString()}: write it as JSON."
            ) from error
        value = text
    return value if inner is key_type else {fields[0].name: value}
