"""Keep a copy of a lake from writing to its original's published table.

A publish to a table that the user has named records the lake's home and the table's address. If the table was copied
along with the lake, it has another address, and belongs to the copy.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import ACCEPTED_ROOTS
from lakelog.model.warning import warn
from lakelog.publishing.state import Cursor, Pending
from lakelog.storage import table_properties
from lakelog.storage.home import Home, Relation, is_same_location


class OtherLake(NamedTuple):
    """The root from which a table was published, and what this lake is to the one that was there."""

    root: str
    relation: Relation


def describe_origin(log: TopicLog, table: TableRef) -> dict[str, str] | None:
    """Return the ``origin`` of a publish. A table beside the topic needs none, because each copy has its own."""
    is_beside = log.config.text(log.target.setting) == "true"
    return None if is_beside else {**Home.at(log.root)._asdict(), "table": str(table)}


def is_same_origin(one: Mapping[str, str] | None, other: Mapping[str, str] | None) -> bool:
    """Compare two origins without their hosts, because a container has a new one in each run."""
    return all((one or {}).get(name) == (other or {}).get(name) for name in ("root", "table"))


def compare_origin(log: TopicLog, table: TableRef, origin: Mapping[str, str] | None) -> OtherLake | None:
    """Return the lake that has published to this very table, unless it is at this root."""
    if origin is None or origin["root"] == log.root or log.config.text(log.target.setting) == "true":
        return None
    if (
        table.path is not None
        and "/" in origin["table"]
        and not is_same_location(table.path, origin["table"], log.spark)
    ):
        return None
    relation = Home(origin["root"], origin["host"]).relate(log.spark, log.root)
    if relation is Relation.MOVED_OR_COPIED and log.spark and {origin["root"], log.root} <= _read_accepted(log):
        return None
    return None if relation is Relation.SAME else OtherLake(origin["root"], relation)


def warn_of_other_host(log: TopicLog, table: TableRef, last: Cursor | None, pending: Pending) -> None:
    """Warn if the last publish came from this root on another host, with a version that this lake never had.

    The host alone says nothing, because a container has a new one in each run.
    """
    if last is None or last.origin is None or last.uuid != log.uuid or not pending.is_foreign:
        return
    if last.origin["root"] == log.root and last.origin["host"] != Home.at(log.root).host:
        warn(
            f"{table} was last published by the host {last.origin['host']}, from a state that this lake never had."
            " Unless you have restored a backup or recreated the latest table, two copies of the lake overwrite each"
            f" other's rows there. Stop one, or set its {log.target.setting} to a table of its own.",
            subject=log.name,
        )


def accept(log: TopicLog, other: OtherLake) -> None:
    """Record that this lake is the one that has published from another root."""
    roots = sorted({*_read_accepted(log), other.root, log.root})
    table_properties.change(log.spark, log.table, {ACCEPTED_ROOTS: json.dumps(roots)})


def _read_accepted(log: TopicLog) -> set[str]:
    return set(ACCEPTED_ROOTS.read(table_properties.read(log.spark, log.table) or {}))
