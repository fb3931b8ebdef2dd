"""Explain a key's current row: which record won, why the others lost, and when the cleaner will remove them.

Also previews a different ordering rule, for one key or for the entire topic.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.compaction.ranking import Candidate, Outcome, rank_records
from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.keys import ParsedKey
from lakelog.latest import recompute, silver
from lakelog.latest.soft_deletes import DELETED, find_flag
from lakelog.log import bronze, loads
from lakelog.metadata import segments
from lakelog.metadata.progress import Progress
from lakelog.metadata.tail import LogEnd
from lakelog.model import config
from lakelog.model.cleaning_policy import ACTIVE, LAG, Decision, PartitionLog, Segment, decide
from lakelog.model.config import RULE_SETTINGS, did_you_mean
from lakelog.model.json_values import to_json_value
from lakelog.model.loads import BatchRow, find_origin
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import as_datetime, build_lookup
from lakelog.model.results import Explained, ExplainedPartition, ExplainedRecord, WhatIf
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Row

# What the cleaner does with a record.
LATEST = "latest-stays"
TOMBSTONE = "tombstone-waits-for-a-clean"
STAMPED = "tombstone-goes-at"
REMOVED_NEXT_CLEAN = "goes-with-the-next-clean"
REMOVED_WHEN_DIRTY = "goes-when-dirty-enough"
NO_COMPACTION = "policy"
ALREADY_REMOVED = "gone"
# The maximum number of example keys in a what-if result.
MAX_EXAMPLES = 20


def override_ordering(
    log: TopicLog, stored: Mapping[str, str], settings: Mapping[str, Any], lake: Mapping[str, str]
) -> TopicLog:
    """Return the topic's log with different ordering settings, without storing them."""
    unknown = next((name for name in settings if name not in RULE_SETTINGS), None)
    if unknown is not None:
        raise InvalidRequest(
            f"{unknown} is not an ordering setting.{did_you_mean(unknown, RULE_SETTINGS)}"
            f" Valid settings: {', '.join(RULE_SETTINGS)}."
        )
    after, _ = config.apply_changes(stored, settings, lake)
    rule = OrderingRule.from_config(after)
    rule.version_type(log.types.value)
    return replace(log, config=after, rule=rule)


def explain(
    log: TopicLog, configured: TopicLog, end: LogEnd, state: Progress, key: ParsedKey, *, now: int
) -> Explained:
    """List the records of a key with the outcome of each.

    Args:
        log: the topic's log under the rule to evaluate.
        configured: the topic's log under its current rule.
    """
    logs = segments.read(configured, end).logs
    decisions = {index: decide(partition_log, configured.config, now=now) for index, partition_log in logs.items()}
    stored = _collect_records(log, configured, end, state, key)
    appends = loads.Appends(log, end.version).rows
    partitions = []
    for index in sorted({row["partition"] for row in stored}):
        partition_rows = [row for row in stored if row["partition"] == index]
        contenders = [Candidate(row["offset"], row["place"], row["tombstone"]) for row in partition_rows]
        ranking = rank_records(contenders, versioned=log.rule.versioned, barriers=log.rule.barriers)
        horizons = [row["horizon"] for row in partition_rows if row["horizon"] is not None]
        horizon = horizons[0] if horizons else None
        context = _PartitionContext(log, logs[index], decisions[index], state.next[index], horizon, appends)
        with tables.translate_errors(log.table):
            records = [
                context.explain_record(row, ranking[row["offset"]])
                for row in sorted(partition_rows, key=lambda row: row["offset"])
            ]
        current = next((row["s_offset"] for row in partition_rows if row["s_offset"] is not None), None)
        partitions.append(
            ExplainedPartition(index, state.next[index], current, end.tails[index].state.cleaned, records)
        )
    return Explained(log.name, key.shown, str(log.rule), log.rule != configured.rule, partitions)


def _collect_records(log: TopicLog, configured: TopicLog, end: LogEnd, state: Progress, key: ParsedKey) -> list[Row]:
    """Collect the key's log records, plus its silver row if the log no longer has it. ``place`` ranks the versions."""
    from pyspark.sql import Window

    columns = ["partition", "offset", "epoch", "timestamp", "tombstone", "value", "headers"]
    records = bronze.read_records(log, at=end.version).filter(key.test())
    starts = [end.starts()[index] for index in range(log.partitions)]
    records = records.filter(F.col("offset") >= build_lookup(starts, F.col("partition")))
    records = records.select(*columns, log.rule.version().alias("version"), log.rule.invalid_version().alias("invalid"))
    latest = silver.read_rows(configured, state.version).filter(key.test())
    latest = latest.select(
        *columns,
        log.rule.version().alias("version"),
        F.lit(False).alias("invalid"),
        F.col("delete_horizon").alias("horizon"),
    )
    if log.rule == configured.rule and log.rule.versioned:
        deleted = silver.read_remembered_versions(configured).filter(key.test())
        latest = latest.unionAll(deleted.select(*columns, "version", F.lit(False), F.lit(None).cast("timestamp")))
    latest_offsets = latest.select(
        F.col("partition").alias("s_partition"),
        F.col("offset").alias("s_offset"),
        F.unix_millis("horizon").alias("horizon"),
    )
    same_record = (F.col("partition") == F.col("s_partition")) & (F.col("offset") == F.col("s_offset"))
    with tables.translate_errors(log.table):
        rows = frames.checkpoint_lazily(
            records.join(F.broadcast(latest_offsets), same_record, "left")
            .drop("s_partition")
            .withColumn("in_log", F.lit(True))
        )
        missing = latest.join(rows.select("partition", "offset"), ["partition", "offset"], "left_anti")
        missing = missing.select(
            *columns,
            "version",
            "invalid",
            F.unix_millis("horizon").alias("horizon"),
            F.col("offset").alias("s_offset"),
            F.lit(False).alias("in_log"),
        )
        combined = rows.select(*columns, "version", "invalid", "horizon", "s_offset", "in_log").unionAll(missing)
        version_rank = F.dense_rank().over(
            Window.partitionBy("partition", F.col("version").isNotNull()).orderBy("version")
        )
        ranked = combined.withColumn("place", F.when(F.col("version").isNotNull(), version_rank))
        return frames.prepare_for_collect(ranked.select("*", F.unix_millis("timestamp").alias("ms"))).collect()


