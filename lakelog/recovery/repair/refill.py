"""Write the rows of the latest table back into a log that has lost them, in one commit.

Each of those rows is a whole record with its offset, so the result is what compaction could have left, and no other
feature needs a case for it. Below the merged offsets the latest table is right: a surviving record that would beat its
row was reverted, restored away or erased, and leaves the log.
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Damaged
from lakelog.latest import merge, silver
from lakelog.latest.erasure import erased
from lakelog.log.state import build_state_metadata, build_state_row
from lakelog.log.stored_rows import TOKEN_PARTITION
from lakelog.metadata import positions, snapshot_registry
from lakelog.metadata.commit_effects import find_harmful_commits
from lakelog.metadata.commit_metadata import (
    FULL_HISTORY_LIMIT,
    filter_since_repair,
    find_max_epoch,
    get_metadata,
    is_restore,
)
from lakelog.metadata.control_rows import read_last_merge_time
from lakelog.metadata.log_rows import RECORD_COLUMNS, STATE_SEGMENT, build_log_schema, open_log
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.tail import scan_log_end
from lakelog.model.log_state import DELETE, REPAIR, RESTORE, Intent, PartitionState
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.recovery.repair.batch_layout import ControlRow, Layout, Merged, move_token, plan_layout
from lakelog.storage import frames, history, joins, tables
from lakelog.storage.lock import table_lock
from lakelog.storage.salvage.fsck import Loss

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

CONTROL_DDL = (
    "partition INT, segment BIGINT, offset BIGINT, tombstone BOOLEAN, epoch INT, batch STRING, control STRING,"
    " ms BIGINT"
)
# Records find their batch by a join on blocks of this many offsets.
BLOCK_OFFSETS = 4096


@dataclass(frozen=True)
class Shortfall:
    """What a log lacks.

    Attributes:
        problem: A clause that describes it.
        version: The log's version, or None if the table is missing.
        merged: The progress of the latest table, or None if that cannot stand in.
        losses: What the log lost before it was salvaged. Empty if it is missing, or older than the other tables.
        is_manual: Whether its history shows another writer's change, such as a RESTORE.
    """

    problem: str
    version: int | None
    merged: Progress | None
    losses: Sequence[Loss] = ()
    is_manual: bool = False

    @property
    def lacks_commits(self) -> bool:
        """Whether the log lacks whole commits, and not just some of their files."""
        return not self.losses or any(loss.has_commits for loss in self.losses)

    @property
    def lacks_positions(self) -> bool:
        """Whether tokens or entries of the source ledger may be lost."""
        folders = [folder for loss in self.losses for folder in loss.folders]
        return self.lacks_commits or any(folder.startswith(f"partition={TOKEN_PARTITION}/") for folder in folders)


def find_shortfall(log: TopicLog) -> Shortfall | None:
    """Find out whether a readable log has lost files, or is older than the latest table or an erasure."""
    merged = None
    with contextlib.suppress(Damaged):
        progress = read_progress(log, from_rows=True)
        merged = None if progress.external else progress
    commits = open_log(log).history(FULL_HISTORY_LIMIT)
    if losses := [loss for loss in map(Loss.parse, filter_since_repair(commits)) if loss]:
        return Shortfall("the log lacks the rows of its lost files", int(commits[0]["version"]), merged, losses)
    try:
        end = scan_log_end(log)
    except Damaged:
        # Someone has deleted state rows. The check of the history names that commit.
        return None
    if end.intent is not None and end.intent.operation in (RESTORE, REPAIR, DELETE):
        return None
    is_manual = any(map(is_restore, filter_since_repair(commits))) or bool(find_harmful_commits(log, commits))
    # A latest table from an earlier epoch is itself the older copy.
    if merged is not None and merged.log_epoch >= end.epoch:
        try:
            merge.require_same_log(log, merged, end)
        except Damaged:
            problem = "the log is older than the latest table"
            return Shortfall(problem, end.version, merged, is_manual=is_manual)
    if end.intent is None and not is_manual and has_erased_records(log, end.version):
        return Shortfall("the log is older than an erasure, and has erased records", end.version, merged)
    return None


def has_erased_records(log: TopicLog, version: int | None) -> bool:
    """Return whether the log has records that an erasure has removed from a later copy of it."""
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    if not erasures:
        return False
    return not erased.mark_erased(_read_records(log, version), log.uuid, erasures).filter("erased").isEmpty()


def describe_missing_rows(log: TopicLog, shortfall: Shortfall) -> str:
    """Count the keys whose latest record is not in the log."""
    if shortfall.merged is None:
        return ""
    place = ["partition", "offset", "key"]
    rows = history.read_pinned(log.spark, log.silver, shortfall.merged.version).filter("control IS NULL")
    in_log = joins.hint_shuffle(_read_records(log, shortfall.version))
    count = rows.select(place).join(in_log, place, "left_anti").count()
    return f"; only the latest table has the last change of {format_count(count, 'key')}" if count else ""


def refill(log: TopicLog, shortfall: Shortfall, properties: Mapping[str, str], *, now: int, rebuild: bool) -> list[str]:
    """Replace the log by its surviving rows and those of the latest table, in a new epoch. Return what was done.

    Args:
        log: The topic as ``properties`` define it.
        properties: The properties of the new log.
        rebuild: Leave a rebuild of the latest table pending, because the settings that it was built with are lost.

    Raises:
        Conflict: The log has changed since ``shortfall`` was found.
        Damaged: A restore is pending, so the latest table may or may not have been restored.

    Cost: a join of both tables, and a rewrite of the log.
    """
    control = _read_control_rows(log, shortfall.version)
    commits = [] if shortfall.version is None else open_log(log).history(FULL_HISTORY_LIMIT)
    states = _find_states(log, control, commits if shortfall.losses else [])
    merged = shortfall.merged if shortfall.merged and _is_on_history(shortfall.merged, states) else None
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    epoch = 1 + max([_find_highest_epoch(log, shortfall, states, commits), *(erasure.epoch for erasure in erasures)])
    records = _read_records(log, shortfall.version)
    counted = records.groupBy("partition", "batch").agg(F.count("*").alias("records"), F.max("offset").alias("last"))
    counts = counted.collect()
    merged_ms = 0 if merged is None else read_last_merge_time(log.spark, log.silver, merged.version) or now
    commit_metadata = [get_metadata(commit) for commit in commits]
    layouts = {
        index: plan_layout(
            index,
            (row for row in control if row.partition == index and row.segment >= 0),
            offsets=range(
                state.start, max((row["last"] + 1 for row in counts if row["partition"] == index), default=0)
            ),
            merged=None if merged is None else Merged(merged.next[index], merged.batches.get(index), merged_ms),
            epoch=epoch,
            now=now,
            tokens=(row for row in control if row.partition == TOKEN_PARTITION and row.segment >= 0),
            commits=commit_metadata,
            is_mirror=state.mirror is not None,
            lacks_restore=shortfall.lacks_commits and merged is not None and merged.restore_epoch > state.epoch,
        )
        for index, state in states.items()
    }
    ends = {index: max([states[index].start, *(row.offset + 1 for row in layouts[index].rows)]) for index in states}
    firsts = ends if merged is None else merged.next
    unmerged = _find_lost_batches(control, {(row["partition"], row["batch"]): row["records"] for row in counts}, firsts)
    identity = uuid.uuid4().hex
    states = {
        index: _adopt_epoch(state, merged).next_epoch(
            identity,
            firsts[index],
            number=epoch,
            rolled=ends[index],
            cleaned=ends[index],
            deletes_from=firsts[index],
            forgotten=ends[index],
            last_loss=identity,
            intent=Intent(REPAIR, identity) if rebuild else state.intent,
            erasures=max(state.erasures, len({erasure.id for erasure in erasures})),
        )
        for index, state in states.items()
    }
    new_control = [
        *(row for row in control if row.partition >= 0 and row.segment == STATE_SEGMENT),
        *((*build_state_row(state, log.uuid), now) for state in states.values()),
        *(row for layout in layouts.values() for row in layout.rows),
        *(move_token(row, layouts) for row in control if row.partition < 0 and row.batch not in unmerged),
    ]
    records = _move_records(log, records, layouts, epoch)
    records = records if merged is None else _add_latest_rows(log, records, merged)
    rows = _assign_batches(log, erased.exclude_erased(records, log.uuid, erasures), layouts, states)
    rows = rows.unionByName(frames.create_local_frame(log.spark, CONTROL_DDL, new_control), allowMissingColumns=True)
    checked = -1 if shortfall.version is None else shortfall.version
    metadata = build_state_metadata(REPAIR, states, id=identity, checked=checked, ends=ends)
    _replace_log(log, rows, shortfall.version, properties, metadata)
    source = "its readable records" if merged is None else "its readable records and the latest table"
    done = [f"the log was written again from {source}, in epoch {epoch}"]
    if unmerged:
        done.append(f"{format_count(len(unmerged), 'load')} lost unmerged records, and can be loaded again")
    return done


def _read_control_rows(log: TopicLog, version: int | None) -> list[ControlRow]:
    if version is None:
        return []
    query = """SELECT DISTINCT `partition`, segment, `offset`, tombstone, epoch, batch, control,
               unix_millis(appended_at) AS ms FROM t WHERE control IS NOT NULL"""
    return [ControlRow(**row) for row in open_log(log, version).select(query)]


def _read_records(log: TopicLog, version: int | None) -> DataFrame:
    if version is None:
        return log.spark.createDataFrame([], build_log_schema(log.types))
    rows = history.read_pinned(log.spark, log.table, version).filter("control IS NULL")
    return rows.withColumn("value", widen_column(F.col("value"), rows.schema["value"].dataType, log.types.value))


def _find_states(log: TopicLog, control: Sequence[ControlRow], commits: Sequence[Row]) -> dict[int, PartitionState]:
    """Return each partition's newest surviving state. Its intent stays only if no later state can have ended it."""
    states = {index: PartitionState.first(index, log.uuid) for index in range(log.partitions)}
    for row in sorted(control, key=lambda row: -row.offset):
        if row.partition >= 0 and row.segment == STATE_SEGMENT and row.content["type"] == "state":
            states[row.partition] = PartitionState.from_row(row.partition, row.epoch, row.batch, row.control)
    index, batch = next(filter(None, (get_metadata(commit).get("state") for commit in commits)), (0, None))
    intent = states[index].intent if states[index].batch == batch else None
    if intent is not None and intent.operation == RESTORE:
        raise Damaged(
            f"{log.name}: the log lost files during a restore, so the latest table cannot stand in for their records.",
            fix=f"Restore {log.table} from a backup.",
        )
    return {index: replace(state, intent=intent) for index, state in states.items()}


