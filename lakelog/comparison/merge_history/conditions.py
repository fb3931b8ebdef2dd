"""Parse the condition of a MERGE clause, as a Delta history records it.

That text is not SQL. Spark records its optimized expression, in which ``t.state != 'closed'`` has become
``NOT (state#12 = closed)``: a column has a number in place of its table's alias, and a string has no quotes. delta-rs
and early releases of Delta record SQL. Text that is not understood becomes a single `Test`, and is never an error.

Neither project documents that text. Checked with: Spark 4.1.3 with Delta 4.4.0, and delta-rs 1.8.0.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from lakelog.ingest.columns import fold_name
from lakelog.model.sql_tokens import NAME, STRING, SYMBOL, tokenize

AND = " AND "
OR = " OR "
OPPOSITES = {"=": "!=", "<=>": "IS DISTINCT FROM", "<": ">=", ">": "<=", "IN": "NOT IN", "IS NULL": "IS NOT NULL"}
OPPOSITES |= {negated: plain for plain, negated in OPPOSITES.items()}
SYNONYMS = {"<>": "!=", "==": "=", "IS NOT DISTINCT FROM": "<=>"}
OPERATORS = re.compile(
    r" (IS (?:NOT )?NULL$|(?:<=>|<>|!=|<=|>=|==|=|<|>|IS (?:NOT )?DISTINCT FROM|(?:NOT )?IN)(?= ))", re.IGNORECASE
)
NULL_TEST = re.compile(r"is(not)?null(\(.*\))", re.DOTALL)
EQUAL_NULL = re.compile(r"equal_null(\(.*\))", re.DOTALL)
QUALIFIED = re.compile(r"""'(?:[^']|'')*'|(?<![\w.])([A-Za-z_]\w*)\.(?:`([^`]+)`|"([^"]+)"|([A-Za-z_]\w*))""")
NUMBERED = re.compile(r"\w#\d")
CAST = re.compile(r"(?i)cast\((\w+\([^()]*\)|[^()]*) as \w+(?:\([\d,]+\)|<[^<>]*>)?\)")
PLAIN_VALUE = re.compile(r"(?i)-?[\d.]+|true|false|null|'.*'")
OPERATOR_PARTS = ("<=", ">=", "=>", "<>", "!=", "==")
KEYWORDS = frozenset("AND OR NOT IN IS NULL TRUE FALSE DISTINCT FROM BETWEEN CASE END".split())


class Reference(NamedTuple):
    """A column in a condition.

    Attributes:
        owner: Spark's number for the column, or the alias of its table.
        is_long: Spark has marked the column as a BIGINT.
    """

    name: str
    owner: int | str
    is_long: bool = False


@dataclass(frozen=True)
class Test:
    """A comparison, or with an empty ``operator`` any other condition. Its columns are written ``{0}``, ``{1}``, ..."""

    left: str
    operator: str
    right: str
    references: tuple[Reference, ...]

    def list_tests(self) -> list[Test]:
        """Return the test itself."""
        return [self]

    def list_values(self) -> list[str]:
        """List the constants that a column is compared with, without their quotes."""
        if not self.right or re.search(r"\{\d+\}", self.right):
            return []
        values = self.right[1:-1].split(",") if self.operator.endswith("IN") else [self.right]
        return [value.format().strip().strip("'") for value in values]

    def format(self, spell: Callable[[Reference], str]) -> str:
        """Write the test much as its author did."""
        right = self.right
        if self.list_values():
            is_list = self.operator.endswith("IN")
            values = [value.strip() for value in right[1:-1].split(",")] if is_list else [right]
            right = ", ".join(value if PLAIN_VALUE.fullmatch(value) else f"'{value}'" for value in values)
            right = f"({right})" if is_list else right
        text = " ".join(filter(None, (self.left, self.operator, right)))
        return CAST.sub(r"\1", text).format(*map(spell, self.references))


@dataclass(frozen=True)
class Junction:
    """Conditions that are joined by `AND` or by `OR`."""

    word: str
    parts: tuple[Condition, ...]

    def list_tests(self) -> list[Test]:
        """List the tests at any depth."""
        return [test for part in self.parts for test in part.list_tests()]

    def format(self, spell: Callable[[Reference], str]) -> str:
        """Write the condition much as its author did."""
        return self.word.join(format_operand(part, spell) for part in self.parts)


Condition = Test | Junction


def format_operand(condition: Condition, spell: Callable[[Reference], str]) -> str:
    """Write a condition so that it can follow an AND."""
    return f"({condition.format(spell)})" if isinstance(condition, Junction) else condition.format(spell)


def list_terms(condition: Condition | None) -> Sequence[Condition]:
    """List the parts of a condition that all have to hold."""
    if condition is None:
        return []
    return condition.parts if isinstance(condition, Junction) and condition.word == AND else [condition]


def list_tests(*conditions: Condition | None) -> list[Test]:
    """List the tests of conditions, at any depth."""
    return [test for condition in conditions if condition is not None for test in condition.list_tests()]


def list_references(*conditions: Condition | None) -> list[Reference]:
    """List the columns that conditions read."""
    return list(dict.fromkeys(reference for test in list_tests(*conditions) for reference in test.references))


def list_names(*conditions: Condition | None) -> set[str]:
    """Return the folded names of those columns."""
    return {fold_name(reference.name) for reference in list_references(*conditions)}


