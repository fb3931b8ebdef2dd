"""Warn about text such as ``007`` that is loaded as a number. Keys that differ only in their zeros become one."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.ingest.values.texts import is_number
from lakelog.model.names import quote_literal
from lakelog.model.records import Types
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

WARNING = "{} has leading zeros, which {} drops. If they matter, the column must be STRING."


def describe(name: str, target: Any) -> str:
    """Return the warning for a column of a Spark or Delta type."""
    return WARNING.format(name, target.simpleString().upper())


def mark_texts(texts: Mapping[str, tuple[str, Any]]) -> Column | None:
    """Return each row's warning, given the name and the target type of some SQL strings. None if none is a number."""
    branches = [
        # The colon follows the digits in ASCII.
        f"WHEN {text} >= '00' AND {text} < '0:' THEN {quote_literal(describe(name, target))}"
        for text, (name, target) in texts.items()
        if is_number(target.simpleString())
    ]
    return F.expr(f"CASE {' '.join(branches)} END") if branches else None


def mark_json(text: Column, types: Types) -> Column:
    """Return the warning for each JSON text in which a numeric field, at any depth, is such a string."""
    pattern, warnings = _build_search(types)
    name = F.lower(F.translate(F.regexp_extract(text, pattern, 1), " ", "_"))
    lookup = F.from_json(F.lit(json.dumps(warnings)), "map<string,string>")
    return F.when(text.contains('"0'), F.try_element_at(lookup, name))


def count_in_json(lines: Sequence[str], types: Types) -> dict[str, int]:
    """Apply `mark_json` in Python, and count each warning."""
    pattern, warnings = _build_search(types)
    names = [
        match[1].replace(" ", "_").lower() for line in lines if '"0' in line and (match := re.search(pattern, line))
    ]
    return Counter(warnings[name] for name in names if name in warnings)


def _build_search(types: Types) -> tuple[str, dict[str, str]]:
    """Return a pattern for Java and Python that captures the field's name, and the warning for each lowercase name."""
    fields = [*_list_numbers("key", types.key), *_list_numbers("value", types.value)]
    warnings = {name.replace(" ", "_").lower(): describe(name, target) for name, target in fields}
    names = "|".join(re.escape(name).replace("_", "[ _]") for name in warnings)
    return rf'(?i)"({names})"\s*:\s*(?:\[[^\]]*)?"0\d', warnings


def _list_numbers(name: str, data_type: Any) -> Iterator[tuple[str, Any]]:
    for field in getattr(data_type, "fields", ()):
        yield from _list_numbers(field.name, field.dataType)
    if element := getattr(data_type, "elementType", None):
        yield from _list_numbers(name, element)
    if is_number(data_type.simpleString()):
        yield name, data_type
