"""Read the log's end offsets and state at a cost that does not grow with the log.

The log ends in the latest commit metadata narrow the scan, but the control rows are authoritative. Reading the log end
also checks the recent history for external changes.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.errors import Damaged
from lakelog.metadata import inspection, native_inspection
from lakelog.metadata.commit_effects import is_harmless_to_log
from lakelog.metadata.commit_metadata import HISTORY_CHECK_LIMIT, parse_metadata, read_latest_metadata
from lakelog.metadata.log_rows import STATE_SEGMENT, open_log
from lakelog.model.hints import verify_hint
from lakelog.model.log_state import Intent, PartitionState
from lakelog.model.names import format_sql_list
from lakelog.model.segments import Tail
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache, commit_file, session_conf, tables
from lakelog.storage.commit_file import CommitFile
from lakelog.storage.deltars.table import Table
from lakelog.storage.operation_conf import RECORDS_PER_FILE
from lakelog.storage.reader import TableReader

# The key of the log end in the commit cache.
LOG_END = "log end"


@dataclass(frozen=True)
class LogEnd:
    """The end of the log at one table version.

    Attributes:
        version: The Delta version of the log table.
        tails: The tail of each requested partition.
        committed_ends: The end offsets according to the commit metadata, used for the other partitions.
        batch: The ID of the latest append or state change, if known.
        file: The latest commit file, if known. Like ``batch``, it distinguishes a recreated topic that has reached the
            same version.
    """

    version: int
    tails: dict[int, Tail]
    committed_ends: dict[int, int]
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
    def needs_snapshot(self) -> bool:
        """Whether the state shows that the latest table cannot be rebuilt from the log alone."""
        return any(tail.state.needs_snapshot for tail in self.tails.values())

    @property
    def intent(self) -> Intent | None:
        """The pending multi-table operation, if any."""
        return next((tail.state.intent for tail in self.tails.values() if tail.state.intent is not None), None)

    def states(self) -> dict[int, PartitionState]:
        """Return the state of each partition."""
        return {index: tail.state for index, tail in self.tails.items()}

    def starts(self) -> dict[int, int]:
        """Return the log start offset of each partition."""
        return {index: tail.state.start for index, tail in sorted(self.tails.items())}

    def deletes_from(self) -> dict[int, int]:
        """Return, for each partition, the offset below which tombstones may have been removed."""
        return {index: tail.state.deletes_from for index, tail in sorted(self.tails.items())}

    def estimate_bytes(self, starts: Mapping[int, int], ends: Mapping[int, int]) -> int:
        """Estimate the size of a range of records from the average in each partition's last segment."""
        return sum(
            (ends[index] - starts[index]) * tail.octets // max(1, tail.end - tail.segment)
            for index, tail in self.tails.items()
        )

    def ends(self) -> dict[int, int]:
        """Return the log end offset of each partition, from its tail if known, otherwise from commit metadata."""
        return self.committed_ends | {index: tail.end for index, tail in sorted(self.tails.items())}


def check_latest_commit(log: TopicLog, bronze: TableReader | None = None) -> tuple[int, dict[str, Any]]:
    """Return the log's version and latest lakelog metadata (possibly empty), checking for external changes.

    Raises:
        Damaged: An external commit changed records, or a RESTORE reverted lakelog commits.

    Cost: reads the latest commit and any unchecked ones, using a small Spark job unless the table is on local disk.
    After a RESTORE by timestamp, also scans the log's offsets.
    """
    table = bronze or open_log(log)

    def is_intact(metadata: Mapping[str, Any]) -> bool:
        # This scans every record, so it runs on Spark if there is a session.
        if isinstance(table, Table):
            problems = native_inspection.find_problems(table, log.partitions)
        else:
            _, problems = inspection.check_log(log)
        return not problems and matches_tails(_read_tails(table, list(range(log.partitions)), {}), metadata)

    return read_latest_metadata(log.table, table.history, is_intact, lambda commit: is_harmless_to_log(log, commit))


def matches_tails(tails: Mapping[int, Tail], metadata: Mapping[str, Any]) -> bool:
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


