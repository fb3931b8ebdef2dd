"""Append quarantined records to the log exactly once, even across crashes.

A requeue claims its records with a unique token, appends them under that token, and closes them.

A process that finds an open claim resolves it by appending an empty batch under the same token. If the token was
already committed, the records are in the log and are closed. Otherwise the empty batch uses up the token, so the
interrupted or slow requeue can never commit, and the records are released.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.checks.partial import list_null_fields
from lakelog.errors import (
    NOTHING_WRITTEN,
    Conflict,
    FencedEpoch,
    GateFailed,
    InvalidRecords,
    InvalidRequest,
    LakelogError,
    Refused,
)
from lakelog.ingest.inputs.opening import FileOptions, mark_partial, open_input
from lakelog.ingest.inputs.tabular import get_column
from lakelog.ingest.staging import spark as staging
from lakelog.latest.erasure import erased
from lakelog.log import tokens
from lakelog.log.append import AppendOptions
from lakelog.log.append_conditions import LOG_MOVED
from lakelog.log.tokens import Token
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model import derived
from lakelog.model.records import list_flat_columns
from lakelog.model.results import Appended
from lakelog.model.retry import Attempts
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.transform import UNTRANSFORMED
from lakelog.quality import quarantine, requeue_conflicts
from lakelog.quality.conditions import summarize_spark_error
from lakelog.quality.selection import RECORD, Fix, build_sort_order
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

Append = Callable[[Any, AppendOptions], Appended]
# The rule names recorded for malformed records and for invalid timestamps.
INVALID = "INVALID_RECORD"
INVALID_TIME = "INVALID_TIMESTAMP"


@dataclass(frozen=True)
class Correction:
    """How to correct records: with a SQL ``fix``, or with one ``corrected`` replacement each, in listing order.

    The correction of a partial update is a partial update. `apply` collects the replacements' ``warnings``.
    """

    fix: Fix = Fix()
    corrected: Any = None
    warnings: dict[str, int] = field(default_factory=dict, compare=False)

    def describe(self) -> str | None:
        """Describe the correction for the ``note`` column."""
        if self.corrected is None:
            return self.fix.describe()
        return f"corrected by {self.corrected}" if isinstance(self.corrected, str) else "corrected"

    def _require_readable(self, log: TopicLog, rows: DataFrame) -> None:
        """Reject unparseable records unless the fix sets every affected column. Only their ``raw`` is reliable."""
        assigned = set(self.fix.expressions)
        required = {name for name, _, _ in list_flat_columns(log.types.key, log.types.value)} | {"_tombstone"}
        unfixed_rules = ([INVALID] if not required <= assigned else []) + (
            [INVALID_TIME] if "_timestamp" not in assigned else []
        )
        if not unfixed_rules:
            return
        # `raw` is NULL for a record that was parsed but is invalid for another reason, such as a missing key.
        unfixed = rows.filter("raw IS NOT NULL").filter(
            F.arrays_overlap(F.coalesce("rules", F.array().cast("array<string>")), F.array(*map(F.lit, unfixed_rules)))
        )
        summary = unfixed.agg(F.count(F.lit(1)).alias("n"), F.min("reason").alias("reason")).collect()[0]
        if summary["n"]:
            option = choose_hint("corrected=", "--corrected FILE")
            raise InvalidRequest(
                f"{log.name}: {summary['n']} of the selected records could not be parsed, for example:"
                f" {summary['reason']}. Only their raw column is reliable.",
                effect=NOTHING_WRITTEN,
                fix=f"Supply replacements ({option}), select other records by rule or key, or use a fix that sets"
                f" every column ({', '.join(sorted(required))}). For INVALID_TIMESTAMP, the fix must set _timestamp.",
                name="INVALID_RECORD",
            )

    def apply(self, log: TopicLog, rows: DataFrame, now: int) -> DataFrame:
        """Return the corrected quarantine rows, with the original partition in ``old_partition``.

        Raises:
            InvalidRequest: The replacements differ in number from the rows or have expected offsets, or the fix does
                not completely replace an unparseable record.
            InvalidRecords: Some replacements are invalid.
        """
        _require_transformed(log, rows)
        rows = rows.withColumn("old_partition", F.col("partition"))
        if self.corrected is None:
            self._require_readable(log, rows)
            return self._mark_fixed_columns(log, self.fix.apply(log, rows, now))
        rows = rows.withColumn("partial", derived.read_partial())
        count, partial_count = rows.agg(F.count("*"), F.count("partial")).collect()[0]
        source = open_input(log.spark, self.corrected, FileOptions(), log.types)
        request = (mark_partial(source) if partial_count == count > 0 else source).request(log.types)
        if partial_count:
            # The header carries each replacement's columns through staging.
            absent = F.coalesce(get_column(request.rows, "absent", "array<string>"), F.array())
            headers = derived.mark_partial(
                F.col("headers"),
                F.lit(True),
                columns=F.array_except(F.lit(_list_value_fields(log)), absent),
                ignore_nulls=F.lit(False),
                routed=F.col("partition").isNull() & F.lit(log.partitions > 1),
            )
            request = replace(request, rows=request.rows.withColumn("headers", headers))
        with tables.translate_errors(log.name), tables.translate_input_errors():
            batch = staging.stage_request(log, request, now)
        self.warnings.update({**request.warnings, **batch.warnings})
        if batch.conditional and log.config.flag("check.expected.offsets"):
            raise InvalidRequest(
                f"{log.name}: {batch.conditional} of the corrected records expect an offset, but requeued records get"
                " new offsets in listing order.",
                effect=NOTHING_WRITTEN,
                fix="Remove expected_offset.",
            )
        if batch.records != count:
            raise InvalidRequest(
                f"{log.name}: got {format_count(batch.records, 'corrected record')} for"
                f" {format_count(count, 'selected record')}.",
                effect=NOTHING_WRITTEN,
                fix="Supply one for each, in listing order.",
            )
        index = (F.row_number().over(frames.build_global_window(*build_sort_order())) - 1).cast("bigint")
        numbered = rows.withColumn("n", index).drop(*RECORD)
        replacements = batch.with_positions().select(*RECORD, "record").withColumnRenamed("record", "corrected_record")
        # Spark expands a join key through every projection, which exhausts the heap for rows parsed from JSON.
        replacements = frames.checkpoint_lazily(replacements)
        rows = numbered.join(replacements, F.col("n") == F.col("corrected_record"))
        if partial_count:
            own = derived.read_partial()
            ignore_nulls = F.col("partial.ignore_nulls")
            nulls = F.when(ignore_nulls, list_null_fields(_list_value_fields(log))).otherwise(F.array())
            headers = derived.mark_partial(
                F.col("headers"),
                F.col("partial").isNotNull() & ~F.col("tombstone"),
                columns=F.array_except(own["columns"], nulls),
                ignore_nulls=ignore_nulls,
                routed=own["routed"],
            )
            rows = rows.withColumn("headers", headers)
        return rows.drop("n", "corrected_record", "partial")

    def _mark_fixed_columns(self, log: TopicLog, rows: DataFrame) -> DataFrame:
        """Count what the fix sets as part of a partial update, so that it is not filled in again."""
        assigned = self.fix.expressions
        if not assigned or not _list_value_fields(log):
            return rows
        flat = list_flat_columns(log.types.key, log.types.value)
        fixed = [F.lit(member) for name, side, member in flat if side == "value" and name in assigned]
        partial = derived.read_partial()
        headers = F.col("headers")
        if "_timestamp" in assigned and log.rule.strategy == "timestamp":
            headers = derived.remove_headers(headers, derived.VERSION)
        headers = derived.mark_partial(
            headers,
            partial.isNotNull(),
            columns=F.array_union(partial["columns"], F.array(*fixed)),
            ignore_nulls=partial["ignore_nulls"],
            routed=partial["routed"] & F.lit("_partition" not in assigned),
        )
        return rows.withColumn("headers", headers)


def _require_transformed(log: TopicLog, rows: DataFrame) -> None:
    """Reject the records that never reached their source's transform, because a requeue would skip it."""
    if count := rows.filter(derived.read_header(UNTRANSFORMED).isNotNull()).count():
        raise InvalidRequest(
            f"{log.name}: {count} of the selected records could not be parsed, and so never reached their source's"
            " transform, which a requeue would skip.",
            effect=NOTHING_WRITTEN,
            fix="Send the corrected rows through the source, in a new file or message, and drop these records. Select"
            " the others by rule or key.",
            name=INVALID,
        )


