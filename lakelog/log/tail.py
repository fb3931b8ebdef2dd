"""Read the log's end offsets and state at a cost that does not grow with the log.

The log ends in the latest commit metadata narrow the scan, but the control rows are authoritative. Reading the log end
also checks the recent history for external changes.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.delta import commit_file, past, tables
from lakelog.delta.commit_file import CommitFile
from lakelog.delta.statement import interpreted
from lakelog.errors import Damaged
from lakelog.log import inspection
from lakelog.log.notes import LOOK_BACK, newest_note, parsed
from lakelog.log.rows import STATE_SEGMENT, log_rows
from lakelog.model.hints import verify_hint
from lakelog.model.log_state import Intent, PartitionState
from lakelog.model.segments import Tail
from lakelog.model.topic_log import TopicLog


@dataclass(frozen=True)
class LogEnd:
    """The end of the log at one table version.

    Attributes:
        version: The Delta version of the log table.
        tails: The tail of each requested partition.
        noted: The end offsets according to the commit metadata, used for the other partitions.
        batch: The ID of the latest append or state change, if known.
        file: The latest commit file, if known. Like ``batch``, it distinguishes a recreated topic that has reached the
            same version.
    """

    version: int
    tails: dict[int, Tail]
    noted: dict[int, int]
    batch: str | None = None
    file: CommitFile | None = None

    def covers(self, partitions: Sequence[int]) -> bool:
        """Return whether the tails of all the given partitions are known."""
        return all(index in self.tails for index in partitions)

    @property
    def epoch(self) -> int:
        """The highest epoch of any partition."""
        return max(tail.epoch for tail in self.tails.values())

    @property
    def lacks(self) -> bool:
        """Whether the state shows that the latest table cannot be rebuilt from the log alone."""
        return any(tail.state.lacks for tail in self.tails.values())

    @property
    def intent(self) -> Intent | None:
        """The pending multi-table operation, if any."""
        return next((tail.state.intent for tail in self.tails.values() if tail.state.intent is not None), None)

    @property
    def format(self) -> int:
        """The storage format: 1 if any partition's state has no sequence number, otherwise 2."""
        return 2 if all(tail.state.sequence for tail in self.tails.values()) else 1

    def starts(self) -> dict[int, int]:
        """Return the log start offset of each partition."""
        return {index: tail.state.start for index, tail in sorted(self.tails.items())}

    def deletes_from(self) -> dict[int, int]:
        """Return, for each partition, the offset below which tombstones may have been removed."""
        return {index: tail.state.deletes_from for index, tail in sorted(self.tails.items())}

    def ends(self) -> dict[int, int]:
        """Return the log end offset of each partition, from its tail if known, otherwise from commit metadata."""
        return self.noted | {index: tail.end for index, tail in sorted(self.tails.items())}


def newest_commit(log: TopicLog) -> tuple[int, dict[str, Any]]:
    """Return the log's version and latest lakelog metadata (possibly empty), checking for external changes.

    Raises:
        Damaged: An external commit changed records, or a RESTORE reverted lakelog commits.

    Cost: reads the latest commit and any unchecked ones, using a small Spark job unless the table is on local disk.
    After a RESTORE by timestamp, also scans the log's offsets.
    """

    def is_intact(metadata: Mapping[str, Any]) -> bool:
        return not inspection.problems(log)[1] and is_newest(
            _read(log, list(range(log.partitions)), {}, None), metadata
        )

    return newest_note(log.table, lambda limit: tables.history(log.spark, log.table, limit), is_intact)


def is_newest(tails: Mapping[int, Tail], metadata: Mapping[str, Any]) -> bool:
    """Return whether the append or state change described by ``metadata`` is the latest in its partitions.

    Metadata from older releases references no rows, so it is compared by end offsets and epoch.
    """
    if metadata.get("tails"):
        return all(tails[int(index)].batch == metadata["batch"] for index in metadata["tails"])
    if metadata.get("state"):
        index, batch = metadata["state"]
        return bool(tails[index].state.batch == batch)
    epoch = max(tail.epoch for tail in tails.values())
    ends = {int(index): end for index, end in metadata.get("ends", {}).items()}
    return ends == {index: tail.end for index, tail in tails.items()} and metadata.get("epoch", epoch) == epoch


