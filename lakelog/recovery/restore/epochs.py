"""Find the highest epoch a topic has used, even after a manual RESTORE removed state rows from its log."""

from __future__ import annotations

import contextlib

from lakelog.errors import Damaged, NotFound
from lakelog.latest.erasure import erased
from lakelog.metadata import snapshot_registry
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, find_max_epoch
from lakelog.metadata.progress import read_stored_progress
from lakelog.metadata.tail import LogEnd
from lakelog.model.topic_log import TopicLog
from lakelog.storage.reader import open_table


def find_highest_epoch(log: TopicLog, end: LogEnd) -> int:
    """Return the highest epoch in the log, its commit history, the latest table, the snapshots and the erasures."""
    epochs = [end.epoch, find_max_epoch(open_table(log.spark, log.table).history(FULL_HISTORY_LIMIT))]
    epochs += [entry.id.epoch for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)]
    epochs += [entry.epoch for entry in erased.read_erasures(log.spark, log.root, log.uuid)]
    # An unreadable latest table contributes no epochs.
    with contextlib.suppress(Damaged, NotFound):
        epochs.append(read_stored_progress(log.spark, log.silver).log_epoch)
    return max(epochs)