def _list_value_fields(log: TopicLog) -> list[str]:
    return list(getattr(log.types.value, "names", []))


def resolve_claim(log: TopicLog, token: str, append: Append, *, now: int) -> int:
    """Close or release the claim of an interrupted or slow requeue. Return the number of records it appended."""
    committed = tokens.find_token_row(log, Token(token))
    records = committed.records if committed is not None else append([], AppendOptions(token=token)).records
    if records:
        _close(log, token, now=now)
    else:
        quarantine.release(log, token)
    return records


def close_appended(log: TopicLog, *, now: int) -> None:
    """Close claimed records that are already in the log, before a pending restore removes their tokens.

    Other claims stay open. Their records are not in the log, and the restore blocks appends until it is done.
    """
    if not quarantine.exists(log):
        return
    for token in quarantine.list_claims(log, quarantine.read_rows(log)):
        committed = tokens.find_token_row(log, Token(token))
        if committed is not None and committed.records:
            _close(log, token, now=now)


def _close(log: TopicLog, token: str, *, now: int) -> None:
    """Close the records claimed by an interrupted requeue."""
    quarantine.close(log, quarantine.read_claimed(log, token), quarantine.REQUEUED, note=None, token=token, now=now)


def requeue(
    log: TopicLog,
    select: Callable[[], DataFrame],
    correction: Correction,
    append: Append,
    *,
    overwrite: bool,
    now: Callable[[], int],
) -> tuple[int, Mapping[int, tuple[int, int]], list[str]]:
    """Correct the selected records, append them to the log, and close them in the quarantine.

    If the append fails, its error propagates and the records remain in quarantine. See `Topic.requeue` for the errors.

    Args:
        select: Reads the current state of the selected records.
        append: The topic's append function. It must skip the gate for an empty batch.
        now: The clock.

    Returns:
        The record count, the assigned offsets, and the keys whose newer records were overwritten.
    """
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    select_all, select = select, lambda: erased.exclude_erased(select_all(), log.uuid, erasures)
    recovered = resolve_claims(log, select, append, now=now)
    token = f"requeue-{uuid.uuid4().hex}"
    if not quarantine.claim(log, select(), token):
        return recovered, {}, []
    claimed = quarantine.read_claimed(log, token)
    overwritten: list[str] = []
    try:
        written = _append_claimed(log, claimed, correction, append, token, overwritten, overwrite=overwrite, now=now)
    except Exception as error:
        if (
            isinstance(error, (Refused, InvalidRequest, InvalidRecords, GateFailed))
            or getattr(error, "name", None) == LOG_MOVED
        ):
            # These errors are raised before the commit.
            quarantine.release(log, token)
            raise
        # The outcome is unknown. An empty append returns the original result, or else uses up the token.
        written = append([], AppendOptions(token=token))
        if not written.records:
            quarantine.release(log, token)
            if isinstance(error, LakelogError):
                raise
            raise _build_fix_error(log, error) from error
    if written.repeated and not written.records:
        raise Conflict(
            f"{log.name}: a concurrent command treated this requeue as interrupted and canceled it.",
            effect=NOTHING_WRITTEN,
            fix="Try again.",
        )
    quarantine.close(log, claimed, quarantine.REQUEUED, note=correction.describe(), token=token, now=now())
    return written.records + recovered, written.offsets, overwritten


