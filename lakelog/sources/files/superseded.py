"""Tell when a newer dump makes the doubts about older ones irrelevant. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.model import soft_deletes
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.derived import records_times
from lakelog.model.topic_log import TopicLog
from lakelog.sources.files.plan import Load


def is_superseded(log: TopicLog, older: Sequence[Load], newest: Load) -> bool:
    """Return whether the ``older`` dumps would leave no trace in the published tables once ``newest`` has loaded.

    A history, soft deletes and carried columns keep something of every dump. Files without dates, or of one date, may
    be the parts of one dump.
    """
    if records_times(log.config) or log.config.text(soft_deletes.SETTING) or select_columns(log, *CARRYING_SETTINGS):
        return False
    last_day = newest.day
    return bool(older and last_day and all(dump.day and dump.day < last_day for dump in older))
