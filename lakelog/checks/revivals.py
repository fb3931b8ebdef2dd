"""Detect a source's records that bring back a deleted key without being newer than the deleted row.

A delete without a version, such as a Kafka tombstone, is a barrier: every later record of its key wins over it (see
`model.ordering`). A later record whose version is not above the deleted row's is either a redelivery, or belongs to a
key that was created again. Only the user can tell which, so the record is a hazard. With `SKIP_OLDER`, it is left out.

The deleted row's version is read from the log, and from `deleted_versions` once the row has left the log. If neither
has it, for example because the source never delivered the row, the record loads with a warning.

The check looks up the keys of every batch. It therefore starts with the first barrier that is appended, which gives
the log the property `HAS_BARRIERS`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks import deleted_versions
from lakelog.checks.known_keys import UNREADABLE
from lakelog.checks.redelivery import select_versions
from lakelog.ingest.inputs.opening import ORDER
from lakelog.ingest.request import Request
from lakelog.ingest.sharing import MustSplit, find_first_file
from lakelog.ingest.staging import row_checks
from lakelog.ingest.staging.spark import Batch
from lakelog.latest.fold import add_ranks
from lakelog.latest.fresh import build_records_sql, plan_pinned_query, read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.hazards import Hazard, allow_hint, apply_policy, is_reported
from lakelog.model.hints import configure_hint
from lakelog.model.input_settings import REVIVED_KEY, SKIP_OLDER
from lakelog.model.ordering import OrderingRule, build_barrier_sql
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import HAS_BARRIERS
from lakelog.storage import frames, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

    from lakelog.ingest.values.native_records import Record

KEY = ["partition", "key"]
IS_BARRIER = build_barrier_sql()
IS_VERSIONED_UPSERT = "NOT tombstone AND version IS NOT NULL"
SKIPPED = f"Skipped records that are not newer than their key's deleted row ({SKIP_OLDER})."
UNKNOWN_VERSION = (
    "The input brings back deleted keys, and the log does not have the versions at which they were deleted."
    " If the records are redelivered, delete the keys again."
)


def is_wanted(log: TopicLog) -> bool:
    """Return whether a topic's settings ask for the check. A replica's database is right by definition."""
    config = log.config
    is_asked_for = config.flag(SKIP_OLDER) or is_reported(config, REVIVED_KEY)
    return log.rule.barriers and not config.text("replica.of") and is_asked_for


def is_barrier(rule: OrderingRule, record: Record) -> bool:
    """Return whether a record in memory is a delete without a version, under a rule with barriers."""
    if not record.tombstone:
        return False
    if rule.strategy == "header":
        return {header["key"]: header["value"] for header in record.headers or () if header}.get(rule.header) is None
    return not record.value or all(record.value[name] is None for name in rule.columns)


def prepare_removal(log: TopicLog, end: LogEnd, below: Mapping[int, int]) -> None:
    """Save what the check needs of the records ``below`` these offsets, before the log loses them."""
    if not any(below.values()) or not is_wanted(log):
        return
    if log.config.flag(SKIP_OLDER) or HAS_BARRIERS in (table_properties.read(log.spark, log.table) or {}):
        deleted_versions.save_versions(log, end, below)


def check_batch(log: TopicLog, batch: Batch, end: LogEnd, *, is_shared: bool) -> dict[str, int]:
    """Return the warnings for the keys that a staged batch would bring back, or raise if the topic rejects hazards.

    A key counts only if its older record would be the latest, so a replay that repeats the tombstone too is harmless.
    """
    with tables.translate_errors(log.name), tables.translate_input_errors():
        judged = _judge_records(log, batch.rows, end) if batch.records > batch.unversioned_deletes else None
        if judged is None:
            return {}
        if is_shared:
            _require_own_append(judged)
            return {}
        winners = judged.filter("rank = best")
        example = "struct(to_json(array(key)) AS key, string(version) AS version, string(deleted_version) AS deleted)"
        (found,) = winners.selectExpr(
            "count_if(is_older) AS older",
            "count_if(is_doubtful) AS doubtful",
            f"min({example}) FILTER (WHERE is_older) AS example",
        ).collect()
    warnings = {UNKNOWN_VERSION: found["doubtful"]} if found["doubtful"] else {}
    if found["older"]:
        hazard = _describe(log, found["older"], **found["example"].asDict())
        reported = apply_policy(log, {hazard: 0})
        warnings |= {f"{text} {hazard.fix}": 0 for text in reported}
    return warnings


def skip_older_records(log: TopicLog, request: Request, end: LogEnd, *, is_shared: bool) -> Request:
    """Remove the records that follow a barrier without being newer than the row that it deleted."""
    rows = frames.checkpoint_lazily(request.rows)
    with tables.translate_errors(log.name), tables.translate_input_errors():
        judged = _judge_records(log, rows, end)
        if judged is None:
            return replace(request, rows=rows)
        if is_shared:
            _require_own_append(judged)
        ((older, doubtful),) = judged.selectExpr("count_if(is_older)", "count_if(is_doubtful)").collect()
    warnings = {text: count for text, count in {SKIPPED: older, UNKNOWN_VERSION: doubtful}.items() if count}
    if older:
        skipped = judged.filter("is_older").select(F.struct(*ORDER).alias("skipped"))
        # A broadcast keeps the order of the rows, and staging allows no gaps in their numbers.
        kept = rows.join(F.broadcast(skipped), F.struct(*ORDER) == F.col("skipped"), "left_anti")
        rows = kept.withColumn("row_order", F.monotonically_increasing_id())
    return replace(request, rows=rows, repeatable=False, warnings={**request.warnings, **warnings})


def _require_own_append(judged: DataFrame) -> None:
    """Give the first file with such a record an append of its own, so that later files do not change its verdict."""
    suspects = judged.filter("is_older OR is_doubtful")
    if not suspects.isEmpty():
        raise MustSplit("a file may bring back a deleted key", find_first_file(suspects))


def _judge_records(log: TopicLog, rows: DataFrame, end: LogEnd) -> DataFrame | None:
    """Compare each record that follows a barrier with the versions before that barrier.

    Returns:
        The ranked records of the affected keys, or None if there are none. ``is_older`` marks a version that is not
        above ``deleted_version``, and ``is_doubtful`` a record for which that version is unknown.

    Cost: a lookup of the live records' keys. Only if a deleted key returns, also a scan of its range in the log.
    """
    records = select_versions(log, rows, *ORDER).filter("key IS NOT NULL")
    with contextlib.suppress(*UNREADABLE):
        state = read_topic_state(log, known=end)
        stored = look_up_rows(log, state, collect_keys(log, records.filter(IS_VERSIONED_UPSERT)))
        keys = frames.checkpoint_lazily(_find_returning_keys(records, stored))
        returning = collect_keys(log, keys)
        if not returning.count:
            return None
        logged = plan_pinned_query(log, build_records_sql(log, state.end.version))
        logged = returning.scan(logged).select(*KEY, "version")
        if (removed := deleted_versions.read_versions(log, state.end, keys)) is not None:
            logged = logged.unionByName(removed)
        # Retention may have removed a live row from the log.
        latest = look_up_rows(log, state, returning)
        latest = latest.selectExpr(*KEY, "version", f"if({IS_BARRIER}, `timestamp`, NULL) AS deleted_at")
        earlier = (
            latest.unionByName(logged, allowMissingColumns=True)
            .groupBy(*KEY)
            .agg(F.max("version").alias("earlier_version"), F.max("deleted_at").alias("deleted_at"))
        )
        affected = records.join(keys, KEY, "left_semi").join(earlier, KEY, "left")
        return frames.checkpoint_lazily(_add_verdicts(log, affected))
    return None


def _find_returning_keys(records: DataFrame, stored: DataFrame) -> DataFrame:
    """Find the keys with a live record after a barrier. A stored barrier has no place, and precedes every record."""
    place = F.struct(*ORDER)
    own = records.filter(IS_BARRIER).select(*KEY, place.alias("barrier_place"))
    barriers = own.unionByName(stored.filter(IS_BARRIER).select(*KEY), allowMissingColumns=True)
    live = records.filter(IS_VERSIONED_UPSERT).select(*KEY, place.alias("place"))
    return live.join(barriers, KEY).filter("barrier_place IS NULL OR barrier_place < place").select(*KEY)


def _add_verdicts(log: TopicLog, records: DataFrame) -> DataFrame:
    """Add the columns of `_judge_records`. ``deleted_at`` is set if the key's stored record is a barrier."""
    in_order = f"OVER (PARTITION BY `partition`, key ORDER BY {', '.join(ORDER)})"
    numbered = records.selectExpr(
        "*",
        f"bigint(row_number() {in_order}) AS `offset`",
        f"greatest(earlier_version, max(version) {in_order}) AS highest",
    )
    compared = numbered.selectExpr(
        "*",
        f"greatest(if(deleted_at IS NULL, NULL, earlier_version), max(if({IS_BARRIER}, highest, NULL)) {in_order})"
        " AS deleted_version",
    )
    is_unknown = F.expr("NOT tombstone AND version IS NOT NULL AND deleted_at IS NOT NULL AND deleted_version IS NULL")
    return add_ranks(log, compared).select(
        "*",
        F.expr("NOT tombstone AND version <= deleted_version AS is_older"),
        (is_unknown & _may_precede_delete(log)).alias("is_doubtful"),
    )


def _may_precede_delete(log: TopicLog) -> Column:
    """Test whether a record may be older than its key's tombstone. Only a version that is a time can rule that out."""
    types = {field.name: field.type_name for field in row_checks.list_fields(log, "value")}
    columns = log.rule.columns
    if not columns or types[columns[0]] not in row_checks.TIME_TYPES:
        return F.lit(True)
    return F.col("version.v0" if len(columns) > 1 else "version").cast("timestamp") <= F.col("deleted_at")


def _describe(log: TopicLog, count: int, *, key: str, version: str, deleted: str) -> Hazard:
    """Describe ``count`` revived keys by one example, whose ``key`` is a JSON array of one element."""
    name = log.rule.header or ", ".join(log.rule.columns)
    return Hazard(
        f"The input brings back {format_count(count, 'deleted key')} without a newer version: {key[1:-1][:200]} has"
        f" {name} {version}, and was deleted after {deleted}.",
        fix=f"If such records are redelivered, keep them out with {configure_hint(log.name, SKIP_OLDER, 'true')}."
        f" If keys are created again, accept them with {allow_hint(log, REVIVED_KEY)}.",
        kind=REVIVED_KEY,
    )
