"""Recognize a table that the topic has read before, also under a new id or as another source.

CREATE OR REPLACE gives a table a new id, and keeps its history. Ledger entries go on naming such a table by the id that
it had at the first read, because erasures have stored their positions under that id.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.source_positions import TableVersion
from lakelog.log.stored_rows import select_entries
from lakelog.log.tokens import read_token_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.names import TableRef
from lakelog.model.topic_properties import INHERITED_READS
from lakelog.sources.table.commits import Commit
from lakelog.sources.table.settings import TableSettings
from lakelog.storage import tables
from lakelog.storage.local_tables import try_read

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.context import TopicContext

# Concurrent writers push the wanted commits further back in the history.
EXTRA_HISTORY = 100


class EarlierRead(NamedTuple):
    """A source's newest ledger entry. ``source`` is None if a restore or a replacement has removed its records."""

    source: str | None
    entry: LedgerEntry


def get_table_id(entry: LedgerEntry) -> str:
    """Return the id that the table had when an entry was written."""
    return TableVersion.of(entry).table_id or entry.content


def is_same_table(spark: SparkSession, table: TableRef, detail: Mapping[str, Any], entry: LedgerEntry) -> bool:
    """Return whether a table has the id in an entry, or still has the commit that the entry read last."""
    if detail["id"] == get_table_id(entry):
        return True
    position = TableVersion.of(entry)
    count = tables.read_latest_version(spark, table) - position.version
    if count < 0:
        return False
    if position.commit is None:
        # Earlier releases did not record the commit. Spark cannot tell the id of an earlier version.
        files = TableRef(path=table.path or detail["location"])
        return try_read(spark, files, lambda opened: opened.id, position.version) == get_table_id(entry)
    commits = map(Commit, tables.read_history(spark, table, count + EXTRA_HISTORY))
    return any((commit.version, commit.fingerprint) == (position.version, position.commit) for commit in commits)


def find_earlier_read(
    topic: TopicContext, source: TableSettings, detail: Mapping[str, Any], end: LogEnd
) -> EarlierRead | None:
    """Find an earlier read of the table of a source that has no ledger entry. Prefer one whose records remain."""
    reads = sorted(_list_reads(topic, end), key=lambda read: read.source is None)
    return next((read for read in reads if is_same_table(topic.spark, source.ref, detail, read.entry)), None)


def build_reads_property(topic: TopicContext, end: LogEnd) -> dict[str, str]:
    """Return the property with which a topic's replacement recognizes the tables that the topic has read."""
    states = {read.entry.content: read.entry.more for read in reversed(_list_reads(topic, end))}
    return {INHERITED_READS: json.dumps(states)} if states else {}


def _list_reads(topic: TopicContext, end: LogEnd) -> list[EarlierRead]:
    """List the last read of each table by each source, highest version first."""
    inherited = INHERITED_READS.read(topic.properties)
    reads = [EarlierRead(None, LedgerEntry("", 0, first_id, more=state)) for first_id, state in inherited.items()]
    if end.epoch or any(end.ends().values()):
        for row in select_entries(read_token_rows(topic.log, "TRUE")):
            if isinstance(row.position, TableVersion):
                reads.append(EarlierRead(None if row.is_withdrawn else row.source, ledger.to_entry(row)))
    last: dict[tuple[str | None, str], EarlierRead] = {}
    for read in sorted(reads, key=lambda read: TableVersion.of(read.entry).version, reverse=True):
        last.setdefault((read.source, read.entry.content), read)
    return list(last.values())