def _is_on_history(merged: Progress, states: Mapping[int, PartitionState]) -> bool:
    """Return whether the latest table has no offsets that a later epoch of the log has taken back."""
    return all(
        merged.next[index] >= state.start
        and (merged.log_epoch >= state.epoch or merged.next[index] <= state.epochs[-1][1])
        for index, state in states.items()
    )


def _find_highest_epoch(
    log: TopicLog, shortfall: Shortfall, states: Mapping[int, PartitionState], commits: Sequence[Row]
) -> int:
    return max(
        find_max_epoch(commits),
        0 if shortfall.merged is None else shortfall.merged.log_epoch,
        *(state.epoch for state in states.values()),
        *(entry.id.epoch for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)),
        *(group.position.epoch for group in positions.read_groups(log)),
    )


def _adopt_epoch(state: PartitionState, merged: Progress | None) -> PartitionState:
    """Add the epoch of the last merged record, if the log has forgotten it."""
    mark = None if merged is None else merged.marks[state.partition]
    if mark is None or mark.epoch <= state.epoch or mark.offset < state.origin:
        return state
    return state.next_epoch(state.batch, mark.offset, number=mark.epoch)


def _find_lost_batches(
    control: Sequence[ControlRow], counts: Mapping[tuple[int, str], int], merged: Mapping[int, int]
) -> set[str]:
    """Find the unmerged loads that have lost records. Their tokens and ledger entries would block a second attempt."""
    claimed = {(row.partition, row.batch): row.content.get("records", 0) for row in control if row.segment >= 0}
    return {
        row.batch
        for row in control
        if row.partition == TOKEN_PARTITION and row.segment >= 0
        for index, (first, end) in row.content.get("offsets", {}).items()
        if end > merged[int(index)]
        and counts.get((int(index), row.batch), 0) < claimed.get((int(index), row.batch), end - first)
    }


