"""The change feeds of databases and warehouses that write an update as two rows: the old one and the new one."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple


class ChangeFeed(NamedTuple):
    """How an exported feed says what happened to a row. Names and values are in lower case.

    Attributes:
        column: The column of operations.
        delete: Its value for a delete, as the feed spells it.
        old_row: Its value for the row before an update.
        update_flag: A column that must be true as well for the row before an update.
        position: The columns that order the changes.
    """

    column: str
    delete: str
    old_row: str
    update_flag: str | None = None
    position: tuple[str, ...] = ()


FEEDS = (
    # Delta's change data feed
    ChangeFeed("_change_type", delete="delete", old_row="update_preimage", position=("_commit_version",)),
    # Iceberg's changelog view
    ChangeFeed("_change_type", delete="DELETE", old_row="update_before", position=("_change_ordinal",)),
    # BigQuery's CHANGES
    ChangeFeed(
        "_change_type",
        delete="DELETE",
        old_row="delete",
        update_flag="_change_is_for_update",
        position=("_change_timestamp",),
    ),
    # SQL Server's change data capture
    ChangeFeed("__$operation", delete="1", old_row="3", position=("__$start_lsn", "__$seqval")),
    # A Snowflake stream
    ChangeFeed("metadata$action", delete="DELETE", old_row="delete", update_flag="metadata$isupdate"),
)


def find_feed(names: Iterable[str]) -> ChangeFeed | None:
    """Return the feed whose column of operations is among some columns. Their position tells similar ones apart."""
    present = set(map(str.lower, names))
    feeds = [feed for feed in FEEDS if feed.column in present]
    return max(feeds, key=lambda feed: present.issuperset(feed.position), default=None)
