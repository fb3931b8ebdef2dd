"""Describe the log's appends from their batch rows, tokens and ledger entries."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import TYPE_CHECKING

from lakelog.log.stored_rows import LedgerRow, StoredRow, decode_row, select_entries
from lakelog.log.tokens import TOKEN_PARTITION
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.progress import Progress
from lakelog.metadata.progress_history import walk_back
from lakelog.model.loads import BatchRow, Load
from lakelog.model.records import as_datetime
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class Appends:
    """The control rows of all appends in one version of the log.

    Attributes:
        batches: The batch rows of each load, newest load first.
        tokens: The token and ledger rows of each load.
        has_versions: The topic's ordering rule compares versions.
    """

    def __init__(self, log: TopicLog, version: int | None = None) -> None:
        stored = open_log(log, version).select(
            "SELECT `partition`, segment, `offset`, epoch, batch, control, unix_millis(appended_at) AS ms FROM t"
            " WHERE segment >= 0 AND control IS NOT NULL AND batch IS NOT NULL ORDER BY `partition`, `offset`"
        )
        self.has_versions = log.rule.versioned
        self.tokens: dict[str, list[StoredRow]] = {}
        batches: dict[str, list[BatchRow]] = {}
        for row in stored:
            if row["partition"] == TOKEN_PARTITION:
                self.tokens.setdefault(row["batch"], []).append(decode_row(row))
                continue
            content = json.loads(row["control"])
            part = BatchRow(
                row["batch"], row["partition"], row["segment"], row["offset"] + 1, row["epoch"], row["ms"], content
            )
            # A restore marks the new log end with a batch row that covers no offsets.
            if content["type"] == "batch" and part.first < part.end:
                batches.setdefault(part.batch, []).append(part)
        self.batches = dict(sorted(batches.items(), key=lambda item: _get_order(item[1][0]), reverse=True))

    @property
    def rows(self) -> list[BatchRow]:
        """The batch rows of all loads."""
        return [row for rows in self.batches.values() for row in rows]

    @property
    def token_rows(self) -> list[StoredRow]:
        """The tokens, markers and ledger entries of all loads."""
        return [row for rows in self.tokens.values() for row in rows]

    @property
    def entries(self) -> list[LedgerRow]:
        """The ledger entries of all loads."""
        return select_entries(self.token_rows)

    def get_entries(self, batch: str) -> list[LedgerRow]:
        """Return the ledger entries of one load. A direct append has none."""
        return select_entries(self.tokens.get(batch, ()))

    def list_loads(self) -> list[Load]:
        """Describe the loads that appended records, newest first, without their merges."""
        return [load for load in map(self._describe, self.batches) if load.records]

    def list_deliveries(self) -> list[tuple[int, int, int]]:
        """List the partition, first offset and end offset of the records of each file or table version."""
        single = {load.id for load in self.list_loads() if len(load.files) == 1}
        whole = {(row.partition, row.first, row.end) for row in self.rows if row.batch in single}
        parts = [part for row in self.rows if row.batch not in single for part in row.file_ranges]
        return sorted(whole | {(part.partition, part.first, part.end) for part in parts})

    def get_bulk_load(self, batch: str) -> str:
        """Return an id that the chunks of a bulk load share. Any other load has its own."""
        return next((row.bulk_load for row in self.tokens.get(batch, ()) if row.bulk_load), batch)

    def is_dump(self, batch: str) -> bool:
        """Return whether a load has the differences of a dump, and is not reverted."""
        return any("dump" in row.content and row.records > row.kept for row in self.batches[batch])

    def _describe(self, batch: str) -> Load:
        rows = self.batches[batch]
        entries = self.get_entries(batch)
        reverts = [revert for row in rows for revert in row.reverts]
        remaining = sum(row.records - row.kept for row in rows)
        files = _list_files(rows) or sorted(entry.name for entry in entries if entry.is_file)
        reverted = {part.file for row in rows for part in row.file_ranges if row.is_reverted(part.first)}
        copied = rows[0].content.get("copy_of")
        return Load(
            batch,
            as_datetime(rows[0].appended_ms),
            entries[0].source if entries else copied and f"copy of {copied}",
            files,
            next((_describe_position(entry) for entry in entries if not entry.is_file), None),
            next((row.token for row in self.tokens.get(batch, ()) if row.token), None),
            remaining + sum(revert["records"] for revert in reverts),
            {row.partition: (row.first, row.end) for row in rows},
            reverted=bool(reverts) and not remaining,
            reverted_files=[name for name in files if name in reverted or not remaining],
            reverted_at=as_datetime(max(revert["at"] for revert in reverts)) if reverts else None,
        )


def _get_order(row: BatchRow) -> tuple[int, int, int]:
    # The time comes first, because an imported load has a table version of the exported log.
    return row.appended_ms, int(row.content.get("after", -1)), row.end


def _list_files(rows: Sequence[BatchRow]) -> list[str]:
    """List a load's files in their order. Each partition names only the files that it has records of."""
    lists = [[str(part.file) for part in row.file_ranges] or row.content.get("dump", []) for row in rows]
    names = sorted({name for paths in lists for name in paths})
    if all(paths == sorted(paths) for paths in lists):
        return names
    order = TopologicalSorter[str](dict.fromkeys(names, ()))
    for earlier, later in (pair for paths in lists for pair in pairwise(paths)):
        order.add(later, earlier)
    try:
        return list(order.static_order())
    except CycleError:
        return names


def _describe_position(entry: LedgerRow) -> str:
    """Describe what a ledger entry consumed of a table, a database, a Kafka topic or a stream."""
    return entry.name if entry.position is None else entry.position.describe(entry.name)


def read_loads(log: TopicLog, limit: int | None) -> list[Load]:
    """List the newest loads with the versions that merged them."""
    appends = Appends(log)
    loads = {load.id: load for load in appends.list_loads()[:limit]}
    # For each load that the versions so far have all merged, the oldest of them.
    oldest: dict[str, int | None] = dict.fromkeys(loads)
    if loads:
        for state in walk_back(log):
            if state.progress is None:
                break
            for batch, version in list(oldest.items()):
                if _has_merged(state.progress, appends.batches[batch]):
                    oldest[batch] = state.first
                    loads[batch] = replace(loads[batch], merged=True)
                else:
                    loads[batch] = replace(loads[batch], version=version)
                    del oldest[batch]
            if not oldest:
                break
    return list(loads.values())


def _has_merged(progress: Progress, rows: Iterable[BatchRow]) -> bool:
    """Return whether a state includes a load. A state of an earlier epoch had other records at its offsets."""
    marks = progress.marks
    return all(marks[row.partition].offset >= row.end - 1 and marks[row.partition].epoch >= row.epoch for row in rows)


def add_origins(log: TopicLog, records: DataFrame, rows: Iterable[BatchRow]) -> DataFrame:
    """Add the columns ``load`` and ``file`` to stored log records. ``rows`` are the batch rows of their loads."""
    ranges = [(row.batch, row.partition, part.first, part.end, part.file) for row in rows for part in row.file_ranges]
    records = records.withColumn("load", F.col("batch"))
    if not ranges:
        return records.withColumn("file", F.lit(None).cast("string"))
    ddl = "f_batch STRING, f_partition INT, f_first BIGINT, f_end BIGINT, file STRING"
    in_file = "batch = f_batch AND `partition` = f_partition AND `offset` >= f_first AND `offset` < f_end"
    return records.join(F.broadcast(frames.create_local_frame(log.spark, ddl, ranges)), F.expr(in_file), "left")
