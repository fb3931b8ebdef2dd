"""Read text as a declared type, for every input format. Spark's own casts silently truncate, complete or guess."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from lakelog.ingest.options import ValueFormats, format_option
from lakelog.ingest.values import numbers, times
from lakelog.model.hints import locate_source_option, name_option, spell_option
from lakelog.model.problems import MISMATCH_PREFIX
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint

if TYPE_CHECKING:
    from pyspark.sql import Column

NO_FORMATS = ValueFormats()
TOO_MANY_PLACES = "it has more decimal places than that"
# How R, spreadsheets, databases and Python write a missing value. JSON strings, which are quoted, do not match.
MISSING = r'(?<!")(NA|#?N/A|n/a|NULL|null|None|NaN|nan|NaT|\\N)'


def is_exact_number(type_name: str) -> bool:
    """Return whether a type is an integer or a decimal."""
    return type_name in numbers.INTEGERS or type_name.startswith("decimal")


def is_number(type_name: str) -> bool:
    """Return whether a type is numeric."""
    return is_exact_number(type_name) or type_name in numbers.FLOATS


def is_parsed(type_name: str) -> bool:
    """Return whether a type is parsed from text: a number, a boolean, a date or a timestamp."""
    return is_number(type_name) or type_name in (*times.DATETIME_PATTERNS, "boolean")


def has_usual_spelling(type_name: str, formats: ValueFormats) -> bool:
    """Return whether a type is parsed from text, and no stated format changes how `canonical` would read it."""
    if type_name in times.DATETIME_PATTERNS:
        return formats.date_format is None and formats.timestamp_format is None
    return not numbers.has_separators(formats) if is_number(type_name) else type_name == "boolean"


def parse_text(text: Column, type_name: str, formats: ValueFormats | None) -> Column:
    """Parse text as a number, boolean, date or timestamp. The result is NULL unless there is one lossless reading.

    ``formats`` is None for text that Spark produced from a typed value.
    """
    stated = formats or NO_FORMATS
    if type_name in times.DATETIME_PATTERNS:
        return times.parse_time(text, type_name, stated)
    if not is_number(type_name):
        return text.try_cast(type_name)
    text = numbers.normalize_number(text, stated)
    if type_name in numbers.FLOATS:
        return numbers.parse_float(text, type_name)
    if type_name in numbers.INTEGERS:
        ambiguous = numbers.ABBREVIATED
        if formats is not None and not numbers.has_separators(formats):
            ambiguous += f"|{numbers.ONE_OR_THOUSAND}"
        return numbers.parse_integer(text, type_name, ambiguous=ambiguous)
    precision, scale = type_name.removeprefix("decimal").strip("()").split(",")
    return numbers.parse_decimal(text, int(precision), int(scale))


def describe_mismatch(name: Column, text: Column, type_name: str, formats: ValueFormats | None) -> Column:
    """Build the problem ``NAME should be TYPE but is TEXT``, with a hint if one applies. ``text`` may be JSON."""
    quoted = F.substring(text, 1, 60)
    if hints := list_hints(type_name, formats):
        # The hints are appended, and one replacement removes all but the first that applies. Separate conditions
        # would make the code that Spark compiles for each column several times larger.
        choices = [
            rf'("?\s*(?:{pattern})\s*"?)(?:\x00[^\x00]*){{{index}}}\x00(?<hint{index}>[^\x00]*)'
            for index, pattern in enumerate(hints)
        ]
        quoted = F.regexp_replace(
            F.concat(quoted, F.lit("".join(f"\0: {hint}" for hint in hints.values()))),
            rf"(?s)\A(?=([^\x00]*))(?:{'|'.join(choices)})?.*",
            "$1" + "".join(f"${{hint{index}}}" for index in range(len(hints))),
        )
    return F.concat(F.lit(MISMATCH_PREFIX), name, F.lit(f" should be {type_name} but is "), quoted)


def list_hints(type_name: str, formats: ValueFormats | None) -> dict[str, str]:
    """Map patterns of rejected text to the reason, or to the option that decides. The first full match applies."""
    hints = {}
    if formats is not None:
        hints[MISSING] = (
            f"if a CSV file writes missing values like this, pass that text as {choose_hint('null=', '--null')}"
        )
    if type_name in times.DATETIME_PATTERNS:
        return hints | _list_time_hints(type_name, formats or NO_FORMATS)
    if not is_number(type_name):
        return hints if type_name == "boolean" else {}
    comma = format_option("decimal_comma", True)
    grouping = format_option("thousands_separator", ",")
    european = f"{comma} and {format_option('thousands_separator', '.')}"
    if type_name.startswith("decimal"):
        scale = type_name.rstrip(")").partition(",")[2]
        point = "," if formats and formats.decimal_comma else "."
        hints[rf"[+-]?(\d*[{point}]\d{{{scale}}}0*[1-9]\d*([eE]\+?\d)?|[\d.]+[eE]-\d+)"] = TOO_MANY_PLACES
    if formats is None:
        return hints | {"NaN": "for missing values in pandas, use a nullable type, as in astype('Int64')"}
    if type_name in numbers.INTEGERS:
        hints[numbers.ABBREVIATED] = "a spreadsheet may have rounded it; export the column with all its digits"
    if not formats.currency_symbol:
        priced = rf"[(\u2212-]?(?:{numbers.CURRENCY})[^\x00]+|[^\x00]+(?:{numbers.CURRENCY})\)?"
        hints[priced] = f"if all amounts are in that currency, give its symbol as {name_option('currency_symbol')}"
    if not formats.accounting_signs:
        signed = rf"(?=[^\x00]*\d)(?:{numbers.ACCOUNTING_SIGN})"
        hints[signed] = f"if it is negative, specify {spell_option('accounting_signs')}"
    if numbers.has_separators(formats):
        return hints | {r"[+-]?\d+([^\w\x00]\d+)+": "check the decimal and thousands separators that you specified"}
    return hints | {
        numbers.ONE_OR_THOUSAND: f"if the period groups thousands, specify {european}, otherwise {grouping}",
        r"[+-]?[1-9]\d{0,2},\d{3}": f"specify either {comma} or {grouping}",
        r"[+-]?\d+,\d+": f"specify {comma}",
        r"[+-]?\d+(,\d+)+(\.\d+)?": f"specify {grouping}",
        r"[+-]?[1-9]\d{0,2}(\.\d{3})+(,\d+)?": f"if the period groups thousands, specify {european}",
        r"[+-]?\d+([ \xa0\u202f]\d{3})+,\d+": f"specify {comma} and {format_option('thousands_separator', ' ')}",
        r"[+-]?\d+([ \xa0\u202f]\d{3})+(\.\d+)?": f"specify {format_option('thousands_separator', ' ')}",
        r"[+-]?\d+(['\u2019]\d{3})+([.,]\d+)?": "specify " + format_option("thousands_separator", "'"),
    }


def _list_time_hints(type_name: str, formats: ValueFormats) -> dict[str, str]:
    option = "date_format" if type_name == "date" else "timestamp_format"
    rest = r"[^\x00]*"
    hints = {}
    if type_name == "date":
        hints[rf"{times.DATE_PATTERN}[ T](?=\d+:)[0:.]*[1-9]{rest}"] = "it has a time of day"
    else:
        hints[f"{rest}{times.NANOSECONDS}{rest}"] = "it has nanoseconds, but timestamps store microseconds"
        hints[rf"{rest}:[\d.]+ ?{times.ABBREVIATION}"] = (
            "three-letter time zones are ambiguous, use an offset (+01:00) or a region (Europe/London)"
        )
    if times.choose_patterns(type_name, formats):
        return hints | {rest: _advise_another_pattern(option, formats)}
    return hints | {
        r"\d{5}(\.\d+)?": "if it is a spreadsheet's day number, format the cells as dates and save the file again",
        r"-?\d+(\.\d+)?": f"if it counts from 1970, specify {format_option(option, 'epoch_millis')} (as pandas"
        " writes it), epoch_seconds or epoch_micros",
        r"\d+/\d+/\d{4} \d+:\d+ [AP]M": _suggest_formats("timestamp_format", " h:mm a"),
        r"\d+/\d+/\d{4} \d+:\d+:\d+ [AP]M": _suggest_formats("timestamp_format", " h:mm:ss a"),
        # A date format also reads timestamps, with or without seconds.
        rf"(?!{times.DATE_PATTERN})\w+[-/. ]\w+[-/. ]\d{rest}": _suggest_formats("date_format", ""),
    }


def _advise_another_pattern(option: str, formats: ValueFormats) -> str:
    stated = next(name for name in (option, "date_format", "timestamp_format") if formats.list_patterns(name))
    patterns = formats.list_patterns(stated)
    reason = f"it does not match the format {' or '.join(patterns)}"
    if len(patterns) > 1:
        reason += ", or they read it differently"
    extended = [*patterns, "PATTERN"]
    return f"{reason}; to accept several, " + choose_hint(
        f"pass {stated} = {json.dumps(extended, ensure_ascii=False)}",
        f"repeat {name_option(stated)}, or set {locate_source_option(stated, extended)}",
    )


def _suggest_formats(option: str, clock: str) -> str:
    return f"specify its format, for example {format_option(option, f'd/M/yyyy{clock}')} or 'M/d/yyyy{clock}'"


def escape_invalid_utf8(text: Column) -> Column:
    """Return a string unchanged if it is valid UTF-8, otherwise its bytes as ``{"hex": "…"}``."""
    as_hex = F.concat(F.lit('{"hex": "'), F.lower(F.hex(text)), F.lit('"}'))
    return F.when(F.is_valid_utf8(text), text).otherwise(as_hex)
