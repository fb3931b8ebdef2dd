"""Find in a sample what would give a topic from ``lakelog init`` wrong rows."""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.inputs.guessing import DATE_LIKE, NUMBER_PATTERN, guess_text_type, guess_type, parse_numbers
from lakelog.ingest.inputs.readings import NUMBER_LIKE
from lakelog.ingest.inputs.variants import describe_variants, list_variants
from lakelog.ingest.staging.row_hazards import TOTAL_LABEL
from lakelog.ingest.values.scalars import compile_java
from lakelog.ingest.values.texts import NO_FORMATS, is_number
from lakelog.model.delete_signs import DeleteMarker
from lakelog.model.hints import name_invocation, name_option, replace_hint, spell_option, spell_options
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.proposals import is_key_name, is_label_name, is_time_name, list_order_candidates
from lakelog.model.records import list_nested_types
from lakelog.model.text import format_count

if TYPE_CHECKING:
    from lakelog.sources.sample import Sample

# How databases, R, Python and spreadsheets spell NULL in CSV.
NULL_WORDS = ("NULL", "null", "\\N", "NA", "NaN", "N/A", "n/a", "#N/A")
# A date that starts with its day or month, and so does not sort as text.
YEAR_LAST = re.compile(r"\d{1,2}[-/. ]\w+[-/. ]\d|([A-Za-z]+,? ){1,2}\d")
# Nor does one with a field of one digit, or with a 12-hour clock.
UNSORTED_TIME = re.compile(r"(?i)\d{4}[-/.](\d\d[-/.](\d\d[ T])?)?\d\b|.*\d\s?[AP]M\b")
WEEKDAY_FIRST = re.compile(r"(Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,? \w+ .*\d{4}")
# Text that stands in for a value: only punctuation, a spreadsheet's error, or a word or date that means none.
PLACEHOLDER = re.compile(
    r"(?i)[-\u2013\u2014?.*_/ ]+|#\S+[!?]|none|nan|nat|nil|n\.a\.|unknown|missing|(0000-00-00|00[./]00[./]0000)[ 0:]*"
)
# The days of the years 1990 to 2049, as spreadsheets number them.
DAY_NUMBERS = range(32874, 54789)
# A condition such as op = 'D' or lower(op) IN ('d', 'delete').
LISTED_TEXTS = re.compile(
    r"""(?i)((?P<function>upper|lower)\()?[\w`]+\)?\s*(==?|\bIN)(?P<texts>([\s(),]|'\w*'|"\w*")+)"""
)


def find_apparent_types(sample: Sample) -> dict[str, str]:
    """Return the type that each column seems meant to have, where it has got another.

    A time that was not understood is then still proposed for the ordering, and `check_order` says what it needs.
    """
    types = {}
    for name in sample.schema.names:
        if name in sample.declared or not any(
            list_order_candidates({name: kind}, ()) for kind in ("timestamp", "bigint")
        ):
            continue
        texts = [text for text in _list_texts(sample, name) if not _is_placeholder(text)]
        is_text = sample.schema[name].dataType.typeName() == "string"
        if _has_day_numbers(sample, name) or (is_text and 2 * sum(map(_is_date_like, texts)) > len(texts)):
            types[name] = "timestamp"
        elif name in sample.open_formats or (is_text and _has_unsortable_numbers(_list_texts(sample, name))):
            types[name] = "bigint"
    return types


def _has_unsortable_numbers(texts: Sequence[str]) -> bool:
    return 2 * sum(map(str.isdigit, texts)) > len(texts) and len(set(map(len, texts))) > 1


def _is_unsortable_date(text: str) -> bool:
    return bool(YEAR_LAST.match(text) or (_is_date_like(text) and UNSORTED_TIME.match(text)))


