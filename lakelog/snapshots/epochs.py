"""Find the highest epoch a topic has used, even after a manual RESTORE removed state rows from its log."""

from __future__ import annotations

import contextlib

from lakelog.delta.reader import open_table
from lakelog.errors import Damaged, NotFound
from lakelog.latest import erased
from lakelog.latest.progress import stored
from lakelog.log.notes import WHOLE_HISTORY, noted_epoch
from lakelog.log.tail import LogEnd
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import registry


def greatest(log: TopicLog, end: LogEnd) -> int:
    """Return the highest epoch in the log, its commit history, the latest table, the snapshots and the erasures.

    Cost: lists the log's full history and runs three small Spark jobs.
    """
    epochs = [end.epoch, noted_epoch(open_table(log.spark, log.table).history(WHOLE_HISTORY))]
    epochs += [entry.id.epoch for entry in registry.entries(log.spark, log.root, log.uuid)]
    epochs += [entry.epoch for entry in erased.entries(log.spark, log.root, log.uuid)]
    # An unreadable latest table contributes no epochs.
    with contextlib.suppress(Damaged, NotFound):
        epochs += [mark.epoch for mark in stored(log.spark, log.silver).marks.values()]
    return max(epochs)
