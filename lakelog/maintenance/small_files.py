"""Combine the tiny files that frequent runs leave, between two maintenance runs.

Each append adds a file to the log and perhaps the quarantine, and each merge can add one to the latest and the
published table. Only files below a size limit are rewritten, so the cost does not grow with the table.
"""

from __future__ import annotations

import contextlib

from lakelog.errors import Conflict
from lakelog.latest.layout import KEEP_ORDER_CONF
from lakelog.maintenance.clustering import MAX_DELETED_FRACTION
from lakelog.maintenance.maintain import MIN_FILES_TO_COMPACT
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.tail import LogEnd
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.ownership import list_owned
from lakelog.quality import quarantine
from lakelog.storage import history
from lakelog.storage.catalog import skip_if_restricted
from lakelog.storage.reader import open_table
from lakelog.storage.session import get_conf
from lakelog.storage.statement import override_conf

SMALL_FILE_BYTES = 2 << 20
# Without deletion vectors, a merge rewrites every file that it touches, so such a table keeps its files small.
SMALL_REWRITTEN_FILE_BYTES = 64 << 10
MIN_FILE_SIZE = "spark.databricks.delta.optimize.minFileSize"


def combine_small_files(log: TopicLog, end: LogEnd) -> dict[str, tuple[int, int]]:
    """Combine small files in the tables that have many. Return the numbers of files (removed, added) by table."""
    metadata = build_metadata("maintain", checked=end.version, ends=end.ends())
    combined = {"bronze": _combine(log, log.table, "partition >= 0 AND segment >= 0", metadata)}
    combined["silver"] = _combine(log, log.silver)
    for aimed, table in list_owned(log):
        combined[aimed.target.directory] = _combine(log, table)
    if quarantine.exists(log):
        combined["quarantine"] = _combine(log, log.quarantine)
    return {name: files for name, files in combined.items() if files[0]}


def _combine(log: TopicLog, table: TableRef, where: str | None = None, metadata: str | None = None) -> tuple[int, int]:
    """Combine one table's small files. After a conflict with another writer, leave them for the next time."""
    opened = open_table(log.spark, table)
    if len(opened.files()) < MIN_FILES_TO_COMPACT:
        return 0, 0
    is_rewritten = table != log.table and opened.properties.get("delta.enableDeletionVectors") != "true"
    limit = SMALL_REWRITTEN_FILE_BYTES if is_rewritten else SMALL_FILE_BYTES
    settings = {
        **KEEP_ORDER_CONF,
        MIN_FILE_SIZE: str(limit),
        "spark.databricks.delta.optimize.maxFileSize": str(4 * limit),
        "spark.databricks.delta.optimize.maxDeletedRowsRatio": str(MAX_DELETED_FRACTION),
    }
    with contextlib.suppress(Conflict), skip_if_restricted([]), override_conf(log.spark, settings):
        # A serverless session rejects the limits, and would rewrite the whole table.
        if get_conf(log.spark, MIN_FILE_SIZE) == str(limit):
            return history.optimize(log.spark, table, where, user_metadata=metadata)
    return 0, 0
