"""The keys of messages that were not loaded. Their source still has them, so they must not be deleted as missing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.hazards import Configured, Hazard, allow_hint, is_reported
from lakelog.model.input_settings import UNREADABLE_KEYS
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def read_unloaded(log: TopicLog, rows: DataFrame) -> DataFrame:
    """Return the ``key`` and ``headers`` of a request's invalid rows, and of those that earlier appends quarantined."""
    invalid = rows.filter("problem IS NOT NULL").select("key", "headers")
    if (table_properties.read(log.spark, log.quarantine) or {}).get(table_properties.IDENTITY) != log.uuid:
        return invalid
    stored = tables.read(log.spark, log.quarantine)
    if "outcome" in stored.columns:
        stored = stored.filter("outcome IS NULL")
    # A record with an offset was in the log, until a restore or revert took it out.
    return invalid.unionAll(stored.filter("`offset` IS NULL").select("key", "headers"))


def find_unreadable_keys(topic: Configured, unloaded: DataFrame, missing: int) -> Hazard | None:
    """Return a hazard if an unloaded message lacks any part of its key, and so may be about a ``missing`` key."""
    if not is_reported(topic.config, UNREADABLE_KEYS):
        return None
    is_unreadable = F.col("key").isNull()
    for name in getattr(unloaded.schema["key"].dataType, "names", ()):
        is_unreadable |= F.col("key")[name].isNull()
    count = unloaded.filter(is_unreadable).count()
    if not count:
        return None
    return Hazard(
        f"The source seems to lack {format_count(missing, 'key')}, but none was deleted, because it has"
        f" {format_count(count, 'invalid message')} whose key cannot be read.",
        kind=UNREADABLE_KEYS,
        fix=f"To delete missing keys despite such messages, run {allow_hint(topic, UNREADABLE_KEYS)}.",
    )
