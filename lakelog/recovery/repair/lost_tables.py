"""Notice that the quarantine or a system table is gone. Each is created on first use, so absence alone says nothing."""

from __future__ import annotations

import os
from collections.abc import Mapping

from lakelog.errors import Damaged
from lakelog.log.tokens import QUARANTINED
from lakelog.metadata import positions, snapshot_registry
from lakelog.metadata.log_rows import open_log
from lakelog.model.hints import lake_repair_hint
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine
from lakelog.storage import table_properties
from lakelog.storage.commit_file import is_absent
from lakelog.storage.lock import get_lock_path
from lakelog.storage.reader import select_if_exists

# lakelog never deletes these tables, and locks them only to commit. A lock file therefore shows that one has existed.
LOCKED_TABLES = {"snapshots": snapshot_registry.get_table, "positions": positions.get_table}


def find_lost_tables(log: TopicLog, properties: Mapping[str, str]) -> dict[str, TableRef]:
    """Return, by name, the missing tables that the log, a run report or a lock file shows to have existed."""
    lost = {}
    if _is_missing(log, log.quarantine) and (_has_quarantined(log, properties) or _has_counted(log, "quarantined")):
        lost["quarantine"] = log.quarantine
    for name, get_table in LOCKED_TABLES.items():
        table = get_table(log.root).table
        if not _is_missing(log, table):
            continue
        if os.path.exists(get_lock_path(log.spark, table) or "") or (name == "snapshots" and _has_counted(log, name)):
            lost[name] = table
    return lost


def describe(table: TableRef) -> str:
    """Describe a lost table in a clause."""
    return f"{table} is missing, although the lake has written to it"


def require_none(log: TopicLog, properties: Mapping[str, str]) -> None:
    """Raise `Damaged` if `find_lost_tables` finds any."""
    if lost := find_lost_tables(log, properties):
        raise Damaged(
            f"{'; '.join(map(describe, lost.values()))}.", fix=f"Use a backup, or run {lake_repair_hint(log.name)}."
        )


def create_empty(log: TopicLog, name: str) -> None:
    """Create a lost table again, without rows."""
    if name == "quarantine":
        quarantine.ensure_table(log)
    else:
        LOCKED_TABLES[name](log.root).create(log.spark)


def _is_missing(log: TopicLog, table: TableRef) -> bool:
    # A directory without a commit is a table that is being created.
    return is_absent(log.spark, table) if table.path else table_properties.read(log.spark, table) is None


def _has_quarantined(log: TopicLog, properties: Mapping[str, str]) -> bool:
    """Return whether the log has the mark of rejected or reverted records."""
    condition = f'control LIKE \'%"type": "{QUARANTINED}"%\''
    # An import takes over the batch rows of another topic, without its quarantine.
    if table_properties.ORIGINAL not in properties:
        condition += " OR (`partition` >= 0 AND segment >= 0 AND control LIKE '%\"reverted\": [{%')"
    return bool(open_log(log).select(f"SELECT batch FROM t WHERE {condition} LIMIT 1"))  # noqa: S608


def _has_counted(log: TopicLog, count: str) -> bool:
    """Return whether this count is above 0 in a run report of the topic, and not of an earlier one with its name."""
    query = """SELECT run_id FROM t WHERE verb = 'run' AND topic = :topic AND report LIKE :identity
               AND regexp_like(report, :counted) LIMIT 1"""
    rows = select_if_exists(
        log.spark,
        TableRef.of(log.root, "_lakelog", "runs"),
        query,
        topic=log.name,
        identity=f'%"{log.uuid}"%',
        counted=f'"counts":[^}}]*"{count}": ?[1-9]',
    )
    return bool(rows)
