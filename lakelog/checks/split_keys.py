"""Detect keys that get a row in two partitions, because their records keep the partitions of their source."""

from __future__ import annotations

import contextlib

from lakelog.checks.known_keys import UNREADABLE
from lakelog.ingest.staging.spark import Batch
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

SPLIT_KEYS = (
    "Keys have arrived in another Kafka partition than their row, so that row is neither replaced nor deleted."
    " Publishing stops at a key with two rows. Load the stream into a new topic with partition_by_key=True."
)


def find_split_keys(log: TopicLog, batch: Batch, end: LogEnd) -> dict[str, int]:
    """Return a warning for the batch's keys that are in several partitions, counting their live rows.

    Cost: a lookup of the batch's keys.
    """
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name):
        own = batch.rows.filter("key IS NOT NULL").select("key", "partition")
        live = look_up_rows(log, read_topic_state(log, known=end), collect_keys(log, own)).filter("NOT tombstone")
        places = own.unionAll(live.select("key", "partition"))
        keys = places.groupBy("key").agg((F.min("partition") < F.max("partition")).alias("is_split"))
        if count := keys.filter("is_split").count():
            return {SPLIT_KEYS: count}
    return {}
