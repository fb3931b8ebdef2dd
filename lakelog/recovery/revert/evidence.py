"""Find everything that can win a key once a load is gone, and prove that nothing is missing.

The latest table as it was before the load stands in for all earlier records. Later records come from the log. If
compaction has removed some of them, older versions of the log supply those. The batch rows say how many records there
were, so counting them proves that the result is exact.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, LogIncomplete, NotFound, Refused
from lakelog.latest.erasure import erased
from lakelog.latest.fresh import TopicState, format_merge_hint
from lakelog.latest.ordering_sql import build_from_offsets_sql
from lakelog.log.loads import Appends
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, get_metadata
from lakelog.metadata.log_rows import RECORD_COLUMNS, open_log
from lakelog.metadata.progress import Progress
from lakelog.metadata.progress_history import walk_back
from lakelog.metadata.tail import LogEnd
from lakelog.model.hints import command_hint
from lakelog.model.loads import OffsetRange
from lakelog.model.snapshot_id import is_on_epoch_history
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.recovery.revert.target import Target
from lakelog.storage import frames, history, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@dataclass(frozen=True)
class Evidence:
    """Where the candidates for the affected keys are.

    Attributes:
        base: The version of the latest table that stands in for the records below ``starts``, if any.
        starts: The first offset to read from the log in each affected partition.
        older: The older versions of the log to read too.
        compacted: The ranges to read from those versions.
        settled: Records are missing, but the load has no effect on the latest table anyway.
        lacks_keys: Records of the load itself are missing, so not all of its keys are known.
    """

    base: int | None
    starts: Mapping[int, int]
    older: Sequence[int] = ()
    compacted: Sequence[OffsetRange] = ()
    settled: bool = False
    lacks_keys: bool = False

    def read_records(self, log: TopicLog, end: LogEnd, *, with_erased: bool = False) -> DataFrame:
        """Read the records from ``starts`` on, with their ``batch``. One in several versions appears several times."""
        current = _read_stored(log, end.version, self.starts)
        if not self.older:
            return current
        # An older version also has records that were erased, reverted or truncated since.
        versions = [
            _filter_ranges(log, _read_stored(log, version, self.starts), _list_unchanged(log, version, self.compacted))
            for version in self.older
        ]
        older = frames.union_all(versions)
        erasures = [] if with_erased else erased.read_erasures(log.spark, log.root, log.uuid)
        return current.unionAll(erased.exclude_erased(older, log.uuid, erasures))


def _list_unchanged(log: TopicLog, version: int, ranges: Sequence[OffsetRange]) -> Sequence[OffsetRange]:
    """Leave out the kept ranges in which a version of the log still has records that were reverted since."""
    if not any(part.kept_by for part in ranges):
        return ranges
    then = [part for row in Appends(log, version).rows for part in (*row.kept_ranges, *row.select(None))]
    sizes = {(part.batch, part.partition, part.first, part.end): part.records for part in then}
    return [
        part
        for part in ranges
        if not part.kept_by or sizes.get((part.batch, part.partition, part.first, part.end)) == part.records
    ]


def _read_stored(log: TopicLog, version: int, starts: Mapping[int, int]) -> DataFrame:
    rows = history.read_pinned(log.spark, log.table, version)
    rows = rows.filter(f"segment >= 0 AND control IS NULL AND {build_from_offsets_sql(starts)}")
    value = widen_column(rows["value"], rows.schema["value"].dataType, log.types.value)
    return rows.withColumn("value", value).select(*RECORD_COLUMNS, "batch")


def _filter_ranges(log: TopicLog, records: DataFrame, ranges: Sequence[OffsetRange]) -> DataFrame:
    ddl = "r_batch STRING, r_partition INT, r_first BIGINT, r_end BIGINT"
    bounds = frames.create_local_frame(log.spark, ddl, [(p.batch, p.partition, p.first, p.end) for p in ranges])
    inside = "batch = r_batch AND `partition` = r_partition AND `offset` >= r_first AND `offset` < r_end"
    return records.join(F.broadcast(bounds), F.expr(inside), "left_semi")


def find_base(log: TopicLog, state: TopicState, target: Target) -> Evidence:
    """Find the newest version of the latest table from before the load. Without one, the whole log is needed."""
    firsts = target.firsts
    for versions in walk_back(log):
        progress = versions.progress
        if progress is None or versions.first > (state.progress.version or 0):
            continue
        # A rebuild may have corrected the table, or ranked it by another rule.
        same = (progress.uuid, progress.generation, progress.rule) == (log.uuid, state.progress.generation, log.rule)
        if same and all(
            progress.next[index] <= first and _is_on_history(progress, state.end, index)
            for index, first in firsts.items()
        ):
            starts = {index: max(progress.next[index], state.end.tails[index].state.origin) for index in firsts}
            return Evidence(None if progress.empty else versions.last, starts)
    return use_whole_log(state, target)


def use_whole_log(state: TopicState, target: Target) -> Evidence:
    """Take all candidates from the log."""
    return Evidence(None, {index: state.end.tails[index].state.origin for index in target.firsts})


def _is_on_history(progress: Progress, end: LogEnd, index: int) -> bool:
    """Return whether a state has no records of a partition that a restore or revert has removed since."""
    state = end.tails[index].state
    mark = progress.marks[index]
    return is_on_epoch_history(state.epochs, mark.epoch, mark.offset + 1, forgotten=state.forgotten)


def require_not_rewound(log: TopicLog, state: TopicState, target: Target) -> None:
    """Reject a latest table that was restored to before merges on which a compaction may have relied.

    Raises:
        Refused: It was, and has not caught up yet (MERGE_NEEDED).
    """
    progress = state.progress
    end = state.end
    behind = [index for index in target.firsts if index in state.tail_starts and not end.tails[index].state.is_complete]
    if not behind or not (progress.restore or progress.external):
        return
    for earlier in (versions.progress for versions in walk_back(log) if versions.progress is not None):
        if any(earlier.next[index] > progress.next[index] and _is_on_history(earlier, end, index) for index in behind):
            raise Refused(
                f"{log.name}: the latest table was restored and has not replayed the compacted log yet.",
                effect="Nothing was changed.",
                fix=f"Run {format_merge_hint(log)}, then revert.",
                name="MERGE_NEEDED",
            )


def complete(log: TopicLog, state: TopicState, target: Target, evidence: Evidence) -> Evidence:
    """Add the older versions of the log that are needed for an exact result.

    Raises:
        LogIncomplete: Records that could win are gone from every version.

    Cost: none unless the log was compacted after the base. Otherwise one count of offsets for each version tried.
    """
    ends = _find_needed_ends(log, state, target)
    for index, first in target.firsts.items():
        start = state.end.tails[index].state.start
        if first < start or evidence.starts[index] < min(start, ends[index]):
            cause = f"retention or a restore removed the records below offset {start} of partition {index}"
            return replace(_settle(log, state, target, cause, "retention.ms"), lacks_keys=True)

    compacted, needed = _list_compacted_ranges(state, target, evidence, ends)
    evidence, missing = recover(log, state.end, replace(evidence, compacted=compacted), needed)
    own = [part for part in target.ranges if is_compacted(state.end, part)]
    if missing:
        cause = f"compaction or an erasure removed {format_count(missing, 'record')} that might take its place"
        evidence = replace(_settle(log, state, target, cause, "min.compaction.lag.ms"), compacted=own)
    elif set(own) <= set(needed):
        return evidence
    # The load's compacted records change no row, but they name the keys that later updates took values from.
    evidence, unnamed = recover(log, state.end, evidence, own)
    return replace(evidence, lacks_keys=bool(unnamed))


def recover(log: TopicLog, end: LogEnd, evidence: Evidence, needed: Sequence[OffsetRange]) -> tuple[Evidence, int]:
    """Add older versions of the log until they supply these ranges. Also return the number of records still missing."""
    missing = _count_missing(log, end, evidence, needed) if needed else 0
    if missing:
        for version in _list_versions_before_removals(log, needed):
            if version in evidence.older:
                continue
            wider = replace(evidence, older=[*evidence.older, version])
            try:
                remaining = _count_missing(log, end, wider, needed)
            except (Damaged, NotFound):
                # VACUUM has removed the files of this version.
                continue
            if remaining < missing:
                evidence = wider
                missing = remaining
            if not missing:
                break
    return evidence, missing


def is_compacted(end: LogEnd, part: OffsetRange) -> bool:
    """Return whether a range may have lost records."""
    state = end.tails[part.partition].state
    return part.first < max(state.cleaned, state.records_from)


def _may_lack_deletes(state: TopicState, target: Target, index: int) -> bool:
    """Return whether a delete from the load onward may be gone from both the log and the latest table."""
    return state.end.tails[index].state.deletes_from > target.firsts[index]


def _find_needed_ends(log: TopicLog, state: TopicState, target: Target) -> dict[int, int]:
    """Return the offset up to which each partition's records are needed to rank the load's keys again.

    Under offset ordering, a record after the load cannot have lost to the load, so it is usually not needed.
    """
    lasts = {part.partition: part.first for part in sorted(target.ranges, key=lambda part: part.first)}
    return {
        index: merged if log.rule.versioned or _may_lack_deletes(state, target, index) else min(lasts[index], merged)
        for index, merged in state.progress.next.items()
        if index in lasts
    }


def _list_compacted_ranges(
    state: TopicState, target: Target, evidence: Evidence, ends: Mapping[int, int]
) -> tuple[list[OffsetRange], list[OffsetRange]]:
    """List the compacted ranges after the base version, and the subset whose every record must be recovered."""
    compacted = []
    needed = []
    for row in target.appends.rows:
        index = row.partition
        if row.end <= evidence.starts.get(index, row.end):
            continue
        own = target.select(row)
        rest = replace(row, content=row.revert(own, 0))
        for part in (*own, *rest.select(None), *rest.kept_ranges):
            if is_compacted(state.end, part):
                compacted.append(part)
                # A record of the load that compaction removed had already lost its key, unless it was a delete.
                if part.first < ends[index] and (part not in own or _may_lack_deletes(state, target, index)):
                    needed.append(part)
    return compacted, needed


def _count_missing(log: TopicLog, end: LogEnd, evidence: Evidence, needed: Sequence[OffsetRange]) -> int:
    """Count the records of these ranges that are neither in the evidence nor known to be erased."""
    records = _filter_ranges(log, evidence.read_records(log, end, with_erased=True), needed)
    places = records.select("partition", "offset")
    # A kept range counts only some of its offsets, so an erased offset need not be among them.
    whole = [part for part in needed if not part.kept_by]
    batches = {part.batch for part in whole}
    gone = [
        (batch, *place)
        for note in erased.read_notes(log, erased.OFFSETS)
        for batch in batches & note.content.keys()
        for place in note.content[batch]
    ]
    if gone:
        listed = frames.create_local_frame(log.spark, "batch STRING, partition INT, offset BIGINT", gone)
        places = places.unionAll(_filter_ranges(log, listed, whole).select("partition", "offset"))
    with tables.translate_errors(log.table):
        return sum(part.records for part in needed) - places.distinct().count()


def _list_versions_before_removals(log: TopicLog, needed: Sequence[OffsetRange]) -> Iterator[int]:
    """Yield the version before each clean or erasure that followed new records in these ranges, oldest first.

    An undo leaves out the keys that were erased meanwhile, so the versions that it may have returned to follow.
    """
    commits = list(reversed(open_log(log).history(FULL_HISTORY_LIMIT)))
    appended = {get_metadata(commit).get("batch"): commit["version"] for commit in commits}
    since = min(appended.get(part.batch, -1) for part in needed)
    has_new_records = True
    for commit in commits:
        operation = get_metadata(commit).get("lakelog") if commit["version"] > since else None
        if operation in ("clean", "erase") and has_new_records:
            yield int(commit["version"]) - 1
            has_new_records = False
        has_new_records = has_new_records or operation in ("append", "revert", "restore")
    last_undo = max((commit["version"] for commit in commits if "reinstated" in get_metadata(commit)), default=-1)
    for commit in commits:
        if since < commit["version"] < last_undo and get_metadata(commit).get("lakelog") in ("revert", "restore"):
            yield int(commit["version"]) - 1


def _may_have_hidden_records(log: TopicLog, state: TopicState, target: Target) -> bool:
    """Return whether a delete of the load may affect the latest table without being one of its rows.

    That holds for an expired delete, and for a superseded barrier, which still hides the earlier records of its key.
    """
    if any(_may_lack_deletes(state, target, index) for index in target.firsts):
        return True
    if not log.rule.barriers:
        return False
    with tables.translate_errors(log.table):
        records = _read_stored(log, state.end.version, target.firsts)
        return not records.filter(target.contains() & log.rule.is_barrier()).isEmpty()


def _settle(log: TopicLog, state: TopicState, target: Target, cause: str, setting: str) -> Evidence:
    """Allow a revert despite missing records, if later records have superseded the entire load.

    Raises:
        LogIncomplete: The load may still affect the latest table.
    """
    if not _may_have_hidden_records(log, state, target):
        rows = history.read_pinned(log.spark, log.silver, state.progress.version).filter("bucket >= 0")
        with tables.translate_errors(log.silver):
            if rows.filter(target.contains()).isEmpty():
                return Evidence(None, target.firsts, settled=True)
    listing = command_hint("snapshots()", "snapshot list", log.name)
    raise LogIncomplete(
        f"{log.name}: the table without this load cannot be computed: {cause}, and time travel no longer reaches them.",
        effect="Nothing was changed.",
        fix=f"Append corrected records, or restore one of the earlier snapshots that {listing} shows. To keep loads"
        f" revertible, set {setting} and snapshot.retention.ms to at least the age up to which you may need to revert"
        " one.",
    )