def log_end(
    log: TopicLog, partitions: Sequence[int] | None = None, known: LogEnd | None = None, *, pin: bool = False
) -> LogEnd:
    """Read the end offset and state of the log's partitions.

    Args:
        log: The topic's log.
        partitions: The partitions to read. Defaults to all.
        known: A cached result, reused if the table version and latest batch are unchanged.
        pin: Read the rows at exactly the returned version. Otherwise they may include later commits.

    Raises:
        Damaged: An external writer changed the log, or control rows are missing.

    Cost: no Spark job if local commit files show that ``known`` is current. Otherwise reads the latest commit and, if
    ``known`` is stale, runs one small Spark query that skips the files before the recorded log ends.
    """
    wanted = list(partitions) if partitions is not None else list(range(log.partitions))
    if known is not None and known.covers(wanted) and commit_file.is_current(log.spark, log.table, known.file):
        return known
    version, metadata = newest_commit(log)
    commit_id = metadata.get("batch") or metadata.get("id")
    # If no commit has followed, the cached tails are exact for this version. The ID proves it is the same table.
    same = (
        known is not None
        and (known.version, known.batch) == (version, commit_id)
        and (commit_id is not None or not pin)
    )
    if known is not None and same and known.covers(wanted):
        return known
    hints = {int(index): int(end) for index, end in metadata.get("ends", {}).items()}
    at = version if pin else None
    tails = _read(log, wanted, hints, at)
    below_hint = [index for index in wanted if tails[index].end < hints.get(index, 0)]
    if below_hint:
        tails |= _read(log, below_hint, {}, at)
    return LogEnd(version, tails, hints, commit_id, commit_file.at(log.spark, log.table, version))


def clusters(hints: Mapping[int, int], most: int = 16) -> list[tuple[int, list[int]]]:
    """Group partitions with similar end offsets for scanning, as (lowest end offset, partitions).

    An extra scan costs more than reading a few extra files, so ends within 10,000 offsets or 25% share a group.
    """
    groups: list[tuple[int, list[int]]] = []
    for index, end in sorted(hints.items(), key=lambda item: (item[1], item[0])):
        if groups and (end <= max(groups[-1][0] * 1.25, groups[-1][0] + 10_000) or len(groups) == most):
            groups[-1][1].append(index)
        else:
            groups.append((end, [index]))
    return groups


def true_end(log: TopicLog, damage: Damaged | None = None, *, at: int | None = None) -> LogEnd:
    """Find the log end from the last record or batch row, ignoring commit metadata. Used for repairs.

    Args:
        log: The topic's log.
        damage: The error being repaired. It is raised again if the rows do not determine the log end.
        at: The table version. Defaults to the latest.

    Cost: one scan of the log's control rows and offsets.
    """
    version = tables.newest_version(log.spark, log.table) if at is None else at
    try:
        tails = _read(log, list(range(log.partitions)), {}, version, records_beyond=True)
    except Damaged:
        if damage is None:
            raise
        raise damage from None
    return LogEnd(version, tails, {})


