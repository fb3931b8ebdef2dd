"""What a setup chooses for a topic whose source sets the flag of deleted rows itself. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from lakelog.model import proposals
from lakelog.model.config import UNPUBLISHED_COLUMNS, format_setting
from lakelog.model.soft_deletes import BOOLEAN, EPOCH, SETTING, Flag
from lakelog.sources.sample import Sample

if TYPE_CHECKING:
    from pyspark.sql.types import StructField, StructType


def recall_type(given: Mapping[str, Any], earlier: Mapping[str, Any]) -> tuple[dict[str, Any], bool]:
    """Give a flag without a type the one that it had. Return the settings, and whether its type is still open."""
    flag = Flag.parse(given.get(SETTING, ""))
    if flag is None:
        return dict(given), False
    is_open = len(str(given[SETTING]).split()) == 1
    former = Flag.parse(earlier.get(SETTING, ""))
    if is_open and former is not None and former.name.lower() == flag.name.lower():
        flag = flag._replace(type_name=former.type_name)
        is_open = False
    return {**given, SETTING: str(flag)}, is_open


def find_column(flag: Flag, schema: StructType) -> StructField | None:
    """Return the column that has the flag's name."""
    return next((column for column in schema if column.name.lower() == flag.name.lower()), None)


def infer_type(flag: Flag, column: StructField | None, sample: Sample | None) -> Flag:
    """Make the flag a time if the source's column is one. For numbers, or before the first delete, its name decides.

    Args:
        sample: The source's rows, or None if it has change messages.
    """
    type_name = "void" if column is None else column.dataType.typeName()
    is_stated = column is not None and (sample is None or column.name in (*sample.stated, *sample.declared))
    if type_name == "timestamp_ntz" and is_stated:
        return flag._replace(type_name=type_name)
    cells = [] if column is None or sample is None else [row.get(column.name) for row in sample.rows]
    is_unknown = type_name in ("void", "string") and not any(cells)
    texts = {str(cell) for cell in cells if cell} - {"0"}
    has_epochs = bool(texts) and all(re.match(EPOCH, text) for text in texts)
    is_named_time = (is_unknown or has_epochs) and proposals.is_time_name(flag.name)
    is_time = type_name in ("date", "timestamp", "timestamp_ntz") or is_named_time
    return flag._replace(type_name="timestamp" if is_time else BOOLEAN)


def exclude_column(name: str, settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the setting under which the flag is published in place of a column that the topic stores."""
    listed = settings.get(UNPUBLISHED_COLUMNS, "")
    names = listed if isinstance(listed, list) else format_setting(listed).split(",")
    return {UNPUBLISHED_COLUMNS: ",".join(dict.fromkeys(filter(None, [*map(str.strip, names), name])))}