@dataclass(frozen=True)
class _PartitionContext:
    """The partition state needed to explain its records."""

    log: TopicLog
    segments: PartitionLog
    decision: Decision
    merged: int
    horizon: int | None
    appends: Sequence[BatchRow]

    def explain_record(self, row: Row, outcome: Outcome) -> ExplainedRecord:
        types = {"value": self.log.types.value, "version": self.log.rule.version_type(self.log.types.value)}
        segment = next(
            (candidate for candidate in self.segments.segments if candidate.base <= row["offset"] < candidate.end), None
        )
        action, at = self.predict_action(row, outcome, segment)
        headers = [] if row["headers"] is None else [[header["key"], header["value"]] for header in row["headers"]]
        load, file = find_origin(self.appends, row["partition"], row["offset"])
        return ExplainedRecord(
            offset=row["offset"],
            epoch=row["epoch"],
            segment=None if segment is None or not row["in_log"] else segment.base,
            timestamp=as_datetime(row["ms"]),
            tombstone=row["tombstone"],
            value=to_json_value(row["value"], types["value"]),
            headers=headers,
            version=to_json_value(row["version"], types["version"]),
            invalid=row["invalid"],
            merged=row["offset"] < self.merged,
            in_log=row["in_log"],
            reason=outcome.reason,
            lost_to=outcome.lost_to,
            late_behind=outcome.late_behind,
            cleaner=action,
            cleaner_at=None if at is None else as_datetime(at),
            load=load,
            file=file,
        )

    def predict_action(self, row: Row, outcome: Outcome, segment: Segment | None) -> tuple[str, int | None]:
        """Return what the cleaner will do with a record and, if known, the earliest time."""
        if not row["in_log"] or segment is None:
            return ALREADY_REMOVED, None
        if not self.log.config.cleans_by("compact"):
            return NO_COMPACTION, None
        if outcome.reason is None:
            is_soft = find_flag(self.log) and any(header["key"] == DELETED for header in row["headers"] or ())
            if not row["tombstone"] or (is_soft and self.horizon is None):
                return LATEST, None
            return (TOMBSTONE, None) if self.horizon is None else (STAMPED, self.horizon)
        skip_reason = self.decision.get_skip_reason(segment, self.segments.active)
        if skip_reason == LAG:
            return LAG, segment.largest_ms + self.log.config.number("min.compaction.lag.ms")
        if skip_reason == ACTIVE:
            return ACTIVE, None
        return (REMOVED_NEXT_CLEAN if skip_reason is None else REMOVED_WHEN_DIRTY), None


def compare_rules(log: TopicLog, configured: TopicLog, end: LogEnd) -> WhatIf:
    """Count the keys whose latest record would differ under another ordering rule.

    The arguments are those of `explain`.
    """
    ends = end.ends()
    current = recompute.compute_winners(configured, ends).select(
        "partition", "key", F.col("offset").alias("from_offset"), F.col("tombstone").alias("from_tombstone")
    )
    other = recompute.compute_winners(log, ends, remembered=False)
    names = {"partition": "t_partition", "key": "t_key", "offset": "to_offset", "tombstone": "to_tombstone"}
    proposed = other.select([F.col(name).alias(alias) for name, alias in names.items()])
    same_key = (F.col("partition") == F.col("t_partition")) & F.col("key").eqNullSafe(F.col("t_key"))
    both = proposed.join(current.hint("merge"), same_key, "left")
    with tables.translate_errors(log.table):
        both = frames.checkpoint_lazily(
            both.select("t_partition", "t_key", "from_offset", "from_tombstone", "to_offset", "to_tombstone")
        )
        changed = ~F.col("from_offset").eqNullSafe(F.col("to_offset"))
        was_live = ~F.coalesce("from_tombstone", F.lit(True))
        is_live = ~F.col("to_tombstone")
        counts = both.agg(
            F.count(F.lit(1)).alias("keys"),
            F.count_if(changed).alias("changed"),
            F.count_if(changed & was_live & ~is_live).alias("deleted"),
            F.count_if(changed & ~was_live & is_live).alias("live_again"),
        ).collect()[0]
        first = both.filter(changed).orderBy("t_partition", "to_offset").limit(MAX_EXAMPLES)
        sample = frames.prepare_for_collect(first).collect() if counts["changed"] else []
        keys = [to_json_value(row["t_key"], log.types.key) for row in sample]
    examples = [
        {"partition": row["t_partition"], "key": key, "from_offset": row["from_offset"], "to_offset": row["to_offset"]}
        for row, key in zip(sample, keys, strict=True)
    ]
    cleaned = [index for index, tail in sorted(end.tails.items()) if not tail.state.is_complete]
    return WhatIf(
        log.name,
        str(configured.rule),
        str(log.rule),
        counts["keys"],
        counts["changed"],
        counts["deleted"],
        counts["live_again"],
        examples,
        cleaned,
    )
