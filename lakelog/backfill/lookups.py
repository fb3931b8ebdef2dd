"""Tell whether a transform may read more than its input, such as a lookup table or a file of rates.

Nothing records what such a function has read, so the rows of an earlier attempt at a backfill may be outdated.
"""

from __future__ import annotations

import inspect

from lakelog.ingest.transforms.code_digest import may_mention
from lakelog.model.transform import Transform

# A word too many only repeats a load. A leading quote marks the start of a name in the syntax tree.
READING_WORDS = (
    # A session, SQL with a table, or another DataFrame
    *("spark", "session", "sql", "from ", "from\\n", "'join", "'crossjoin", "union", "subtract", "except", "intersect"),
    # Files, databases, the network and the environment
    *("'read", "reader", "open", "'load", "listdir", "glob", "connect", "request", "process", "environ", "getenv"),
)


def may_read_lookup(transform: Transform) -> bool:
    """Return False only if all of a function's code is known, and has no sign of reading anything."""
    function = transform.function
    # A closure, a partial or an object can carry a DataFrame, or the rows that were collected from one.
    is_plain = isinstance(function, str) or (inspect.isfunction(function) and function.__closure__ is None)
    return not is_plain or may_mention(transform, READING_WORDS)
