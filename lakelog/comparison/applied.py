"""Estimate how much of a topic's input another job has applied, from the newest records that its table shows.

The job is assumed to read the input in order, and to apply a file, a table version or direct append as a whole. A load
from Kafka has no such parts, and its partitions have no common order, so there the timestamps of the messages decide.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.log.loads import Appends
from lakelog.metadata.adoption import ADOPTION_LOAD_PREFIX
from lakelog.model.loads import find_origin
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column


class Sighting(NamedTuple):
    """A record that was the first of its key with the values, or the ordering value, that the other table has."""

    partition: int
    offset: int
    timestamp_ms: int


class Applied(NamedTuple):
    """The records that the other job has passed.

    Attributes:
        ends: For each partition, the offset below which it has passed every record.
        partial_ends: The offsets below which it has passed the records that are older than ``before_ms``.
        starts: The end of the records that precede the input of the sources, such as the rows of an adopted table.
        started_ms: When the first of those records was appended, or None if there are none.
    """

    ends: list[int]
    partial_ends: list[int]
    before_ms: int
    starts: list[int]
    started_ms: int | None


def find_applied(appends: Appends, partitions: int, sightings: Sequence[Sighting]) -> Applied:
    """Find the other job's position, given the last sighting in each partition."""
    rows = appends.rows
    origins = {sighting: find_origin(rows, sighting.partition, sighting.offset) for sighting in sightings}
    seen = {batch for batch, _ in origins.values()}
    loads = appends.list_loads()
    initial = list(itertools.takewhile(lambda load: load.source is None, reversed(loads)))
    if not appends.entries:
        # Without a source, the direct appends are the input.
        initial = [load for load in initial if (load.token or "").startswith(ADOPTION_LOAD_PREFIX)]
    started_ms = appends.batches[initial[0].id][0].appended_ms if initial else None
    starts = [
        max((load.offsets[index][1] for load in initial if index in load.offsets), default=0)
        for index in range(partitions)
    ]
    ends = list(starts)
    partial_ends = [0] * partitions
    load = next((load for load in loads if load.id in seen), None)
    if load is None or load in initial:
        return Applied(ends, partial_ends, 0, starts, started_ms)

    newest_first = list(appends.batches)
    for batch in newest_first[newest_first.index(load.id) + 1 :]:
        for row in appends.batches[batch]:
            ends[row.partition] = max(ends[row.partition], row.end)
    files = {sighting: file for sighting, (batch, file) in origins.items() if batch == load.id}
    last_file = max((load.files.index(file) for file in files.values() if file is not None), default=None)
    for row in appends.batches[load.id]:
        if last_file is not None:
            applied = set(load.files[: last_file + 1])
            ends[row.partition] = max([row.first, *(part.end for part in row.file_ranges if part.file in applied)])
        elif load.source is None or load.files:
            ends[row.partition] = row.end
        else:
            partial_ends[row.partition] = row.end
    return Applied(ends, partial_ends, max(sighting.timestamp_ms for sighting in files), starts, started_ms)


def is_passed(record: str, applied: Applied) -> Column:
    """Test whether the other job has passed the record in a struct column. True if there is no record."""
    partition = F.coalesce(f"{record}.partition", F.lit(0))
    offset = F.coalesce(f"{record}.offset", F.lit(-1))
    is_older = F.coalesce(F.unix_millis(f"{record}.timestamp") < applied.before_ms, F.lit(False))
    is_in_last_load = offset < build_lookup(applied.partial_ends, partition)
    return (offset < build_lookup(applied.ends, partition)) | (is_in_last_load & is_older)
