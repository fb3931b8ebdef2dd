"""The input options, declared once for the CLI, jobs and lakelog.toml, and their validation."""

from __future__ import annotations

import codecs
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.errors import InvalidRequest
from lakelog.model.options import Option, list_options, option
from lakelog.model.text import choose_hint
from lakelog.model.toml_tables import NonEmpty

THOUSANDS_SEPARATORS = (",", ".", " ", "'", "_", "\u00a0", "\u202f", "\u2019")
# A symbol is dropped from numbers, so it cannot be a digit, a sign or a separator.
CURRENCY_SYMBOL = r"[^\d\s.,()+\u2212-]+\.?"
# Text that every usable encoding can round-trip.
SAMPLE = 'key,"value"\n'


def format_option(name: str, value: object) -> str:
    """Format an option for a message, as a Python argument or as a command-line flag."""
    flag = f"--{name.replace('_', '-')}"
    return choose_hint(f"{name}={value!r}", flag if value is True else f"{flag} {value!r}")


@dataclass(frozen=True)
class ValueFormats:
    """How a file writes dates, timestamps and numbers as text. A format is one or more Spark datetime patterns."""

    date_format: str | Sequence[str] | None = option(
        None, "Date pattern, for example dd/MM/yyyy. Repeatable.", kind=list, metavar="PATTERN"
    )
    timestamp_format: str | Sequence[str] | None = option(
        None, "Timestamp pattern, for example 'dd/MM/yyyy HH:mm'. Repeatable.", kind=list, metavar="PATTERN"
    )
    decimal_comma: bool = option(False, "Numbers have a decimal comma, as in 19,90.")
    thousands_separator: str | None = option(
        None, "The character that groups digits, for example ',' in 1,250.50.", metavar="CHAR"
    )
    accounting_signs: bool = option(False, "Negative numbers may be (42.10), 42.10- or have a typographic minus.")
    currency_symbol: str | None = option(
        None, "The text that may precede or follow a number, such as '$' or EUR.", metavar="TEXT"
    )

    def __post_init__(self) -> None:
        for name, example in (("date_format", "dd/MM/yyyy"), ("timestamp_format", "dd/MM/yyyy HH:mm:ss")):
            given = getattr(self, name)
            if given is None:
                continue
            patterns = tuple(given) if isinstance(given, (list, tuple)) else (given,)
            if not patterns or not all(isinstance(pattern, str) and pattern.strip() for pattern in patterns):
                raise InvalidRequest(f"{format_option(name, given)}: must be a pattern, for example {example!r}.")
            object.__setattr__(self, name, patterns if len(patterns) > 1 else patterns[0])
        for name in ("decimal_comma", "accounting_signs"):
            if not isinstance(getattr(self, name), bool):
                raise InvalidRequest(f"{name}={getattr(self, name)!r}: must be True or False.")
        symbol = self.currency_symbol
        if symbol is not None and not (isinstance(symbol, str) and re.fullmatch(CURRENCY_SYMBOL, symbol)):
            raise InvalidRequest(f"{format_option('currency_symbol', symbol)}: must be a symbol or code, such as EUR.")
        separator = format_option("thousands_separator", self.thousands_separator)
        if self.thousands_separator not in (None, *THOUSANDS_SEPARATORS):
            raise InvalidRequest(f"{separator}: must be a comma, a period, a space, an apostrophe or an underscore.")
        if self.thousands_separator == ("," if self.decimal_comma else "."):
            raise InvalidRequest(
                f"{separator}: this is also the decimal separator."
                f" {'Leave out' if self.decimal_comma else 'Add'} {format_option('decimal_comma', True)}."
            )

    def list_patterns(self, name: str) -> list[str]:
        """List the patterns of ``date_format`` or ``timestamp_format``."""
        given = getattr(self, name)
        return [given] if isinstance(given, str) else list(given or ())


def parse_columns(columns: object) -> tuple[str, ...] | None:
    """Return the names in the ``columns`` option. Raises `InvalidRequest` if one is empty or repeated."""
    if columns is None:
        return None
    items = columns.split(",") if isinstance(columns, str) else columns
    names = (
        [item.strip() if isinstance(item, str) else "" for item in items] if isinstance(items, (list, tuple)) else []
    )
    if not names or not all(names) or len({name.lower() for name in names}) < len(names):
        raise InvalidRequest(f"{format_option('columns', columns)}: must name each column once, for example 'id,item'.")
    return tuple(names)


