"""Where a topic is published, and which places it may not be published to."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.latest import views
from lakelog.metadata.published_table import DEFAULT_NAME as DEFAULT_NAME
from lakelog.metadata.published_table import SETTING as SETTING
from lakelog.metadata.published_table import is_enabled as is_enabled
from lakelog.metadata.published_table import is_published as is_published
from lakelog.metadata.published_table import list_inner_parts, normalize
from lakelog.metadata.published_table import list_published as list_published
from lakelog.metadata.published_table import locate as locate
from lakelog.metadata.published_table import resolve as resolve
from lakelog.model.config import TopicConfig
from lakelog.model.names import TableRef
from lakelog.model.targets import CURRENT, HISTORY, TARGETS, Target
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties
from lakelog.storage.table_properties import FORMAT

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TIME_SETTING = "publish.time.column"


def get_time_column(log: TopicLog) -> str:
    """Return the column for the time of a publish, or a blank. The history table has none."""
    return log.config.text(TIME_SETTING) if log.target == CURRENT else ""


def require_all_separate(spark: SparkSession, root: str, topic: str, settings: TopicConfig) -> None:
    """Apply `require_separate` to each of a topic's published tables, and check that they are not the same one."""
    for target in TARGETS:
        require_separate(spark, root, topic, settings.text(target.setting), target)
    current, history = (resolve(spark, root, topic, settings.text(target.setting), target) for target in TARGETS)
    if history is not None and is_same(history, current):
        raise InvalidConfig(
            f"{topic}: {CURRENT.setting} and {HISTORY.setting} both name {history}.",
            effect="Nothing was changed.",
            fix=f"Give each its own table, or set {HISTORY.setting}=true for one beside the topic.",
            setting=HISTORY.setting,
        )


def require_separate(spark: SparkSession, root: str, topic: str, setting: str, target: Target = CURRENT) -> None:
    """Check that a value of a target's setting is apart from the lake's tables, which its VACUUM would delete.

    Raises:
        InvalidConfig: It is one of them, contains one, or lies inside one.
    """
    table = resolve(spark, root, topic, setting, target)
    if table is None:
        return
    path = normalize(str(table))
    inner = list_inner_parts(root, str(table))
    if table.path is not None and f"{normalize(root)}/".startswith(f"{path}/"):
        problem = f"contains the lake {root}"
    elif (
        inner[1:] != [target.directory]
        and inner
        and (inner[0] in ("_lakelog", topic) or _is_topic(spark, root, inner[0]))
    ):
        problem = f"is in the lake's directory {inner[0]}"
    elif FORMAT in (table_properties.read(spark, table) or {}) or any(
        is_same(table, TableRef.of(root, topic, name)) for name in ("bronze", "silver", "quarantine")
    ):
        problem = "is one of lakelog's own tables"
    elif target != CURRENT and any(is_live_view(spark, root, view, table) for view in _list_views(topic)):
        problem = "is the name of one of the topic's views"
    else:
        return
    raise InvalidConfig(
        f"{topic} cannot be published to {table}, which {problem}.",
        effect="Nothing was changed.",
        fix=f"Choose another place, or set {target.setting}=true for one beside the topic.",
        setting=target.setting,
    )


def is_same(table: TableRef, other: TableRef | None) -> bool:
    """Return whether two references spell the same table."""
    if other is None or table.path is None or other.path is None:
        return other is not None and str(table).lower() == str(other).lower()
    return normalize(table.path) == normalize(other.path)


def is_live_view(spark: SparkSession, root: str, topic: str, table: TableRef | None) -> bool:
    """Return whether a published table has the name of the topic's view of live rows, and so takes its place."""
    if table is None or table.path is not None or "/" in root:
        return False
    names = [table.name, (*root.split("."), topic)]
    return len({".".join([spark.catalog.currentCatalog(), *name][-3:]).lower() for name in names}) == 1


def _list_views(topic: str) -> list[str]:
    return [*views.list_view_names(topic), *views.list_derived_view_names(topic)]


def _is_topic(spark: SparkSession, root: str, name: str) -> bool:
    return table_properties.read(spark, TableRef.of(root, name, "bronze")) is not None
