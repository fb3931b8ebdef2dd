"""Pass what `due.confirm_nothing_due` has read from one run to the next, in the run's report.

Through Spark, reading the segments, the cleaner's checkpoints and the next expiry takes seven jobs. A process has them
in the commit cache, where its appends and merges bring them up to date, but each scheduled run is a new process. They
only decide whether to plan a clean. The clean itself reads the tables.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import astuple
from typing import Any

from lakelog.compaction.due import build_expiry_key
from lakelog.metadata.checkpoint import parse_checkpoint
from lakelog.metadata.segments import APPENDED_SEGMENTS, CHECKPOINTS
from lakelog.model.cleaning_policy import Segment
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.catalog_files import locate
from lakelog.storage.commit_file import is_local
from lakelog.storage.local_tables import can_skip_spark

# Every report would repeat them, so a log with more segments is read instead.
MAX_SEGMENTS = 256


def save_findings(log: TopicLog, bronze_version: int, silver_version: int | None) -> dict[str, Any] | None:
    """Return the findings at these versions as JSON values, or None if reading them again is the better choice."""
    if is_local(log.spark, log.table) and can_skip_spark(log.spark, locate(log.spark, log.table)):
        return None
    bronze = commit_cache.find_in_run(log.table, bronze_version)
    silver = commit_cache.find_in_run(log.silver, silver_version)
    if bronze is None or silver is None:
        return None
    try:
        segments = bronze.values[APPENDED_SEGMENTS]
        checkpoints = bronze.values[CHECKPOINTS]
        expiry = silver.values[build_expiry_key(log)]
    except KeyError:
        return None
    if sum(map(len, segments.values())) > MAX_SEGMENTS:
        return None
    return {
        "segments": {str(index): [list(astuple(item)) for item in listed] for index, listed in segments.items()},
        "checkpoints": {str(index): [epoch, item.to_json()] for index, (epoch, item) in checkpoints.items()},
        "expiry": expiry,
    }


def load_findings(log: TopicLog, findings: Mapping[str, Any], bronze_version: int, silver_version: int | None) -> None:
    """Put the result of `save_findings` into the commit cache, if the tables are still at its versions."""
    segments = {int(index): [Segment(*item) for item in listed] for index, listed in findings["segments"].items()}
    checkpoints = {
        int(index): (epoch, parse_checkpoint(text)) for index, (epoch, text) in findings["checkpoints"].items()
    }
    commit_cache.recall_in_run(log.table, bronze_version, APPENDED_SEGMENTS, lambda: segments)
    commit_cache.recall_in_run(log.table, bronze_version, CHECKPOINTS, lambda: checkpoints, lasting=True)
    if silver_version is not None:
        commit_cache.recall_in_run(
            log.silver, silver_version, build_expiry_key(log), lambda: findings["expiry"], lasting=True
        )
