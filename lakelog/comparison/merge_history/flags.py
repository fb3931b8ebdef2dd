"""Guess the column in which a job flags deleted rows. The history has no assignments, so the names have to tell."""

from __future__ import annotations

import re
from collections.abc import Mapping

from lakelog.comparison.merge_history.conditions import Condition, list_names
from lakelog.ingest.columns import fold_name
from lakelog.model.soft_deletes import TYPES
from lakelog.publishing.conversion import to_topic_name

FLAG_NAME = re.compile(r"(?i)(?<!not)(?<!not_)(?<!un)(deleted|removed|gone)|delete_?(flag|ind|ts|time)")
# Such a column is true in a live row, so it cannot be the flag.
INVERSE_NAME = re.compile(r"(?i)(?<!in)active|current|valid|live|present|enabled|exists|not_?deleted")


def guess_flag(columns: Mapping[str, str], condition: Condition | None = None) -> str | None:
    """Choose among columns, given with their SQL types. ``condition`` is that of the clause that sets the flag."""
    candidates = [name for name, sql_type in columns.items() if sql_type in TYPES and not INVERSE_NAME.search(name)]
    read = list_names(condition)
    named = [name for name in candidates if FLAG_NAME.search(name)]
    # A job often skips the rows that it has flagged before, but it may also read a time to limit the clause.
    tested = [name for name in candidates if fold_name(name) in read and (name in named or columns[name] == "boolean")]
    found = sorted(tested or named, key=lambda name: columns[name] != "boolean")
    return to_topic_name(found[0]) if found else None
