"""Compute the rows that a revert changes in the latest table, and commit them."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import Conflict, Damaged, LogIncomplete, NotFound, Refused
from lakelog.latest import layout, plans, silver, upsert
from lakelog.latest.erasure import erased
from lakelog.latest.fold import RankedRange, add_ranks, build_bucket
from lakelog.latest.fresh import TopicState, read_fresh_rows
from lakelog.latest.offset_filters import build_offset_filter
from lakelog.latest.ordering_sql import build_from_offsets_sql
from lakelog.latest.plans import Plan, Written
from lakelog.latest.soft_deletes import find_flag, is_soft
from lakelog.metadata.control_rows import CONTROL_BUCKET, PROGRESS_MOVED
from lakelog.metadata.progress import ROW_DIGEST_SQL, Progress
from lakelog.model.derived import INHERITED, PARTIAL, VERSION, read_header
from lakelog.model.json_values import to_json_value
from lakelog.model.limits import INTERPRETED_MAX_ROWS, SINGLE_TASK_MAX_RECORDS
from lakelog.model.log_state import REVERT
from lakelog.model.records import build_lookup, build_timestamp
from lakelog.model.retry import raise_if_locked
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.recovery.revert import carried, filled_columns
from lakelog.recovery.revert import evidence as finder
from lakelog.recovery.revert.evidence import Evidence
from lakelog.recovery.revert.kept import Kept, count_kept, mark_kept, redate_kept, takes_dump_times
from lakelog.recovery.revert.places import LoadOrder
from lakelog.recovery.revert.target import Target
from lakelog.storage import frames, history, joins, tables
from lakelog.storage.lost_executors import repeat_if_lost
from lakelog.storage.markers import has_error_marker
from lakelog.storage.reader import open_table
from lakelog.storage.statement import plan_once, small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

KEY = ["partition", "key"]
ROW = ("value", "headers", "timestamp", "version", "offset", "epoch", "tombstone", "delete_horizon", "control")
KINDS = ("added", "changed", "removed")
MAX_SAMPLES = 20
MAX_DERIVED_KEYS = 10_000
VISIBLE_CHANGE = """CASE
    WHEN NOT replaces THEN NULL
    WHEN old.tombstone <=> false THEN if(new.tombstone <=> false, 'changed', 'removed')
    WHEN new.tombstone <=> false THEN 'added'
