"""Warn about text such as ``007`` that is loaded as a number. Keys that differ only in their zeros become one."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.ingest.columns import fold_name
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


def list_in_texts(texts: Mapping[str, str]) -> Column:
    """Build a request's ``padded_numbers`` from SQL strings, given the column that each of them feeds."""
    conditions = {text: f"{text} >= '00' AND {text} < '0:'" for text in texts}
    numbers = [
        f"if({conditions[text]}, named_struct('name', {quote_literal(fold_name(name))}, 'text', {text}), NULL)"
        for text, name in texts.items()
    ]
    return F.expr(f"array({', '.join(numbers)})")


def list_in_json(text: Column, types: Types) -> Column:
    """Build a request's ``padded_numbers`` from JSON text."""
    pattern = _build_integer_search(types)

    def split(field: Column) -> Column:
        name = F.lower(F.translate(F.regexp_extract(field, pattern, 1), " ", "_"))
        return F.struct(name.alias("name"), F.regexp_extract(field, pattern, 2).alias("text"))

    is_padded = text.contains('"0') & text.rlike(pattern)
    return F.when(is_padded, F.transform(F.regexp_extract_all(text, F.lit(pattern), 0), split))


def find_padded(collected: Any, types: Types) -> Iterator[tuple[int, str, str]]:
    """Yield the row, the folded column name and the text of each padded integer in JSON lines or an Arrow table."""
    from pyarrow import compute

    if isinstance(collected, list):
        pattern = re.compile(_build_integer_search(types))
        for index, line in enumerate(collected):
            if '"0' in line:
                yield from ((index, fold_name(name), text) for name, text in pattern.findall(line))
        return
    numbers = _build_search(types)[1]
    table = collected.flatten()
    for path, column in zip(table.column_names, table.columns, strict=True):
        name = fold_name(path).removeprefix("key.").removeprefix("value.")
        if name in numbers and str(column.type) == "string":
            is_padded = compute.match_substring_regex(column, r"^0\d").to_pylist()
            yield from ((index, name, column[index].as_py()) for index, found in enumerate(is_padded) if found)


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
    return rf'{_match_fields(warnings)}(?:\[[^\]]*)?"0\d', warnings


def _build_integer_search(types: Types) -> str:
    """Return a pattern that captures the name and the digits of a padded integer."""
    return rf'{_match_fields(_build_search(types)[1])}"(0\d+)"'


def _match_fields(names: Iterable[str]) -> str:
    choices = "|".join(re.escape(name).replace("_", "[ _]") for name in names)
    return rf'(?i)"({choices})"\s*:\s*'


def _list_numbers(name: str, data_type: Any) -> Iterator[tuple[str, Any]]:
    for field in getattr(data_type, "fields", ()):
        yield from _list_numbers(field.name, field.dataType)
    if element := getattr(data_type, "elementType", None):
        yield from _list_numbers(name, element)
    if is_number(data_type.simpleString()):
        yield name, data_type
