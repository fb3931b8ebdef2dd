"""Detect the deletes that have no effect, because they have no version and the topic's rows have one.

That is Kafka's rule under ``header`` ordering, and so the default. A topic that has chosen it is not checked.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import UNREADABLE, look_up_keys
from lakelog.checks.outcome import IS_PUBLISHED, rank_keys
from lakelog.checks.revivals import is_barrier
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.spark import Batch
from lakelog.model.acceptance import get_load
from lakelog.model.equality import make_hashable
from lakelog.model.hazards import Affected, Hazard, apply_policy, format_example, is_reported
from lakelog.model.hints import configure_hint
from lakelog.model.input_settings import UNVERSIONED_DELETE
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from lakelog.ingest.values.native_records import Record

SETTING = "tombstone.unversioned"


def is_wanted(log: TopicLog) -> bool:
    """Return whether an append is checked. One of Python records keeps Kafka's semantics."""
    is_default = log.rule.strategy == "header" and not log.config.is_set(SETTING)
    return is_default and get_load().may_stop and is_reported(log.config, UNVERSIONED_DELETE)


def check_batch(stored: TopicLog, log: TopicLog, batch: Batch) -> dict[str, int]:
    """Stop if such a delete follows the record that stays its key's row. The batch has the types of ``log``.

    Cost: a lookup of the keys of such deletes, if there are any.
    """
    if not batch.unversioned_deletes:
        return {}
    lost = Affected()
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name):
        deletes = batch.rows.filter(F.col("tombstone") & log.rule.version().isNull())
        deleted_at = (
            "max(if(is_new AND tombstone AND version IS NULL, offset, NULL)) OVER (PARTITION BY partition, key)"
        )
        records = rank_keys(stored, log, batch.rows, deletes).withColumn("deleted_at", F.expr(deleted_at))
        lost = find_affected(records.filter(f"{IS_PUBLISHED} AND offset < deleted_at").select("key"))
    return _report(log, lost)


def check_native_records(log: TopicLog, records: Sequence[Record]) -> dict[str, int]:
    """Do what `check_batch` does for records in memory. Of a key's records with a version, the last counts."""
    is_live = {}
    deleted = {}
    for record in records:
        key = make_hashable(record.key)
        if is_barrier(log.rule, record):
            deleted[key] = record.key
        elif any(header and header["key"] == log.rule.header for header in record.headers or ()):
            is_live[key] = not record.tombstone
            deleted.pop(key, None)
    deleted.pop(make_hashable(None), None)
    if not deleted:
        return {}
    for row in look_up_keys(log, list(deleted.values())):
        is_live.setdefault(make_hashable(row["key"]), not row["tombstone"] and row["version"] is not None)
    examples = sorted(format_example({"key": deleted[key]}) for key in deleted if is_live.get(key))
    return _report(log, Affected(len(examples), examples))


def _report(log: TopicLog, lost: Affected) -> dict[str, int]:
    if not lost.count:
        return {}
    hazard = Hazard(
        f"The delete of {format_count(lost.count, 'key')} has no header {log.rule.header}, so it loses, and the row"
        " stays.",
        kind=UNVERSIONED_DELETE,
        fix=f"Send a version with each delete, or let such deletes win with"
        f" {configure_hint(log.name, SETTING, 'win_by_offset')}. If they are meant to lose, set it to lose.",
        examples=lost.examples,
    )
    return apply_policy(log, {hazard: lost.count})
