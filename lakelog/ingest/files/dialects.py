r"""Quotes and backslash escapes in delimited text: the options of Python's csv module, and the signs of each dialect.

Nothing in a file says whether ``"`` starts a quoted field, or whether ``\n`` is a line break. The source's options
``quote`` and ``escapes`` do. Without them, quotes follow RFC 4180 and backslashes are text.

This module is shipped to executors, so it imports nothing from lakelog.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator
from typing import Literal

# The values of the options.
DOUBLE = "double"
BACKSLASH = "backslash"
NONE = "none"

ESCAPED_NULL = "\\N"
# How databases write NULL in text. Unlike NA or None, these are hardly ever meant as values.
NULL_TEXTS = (ESCAPED_NULL, "NULL")
ESCAPE = re.compile(r"\\(.)", re.DOTALL)
# The escapes of PostgreSQL, MySQL and ClickHouse. Any other character after a backslash stands for itself.
CONTROL_CHARACTERS = {"n": "\n", "r": "\r", "t": "\t", "b": "\b", "f": "\f", "v": "\v", "0": "\0", "Z": "\x1a"}
# The characters that a writer of escapes puts after a backslash.
ESCAPABLE = frozenset([*CONTROL_CHARACTERS, *"N\\\"',;|\t\r\n"])
# C:\new, and \\host\new. With escapes, these would have twice as many backslashes.
WINDOWS_PATH = re.compile(r"(?<![A-Za-z])[A-Za-z]:\\(?!\\)|^\\\\[\w.-]+\\(?!\\)")
QUOTE_OR_ESCAPE = re.compile(r'\\[\\"]|"')


def build_reader(
    lines: Iterable[str], delimiter: str, *, padded: bool, quote: str | None, escapes: str | None
) -> Iterator[list[str]]:
    r"""Split lines into fields. The fields keep their escapes, so that ``\N`` differs from ``\\N``; see `unescape`."""
    has_escapes = escapes == BACKSLASH
    quoting: Literal[0, 3] = csv.QUOTE_NONE if quote == NONE else csv.QUOTE_MINIMAL
    return csv.reader(
        map(_protect_escapes, lines) if has_escapes else lines,
        delimiter=delimiter,
        skipinitialspace=padded,
        quoting=quoting,
        escapechar="\\" if has_escapes else None,
        strict=True,
    )


def _protect_escapes(line: str) -> str:
    """Put an escaped backslash before each escape, because the csv module drops the backslash of an escape."""
    protected = ESCAPE.sub(r"\\\\\g<0>", line)
    # After an escaped line break, the csv module needs a line break to end the record.
    return protected if line.endswith("\n") else protected + "\n"


def unescape(field: str) -> str:
    """Replace a field's backslash escapes with the characters that they stand for."""
    return ESCAPE.sub(lambda match: CONTROL_CHARACTERS.get(match[1], match[1]), field)


def double_quotes(lines: Iterable[str]) -> Iterator[str]:
    """Rewrite the backslash escapes of quoted fields in RFC 4180's form. Elsewhere, a backslash is text."""
    is_quoted = False

    def rewrite(match: re.Match[str]) -> str:
        nonlocal is_quoted
        if is_quoted and match[0] != '"':
            return '""' if match[0] == '\\"' else "\\"
        is_quoted ^= match[0].endswith('"')
        return match[0]

    return (QUOTE_OR_ESCAPE.sub(rewrite, line) for line in lines)


def may_have_escapes(text: str) -> bool:
    """Return whether a writer of escapes could have written all the backslashes in a text."""
    return ESCAPABLE.issuperset(ESCAPE.findall(text)) and not ("\\" in text and WINDOWS_PATH.search(text))


def looks_escaped(field: str, delimiter: str) -> bool:
    r"""Return whether an unquoted field has ``\\``, or between tabs also ``\n``, and no backslash that is plain text.

    Text with another delimiter quotes its line breaks, or escapes the real ones.
    """
    signs = "\\nrt" if delimiter == "\t" else "\\"
    return any(escaped in signs for escaped in ESCAPE.findall(field)) and may_have_escapes(field)


def needs_quotes(line: str, delimiter: str, width: int) -> bool:
    """Return whether a line has the fields of one row only if its quotes enclose a delimiter."""
    if '"' not in line or line.count(delimiter) < width:
        return False
    return re.sub('"[^"]*"', "", line).count(delimiter) == width - 1


def has_several_rows(record: str, delimiter: str, width: int) -> bool:
    """Return whether a record spans lines that each have the fields of a whole row, as between two stray quotes."""
    lines = [line for line in re.split(r"[\r\n]", record) if line]
    return width > 1 and len(lines) > 1 and all(line.count(delimiter) == width - 1 for line in lines)
