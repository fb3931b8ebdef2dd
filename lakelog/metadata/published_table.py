"""Where a topic is published, and how a publish refers to a state of the latest table."""

from __future__ import annotations

import hashlib
import json
import posixpath
from typing import TYPE_CHECKING, Any

from lakelog.metadata.progress import Progress
from lakelog.model.names import TableRef, to_local_path
from lakelog.model.targets import CURRENT, HISTORY, TARGETS, Target
from lakelog.model.topic_log import TopicLog
from lakelog.storage.commits import get_commit_tag
from lakelog.storage.location import resolve_local_path

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SETTING = CURRENT.setting
# The table's name in the topic's directory, or its suffix in a catalog, under ``publish.table=true``.
DEFAULT_NAME = CURRENT.directory


def locate(log: TopicLog) -> TableRef | None:
    """Return the published table of ``log.target``, which may not exist yet, or None if the topic has no such table."""
    if log.owner is not None:
        return None
    return resolve(log.spark, log.root, log.name, log.config.text(log.target.setting), log.target)


def locate_history(log: TopicLog) -> TableRef | None:
    """Return the topic's history table, which may not exist yet, or None if its history is not published."""
    return locate(log.aim_at(HISTORY))


def list_published(log: TopicLog) -> list[tuple[TopicLog, TableRef]]:
    """List the tables that a topic publishes to, in the order of a publish. Each comes with the topic aimed at it."""
    return [(aimed, table) for aimed in map(log.aim_at, TARGETS) if (table := locate(aimed))]


def is_published(log: TopicLog) -> bool:
    """Return whether the topic publishes its live rows, its history or both."""
    return log.owner is None and any(is_enabled(log.config.text(target.setting)) for target in TARGETS)


def is_enabled(setting: str | bool) -> bool:
    """Return whether a stored or declared value of ``publish.table`` turns publishing on."""
    return str(setting).lower() not in ("", "false")


def resolve(
    spark: SparkSession | None, root: str, topic: str, setting: str, target: Target = CURRENT
) -> TableRef | None:
    """Return the table that a value of a target's setting, by default ``publish.table``, names for a topic."""
    if not is_enabled(setting):
        return None
    beside = TableRef.of(root, topic, target.directory if "/" in root else target.suffix)
    if setting == "true":
        return beside
    location = setting.replace("{topic}", topic)
    if "/" not in location:
        return TableRef(name=tuple(location.split(".")))
    path = location.rstrip("/")
    if list_inner_parts(root, path)[1:] == [target.directory]:
        return TableRef(path=path)
    # The usual lock file would be two levels above the table, in a directory that is not lakelog's.
    local_root = resolve_local_path(spark, root) if "/" in root else None
    digest = hashlib.sha256(normalize(path).encode()).hexdigest()[:16]
    lock = f"{path}/_lakelog/locks/{DEFAULT_NAME}" if local_root is None else f"{local_root}/_lakelog/locks/{digest}"
    return TableRef(path=path, lock=to_local_path(lock))


def normalize(location: str) -> str:
    """Spell a path in the form in which paths are compared."""
    return posixpath.normpath(to_local_path(location) or location)


def list_inner_parts(root: str, path: str) -> list[str]:
    """Split a path below the lake's root into its parts. Return an empty list for any other path."""
    prefix = f"{normalize(root).rstrip('/')}/"
    path = normalize(path)
    return path.removeprefix(prefix).split("/") if "/" in root and path.startswith(prefix) else []


def compute_digest(*parts: object) -> str:
    """Hash JSON values for a cursor."""
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:16]


def identify_commit(commit: Any) -> str:
    """Return a digest that tells a commit from the same version of a recreated table."""
    return compute_digest(commit["operation"], get_commit_tag(commit))


def identify_lineage(merged: Progress) -> str:
    """Return a digest of what merges leave unchanged, and rebuilds, restores and erasures do not."""
    return compute_digest(merged.uuid, merged.generation, merged.restore)
