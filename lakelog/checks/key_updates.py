"""Detect updates of unknown keys. AWS DMS reports a changed primary key that way, and never names the old key."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from lakelog.checks.known_keys import UNREADABLE
from lakelog.ingest.inputs.tabular import IS_UPDATE
from lakelog.ingest.request import Request
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.input_settings import HAZARD_POLICY
from lakelog.model.mapping import RowMapping
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

UNKNOWN_KEYS = (
    "The input updates keys that the topic does not have. DMS sends a changed primary key as an update with only the"
    " new key, so the old row stays. If the table's keys can change, sync a new full load to delete the old rows."
)
UNDER_WHERE = " A row that has only now begun to match where looks the same, and is harmless."


def flag_unknown_keys(log: TopicLog, request: Request, end: LogEnd, mapping: RowMapping) -> Request:
    """Add a warning if the request updates keys that are neither live nor inserted by it.

    Only a request with the column `IS_UPDATE` is checked, with one lookup of the updated keys.
    """
    if IS_UPDATE not in request.rows.columns or log.config.text(HAZARD_POLICY) == "ignore":
        return request
    request = replace(request, rows=frames.checkpoint_lazily(request.rows))
    records = request.rows.filter("problem IS NULL")
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name), tables.translate_input_errors():
        updated = records.groupBy("key").agg({IS_UPDATE: "min"}).toDF("key", IS_UPDATE).filter(IS_UPDATE)
        keys = collect_keys(log, updated)
        if not keys.count:
            return request
        rows = look_up_rows(log, read_topic_state(log, known=end), keys)
        # A row that delete_when has deleted still exists in the source, and can be updated.
        live = (rows if mapping.delete_when else rows.filter("NOT tombstone")).select("key")
        if count := keys.count - live.distinct().count():
            warning = UNKNOWN_KEYS + (UNDER_WHERE if mapping.where else "")
            return replace(request, warnings={**request.warnings, warning: count})
    return request
