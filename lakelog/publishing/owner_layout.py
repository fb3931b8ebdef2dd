"""Maintain the files of a published table in the layout that its owner chose.

A plain OPTIMIZE combines files regardless of their values, which would undo a Z-order, or an order by arrival, just as
sorting by key does.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from lakelog.model.mapping import find_references
from lakelog.model.names import quote_identifier
from lakelog.publishing.definition import Definition
from lakelog.storage import history
from lakelog.storage.reader import open_table

MIN_FILE_SIZE = "spark.databricks.delta.optimize.minFileSize"
MAX_FILE_SIZE = "spark.databricks.delta.optimize.maxFileSize"
# How many commits are searched for a Z-order. Each repetition puts it at the top of the history again.
MAX_COMMITS = 10_000
# A Z-order is repeated once later commits have added or replaced this fraction of the files.
MAX_CHANGED_FRACTION = 0.25
FILE_METRICS = ("numTargetFilesAdded", "numTargetFilesRemoved", "numAddedFiles", "numFiles")
# In a table with more files than this, the tiny files that publishes leave behind are combined.
MANY_FILES = 100
TINY_FILES_CONF = {MIN_FILE_SIZE: str(1 << 20), MAX_FILE_SIZE: str(32 << 20)}


class ZOrder(NamedTuple):
    """A table's last ``OPTIMIZE … ZORDER BY``: its quoted columns, its metrics, and the files changed since."""

    columns: list[str]
    metrics: Mapping[str, int]
    changed_files: int


def find_z_order(definition: Definition) -> ZOrder | None:
    """Return the last Z-order in the table's history, if the table still has its columns."""
    changed_files = 0
    stored = set(map(str.lower, definition.schema.names))
    for commit in open_table(definition.spark, definition.table).history(MAX_COMMITS):
        metrics = _parse_metrics(commit)
        if names := json.loads((commit["operationParameters"] or {}).get("zOrderBy") or "[]"):
            paths = [(name,) if name.lower() in stored else find_references(name)[0] for name in names]
            columns = [".".join(map(quote_identifier, path)) for path in paths if path[0].lower() in stored]
            return ZOrder(columns, metrics, changed_files) if columns else None
        changed_files += max(metrics.get(name, 0) for name in FILE_METRICS)
    return None


def _parse_metrics(commit: Any) -> dict[str, int]:
    return {name: int(text) for name, text in (commit["operationMetrics"] or {}).items() if text.isdigit()}


def repeat_z_order(definition: Definition, last: ZOrder) -> tuple[int, int]:
    """Z-order the table into files like the owner's, if enough have changed. Return the files (removed, added)."""
    if last.changed_files <= MAX_CHANGED_FRACTION * definition.detail["numFiles"]:
        return 0, 0
    files = last.metrics.get("numAddedFiles", 0)
    conf = {}
    # With one file in each partition, the history does not show a limit on the size.
    if files > 1 and not definition.partitioned_by:
        size = definition.detail["sizeInBytes"]
        conf[MAX_FILE_SIZE] = str(max(1, min(size, last.metrics.get("numAddedBytes", size)) // files))
    return history.optimize(definition.spark, definition.table, z_order=last.columns, conf=conf)


def combine_tiny_files(definition: Definition) -> tuple[int, int]:
    """Compact only files that are too small to be part of a layout. Return the files (removed, added)."""
    if definition.detail["numFiles"] <= MANY_FILES:
        return 0, 0
    return history.optimize(definition.spark, definition.table, conf=TINY_FILES_CONF)
