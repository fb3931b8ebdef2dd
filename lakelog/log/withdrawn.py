"""Withdraw and reinstate source ledger entries when a restore removes or brings back their records.

Withdrawn entries are stored in partition -1, segment -4. Their ``lives`` field lists the [first, end) epoch ranges
during which they were in the log. A snapshot contains an entry's records if, in each partition, it ends at or after
them and its last record belongs to one of those epochs.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from lakelog.log.stored_rows import ROW_COLUMNS, LedgerRow, RowAddress, StoredRow, decode_row, select_entries
from lakelog.log.tokens import TOKEN_PARTITION, compute_expiry_cutoff, read_token_rows
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT, open_log
from lakelog.model.names import format_sql_list
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.statement import small_statement


class RestorePoint(NamedTuple):
    """Where a restore takes one partition.

    Attributes:
        leave: The first offset that is rolled back.
        end: The end offset of the snapshot.
        epoch: The epoch of the snapshot's last record, if known.
    """

    leave: int
    end: int
    epoch: int | None


class LedgerChanges(NamedTuple):
    """The rows of the token partition that a restore deletes and writes."""

    deleted: list[RowAddress]
    written: list[StoredRow]

    def list_forgotten(self, entries: Sequence[LedgerRow]) -> list[LedgerRow]:
        """Select the entries that the restore deletes without reinstating another entry for the same input."""
        deleted = set(self.deleted)
        returning = {entry.input_id for entry in select_entries(self.written) if not entry.is_withdrawn}
        return [entry for entry in entries if entry.address in deleted and entry.input_id not in returning]


class WithdrawnFiles(NamedTuple):
    """The withdrawn files that were neither loaded again nor reverted, and the entries of the loaded files."""

    pending: list[LedgerRow]
    loaded: list[LedgerRow]


def read_withdrawn_files(log: TopicLog) -> WithdrawnFiles:
    """Compare the withdrawn files with the ledger, which is read only if there are any."""
    removed = _read_files(log, f"segment = {WITHDRAWN_SEGMENT}")
    if not removed:
        return WithdrawnFiles([], [])
    active = _read_files(log, f"segment IN ({format_sql_list({file.reinstate().segment for file in removed})})")
    return WithdrawnFiles(select_pending_files(removed, active), [file for file in active if not file.is_reverted])


def select_pending_files(removed: Sequence[LedgerRow], active: Sequence[LedgerRow]) -> list[LedgerRow]:
    """Select the withdrawn files that the ``active`` entries show neither as loaded again nor as reverted."""
    keys = {(file.source, file.key) for file in active}
    epochs = {(file.source, file.checksum): file.epoch for file in sorted(active, key=lambda file: file.epoch)}
    newest = {(file.source, file.key): file for file in sorted(removed, key=lambda file: file.withdrawal_epoch)}
    return [
        file
        for key, file in newest.items()
        if file.is_file and key not in keys and not file.is_skipped
        # The file may have come back under another name.
        if epochs.get((file.source, file.checksum), -1) < file.withdrawal_epoch
    ]


def _read_files(log: TopicLog, condition: str) -> list[LedgerRow]:
    return [entry for entry in select_entries(read_token_rows(log, condition)) if entry.is_file]


def read_withdrawn_rows(log: TopicLog, version: int) -> list[LedgerRow]:
    """Read the withdrawn entries of all sources in one version of the log."""
    rows = open_log(log, version).select(
        f"SELECT {ROW_COLUMNS} FROM t"  # noqa: S608
        f" WHERE `partition` = {TOKEN_PARTITION} AND control IS NOT NULL AND segment = {WITHDRAWN_SEGMENT}"
    )
    return select_entries(map(decode_row, rows))


def read_withdrawn_entries(log: TopicLog, source: str) -> list[LedgerRow]:
    """Read a source's withdrawn entries."""
    rows = read_token_rows(log, f"segment = {WITHDRAWN_SEGMENT}")
    return [entry for entry in select_entries(rows) if entry.source == source]


def describe_orphaned_tokens(log: TopicLog, spans: Mapping[int, tuple[int, int]], *, now: int) -> list[str]:
    """Describe the tokens and ledger entries whose records are missing from the log.

    Args:
        spans: For each partition, an uncleaned offset range in which records are missing.
        now: The current time in milliseconds. Expired tokens are omitted.

    Cost: reads the tokens, the ledger and the log's offsets within ``spans``. None if ``spans`` is empty.
    """
    if not spans:
        return []
    table = tables.read(log.spark, log.table)
    in_spans = F.lit(False)
    for index, (first, end) in sorted(spans.items()):
        in_spans |= (F.col("partition") == index) & F.col("offset").between(first, end - 1)
    token_rows = table.filter((F.col("partition") == TOKEN_PARTITION) & (F.col("segment") >= 0))
    token_rows = token_rows.selectExpr(*ROW_COLUMNS.split(", "))
    records = table.filter(in_spans & F.col("control").isNull()).groupBy("partition", "batch").count()
    with tables.translate_errors(log.table), small_statement(log.spark):
        parsed = [decode_row(row.asDict()) for row in token_rows.collect()]
        counts = {(row["partition"], row["batch"]): row["count"] for row in records.collect()}
    orphaned = {
        f"{row.name} of the source {row.source}" if isinstance(row, LedgerRow) else f"the token {row.token}"
        for row in parsed
        if isinstance(row, LedgerRow) or row.appended_ms > compute_expiry_cutoff(log, now)
        if _has_missing_records(row, spans, counts)
    }
    return sorted(orphaned)


