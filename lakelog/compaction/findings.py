"""Pass what `due.confirm_nothing_due` has read from the log to the next run, in the run's report.

Through Spark, reading the segments and the cleaner's checkpoints takes five jobs. A process has them in the commit
cache, where its appends bring them up to date, but each scheduled run is a new process. They only decide whether to
plan a clean. The clean itself reads the tables.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import astuple
from typing import Any

from lakelog.metadata.checkpoint import parse_checkpoint
from lakelog.metadata.commit_metadata import get_metadata, preserves_data
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.segments import APPENDED_SEGMENTS, CHECKPOINTS
from lakelog.model.cleaning_policy import Segment
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.catalog_files import locate
from lakelog.storage.commit_file import is_local
from lakelog.storage.local_tables import can_skip_spark
from lakelog.storage.reader import TableReader

# Every report would repeat them, so a log with more segments is read instead.
MAX_SEGMENTS = 256
# Findings from further back in a table's history are not used.
MAX_COMMITS = 200


def save_findings(log: TopicLog, version: int) -> dict[str, Any] | None:
    """Return the findings at a version of the log as JSON values, or None if reading them again is better."""
    if is_local(log.spark, log.table) and can_skip_spark(log.spark, locate(log.spark, log.table)):
        return None
    bronze = commit_cache.find_in_run(log.table, version)
    if bronze is None:
        return None
    try:
        segments = bronze.values[APPENDED_SEGMENTS]
        checkpoints = bronze.values[CHECKPOINTS]
    except KeyError:
        return None
    if sum(map(len, segments.values())) > MAX_SEGMENTS:
        return None
    return {
        "uuid": log.uuid,
        "version": version,
        "segments": {str(index): [list(astuple(item)) for item in listed] for index, listed in segments.items()},
        "checkpoints": {str(index): [epoch, item.to_json()] for index, (epoch, item) in checkpoints.items()},
    }


def load_findings(log: TopicLog, findings: Mapping[str, Any], version: int) -> None:
    """Put the result of `save_findings` into the commit cache, if only maintenance has led from it to ``version``."""
    if findings.get("uuid") != log.uuid:
        return
    if version != findings["version"]:
        if not has_only_commits(open_log(log), is_maintenance, after=findings["version"], until=version):
            return
    segments = {int(index): [Segment(*item) for item in listed] for index, listed in findings["segments"].items()}
    checkpoints = {
        int(index): (epoch, parse_checkpoint(text)) for index, (epoch, text) in findings["checkpoints"].items()
    }
    commit_cache.recall_in_run(log.table, version, APPENDED_SEGMENTS, lambda: segments)
    commit_cache.recall_in_run(log.table, version, CHECKPOINTS, lambda: checkpoints, lasting=True)


def has_only_commits(table: TableReader, is_accepted: Callable[[Any], bool], *, after: int, until: int) -> bool:
    """Return whether the history shows every commit from one version to the newest, and all of them are accepted."""
    count = until - after
    if not 0 < count <= MAX_COMMITS:
        return count == 0
    commits = [commit for commit in table.history(count) if after < commit["version"] <= until]
    return len(commits) == count and all(map(is_accepted, commits))


def is_maintenance(commit: Any) -> bool:
    """Return whether a commit leaves the records, the batch rows and the delete horizons as they are."""
    return preserves_data(commit) or get_metadata(commit).get("lakelog") == "maintain"
