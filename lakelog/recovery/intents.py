"""Finish pending multi-table operations. Every write does this before its own work."""

from __future__ import annotations

from lakelog.compaction import truncate
from lakelog.erasure import erase
from lakelog.errors import Damaged, InvalidConfig, TopicNotFound
from lakelog.maintenance import configure, delete
from lakelog.metadata.tail import LogEnd, read_log_end, scan_log_end
from lakelog.model.log_state import CONFIGURE, DELETE, ERASE, REPAIR, RESTORE, REVERT, SWITCH, TRUNCATE
from lakelog.model.side_topics import build_switch_error
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.repair import repair
from lakelog.recovery.restore import restore
from lakelog.recovery.revert import steps as revert


def finish_before_repair(log: TopicLog, *, now: int) -> str | None:
    """Finish the pending operation before a repair. If it is a restore that cannot be finished, return the reason.

    On a manually modified log, `repair.start_new_epoch` has already dealt with any other operation. Errors of `finish`
    propagate, except for damage that the repair will fix.
    """
    try:
        finish(log, read_log_end(log, pin=True), now=now)
    except Damaged as error:
        intent = scan_log_end(log).intent
        if intent is None:
            return None
        if intent.operation != RESTORE:
            raise
        return str(error)
    return None


def finish(log: TopicLog, end: LogEnd, *, now: int) -> None:
    """Finish the operation that is pending at ``end``. Several processes can run this concurrently.

    Raises:
        InvalidConfig: the operation was started by a newer lakelog and is unknown to this version.
        TopicNotFound: the operation was a deletion, and the topic is now gone.
    """
    intent = end.intent
    if intent is None:
        return
    if intent.operation == CONFIGURE:
        configure.complete_type_change(log, end, intent, now=now)
    elif intent.operation == REPAIR:
        repair.finish(log, intent, now=now)
    elif intent.operation == TRUNCATE:
        truncate.finish(log, end, intent, now=now)
    elif intent.operation == RESTORE:
        restore.finish(log, end, intent, now=now)
    elif intent.operation == REVERT:
        revert.finish(log, intent, now=now)
    elif intent.operation == ERASE:
        erase.finish(log, end, intent, now=now)
    elif intent.operation == SWITCH:
        # Only a backfill moves tables, so that two processes never move the same files.
        raise build_switch_error(log.live_name)
    elif intent.operation == DELETE:
        delete.drop(
            log.spark, log.root, log.name, log.uuid, keeps_quarantine=delete.KEEPS_QUARANTINE in intent.arguments
        )
        raise TopicNotFound(f"The topic {log.name} in {log.root} was being deleted. The deletion is now complete.")
    else:
        raise InvalidConfig(
            f"{log.name}: a newer lakelog started the operation {intent.operation}, which this version does not"
            " support. Upgrade lakelog."
        )
