"""The changes of an upgrade that depend on what a topic has loaded. See `rules` for those that need no read."""

from __future__ import annotations

from collections.abc import Iterable

from lakelog.log.source_positions import DatabaseRead
from lakelog.log.stored_rows import StoredRow, select_entries
from lakelog.log.tokens import compute_expiry_cutoff, read_token_rows
from lakelog.maintenance.upgrade.rules import Change
from lakelog.metadata.adoption import ADOPTION_LOAD_PREFIX, SWITCH_LOAD_PREFIX
from lakelog.model.topic_defaults import MAX_MESSAGE_BYTES, REPLICATE_OVER_JDBC
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import PREFIX

# The starts of the identities that only releases after 0.2.0 gave a bulk load, or that no files gave it.
KNOWN_LOADS = ("numbered:", "given:", ADOPTION_LOAD_PREFIX, SWITCH_LOAD_PREFIX)


def list_changes(log: TopicLog, *, now: int) -> list[Change]:
    """List the changes. Cost: one read of the log's tokens and ledger."""
    rows = read_token_rows(log, "TRUE")
    entries = select_entries(rows)
    changes = []
    is_read_over_jdbc = any(isinstance(entry.position, DatabaseRead) for entry in entries)
    if is_read_over_jdbc and log.config.text("replica.of") and not log.config.is_set(MAX_MESSAGE_BYTES):
        text = f"{MAX_MESSAGE_BYTES}: 1 MiB -> 1 GiB, because a replica takes rows of any size that its database sends."
        changes.append(Change(text, {PREFIX + MAX_MESSAGE_BYTES: REPLICATE_OVER_JDBC[MAX_MESSAGE_BYTES]}))
    if entries and not log.config.text("replica.of"):
        changes.append(
            Change(
                "restore: runs now hold the input that a restore removes, until you revert, correct or accept it. The"
                " input of an earlier restore still loads again."
            )
        )
    if _has_recent_bulk_load(rows, since=compute_expiry_cutoff(log, now)):
        changes.append(
            Change(
                "bulk loads: one of several files that release 0.2.0 or earlier began is not resumed, and would"
                " start again. If one was interrupted, finish it with that release before the upgrade."
            )
        )
    return changes


def _has_recent_bulk_load(rows: Iterable[StoredRow], *, since: int) -> bool:
    """Return whether a bulk load could be resumed. Its tokens do not say whether it has ended, or who began it."""
    for row in rows:
        if row.bulk_load is not None and row.appended_ms > since and not str(row.token).startswith(KNOWN_LOADS):
            return True
    return False
