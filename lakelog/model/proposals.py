"""Propose the key, the ordering column and the delete condition of a topic from sample rows. No I/O."""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.model.names import quote_identifier

Rows = Sequence[Mapping[str, Any]]
# The patterns match names in the form of `_split_words`. Earlier ones take precedence.
KEY_NAME = re.compile(r"(.*_)?(id|uuid|guid|key|sku|code|no|nr|number)")
ORDER_NAMES = (
    re.compile(r"(.*_)?(updated?|modified|changed|modstamp|commit)(_.*)?"),
    re.compile(r"(.*_)?(version|revision|rev|seq|sequence|lsn|scn)(_(no|num|number))?"),
    re.compile(r"(event_)?(ts|ts_ms|time|timestamp)|as_of"),
)
OPERATION_NAME = re.compile(r"(cdc_|change_)?(op|operation|action)(_type|_code)?|change_type")
DELETED_NAME = re.compile(r"(.*_)?(deleted|removed)(_at|_on|_date|_time|_flag)?")
MONEY_NAME = re.compile(
    r"(^|_)(amount|amt|balance|cost|discount|eur|fee|gbp|payment|price|rate|revenue|salary|tax|total|usd)s?(_|$)"
)
LABEL_NAME = re.compile(
    r"(.*_)?(ids|codes|tags|categories|groups|roles|sizes|list|(tele)?phone|telefono?|mobile?|tel|fax|zip|postcode|ip"
    r"|ip_address|account|ref)"
)
TIME_NAME = re.compile(r"(^|_)(date|datum|day|time|timestamp|created|updated|modified|changed)(_|$)|_(at|on)$")
DELETE_WORDS = ("d", "del", "delete", "deleted", "remove", "removed")
TRUE_WORDS = ("1", "t", "true", "y", "yes")
FALSE_WORDS = ("0", "f", "false", "n", "no")
TIME_TYPES = ("timestamp", "date")
INTEGER_TYPES = ("bigint", "int", "smallint", "tinyint")


class DeleteMarker(NamedTuple):
    """A column that marks deletes, the SQL condition on it, and the texts in the sample that mean a delete."""

    column: str
    condition: str
    words: tuple[str, ...] = ()


def propose_key(topic: str, types: Mapping[str, str], rows: Rows) -> list[str]:
    """Return the columns that most likely identify a row, or none. ``types`` has each column's Spark type name.

    A change feed repeats its keys, so uniqueness proves nothing. The name decides, and then the number of values.
    """
    candidates = [
        name
        for name, type_name in types.items()
        if type_name.startswith((*INTEGER_TYPES, "string", "decimal"))
        and is_key_name(name)
        and all(row.get(name) not in (None, "") for row in rows)
    ]
    own_names = ("id", "key", f"{topic}_id", f"{topic.removesuffix('s')}_id")

    def rank(name: str) -> tuple[bool, int]:
        return _split_words(name) in own_names, len({row[name] for row in rows})

    return [max(candidates, key=rank)] if candidates else []


def propose_order(types: Mapping[str, str], keys: Collection[str]) -> list[str]:
    """Return the column that most likely says which change of a row is the newest, or none."""
    for pattern, kinds in zip(ORDER_NAMES, (TIME_TYPES, INTEGER_TYPES, TIME_TYPES), strict=True):
        # A time can also be a count from 1970, but updated_by is no time.
        for name, type_name in types.items():
            words = _split_words(name)
            is_count = type_name in INTEGER_TYPES and re.search(r"(^|_)(at|ts|ms|time|timestamp)$", words)
            if name not in keys and pattern.fullmatch(words) and (type_name.startswith(kinds) or is_count):
                return [name]
    return []


def propose_deletes(types: Mapping[str, str], rows: Rows) -> DeleteMarker | None:
    """Return the column and condition that most likely mark a row as deleted, or None."""
    for name, type_name in types.items():
        words = _split_words(name)
        if not (OPERATION_NAME.fullmatch(words) or DELETED_NAME.fullmatch(words)):
            continue
        column = name if re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII) else quote_identifier(name)
        texts = sorted({str(row[name]) for row in rows if row.get(name) not in (None, "")})
        if OPERATION_NAME.fullmatch(words) and type_name == "string":
            deletes = [text for text in texts if text.lower() in DELETE_WORDS] or _guess_delete_word(texts)
            if deletes:
                return _match_words(name, column, deletes)
        elif DELETED_NAME.fullmatch(words):
            if type_name == "boolean":
                return DeleteMarker(name, column)
            if type_name.startswith(TIME_TYPES) or re.search("_(at|on|date|time)$|^date_", words):
                # Some exports quote every field, and so write an empty string for NULL.
                has_empty = any(row.get(name) == "" for row in rows)
                return DeleteMarker(name, f"{column} != ''" if has_empty else f"{column} IS NOT NULL")
            if type_name in INTEGER_TYPES:
                return DeleteMarker(name, f"{column} = 1")
            if deletes := [text for text in texts if text.lower() in TRUE_WORDS]:
                return _match_words(name, column, deletes)
            if all(text.lower() in FALSE_WORDS for text in texts):
                # A first export often has no delete yet. As a condition, text is true in all its usual spellings.
                return DeleteMarker(name, column)
    return None


def is_key_name(name: str) -> bool:
    """Return whether a column's name suggests that it identifies something."""
    return KEY_NAME.fullmatch(_split_words(name)) is not None


def is_label_name(name: str) -> bool:
    """Return whether a column's name suggests identifiers or lists, whose punctuation is part of their value."""
    return is_key_name(name) or LABEL_NAME.fullmatch(_split_words(name)) is not None


def is_time_name(name: str) -> bool:
    """Return whether a column's name suggests dates or times."""
    return TIME_NAME.search(_split_words(name)) is not None


def is_money(name: str) -> bool:
    """Return whether a column's name suggests money, which must never be rounded."""
    return MONEY_NAME.search(_split_words(name)) is not None


def list_delete_words(name: str, condition: str) -> list[str]:
    """List the lowercase texts that usually mean a delete in the only column that a delete condition reads."""
    words = _split_words(name)
    if OPERATION_NAME.fullmatch(words):
        return list(DELETE_WORDS)
    if DELETED_NAME.fullmatch(words):
        return list(TRUE_WORDS)
    return [word for word in DELETE_WORDS if f"'{word}'" in condition.lower().replace('"', "'")]


def _guess_delete_word(texts: Collection[str]) -> list[str]:
    """Derive the word for a delete from those for inserts and updates. A first export often has no delete yet."""
    for text, (others, delete) in itertools.product(
        texts, ((("i", "c", "r", "u"), "d"), (("insert", "create", "update", "upsert"), "delete"))
    ):
        if text.lower() in others:
            return [delete.upper() if text.isupper() else delete.title() if text.istitle() else delete]
    return []


def _match_words(name: str, column: str, words: Sequence[str]) -> DeleteMarker:
    literals = ", ".join(f"'{word}'" for word in words)
    return DeleteMarker(name, f"{column} = {literals}" if len(words) == 1 else f"{column} IN ({literals})", (*words,))


def _split_words(name: str) -> str:
    """Turn ``OrderID``, ``Order Id`` and ``_order_id`` into ``order_id``."""
    return re.sub(r"[\W_]+", "_", re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name)).strip("_").lower()
