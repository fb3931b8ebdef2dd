"""Report and remove what a topic stores beyond its rows: the old files of erased keys, and quarantined records."""

from __future__ import annotations

from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.quarantine import drop_records
from lakelog.erasure.progress import read_unfinished
from lakelog.latest.erasure.erased import purge_deleted_rows
from lakelog.model.config import QUARANTINE_RETENTION
from lakelog.model.records import as_datetime
from lakelog.model.results import TopicStatus
from lakelog.quality.retention import measure_open, redact_closed
from lakelog.quality.selection import Selection
from lakelog.storage.catalog import skip_if_restricted


def add_status(context: TopicContext, status: TopicStatus) -> TopicStatus:
    """Add the open erasures, and the count and age of the quarantined records. This needs no Spark."""
    count, oldest_ms = measure_open(context.log)
    return replace(
        status,
        erasures=[erasure.to_result() for erasure in read_unfinished(context.log, context.properties)],
        quarantined=count,
        quarantined_age_ms=None if oldest_ms is None else context.clock() - oldest_ms,
    )


def expire_quarantined(context: TopicContext) -> int:
    """Drop the records that have been in the quarantine for longer than its retention. Return their number."""

    retention_ms = context.config.number(QUARANTINE_RETENTION)
    if retention_ms < 0:
        return 0
    cutoff = context.clock() - retention_ms
    _, oldest_ms = measure_open(context.log)
    if oldest_ms is None or oldest_ms >= cutoff:
        return 0
    reason = f"expired under {QUARANTINE_RETENTION}"
    dropped = drop_records(context, Selection(until=as_datetime(cutoff)), reason, dry_run=False)
    redact_closed(context.log)
    with skip_if_restricted([]):
        purge_deleted_rows(context.spark, context.log.quarantine)
    return dropped.records
