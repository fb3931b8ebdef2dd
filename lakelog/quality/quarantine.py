"""The quarantine table: records excluded from a topic's log, which users can inspect, requeue or drop.

Records come from a restore that truncates the log (reason RESTORED), from a revert (REVERTED), or from the append gate
because they violate a rule (GATE_FAILED) or are malformed (INVALID_RECORD and others). The table is created on first
use.

A requeued or dropped record is *closed*: its content is cleared and its metadata remains. This lets a batch that is
retried after a crash recognize its records, and leaves an audit trail of drops.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Refused
from lakelog.ingest.files.file_order import RANK_PREFIX
from lakelog.ingest.staging import screening
from lakelog.ingest.staging.screening import Screening
from lakelog.latest import evolution
from lakelog.log import loads
from lakelog.metadata.log_rows import RECORD_COLUMNS
from lakelog.model.loads import BatchRow
from lakelog.model.names import quote_literal
from lakelog.model.problems import drop_kind
from lakelog.model.records import build_lookup, build_timestamp
from lakelog.model.retry import retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import Change, plan_type_changes, widen_column
from lakelog.storage import frames, history, table_properties, tables
from lakelog.storage.reader import select_if_exists
from lakelog.storage.statement import small_statement
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, IDENTITY

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

RESTORED = "RESTORED"
GATE_FAILED = "GATE_FAILED"
REQUEUED = "requeued"
DROPPED = "dropped"
REVERTED = "REVERTED"
# User-visible metadata columns. `record` is the record's index in its request.
METADATA_COLUMNS = ("reason", "rules", "source", "token", "time", "raw", "batch", "record", "load", "file")
# Bookkeeping columns.
BOOKKEEPING_COLUMNS = {
    "batch": "string",
    "record": "bigint",
    "identity": "string",  # Identifies the record within its batch.
    "position": "bigint",  # The number of accepted records before it in its batch and partition.
    "log_end": "bigint",  # The partition's log end offset when it was quarantined.
    "digest": "string",  # Identifies a batch that has no token.
    "attempt": "string",  # The append attempt that owns the row.
    "claim": "string",  # The token of the requeue that claimed it, or of the operation that closed it.
    "outcome": "string",  # NULL until the record is closed.
    "closed_at": "timestamp",
    "note": "string",
    "load": "string",  # The append and the file of a record that was removed from the log.
    "file": "string",
}
# The columns that identify a row: its former position in the log or in its batch.
ID_COLUMNS = ("source", "partition", "offset", "epoch", "batch", "identity")
SAME_ROW = " AND ".join(f"t.{name} <=> s.{name}" for name in ID_COLUMNS)
CONTENT_COLUMNS = ("key", "value", "headers", "raw")
# Columns that a retry does not overwrite.
PRESERVED_COLUMNS = ("time", "claim", "outcome", "closed_at", "note")
# Keep record content out of the file statistics in the Delta log.
STATS_PROPERTIES = {"delta.dataSkippingStatsColumns": "partition,offset,timestamp,time"}


def list_violated_rules(log: TopicLog) -> list[str]:
    """List the rules violated by quarantined records, including closed ones."""
    rules = tables.read(log.spark, log.quarantine).select(F.explode("rules").alias("rule")).distinct()
    with tables.translate_errors(log.quarantine):
        return sorted(row["rule"] for row in rules.collect())


def add_removed(
    log: TopicLog, stored: DataFrame, rows: Iterable[BatchRow], *, reason: str, source: str, now: int
) -> None:
    """Copy records as the log stores them into the quarantine, given their batch rows. Idempotent per ``source``."""
    ensure_table(log)
    value = widen_column(F.col("value"), stored.schema["value"].dataType, log.types.value).alias("value")
    record = [value if name == "value" else F.col(name) for name in RECORD_COLUMNS]
    metadata = {
        "reason": F.lit(reason),
        "source": F.lit(source),
        "time": build_timestamp(now, "partition"),
        "load": F.col("load"),
        "file": F.col("file"),
    }
    is_copied = "t.source = s.source"
    clauses = "WHEN NOT MATCHED THEN INSERT *"
    if reason == REVERTED:
        # The records that followed it stay in the log, so a requeue must treat them as newer.
        metadata["log_end"] = F.col("offset") + 1
        # An abandoned revert may have copied the records already. Take its rows over, so that a requeue finds one each.
        is_copied += " OR (t.reason = s.reason AND t.load = s.load AND t.outcome IS NULL AND t.claim IS NULL)"
        clauses = f"WHEN MATCHED AND t.source <> s.source THEN UPDATE SET * {clauses}"
    same_place = " AND ".join(f"t.{name} = s.{name}" for name in ("partition", "offset", "epoch"))
    removed = loads.add_origins(log, stored, rows).select(*record, *_build_metadata_columns(metadata))
    _merge(log, removed, on=f"{same_place} AND ({is_copied})", clauses=clauses)


def replace_table(log: TopicLog, rows: DataFrame) -> None:
    """Replace the table that an earlier topic of this name has left. The columns that ``rows`` lacks are NULL."""
    properties = {FORMAT: str(FORMAT_VERSION), IDENTITY: log.uuid, **STATS_PROPERTIES}
    content = _create_empty_frame(log).unionByName(rows, allowMissingColumns=True)
    tables.create(content, log.quarantine, properties=properties, replace=True)


def add_rejected(
    log: TopicLog,
    screened: Screening,
    *,
    batch: str,
    attempt: str,
    token: str | None,
    digest: str | None,
    ends: Mapping[int, int],
    epoch: int,
    earlier: str | None,
    now: int,
) -> None:
    """Quarantine the records that the append gate excluded, adopting those of an ``earlier`` attempt.

    Adopted records get this attempt's positions and rule names, because the input order or the suite may have
    changed. Under a token, records that no longer fail are removed, unless they are claimed or closed.

    Args:
        screened: The result of evaluating the row rules.
        batch: The batch ID under which the accepted records will be appended.
        digest: The content digest that identifies a batch without a token.
        ends: Each partition's log end offset before the append.
        earlier: The batch ID of an earlier attempt. Under a token it is fenced, so it must differ from ``batch``.
    """
    ensure_table(log)
    ordered = not log.rule.versioned
    rows = screening.select_quarantined(screened, ordered=ordered, partitions=log.partitions)
    reason = F.coalesce(F.regexp_replace(drop_kind(F.col("problem")), "\t", ": "), F.lit(GATE_FAILED))
    valid_partition = F.col("partition").between(0, log.partitions - 1)
    end = build_lookup(
        [ends.get(index, 0) for index in range(log.partitions)],
        F.when(valid_partition, F.col("partition")).otherwise(0),
    )
    metadata = {
        "reason": reason,
        "rules": F.col("rules"),
        "source": F.coalesce(F.regexp_replace("src", RANK_PREFIX, ""), F.lit("append")),
        "token": _look_up_token(screened.tokens) if screened.tokens else F.lit(token),
        "time": F.timestamp_millis(F.lit(now)),
        "raw": F.col("raw"),
        "batch": F.lit(batch),
        "record": F.col("record"),
        "attempt": F.lit(attempt),
        "identity": F.col("identity"),
        "position": F.col("position"),
        "log_end": end,
        "digest": F.lit(digest),
    }
    overrides = {"offset": F.lit(None).cast("bigint"), "epoch": F.lit(epoch)}
    record = [overrides.get(name, F.col(name)).alias(name) for name in RECORD_COLUMNS]
    in_batch = f"t.batch IN ({quote_literal(batch)}, {quote_literal(earlier or batch)})"
    clauses = "WHEN NOT MATCHED THEN INSERT *"
    if earlier is not None:
        assignments = ", ".join(
            f"t.{name} = s.{name}"
            for name in (*RECORD_COLUMNS, *dict.fromkeys((*METADATA_COLUMNS, *BOOKKEEPING_COLUMNS)))
            if name not in PRESERVED_COLUMNS
        )
        update_open = f"WHEN MATCHED AND t.outcome IS NULL AND t.claim IS NULL THEN UPDATE SET {assignments}"
        clauses = f"{update_open} WHEN MATCHED THEN UPDATE SET t.batch = s.batch, t.attempt = s.attempt {clauses}"
    if earlier is not None and token is not None:
        clauses += _build_cleanup_clauses(in_batch, batch, token)
    with small_statement(log.spark, screened.records):
        _merge(
            log,
            rows.select(*record, *_build_metadata_columns(metadata)),
            on=f"{in_batch} AND t.identity = s.identity AND t.token <=> s.token",
            clauses=clauses,
        )


def _look_up_token(tokens: Mapping[str, str]) -> Column:
    return F.element_at(F.from_json(F.lit(json.dumps(tokens)), "map<string,string>"), F.col("src"))


def clear_attempt(log: TopicLog, *, batch: str, earlier: str, token: str | None = None) -> None:
    """Remove the records that an ``earlier`` attempt quarantined from a batch that now passes."""
    _merge(
        log,
        _create_empty_frame(log).select(*ID_COLUMNS),
        on=SAME_ROW,
        clauses=_build_cleanup_clauses(f"t.batch = {quote_literal(earlier)}", batch, token),
    )


def _build_cleanup_clauses(in_batch: str, batch: str, token: str | None) -> str:
    """Build MERGE clauses that delete an earlier attempt's obsolete rows, and adopt its claimed or closed ones."""
    unmatched = f" WHEN NOT MATCHED BY SOURCE AND {in_batch}"
    if token is not None:
        # The attempt may have had further files, whose own appends take over their rows.
        unmatched += f" AND t.token = {quote_literal(token)}"
    return (
        f"{unmatched} AND t.outcome IS NULL AND t.claim IS NULL THEN DELETE"
        f"{unmatched} THEN UPDATE SET t.batch = {quote_literal(batch)}"
    )


