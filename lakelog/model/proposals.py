"""Propose the key and the ordering column of a topic from sample rows, and tell what names suggest. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

Rows = Sequence[Mapping[str, Any]]
# The patterns match names in the form of `split_words`. Earlier ones take precedence.
KEY_NAME = re.compile(r"(.*_)?(id|uuid|guid|key|sku|code|no|nr|number)")
TIME_TYPES = ("timestamp", "date")
INTEGER_TYPES = ("bigint", "int", "smallint", "tinyint")
KEY_TYPES = (*INTEGER_TYPES, "string", "decimal")
CHANGED = "(updated?|modified|modification|changed?|commit)"
VERSION = "(version|revision|rev|seq|sequence|lsn|scn)(_(no|num|number))?"
# The pattern, the types, and whether the name speaks of the row itself. password_changed_at does not.
ORDER_NAMES = (
    (re.compile(r"(.*_)?modstamp|fivetran_start"), TIME_TYPES, True),
    (
        re.compile(rf"((last|date|time|row|record|sys)_)*{CHANGED}(_(at|on|date|time|ts|timestamp|dt|utc|ms))*"),
        TIME_TYPES,
        True,
    ),
    (re.compile(rf"((row|record|sys_change|change)_)?{VERSION}"), INTEGER_TYPES, True),
    (re.compile(rf"(.*_)?{CHANGED}(_.*)?"), TIME_TYPES, False),
    (re.compile(rf"(.*_)?{VERSION}"), INTEGER_TYPES, False),
    (re.compile(r"(event_)?(ts|ts_ms|time|timestamp)|as_of|source_timestamp"), TIME_TYPES, True),
)
# When a loader has read the row, which orders the rows if nothing of their own does.
LOADED_NAME = re.compile(r".*_(extracted|emitted|synced)(_at)?")
# The words at which a name without separators and in one case, such as ISDELETED, is split.
JOINED_WORDS = re.compile(r"(deleted|delete|removed|modstamp|modified|updated|changed|version)")
MONEY_NAME = re.compile(
    r"(^|_)(amount|amt|balance|cost|discount|eur|fee|gbp|payment|price|rate|revenue|salary|tax|total|usd)s?(_|$)"
)
LABEL_NAME = re.compile(
    r"(.*_)?(ids|codes|tags|categories|groups|roles|sizes|list|(tele)?phone|telefono?|mobile?|tel|fax|zip|postcode|ip"
    r"|ip_address|account|ref)"
)
TIME_NAME = re.compile(r"(^|_)(date|datum|day|time|timestamp|created|updated|modified|changed)(_|$)|_(at|on)$")


def propose_key(topic: str, types: Mapping[str, str], rows: Rows) -> list[str]:
    """Return the columns that most likely identify a row, or none. ``types`` has each column's Spark type name.

    A change feed repeats its keys, so uniqueness proves nothing. The name decides, and then the number of values.
    """
    named = [name for name in types if types[name].startswith(KEY_TYPES) and _may_be_key(topic, name)]
    own = [name for name in named if _is_own_name(topic, name)]
    # If the table's own id is empty in some rows, those are not rows of that table, and no other column stands in.
    candidates = [name for name in own or named if all(row.get(name) not in (None, "") for row in rows)]
    return [max(candidates, key=lambda name: _count_values(rows, name))] if candidates else []


def list_key_rivals(topic: str, key: str, types: Mapping[str, str], rows: Rows) -> list[str]:
    """List the other keys that the sample supports as well as a proposed one, each as the value of an option."""
    is_own = _is_own_name(topic, key)
    size = _count_values(rows, key)
    names = list(types)
    rivals = []
    for position, name in enumerate(names):
        if (
            name == key
            or not types[name].startswith(KEY_TYPES)
            or (is_loader_column(name) and not _is_own_name(topic, name))
        ):
            continue
        count = _count_values(rows, name)
        if is_key_name(name) and _numbers_lines(rows, key, name):
            rivals.append(f"{key},{name}")
        elif is_own:
            if _is_own_name(topic, name) and count != size:
                rivals.append(name)
        elif is_key_name(name) and (count >= size or position == 0 and count > 1):
            rivals.append(name if count >= size else f"{name},{key}")
        elif position < names.index(key) and count > size:
            rivals.append(name)
    return rivals


def _numbers_lines(rows: Rows, key: str, name: str) -> bool:
    """Return whether a column tells apart all rows of several keys with values that recur, as line numbers do."""
    groups: dict[str, list[str]] = {}
    for row in rows:
        groups.setdefault(str(row.get(key)), []).append(str(row.get(name)))
    repeated = [values for values in groups.values() if len(values) > 1]
    if len(repeated) < 2 or any(len(set(values)) < len(values) for values in repeated):
        return False
    return len(set().union(*repeated)) < sum(map(len, repeated))


def _count_values(rows: Rows, name: str) -> int:
    return len({str(row.get(name)) for row in rows})


def _may_be_key(topic: str, name: str) -> bool:
    return _is_own_name(topic, name) or (is_key_name(name) and not is_loader_column(name))


def _is_own_name(topic: str, name: str) -> bool:
    """Return whether a column is called id or key, alone or after the topic's name."""
    table = split_words(topic).replace("_", "")
    subjects = ("", table, table.removesuffix("s"), table.removesuffix("es"), re.sub("ies$", "y", table))
    return split_words(name).replace("_", "") in ("key", *(f"{subject}id" for subject in subjects))


