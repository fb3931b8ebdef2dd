"""Check a request's expected offsets against the log (conditional publish, KIP-27).

With scope ``partition``, a record's expected offset must equal the offset it would be assigned. With scope ``key``, it
must be greater than the key's last offset in the log or the latest table.

These checks are read-only and apply to the current log end. The append's guard ensures that the log still ends there at
commit time.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, ExpectedOffsetMismatch
from lakelog.ingest.staging.spark import Batch
from lakelog.metadata.log_rows import read_log_rows
from lakelog.model.expected_offsets import UNCONDITIONAL, ExpectedEnd
from lakelog.model.limits import BROADCAST_MAX_KEYS
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType


def compute_expected_ends(batch: Batch) -> dict[int, ExpectedEnd]:
    """Compute the log end that the records' expected offsets imply for each partition."""
    if not batch.conditional:
        return {}
    implied = F.col("expected_offset") - F.col("position")
    rows = (
        batch.with_positions()
        .filter(F.col("expected_offset") > UNCONDITIONAL)
        .groupBy("partition")
        .agg(F.min(implied).alias("least"), F.max(implied).alias("most"))
        .collect()
    )
    return {row["partition"]: ExpectedEnd(row["partition"], row["least"], row["most"]) for row in rows}


def check_expected_offsets(
    log: TopicLog, batch: Batch, expected: Mapping[int, ExpectedEnd], ends: Mapping[int, int], *, per_key: bool
) -> None:
    """Check a request's conditions against a log that ends at ``ends``.

    Raises:
        ExpectedOffsetMismatch: For the first mismatched record in request order.

    Cost: none if partition conditions hold. Per-key conditions scan the keys of the affected partitions.
    """
    failed = [expectation for expectation in expected.values() if not expectation.holds(ends[expectation.partition])]
    if failed:
        raise _build_mismatch_error(log, batch, failed, ends, of_records=not per_key)
    if per_key:
        _check_keys(log, batch, ends)


def _build_mismatch_error(
    log: TopicLog, batch: Batch, failed: list[ExpectedEnd], ends: Mapping[int, int], *, of_records: bool
) -> ExpectedOffsetMismatch:
    """Build the error for failed partition conditions. ``of_records`` includes per-record expected offsets."""
    rows = _add_offsets(batch, ends).filter(F.col("partition").isin([expectation.partition for expectation in failed]))
    wrong = (F.col("expected_offset") > UNCONDITIONAL) & (F.col("expected_offset") != F.col("offset"))
    mismatches = (
        rows.filter(wrong).orderBy("record").select("record", "partition", "expected_offset", "offset").limit(1)
    )
    first = mismatches.collect() if of_records else []
    if first:
        record, partition, expected, actual = first[0]
    else:
        partition = failed[0].partition
        first_record = rows.filter(F.col("partition") == partition).agg(F.min("record")).collect()[0][0]
        record = 0 if first_record is None else first_record
        expected = failed[0].least
        actual = ends[partition]
        if expected == actual:
            expected = failed[0].most
    start = next(expectation.least for expectation in failed if expectation.partition == partition)
    duplicate_offset = _find_duplicate(log, batch, partition, start)
    return build_offset_error(log, record, partition, expected, actual, ends[partition], duplicate_offset)


def build_offset_error(
    log: TopicLog, record: int, partition: int, expected: int, actual: int, end: int, duplicate_offset: int | None
) -> ExpectedOffsetMismatch:
    """Build the error for a record that would not get its expected offset."""
    duplicate_hint = ""
    if duplicate_offset is not None:
        duplicate_hint = f" The log already has identical records starting at offset {duplicate_offset}."
    return ExpectedOffsetMismatch(
        f"{log.table}: record {record} expected offset {expected} of partition {partition}, but would get {actual}:"
        f" the log ends at {end}.{duplicate_hint}",
        effect=NOTHING_WRITTEN,
        fix="Read from the expected offset before retrying.",
        partition=partition,
        record=record,
        expected=expected,
        actual=actual,
        duplicate_of=duplicate_offset,
    )


def _add_offsets(batch: Batch, ends: Mapping[int, int]) -> DataFrame:
    """Add the ``offset`` that each record would be assigned."""
    starts = frames.create_local_frame(batch.rows.sparkSession, "e_partition INT, e_end BIGINT", sorted(ends.items()))
    rows = batch.with_positions().join(F.broadcast(starts), F.col("partition") == F.col("e_partition"))
    return rows.withColumn("offset", F.col("e_end") + F.col("position"))


def _make_comparable(column: str, data_type: DataType) -> Column:
    text = data_type.simpleString()
    return F.to_json(F.struct(column)) if "map<" in text or "variant" in text else F.col(column)


