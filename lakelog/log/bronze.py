"""Create, append to and read a topic's log (the bronze table).

An append assigns each record a permanent (partition, offset) in one atomic commit. The INSERT is guarded: it succeeds
only if the log still ends where the offsets were counted from.

The same commit writes a batch row at the last offset of each partition. The newest batch row is never removed, so the
log end can be read even after cleaning has emptied the log. See docs/reference/storage-format.md.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, Conflict, Damaged, FencedEpoch, TopicNotFound
from lakelog.ingest.staging.spark import Batch
from lakelog.log import direct_insert, guard, ledger
from lakelog.log.append_conditions import WHOLE, require_same_settings
from lakelog.log.append_conditions import AppendConditions as AppendConditions
from lakelog.log.conditions import check_expected_offsets
from lakelog.log.state import build_state_row, require_writable
from lakelog.log.tokens import QuarantineMarker, TokenAlreadyCommitted
from lakelog.metadata import segments
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import RECORD_COLUMNS, build_control_frame, build_control_row, build_log_schema, open_log
from lakelog.metadata.tail import LOG_END, LogEnd, read_log_end
from lakelog.model.arguments import require_partition
from lakelog.model.limits import SINGLE_TASK_MAX_RECORDS, weigh_records
from lakelog.model.log_state import PartitionState
from lakelog.model.merge_steps import BatchEnd
from lakelog.model.mirroring import require_mirror_source
from lakelog.model.names import TableRef, format_sql_list
from lakelog.model.records import Types, build_lookup, build_timestamp, build_zero
from lakelog.model.retry import Attempts
from lakelog.model.segments import MAX_NAMED_FILES, SOURCE_FIELD, OffsetAssignment, PartitionBatch, Tail, assign_offsets
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.storage import commit_cache, history, table_properties, tables
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import scan_files
from lakelog.storage.markers import raise_marker

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

ATTEMPTS = 60
# The key in the commit cache, and the most entries, of the batch IDs that preceded this process's own appends. They are
# listed by partition and last offset, because the next merge checks that its last batch still ends there.
EARLIER_BATCHES = "earlier batches"
MAX_EARLIER_BATCHES = 1000

LOG_PROPERTIES = {
    "delta.dataSkippingStatsColumns": "offset,timestamp",
    "delta.enableDeletionVectors": "false",
    "delta.enableChangeDataFeed": "false",
    "delta.isolationLevel": "Serializable",
}


def create(
    spark: SparkSession,
    table: TableRef,
    types: Types,
    *,
    partitions: int,
    now: int,
    properties: Mapping[str, str],
    origins: Mapping[int, int] = MappingProxyType({}),
    states: Mapping[int, PartitionState] | None = None,
    rows: DataFrame | None = None,
) -> None:
    """Create the log table, with one state row per partition in its first commit.

    Each partition starts in epoch 0 at its offset in ``origins`` (default 0). An import passes its own ``states`` and
    the initial ``rows``. State rows carry the topic ID, which every append checks.
    """
    topic = properties[table_properties.IDENTITY]
    initial_states = {
        index: PartitionState.first(index, topic, origin=origins.get(index, 0)) for index in range(partitions)
    }
    frame = build_control_frame(
        spark, types, [build_state_row(state, topic) for state in (states or initial_states).values()], now
    )
    tables.create(
        frame if rows is None else frame.unionAll(rows),
        table,
        partitioned_by=("partition", "segment"),
        properties={**LOG_PROPERTIES, **properties},
    )


# ---- appending ----


@dataclass(frozen=True)
class AppendPlan:
    """What an append commits besides its records: offsets, the new tails, control rows and commit metadata."""

    assignments: dict[int, OffsetAssignment]
    tails: dict[int, Tail]
    control_rows: list[tuple[Any, ...]]
    metadata: str


def plan_append(
    log: TopicLog,
    end: LogEnd,
    shares: Mapping[int, PartitionBatch],
    conditions: AppendConditions,
    *,
    batch_id: str,
    attempt: int,
) -> AppendPlan:
    """Plan an append at a log end, for the Spark writer and the native one. No I/O."""
    limits = {"segment_bytes": log.config.number("segment.bytes"), "segment_ms": log.config.roll_ms()}
    if conditions.mirrored is None:
        assignments = {index: assign_offsets(end.tails[index], shares[index], **limits) for index in sorted(shares)}
    else:
        assignments = conditions.mirrored.assign(end.tails, shares, **limits)
    tails = {index: _advance_tail(tail, assignments.get(index), batch_id) for index, tail in end.tails.items()}
    metadata = build_metadata(
        "append",
        batch=batch_id,
        attempts=attempt + 1,
        checked=end.version,
        ends=LogEnd(0, tails, end.committed_ends).ends(),
        tails={index: tails[index].to_commit_metadata() for index in assignments},
    )
    control_rows = [
        build_control_row(index, placed.segment, placed.end - 1, end.epoch, placed.to_control(end.version), batch_id)
        for index, placed in assignments.items()
    ]
    if conditions.token is not None:
        if source := conditions.token.positioned_source:
            control_rows = [_add_field(row, SOURCE_FIELD, source) for row in control_rows]
        spans = {index: (placed.start, placed.end) for index, placed in assignments.items()}
        records = sum(share.records for share in shares.values())
        control_rows += conditions.token.rows(batch_id, end.epoch, spans, records, end.ends())
    if conditions.whole_dump is not None:
        for index in range(len(assignments)):
            control_rows[index] = _add_field(control_rows[index], WHOLE, True)
        if not assignments and not isinstance(conditions.token, QuarantineMarker):
            control_rows[0] = _add_field(control_rows[0], WHOLE, conditions.whole_dump[:MAX_NAMED_FILES])
    return AppendPlan(assignments, tails, control_rows, metadata)


def _add_field(control_row: tuple[Any, ...], name: str, value: object) -> tuple[Any, ...]:
    *columns, control = control_row
    return (*columns, json.dumps({**json.loads(control), name: value}, sort_keys=True))


def append(
    log: TopicLog, batch: Batch, *, batch_id: str, now: int, conditions: AppendConditions, captured: LogEnd
) -> tuple[int, dict[int, OffsetAssignment], LogEnd | None]:
    """Append a staged batch in one commit. After a commit conflict, reassign the offsets and retry.

    Args:
        batch_id: Stored in every row. Used after an error to find out whether the commit succeeded anyway.
        captured: The log end when the call began. Its epoch applies to all retries.

    Returns:
        The committed version, the offsets assigned in each partition, and the new log end (None if other writers
            committed in the meantime).

    Raises:
        ExpectedOffsetMismatch: An expected offset is wrong. Nothing was written.
        FencedEpoch: The log was restored after the call began. Nothing was written.
        Refused: The writer does not match the source that the log mirrors, if any. Nothing was written.
        TokenAlreadyCommitted: Another writer committed the same token. The exception carries the original result.
        Conflict: Retries ran out, validation settings changed, or the log moved past ``conditions.as_of`` (LOG_MOVED).
            Nothing was written.
        TopicNotFound: The topic was deleted. Nothing was written.
        Damaged: Raised by `guard.insert`, or it is unknown whether the batch was committed (OUTCOME_UNKNOWN).

    Cost: one guarded write. Each failed attempt adds a batch lookup and a read of the log end. Per-key conditions scan
    the keys of the affected partitions.
    """
    touched = conditions.list_guarded_partitions(batch.shares)
    epoch = captured.epoch
    current = captured
    attempts = Attempts(log.table, "the append failed", effect=NOTHING_WRITTEN, limit=ATTEMPTS)
    while attempts.start_next():
        if attempts.is_retry:
            if conditions.token is not None:
                original_result = conditions.token.remembered(log, now)
                if original_result is not None:
                    raise TokenAlreadyCommitted(original_result)
            current = read_log_end(log, sorted(current.tails))
            require_same_settings(log)
        for index in touched:
            if current.tails[index].epoch != epoch:
                raise FencedEpoch(
                    f"{log.table}: the log was restored during the append (expected epoch {epoch}, found"
                    f" {current.tails[index].epoch}).",
                    effect=NOTHING_WRITTEN,
                    fix="Read the topic again before retrying.",
                    expected=epoch,
                    actual=current.tails[index].epoch,
                )
        require_writable(log, current)
        conditions.require_unmoved(current)
        require_mirror_source(log.table, {index: current.tails[index] for index in touched}, conditions.mirrored)
        ends = {index: current.tails[index].end for index in touched}
        check_expected_offsets(log, batch, conditions.expectations, ends, per_key=conditions.per_key)
        plan = plan_append(log, current, batch.shares, conditions, batch_id=batch_id, attempt=attempts.retries)
        assignments = plan.assignments
        metadata = plan.metadata
        rows, count = _build_rows(log, batch, plan, epoch, batch_id, now, conditions)
        tails = {index: current.tails[index] for index in touched}
        if conditions.token is not None and direct_insert.is_suitable(log, batch, conditions.token):
            version = direct_insert.try_insert(
                log, rows, current, conditions.token, now=now, count=count, user_metadata=metadata
            )
            if version is not None:
                return version, assignments, advance_cache(log, version, batch_id, current, plan, now)
        logging.getLogger("lakelog").debug("%s: committing the append with the Spark writer", log.name)
        try:
            version = guard.insert(log, rows, tails, conditions.token, now=now, count=count, user_metadata=metadata)
        except (Damaged, TopicNotFound):
            raise
        except Exception as error:
            # The commit may have succeeded: its acknowledgement was lost, or a retry conflicted with it.
            version = guard.find_committed_version(
                log, assignments, conditions.token, batch_id, user_metadata=metadata, error=error
            )
            if version is None and not isinstance(error, Conflict):
                raise
        if version is not None:
            return version, assignments, advance_cache(log, version, batch_id, current, plan, now)


def advance_cache(
    log: TopicLog, version: int, batch_id: str, before: LogEnd, plan: AppendPlan, now: int
) -> LogEnd | None:
    """Apply our append to the cached values. Return the log end, or None if another commit came in between."""
    if version != before.version + 1:
        return None
    file = commit_cache.get_file_if_latest(log.spark, log.table, version)
    end = LogEnd(version, plan.tails, before.committed_ends, batch_id, file)
    earlier, later = commit_cache.inherit(log.table, version)
    later |= ledger.add_entries(earlier, plan.control_rows, now)
    if LOG_END in earlier and end.covers(range(log.partitions)):
        later[LOG_END] = end
        batches = {(index, tail.end - 1): tail.batch for index, tail in before.tails.items() if tail.batch}
        later[EARLIER_BATCHES] = dict(list((earlier.get(EARLIER_BATCHES, {}) | batches).items())[-MAX_EARLIER_BATCHES:])
    if segments.APPENDED_SEGMENTS in earlier:
        appended = segments.add_batch(earlier[segments.APPENDED_SEGMENTS], plan.assignments, now=now)
        if appended is not None:
            later[segments.APPENDED_SEGMENTS] = appended
    return end


def _advance_tail(tail: Tail, assignment: OffsetAssignment | None, batch_id: str) -> Tail:
    if assignment is None:
        return tail
    return Tail(
        tail.partition, assignment.end, assignment.segment, assignment.octets, assignment.first_ms, batch_id, tail.state
    )


def find_batch_version(log: TopicLog, batch_id: str) -> int | None:
    """Return the version that committed a batch, or None if it is no longer in the table history."""
    return tables.find_version_by_tag(log.spark, log.table, f'"{batch_id}"')


def _build_rows(
    log: TopicLog, batch: Batch, plan: AppendPlan, epoch: int, batch_id: str, now: int, conditions: AppendConditions
) -> tuple[DataFrame, int]:
    """Return the rows to insert (records with offsets, plus control rows) and their count."""
    generated = {
        "epoch": F.lit(epoch),
        "batch": F.lit(batch_id),
        "appended_at": build_timestamp(now, "row_order"),
        "control": F.lit(None).cast("string"),
    }
    numbered = _assign_offsets(log, batch, plan.assignments, keep_offsets=conditions.mirrored is not None)
    names = build_log_schema(log.types).names
    records = numbered.select(*[generated[name].alias(name) if name in generated else F.col(name) for name in names])
    control = plan.control_rows
    rows = records.unionAll(build_control_frame(log.spark, log.types, control, now))
    weight = weigh_records(batch.records, sum(share.octets for share in batch.shares.values()))
    return rows.coalesce(1) if weight <= SINGLE_TASK_MAX_RECORDS else rows, batch.records + len(control)


def _assign_offsets(
    log: TopicLog, batch: Batch, assignments: Mapping[int, OffsetAssignment], *, keep_offsets: bool
) -> DataFrame:
    """Add ``segment`` and ``offset`` to the batch. With ``keep_offsets``, use the source offset in ``line``."""
    by_partition = [assignments.get(index) for index in range(log.partitions)]
    # Prevent constant folding: if all records share a partition, the lookups below would become literals.
    index = F.col("partition") + build_zero("row_order")
    segment = build_lookup([assignment.segment if assignment else -1 for assignment in by_partition], index)
    start = build_lookup([assignment.start if assignment else -1 for assignment in by_partition], index)
    size = build_lookup([assignment.end - assignment.start if assignment else 0 for assignment in by_partition], index)
    # A non-deterministic source may put its rows in different partitions when it is read again.
    fail = raise_marker(tables.SOURCE_CHANGED, "row_order").cast("bigint")
    if keep_offsets:
        source_offset = F.when(
            F.col("line").between(start, start + size - 1) & F.col("problem").isNull(), F.col("line")
        ).otherwise(fail)
        return batch.rows.select("*", segment.alias("segment"), source_offset.alias("offset"))
    offset = F.when(F.col("position") < size, F.col("position") + start).otherwise(fail)
    return batch.with_positions().select("*", segment.alias("segment"), offset.alias("offset"))


# ---- reading ----


def read_records(
    log: TopicLog, *, partition: int | None = None, offset: int | None = None, at: int | None = None
) -> DataFrame:
    """Read records from ``offset`` at table version ``at`` (default: latest), unordered, as `RECORD_COLUMNS`."""
    rows = _select_records(log, history.read_pinned(log.spark, log.table, at))
    if partition is not None:
        require_partition(log.name, partition, log.partitions)
        rows = rows.filter(F.col("partition") == partition)
    if offset is not None:
        rows = rows.filter(F.col("offset") >= offset)
    return rows


def _select_records(log: TopicLog, stored: DataFrame) -> DataFrame:
    rows = stored.filter((F.col("partition") >= 0) & (F.col("segment") >= 0) & F.col("control").isNull())
    value = widen_column(F.col("value"), rows.schema["value"].dataType, log.types.value).alias("value")
    return rows.select(*[value if name == "value" else F.col(name) for name in RECORD_COLUMNS])


def read_range(log: TopicLog, starts: Mapping[int, int], ends: Mapping[int, int], at: int) -> DataFrame:
    """Read the records from ``starts`` to ``ends`` (exclusive) at table version ``at``.

    At least one partition must have a non-empty range. Data skipping prunes files outside the ranges.
    """
    spans = {index: (starts[index], end) for index, end in ends.items() if end > starts[index]}
    low = min(low for low, _ in spans.values())
    high = max(high for _, high in spans.values())
    lower_bounds, upper_bounds = (
        [spans.get(index, (0, 0))[side] for index in range(log.partitions)] for side in (0, 1)
    )

    def choose_files(table: Table) -> Iterator[bool]:
        fields = table.list_file_fields("partition.partition", "partition.segment", "min.offset", "max.offset")
        for partition, segment, first, last in fields:
            start, end = spans.get(partition, (0, 0))
            yield segment >= 0 and start < end and (first is None or first < end) and (last is None or last >= start)

    stored = scan_files(log.spark, log.table, at, choose_files)
    records = read_records(log, at=at) if stored is None else _select_records(log, stored)
    index = F.col("partition")
    offset = F.col("offset")
    # Apply the overall bounds for data skipping, then each partition's own. Rounding the overall bounds would make the
    # scan grow with the log.
    rows = records.filter(index.isin(list(spans)) & (offset >= low) & (offset < high))
    return rows.filter((offset >= build_lookup(lower_bounds, index)) & (offset < build_lookup(upper_bounds, index)))


def read_batch_ends(log: TopicLog, after: Mapping[int, int], at: int) -> list[BatchEnd]:
    """List the ends of the appends beyond ``after`` at table version ``at``, ordered by partition and offset."""
    # The last append before a restore point has a second batch row.
    rows = open_log(log, at).select(f"""
        SELECT batch, `partition`, `offset`,
               coalesce(max(CAST(get_json_object(control, '$.after') AS BIGINT)), -1) AS read_version
        FROM t WHERE `partition` >= 0 AND segment >= 0 AND `offset` >= {min(after.values(), default=0)}
          AND control IS NOT NULL
        GROUP BY batch, `partition`, `offset` ORDER BY `partition`, `offset`
    """)
    return [
        BatchEnd(row["batch"], row["partition"], row["offset"] + 1, row["read_version"])
        for row in rows
        if row["offset"] >= after.get(row["partition"], 0)
    ]


def find_batches_ending_at(log: TopicLog, offsets: Mapping[int, int], at: int) -> dict[int, str]:
    """Return the ID of the batch that ends at each partition's offset, at table version ``at``.

    Partitions where no batch ends at that offset are omitted.
    """
    if not offsets:
        return {}
    newest = commit_cache.find_in_run(log.table, at)
    known = {} if newest is None else newest.values.get(EARLIER_BATCHES, {})
    if all(place in known for place in offsets.items()):
        return {index: known[index, offset] for index, offset in offsets.items()}
    rows = open_log(log, at).select(
        "SELECT `partition`, `offset`, batch FROM t WHERE segment >= 0 AND control IS NOT NULL"
        f" AND `partition` IN ({format_sql_list(offsets)}) AND `offset` IN ({format_sql_list(set(offsets.values()))})"
    )
    return {row["partition"]: row["batch"] for row in rows if offsets[row["partition"]] == row["offset"]}