def _has_missing_records(
    row: StoredRow, spans: Mapping[int, tuple[int, int]], counts: Mapping[tuple[int, str], int]
) -> bool:
    """Return whether a row's batch has fewer records within ``spans`` than the row's offsets imply."""
    for partition, (low, high) in row.offsets.items():
        first, end = spans.get(partition, (0, 0))
        if min(high, end) - max(low, first) > counts.get((partition, row.batch), 0):
            return True
    return False


def compute_ledger_changes(
    rows: Sequence[StoredRow],
    points: Mapping[int, RestorePoint],
    new_epoch: int,
    directories: Mapping[str, str] | None = None,
) -> LedgerChanges:
    """Plan the changes to the tokens and the ledger of a restore that starts ``new_epoch``.

    Tokens of removed records are deleted, so their batches can be appended again. A withdrawn file gets its ``path``
    if ``directories`` has the directory of its source.
    """
    deleted = set()
    written: list[StoredRow] = []
    active = set()
    for row in rows:
        if row.is_withdrawn:
            continue
        if not _is_rolled_back(row, points):
            active.add((row.segment, row.digest))
            continue
        deleted.add(row.address)
        if isinstance(row, LedgerRow):
            written.append(row.withdraw(new_epoch, (directories or {}).get(row.source)))
    for entry in select_entries(rows):
        if entry.is_withdrawn and _is_in_snapshot(entry, points):
            reinstated = replace(entry.reinstate(), epoch=new_epoch)
            if (reinstated.segment, reinstated.digest) not in active:
                active.add((reinstated.segment, reinstated.digest))
                written.append(reinstated)
    return LedgerChanges(sorted(deleted), written)


def compute_ledger_return(
    rows: Sequence[StoredRow],
    earlier: Sequence[StoredRow],
    ends: Mapping[int, int],
    *,
    earlier_epoch: int,
    new_epoch: int,
    directories: Mapping[str, str],
) -> LedgerChanges:
    """Plan the changes that give the log the tokens and the ledger of an ``earlier`` version, up to offsets ``ends``.

    Rows without offsets stay, so a file that was reverted since stays out, unless ``earlier`` has its entry.
    """
    points = {index: RestorePoint(end, end, None) for index, end in ends.items()}
    known = [
        row
        for row in earlier
        if row.spans or isinstance(row, LedgerRow)
        if row.is_withdrawn or not _is_rolled_back(row, points)
    ]
    inputs = {entry.input_id for entry in select_entries(known)}
    wanted = {_identify(row): row for row in known if not row.is_withdrawn}
    leaving = [
        row
        for row in rows
        if _identify(row) not in wanted
        if row.spans or (isinstance(row, LedgerRow) and row.input_id in inputs)
    ]
    deleted = {row.address for row in leaving}
    staying = {_identify(row) for row in rows if row.address not in deleted}
    # Only an entry with offsets comes and goes with its records, so only such an entry records its lives.
    written: list[StoredRow] = [
        entry.withdraw(new_epoch, directories.get(entry.source)) for entry in select_entries(leaving) if entry.spans
    ]
    for row in (row for identity, row in wanted.items() if identity not in staying):
        if isinstance(row, LedgerRow) and row.spans:
            written.append(replace(row.end_life(earlier_epoch + 1), epoch=new_epoch))
        else:
            written.append(row)
    return LedgerChanges(sorted(deleted), written)


def _identify(row: StoredRow) -> tuple[RowAddress, str]:
    """Return an identity for a row that does not change when the row is withdrawn and reinstated."""
    return row.address, json.dumps(row.without_fields("lives", "taken").content, sort_keys=True)


def _is_rolled_back(row: StoredRow, points: Mapping[int, RestorePoint]) -> bool:
    """Return whether the restore rolls back any of a row's offsets."""
    return any(span.end > points[index].leave for index, span in row.spans.items() if index in points)


def _is_in_snapshot(entry: LedgerRow, points: Mapping[int, RestorePoint]) -> bool:
    """Return whether the snapshot contains a withdrawn entry's records."""
    for index, span in entry.spans.items():
        point = points.get(index)
        if point is None or point.epoch is None or span.end > point.end:
            return False
        if not any(life.first <= point.epoch < life.end for life in entry.lives):
            return False
    return bool(entry.spans)