def _read(
    log: TopicLog, partitions: list[int], hints: Mapping[int, int], version: int | None, *, records_beyond: bool = False
) -> dict[int, Tail]:
    """Read each partition's last batch row and current state row, at ``version`` or the latest version.

    Records after the last batch row count as damage unless ``records_beyond`` is set.
    """
    from pyspark.sql import functions as F

    table = log_rows(log) if version is None else past.pinned(log.spark, log.table, version)
    row_type = "struct<offset:bigint,segment:bigint,batch:string,control:string>"
    newest = table.filter(F.col("partition").isin(partitions) & (F.col("segment") == STATE_SEGMENT)).groupBy(
        "partition"
    )
    # In format 1 all state rows have offset -1, so the highest epoch breaks the tie.
    state_row = F.when(
        F.get_json_object("control", "$.type") != "segment", F.struct(-F.col("offset"), "epoch", "batch", "control")
    )
    states = newest.agg(F.max(state_row).alias("state")).select(
        "partition",
        F.col("state.epoch").alias("epoch"),
        F.lit(-1).cast("bigint").alias("top"),
        F.struct(F.lit(0).cast("bigint"), F.lit(0).cast("bigint"), F.col("state.batch"), F.col("state.control"))
        .cast(row_type)
        .alias("last"),
    )
    query = states
    for min_end, group in clusters({index: hints.get(index, 0) for index in partitions}):
        ends = table.filter(F.col("partition").isin(group) & (F.col("segment") >= 0) & (F.col("offset") >= min_end - 1))
        batch_row = F.when(F.col("control").isNotNull(), F.struct("offset", "segment", "batch", "control"))
        last = ends.groupBy("partition").agg(F.max("offset").alias("top"), F.max(batch_row).alias("last"))
        query = query.unionAll(last.select("partition", F.lit(None).cast("int"), "top", "last"))
    with tables.door(log.table), interpreted(log.spark):
        rows = query.collect()
    return tails_of(log.table, partitions, rows, records_beyond=records_beyond)


def tails_of(
    table: object, partitions: Sequence[int], rows: Iterable[Sequence[Any]], *, records_beyond: bool = False
) -> dict[int, Tail]:
    """Build partition tails from the log's latest control rows.

    Args:
        table: The log table, for use in messages.
        partitions: The requested partitions.
        rows: For each partition, (partition, epoch, -1, current state row) and, if the scan found data, (partition,
            None, highest offset, last batch row). The nested rows have ``offset``, ``segment``, ``batch`` and
            ``control``.
        records_beyond: Let records after the last batch row extend the log instead of counting as damage.

    Raises:
        Damaged: A partition has no state row, or has records beyond its end.
    """
    rows = list(rows)
    states = {
        index: PartitionState.from_row(index, epoch, state_row["batch"], state_row["control"])
        for index, epoch, _, state_row in rows
        if epoch is not None and state_row["control"] is not None
    }
    missing = set(partitions) - set(states)
    if missing:
        raise Damaged(f"{table}: partition {min(missing)} has no state row. The log was modified outside lakelog.")
    tails = {index: Tail.empty(state) for index, state in states.items()}
    for index, epoch, max_offset, last in rows:
        if epoch is not None:
            continue
        state = states[index]
        end = max(last["offset"] + 1 if last is not None else 0, state.start)
        if max_offset >= end and records_beyond:
            tails[index] = Tail(index, max_offset + 1, 0 if last is None else last["segment"], 0, None, None, state)
            continue
        if max_offset >= end:
            raise Damaged(
                f"{table}: partition {index} has offset {max_offset} beyond its log end {end}, so another writer"
                f" changed the log. Run {verify_hint()}."
            )
        if last is not None and last["offset"] + 1 == end:
            content = json.loads(last["control"])
            tails[index] = Tail(index, end, last["segment"], content["octets"], content["first"], last["batch"], state)
    return tails


def followed(log: TopicLog, known: LogEnd) -> LogEnd | None:
    """Advance ``known`` past later appends by reading their commit files. Runs no Spark job.

    Returns None unless the table is on local disk and all the later commits are lakelog appends.
    """
    if (
        known.file is None
        or not known.covers(range(log.partitions))
        or not commit_file.is_there(log.spark, log.table, known.file)
    ):
        return None
    version, tails, end_hints, batch_id = known.version, dict(known.tails), dict(known.noted), known.batch
    while (
        version < known.version + LOOK_BACK
        and (text := commit_file.note(log.spark, log.table, version + 1)) is not None
    ):
        metadata = parsed(text)
        if metadata.get("lakelog") != "append" or "tails" not in metadata:
            return None
        tails |= {
            int(index): tails[int(index)].appended(metadata["batch"], tail) for index, tail in metadata["tails"].items()
        }
        end_hints |= {int(index): int(end) for index, end in metadata["ends"].items()}
        version, batch_id = version + 1, metadata["batch"]
    file = commit_file.at(log.spark, log.table, version)
    return None if file is None else LogEnd(version, tails, end_hints, batch_id, file)
