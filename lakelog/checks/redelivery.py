"""Detect appended records that undo a sync's delete, because both have the same version.

Under ``column`` and ``header``, a sync can only give a delete the version of the row that it deletes. A later record
with that version wins by offset. It may be a redelivery or a key that was created again, so it is a hazard.

The check looks up the batch's keys, so it runs only on topics whose log has the property `TIED_DELETES`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import UNREADABLE
from lakelog.ingest.request import Request
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.hazards import Hazard, apply_policy, is_reported
from lakelog.model.input_settings import TIED_DELETE
from lakelog.model.retry import retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import TIED_DELETES
from lakelog.storage import frames, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.ingest.values.native_records import Record


def enable_check(log: TopicLog, check: str) -> None:
    """Set the property `TIED_DELETES` or `revivals.HAS_BARRIERS`, before committing a delete that needs the check."""
    retry_on_conflict(log.table, lambda: table_properties.change(log.spark, log.table, {check: "true"}))


def select_versions(log: TopicLog, rows: DataFrame, *columns: str) -> DataFrame:
    """Select the ``partition``, ``key``, ``version``, ``tombstone`` and other ``columns`` of a request's valid rows."""
    from lakelog.ingest.staging.spark import assign_partition

    return rows.filter("problem IS NULL").select(
        *columns,
        F.coalesce("partition", assign_partition(log, F.col("key"))).alias("partition"),
        "key",
        log.rule.version().alias("version"),
        F.expr("tombstone OR value IS NULL AS tombstone"),
    )


def is_checked(log: TopicLog, properties: Mapping[str, str]) -> bool:
    """Return whether appends to a log with these table properties are checked."""
    is_wanted = TIED_DELETES in properties and is_reported(log.config, TIED_DELETE)
    return is_wanted and log.rule.strategy in ("column", "header")


def flag_redeliveries(log: TopicLog, request: Request, end: LogEnd, *, is_shared: bool = False) -> Request:
    """Flag records that would bring back a deleted key, including keys deleted by an earlier file in this batch."""
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name), tables.translate_input_errors():
        state = read_topic_state(log, known=end)
        if not request.repeatable:
            request = replace(request, rows=frames.checkpoint_lazily(request.rows))
        records = select_versions(log, request.rows, "src")
        live = records.filter("NOT tombstone")
        deletes = look_up_rows(log, state, collect_keys(log, live)).filter("tombstone")
        same = ["partition", "key", "version"]
        undone = deletes.select(*same).join(live, same, "left_semi")
        if is_shared:
            own = records.filter("tombstone").selectExpr(*same, "src AS deleted_in")
            undone = undone.unionAll(own.join(live, same).filter("deleted_in < src").select(*same)).distinct()
        count = undone.count()
        return replace(request, hazards=(*request.hazards, *_describe(count)))
    return request


def check_native_records(log: TopicLog, records: Sequence[Record]) -> dict[str, int]:
    """Return the warnings of `flag_redeliveries` for records in memory, or raise if the topic rejects hazards."""
    from lakelog.latest.native_ranking import count_tied_deletes

    count = 0
    live = [record for record in records if not record.tombstone and record.key is not None]
    with contextlib.suppress(*UNREADABLE):
        count = count_tied_deletes(log, read_topic_state(log), live) if live else 0
    return apply_policy(log, dict.fromkeys(_describe(count), 0))


def _describe(count: int) -> list[Hazard]:
    if not count:
        return []
    return [
        Hazard(
            f"The input brings back {format_count(count, 'deleted key')}, because it has the same version as the"
            " delete. If it is a redelivery of rows that a sync deleted, sync the newest dump again.",
            kind=TIED_DELETE,
        )
    ]
