"""Keep a quiet table's last publish in its history, and tell the table's state if Delta has expired it anyway."""

from __future__ import annotations

import contextlib
import time
from dataclasses import replace

from lakelog.errors import Conflict, LakelogError, build_needs_spark_error
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.model.names import TableRef
from lakelog.model.results import PublishedStatus
from lakelog.model.targets import CURRENT
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, ownership, publish, target
from lakelog.publishing.conversion import fold_name
from lakelog.publishing.state import TableState, describe_commit, find_pending, read_state
from lakelog.publishing.verify import count_differences
from lakelog.storage.deltars.dialect import build_field_sql
from lakelog.storage.deltars.table import Table
from lakelog.storage.lock import table_lock

# Less than a day, so that daily maintenance renews the cursor each time.
RENEWAL_SECONDS = 20 * 3600


def renew_cursor(log: TopicLog, table: TableRef) -> None:
    """Repeat an old cursor in an empty commit, if the table is current. Without one, a publish compares all rows."""
    with contextlib.suppress(Conflict), table_lock(log.spark, table):
        state = read_state(log, table)
        if state is None or state.commit is None:
            return
        # Delta's retention goes by the system's clock, not by the lake's.
        if time.time_ns() / 1e9 - state.commit["timestamp"].timestamp() < RENEWAL_SECONDS:
            return
        newest = find_pending(log, None)
        if newest is not None and find_pending(log, state) is None:
            publish.commit_cursor(log, table, state, newest)


def resolve_status(log: TopicLog, status: PublishedStatus | None) -> PublishedStatus | None:
    """Compare the rows of a table whose state is unknown because its last publish has expired."""
    table = target.locate(log)
    if table is None or status is None or status.state != "unknown":
        return status
    with contextlib.suppress(LakelogError):
        state = read_state(log, table)
        pending = find_pending(log, None)
        if state is None or pending is None or not state.is_expired:
            return status
        if not ownership.is_owned(log, table, state):
            return replace(status, state="unpublished", unpublished_records=sum(pending.cursor.offsets))
        status = replace(status, version=state.version)
        if state.foreign:
            return replace(status, state="changed", foreign_commits=list(map(describe_commit, state.foreign)))
        if _has_live_rows(log, table, state, pending.cursor.version):
            return replace(status, state="current", source_version=pending.cursor.version, unpublished_records=0)
        return replace(status, state="behind")
    return status


def _has_live_rows(log: TopicLog, table: TableRef, state: TableState, version: int) -> bool:
    """Return whether the table has exactly the live rows of a version of the latest table."""
    if log.spark:
        return not count_differences(log, table, state, version)
    if columns.find_flag(log) is not None:
        raise build_needs_spark_error("Comparing the rows of soft deletes", log.root)
    if log.target != CURRENT:
        raise build_needs_spark_error("Comparing periods", log.root)
    published = Table(table, state.version)
    stored = {fold_name(name): '"' + name.replace('"', '""') + '"' for name in published.columns}
    wanted = columns.list_columns(columns.select_types(log))
    live = ", ".join(f"{build_field_sql(side, field)} AS c{index}" for index, (_, side, field) in enumerate(wanted))
    copied = ", ".join(f"{stored.get(fold_name(name), 'NULL')} AS c{index}" for index, (name, *_) in enumerate(wanted))
    query = f"""
        SELECT 1 FROM (
            SELECT 1 AS side, {live} FROM t WHERE bucket <> {CONTROL_BUCKET} AND NOT tombstone
            UNION ALL SELECT -1 AS side, {copied} FROM published
        ) GROUP BY {", ".join(f"c{index}" for index in range(len(wanted)))} HAVING sum(side) <> 0 LIMIT 1"""  # noqa: S608 - names are quoted
    return not any(batch.num_rows for batch in Table(log.silver, version).query_batches(query, published=published))
