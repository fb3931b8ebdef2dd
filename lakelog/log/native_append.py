"""Check and commit a batch of in-memory records without Spark, as `conditions` and `bronze.append` do with it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from lakelog.ingest.staging.native import NativeBatch
from lakelog.ingest.values.native_records import Record, to_python
from lakelog.log.append_conditions import AppendConditions
from lakelog.log.bronze import AppendPlan, advance_cache
from lakelog.log.conditions import build_key_error, build_offset_error
from lakelog.log.direct_insert import build_file
from lakelog.log.native_scan import IS_RECORD
from lakelog.log.native_view import LogView
from lakelog.model.equality import make_hashable
from lakelog.model.expected_offsets import UNCONDITIONAL, ExpectedEnd
from lakelog.model.names import format_sql_list
from lakelog.storage import commit_cache
from lakelog.storage.deltars import writing
from lakelog.storage.deltars.table import Table

CONTROL_COLUMNS = ("offset", "tombstone", "epoch", "batch", "control")
CONTENT_COLUMNS = ("key", "value", "headers", "tombstone", "timestamp")


def compute_expected_ends(batch: NativeBatch) -> dict[int, ExpectedEnd]:
    """Compute the log end that the records' expected offsets imply for each partition."""
    expected = {}
    for partition, records in batch.by_partition.items():
        implied = [record.expected_offset - record.position for record in records if record.conditional]
        if implied:
            expected[partition] = ExpectedEnd(partition, min(implied), max(implied))
    return expected


def check_expected_offsets(view: LogView, batch: NativeBatch, conditions: AppendConditions) -> None:
    """Raise `ExpectedOffsetMismatch` for the first record whose condition fails at the view's log end."""
    ends = view.end.ends()
    failed = {index: expected for index, expected in conditions.expectations.items() if not expected.holds(ends[index])}
    if not failed:
        if conditions.per_key and batch.conditional:
            _check_keys(view, batch)
        return
    if not conditions.per_key and (first := _find_mismatch(batch.rows, {index: ends[index] for index in failed})):
        partition = first.partition
        number = first.number
        expected = first.expected_offset
        actual = ends[partition] + first.position
    else:
        partition, condition = next(iter(failed.items()))
        number = next((record.number for record in batch.by_partition.get(partition, ())), 0)
        expected = condition.most if condition.least == ends[partition] else condition.least
        actual = ends[partition]
    start = failed[partition].least
    duplicate = start if _is_duplicate(view, batch.by_partition.get(partition, ()), start) else None
    raise build_offset_error(view.log, number, partition, expected, actual, ends[partition], duplicate)


def _find_mismatch(records: Sequence[Record], ends: dict[int, int]) -> Record | None:
    """Return the first record of these partitions that would not get the offset that it expects."""
    for record in records:
        end = ends.get(record.partition)
        if end is not None and record.expected_offset not in (UNCONDITIONAL, end + record.position):
            return record
    return None


def _is_duplicate(view: LogView, records: Sequence[Record], start: int) -> bool:
    """Return whether the log already has one partition's records at ``start``."""
    if not records or not 0 <= start <= view.end.tails[records[0].partition].end - len(records):
        return False
    stored = view.read_range(records[0].partition, start, start + len(records)).toArrow()
    rows = zip(*(to_python(stored[name]) for name in CONTENT_COLUMNS), strict=True)
    return stored.num_rows == len(records) and all(
        make_hashable([key, value, headers or [], tombstone])
        == make_hashable([record.key, record.value, record.headers or [], record.tombstone])
        and (not record.stamped or timestamp == record.timestamp)
        for record, (key, value, headers, tombstone, timestamp) in zip(records, rows, strict=True)
    )


def _check_keys(view: LogView, batch: NativeBatch) -> None:
    """Reject the first record whose expected offset is not greater than its key's last offset."""
    lowest = min(record.expected_offset for record in batch.rows if record.conditional)
    query = (
        f'SELECT "partition", "key", "offset" FROM t WHERE "offset" >= {lowest}'  # noqa: S608
        f' AND "partition" IN ({format_sql_list(batch.shares)})'
    )
    keys = [(record.partition, make_hashable(record.key)) for record in batch.rows]
    last = dict.fromkeys(keys, -1)
    for table, condition in ((view.log.silver, '"bucket" >= 0'), (view.log.table, IS_RECORD)):
        for rows in Table(table).query_batches(f"{query} AND {condition}"):
            for partition, key, offset in zip(*map(to_python, rows.columns), strict=True):
                if key is not None and last.get(stored := (partition, make_hashable(key)), offset) < offset:
                    last[stored] = offset
    for record, key in zip(batch.rows, keys, strict=True):
        if UNCONDITIONAL < record.expected_offset <= last[key]:
            raise build_key_error(view.log, record.number, record.partition, record.expected_offset, last[key])
        last[key] = view.end.tails[record.partition].end + record.position


def commit(view: LogView, batch: NativeBatch, plan: AppendPlan, *, batch_id: str, now: int) -> bool:
    """Commit a batch as the version after the view's. Return False if another writer took that version."""
    files: dict[tuple[int, int], list[dict[str, Any]]] = {}
    common = {"epoch": view.end.epoch, "batch": batch_id, "appended_at": now * 1000}
    for partition, assignment in plan.assignments.items():
        files[partition, assignment.segment] = [
            {**vars(record), **common, "offset": assignment.start + record.position}
            for record in batch.by_partition[partition]
        ]
    for partition, segment, *values in plan.control_rows:
        files.setdefault((partition, segment), []).append(common | dict(zip(CONTROL_COLUMNS, values, strict=True)))
    schema = view.table.schema
    data = [
        build_file(schema, location, {name: [row.get(name) for row in rows] for name in schema.names})
        for location, rows in files.items()
    ]
    log = view.log
    version = view.end.version + 1
    is_cached = commit_cache.find_local_version_in_run(log.table) is not None
    is_committed = writing.commit_files(log.table, version, data, plan.metadata)
    if is_committed and is_cached:
        commit_cache.add_own_commit(log.spark, log.table, version)
        advance_cache(log, version, batch_id, view.end, plan, now)
    return is_committed