def negate(condition: Condition) -> Condition:
    """Return the opposite of a condition, with the NOT moved down to its tests."""
    if isinstance(condition, Junction):
        return Junction(OR if condition.word == AND else AND, tuple(map(negate, condition.parts)))
    if condition.operator:
        return replace(condition, operator=OPPOSITES[condition.operator])
    plain = condition.left.removeprefix("NOT ")
    return replace(condition, left=f"NOT {plain}" if plain == condition.left else plain)


def parse_condition(text: str, columns: Collection[str]) -> Condition:
    """Parse a recorded condition. ``columns`` are the table's, whose names may contain spaces."""
    return _Parser(columns, is_sql=not NUMBERED.search(text)).parse(text)


def parse_option(sql: str) -> Condition:
    """Parse a user's condition on the source's row, such as ``delete_when``."""
    tokens = tokenize(sql)
    text = ""
    for previous, token, following in zip([None, *tokens], tokens, [*tokens[1:], None], strict=False):
        word = token.text
        if token.kind == STRING:
            word = f"'{word[1:-1]}'"
        elif token.word in KEYWORDS:
            word = token.word
        elif token.kind == NAME and following is not None and following.text == "(":
            word = word.lower()
        elif token.kind == NAME:
            word = ".".join([f"s.`{token.path[0]}`", *token.path[1:]])
        # The parser expects the spaces that Spark writes: around an operator, and none inside parentheses.
        is_operator = previous is not None and previous.kind == SYMBOL and previous.text + word in OPERATOR_PARTS
        is_attached = is_operator or word in (")", ",") or text.endswith(("(", "-")) or not text
        text += word if is_attached else f" {word}"
    return _Parser((), is_sql=True).parse(text)


class _Parser:
    def __init__(self, columns: Collection[str], *, is_sql: bool) -> None:
        self._is_sql = is_sql
        names = [*map(re.escape, sorted(columns, key=len, reverse=True)), r"\w+"]
        self._column = QUALIFIED if is_sql else re.compile(rf"(?i)(?<!\w)({'|'.join(names)})#(\d+)(L?)")

    def parse(self, text: str) -> Condition:
        """Parse a condition, and move each NOT down to its tests."""
        text = self._unwrap(text)
        for word in (OR, AND):
            if len(pieces := self._split(text, word)) > 1:
                parts: list[Condition] = []
                for part in map(self.parse, pieces):
                    parts += part.parts if isinstance(part, Junction) and part.word == word else [part]
                return Junction(word, tuple(parts))
        if text.upper().startswith("NOT "):
            return negate(self.parse(text[len("NOT ") :]))
        return self._parse_test(text)

    def _parse_test(self, text: str) -> Test:
        left = text
        operator = ""
        right = ""
        outer = set(self._list_outer_places(text))
        if (null_test := NULL_TEST.fullmatch(text)) and self._unwrap(null_test[2]) != null_test[2]:
            left = null_test[2][1:-1]
            operator = "IS NOT NULL" if null_test[1] else "IS NULL"
        elif (call := EQUAL_NULL.fullmatch(text)) and len(operands := self._split(self._unwrap(call[1]), ", ")) == 2:
            left, right = operands
            operator = "<=>"
        # A comparison with the empty string ends in its operator.
        elif found := next((item for item in OPERATORS.finditer(text) if item.start() in outer), None):
            left = text[: found.start()]
            operator = SYNONYMS.get(found[1].upper(), found[1].upper())
            right = "" if operator.endswith("NULL") else text[found.end() + 1 :] or "''"
        references: list[Reference] = []

        def number(match: re.Match[str]) -> str:
            if match[1] is None:
                return match[0]
            if self._is_sql:
                references.append(Reference(match[2] or match[3] or match[4], match[1].lower()))
            else:
                references.append(Reference(match[1], int(match[2]), bool(match[3])))
            return f"{{{len(references) - 1}}}"

        left, right = (self._column.sub(number, side.replace("{", "{{").replace("}", "}}")) for side in (left, right))
        return Test(left, operator, right, tuple(references))

    def _unwrap(self, text: str) -> str:
        """Remove the parentheses around the whole text."""
        while text.startswith("(") and text.endswith(")") and list(self._list_outer_places(text)) == [0]:
            text = text[1:-1]
        return text

    def _split(self, text: str, word: str) -> list[str]:
        """Split at an AND, OR or comma between two operands. One with no column on a side is a part of a constant."""
        pieces = []
        start = 0
        for place in self._list_outer_places(text):
            if text[place : place + len(word)].upper() == word:
                before = text[start:place]
                is_range = word == AND and before.upper().count(" BETWEEN ") > before.upper().count(AND)
                if not is_range and self._has_column(before) and self._has_column(text[place:]):
                    pieces.append(before)
                    start = place + len(word)
        return [*pieces, text[start:]]

    def _has_column(self, text: str) -> bool:
        return self._is_sql or self._column.search(text) is not None

    def _list_outer_places(self, text: str) -> Iterator[int]:
        """Yield the places outside parentheses, CASE expressions and quoted strings."""
        depth = 0
        pattern = r"\bCASE\b|\bEND\b|."
        for token in re.finditer(f"'[^']*'|{pattern}" if self._is_sql else pattern, text, re.DOTALL):
            if depth <= 0:
                yield token.start()
            depth += (token[0] in ("(", "CASE")) - (token[0] in (")", "END") and depth > 0)
