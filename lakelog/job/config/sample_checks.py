"""Find in a sample what would give a topic from ``lakelog init`` wrong rows."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.hints import name_invocation, name_option, replace_hint, spell_option
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.proposals import DeleteMarker
from lakelog.model.records import list_nested_types

if TYPE_CHECKING:
    from lakelog.job.config.sampling import Sample

# How databases, R, Python and spreadsheets spell NULL in CSV.
NULL_WORDS = ("NULL", "null", "\\N", "NA", "NaN", "N/A", "n/a", "#N/A")
# A date that starts with its day or month, and so does not sort as text.
YEAR_LAST = re.compile(r"\d{1,2}[-/. ]\w+[-/. ]\d|([A-Za-z]+,? ){1,2}\d")
# A number that may have a decimal comma or grouped digits.
SEPARATED_NUMBER = re.compile(r"[+-]?\d+([.,]\d+)*")
# A condition such as op = 'D' or lower(op) IN ('d', 'delete').
LISTED_TEXTS = re.compile(
    r"""(?i)((?P<function>upper|lower)\()?[\w`]+\)?\s*(==?|\bIN)(?P<texts>([\s(),]|'\w*'|"\w*")+)"""
)


def check_order(sample: Sample, name: str) -> list[str]:
    """Return the warnings for an ordering column whose type was inferred.

    Raises:
        InvalidRequest: The column would be compared as text, and its values do not sort that way or are unknown.
    """
    if sample.schema[name].dataType.typeName() not in ("string", "void"):
        return []
    texts = _list_texts(sample, name)
    if not texts:
        raise InvalidRequest(
            f"The ordering column {name} has no value yet, so its type is unknown.",
            effect=NOTHING_WRITTEN,
            fix=f"Name the type, for example with {_format_type_option(name, 'TIMESTAMP')}.",
        )
    if word := next((text for text in texts if text in NULL_WORDS), None):
        raise InvalidRequest(
            f"The ordering column {name} has the text {word}, which would win over every time and number.",
            effect=NOTHING_WRITTEN,
            fix=f"Add {spell_option('null', word)}.",
        )
    if date := next(filter(YEAR_LAST.match, texts), None):
        raise InvalidRequest(
            f"The ordering column {name} has values such as {date!r}, which would be compared as text, so older"
            " changes could win.",
            effect=NOTHING_WRITTEN,
            fix=f"Add their pattern, for example {spell_option('timestamp_format', 'M/d/yyyy H:mm')} or"
            " 'd/M/yyyy H:mm:ss', and repeat the option if there are several. To compare them as text, add"
            f" {_format_type_option(name, 'STRING')}.",
        )
    if all(re.fullmatch(r"\d+", text) for text in texts) and len(set(map(len, texts))) > 1:
        raise InvalidRequest(
            f"The ordering column {name} has numbers as text, where 9 would win over 10.",
            effect=NOTHING_WRITTEN,
            fix=f"Add {_format_type_option(name, 'BIGINT')}.",
        )
    return [
        f"{name} was not recognized as a time or a number, so it is ordered as text. If it is a time,"
        f" {replace_hint()} and {name_option('timestamp_format')}."
    ]


def has_fixed_width_keys(sample: Sample, keys: Sequence[str]) -> bool:
    """Return whether a key column is padded to one width, as a database pads a CHAR."""
    columns = [set(_list_texts(sample, name)) for name in keys]
    return any(len(set(map(len, texts))) == 1 and sum(text != text.strip() for text in texts) > 1 for texts in columns)


def find_doubtful_types(sample: Sample, names: Sequence[str], awaited: Sequence[str]) -> list[str]:
    """Return warnings for the columns that are empty, or may be STRING only because of how they are written."""
    warnings = []
    if awaited:
        warnings.append(
            f"No row has a value for {', '.join(awaited)}. The table gets such a column with its first value. To have"
            f" it now, {replace_hint()} and, for example, {_format_type_option(awaited[0], 'DATE')}."
        )
    if empty := [name for name in names if name not in awaited and _has_empty_part(sample, name)]:
        warnings.append(
            f"STRING was chosen for what has no value yet in {', '.join(empty)}. For another type, {replace_hint()}"
            f" and {name_option('types')}."
        )
    texts = [name for name in names if sample.schema[name].dataType.typeName() == "string"]
    for word in NULL_WORDS:
        if found := [name for name in texts if any(row.get(name) == word for row in sample.rows)]:
            warnings.append(
                f"{word} is loaded as text in {', '.join(found)}. If it means a missing value in CSV,"
                f" {replace_hint()} and {spell_option('null', word)}."
            )
    if found := [name for name in texts if _has_numbers_with_commas(sample, name)]:
        warnings.append(
            f"STRING was chosen for {', '.join(found)}, whose numbers have a comma. To load them as numbers,"
            f" {replace_hint()} and {spell_option('decimal_comma')} or {name_option('thousands_separator')}."
        )
    if found := [name for name in names if _may_group_thousands(sample, name)]:
        warnings.append(
            f"The period in {', '.join(found)} is read as a decimal point. If it groups thousands, {replace_hint()},"
            f" {spell_option('thousands_separator', '.')} and {spell_option('decimal_comma')}."
        )
    if found := [name for name in texts if _has_ambiguous_dates(sample, name)]:
        warnings.append(
            f"STRING was chosen for {', '.join(found)}, whose dates could start with the day or the month. To load them"
            f" as dates, {replace_hint()} and, for example, {spell_option('date_format', 'd/M/yyyy')}."
        )
    return warnings


def find_stray_texts(sample: Sample, names: Sequence[str]) -> list[str]:
    """Return a warning for each column that a single word has made STRING."""
    warnings = []
    for name in names:
        if sample.schema[name].dataType.typeName() == "string" and (stray := _find_stray_text(sample, name)):
            condition = f"{quote_identifier(name)} IS DISTINCT FROM {quote_literal(stray)}"
            warnings.append(
                f"STRING was chosen for {name}, which has numbers except for {stray!r}. Repeat {name_invocation()} with"
                f" {spell_option('replace')} and {spell_option('where', condition)} to skip a total row, which leaves"
                f" the type as it is, or {spell_option('null', stray)} if it means a missing value in CSV."
            )
    return warnings


def _find_stray_text(sample: Sample, name: str) -> str | None:
    """Return the only word in a column that otherwise has numbers, such as the label of a spreadsheet's total."""
    texts = set(_list_texts(sample, name)).difference(NULL_WORDS)
    words = [text for text in texts if not SEPARATED_NUMBER.fullmatch(text)]
    return words[0] if len(words) == 1 and len(texts) > 2 else None


def _has_empty_part(sample: Sample, name: str) -> bool:
    return any(nested.typeName() == "void" for nested in list_nested_types(sample.schema[name].dataType))


def _may_group_thousands(sample: Sample, name: str) -> bool:
    """Return whether a decimal column of CSV has only numbers like 950 and 1.200, and some of each."""
    texts = [text for row in sample.rows if isinstance(text := row.get(name), str) and text]
    is_grouped = all(re.fullmatch(r"-?(\d{1,3}|[1-9]\d{0,2}\.\d{3})", text) for text in texts)
    return sample.schema[name].dataType.typeName() == "decimal" and is_grouped and any(map(str.isdigit, texts))


def _has_ambiguous_dates(sample: Sample, name: str) -> bool:
    texts = _list_texts(sample, name)
    return bool(texts) and all(re.match(r"\d\d?[-/]\d\d?[-/]\d{4}\b", text) for text in texts)


def _list_texts(sample: Sample, name: str) -> list[str]:
    """List a column's values that are not empty, as text."""
    return [str(row[name]) for row in sample.rows if row.get(name) not in (None, "")]


def _has_numbers_with_commas(sample: Sample, name: str) -> bool:
    texts = _list_texts(sample, name)
    return any("," in text for text in texts) and all(map(SEPARATED_NUMBER.fullmatch, texts))


def find_missed_deletes(marker: DeleteMarker, condition: str) -> list[str]:
    """Return a warning if a condition that lists texts of the marker's column lacks one of its words for a delete."""
    match = LISTED_TEXTS.fullmatch(condition.strip())
    convert = {"upper": str.upper, "lower": str.lower}.get((match and match["function"] or "").lower(), str)
    if not match or all(f"'{convert(word)}'" in match["texts"].replace('"', "'") for word in marker.words):
        return []
    return [f"The source seems to mark deletes with {marker.condition}, and not with {condition}."]


def _format_type_option(name: str, type_name: str) -> str:
    return spell_option("types", f"{name} {type_name}")