def list_order_candidates(types: Mapping[str, str], keys: Collection[str]) -> list[str]:
    """List the columns that most likely say which change of a row is the newest. Several are equally likely."""
    for pattern, kinds, is_own in ORDER_NAMES:
        names = [name for name in types if name not in keys and _fits_order(name, types[name], pattern, kinds)]
        of_loader = [name for name in names if is_loader_column(name)]
        if names and is_own:
            return [min(names, key=lambda name: types[name] == "date")]
        if names:
            return of_loader[:1] or names
    loaded = [
        name for name in types if is_loader_column(name) and _fits_order(name, types[name], LOADED_NAME, TIME_TYPES)
    ]
    return loaded[:1]


def _fits_order(name: str, type_name: str, pattern: re.Pattern[str], kinds: tuple[str, ...]) -> bool:
    words = split_words(name)
    # A time can also be a count from 1970, but updated_by is no time.
    is_count = type_name in INTEGER_TYPES and re.search(r"(^|_)(at|ts|ms|time|timestamp)$", words) is not None
    return pattern.fullmatch(words) is not None and (type_name.startswith(kinds) or is_count)


def is_loader_column(name: str) -> bool:
    """Return whether a tool has added a column to the rows, as with ``_airbyte_raw_id`` or ``METADATA$ROW_ID``."""
    return "$" in name[1:-1] or (name.startswith("_") and name != "_id")


def is_key_name(name: str) -> bool:
    """Return whether a column's name suggests that it identifies something."""
    return KEY_NAME.fullmatch(split_words(name)) is not None


def is_label_name(name: str) -> bool:
    """Return whether a column's name suggests identifiers or lists, whose punctuation is part of their value."""
    return is_key_name(name) or LABEL_NAME.fullmatch(split_words(name)) is not None


def is_time_name(name: str) -> bool:
    """Return whether a column's name suggests dates or times."""
    return TIME_NAME.search(split_words(name)) is not None


def is_money(name: str) -> bool:
    """Return whether a column's name suggests money, which must never be rounded."""
    return MONEY_NAME.search(split_words(name)) is not None


def split_words(name: str) -> str:
    """Turn ``OrderID``, ``Order Id`` and ``_order_id`` into ``order_id``, and ``ISDELETED`` into ``is_deleted``."""
    if name.isalpha() and (name.isupper() or name.islower()):
        name = JOINED_WORDS.sub(r"_\1_", name.lower())
    return re.sub(r"[\W_]+", "_", re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name)).strip("_").lower()