def withdraw(log: TopicLog, batch: str, attempt: str) -> None:
    """Delete the open rows that a failed attempt still owns."""
    owned = read_rows(log).filter((F.col("batch") == batch) & (F.col("attempt") == attempt))
    update_rows(log, owned, f"WHEN MATCHED AND t.outcome IS NULL AND t.attempt = {quote_literal(attempt)} THEN DELETE")


def find_attempts(log: TopicLog, *, token: str | None, digest: str | None, since: int | None = None) -> list[str]:
    """Return the batch IDs of possible earlier attempts of an append, newest first.

    Args:
        token: The idempotency token. Batches with closed records match too, so that those records stay closed.
        digest: The content digest, used without a token. It cannot distinguish a retry from a new, identical batch,
            so batches with claimed or closed records do not match.
        since: Uses of the token before this time (milliseconds) belong to another batch.
    """
    if not exists(log):
        return []
    # Most tokens are new, which takes no Spark job to find out where delta-rs can read the table.
    if token is not None and not find_used_tokens(log, [token]):
        return []
    matches = F.col("token") == token if token is not None else F.col("token").isNull() & (F.col("digest") == digest)
    stored = tables.read(log.spark, log.quarantine)
    if "batch" not in stored.columns:
        return []
    if since is not None:
        matches = matches & (F.unix_millis("time") > since)
    with tables.translate_errors(log.quarantine), small_statement(log.spark):
        handled = F.max(F.col("outcome").isNotNull() | F.col("claim").isNotNull()) & F.lit(token is None)
        batches = (
            stored.filter(matches & F.col("batch").isNotNull())
            .groupBy("batch")
            .agg(F.max("time").alias("time"), handled.alias("taken"))
        )
        candidates = batches.filter(~F.col("taken")).collect()
    return [row["batch"] for row in sorted(candidates, key=lambda row: row["time"], reverse=True)]