def _move_records(log: TopicLog, records: DataFrame, layouts: Mapping[int, Layout], epoch: int) -> DataFrame:
    """Apply the layouts' ``shifts`` and ``dropped``. A lost commit may also have left a record in two files."""
    moves = [(index, batch, shift) for index, layout in layouts.items() for batch, shift in layout.shifts.items()]
    moves += [(index, batch, -1) for index, layout in layouts.items() for batch in layout.dropped]
    if moves:
        shifts = frames.create_local_frame(log.spark, "partition INT, batch STRING, shift BIGINT", moves)
        records = records.join(F.broadcast(shifts), ["partition", "batch"], "left").filter("coalesce(shift, 0) >= 0")
        records = records.withColumns(
            {"offset": F.expr("`offset` + coalesce(shift, 0)"), "epoch": F.expr(f"if(shift > 0, {epoch}, epoch)")}
        )
    copy = F.expr("row_number() OVER (PARTITION BY `partition`, `offset` ORDER BY epoch DESC)")
    return records.withColumn("copy", copy).filter("copy = 1").select(*RECORD_COLUMNS)


def _add_latest_rows(log: TopicLog, records: DataFrame, merged: Progress) -> DataFrame:
    """Return the rows of the latest table, the merged records that lose to them, and the unmerged records."""
    rule = log.rule
    latest = silver.read_rows(log, merged.version)
    others = records.join(
        joins.hint_shuffle(latest.select("partition", "offset")), ["partition", "offset"], "left_anti"
    )
    winners = latest.select(
        "partition",
        "key",
        F.col("offset").alias("winner_offset"),
        rule.rank().alias("winner_rank"),
        rule.is_barrier().alias("winner_is_barrier"),
    )
    others = others.withColumn("version", rule.version()).join(winners, ["partition", "key"], "left")
    loses = F.when(F.col("winner_is_barrier") | rule.is_barrier(), F.col("offset") < F.col("winner_offset")).otherwise(
        rule.rank() < F.col("winner_rank")
    )
    merged_end = build_lookup([merged.next[index] for index in range(log.partitions)], F.col("partition"))
    kept = others.filter(loses | F.col("key").isNull() | (F.col("offset") >= merged_end))
    return kept.select(*RECORD_COLUMNS).unionAll(latest.select(*RECORD_COLUMNS))


