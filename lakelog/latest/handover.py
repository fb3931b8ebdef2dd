"""Pass the rows that a run has merged to its publish, which then need not read them from the latest table."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from lakelog.metadata.published_table import SETTING, is_enabled
from lakelog.model import limits
from lakelog.model.records import Types
from lakelog.model.topic_log import TopicLog
from lakelog.storage import checkpoint_scope

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.latest.upsert import PendingChanges


class _Merge(NamedTuple):
    """Identifies a merge by its topic, the version that it committed, and the offsets at which it started."""

    uuid: str
    types: Types
    version: int
    since: list[int]


@dataclass
class _Handover:
    checkpoints: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    merge: _Merge | None = None
    rows: DataFrame | None = None


_current: ContextVar[_Handover | None] = ContextVar("lakelog_handover", default=None)


@contextlib.contextmanager
def keep_merged_rows() -> Iterator[None]:
    """Keep the rows of the block's last merge on the executors until the block ends."""
    handover = _Handover()
    token = _current.set(handover)
    try:
        with handover.checkpoints:
            yield
    finally:
        _current.reset(token)


def offer(log: TopicLog, committed: PendingChanges, version: int) -> None:
    """Keep the rows that a merge has committed as ``version``, if they are few and the topic is published."""
    handover = _current.get()
    step = committed.step
    if handover is None or not is_enabled(log.config.text(SETTING)):
        return
    # A first merge is published whole.
    if not any(step.start.values()) or step.total("records") > limits.SINGLE_TASK_MAX_RECORDS:
        return
    handover.checkpoints.close()
    handover.checkpoints.enter_context(checkpoint_scope.take_over())
    handover.merge = _Merge(log.uuid, log.types, version, [offset for _, offset in sorted(step.start.items())])
    handover.rows = committed.rows


def take(log: TopicLog, version: int, since: Sequence[int]) -> DataFrame | None:
    """Return the rows of ``version`` from the offsets ``since`` on, if the kept merge wrote all of them.

    They are returned only once, so a publish that has lost them with an executor reads the table on its next attempt.
    """
    handover = _current.get()
    if handover is None or handover.merge != _Merge(log.uuid, log.types, version, list(since)):
        return None
    rows = handover.rows
    handover.rows = None
    return rows if rows is not None and rows.sparkSession is log.spark else None