def find_used_tokens(log: TopicLog, tokens: Iterable[str]) -> set[str]:
    """Return those of the tokens under which records were quarantined. Cost: one metadata query."""
    strings = {f"token{index}": token for index, token in enumerate(tokens)}
    markers = ", ".join(f":{name}" for name in strings)
    query = f"SELECT token FROM t WHERE token IN ({markers}) GROUP BY token"  # noqa: S608
    return {row["token"] for row in select_if_exists(log.spark, log.quarantine, query, **strings)}


def read_rows(log: TopicLog, *, closed: bool = False, at: int | None = None) -> DataFrame:
    """Return the open records lazily, with `METADATA_COLUMNS`, `BOOKKEEPING_COLUMNS` and the topic's current types.

    Args:
        closed: Return the closed records instead.
        at: The table version to read.
    """
    if not exists(log):
        return _create_empty_frame(log)
    stored = history.read_pinned(log.spark, log.quarantine, at)
    missing = [name for name in BOOKKEEPING_COLUMNS if name not in stored.columns]
    stored = frames.set_columns(stored, {name: F.lit(None).cast(BOOKKEEPING_COLUMNS[name]) for name in missing})
    stored = stored.withColumn("value", widen_column(F.col("value"), stored.schema["value"].dataType, log.types.value))
    # The gate stores a record's load as its batch, and the URI of its file as its source.
    path = F.when(F.col("batch").isNotNull() & F.col("source").contains("/"), F.col("source"))
    path = F.regexp_replace(path, "^file:(//)?", "")
    stored = stored.withColumns({"load": F.coalesce("load", "batch"), "file": F.coalesce("file", path)})
    return stored.filter(F.col("outcome").isNotNull() if closed else F.col("outcome").isNull())


def read_claimed(log: TopicLog, token: str) -> DataFrame:
    """Return the open records that a requeue has claimed."""
    return read_rows(log).filter(F.col("claim") == token)


def mask_unparsed(rows: DataFrame) -> DataFrame:
    """Hide the partially parsed value, headers and tombstone flag of malformed records."""
    return rows.withColumns(
        {name: F.when(F.col("raw").isNull(), F.col(name)) for name in ("value", "headers", "tombstone")}
    )


def count(log: TopicLog, batch: str) -> int:
    """Count a batch's quarantined records, including closed ones."""
    if not exists(log):
        return 0
    with tables.translate_errors(log.quarantine):
        return tables.read(log.spark, log.quarantine).filter(F.col("batch") == batch).count()


