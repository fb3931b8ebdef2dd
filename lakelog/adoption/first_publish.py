"""Make the first publish to a table that another job has maintained until now."""

from __future__ import annotations

from lakelog.errors import NotFound, Refused
from lakelog.latest import evolution
from lakelog.latest.erasure import erased
from lakelog.model.hints import name_invocation
from lakelog.model.names import TableRef
from lakelog.model.results import Published
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import ownership, writing
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.publish import translate_rejections
from lakelog.publishing.state import TableState, describe_commit, find_pending, read_state
from lakelog.storage.lock import table_lock


def require_unchanged(log: TopicLog, table: TableRef, read: int) -> TableState:
    """Return the table's state. Raises `Refused` (SOURCE_CHANGED) if a writer has changed it since version ``read``."""
    state = read_state(log, table)
    if state is None:
        raise NotFound(f"{table}: there is no Delta table of that name.")
    if later := [commit for commit in state.foreign if commit["version"] > read]:
        raise Refused(
            f"{log.name}: another writer changed {table} during the switch, in {describe_commit(later[0])}.",
            effect="Nothing was published to it, and the trial goes on.",
            fix=f"Stop the job that writes to the table, and repeat {name_invocation()}.",
            name="SOURCE_CHANGED",
        )
    return state


def publish_over(log: TopicLog, table: TableRef, *, read: int, version: int | None) -> Published:
    """Give a table the topic's live rows in one commit, which changes only the rows that differ.

    Args:
        read: The version of the table whose differences from the topic have been accepted.
        version: The version of the latest table to publish, by default the newest.
    """
    with table_lock(log.spark, table, creating=True):
        state = require_unchanged(log, table, read)
        ownership.require_own_lake(log, table, state, overwrite=False)
        evolution.require_same_types(log)
        pending = find_pending(log, None, version)
        assert pending is not None
        attempt = Attempt(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid))
        with translate_rejections(log, table):
            return writing.commit(attempt, None, force=False)[1]
