"""Recognize the columns that mark deletes, and their values. ``init`` proposes conditions, and loads check them."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.model.change_feeds import find_feed
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.proposals import INTEGER_TYPES, TIME_TYPES, Rows, is_loader_column, split_words

# The patterns match names in the form of `split_words`.
OPERATION_NAME = re.compile(
    r"((cdc|change|sys_change|dml|row|record|header_change)_)?(op|oper|operation|action)(_type|_code|_flag)?"
    r"|change_type|(.*_)?(change_?mode|change_operation|dml_?type|cdc_(type|flag|operation))|row_?kind"
)
DELETED_NAME = re.compile(
    r"(?P<subject>.*_)?(deleted|removed|(?<=is_)delete|^delete|^deletion)"
    r"(?P<time>_at|_on|_date|_time|_date_time|_ts|_timestamp)?(_utc)?(_flag|_ind|_indicator)?"
)
# The subjects that mean the row itself. A column such as photo_deleted is about something else.
ROW_SUBJECT = re.compile(r"((is|was|soft|hard|row|record|cdc|date|time)_)*")
# The structs in which an event has its row.
WRAPPER_NAMES = ("after", "data", "payload", "record", "row")
NEGATED = re.compile(r"(^|_)(not|non|un)_")
DELETE_WORDS = ("d", "del", "delete", "deleted", "remove", "removed", "-d")
INSERT_WORDS = ("i", "c", "r", "insert", "inserted", "create", "created", "add", "+i")
UPDATE_WORDS = ("u", "update", "updated", "upsert", "modify", "update_preimage", "update_postimage")
TRUE_WORDS = ("1", "t", "true", "y", "yes")
FALSE_WORDS = ("0", "f", "false", "n", "no")
# What a time of deletion holds for a live row, if not NULL. Valid in Python and in Java.
NO_TIME = (
    r"(?i)^\s*(|0|0\.0+|-1|-|null|\\{1,2}N|none|nil|nan|nat|n/?a|false"
    r"|(0000|0001|1753|1899|1900|2999|9999)-.*|1970-01-01.*)\s*$"
)


class DeleteMarker(NamedTuple):
    """A column that marks deletes, and the SQL condition on it.

    Attributes:
        words: The texts that the condition lists as deletes.
        live: For a condition that deletes every other value, the texts of live rows besides NULL.
        doubt: Why the sample does not support the condition, if it does not.
        parent: The struct that has the column, if any.
    """

    column: str
    condition: str
    words: tuple[str, ...] = ()
    live: tuple[str, ...] | None = None
    doubt: str = ""
    parent: str | None = None

    def read(self, row: Mapping[str, Any]) -> str | None:
        """Return the column's value in a row, as text."""
        fields = row.get(self.parent) if self.parent else row
        value = fields.get(self.column) if isinstance(fields, Mapping) else None
        return None if value is None else str(value)

    def marks(self, row: Mapping[str, Any]) -> bool:
        """Return whether the condition holds for a row."""
        text = self.read(row)
        if text is None:
            return False
        if self.live is not None:
            return text not in self.live
        return text in self.words if self.words else text.lower() in TRUE_WORDS


def find_markers(
    types: Mapping[str, str], rows: Rows, *, topic: str = "", parent: str | None = None
) -> list[DeleteMarker]:
    """List the columns that may mark a row as deleted. ``types`` has each column's Spark type name.

    With ``parent``, the types are those of that struct's fields.
    """
    markers = []
    for name, type_name in types.items():
        if type_name.startswith(("struct", "array", "map")):
            continue
        column = ".".join(quote_column(part) for part in (parent, name) if part)
        blank = DeleteMarker(name, column, parent=parent)
        if _match_deleted(name):
            marker = _read_flag(blank, type_name, rows, topic)
        elif type_name == "string" or find_feed([name]):
            marker = _read_operations(blank, rows)
        else:
            marker = None
        if marker is not None:
            markers.append(marker)
    return markers


def list_delete_words(name: str, condition: str = "") -> list[str]:
    """List the lowercase texts that usually mean a delete in a column, given its name and any condition on it."""
    if feed := find_feed([name]):
        return [feed.delete.lower()]
    if OPERATION_NAME.fullmatch(split_words(name)):
        return list(DELETE_WORDS)
    if is_deleted_name(name):
        # Access and Visual Basic write true as -1.
        return [*TRUE_WORDS, "-1"] if not condition or tests_for_one(condition) else list(TRUE_WORDS)
    listed = [word for word in DELETE_WORDS if f"'{word}'" in condition.lower().replace('"', "'")]
    # This word may have been guessed from the word for an insert.
    return [*listed, "remove"] if "delete" in listed else listed


def tests_for_one(condition: str) -> bool:
    """Return whether a condition on a flag ends in ``= 1``, and so misses a -1."""
    return re.search(r"(?<![!<>=])==?\s*1\s*$", condition) is not None


def is_metadata(name: str) -> bool:
    """Return whether a struct's name says that it has facts about its row."""
    return name.lower().endswith(("meta", "metadata"))


def describes_row(name: str) -> bool:
    """Return whether a struct holds the row itself or facts about it, as opposed to a related row."""
    return is_metadata(name) or name.lower() in (*WRAPPER_NAMES, "cdc", "header", "_airbyte_data")