def exists(log: TopicLog) -> bool:
    """Return whether the topic has a quarantine table. Starts no Spark job."""
    return (table_properties.read(log.spark, log.quarantine) or {}).get(IDENTITY) == log.uuid


def _create_empty_frame(log: TopicLog) -> DataFrame:
    empty = tables.read(log.spark, log.table).select(*RECORD_COLUMNS, *_build_metadata_columns({}))
    return empty.limit(0)


def claim(log: TopicLog, selected: DataFrame, token: str) -> int:
    """Claim the unclaimed records among ``selected`` for a requeue, and return how many it now holds."""
    update_rows(
        log,
        selected,
        "WHEN MATCHED AND t.outcome IS NULL AND t.claim IS NULL THEN UPDATE SET t.claim = s.token",
        token=F.lit(token),
    )
    return read_claimed(log, token).count()


def list_claims(log: TopicLog, selected: DataFrame) -> list[str]:
    """Return the tokens of the requeues that have claimed any selected record."""
    with tables.translate_errors(log.quarantine), small_statement(log.spark):
        return sorted(
            row["claim"] for row in selected.filter(F.col("claim").isNotNull()).select("claim").distinct().collect()
        )


def release(log: TopicLog, token: str) -> None:
    """Release a requeue's claim. Call this only if its records are not in the log and can no longer be appended."""
    update_rows(
        log,
        read_claimed(log, token),
        "WHEN MATCHED AND t.claim = s.token AND t.outcome IS NULL THEN UPDATE SET t.claim = NULL",
        token=F.lit(token),
    )


def close(log: TopicLog, selected: DataFrame, outcome: str, *, note: str | None, token: str, now: int) -> None:
    """Close records and clear their content. A requeue closes its claimed records, and a drop only unclaimed ones."""
    claim_condition = "t.claim IS NULL" if outcome == DROPPED else "t.claim = s.token"
    clear_content = ", ".join(f"t.{name} = NULL" for name in CONTENT_COLUMNS)
    update_rows(
        log,
        selected,
        f"WHEN MATCHED AND t.outcome IS NULL AND {claim_condition}"
        f" THEN UPDATE SET t.outcome = s.outcome, t.claim = s.token,"
        f" t.closed_at = s.closed_at, t.note = s.note, {clear_content}",
        outcome=F.lit(outcome),
        token=F.lit(token),
        closed_at=F.timestamp_millis(F.lit(now)),
        note=F.lit(note).cast("string"),
    )


def update_rows(log: TopicLog, selected: DataFrame, clause: str, **columns: Column) -> None:
    """Apply a MERGE clause to the selected rows. ``columns`` are added to the MERGE source."""
    ensure_table(log)
    _merge(
        log,
        selected.select(*ID_COLUMNS, *[column.alias(name) for name, column in columns.items()]),
        on=SAME_ROW,
        clauses=clause,
    )


def _merge(log: TopicLog, source: DataFrame, *, on: str, clauses: str) -> None:
    """Run an idempotent MERGE, retrying after a commit conflict or a lost commit acknowledgment."""
    retry_on_conflict(
        log.quarantine, lambda: tables.merge(source, log.quarantine, on=on, clauses=clauses, scatter=False)
    )


def _build_metadata_columns(values: Mapping[str, Column]) -> list[Column]:
    types: dict[str, str] = {
        **dict.fromkeys(METADATA_COLUMNS, "string"),
        "rules": "array<string>",
        "time": "timestamp",
        **BOOKKEEPING_COLUMNS,
    }
    return [values.get(name, F.lit(None)).cast(sql_type).alias(name) for name, sql_type in types.items()]


def ensure_table(log: TopicLog) -> None:
    """Create the table, or evolve its schema to the current columns and types."""
    stored = table_properties.read(log.spark, log.quarantine)
    if stored is not None and stored.get(IDENTITY) == log.uuid:
        schema = tables.read(log.spark, log.quarantine).schema
        added = [
            Change((name,), sql_type, True)
            for name, sql_type in BOOKKEEPING_COLUMNS.items()
            if name not in schema.names
        ]
        evolution.apply(
            log.spark, log.quarantine, [*added, *plan_type_changes(schema["value"].dataType, log.types.value)]
        )
        return
    if stored is not None and IDENTITY not in stored:
        raise Refused(
            f"{log.name}: its quarantine needs the name {log.quarantine}, which does not belong to lakelog.",
            effect="That table was not changed.",
            fix="Rename it, and try again.",
            name="TABLE_NOT_MANAGED",
        )
    try:
        properties = {FORMAT: str(FORMAT_VERSION), IDENTITY: log.uuid, **STATS_PROPERTIES}
        tables.create(_create_empty_frame(log), log.quarantine, properties=properties, replace=stored is not None)
    except Conflict:
        table_properties.wait_for(log.spark, log.quarantine, IDENTITY, log.uuid)