def _find_duplicate(log: TopicLog, batch: Batch, partition: int, start: int) -> int | None:
    """Return ``start`` if the partition already has the batch's records at that offset, otherwise None.

    Compares keys, values, headers, tombstone flags and explicitly supplied timestamps.
    """
    partition_batch = batch.shares.get(partition)
    if partition_batch is None or start < 0:
        return None
    compared = {"key": log.types.key, "value": log.types.value}
    incoming = batch.with_positions().filter(F.col("partition") == partition)
    incoming = incoming.select(
        (F.col("position") + F.lit(start)).alias("offset"),
        *[_make_comparable(name, data_type).alias(name) for name, data_type in compared.items()],
        "headers",
        "tombstone",
        "timestamp",
        "stamped",
    )
    stored = (
        read_log_rows(log)
        .filter((F.col("partition") == partition) & (F.col("segment") >= 0) & F.col("control").isNull())
        .filter(F.col("offset").between(start, start + partition_batch.records - 1))
    )
    # A batch with new columns is checked before they are added to the table.
    stored = stored.withColumn("value", widen_column(F.col("value"), stored.schema["value"].dataType, log.types.value))
    stored = stored.select(
        F.col("offset").alias("o"),
        *[_make_comparable(name, data_type).alias(f"h_{name}") for name, data_type in compared.items()],
        F.col("headers").alias("h_headers"),
        F.col("tombstone").alias("h_tombstone"),
        F.col("timestamp").alias("h_timestamp"),
    )
    same = ~F.col("stamped") | (F.col("timestamp") == F.col("h_timestamp"))
    for name in (*compared, "tombstone"):
        same = same & F.col(name).eqNullSafe(F.col(f"h_{name}"))
    no_headers = F.array().cast("array<struct<key:string,value:binary>>")
    same = same & F.coalesce("headers", no_headers).eqNullSafe(F.coalesce("h_headers", no_headers))
    with tables.translate_errors(log.table):
        # Spark expands a join key through every projection, which exhausts the heap for rows parsed from JSON.
        equal = frames.checkpoint_lazily(incoming).join(stored, F.col("offset") == F.col("o")).filter(same).count()
    return start if equal == partition_batch.records else None


def _check_keys(log: TopicLog, batch: Batch, ends: Mapping[int, int]) -> None:
    """Reject the first record whose expected offset is not greater than its key's last offset.

    The last offset comes from the log, the latest table or an earlier record in the request. A late record that lost to
    a higher version counts until the cleaner removes it, so a request can fail before cleaning and succeed afterwards.
    The key's latest record is the same in both cases.
    """
    from pyspark.sql import Window

    if not batch.conditional:
        return
    earlier = Window.partitionBy("partition", "key").orderBy("record").rowsBetween(Window.unboundedPreceding, -1)
    rows = _add_offsets(batch, ends).withColumn("predecessor", F.max("offset").over(earlier))
    rows = rows.filter(F.col("expected_offset") > UNCONDITIONAL)
    keys = rows.select("partition", "key").distinct()
    if batch.conditional <= BROADCAST_MAX_KEYS:
        keys = F.broadcast(keys)
    table = read_log_rows(log)
    log_records = table.filter(
        F.col("partition").isin(sorted(batch.shares)) & (F.col("segment") >= 0) & F.col("control").isNull()
    )
    silver = tables.read(log.spark, log.silver).filter(F.col("bucket") >= 0)
    known = log_records.select("partition", "key", "offset").unionAll(silver.select("partition", "key", "offset"))
    last = known.join(keys, ["partition", "key"]).groupBy("partition", "key").agg(F.max("offset").alias("last"))
    compared = rows.join(last, ["partition", "key"], "left")
    actual = F.greatest(F.coalesce("last", F.lit(-1)), F.coalesce("predecessor", F.lit(-1)))
    with tables.translate_errors(log.table):
        first = (
            compared.withColumn("actual", actual)
            .filter(F.col("expected_offset") <= F.col("actual"))
            .orderBy("record")
            .select("record", "partition", "expected_offset", "actual")
            .limit(1)
            .collect()
        )
    if first:
        raise build_key_error(log, *first[0])


def build_key_error(
    log: TopicLog, record: int, partition: int, expected: int, last_offset: int
) -> ExpectedOffsetMismatch:
    """Build the error for a record whose key was written at or after its expected offset."""
    return ExpectedOffsetMismatch(
        f"{log.table}: record {record} of partition {partition} has expected offset {expected}, which must be greater"
        f" than its key's last offset, {last_offset}.",
        effect=NOTHING_WRITTEN,
        fix="Read the key again before retrying.",
        partition=partition,
        record=record,
        expected=expected,
        actual=last_offset,
        duplicate_of=None,
    )