def describe_missing_key(sample: Sample) -> str:
    """Say why no key was proposed, if that is because the files have no rows, no header, or rows without a key."""
    if sample.file_lengths and not sample.rows:
        return " The source has a header but no rows, so nothing shows the key or the types. Add a file with rows."
    for name in filter(is_key_name, sample.schema.names):
        count = len(sample.rows) - len(_list_texts(sample, name))
        if 0 < count < len(sample.rows):
            return (
                f" {name} is empty in {format_count(count, 'row')}. Remove any units or totals from the source. To skip"
                f" such rows, also add {spell_option('where', f'{quote_identifier(name)} IS NOT NULL')}."
            )
    if sample.delimiters and any(map(NUMBER_LIKE.fullmatch, sample.schema.names)):
        return f" If the files have no header, name their columns with {name_option('columns')}."
    return ""


def check_order(sample: Sample, name: str) -> list[str]:
    """Return the warnings for an ordering column whose type was inferred.

    Raises:
        InvalidRequest: The column would be compared as text, and its values do not sort that way or are unknown.
    """
    if name in sample.open_formats:
        raise InvalidRequest(
            f"The format of the ordering column {name} is not settled, so older changes could win.",
            effect=NOTHING_WRITTEN,
            fix=f"Add {sample.open_formats[name]}. To let the last row win, add {spell_option('order_by', 'none')}.",
        )
    if list_variants(sample.schema[name].dataType):
        repair = _convert_to_numbers(sample, name)
        raise InvalidRequest(
            f"The ordering column {name} has values of several JSON types, which cannot be compared.",
            effect=NOTHING_WRITTEN,
            fix=f"Add {repair[1]}." if repair else f"Correct them, or convert them with {name_option('select')}.",
        )
    if sample.schema[name].dataType.typeName() not in ("string", "void"):
        return []
    texts = _list_texts(sample, name)
    if not texts:
        raise InvalidRequest(
            f"The ordering column {name} has no value yet, so its type is unknown.",
            effect=NOTHING_WRITTEN,
            fix=f"Name the type, for example with {_format_type_option(name, 'TIMESTAMP')}.",
        )
    if word := next((text for text in texts if _is_placeholder(text) and (text in NULL_WORDS or text > "9")), None):
        raise InvalidRequest(
            f"The ordering column {name} has the text {word}, which would win over every time and number.",
            effect=NOTHING_WRITTEN,
            fix=f"Add {spell_option('null', word)}.",
        )
    date = next(filter(_is_unsortable_date, texts), None)
    stray = _find_stray_text(texts)
    as_text = f"To compare them as text, add {_format_type_option(name, 'STRING')}."
    if stray and (date or stray > "9" or not _is_date_like(max(texts))):
        raise InvalidRequest(
            f"The ordering column {name} has the text {stray!r}, so its values would be compared as text, and older"
            " changes could win.",
            effect=NOTHING_WRITTEN,
            fix=f"Correct that value, or add {spell_option('null', stray)} if it means none. {as_text}"
            if _is_placeholder(stray)
            else f"Correct that value. {as_text}",
        )
    parsing = name_option("timestamp_format")
    several = ", which takes several"
    if sample.infer_schema is None:
        # Only text files take formats.
        column = quote_identifier(name)
        parsing = spell_option("select", f"*, to_timestamp({column}, 'PATTERN') AS {column}")
        several = ""
    if date:
        raise InvalidRequest(
            f"The ordering column {name} has values such as {date!r}, which would be compared as text, so older"
            " changes could win.",
            effect=NOTHING_WRITTEN,
            fix=f"Correct any that are no dates, or give their pattern with {parsing}{several}."
            f" {as_text} To let the last row win, add {spell_option('order_by', 'none')}.",
        )
    if all(re.fullmatch(r"\d+", text) for text in texts) and len(set(map(len, texts))) > 1:
        raise InvalidRequest(
            f"The ordering column {name} has numbers as text, where 9 would win over 10.",
            effect=NOTHING_WRITTEN,
            fix=f"Add {_format_type_option(name, 'BIGINT')}.",
        )
    if _has_unsortable_numbers(texts):
        raise InvalidRequest(
            f"The ordering column {name} has numbers and other text, so 9 would win over 10.",
            effect=NOTHING_WRITTEN,
            fix=f"{as_text} To let the last row win, add {spell_option('order_by', 'none')}.",
        )
    return [
        f"{name} was not recognized as a time or a number, so it is ordered as text. If it is a time,"
        f" {replace_hint()} and {parsing}."
    ]


