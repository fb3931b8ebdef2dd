"""The changes of an upgrade that depend on what a topic has loaded. See `rules` for those that need no read."""

from __future__ import annotations

from lakelog.log.source_positions import DatabaseRead
from lakelog.log.stored_rows import select_entries
from lakelog.log.tokens import read_token_rows
from lakelog.maintenance.upgrade.rules import Change
from lakelog.model.topic_defaults import MAX_MESSAGE_BYTES, REPLICATE_OVER_JDBC
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import PREFIX


def list_changes(log: TopicLog) -> list[Change]:
    """List the changes. Cost: one read of the log's tokens and ledger."""
    rows = read_token_rows(log, "TRUE")
    changes = []
    is_read_over_jdbc = any(isinstance(entry.position, DatabaseRead) for entry in select_entries(rows))
    if is_read_over_jdbc and log.config.text("replica.of") and not log.config.is_set(MAX_MESSAGE_BYTES):
        text = f"{MAX_MESSAGE_BYTES}: 1 MiB -> 1 GiB, because a replica takes rows of any size that its database sends."
        changes.append(Change(text, {PREFIX + MAX_MESSAGE_BYTES: REPLICATE_OVER_JDBC[MAX_MESSAGE_BYTES]}))
    return changes
