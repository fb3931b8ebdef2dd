"""Copy a topic's log to a new topic with other columns, types or partitions.

The new log has the old one's records, and each row of the old latest table that the log has lost. A remembered delete
becomes a tombstone again. Merging the new log therefore gives the whole table, and it needs no snapshot. The log is
created in one commit, together with the tokens and the source ledger.
"""

from __future__ import annotations

import json
import math
import uuid
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.checks import adopted_keys
from lakelog.checks.sync import encode_version
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.staging.numbering import SLICE, GroupCount, Slices
from lakelog.ingest.staging.spark import assign_partition
from lakelog.latest import evolution, fresh
from lakelog.latest.erasure.erased_keys import build_ancestry
from lakelog.latest.fresh import TopicState
from lakelog.latest.history import find_removed_ranges
from lakelog.log import bronze, ledger, sourced_offsets
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import Span
from lakelog.log.tokens import TOKEN_PARTITION, encode_result
from lakelog.maintenance import create
from lakelog.maintenance.transfer import reshape
from lakelog.maintenance.transfer.reshape import ORIGINAL, Reshaping
from lakelog.metadata.log_rows import build_control_frame, build_control_row, build_log_schema
from lakelog.model import derived, limits
from lakelog.model.config import TopicConfig
from lakelog.model.log_state import PartitionState
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import build_lookup, build_timestamp, measure_record
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, history, joins, table_properties, tables
from lakelog.storage.lost_executors import survives_lost_executors

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Compaction leaves offsets unevenly filled, so they are counted in more ranges than there will be tasks.
RANGES_PER_TASK = 16
MAX_RANGES = 10_000
# The records of any earlier ranges count as direct appends, which a backfill keeps.
MAX_SOURCED_RANGES = 1_000


@survives_lost_executors
def copy_log(
    old: TopicLog,
    state: TopicState,
    name: str,
    reshaping: Reshaping,
    *,
    partitions: int,
    settings: TopicConfig,
    properties: Mapping[str, str],
    validate: Callable[[TopicLog], None],
    now: int,
) -> None:
    """Create the log of the topic ``name`` from a state of ``old``. Nothing is written unless every record fits.

    Records keep their partitions and offsets if the partition count and the hashes of the keys stay the same.

    Args:
        settings: The new topic's configuration.
        properties: Further table properties, including the stored settings.
        validate: Called with the planned topic, before any record is read.
    """
    selected = reshape.select_columns(old, read_records(old, state), reshaping.mapping)
    types = reshape.choose_types(old, selected, reshaping)
    rule = OrderingRule.from_config(settings)
    rule.version_type(types.value)
    table, silver = create.get_topic_tables(old.root, name)
    new = TopicLog(name, old.root, str(uuid.uuid4()), old.spark, table, silver, types, partitions, settings, rule)
    validate(new)
    original = F.col(ORIGINAL)
    mirror = next(iter(state.end.tails.values())).state.mirror

    with translate_mapping_errors(reshaping.mapping), tables.translate_errors(old.name):
        rows = frames.checkpoint_lazily(reshape.convert_records(selected, new), ordered=False)
        in_place = partitions == old.partitions and (
            partitions == 1
            or mirror is not None
            or rows.filter(F.xxhash64("key") != F.xxhash64(original["key"])).isEmpty()
        )
        rows = rows.withColumn("partition", original["partition"] if in_place else assign_partition(new, F.col("key")))
        reshape.validate_records(old, rows)
        summaries = _summarize_partitions(new, rows)
        largest = max((summary["records"] for summary in summaries.values()), default=0)
        rows = rows.withColumn("offset", original["offset"]) if in_place else _renumber(rows, largest, state)

    if in_place:
        spans = {index: (tail.state.origin, tail.end) for index, tail in state.end.tails.items()}
    else:
        spans = {index: (0, summaries.get(index, {}).get("records", 0)) for index in range(partitions)}
    is_whole = not find_removed_ranges(state)
    states = {
        index: replace(
            PartitionState.first(index, new.uuid, origin=first), cleaned=first if is_whole else end, mirror=mirror
        )
        for index, (first, end) in spans.items()
    }
    batch = uuid.uuid4().hex
    sourced = _trace_sources(old, state, spans, in_place=in_place)
    batch_rows = [
        _build_batch_row(index, first, end, {**summaries.get(index, {}), **sourced[index], "copy_of": old.name}, batch)
        for index, (first, end) in spans.items()
        if end > first
    ]
    content = (
        _build_log_rows(new, rows, spans, batch, now=now)
        .unionAll(build_control_frame(new.spark, types, batch_rows, now))
        .unionAll(_read_tokens(old, state, new, {index: (end, end) for index, (_, end) in spans.items()}))
    )
    identity = create.build_identity(new.uuid, partitions, evolution.serialize_types(types.key, types.value))
    keys = getattr(old.types.key, "names", ())
    renames = {
        before: after for before, after in reshaping.trace_renames(old).items() if before in keys and before != after
    }
    stored = table_properties.read(old.spark, old.table) or {}
    identity |= build_ancestry(old, old.uuid, stored, renames)
    bronze.create(
        new.spark,
        table,
        types,
        partitions=partitions,
        now=now,
        properties={**properties, **adopted_keys.carry_over(old, new, stored), **identity},
        states=states,
        rows=content,
    )


