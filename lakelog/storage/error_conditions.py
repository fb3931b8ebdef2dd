"""Find a Spark or Delta error condition in an exception, however it is wrapped."""

from __future__ import annotations

import re

CONDITION = re.compile(r"\[([A-Z][A-Z0-9_.]+)\]")


def has_condition(error: BaseException, *prefixes: str) -> bool:
    """Return whether the condition of the error, or of one of its causes, starts with any of the prefixes.

    Only the outermost condition is an attribute. Py4J and Spark Connect pass that of a failed task as ``[NAME]``.
    """
    outermost = getattr(error, "getCondition", lambda: None)() or ""
    return any(name.startswith(prefixes) for name in (outermost, *CONDITION.findall(str(error))))
