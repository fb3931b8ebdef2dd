"""Where a topic is published, and which places it may not be published to."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.metadata.published_table import DEFAULT_NAME as DEFAULT_NAME
from lakelog.metadata.published_table import SETTING as SETTING
from lakelog.metadata.published_table import is_enabled as is_enabled
from lakelog.metadata.published_table import list_inner_parts, normalize
from lakelog.metadata.published_table import locate as locate
from lakelog.metadata.published_table import resolve as resolve
from lakelog.model.names import TableRef
from lakelog.storage import table_properties
from lakelog.storage.table_properties import FORMAT

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TIME_SETTING = "publish.time.column"


def require_separate(spark: SparkSession, root: str, topic: str, setting: str) -> None:
    """Check that a value of ``publish.table`` is apart from the lake's tables, which its VACUUM would delete.

    Raises:
        InvalidConfig: It is one of them, contains one, or lies inside one.
    """
    table = resolve(spark, root, topic, setting)
    if table is None:
        return
    path = normalize(str(table))
    inner = list_inner_parts(root, str(table))
    if table.path is not None and f"{normalize(root)}/".startswith(f"{path}/"):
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
    return normalize(table.path) == normalize(other.path)


def is_live_view(spark: SparkSession, root: str, topic: str, table: TableRef | None) -> bool:
    """Return whether a published table has the name of the topic's view of live rows, and so takes its place."""
    if table is None or table.path is not None or "/" in root:
        return False
    names = [table.name, (*root.split("."), topic)]
    return len({".".join([spark.catalog.currentCatalog(), *name][-3:]).lower() for name in names}) == 1


def _is_topic(spark: SparkSession, root: str, name: str) -> bool:
    return table_properties.read(spark, TableRef.of(root, name, "bronze")) is not None
