"""Repeat the Z-order that the owner of a published table chose.

A plain OPTIMIZE combines files regardless of their values, which would undo a Z-order just as sorting by key does.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.model.config import PUBLISHED_LAYOUT
from lakelog.model.mapping import find_references
from lakelog.model.names import quote_identifier
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.definition import Definition
from lakelog.storage import history
from lakelog.storage.file_changes import FileChanges

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# How many commits are searched for a Z-order.
MAX_COMMITS = 10_000
# A Z-order is repeated only if later commits have added or replaced this fraction of the files.
MAX_CHANGED_FRACTION = 0.25


def is_kept(log: TopicLog) -> bool:
    """Return whether maintenance must leave the order of a topic's published tables to their owner."""
    return log.config.text(PUBLISHED_LAYOUT) == "keep"


class ZOrder(NamedTuple):
    """A table's last ``OPTIMIZE … ZORDER BY``.

    Attributes:
        columns: Its columns, as the table's history names them.
        file_bytes: The average size of its files, or 0 if it wrote only one.
        files: The number of its files, as far as the history tells.
        changed_files: The files that have changed since, as far as the history tells.
    """

    columns: list[str]
    file_bytes: int
    files: int = 1
    changed_files: float = math.inf


def find_z_order(commits: Iterable[Any]) -> ZOrder | None:
    """Return the last Z-order among a table's commits, which are ordered newest first."""
    changed_files = 0
    for commit in commits:
        changes = FileChanges.of(commit)
        if names := json.loads((commit["operationParameters"] or {}).get("zOrderBy") or "[]"):
            file_bytes = changes.added_bytes // changes.added if changes.added > 1 else 0
            return ZOrder(names, file_bytes, files=max(1, changes.added), changed_files=changed_files)
        changed_files += max(changes.added, changes.removed)
    return None


def list_stored_columns(definition: Definition, z_order: ZOrder) -> list[str]:
    """Quote the columns of a Z-order that the table still has. Delta rejects a partition column."""
    stored = set(map(str.lower, definition.schema.names)) - set(map(str.lower, definition.partitioned_by))
    paths = [(name,) if name.lower() in stored else find_references(name)[0] for name in z_order.columns]
    kept = [path for path in paths if path[0].lower() in stored and _has(definition.schema, path)]
    return [".".join(map(quote_identifier, path)) for path in kept]


def _has(data_type: DataType, path: Sequence[str]) -> bool:
    """Return whether a struct has a field, which may be nested."""
    for name in path:
        fields = {field.name.lower(): field.dataType for field in getattr(data_type, "fields", ())}
        if name.lower() not in fields:
            return False
        data_type = fields[name.lower()]
    return True


def has_decayed(definition: Definition, last: ZOrder) -> bool:
    """Return whether enough files have changed to repeat a Z-order."""
    return bool(last.changed_files > MAX_CHANGED_FRACTION * definition.detail["numFiles"])


def repeat_z_order(definition: Definition, last: ZOrder) -> tuple[int, int]:
    """Z-order the table into files like the owner's. Return the numbers of files (removed, added)."""
    conf = {}
    # With one file in each partition, the history does not show a limit on the size.
    if last.file_bytes and not definition.partitioned_by:
        conf[history.MAX_FILE_SIZE] = str(max(1, min(last.file_bytes, definition.detail["sizeInBytes"] // last.files)))
    columns = list_stored_columns(definition, last)
    return history.optimize(definition.spark, definition.table, z_order=columns, conf=conf)
