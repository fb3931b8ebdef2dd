"""The kind of an invalid record's problem, by which callers choose their advice.

In a DataFrame, a problem is one string: ``NAME<tab>reason``, or ``NAME<tab>kind<tab>reason``. The kind is never stored.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

# A value does not convert to its column's type.
MISMATCH = "type_mismatch"
# Precedes the reason of such a problem.
MISMATCH_PREFIX = f"{MISMATCH}\t"
# A record has a field that the topic lacks, or lacks its key.
WRONG_FIELDS = "field_mismatch"
WRONG_FIELDS_PREFIX = f"{WRONG_FIELDS}\t"
# A message changes a whole table, so the records after it would be wrong if it were quarantined.
WHOLE_TABLE = "whole_table"
WHOLE_TABLE_PREFIX = f"{WHOLE_TABLE}\t"
KINDS = (MISMATCH, WRONG_FIELDS, WHOLE_TABLE)


def split_problem(problem: str) -> dict[str, str]:
    """Return the ``reason`` of a problem, and its ``kind`` if it has one."""
    rest = problem.partition("\t")[2]
    kind, tab, reason = rest.partition("\t")
    return {"reason": reason, "kind": kind} if tab and kind in KINDS else {"reason": rest}


def drop_kind(problem: Column) -> Column:
    """Remove the kind from a problem, which may not have its name yet."""
    return F.regexp_replace(problem, rf"\A([A-Z_]+\t)?(?:{'|'.join(KINDS)})\t", "$1")