def _assign_batches(
    log: TopicLog, records: DataFrame, layouts: Mapping[int, Layout], states: Mapping[int, PartitionState]
) -> DataFrame:
    """Give each record the ``segment``, ``batch`` and time (``ms``) of the batch that has its offset."""
    spans = []
    for index, layout in layouts.items():
        first = states[index].start
        for row in layout.rows:
            if first <= row.offset:
                spans.append((index, first, row.offset, row.segment, row.batch, row.ms))
                first = row.offset + 1
    ddl = "partition INT, low BIGINT, high BIGINT, segment BIGINT, batch STRING, ms BIGINT"
    blocks = frames.create_local_frame(log.spark, ddl, spans).selectExpr(
        "*", f"explode(sequence(low DIV {BLOCK_OFFSETS}, high DIV {BLOCK_OFFSETS})) AS block"
    )
    placed = records.selectExpr("*", f"`offset` DIV {BLOCK_OFFSETS} AS block").join(blocks, ["partition", "block"])
    return placed.filter("`offset` BETWEEN low AND high").select(*RECORD_COLUMNS, "segment", "batch", "ms")


def _replace_log(
    log: TopicLog, rows: DataFrame, version: int | None, properties: Mapping[str, str], metadata: str
) -> None:
    order = ("partition", "segment", "offset")
    rows = rows.withColumn("appended_at", F.timestamp_millis("ms")).select(build_log_schema(log.types).names)
    with table_lock(log.spark, log.table, creating=True):
        if version is not None and tables.read_latest_version(log.spark, log.table) != version:
            raise Conflict(f"{log.name}: the log changed during the repair.", fix="Stop its writers, and try again.")
        tables.create(
            rows.repartitionByRange(*order).sortWithinPartitions(*order),
            log.table,
            partitioned_by=("partition", "segment"),
            properties=properties,
            replace=version is not None,
            user_metadata=metadata,
        )