END"""


@dataclass(frozen=True)
class Changes:
    """The effect of a revert on one state of the latest table.

    Attributes:
        progress: That state.
        load: The load's records.
        keys: One row per key of the load, with its stored row (``old``), its winner with the load (``was``) and without
            it (``new``), whether that ``replaces`` the stored row, the visible ``change``, and ``derived``.
        counts: The number of keys that are ``replaced``, ``derived``, or of each of the `KINDS`.
        offsets: The offsets of the old and new rows by partition, or None if they are too many to list.
        kept: The load's records that stay for later dumps.
        target: What the revert removes, as of ``log_version``.
        log_version: The version of the log that was read.
        corrections: The soft deletes that carry values of the load, if the topic has such deletes. See `carried`.
    """

    progress: Progress
    load: RankedRange
    keys: DataFrame
    counts: dict[str, int]
    offsets: dict[int, list[int]] | None
    kept: Kept
    target: Target
    log_version: int
    corrections: DataFrame | None = None

    def is_current(self, state: TopicState) -> bool:
        """Return whether only the revert's intent has been committed since the changes were computed.

        Unmerged appends count too, because a dump may have agreed with the load.
        """
        return self.progress.marks == state.progress.marks and state.end.version <= self.log_version + 1

    def collect_samples(self, log: TopicLog) -> list[dict[str, Any]]:
        """Collect the first changes in key order, for a preview."""
        rows = self.keys.filter("change IS NOT NULL").orderBy("key", "partition").limit(MAX_SAMPLES)
        before = "if(change = 'added', NULL, was.value)"
        after = "if(change = 'removed', NULL, new.value)"
        rows = rows.selectExpr("key", "change", f"{before} AS before", f"{after} AS after")
        return [
            {
                "key": to_json_value(row["key"], log.types.key),
                "change": row["change"],
                **{side: to_json_value(row[side], log.types.value) for side in ("before", "after")},
            }
            for row in frames.prepare_for_collect(rows).collect()
        ]

    def collect_derived_keys(self, log: TopicLog) -> list[Any]:
        """Collect the keys for which a later update, dump or correction relied on the load."""
        if not self.counts["derived"]:
            return []
        rows = self.keys.filter("derived").select("key").orderBy("key").limit(MAX_DERIVED_KEYS)
        return [to_json_value(row["key"], log.types.key) for row in frames.prepare_for_collect(rows).collect()]


def compute_changes(log: TopicLog, state: TopicState, target: Target) -> Changes:
    """Rank each key of the load again without it. Nothing is written.

    Raises:
        LogIncomplete: The result cannot be known.
        Refused: The latest table has to be merged first (MERGE_NEEDED).
    """
    return repeat_if_lost(log.name, lambda _: _rank_without_load(log, state, target), release=False)


def find_kept_again(log: TopicLog, state: TopicState, target: Target) -> Kept:
    """Find the kept records of a revert that has already changed the latest table, and so has to finish."""
    if not target.later_dumps:
        return Kept()
    try:
        return compute_changes(log, state, target).kept
    except (LogIncomplete, Refused):
        return _rank_keys(log, state, target, Evidence(None, target.firsts, settled=True)).kept


def find_corrections_again(log: TopicLog, state: TopicState, target: Target, at: int) -> DataFrame | None:
    """Find the corrections of a revert that has changed the latest table at time ``at``, and so has to finish."""
    if find_flag(log) is None:
        return None
    try:
        return compute_changes(log, state, target).corrections
    except (LogIncomplete, Refused):
        return carried.read_committed(log, at)


def _rank_without_load(log: TopicLog, state: TopicState, target: Target) -> Changes:
    finder.require_not_rewound(log, state, target)
    evidence = finder.complete(log, state, target, finder.find_base(log, state, target))
    try:
        return _rank_keys(log, state, target, evidence)
    except (Damaged, NotFound):
        if evidence.base is None:
            raise
    # VACUUM has removed files of the base.
    return _rank_keys(log, state, target, finder.complete(log, state, target, finder.use_whole_log(state, target)))


def _rank_keys(log: TopicLog, state: TopicState, target: Target, evidence: Evidence) -> Changes:
    small = target.records <= SINGLE_TASK_MAX_RECORDS
    with tables.translate_errors(log.name), small_statement(log.spark, target.records):
        records = evidence.read_records(log, state.end).filter("key IS NOT NULL")
        records = records.withColumns({"version": log.rule.version(), "bucket": build_bucket(log)})
        own = records.filter(target.contains())
        own = own.dropDuplicates(["partition", "offset"]) if evidence.older else own
        own = frames.checkpoint_lazily(add_ranks(log, own.coalesce(1) if small else own))
        load = RankedRange(log.types, own, target.records)
    # The tables can be large even if the load is small. The count scans them in parallel, with generated code.
    with tables.translate_errors(log.name), plan_once(log.spark, target.records <= INTERPRETED_MAX_ROWS):
        candidates = frames.checkpoint_lazily(_read_candidates(log, state, target, evidence, load, records))
        candidates.count()
    with tables.translate_errors(log.name), small_statement(log.spark, None if evidence.lacks_keys else target.records):
        kept = Kept()
        if target.later_dumps:
            candidates = frames.checkpoint_lazily(
                mark_kept(log, target, candidates.coalesce(1) if small else candidates)
            )
            kept = count_kept(log, state.end, target, candidates)
        else:
            candidates = candidates.withColumn("kept_by", F.lit(None).cast("string"))
        is_redated = takes_dump_times(log, state.end, target)
        candidates = redate_kept(log, target, candidates) if is_redated else candidates
        keys = _compare(log, state, target, candidates, single_task=small)
        keys = keys.withColumn("replaces", F.col("replaces") & F.lit(not evidence.settled))
        keys = keys.withColumns({"change": F.expr(VISIBLE_CHANGE), "derived": F.expr(_build_derived_sql(log, target))})
        keys = filled_columns.mark_derived(log, target, candidates, keys)
        corrections = None
        if find_flag(log) is not None and evidence.settled:
            # The records that would give the right values are missing.
            keys = keys.withColumn("derived", F.expr("derived OR (new.tombstone AND new.offset > first_own) IS TRUE"))
        elif find_flag(log) is not None:
            corrections = frames.checkpoint_lazily(carried.find_corrections(log, target, candidates))
            keys = carried.correct_winners(keys, corrections)
        if is_redated and not evidence.settled:
            # The stored copy of a kept record gets its new header too. That is no visible change.
            is_kept = "new.kept_by IS NOT NULL AND old.offset <=> new.offset"
            keys = keys.withColumn("replaces", F.expr(f"replaces OR ({is_kept})"))
        keys = frames.checkpoint_lazily(_add_suspects(log, state, target, keys) if evidence.lacks_keys else keys)

        listed = 2 * target.records <= upsert.MAX_PREDICATE_OFFSETS
        totals = keys.groupBy("partition").agg(
            F.count_if("replaces").alias("replaced"),
            F.count_if("derived").alias("derived"),
            *[F.count_if(F.col("change") == kind).alias(kind) for kind in KINDS],
            *[
                F.expr(f"collect_list(if(replaces, {side}.offset, NULL)) AS {side}")
                for side in ("old", "new")
                if listed
            ],
        )
        rows = totals.collect()
    counts = {name: sum(row[name] for row in rows) for name in ("replaced", "derived", *KINDS)}
    offsets = {row["partition"]: [*row["old"], *row["new"]] for row in rows} if listed else None
    return Changes(
        state.progress,
        load,
        keys,
        counts,
        offsets,
        kept,
        target=target,
        log_version=state.end.version,
        corrections=corrections,
    )


def _add_suspects(log: TopicLog, state: TopicState, target: Target, keys: DataFrame) -> DataFrame:
    """Mark every key as ``derived`` whose row came after the load and took values or a version from an earlier row."""
    is_derived = read_header(PARTIAL).isNotNull() | read_header(VERSION).eqNullSafe(INHERITED)
    rows = read_fresh_rows(log, state).filter(build_from_offsets_sql(target.firsts))
    suspects = rows.filter(((is_derived & ~F.col("tombstone")) | is_soft()) & ~target.contains()).select(*KEY)
    joined = keys.join(suspects.withColumn("is_suspect", F.lit(True)), KEY, "full_outer")
    flags = {"derived": F.expr("derived <=> true OR is_suspect <=> true"), "replaces": F.expr("replaces <=> true")}
    return joined.withColumns(flags).drop("is_suspect")


def _read_candidates(
    log: TopicLog, state: TopicState, target: Target, evidence: Evidence, load: RankedRange, records: DataFrame
) -> DataFrame:
    """Read the records and base rows of the load's keys, and their current rows, which are marked as ``stored``."""

    def read_table(version: int | None) -> DataFrame:
        rows = history.read_pinned(log.spark, log.silver, version).filter(load.build_scan_filter())
        return silver.drop_control_rows(log, rows).join(keys, KEY, "left_semi")

    # The aliases make new attributes. Spark cannot resolve a join of a union with a checkpoint of itself.
    keys = load.rows.filter(load.is_winner()).select(*[F.col(name).alias(name) for name in KEY])
    keys = load.hint_join(keys, "key")
    rows = records.join(keys, KEY, "left_semi")
    rows = rows.dropDuplicates(["partition", "offset"]) if evidence.older else rows
    rows = rows.select(*KEY, *ROW[:-2], "batch", F.col("batch").isin(_list_later_dumps(target)).alias("from_dump"))
    rows = rows.withColumns({"delete_horizon": F.lit(None).cast("timestamp"), "control": F.lit(None).cast("string")})
    if evidence.base is not None:
        base = read_table(evidence.base)
        version = widen_column(base["version"], base.schema["version"].dataType, rows.schema["version"].dataType)
        erasures = erased.read_erasures(log.spark, log.root, log.uuid)
        base = erased.exclude_erased(base.withColumn("version", version), log.uuid, erasures)
        rows = rows.unionByName(base.select(*KEY, *ROW), allowMissingColumns=True)
    stored = read_table(state.progress.version).select(*KEY, "offset", "tombstone", F.lit(True).alias("stored"))
    return rows.withColumn("stored", F.lit(False)).unionByName(stored, allowMissingColumns=True)


