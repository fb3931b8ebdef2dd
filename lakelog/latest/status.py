"""Checks that the latest table is intact and was built under the current ordering rule."""

from __future__ import annotations

from lakelog.delta import commit_file
from lakelog.delta.commit_file import CommitFile
from lakelog.errors import Damaged
from lakelog.latest.progress import progress
from lakelog.model.hints import rebuild_hint
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog

# The commit at which this process last validated each latest table.
_sound: dict[TableRef, CommitFile] = {}


def require_sound(log: TopicLog) -> None:
    """Check the latest table's merge progress before reading it. Without valid progress its rows are unreliable.

    Raises:
        Damaged: The control rows are missing or duplicated.

    Cost: same as `progress`, or two stat calls for an unchanged local table.
    """
    if commit_file.is_current(log.spark, log.silver, _sound.get(log.silver)):
        return
    newest = commit_file.newest(log.spark, log.silver)
    progress(log)
    if newest is not None:
        _sound[log.silver] = newest


def outdated(log: TopicLog, name: str) -> dict[str, str]:
    """Return a warning, keyed by setting, if the latest table was built with a different ordering rule.

    Cost: same as `progress`.
    """
    try:
        state = progress(log)
    except Damaged:
        return {}
    if state.empty or state.rule == log.rule:
        return {}
    warning = (
        f"{name}: the latest table was built with the rule {state.rule}, but the topic now uses {log.rule}. Merges"
        f" will fail until you run {rebuild_hint(name)} once."
    )
    return {"compaction.strategy": warning}