def read_records(old: TopicLog, state: TopicState) -> DataFrame:
    """Read the log's records, also those without a key, and the rows of the latest table that it lacks."""
    records = history.read_pinned(old.spark, old.table, state.end.version)
    records = records.filter("`partition` >= 0 AND segment >= 0 AND control IS NULL")
    records = records.withColumn("version", old.rule.version()).selectExpr(*fresh.COLUMNS.split(", "))
    if not find_removed_ranges(state) or state.progress.empty:
        return records
    stored = fresh.plan_pinned_query(old, fresh.build_stored_sql(old, state.progress.version))
    lost = stored.join(joins.hint_shuffle(records.select("partition", "offset")), ["partition", "offset"], "left_anti")
    return records.unionByName(revive_remembered_deletes(old, lost))


def revive_remembered_deletes(old: TopicLog, lost: DataFrame) -> DataFrame:
    """Turn the remembered deletes among rows of the latest table into tombstones that carry their version again."""
    rule = old.rule
    version = F.col("version")
    is_remembered = F.col("control").isNotNull() & version.isNotNull()
    if rule.strategy == "header":
        encoded = F.when(is_remembered, encode_version(rule, version))
        lost = lost.withColumn("headers", derived.add_header(F.col("headers"), rule.header, encoded))
    elif rule.strategy == "column":
        cells = {
            name: version if len(rule.columns) == 1 else version[f"v{index}"] for index, name in enumerate(rule.columns)
        }
        fields = [
            cells.get(field.name, F.lit(None).cast(field.dataType)).alias(field.name)
            for field in getattr(old.types.value, "fields", [])
        ]
        lost = lost.withColumn("value", F.when(is_remembered, F.struct(*fields)).otherwise(F.col("value")))
    return lost


def _trace_sources(
    old: TopicLog, state: TopicState, spans: Mapping[int, tuple[int, int]], *, in_place: bool
) -> dict[int, dict[str, Any]]:
    """Return, for each new partition, the field of its batch row that tells a backfill what came from sources."""
    appends = Appends(old, state.end.version)
    sourced = {index: sourced_offsets.list_sourced(appends, index) for index in state.end.tails}
    if not in_place:
        for index, tail in state.end.tails.items():
            if sourced_offsets.subtract(Span(tail.state.origin, tail.end), sourced[index]):
                return {index: {} for index in spans}
        sourced = {index: [Span(*span)] for index, span in spans.items()}
    return {index: {sourced_offsets.SOURCED: sourced[index][-MAX_SOURCED_RANGES:]} for index in spans}


def _summarize_partitions(new: TopicLog, rows: DataFrame) -> dict[int, dict[str, Any]]:
    """Return the fields of each partition's batch row that describe its records."""
    original = F.col(ORIGINAL)
    timestamp = F.unix_millis(original["timestamp"])
    summaries = rows.groupBy("partition").agg(
        F.count("*").alias("records"),
        F.sum(measure_record(new.types, original["headers"])).alias("octets"),
        F.min_by(timestamp, original["offset"]).alias("first"),
        F.max(timestamp).alias("largest"),
    )
    return {row["partition"]: {name: row[name] for name in summaries.columns[1:]} for row in summaries.collect()}


