"""Detect keys that get a row in two partitions, because their records keep the partitions of their source."""

from __future__ import annotations

import contextlib

from lakelog.checks.known_keys import UNREADABLE
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.spark import Batch
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.input_settings import UNORDERED_PARTITIONS
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

SPLIT_KEYS = "Keys have arrived in another Kafka partition than their row, so that row is neither replaced nor deleted."
FIX = "Load the stream into a new topic with partition_by_key=True."


def find_split_keys(log: TopicLog, batch: Batch, end: LogEnd) -> dict[str, int]:
    """Stop if a key of the batch is in several partitions, counting its live rows.

    Cost: a lookup of the batch's keys.
    """
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name):
        own = batch.rows.filter("key IS NOT NULL").select("key", "partition")
        live = look_up_rows(log, read_topic_state(log, known=end), collect_keys(log, own)).filter("NOT tombstone")
        places = own.unionAll(live.select("key", "partition"))
        keys = places.groupBy("key").agg((F.min("partition") < F.max("partition")).alias("is_split"))
        split = find_affected(keys.filter("is_split").select("key"))
        if split.count:
            hazard = Hazard(SPLIT_KEYS, kind=UNORDERED_PARTITIONS, fix=FIX, examples=split.examples)
            return apply_policy(log, {hazard: split.count})
    return {}