def _list_resolved(target: Target) -> set[str]:
    """List the loads that the revert accounts for exactly: the chosen loads, and the whole dumps that followed them."""
    return {*target.choice, *(dump.id for dump in target.later_dumps)}


def _list_later_dumps(target: Target) -> list[str]:
    """List the later syncs that are no whole dumps, so that it is unknown which keys they agreed with."""
    newest_first = list(target.appends.batches)
    later = newest_first[: max(newest_first.index(part.batch) for part in target.ranges)]
    resolved = _list_resolved(target)
    return [batch for batch in later if batch not in resolved and target.appends.is_dump(batch)]


def _was_compared_later(target: Target) -> bool:
    """Return whether such a sync or a corrected file followed the load, and may have left out records because of it."""
    order = LoadOrder(target.appends)
    chosen = {(part.batch, part.partition, part.first) for part in target.ranges}
    with_kept = {part.batch for part in target.ranges if part.kept_by}
    first = next(
        part
        for part in order.parts
        if part.load.id in with_kept or any((span.batch, span.partition, span.first) in chosen for span in part.ranges)
    )
    is_corrected = any(part.place < first.place < part.appended and part.ranges for part in order.parts)
    empty = order.list_empty_comparisons(after=first, without=_list_resolved(target))
    return is_corrected or bool(_list_later_dumps(target) or empty)


