"""Translate between the version numbers of the published table and those of the latest table.

The two count separately: a comment or a compaction advances only one of them. Each publish records the version of the
latest table in its commit (see `publishing.state.Cursor`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from lakelog.errors import NotFound, build_needs_spark_error
from lakelog.metadata import published_table
from lakelog.metadata.commit_effects import read_effect
from lakelog.metadata.commit_metadata import get_metadata, preserves_data
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.progress import open_silver, parse_control_rows
from lakelog.metadata.retained_versions import iterate_commits, keeps_live_rows
from lakelog.model.point_in_time import versions_hint
from lakelog.model.topic_log import TopicLog
from lakelog.storage.commit_file import is_absent
from lakelog.storage.reader import open_table


def iterate_published_commits(log: TopicLog) -> Iterator[Any]:
    """Yield the commits of the published table, newest first, or nothing if there is no such table."""
    table = published_table.locate(log)
    if table is None:
        return
    if table.path is None and not log.spark:
        raise build_needs_spark_error(f"Reading {table}", log.root)
    try:
        if not is_absent(log.spark, table):
            yield from iterate_commits(open_table(log.spark, table))
    except NotFound:
        return


def parse_cursor(commit: Any) -> Mapping[str, Any] | None:
    """Return what a publish recorded, or None for any other commit."""
    metadata = get_metadata(commit)
    return metadata if metadata.get("lakelog") == "publish" and not preserves_data(commit) else None


def find_source_version(log: TopicLog, published: int) -> int:
    """Return the version of the latest table whose rows a version of the published table has.

    Raises:
        NotFound: There is no such published version, or it has no state of this topic (SNAPSHOT_NOT_FOUND).
    """
    cursor = find_cursor(log, published)
    if cursor["uuid"] != log.uuid:
        raise _build_error(log, published, "was published by another topic, or before this one was replaced")
    silver = open_silver(log)
    for commit in iterate_commits(silver):
        if commit["version"] <= cursor["version"]:
            break
    version = int(commit["version"])
    if version == cursor["version"] and published_table.identify_commit(commit) == cursor["source"]:
        return version
    if version > cursor["version"] and keeps_live_rows(commit):
        # The version has left the history, but the oldest remaining one may have the same rows.
        merged = parse_control_rows(log.silver, collect_control_rows(silver.at_version(version)))
        is_same_lineage = published_table.identify_lineage(merged) == cursor["lineage"]
        if is_same_lineage and merged.next == dict(enumerate(cursor["offsets"])):
            return version
    raise _build_error(log, published, "has a state that is no longer in the history of the latest table")


def find_cursor(log: TopicLog, published: int) -> Mapping[str, Any]:
    """Return the cursor of the last publish up to a version of the published table."""
    table = published_table.locate(log)
    if table is None:
        raise _build_error(log, published, "does not exist, because the topic has no published table")
    exists = False
    for commit in iterate_published_commits(log):
        if commit["version"] > published:
            continue
        exists = exists or commit["version"] == published
        if not exists:
            break
        if (cursor := parse_cursor(commit)) is not None:
            return cursor
        if commit["version"] and not get_metadata(commit) and read_effect(log.spark, table, commit).changes_rows:
            change = f"{commit['operation']} in version {commit['version']}"
            raise _build_error(log, published, f"has rows from another writer ({change})")
    if exists:
        raise _build_error(log, published, f"precedes the first publish in the history of {table}")
    raise _build_error(log, published, f"is not in the history of {table}")


def _build_error(log: TopicLog, published: int, problem: str) -> NotFound:
    return NotFound(
        f"{log.name}: published:{published} {problem}.",
        fix=f"Choose a version from {versions_hint(log.name)}.",
        name="SNAPSHOT_NOT_FOUND",
    )
