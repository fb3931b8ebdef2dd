"""The mapping options of an append or a source, which determine how its rows become records."""

from __future__ import annotations

import functools
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, TypeVar

from lakelog.errors import InvalidConfig
from lakelog.model.sql_tokens import STRING, Token, escape_variables, tokenize

MAPPING_OPTIONS = ("select", "where", "delete_when", "preset", "partial", "ignore_nulls")
DMS = "dms"
# The name of a DMS full-load file. A parallel load puts the segment in front. Valid in Python and in Java.
DMS_FULL_LOAD = r"(^|/)(LOAD|[^/]*_LOAD[0-9A-F]{8})[^/]*$"
# The time in the name of a DMS change file.
DMS_TIME = re.compile(r"(\d{8}-\d{9})[^/]*$")
# A call of a function that reads the clock or is random, in SQL or in the text of a Spark plan.
VOLATILE_CALL = re.compile(
    r"(?i)\b(current_(date|time|timestamp)\b(?!#)|(curdate|localtimestamp|now|rand|randn|random|uuid) ?\("
    r"|(unix_timestamp|monotonically_increasing_id) ?\( ?\))"
)
T = TypeVar("T")


@dataclass(frozen=True)
class RowMapping:
    """How input rows become records. All expressions are Spark SQL over the input's columns.

    Attributes:
        select: The columns to keep, one expression each. Empty keeps all columns.
        where: The condition for rows to keep.
        delete_when: The condition for rows that are deletes.
        preset: ``dms`` for files written by AWS Database Migration Service.
        partial: An absent column keeps the key's current value.
        ignore_nulls: So does a NULL. Implies ``partial``.
        optional: Input columns that are NULL if a table lacks them. Only a backfill sets this, for older files.
    """

    select: tuple[str, ...] = ()
    where: str | None = None
    delete_when: str | None = None
    preset: str | None = None
    partial: bool = False
    ignore_nulls: bool = False
    optional: tuple[str, ...] = field(default=(), repr=False)

    @classmethod
    def of(
        cls,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
        preset: str | None = None,
        partial: bool | None = None,
        ignore_nulls: bool | None = None,
        *,
        prefix: str = "",
    ) -> RowMapping:
        """Validate a user's options without Spark. ``prefix`` goes before option names in errors.

        Raises:
            InvalidConfig: An option has the wrong type, is empty, or is not computed from a single row.
        """
        expressions: list[str] = []
        if select is not None:
            for text in select if isinstance(select, (list, tuple)) and select else [select]:
                expressions += _split_expressions(_validate_sql(f"{prefix}select", text))
        for expression in expressions:
            _validate_sql(f"{prefix}select", expression)
        for option, condition in (("where", where), ("delete_when", delete_when)):
            if condition is not None:
                _validate_sql(prefix + option, condition)
        if preset not in (None, DMS):
            raise InvalidConfig(f"{prefix}preset must be {DMS!r}, got {preset!r}.", setting=f"{prefix}preset")
        for option, flag in (("partial", partial), ("ignore_nulls", ignore_nulls)):
            if flag is not None and not isinstance(flag, bool):
                raise InvalidConfig(f"{prefix}{option} must be true or false, got {flag!r}.", setting=prefix + option)
        return cls(
            select=tuple(map(escape_variables, expressions)),
            where=where and escape_variables(where),
            delete_when=delete_when and escape_variables(delete_when),
            preset=preset,
            partial=bool(partial or ignore_nulls),
            ignore_nulls=bool(ignore_nulls),
        )

    def __bool__(self) -> bool:
        return bool(self.arguments())

    @property
    def transforms(self) -> bool:
        """Whether there are expressions or a preset to apply."""
        return bool(self.expressions or self.preset)

    def arguments(self) -> dict[str, Any]:
        """Return the options that are set, as keyword arguments of `Topic.append`."""
        return {name: value for name, value in asdict(self).items() if value}

    @property
    def expressions(self) -> list[str]:
        """All the SQL expressions."""
        return [expression for expression in (self.delete_when, self.where, *self.select) if expression]

    @property
    def computed(self) -> list[str]:
        """The select expressions that do more than keep or rename columns."""
        return [item for item in self.select if not item.startswith("*") and not parse_rename(item)]

    def trace_volatile(self, inputs: Collection[str]) -> list[str]:
        """List the output columns that depend on the clock, on random values, or on the volatile ``inputs``."""
        readable = set(map(str.lower, inputs))
        outputs = {name.lower(): name for name in inputs if self.keeps_all_columns}
        for item in self.select:
            if name := parse_output_name(item):
                code = " ".join(token.text for token in tokenize(item) if token.kind != STRING)
                outputs.pop(name.lower(), None)
                if VOLATILE_CALL.search(code) or any(path[0].lower() in readable for path in find_references(item)):
                    readable.add(name.lower())
                    outputs[name.lower()] = name
        return list(outputs.values())

    def list_earlier(self, expression: str, columns: Collection[str]) -> list[str]:
        """List the items of ``select`` whose results an item reads, directly or through others, in their order.

        As in Spark, a name means an earlier result only if it is none of the input's ``columns``.
        """
        if expression not in self.select:
            return []
        inputs = set(map(str.lower, columns))
        wanted = {path[0].lower() for path in find_references(expression)} - inputs
        earlier: list[str] = []
        for item in reversed(self.select[: self.select.index(expression)] if wanted else ()):
            if parse_output_name(item).lower() in wanted:
                earlier.insert(0, item)
                wanted |= {path[0].lower() for path in find_references(item)} - inputs
        return earlier

    @property
    def keeps_all_columns(self) -> bool:
        """Whether columns pass through without being named."""
        return not self.select or any(item.startswith("*") for item in self.select)

    @property
    def excluded(self) -> set[str]:
        """The lowercase names of the columns that ``* EXCEPT`` drops and no other expression reads."""
        stars = [item for item in self.select if item.startswith("*")]
        if len(stars) != 1:
            return set()
        others = find_references(*(item for item in self.expressions if item not in stars))
        dropped = {path[0].lower() for path in find_references(*stars) if len(path) == 1}
        return dropped - {path[0].lower() for path in others}

    def trace_columns(self, targets: Mapping[str, T]) -> dict[str, T]:
        """Rekey a topic's columns by the input columns that reach them unchanged. Computed columns are left out."""
        renames = [names for item in self.select if (names := parse_rename(item))]
        assigned = {name for item in self.computed for name in tokenize(item)[-1].path[-1:]}
        assigned |= {output for _, output in renames}
        unchanged = {name: value for name, value in targets.items() if name not in assigned}
        return unchanged | {source: targets[output] for source, output in renames if output in targets}

    def is_full_load(self, path: str) -> bool:
        """Return whether a file is part of a full load, which goes before change files."""
        return self.preset == DMS and re.search(DMS_FULL_LOAD, path) is not None

    def rank_file(self, path: str) -> tuple[bool, str]:
        """Return the sort key that takes precedence over a file's path.

        DMS change files go by the time in their name, because their folders may be named day first or month first.
        """
        time = DMS_TIME.search(path) if self.preset == DMS else None
        return not self.is_full_load(path), time[1] if time else ""


