"""What a Delta table has that the ledger lacks, read from its history alone."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.latest.erasure.erased_inputs import Positions, list_positions
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.source_positions import TableVersion
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata.commit_metadata import is_restore
from lakelog.model.topic_log import TopicLog
from lakelog.sources.protocol import Removed
from lakelog.sources.table.settings import TableSettings
from lakelog.storage import tables
from lakelog.storage.session_conf import run_foreign_query


def list_waiting(log: TopicLog, source: TableSettings) -> Positions:
    """Return the table's newest version, under the id by which the ledger knows the table."""
    ids = {entry.content for entry in ledger.read_entries(log, *source.identities).values()}
    with run_foreign_query(log.spark):
        ids.add(str(tables.read_detail(log.spark, source.ref)["id"]))
    newest = TableVersion(tables.read_latest_version(log.spark, source.ref))
    positions: Positions = {}
    for table_id in ids:
        positions |= list_positions(source.identity, LedgerEntry("", 0, table_id, more=newest.encode()))
    return positions


def judge_removed(log: TopicLog, source: TableSettings, removed: Sequence[LedgerRow]) -> Removed:
    """Say whether a RESTORE of the table has since taken back one of the versions that a restore of the topic removed.

    No other commit counts as a correction, because a table's routine updates look the same.
    """
    last = max(TableVersion.of(entry).version for entry in removed)
    later = tables.read_latest_version(log.spark, source.ref) - last
    for commit in tables.read_history(log.spark, source.ref, later) if later > 0 else ():
        target = str((commit["operationParameters"] or {}).get("version"))
        if is_restore(commit) and target.isdecimal() and int(target) < last:
            return Removed.CORRECTED
    return Removed.WAITING
