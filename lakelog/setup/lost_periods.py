"""Review, for ``adopt --replace``, the periods of a topic's history that would be lost."""

from __future__ import annotations

from collections.abc import Callable

from lakelog.backfill import lost_periods
from lakelog.backfill.lost_periods import LostPeriods, count_lost_in_adoption
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.setup.topic_setup import Dialog, SetupRequest

__all__ = ["count_lost_in_adoption", "review_history"]


def review_history(
    log: TopicLog, count: Callable[[], LostPeriods], table: TableRef | None, request: SetupRequest, dialog: Dialog
) -> None:
    """Do what `lakelog.backfill.lost_periods.review_history` does, as the request and its dialog ask for."""
    review = lost_periods.Review(log.name, dialog.warn, request.loses_history, request.dry_run)
    lost_periods.review_history(log, count, table, review)