def check_stated_order(sample: Sample, name: str) -> None:
    """Raise `InvalidRequest` if the source's schema has an ordering column as text, whose values do not sort so."""
    texts = _list_texts(sample, name) if sample.schema[name].dataType.typeName() == "string" else []
    column = quote_identifier(name)
    if texts and all(map(str.isdigit, texts)) and not any(re.match(r"0\d|\d{10}", text) for text in texts):
        conversion = f"CAST({column} AS BIGINT)"
    elif _has_unsortable_numbers(texts):
        conversion = f"CAST({column} AS DECIMAL(38))"
    elif any(map(_is_unsortable_date, texts)):
        conversion = f"to_timestamp({column}, 'PATTERN')"
    else:
        return
    raise InvalidRequest(
        f"The ordering column {name} is a STRING with values such as {texts[0]!r}, so older changes could win.",
        effect=NOTHING_WRITTEN,
        fix=f"Convert it with {spell_option('select', f'*, {conversion} AS {column}')}. To compare it as text, add"
        f" {_format_type_option(name, 'STRING')}.",
    )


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
    strings = [name for name in names if sample.schema[name].dataType.typeName() == "string"]
    texts = {name: set(_list_texts(sample, name)) for name in strings if name not in sample.open_formats}
    for word in NULL_WORDS:
        if found := [name for name in texts if word in texts[name]]:
            warnings.append(
                f"{word} is loaded as text in {', '.join(found)}. If it means a missing value in CSV,"
                f" {replace_hint()} and {spell_option('null', word)}."
            )
    if found := [name for name in texts if _has_unread_dates(name, texts[name])]:
        warnings.append(
            f"STRING was chosen for {', '.join(found)}, because not all values were recognized as dates. If they are"
            f" valid and in CSV or JSON files, {replace_hint()} and their patterns as {name_option('date_format')}."
        )
    amounts = [name for name in texts if texts[name] and not is_label_name(name) and not sample.delimiters]
    if found := [name for name in amounts if all(map(compile_java(NUMBER_PATTERN).match, texts[name]))]:
        types = (f"{name} {guess_text_type(name, texts[name], NO_FORMATS).simpleString().upper()}" for name in found)
        warnings.append(
            f"STRING was chosen for {', '.join(found)}, whose numbers are written as strings. To load them as numbers,"
            f" {replace_hint()} and {spell_option('types', ', '.join(types))}."
        )
    if found := [name for name in names if _has_day_numbers(sample, name)]:
        warnings.append(
            f"Numbers are loaded for {', '.join(found)}. If they are a spreadsheet's day numbers, format the cells as"
            f" dates, save the file again, and {replace_hint()}."
        )
    return warnings


def find_stray_texts(sample: Sample, names: Sequence[str]) -> list[str]:
    """Return a warning for each column that a single text has made STRING. Its advice never drops a real value."""
    warnings = []
    for name in names:
        if sample.schema[name].dataType.typeName() != "string":
            continue
        texts = set(_list_texts(sample, name)).difference(NULL_WORDS)
        if not (stray := _find_stray_text(texts)):
            continue
        if compile_java(TOTAL_LABEL).match(stray):
            condition = spell_option("where", f"{quote_identifier(name)} IS DISTINCT FROM {quote_literal(stray)}")
            advice = (
                f"Repeat {name_invocation()} with {spell_option('replace')} and {condition} to skip a total row, which"
                " leaves the type as it is."
            )
        elif _is_placeholder(stray):
            advice = f"If it means a missing value in CSV, {replace_hint()} and {spell_option('null', stray)}."
        else:
            advice = f"If that is a mistake, have it corrected, and {replace_hint()}."
        kind = "dates" if all(map(_is_date_like, texts - {stray})) else "numbers"
        warnings.append(f"STRING was chosen for {name}, which has {kind} except for {stray!r}. {advice}")
    return warnings


