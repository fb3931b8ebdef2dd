"""Measure the storage that a topic's tables take."""

from __future__ import annotations

import contextlib
import os
from dataclasses import replace

from lakelog.errors import Damaged, InvalidRequest, NotFound, NotReady
from lakelog.model.names import TableRef
from lakelog.model.results import TableStorage, TopicStatus
from lakelog.model.targets import HISTORY
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import target
from lakelog.storage import catalog_files
from lakelog.storage.commit_file import is_absent
from lakelog.storage.location import resolve_local_path
from lakelog.storage.reader import open_table

# A directory with more files takes seconds to measure.
MAX_MEASURED_FILES = 200_000


def add_storage(log: TopicLog, status: TopicStatus) -> TopicStatus:
    """Measure the tables that exist and can be read. Cost: one metadata query each, and a listing on a local disk."""
    tables = {"log": log.table, "latest": log.silver, "quarantine": log.quarantine}
    for aimed, published in target.list_published(log):
        lag = status.history if aimed.target == HISTORY else status.published
        if lag is not None and lag.version is not None:
            tables[aimed.target.directory] = published
    measured = {}
    with catalog_files.reading_files():
        for role, table in tables.items():
            with contextlib.suppress(Damaged, InvalidRequest, NotFound, NotReady):
                if not is_absent(log.spark, table):
                    measured[role] = _measure_table(log, table)
    return replace(status, storage=measured)


def _measure_table(log: TopicLog, table: TableRef) -> TableStorage:
    live = open_table(log.spark, table).size()
    path = catalog_files.locate(log.spark, table).path
    directory = None if path is None else resolve_local_path(log.spark, path)
    total = None if directory is None else _measure_directory(directory)
    return TableStorage(live, None if total is None else max(0, total - live))


def _measure_directory(directory: str) -> int | None:
    """Return the bytes of all files below a directory, or None if they are too many."""
    paths = []
    for folder, _, names in os.walk(directory):
        paths += [os.path.join(folder, name) for name in names]
        if len(paths) > MAX_MEASURED_FILES:
            return None
    total = 0
    for path in paths:
        # A concurrent commit or VACUUM may have removed it.
        with contextlib.suppress(FileNotFoundError):
            total += os.stat(path).st_size
    return total