def is_deleted_name(name: str, topic: str = "") -> bool:
    """Return whether a column's name says that its row is deleted, or when."""
    match = _match_deleted(name)
    if match is None:
        return False
    subject = (match["subject"] or "").removeprefix(f"{topic.removesuffix('s')}_")
    return is_loader_column(name) or ROW_SUBJECT.fullmatch(subject) is not None


def is_deletion_time(name: str, type_name: str) -> bool:
    """Return whether a column that marks deletes holds their time, as opposed to a flag."""
    match = _match_deleted(name)
    if match is None or type_name == "boolean":
        return False
    return type_name.startswith(TIME_TYPES) or bool(match["time"]) or match["subject"] in ("date_", "time_")


def _match_deleted(name: str) -> re.Match[str] | None:
    words = split_words(name)
    return None if NEGATED.search(words) else DELETED_NAME.fullmatch(words)


def _list_texts(marker: DeleteMarker, rows: Rows) -> list[str]:
    return sorted({text for text in map(marker.read, rows) if text is not None})


def _read_operations(marker: DeleteMarker, rows: Rows) -> DeleteMarker | None:
    """Read a column of operations. Without a fitting name, all its words must be operations, and more than a letter."""
    texts = [text for text in _list_texts(marker, rows) if text]
    deletes = [text for text in texts if text.lower() in DELETE_WORDS]
    if feed := find_feed([marker.column]):
        return _match_words(marker, deletes or _guess_delete_word(texts) or [feed.delete])
    unknown = [text for text in texts if text.lower() not in (*DELETE_WORDS, *INSERT_WORDS, *UPDATE_WORDS)]
    if not OPERATION_NAME.fullmatch(split_words(marker.column)):
        has_changes = any(text.lower() in ("i", "u", "insert", "update", "upsert") for text in texts)
        if unknown or not has_changes or all(len(text) == 1 for text in texts) and len(texts) == 1:
            return None
    words = deletes or _guess_delete_word(texts)
    if not words:
        return None
    doubt = f"{marker.column} also has {unknown[0]!r}, which is no known operation." if unknown else ""
    return _match_words(marker, words)._replace(doubt=doubt)


def _read_flag(marker: DeleteMarker, type_name: str, rows: Rows, topic: str) -> DeleteMarker | None:
    """Read a flag, or a time of deletion."""
    name = marker.column
    column = marker.condition
    texts = _list_texts(marker, rows)
    blanks = tuple(text for text in texts if re.match(NO_TIME, text))
    others = [text for text in texts if text not in blanks and text.lower() not in (*TRUE_WORDS, *FALSE_WORDS)]
    if is_deletion_time(name, type_name) or (others and type_name in INTEGER_TYPES):
        literals = ", ".join(map(quote_literal, blanks))
        comparison = {0: "IS NOT NULL", 1: f"!= {literals}"}.get(len(blanks), f"NOT IN ({literals})")
        marker = marker._replace(condition=f"{column} {comparison}", live=blanks)
        others = [text for text in others if not re.search(r"\d", text)]
    elif type_name in INTEGER_TYPES and "-1" in texts and "1" not in texts:
        marker = marker._replace(condition=f"{column} = -1", words=("-1",))
    elif type_name in INTEGER_TYPES:
        marker = marker._replace(condition=f"{column} = 1", words=("1",))
    elif type_name != "boolean":
        if deletes := [text for text in texts if text.lower() in TRUE_WORDS] or others[:1]:
            marker = _match_words(marker, deletes)
        elif any(text and text.lower() not in FALSE_WORDS for text in texts):
            marker = marker._replace(condition=f"lower({column}) IN ({', '.join(map(quote_literal, TRUE_WORDS))})")
        # Otherwise the column is the condition. A first export often has no delete, and text is true in all its usual
        # spellings.
    if not is_deleted_name(name, topic):
        is_count = marker.live is not None and not is_deletion_time(name, type_name)
        return (
            None if others or is_count else marker._replace(doubt=f"{name} may be about something else than the row.")
        )
    if others:
        return marker._replace(doubt=f"{name} has {others[0]!r}, which may or may not mean a delete.")
    if len(rows) > 1 and all(map(marker.marks, rows)):
        return marker._replace(doubt=f"{marker.condition} would delete every row of the sample.")
    return marker


def _guess_delete_word(texts: Collection[str]) -> list[str]:
    """Derive the word for a delete from those for inserts and updates. A first export often has no delete yet."""
    for text in texts:
        if text.lower() in ("i", "c", "r", "u"):
            word = "d"
        elif text.lower() in ("insert", "create", "update", "upsert"):
            word = "delete"
        elif text.lower() in ("inserted", "created", "updated"):
            word = "deleted"
        else:
            continue
        if text.isupper():
            return [word.upper()]
        return [word.title() if text.istitle() else word]
    return []


def _match_words(marker: DeleteMarker, words: Sequence[str]) -> DeleteMarker:
    literals = ", ".join(map(quote_literal, words))
    comparison = f"= {literals}" if len(words) == 1 else f"IN ({literals})"
    return marker._replace(condition=f"{marker.condition} {comparison}", words=tuple(words))


def quote_column(name: str) -> str:
    """Quote a name for SQL if it needs that."""
    return name if re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII) else quote_identifier(name)