def find_references(*expressions: str | None) -> list[tuple[str, ...]]:
    """List the dotted names that expressions may read. Keywords are included; functions and aliases are not."""
    paths = []
    for expression in expressions:
        tokens = tokenize(expression or "")
        words = ["", *(token.word for token in tokens), ""]
        for index, token in enumerate(tokens):
            if token.path and "AS" not in words[index : index + 2] and words[index + 2] != "(":
                paths.append(token.path)
    return paths


@functools.lru_cache(maxsize=4096)
def parse_output_name(expression: str) -> str:
    """Return the name of the column that a select item produces, or an empty string if it does not end in a name."""
    return "".join(tokenize(expression)[-1].path[-1:])


def parse_rename(expression: str) -> tuple[str, str] | None:
    """Return the input and output names of ``column`` or ``column AS name``, or None for any other expression."""
    path, output = _parse_column(tokenize(expression)) or ((), "")
    return (path[0], output) if len(path) == 1 else None


def parse_lift(expression: str) -> tuple[tuple[str, ...], str | None] | None:
    """Return the path and output name of ``a.b`` or ``a.b AS name``, the path and None for ``a.*``, or else None."""
    tokens = tokenize(expression)
    if [token.word for token in tokens[1:4]] in ([".", "*"], [".", "*", "EXCEPT"]) and tokens[0].path:
        return tokens[0].path, None
    path, output = _parse_column(tokens) or ((), "")
    return (path, output) if len(path) > 1 else None


def split_conjuncts(condition: str) -> list[str]:
    """Split a condition at its top-level ANDs. A condition with a top-level OR is a single term."""
    terms = []
    depth = 0
    start = 0
    in_between = False
    for token in tokenize(condition):
        word = token.word
        depth += (word in ("(", "[", "CASE")) - (word in (")", "]", "END"))
        # A negative depth means that END is a column name here.
        if depth < 0 or (word == "OR" and not depth):
            return [condition]
        if depth:
            continue
        if word == "AND" and not in_between:
            terms.append(condition[start : token.start].strip())
            start = token.end
        in_between = word == "BETWEEN" or (in_between and word != "AND")
    return [condition] if depth else [*terms, condition[start:].strip()]


def _parse_column(tokens: Sequence[Token]) -> tuple[tuple[str, ...], str] | None:
    """Return the path and the output name of a column or a field, with or without an alias."""
    if len(tokens) == 3 and tokens[1].word == "AS":
        tokens = [tokens[0], tokens[2]]
    if len(tokens) not in (1, 2) or not tokens[0].path or any(len(alias.path) != 1 for alias in tokens[1:]):
        return None
    return None if tokens[0].word in ("NULL", "TRUE", "FALSE", "NOT") else (tokens[0].path, tokens[-1].path[-1])


def _split_expressions(sql: str) -> Iterator[str]:
    """Split a select list at the commas outside brackets, strings and comments."""
    depth = start = 0
    for token in tokenize(sql):
        depth += (token.text in ("(", "[")) - (token.text in (")", "]"))
        if token.text == "," and not depth:
            yield sql[start : token.start].strip()
            start = token.end
    yield sql[start:].strip()


def _validate_sql(option: str, sql: object) -> str:
    if not isinstance(sql, str) or not tokenize(sql):
        raise InvalidConfig(f"{option} must be a Spark SQL expression, got {sql!r}.", setting=option)
    words = [token.word for token in tokenize(sql)]
    # Both shuffle the rows, and input order decides which record of a key is the latest.
    if {("OVER", "("), ("(", "SELECT")} & set(zip(words, words[1:], strict=False)):
        raise InvalidConfig(
            f"{option} cannot use a window function or a subquery: {sql}.",
            fix='Write it as a PySpark function, and give the source transform = "module:function". Without a source,'
            " append the DataFrame that it returns.",
            setting=option,
        )
    return sql