@dataclass(frozen=True)
class CsvOptions:
    """CSV reader options. ``null`` is the unquoted text for NULL; None means an empty field, where that is safe."""

    delimiter: str | None = option(
        None, "CSV delimiter, for example ';' or '\\t' (tab). Default: detected.", metavar="CHAR"
    )
    encoding: str | None = option(
        None, "The encoding of CSV files without a byte order mark, such as cp1252. Default: utf-8.", metavar="NAME"
    )
    null: str | None = option(
        None,
        "The unquoted CSV text that means NULL; '' for an empty field. In a key,value file, a NULL value is a delete.",
        metavar="TEXT",
        toml=str,
    )
    skip_lines: int | None = option(
        None, "Number of lines above the CSV header. Default: detected.", metavar="N", minimum=0
    )
    columns: tuple[str, ...] | None = option(
        None,
        "The columns of CSV files that have no header, separated by commas.",
        kind=str,
        metavar="NAMES",
        toml=(NonEmpty, list),
    )
    quote: str | None = option(
        None,
        "Whether double quotes enclose CSV fields, or are text. Default: double, with a stop if that merges rows.",
        metavar="double|none",
        choices=("double", "none"),
    )
    escapes: str | None = option(
        None,
        "Whether a backslash in CSV starts an escape, as in PostgreSQL's text format. Default: none, with a stop if a"
        " value looks escaped.",
        metavar="backslash|none",
        choices=("backslash", "none"),
    )

    def __post_init__(self) -> None:
        object.__setattr__(self, "columns", parse_columns(self.columns))

    def check(self) -> None:
        """Raise `InvalidRequest` if an option is invalid."""
        from lakelog.ingest.files.detection import choose_codec

        for name in ("quote", "escapes"):
            choices = FILE_OPTIONS[name].choices
            if getattr(self, name) not in (None, *choices):
                raise InvalidRequest(f"{format_option(name, getattr(self, name))}: must be {' or '.join(choices)}.")
        if self.delimiter == "\\" and self.escapes == "backslash":
            raise InvalidRequest(f"{format_option('escapes', self.escapes)}: the backslash is the delimiter.")
        is_character = isinstance(self.delimiter, str) and len(self.delimiter) == 1 and self.delimiter not in '"\r\n'
        if self.delimiter is not None and not is_character:
            raise InvalidRequest(
                f"{format_option('delimiter', self.delimiter)}: must be one character other than a quote or a line"
                " break, for example ';'."
            )
        if not isinstance(self.null, (str, type(None))):
            raise InvalidRequest(f"{format_option('null', self.null)}: must be a string, the text that means NULL.")
        if self.skip_lines is not None and (type(self.skip_lines) is not int or self.skip_lines < 0):
            raise InvalidRequest(
                f"{format_option('skip_lines', self.skip_lines)}: must be the number of lines above the header."
            )
        if self.encoding is None:
            return
        try:
            # Decode as the reader does, which rejects codecs that are not for text or are not incremental.
            encoded = SAMPLE.encode(self.encoding)
            decoded = codecs.getincrementaldecoder(choose_codec(self.encoding)[0])("surrogateescape").decode(
                encoded, True
            )
        except (LookupError, TypeError, ValueError):
            decoded = None
        if decoded != SAMPLE:
            raise InvalidRequest(
                f"{format_option('encoding', self.encoding)}: there is no such text encoding. Use, for example, utf-8,"
                " cp1252 or utf-16."
            )


@dataclass(frozen=True)
class FileFormat:
    """How files are written. Each `option` of this class and its two parts is one of the `FILE_OPTIONS`."""

    form: str | None = option(None, "File format. Default: by extension.", name="format", metavar="ndjson|csv|parquet")
    record_path: str | None = option(
        None, "The array of records inside a JSON object: data, or result.items.", metavar="PATH"
    )
    csv: CsvOptions = CsvOptions()
    formats: ValueFormats = ValueFormats()

    def check(self) -> None:
        """Raise `InvalidRequest` if an option is invalid."""
        self.csv.check()
        path = self.record_path
        if path is not None and not (isinstance(path, str) and path):
            raise InvalidRequest(f"{format_option('record_path', path)}: must name an array, such as 'data'.")


def _by_name(*options: Option) -> dict[str, Option]:
    return {item.name: item for item in options}


FILE_OPTIONS = list_options(FileFormat, CsvOptions, ValueFormats)
# All options of an append, in the order of the help.
INPUT_OPTIONS = _by_name(
    Option("mirror", bool, None, "Keep Kafka's partitions, offsets and timestamps."),
    Option("resync", bool, None, "Delete the keys that the Kafka topic no longer has."),
    Option(
        "decode",
        str,
        "FORMAT",
        "Decode messages as json, avro, protobuf, connect, debezium, mongodb, maxwell, canal, ogg, dms or dynamodb, or"
        " per side: key=json,value=avro:FILE. Add decoder options as ,NAME=VALUE.",
        # An empty value would mean no decoding.
        may_be_empty=False,
    ),
    Option("select", list, "SQL", "Columns to keep, rename or cast: 'order_id AS id, item'. Repeatable."),
    Option("where", str, "SQL", "Read only the rows that match."),
    Option("delete_when", str, "SQL", "Treat matching rows as deletes."),
    Option("preset", str, "dms", "Read AWS DMS files: LOAD* first, and Op = 'D' is a delete.", ("dms",)),
    Option("partial", bool, None, "An absent column keeps the key's current value."),
    Option("ignore_nulls", bool, None, "An absent column and a NULL both keep the current value."),
    *FILE_OPTIONS.values(),
    Option(
        "file_order",
        str,
        "path|given",
        "Load the files sorted by path (default), or as given. A source has its own file_order in lakelog.toml.",
        ("path", "given"),
    ),
)
# The options that only a Kafka source has.
KAFKA_OPTIONS = ("mirror", "resync")


def parse_value(name: str, value: Any) -> Any:
    """Return what a user means by an option's value. A tab is hard to type, so ``\\t`` stands for it."""
    if name.endswith("_format") and isinstance(value, list) and len(value) == 1:
        return value[0]
    return "\t" if name == "delimiter" and value == "\\t" else value


def select_file_options(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `FILE_OPTIONS` among a public function's arguments, given its ``locals()``."""
    return {name: arguments[name] for name in FILE_OPTIONS if name in arguments}
