"""Extend an erasure to the topics that a backfill keeps beside the live one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.topics import side_topics
from lakelog.errors import Damaged, InvalidRequest, Refused
from lakelog.model.results import Erased, Holder
from lakelog.model.warning import log_warning


def erase_from_earlier(
    live: TopicContext, erasures: Sequence[Callable[[TopicContext], Erased]], *, dry_run: bool
) -> list[Holder]:
    """Apply erasures to the topic that an undo would bring back, and return the places that still have the keys.

    If its rows cannot be found by the live topic's keys or columns, that whole topic is deleted instead.
    """
    table = LakeTable(live.user_session, live.root)
    table.require_no_switch(live.name)
    record = side_topics.read_state(table, live.name).earlier
    if record is None:
        return []
    reason = "its keys are not those of the live topic"
    if record.has_same_keys:
        try:
            earlier = side_topics.open_earlier(live)
            held = {holder.where: holder for erase in erasures for holder in erase(earlier).held}
            return [replace(holder, where=f"{earlier.name}: {where}") for where, holder in held.items()]
        except (Damaged, InvalidRequest, Refused) as error:
            reason = f"it cannot be searched ({error.name})"
        finally:
            live.refresh()
    outcome = "would delete" if dry_run else "deletes"
    message = "%s: the erasure %s the topic from before the last backfill, and so ends the undo, because %s."
    log_warning(message, live.name, outcome, reason)
    if not dry_run:
        side_topics.discard(table, live.name, earlier=True)
    return []


def delete_staged(live: TopicContext) -> None:
    """Delete the topic of an unfinished backfill. After an erasure, it would be built again anyway."""
    table = LakeTable(live.user_session, live.root)
    state = side_topics.read_state(table, live.name)
    if state.staged is not None and state.switch is None:
        side_topics.discard(table, live.name, staged=True)
