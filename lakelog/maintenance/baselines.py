"""Remember when each table was last sorted and purged, so that maintenance can tell what is due without a scan.

The baselines are one property of the latest table. A restore takes them back together with that table's files. They
affect only when files are rewritten, so a missing or invalid value is derived again from the table's history.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from lakelog.metadata.commit_metadata import get_metadata
from lakelog.metadata.progress import Progress, parse_commit_progress
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties
from lakelog.storage.reader import open_table, read_commit_ages

PROPERTY = "lakelog.maintenance"
MAX_COMMITS = 10_000


class Baseline(NamedTuple):
    """What maintenance knows about one table.

    Attributes:
        offsets: The merged offset of each partition when the table's order was last checked.
        counted: The sum of the merged offsets when the rows that have changed since then were last counted.
        purged_at: A time before which no row was hidden by a deletion vector that the table still has.
        table: Delta's id of the table, to which the following fields apply.
        files: The number of its files after that check.
        layout: Names the layout that the table was to have. Another one calls for a check.
        z_order: The columns of the owner's Z-order, which is kept here because the table's history expires.
        z_order_bytes: The size of the owner's files, or 0 if that is unknown.
    """

    offsets: list[int]
    counted: int
    purged_at: int
    table: str = ""
    files: int = 0
    layout: str = ""
    z_order: list[str] | None = None
    z_order_bytes: int = 0


def list_offsets(progress: Progress) -> list[int]:
    """List the first unmerged offset of each partition."""
    return [offset for _, offset in sorted(progress.next.items())]


def parse(properties: Mapping[str, str]) -> dict[str, Baseline]:
    """Return the baselines among the latest table's properties, by the tables' names in reports."""
    try:
        stored = {name: Baseline(**fields) for name, fields in json.loads(properties.get(PROPERTY, "{}")).items()}
        numbers = [
            number for one in stored.values() for number in (*one.offsets, one.counted, one.purged_at, one.files)
        ]
    except (AttributeError, TypeError, ValueError):
        return {}
    return stored if all(isinstance(number, int) for number in numbers) else {}


def store(log: TopicLog, baselines: Mapping[str, Baseline]) -> None:
    """Replace the stored baselines, in one commit to the latest table."""
    text = json.dumps({name: baseline._asdict() for name, baseline in baselines.items()}, separators=(",", ":"))
    table_properties.change(log.spark, log.silver, {PROPERTY: text})


def derive(log: TopicLog, progress: Progress, *, now: int) -> Baseline:
    """Derive a first baseline from the latest table's history, back to its last sort.

    Without a sort, the offsets are those of the oldest merge. In a new topic that is the first load, which is sorted.
    """
    oldest = progress
    version = progress.version
    for commit in open_table(log.spark, log.silver).history(MAX_COMMITS):
        version = commit["version"]
        if commit["operation"] == "WRITE" and get_metadata(commit).get("lakelog") == "maintain":
            break
        merged = parse_commit_progress(commit)
        if merged is not None and not merged.empty:
            oldest = merged
    else:
        # Unless the history is complete, a row may have been hidden at any time.
        version = None if version else version
    age = None if version is None else read_commit_ages(log.spark, log.silver).get(version)
    offsets = list_offsets(oldest)
    return Baseline(offsets, counted=sum(offsets), purged_at=0 if age is None else now - age)
