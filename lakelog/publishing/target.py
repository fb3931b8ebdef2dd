"""Where a topic is published, and which places it may not be published to."""

from __future__ import annotations

import hashlib
import posixpath
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.model.names import TableRef, to_local_path
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties
from lakelog.storage.location import resolve_local_path
from lakelog.storage.table_properties import FORMAT

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SETTING = "publish.table"
TIME_SETTING = "publish.time.column"
# The table's name in the topic's directory, or its suffix in a catalog, under ``publish.table=true``.
DEFAULT_NAME = "published"


def locate(log: TopicLog) -> TableRef | None:
    """Return the topic's published table, which may not exist yet, or None if the topic is not published."""
    return resolve(log.spark, log.root, log.name, log.config.text(SETTING))


def is_enabled(setting: str | bool) -> bool:
    """Return whether a stored or declared value of ``publish.table`` turns publishing on."""
    return str(setting).lower() not in ("", "false")


def resolve(spark: SparkSession | None, root: str, topic: str, setting: str) -> TableRef | None:
    """Return the table that a value of ``publish.table`` names for a topic."""
    if not is_enabled(setting):
        return None
    beside = TableRef.of(root, topic, DEFAULT_NAME)
    if setting == "true":
        return beside
    location = setting.replace("{topic}", topic)
    if "/" not in location:
        return TableRef(name=tuple(location.split(".")))
    path = location.rstrip("/")
    if _list_inner_parts(root, path)[1:] == [DEFAULT_NAME]:
        return TableRef(path=path)
    # The usual lock file would be two levels above the table, in a directory that is not lakelog's.
    local_root = resolve_local_path(spark, root) if "/" in root else None
    digest = hashlib.sha256(_normalize(path).encode()).hexdigest()[:16]
    lock = f"{path}/_lakelog/locks/{DEFAULT_NAME}" if local_root is None else f"{local_root}/_lakelog/locks/{digest}"
    return TableRef(path=path, lock=to_local_path(lock))


def require_separate(spark: SparkSession, root: str, topic: str, setting: str) -> None:
    """Check that a value of ``publish.table`` is apart from the lake's tables, which its VACUUM would delete.

    Raises:
        InvalidConfig: It is one of them, contains one, or lies inside one.
    """
    table = resolve(spark, root, topic, setting)
    if table is None:
        return
    path = _normalize(str(table))
    inner = _list_inner_parts(root, str(table))
    if table.path is not None and f"{_normalize(root)}/".startswith(f"{path}/"):
        problem = f"contains the lake {root}"
    elif (
        inner[1:] != [DEFAULT_NAME] and inner and (inner[0] in ("_lakelog", topic) or _is_topic(spark, root, inner[0]))
    ):
        problem = f"is in the lake's directory {inner[0]}"
    elif FORMAT in (table_properties.read(spark, table) or {}) or any(
        is_same(table, TableRef.of(root, topic, name)) for name in ("bronze", "silver", "quarantine")
    ):
        problem = "is one of lakelog's own tables"
    else:
        return
    raise InvalidConfig(
        f"{topic} cannot be published to {table}, which {problem}.",
        effect="Nothing was changed.",
        fix=f"Choose another place, or set {SETTING}=true for one beside the topic.",
        setting=SETTING,
    )


def is_same(table: TableRef, other: TableRef | None) -> bool:
    """Return whether two references spell the same table."""
    if other is None or table.path is None or other.path is None:
        return other is not None and str(table).lower() == str(other).lower()
    return _normalize(table.path) == _normalize(other.path)


def is_live_view(spark: SparkSession, root: str, topic: str, table: TableRef | None) -> bool:
    """Return whether a published table has the name of the topic's view of live rows, and so takes its place."""
    if table is None or table.path is not None or "/" in root:
        return False
    names = [table.name, (*root.split("."), topic)]
    return len({".".join([spark.catalog.currentCatalog(), *name][-3:]).lower() for name in names}) == 1


def _is_topic(spark: SparkSession, root: str, name: str) -> bool:
    return table_properties.read(spark, TableRef.of(root, name, "bronze")) is not None


def _normalize(location: str) -> str:
    return posixpath.normpath(to_local_path(location) or location)


def _list_inner_parts(root: str, path: str) -> list[str]:
    """Split a path below the lake's root into its parts. Return an empty list for any other path."""
    prefix = f"{_normalize(root).rstrip('/')}/"
    path = _normalize(path)
    return path.removeprefix(prefix).split("/") if "/" in root and path.startswith(prefix) else []
