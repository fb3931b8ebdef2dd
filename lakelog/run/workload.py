"""Estimate a run's work before Spark starts, to choose whether Java is tuned for a brief process."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping, Sequence

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.errors import LakelogError
from lakelog.metadata.progress import read_progress
from lakelog.model.limits import BRIEF_MAX_BYTES
from lakelog.project.settings import Settings
from lakelog.sources.protocol import Source
from lakelog.storage.deltars.table import Table

# The work for a byte of input, relative to a byte of Parquet. Uncompressed text takes more bytes for each record.
TEXT_WEIGHT = 0.75
# A JDBC source's size is unknown before it is read, so this applies to the bytes of its latest table.
JDBC_WEIGHT = 8


def is_little_work(lake: LakeContext, settings: Settings, sources: Mapping[str, Sequence[Source]]) -> bool:
    """Return whether the topics' tables and their new input are known to be small."""
    if settings.list_streams():
        return False
    total: float = 0
    if settings.databases:
        from lakelog.sources.databases.planning import read_owners

        # A JDBC source may read as much as its topic holds.
        replicas = [lake.open_registered(name) for name, owner in read_owners(lake).items() if owner]
        total = JDBC_WEIGHT * sum(Table(topic.silver).size() for topic in replicas) if replicas else math.inf
    for name, listed in sources.items():
        # The topic's own run reports an error.
        with contextlib.suppress(LakelogError):
            topic = lake.open_registered(name)
            total += Table(topic.silver).size() + _count_unmerged_bytes(topic)
            for backlog in (source.find_backlog(topic) for source in listed):
                if backlog is None or (backlog.items and backlog.size_bytes is None):
                    return False
                total += (TEXT_WEIGHT if backlog.is_text else 1) * (backlog.size_bytes or 0)
        if total > BRIEF_MAX_BYTES:
            return False
    return total <= BRIEF_MAX_BYTES


def _count_unmerged_bytes(topic: TopicContext) -> int:
    """Return the size of the log's files that start after the merged offsets."""
    merged = read_progress(topic.log).next
    return sum(
        size
        for index, first, _, size in Table(topic.bronze).list_record_files()
        if first >= merged.get(index, first + 1)
    )
