"""Withdraw and reinstate source ledger entries when a restore removes or brings back their records.

Withdrawn entries are stored in partition -1, segment -4. Their ``lives`` field lists the [first, end) epoch ranges
during which they were in the log. A snapshot contains an entry's records if, in each partition, it ends at or after
them and its last record belongs to one of those epochs.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.log import ledger
from lakelog.log.tokens import TOKEN_PARTITION, compute_expiry_cutoff, read_token_rows
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT, build_control_row
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import Row

# Partition to (first offset rolled back, snapshot end offset, epoch of the snapshot's last record if known).
RestorePoints = Mapping[int, tuple[int, int, int | None]]


def read_resume_states(log: TopicLog, source: str) -> list[Mapping[str, Any]]:
    """Read the resume state of a source's withdrawn entries."""
    return [entry["more"] for entry in read_withdrawn_entries(log, source)]


def read_withdrawn_entries(log: TopicLog, source: str) -> list[Mapping[str, Any]]:
    """Read a source's withdrawn entries."""
    rows = read_token_rows(log, f"segment = {WITHDRAWN_SEGMENT}")
    return [content for _, content in rows if content["type"] == ledger.ROW_TYPE and content["source"] == source]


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
    token_rows = token_rows.select("batch", "control", F.unix_millis("appended_at").alias("ms"))
    records = table.filter(in_spans & F.col("control").isNull()).groupBy("partition", "batch").count()
    with tables.translate_errors(log.table), small_statement(log.spark):
        parsed = [(row, json.loads(row["control"])) for row in token_rows.collect()]
        counts = {(row["partition"], row["batch"]): row["count"] for row in records.collect()}
    orphaned = {
        _describe_token(content)
        for row, content in parsed
        if content["type"] == ledger.ROW_TYPE or row["ms"] > compute_expiry_cutoff(log, now)
        if _has_missing_records(row["batch"], content["offsets"], spans, counts)
    }
    return sorted(orphaned)


def _has_missing_records(
    batch: str,
    offsets: Mapping[str, Sequence[int]],
    spans: Mapping[int, tuple[int, int]],
    counts: Mapping[tuple[int, str], int],
) -> bool:
    """Return whether a batch has fewer records within ``spans`` than its ``offsets`` imply."""
    for partition, (low, high) in offsets.items():
        first, end = spans.get(int(partition), (0, 0))
        if min(high, end) - max(low, first) > counts.get((int(partition), batch), 0):
            return True
    return False


def _describe_token(content: Mapping[str, Any]) -> str:
    """Describe a token or ledger entry for a message."""
    if content["type"] == ledger.ROW_TYPE:
        return f"{content['name']} of the source {content['source']}"
    return f"the token {content['token']}"


def compute_ledger_changes(
    rows: Sequence[tuple[Row | Mapping[str, Any], Mapping[str, Any]]], points: RestorePoints, new_epoch: int
) -> tuple[list[tuple[int, int, str]], list[tuple[Any, ...]]]:
    """Plan the changes to the tokens and the ledger, given as (row, content), of a restore that starts ``new_epoch``.

    Returns:
        The rows to delete, as (segment, offset, batch ID) because rows can share an offset, and the control rows to
            write for withdrawn and reinstated entries.
    """
    to_delete = set()
    to_write = []
    active = set()
    for row, content in rows:
        if row["segment"] == WITHDRAWN_SEGMENT:
            continue
        if not _is_rolled_back(content["offsets"], points):
            active.add((row["segment"], content["digest"]))
            continue
        to_delete.add((int(row["segment"]), int(row["offset"]), str(row["batch"])))
        if content["type"] == ledger.ROW_TYPE:
            withdrawn = {
                **content,
                "lives": [*content.get("lives", []), [row["epoch"], new_epoch]],
                "taken": content.get("taken", row["ms"]),
            }
            to_write.append(_build_row(WITHDRAWN_SEGMENT, row, row["epoch"], {**withdrawn, "segment": row["segment"]}))
    for row, content in rows:
        if (
            row["segment"] != WITHDRAWN_SEGMENT
            or (content["segment"], content["digest"]) in active
            or not _is_in_snapshot(content, points)
        ):
            continue
        active.add((content["segment"], content["digest"]))
        reinstated = {name: value for name, value in content.items() if name != "segment"}
        to_write.append(_build_row(content["segment"], row, new_epoch, reinstated))
    return sorted(to_delete), to_write


def _is_rolled_back(offsets: Mapping[str, Sequence[int]], points: RestorePoints) -> bool:
    """Return whether the restore rolls back any of these offsets."""
    return any(span[1] > points[int(index)][0] for index, span in offsets.items() if int(index) in points)


def _is_in_snapshot(entry: Mapping[str, Any], points: RestorePoints) -> bool:
    """Return whether the snapshot contains an entry's records."""
    for index, (_, end) in entry["offsets"].items():
        _, stop, epoch = points.get(int(index), (0, 0, None))
        if epoch is None or end > stop or not any(first <= epoch < last for first, last in entry["lives"]):
            return False
    return bool(entry["offsets"])


def _build_row(segment: int, row: Row | Mapping[str, Any], epoch: int, content: Mapping[str, Any]) -> tuple[Any, ...]:
    return build_control_row(TOKEN_PARTITION, segment, row["offset"], epoch, content, row["batch"])
