"""Combine the small files that runs leave behind, at a cost that does not grow with the table.

Each append adds files to the log and perhaps the quarantine, and each merge adds one to the latest and the published
tables. OPTIMIZE combines files regardless of their keys, so it gets a size limit that leaves the sorted files alone.
The table's recent commits tell whether enough small files have gathered, so no data file is opened to find out.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from lakelog.errors import Conflict
from lakelog.latest.layout import KEEP_ORDER_CONF, MAX_FILE_BYTES
from lakelog.maintenance.clustering import MAX_DELETED_FRACTION
from lakelog.maintenance.facts import TableFacts
from lakelog.metadata.commit_metadata import build_metadata, get_metadata
from lakelog.metadata.tail import LogEnd
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import owner_layout
from lakelog.publishing.ownership import list_owned
from lakelog.quality import quarantine
from lakelog.storage import history
from lakelog.storage.catalog import build_restricted_error, skip_if_restricted
from lakelog.storage.file_changes import FileChanges
from lakelog.storage.session import get_conf
from lakelog.storage.statement import override_conf

# Files are combined once the commits since the last time have added this many small ones.
MIN_SMALL_FILES = 16
# A file is small below half of the table's average, within these bounds. Combined files grow to four times that limit.
MIN_LIMIT = 64 << 10
MAX_LIMIT = MAX_FILE_BYTES // 4
COMBINED_FACTOR = 4
# The log and the quarantine have no order of files to keep.
MIN_UNORDERED_LIMIT = 2 << 20
# With publish.layout=keep, any larger file may be a part of the owner's layout.
MAX_KEPT_LIMIT = 1 << 20
RECORD_SEGMENTS = "partition >= 0 AND segment >= 0"
# This field of the commit metadata tells the OPTIMIZE of all `RECORD_SEGMENTS` from the log's others.
COMBINED = "combined"


def combine_small_files(log: TopicLog, end: LogEnd) -> dict[str, tuple[int, int]]:
    """Combine small files in all tables that have many. Return the numbers of files (removed, added) by table.

    A table is left for the next time after a conflict with another writer, or if the platform rejects the limit.
    """
    steps: dict[str, Callable[[], tuple[int, int]]] = {
        "bronze": lambda: combine_records(TableFacts(log.spark, log.table), end),
        "silver": lambda: combine_ordered(TableFacts(log.spark, log.silver)),
        "quarantine": lambda: combine_quarantined(log),
    }
    combined = {}
    for name, step in steps.items():
        with contextlib.suppress(Conflict), skip_if_restricted([]):
            combined[name] = step()
    for aimed, table in list_owned(log):
        with contextlib.suppress(Conflict), skip_if_restricted([]):
            combined[aimed.target.directory] = combine_published(log, TableFacts(log.spark, table))
    return {name: files for name, files in combined.items() if files[0]}


def combine_records(facts: TableFacts, end: LogEnd) -> tuple[int, int]:
    """Combine small files within each of the log's segments."""
    metadata = build_metadata("maintain", checked=end.version, ends=end.ends(), **{COMBINED: True})
    return _combine(facts, lowest=MIN_UNORDERED_LIMIT, where=RECORD_SEGMENTS, metadata=metadata)


def combine_quarantined(log: TopicLog) -> tuple[int, int]:
    """Combine the small files of the quarantine, if the topic has one."""
    if not quarantine.exists(log):
        return 0, 0
    return _combine(TableFacts(log.spark, log.quarantine), lowest=MIN_UNORDERED_LIMIT)


def combine_ordered(facts: TableFacts) -> tuple[int, int]:
    """Combine the small files of a table whose other files are sorted."""
    return _combine(facts, lowest=MIN_LIMIT)


def combine_published(log: TopicLog, facts: TableFacts) -> tuple[int, int]:
    """Combine the small files of one of a topic's published tables."""
    return _combine(facts, lowest=MIN_LIMIT, highest=MAX_KEPT_LIMIT if owner_layout.is_kept(log) else MAX_LIMIT)


def _combine(
    facts: TableFacts,
    *,
    lowest: int,
    highest: int = MAX_LIMIT,
    where: str | None = None,
    metadata: str | None = None,
) -> tuple[int, int]:
    """Combine a table's small files if it has many.

    Raises:
        Conflict: Another writer changed the same files.
        InvalidRequest: The platform rejects the size limit or the statement (CATALOG_RESTRICTED).
    """
    spark = facts.spark
    table = facts.table
    if not has_many_small_files(facts.commits, highest) or facts.files < MIN_SMALL_FILES:
        return 0, 0
    limit = min(max(facts.size // facts.files // 2, lowest), highest)
    with limit_file_sizes(facts, limit) as is_limited:
        if not is_limited:
            raise build_restricted_error(
                table, "small files are not combined, because this Spark does not let lakelog limit OPTIMIZE to them"
            )
        return history.optimize(spark, table, where, user_metadata=metadata)


def has_many_small_files(commits: Iterable[Any], limit: int) -> bool:
    """Return whether a table's recent commits, newest first, may have left enough files below ``limit`` to combine.

    That is also assumed if they reach back neither to the last such step nor to the table's creation.
    """
    added = 0
    for commit in commits:
        if _has_combined(commit):
            return added >= MIN_SMALL_FILES
        changes = FileChanges.of(commit)
        if changes.added_bytes < limit * changes.added:
            added += max(0, changes.added - changes.removed)
        if commit["version"] == 0:
            return added >= MIN_SMALL_FILES
    return True


def _has_combined(commit: Any) -> bool:
    """Return whether a commit looked at all small files. One with a predicate, as for the control rows, did not."""
    if commit["operation"] != "OPTIMIZE":
        return False
    predicate = (commit["operationParameters"] or {}).get("predicate")
    return predicate in (None, "[]") or COMBINED in get_metadata(commit)


@contextlib.contextmanager
def limit_file_sizes(facts: TableFacts, limit: int) -> Iterator[bool]:
    """Make OPTIMIZE and REORG in a block combine only files below ``limit`` bytes. Yield whether Spark allows that."""
    settings = {
        **KEEP_ORDER_CONF,
        history.MIN_FILE_SIZE: str(limit),
        "spark.databricks.delta.optimize.maxDeletedRowsRatio": str(MAX_DELETED_FRACTION),
        # With liquid clustering, Delta would otherwise cluster all earlier files again, up to 100 GB.
        "spark.databricks.delta.optimize.clustering.mergeStrategy.minCubeSize.threshold": str(limit),
    }
    # Clustering would also cut a larger file down to this size. Such a table has no order of files to keep.
    if not facts.is_clustered:
        settings[history.MAX_FILE_SIZE] = str(COMBINED_FACTOR * limit)
    with override_conf(facts.spark, settings):
        yield get_conf(facts.spark, history.MIN_FILE_SIZE) == str(limit)
