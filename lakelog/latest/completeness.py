"""Check that a merge has read all the rows that the log and the latest table record.

Spark can leave out rows without an error, for example if it is set to skip unreadable files. A merge would then drop
them for good. These checks need no list of such causes. They use counts that the merge's own statements return.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from lakelog.errors import Damaged
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.tail import LogEnd
from lakelog.model.hints import rebuild_hint, repair_hint
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage.reader import open_table


class ScannedFile(NamedTuple):
    """A file of the latest table, with its size in bytes and the number of rows that Spark returned from it."""

    id: int
    size: int
    bucket: int
    rows: int


def require_all_records(
    log: TopicLog, end: LogEnd, *, starts: Mapping[int, int], ends: Mapping[int, int], records: Mapping[int, int]
) -> None:
    """Check that the merge read a record for each offset of its range, unless the log says that it has none.

    Args:
        records: The number of records that were read, by partition.

    Raises:
        Damaged: Records are missing.

    Cost: one metadata query if the range has gaps, as after a revert. Otherwise none.
    """
    # Compaction may have removed any record below these offsets.
    floors = {index: max(starts[index], state.cleaned, state.complete_from) for index, state in end.states().items()}
    gaps = {index: ends[index] - floor - records.get(index, 0) for index, floor in floors.items()}
    ranges = {index: range(floors[index], ends[index]) for index, gap in gaps.items() if gap > 0}
    if not ranges:
        return
    holes = _count_holes(log, end.version, ranges)
    for index, offsets in ranges.items():
        if (missing := gaps[index] - holes[index]) > 0:
            raise Damaged(
                f"{log.name}: {format_count(missing, 'record')} of partition {index} could not be read, between"
                f" offsets {offsets[0]} and {offsets[-1]}. A file of the log is missing or corrupt.",
                effect="Nothing was merged.",
                fix=f"Restore the file from a backup. If the records are lost, run {repair_hint(log.name)}.",
            )


def _count_holes(log: TopicLog, version: int, ranges: Mapping[int, range]) -> dict[int, int]:
    """Count the offsets in each partition's range that have no record according to the batch rows."""
    # The last append before a restore point has a second batch row.
    batches = open_log(log, version).select(f"""
        SELECT `partition`, `offset`, max(CAST(get_json_object(control, '$.holes') AS BIGINT)) AS holes
        FROM t WHERE `partition` >= 0 AND segment >= 0 AND control IS NOT NULL
          AND `offset` >= {min(offsets.start for offsets in ranges.values())}
        GROUP BY `partition`, `offset`
    """)  # noqa: S608 - only a number
    holes = dict.fromkeys(ranges, 0)
    for batch in batches:
        if batch["offset"] in ranges.get(batch["partition"], ()):
            holes[batch["partition"]] += batch["holes"] or 0
    return holes


def require_all_files(log: TopicLog, scanned: Sequence[ScannedFile], *, version: int | None, table_bytes: int) -> None:
    """Check that a scan of the whole latest table returned rows from each of its files.

    This compares bytes, which every engine reports without reading the table, with or without deletion vectors.

    Args:
        version: The version that was scanned.
        table_bytes: The table's size. If it differs, the files are counted, because it may be of a later version.

    Raises:
        Damaged: A file was skipped.
    """
    if sum(file.size for file in scanned) == table_bytes:
        return
    files = len(open_table(log.spark, log.silver, version).files())
    if len(scanned) < files:
        raise build_unread_rows_error(log, f"only {len(scanned):,} of {format_count(files, 'file')}")


def build_unread_rows_error(log: TopicLog, shortfall: str) -> Damaged:
    """Build the error for a scan of the latest table that left out rows."""
    return Damaged(
        f"{log.name}: Spark read {shortfall}. A file of the latest table is missing or corrupt.",
        effect="Nothing was merged.",
        fix=f"Restore the file from a backup or, if the log still has all its records, run {rebuild_hint(log.name)}.",
    )
