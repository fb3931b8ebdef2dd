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
        commit: If the position starts at 0 in each export, the column that tells the commits of two exports apart.
    """

    column: str
    delete: str
    old_row: str
    update_flag: str | None = None
    position: tuple[str, ...] = ()
    commit: str | None = None


FEEDS = (
    # Delta's change data feed
    ChangeFeed("_change_type", delete="delete", old_row="update_preimage", position=("_commit_version",)),
    # Iceberg's changelog view
    ChangeFeed(
        "_change_type",
        delete="DELETE",
        old_row="update_before",
        position=("_change_ordinal",),
        commit="_commit_snapshot_id",
    ),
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
    # A change table of Qlik Replicate, which has each operation as a letter and as a word
    ChangeFeed("header__change_oper", delete="D", old_row="b", position=("header__change_seq",)),
    ChangeFeed("header__operation", delete="DELETE", old_row="beforeimage", position=("header__change_seq",)),
)


def find_feed(names: Iterable[str], *, among: Iterable[str] | None = None) -> ChangeFeed | None:
    """Return the feed whose column of operations is among some columns. Their position tells similar ones apart.

    With ``among``, the column of operations must also be one of those, such as the columns that a condition reads.
    """
    present = set(map(str.lower, names))
    eligible = present if among is None else present.intersection(map(str.lower, among))
    feeds = [feed for feed in FEEDS if feed.column in eligible]
    return max(feeds, key=lambda feed: present.issuperset(feed.position), default=None)