def read_log_end(
    log: TopicLog,
    partitions: Sequence[int] | None = None,
    known: LogEnd | None = None,
    *,
    pin: bool = False,
    bronze: TableReader | None = None,
) -> LogEnd:
    """Read the end offset and state of the log's partitions.

    Args:
        partitions: The partitions to read. Defaults to all.
        known: A cached result, reused if the table version and latest batch are unchanged.
        pin: Read the rows at exactly the returned version. Otherwise they may include later commits.
        bronze: The table, if the caller has already opened it.

    Raises:
        Damaged: An external writer changed the log, or control rows are missing.

    Cost: no Spark job if local commit files show that ``known`` is current. Otherwise reads the latest commit and, if
    ``known`` is stale, runs one metadata query that skips the files before the recorded log ends. A run does each of
    these once.
    """
    wanted = list(partitions) if partitions is not None else list(range(log.partitions))
    if known is not None and known.covers(wanted) and commit_cache.is_current(log.spark, log.table, known.file):
        return known
    bronze = bronze or open_log(log)
    version, metadata = check_latest_commit(log, bronze)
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
    session_conf.expect_files(log.spark, sum(hints.values()) // RECORDS_PER_FILE)
    cached = commit_cache.find_in_run(log.table, version) if len(wanted) == log.partitions else None
    rows = bronze.at_version(version) if pin or cached or commit_cache.get_trusted(log.table) else bronze

    def read() -> LogEnd:
        tails = _read_tails(rows, wanted, hints)
        below_hint = [index for index in wanted if tails[index].end < hints.get(index, 0)]
        if below_hint:
            tails |= _read_tails(rows, below_hint, {})
        return LogEnd(version, tails, hints, commit_id, commit_cache.get_file_if_latest(log.spark, log.table, version))

    return read() if cached is None else cached.recall(LOG_END, read)


def group_by_end_offset(hints: Mapping[int, int], most: int = 16) -> list[tuple[int, list[int]]]:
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


def scan_log_end(log: TopicLog, damage: Damaged | None = None, *, at: int | None = None) -> LogEnd:
    """Find the log end from the last record or batch row, ignoring commit metadata. Used for repairs.

    Args:
        damage: The error being repaired. It is raised again if the rows do not determine the log end.
        at: The table version. Defaults to the latest.
    """
    version = tables.read_latest_version(log.spark, log.table) if at is None else at
    try:
        tails = _read_tails(open_log(log, version), list(range(log.partitions)), {}, records_beyond=True)
    except Damaged:
        if damage is None:
            raise
        raise damage from None
    return LogEnd(version, tails, {})


def _read_tails(
    bronze: TableReader, partitions: list[int], hints: Mapping[int, int], *, records_beyond: bool = False
) -> dict[int, Tail]:
    """Read each partition's tail from its newest state row, batch row and record.

    Args:
        hints: The expected log ends. Files before them are skipped.
        records_beyond: Let records after the last batch row extend the log instead of counting as damage.

    Raises:
        Damaged: A partition has no state row, or has records beyond its end.
    """
    newest = _read_newest_rows(bronze, {index: hints.get(index, 0) for index in partitions})
    tails = {}
    for index in sorted(partitions):
        state_row, last, record = (newest.get((index, kind)) for kind in ("state", "batch", "record"))
        if state_row is None:
            raise Damaged(f"{bronze.ref}: partition {index} has no state row. The log was modified outside lakelog.")
        state = PartitionState.from_row(index, state_row["epoch"], state_row["batch"], state_row["control"])
        end = max(last["top"] + 1 if last else 0, state.start)
        if record and record["top"] >= end:
            if not records_beyond:
                raise Damaged(
                    f"{bronze.ref}: partition {index} has offset {record['top']} beyond its log end {end}, so another"
                    f" writer changed the log. Run {verify_hint()}."
                )
            tails[index] = Tail(index, record["top"] + 1, last["segment"] if last else 0, 0, None, None, state)
        elif last and last["top"] + 1 == end:
            content = json.loads(last["control"])
            tails[index] = Tail(index, end, last["segment"], content["octets"], content["first"], last["batch"], state)
        else:
            tails[index] = Tail.empty(state)
    return tails


def _read_newest_rows(bronze: TableReader, hints: Mapping[int, int]) -> dict[tuple[int, str], dict[str, Any]]:
    """Return the newest row by partition and kind (``state``, ``batch`` or ``record``). ``top`` is its offset."""
    scans = " UNION ALL ".join(
        f"""SELECT `partition`, segment, `offset`, epoch, batch, control FROM t
            WHERE `partition` IN ({format_sql_list(group)}) AND segment >= {STATE_SEGMENT}
              AND (`offset` < 0 OR `offset` >= {least - 1})"""
        for least, group in group_by_end_offset(hints)
    )
    # State rows count down from offset -1. In format 1 they all have offset -1, so the epoch decides, and they share
    # their segment with rows of type "segment".
    rows = bronze.select(f"""
        SELECT * FROM (
            SELECT *, row_number() OVER (
                PARTITION BY `partition`, kind
                ORDER BY top DESC, segment DESC, CASE WHEN kind = 'state' THEN epoch END DESC NULLS LAST,
                         batch DESC NULLS LAST, control DESC
            ) AS recency
            FROM (
                SELECT `partition`, segment, epoch, batch, control, max(abs(`offset`)) AS top,
                       CASE WHEN segment < 0 THEN 'state' WHEN control IS NULL THEN 'record' ELSE 'batch' END AS kind
                FROM ({scans}) AS scanned
                WHERE CASE WHEN segment < 0 THEN control NOT LIKE '%"type": "segment"%' ELSE `offset` >= 0 END
                GROUP BY `partition`, segment, epoch, batch, control
            ) AS grouped
        ) AS ranked WHERE recency = 1
    """)
    return {(row["partition"], row["kind"]): row for row in rows}


def advance_log_end(log: TopicLog, known: LogEnd) -> LogEnd | None:
    """Advance ``known`` past later appends by reading their commit files. Runs no Spark job.

    Returns None unless the table is on local disk and all the later commits are lakelog appends.
    """
    if known.file is None or not known.covers(range(log.partitions)):
        return None
    if commit_cache.is_current(log.spark, log.table, known.file):
        return known
    if not commit_file.is_unchanged(log.spark, log.table, known.file):
        return None
    # Another writer has committed.
    commit_cache.end_trust()
    version = known.version
    tails = dict(known.tails)
    end_hints = dict(known.committed_ends)
    batch_id = known.batch
    while (
        version < known.version + HISTORY_CHECK_LIMIT
        and (text := commit_file.read_user_metadata(log.spark, log.table, version + 1)) is not None
    ):
        metadata = parse_metadata(text)
        if metadata.get("lakelog") != "append" or "tails" not in metadata:
            return None
        tails |= {
            int(index): tails[int(index)].advance(metadata["batch"], tail) for index, tail in metadata["tails"].items()
        }
        end_hints |= {int(index): int(end) for index, end in metadata["ends"].items()}
        version = version + 1
        batch_id = metadata["batch"]
    file = commit_file.get_if_latest(log.spark, log.table, version)
    return None if file is None else LogEnd(version, tails, end_hints, batch_id, file)