def find_mixed_fields(sample: Sample, names: Sequence[str]) -> list[str]:
    """Return a warning for each column in which JSON values of several kinds, such as 5 and "n/a", gave a VARIANT."""
    warnings = []
    for name in names:
        if not (fields := list_variants(sample.schema[name].dataType, name)):
            continue
        if repair := _convert_to_numbers(sample, name):
            text, options = repair
            problem = describe_variants(fields, f"numbers and text such as {text!r}")
            warnings.append(f"{problem} To load numbers, {replace_hint()} and {options}.")
        else:
            warnings.append(
                f"{describe_variants(fields)} For another type, have the values corrected or convert them with"
                f" {name_option('select')}, and {replace_hint()}."
            )
    return warnings


def _convert_to_numbers(sample: Sample, name: str) -> tuple[str, str] | None:
    """Return one of a column's texts and the options that make it numeric, if each text is a number or a placeholder.

    The options turn only those placeholders into NULL, so another text in a later input is rejected and not lost.
    """
    values = [row[name] for row in sample.rows if row.get(name) is not None]
    texts = sorted({value for value in values if isinstance(value, str)})
    placeholders = [text for text in texts if not text or _is_placeholder(text)]
    numbers = parse_numbers([str(value) for value in values if value not in placeholders], NO_FORMATS)
    if not (texts and numbers):
        return None
    column = quote_identifier(name)
    converted = f"string({column})"
    for text in placeholders:
        converted = f"nullif({converted}, {quote_literal(text)})"
    number_type = guess_type(name, numbers).simpleString().upper()
    options = spell_options(select=f"*, {converted} AS {column}", types=f"{column} {number_type}")
    return (placeholders or texts)[0], options


def _find_stray_text(texts: Collection[str]) -> str | None:
    """Return the only text that is unlike a column's numbers or dates, such as the label of a spreadsheet's total."""
    distinct = set(texts)
    for is_usual in (NUMBER_LIKE.fullmatch, _is_date_like):
        others = list(itertools.islice(itertools.filterfalse(is_usual, distinct), 2))
        if len(others) == 1 and len(distinct) > 2:
            return others[0]
    return None


def _is_placeholder(text: str) -> bool:
    return text in NULL_WORDS or PLACEHOLDER.fullmatch(text) is not None


def _is_date_like(text: str) -> bool:
    return bool(re.match(DATE_LIKE, text) or WEEKDAY_FIRST.match(text)) and not _is_placeholder(text)


def _has_empty_part(sample: Sample, name: str) -> bool:
    return any(nested.typeName() == "void" for nested in list_nested_types(sample.schema[name].dataType))


def _has_unread_dates(name: str, texts: Collection[str]) -> bool:
    if texts and is_time_name(name):
        return all(map(_is_date_like, texts))
    return bool(texts) and all(re.match(r"\d\d?[-/]\d\d?[-/]\d{4}\b", text) for text in texts)


def _has_day_numbers(sample: Sample, name: str) -> bool:
    if not (sample.delimiters and is_time_name(name) and is_number(sample.schema[name].dataType.simpleString())):
        return False
    matches = (re.fullmatch(r"(\d{5})([.,]\d+)?", text) for text in _list_texts(sample, name))
    return all(match and int(match[1]) in DAY_NUMBERS for match in matches)


def _list_texts(sample: Sample, name: str) -> list[str]:
    """List a column's values that are not empty, as text."""
    return [str(row[name]) for row in sample.rows if row.get(name) not in (None, "")]


def find_missed_deletes(marker: DeleteMarker, condition: str) -> list[str]:
    """Return a warning if a condition that lists texts of the marker's column lacks one of its words for a delete."""
    match = LISTED_TEXTS.fullmatch(condition.strip())
    convert = {"upper": str.upper, "lower": str.lower}.get((match and match["function"] or "").lower(), str)
    if not match or all(f"'{convert(word)}'" in match["texts"].replace('"', "'") for word in marker.words):
        return []
    return [f"The source seems to mark deletes with {marker.condition}, and not with {condition}."]


def _format_type_option(name: str, type_name: str) -> str:
    return spell_option("types", f"{name} {type_name}")