def _compare(log: TopicLog, state: TopicState, target: Target, rows: DataFrame, *, single_task: bool) -> DataFrame:
    """Reduce the candidates to one row per key. See `Changes.keys`."""

    def select_winners(ranked: DataFrame, name: str, *columns: str) -> DataFrame:
        return add_ranks(log, ranked).filter("rank = best").select(*KEY, F.struct(*columns).alias(name))

    merged_end = build_lookup([end for _, end in sorted(state.progress.next.items())], F.col("partition"))
    is_partial = F.exists("headers", lambda header: header["key"] == PARTIAL)
    rows = (rows.coalesce(1) if single_task else rows).withColumns(
        {
            "own": target.contains() & F.col("kept_by").isNull(),
            "merged": F.col("offset") < merged_end,
            "partial": F.coalesce(is_partial, F.lit(False)),
        }
    )
    merged = rows.filter("merged AND NOT stored")
    parts = [
        rows.filter("stored").select(*KEY, F.struct("offset", "tombstone", "own").alias("old")),
        select_winners(merged, "was", "offset", "value"),
        select_winners(merged.filter("NOT own"), "new", *ROW, "partial", "from_dump", "kept_by"),
        rows.filter("NOT stored").select(*KEY, "offset", "own", "merged", "partial"),
    ]
    combined = parts[0]
    for part in parts[1:]:
        combined = combined.unionByName(part, allowMissingColumns=True)
    keys = (combined.coalesce(1) if single_task else combined).groupBy(*KEY)
    summary = keys.agg(
        *[F.first(name, ignorenulls=True).alias(name) for name in ("old", "was", "new")],
        F.expr("min(if(own, offset, NULL)) AS first_own"),
        F.expr("max(if(own, offset, NULL)) AS last_own"),
        F.expr("coalesce(max(if(NOT own, offset, NULL)), -1) AS last_other"),
        F.expr("coalesce(max(if(NOT own AND NOT partial, offset, NULL)), -1) AS last_complete"),
        F.expr("max(if(NOT own AND partial AND NOT merged, offset, NULL)) AS unmerged_partial"),
    )
    # The stored row can differ from the winner with the load, if an expired delete has been forgotten.
    replaces = "(old.own <=> true OR NOT was.offset <=> new.offset) AND NOT old.offset <=> new.offset"
    return summary.withColumn("replaces", F.expr(replaces))


def _build_derived_sql(log: TopicLog, target: Target) -> str:
    """Build the condition that a key's row may still depend on the load."""
    partial = "greatest(if(new.partial, new.offset, NULL), unmerged_partial) > first_own"
    if not log.rule.versioned:
        partial += " AND last_complete < last_own"
    conditions = [partial]
    shared = [row for row in target.rows if len(row.file_ranges) > 1]
    if log.rule.versioned and shared:
        # A load is completed in the order of the rule, so an earlier file of it can have values of a later one.
        in_load = " OR ".join(f"(`partition` = {row.partition} AND new.offset >= {row.first})" for row in shared)
        conditions.append(f"new.partial AND new.offset = was.offset AND ({in_load})")
    if _was_compared_later(target):
        # A dump appends nothing for a key that it agrees with or is late for, and its records can inherit a version.
        conditions += ["replaces", "last_other < last_own", *(["new.from_dump"] if log.rule.versioned else [])]
    return f"coalesce({' OR '.join(f'({condition})' for condition in conditions)}, false)"


