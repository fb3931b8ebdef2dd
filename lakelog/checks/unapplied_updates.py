"""Detect the updates from MongoDB that change part of a nested field, and come without their document."""

from __future__ import annotations

import contextlib
import json
from dataclasses import replace

from lakelog.checks.known_keys import UNREADABLE
from lakelog.checks.outcome import rank_keys
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.model.changes import UNAPPLIED
from lakelog.model.hazards import Affected, Hazard, is_reported
from lakelog.model.input_settings import UNAPPLIED_UPDATE
from lakelog.model.mapping import RowMapping, find_references
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables


def flag_unapplied_updates(stored: TopicLog, log: TopicLog, request: Request, mapping: RowMapping) -> Request:
    """Add a hazard if such an update of a stored field is not followed by its document's delete, or by the document.

    Cost: a lookup of the keys of such updates.
    """
    if request.changes is None or not is_reported(log.config, UNAPPLIED_UPDATE):
        return request
    read = [*list_names("value", log.types.value), *(path[0] for path in find_references(*mapping.expressions))]
    fields = {mark: json.loads(mark.removeprefix(UNAPPLIED)) for mark in request.changes.marks if UNAPPLIED in mark}
    fields = {mark: name for mark, name in fields.items() if fold_name(name) in map(fold_name, read)}
    if not fields:
        return request
    rows = frames.checkpoint_lazily(request.rows)
    marked = rows.withColumn("is_unapplied", F.arrays_overlap("marks", F.lit(list(fields))))
    lost = Affected()
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name), tables.translate_input_errors():
        keys = (
            rank_keys(stored, log, marked, marked.filter("is_unapplied"), "is_unapplied", "unavailable")
            .groupBy("partition", "key")
            .agg(
                F.expr("max(if(is_unapplied, rank, NULL)) AS unapplied"),
                F.expr("max(if(is_unapplied OR unavailable IS NOT NULL, NULL, rank)) AS whole"),
            )
        )
        lost = find_affected(keys.filter("unapplied > whole").select("key"))
    if not lost.count:
        return replace(request, rows=rows)
    hazard = Hazard(
        f"An update of {format_count(lost.count, 'row')} changes part of {', '.join(sorted(fields.values()))}, and"
        " comes without its document, so the old value would stay.",
        kind=UNAPPLIED_UPDATE,
        fix="Set capture.mode=change_streams_update_full in the connector, and snapshot those documents. If it is"
        " set, they have been deleted since, and the load passes once it has their deletes.",
        examples=lost.examples,
    )
    return replace(request, rows=rows, hazards=(*request.hazards, hazard))
