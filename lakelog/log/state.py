"""Commit changes to the log's partition state, and check which operations the state allows."""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, Conflict, LogIncomplete
from lakelog.log import guard
from lakelog.metadata import inspection
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import STATE_SEGMENT, build_control_frame
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.hints import verify_hint
from lakelog.model.log_state import Intent, PartitionState
from lakelog.model.retry import Attempts, raise_if_locked
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables


def build_state_row(state: PartitionState, topic: str) -> tuple[Any, ...]:
    """Encode a partition's state as a control row."""
    return (state.partition, STATE_SEGMENT, state.row_offset, True, state.epoch, state.batch, state.to_json(topic))


def build_state_metadata(
    operation: str, states: Mapping[int, PartitionState], *, ends: Mapping[int, int], checked: int, **fields: Any
) -> str:
    """Build the commit metadata for a state change. It references one of the new state rows."""
    first = min(states)
    return build_metadata(
        operation,
        ends=ends,
        checked=checked,
        epoch=max(state.epoch for state in states.values()),
        state=[first, states[first].batch],
        **fields,
    )


def change_state(
    log: TopicLog,
    end: LogEnd,
    states: Mapping[int, PartitionState],
    operation: str,
    *,
    now: int,
    more: Sequence[tuple[Any, ...]] = (),
    of_state: bool = True,
) -> int | None:
    """Write new state rows in one commit. Appends in flight conflict with it.

    Args:
        end: The known log end, whose state rows must still be current.
        states: The new state of each partition.
        operation: The operation name for the commit metadata.
        more: Additional control rows to commit.
        of_state: Require only the state to be unchanged. If false, the log end must be unchanged too.

    Returns:
        The committed version, or None if ``end`` is stale. In that case nothing was written.

    Raises:
        Conflict: Waiting for the table lock timed out.
    """
    rows = [*(build_state_row(state, log.uuid) for state in states.values()), *more]
    metadata = build_state_metadata(operation, states, id=uuid.uuid4().hex, checked=end.version, ends=end.ends())
    tails = {index: end.tails[index] for index in states}
    try:
        frame = build_control_frame(log.spark, log.types, rows, now)
        return guard.insert(
            log, frame, tails, None, now=now, count=len(rows), user_metadata=metadata, of_state=of_state
        )
    except Conflict as error:
        raise_if_locked(error)
        return None


def require_writable(log: TopicLog, end: LogEnd) -> None:
    """Check that the log has no pending multi-table operation.

    Raises:
        Conflict: An operation is pending. The next write completes it.
    """
    if end.intent is not None:
        raise Conflict(
            f"{log.table}: the operation {end.intent.operation} is in progress or was interrupted.",
            effect=NOTHING_WRITTEN,
            fix="Retry; the next write will complete it.",
        )


def require_complete_log(log: TopicLog, end: LogEnd, *, remedy: str = "") -> None:
    """Check that the log still has every record ever appended.

    A change of compaction strategy needs this, because a removed record could win under the new strategy. ``remedy`` is
    added to the error message.

    Raises:
        LogIncomplete: Records were removed, or the log is damaged.
    """
    for index, tail in sorted(end.tails.items()):
        state = tail.state
        if not state.is_complete:
            raise LogIncomplete(
                f"{log.name}: records below offset {max(state.start, state.cleaned)} were removed from partition"
                f" {index} (original start offset {state.origin}, now {state.start}). Some of them might win under a"
                " different compaction strategy.",
                effect="Nothing was changed.",
                fix=remedy.strip(),
                expected=state.origin,
                actual=max(state.start, state.cleaned),
                partition=index,
            )
    with tables.translate_errors(log.table):
        _, problems = inspection.check_log(log)
    if problems:
        raise LogIncomplete(
            f"{log.name}: the log is damaged: {'; '.join(problems[:3])}.",
            effect="Nothing was changed.",
            fix=f"Run {verify_hint(log.name)}.",
        )


def open_intent(log: TopicLog, end: LogEnd, operation: str, arguments: Mapping[str, Any], *, now: int) -> Intent | None:
    """Commit an intent to every partition. If the state has changed since ``end``, write nothing and return None."""
    intent = Intent(operation, uuid.uuid4().hex, arguments)
    states = {index: tail.state.next(intent.id, intent=intent) for index, tail in end.tails.items()}
    return intent if change_state(log, end, states, "intent", now=now) else None


def complete_intent(log: TopicLog, intent: Intent, *, now: int, known: LogEnd | None = None, **changes: Any) -> None:
    """Mark a pending operation as complete, unless another writer already has.

    ``known`` is a cached log end, and ``changes`` are new attributes of each partition's state.
    """
    attempts = Attempts(
        log.name, f"{intent.operation} finished, but could not be marked complete", "The next write will complete it."
    )
    while attempts.start_next():
        end = read_log_end(log, known=known)
        if end.intent is None or end.intent.id != intent.id:
            return
        states = {index: tail.state.next(uuid.uuid4().hex, intent=None, **changes) for index, tail in end.tails.items()}
        if change_state(log, end, states, "done", now=now):
            return