def find_overwritten_keys(
    log: TopicLog, rows: DataFrame, correction: Correction, end: LogEnd, *, now: int
) -> list[str]:
    """Return the keys whose newer records a requeue of these rows would overwrite.

    Raises:
        InvalidRequest: The correction cannot be applied.
    """
    try:
        return requeue_conflicts.find_conflicting_keys(log, correction.apply(log, rows, now), end)
    except LakelogError:
        raise
    except Exception as error:
        raise _build_fix_error(log, error) from error


def _build_fix_error(log: TopicLog, error: Exception) -> InvalidRequest:
    """Build the error for a fix that failed at run time."""
    return InvalidRequest(
        f"{log.name}: the records could not be corrected: {summarize_spark_error(error)}", effect=NOTHING_WRITTEN
    )


def resolve_claims(log: TopicLog, select: Callable[[], DataFrame], append: Append, *, now: Callable[[], int]) -> int:
    """`resolve_claim` all open claims on the selected records. Return how many records those requeues had appended."""
    if not quarantine.exists(log):
        return 0
    return sum(resolve_claim(log, token, append, now=now()) for token in quarantine.list_claims(log, select()))


def drop(log: TopicLog, select: Callable[[], DataFrame], reason: str, append: Append, *, now: Callable[[], int]) -> int:
    """Drop the selected records, except those that a concurrent requeue claims. Return the number dropped."""
    resolve_claims(log, select, append, now=now)
    if not select().count():
        return 0
    token = f"drop-{uuid.uuid4().hex}"
    quarantine.close(log, select(), quarantine.DROPPED, note=reason, token=token, now=now())
    return quarantine.read_rows(log, closed=True).filter(F.col("claim") == token).count()


def _append_claimed(
    log: TopicLog,
    claimed: DataFrame,
    correction: Correction,
    append: Append,
    token: str,
    overwritten: list[str],
    *,
    overwrite: bool,
    now: Callable[[], int],
) -> Appended:
    """Append the claimed records, provided that the log is unchanged since the erasure and overwrite checks.

    ``overwritten`` is filled with the affected keys before the append, which may raise after it has committed.
    """
    attempts = Attempts(log.name, reason="the log changed during the requeue")
    while attempts.start_next():
        # Read the log end first. An erasure that finishes later changes the log state, which the append detects.
        end = read_log_end(log, pin=True)
        remaining = erased.exclude_erased(claimed, log.uuid, erased.read_erasures(log.spark, log.root, log.uuid))
        corrected = correction.apply(log, remaining, now())
        keys = requeue_conflicts.find_conflicting_keys(log, corrected, end)
        if keys and not overwrite:
            sample = f"{', '.join(keys[:20])}{', …' if len(keys) > 20 else ''}"
            option = choose_hint("overwrite=True", "--overwrite")
            raise Refused(
                f"{log.name}: the requeue would overwrite newer records of {format_count(len(keys), 'key')}: {sample}.",
                effect=NOTHING_WRITTEN,
                fix=f"Select other records by rule or key, drop these, or pass {option}.",
                name="WOULD_OVERWRITE",
                expected=None,
                actual=None,
                keys=keys,
            )
        records = corrected.orderBy(*build_sort_order("old_partition")).select(*RECORD)
        overwritten[:] = keys
        try:
            return append(records, AppendOptions(token=token, as_of=end))
        except (Conflict, Refused) as error:
            if error.name not in (LOG_MOVED, FencedEpoch.name):
                raise
            attempts.retry_after(error)