def commit(log: TopicLog, changes: Changes, after: Progress, *, now: int) -> bool:
    """Write the changes and the progress in one commit. Return False if the table has changed in the meantime.

    The commit metadata omits the progress, so that the change feed compares the versions, as it does for a restore.
    """
    if not changes.counts["replaced"]:
        return upsert.write_progress(log, changes.progress, after, now=now)
    metadata = json.dumps({"lakelog": REVERT})
    properties = open_table(log.spark, log.silver).properties
    # Only MERGE reports an update as such to Delta's change data feed.
    has_feed = properties.get("delta.enableChangeDataFeed", "").lower() == "true"

    def write() -> None:
        if changes.offsets is not None and not has_feed and plans.choose(log, Plan.REVERT_OFFSETS):
            _commit_by_offsets(log, changes, changes.offsets, after, metadata, now)
        else:
            plans.record(Plan.REVERT_MERGE)
            _commit_by_merge(log, changes, after, metadata, now)

    try:
        plans.run_with_fallback(log, write, writes=Written(log.silver, changes.progress.version))
    except Conflict as error:
        raise_if_locked(error)
        return False
    except Exception as error:
        if not has_error_marker(error, PROGRESS_MOVED):
            raise
        return False
    return True


def _select_new_rows(log: TopicLog, changes: Changes, now: int, extra: Sequence[str] = ()) -> DataFrame:
    """Select the returning rows as the table stores them. A key without one has a NULL offset."""
    columns = {name: F.col(f"new.{name}") for name in ROW}
    columns |= {"bucket": build_bucket(log), "merged_at": build_timestamp(now, "partition")}
    # A tombstone starts its retention again, because consumers have to read it again.
    columns["delete_horizon"] = F.when(F.col("new.control").isNotNull(), columns["delete_horizon"])
    names = silver.build_latest_schema(log).names
    rows = changes.keys.filter("replaces")
    return rows.select(*[columns.get(name, F.col(name)).alias(name) for name in names], *map(F.expr, extra))


def _commit_by_offsets(
    log: TopicLog, changes: Changes, offsets: dict[int, list[int]], after: Progress, metadata: str, now: int
) -> None:
    """Remove the old rows by offset and add the new ones in sorted files, as most merges do."""
    rows = _select_new_rows(log, changes, now).filter("offset IS NOT NULL")
    control = upsert.guard_control_rows(
        silver.build_progress_frame(log, after, now), silver.read_for_rewrite(log), changes.progress.fingerprint
    )
    has_vectors = log.config.flag("deletion.vectors")
    files = layout.count_files(changes.counts["replaced"], has_vectors=has_vectors)
    conf = layout.KEEP_ORDER_CONF if has_vectors else layout.build_rewrite_conf()
    with plan_once(log.spark):
        tables.replace(
            layout.sort_into_files(log.config, rows, files).unionAll(control),
            log.silver,
            f"bucket >= {CONTROL_BUCKET} AND (bucket = {CONTROL_BUCKET} OR"
            f" {build_offset_filter(offsets, log.partitions)})",
            user_metadata=metadata,
            # Delta would check each new row against the predicate, and parse its list of offsets every time.
            conf={**conf, "spark.databricks.delta.replaceWhere.constraintCheck.enabled": "false"},
        )


def _commit_by_merge(log: TopicLog, changes: Changes, after: Progress, metadata: str, now: int) -> None:
    rows = _select_new_rows(log, changes, now, ("old.offset AS match_offset", "string(NULL) AS match_digest"))
    source = rows.unionAll(silver.build_progress_frame(log, after, now, replaces=changes.progress))
    tables.merge(
        joins.hint_shuffle(source),
        log.silver,
        on="t.bucket = s.bucket AND t.partition = s.partition AND t.offset = s.match_offset"
        f" AND (s.match_digest IS NULL OR s.match_digest = {ROW_DIGEST_SQL})",
        clauses="WHEN MATCHED AND s.offset IS NULL THEN DELETE WHEN MATCHED THEN UPDATE SET *"
        f" WHEN NOT MATCHED AND s.bucket = {CONTROL_BUCKET} THEN {upsert.ABORT_ACTION}"
        " WHEN NOT MATCHED AND s.offset IS NOT NULL THEN INSERT *",
        scatter=log.config.number("silver.buckets") > 1,
        adaptive=True,
        user_metadata=metadata,
    )