def _renumber(rows: DataFrame, largest: int, state: TopicState) -> DataFrame:
    """Add each record's ``offset`` in its new partition. Each key's records keep their order.

    Args:
        largest: The number of records in the largest new partition. If it needs several tasks, one more Spark job
            counts the records in each range of old offsets.
    """
    offset = F.col(ORIGINAL)["offset"]
    ranges = min(math.ceil(largest / limits.SINGLE_TASK_MAX_RECORDS) * RANGES_PER_TASK, MAX_RANGES) or 1
    first = min(tail.state.origin for tail in state.end.tails.values())
    width = (max(state.end.ends().values()) - first) // ranges + 1
    group = F.expr(f"int(greatest({ORIGINAL}.offset - {first}L, 0) DIV {width}L)")
    is_large = largest > limits.SINGLE_TASK_MAX_RECORDS
    counts = sorted(rows.groupBy(group, "partition").count().collect()) if is_large else []
    slices = Slices.cut(GroupCount((number,), partition, records) for number, partition, records in counts)
    numbers = [slices.numbers.get((number,), 0) for number in range(ranges)]
    sliced = rows.withColumn(SLICE, build_lookup(numbers, group))
    return sliced.withColumn("offset", slices.build_position(offset, F.col(ORIGINAL)["partition"]))


def _build_batch_row(partition: int, first: int, end: int, summary: Mapping[str, Any], batch: str) -> tuple[Any, ...]:
    content = {"type": "batch", "after": -1, "octets": 0, "first": None, "records": 0, **summary}
    if holes := end - first - content["records"]:
        content["holes"] = holes
    return build_control_row(partition, first, end - 1, 0, content, batch)


def _build_log_rows(
    new: TopicLog, rows: DataFrame, spans: Mapping[int, tuple[int, int]], batch: str, *, now: int
) -> DataFrame:
    """Return the records as one batch, in one segment per partition."""
    original = F.col(ORIGINAL)
    columns = {
        **{name: original[name] for name in ("timestamp", "tombstone")},
        # The header of a partial update names the old columns.
        "headers": derived.remove_headers(original["headers"], derived.PARTIAL),
        "segment": build_lookup([spans[index][0] for index in range(new.partitions)], F.col("partition")),
        "epoch": F.lit(0),
        "batch": F.lit(batch),
        "appended_at": build_timestamp(now, "partition"),
        "control": F.lit(None),
    }
    schema = build_log_schema(new.types)
    return rows.select(
        *[columns.get(field.name, F.col(field.name)).cast(field.dataType).alias(field.name) for field in schema]
    )


def _read_tokens(old: TopicLog, state: TopicState, new: TopicLog, ends: Mapping[int, tuple[int, int]]) -> DataFrame:
    """Read the tokens and ledger entries as rows of the new log. Each gets an empty range at the end of the copy.

    A restore to before the copy's end then forgets them, together with the records.
    """
    stored = history.read_pinned(old.spark, old.table, state.end.version)
    stored = stored.filter(f"`partition` = {TOKEN_PARTITION} AND segment >= 0")
    rows = []
    for row in stored.select(
        "segment", "offset", "batch", "control", F.unix_millis("appended_at").alias("ms")
    ).collect():
        content = json.loads(row["control"])
        if content["type"] in ("token", ledger.ROW_TYPE):
            content.pop("lives", None)
            content |= encode_result(ends if content["offsets"] else {}, content["records"])
            rows.append((row["segment"], row["offset"], row["batch"], json.dumps(content, sort_keys=True), row["ms"]))
    frame = frames.create_local_frame(
        old.spark, "segment BIGINT, offset BIGINT, batch STRING, control STRING, ms BIGINT", rows
    )
    columns = {
        **{name: F.col(name) for name in frame.columns},
        "partition": F.lit(TOKEN_PARTITION),
        "tombstone": F.lit(True),
        "epoch": F.lit(0),
        "appended_at": F.timestamp_millis("ms"),
    }
    schema = build_log_schema(new.types)
    return frame.coalesce(1).select(
        *[columns.get(field.name, F.lit(None)).cast(field.dataType).alias(field.name) for field in schema]
    )
