"""Full dumps: find the records that make the latest table equal to an input that lists every row."""

from __future__ import annotations

import datetime
from collections import Counter
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.checks import dump_deletes
from lakelog.errors import NOTHING_WRITTEN, InvalidRecords
from lakelog.ingest.inputs.tabular import get_column
from lakelog.ingest.request import IGNORED_VALUES, Request, list_warning_columns
from lakelog.ingest.staging import spark as staging
from lakelog.ingest.staging.row_hazards import build_suspects
from lakelog.latest.change_times import build_starts_too_late_sql, records_dump_times
from lakelog.model import derived
from lakelog.model.equality import build_comparable_sql
from lakelog.model.input_settings import REORDERED_FILES
from lakelog.model.records import build_timestamp
from lakelog.model.row_rules import list_rule_input
from lakelog.model.spark_functions import F
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

    from lakelog.model.ordering import OrderingRule
    from lakelog.model.topic_log import TopicLog

OUTCOMES = ("inserted", "updated", "deleted", "unchanged", "late", "erased")
# The outcome of an unchanged row that is appended because it has a later version, or because the dump gives its period
# in the history an earlier start. It counts as unchanged.
CONFIRMED = "confirmed"
# The outcome of a flagged row that changes nothing, and is only counted for the hazard in `IGNORED_VALUES`.
IGNORED = "ignored"
# The outcome of a flagged row that a whole dump no longer has. Its tombstone changes no row and is not counted. Without
# it, a revert of the load that flagged the row would take the dump to agree with that load, and keep its values.
PURGED = "purged"


@dataclass(frozen=True)
class Difference:
    """How a dump differs from the current rows.

    Attributes:
        request: The new, changed and `CONFIRMED` rows, and a tombstone for each live key that the dump lacks.
            For a whole dump, also its late and `PURGED` rows.
        counts: The number of keys with each of the `OUTCOMES`. A flagged row whose key is not live counts as inserted
            or updated, if it changes the published table.
        live: The number of live rows before the dump.
        tied: The number of deletes that have the version of the row they delete.
        upserts: The inserted and updated rows, with their ``key`` and ``value``.
        deletes: The ``key`` of each live row that is deleted.
        is_only_late: There are late rows, and nothing else to append.
    """

    request: Request
    counts: dict[str, int]
    live: int
    tied: int
    upserts: DataFrame
    deletes: DataFrame
    is_only_late: bool = False


def compare_dump(
    log: TopicLog,
    dump: Request,
    current: DataFrame,
    now: int,
    is_erased: Column | None = None,
    *,
    is_whole: bool = False,
    dump_time: datetime.datetime | None = None,
) -> Difference:
    """Compare a dump with each key's latest record, as returned by `fresh.read_fresh_rows`.

    A new row is left out if its key meets ``is_erased``. ``is_whole`` means that ``current`` has every key. Late rows
    are then appended too: they lose now, but win if the load that outranks them is reverted. ``dump_time`` is when
    the dump was taken, if that is known.

    Raises:
        InvalidRecords: A row is invalid, has no key, or repeats a key. Such rows are never quarantined, because
            leaving one out would delete its key.

    Cost: the dump and the current rows are each read, shuffled and sorted once. Only the differences are cached.
    """
    rows = _classify_rows(log, dump, current, now, dump_time, is_whole=is_whole).filter("outcome IS NOT NULL")
    if is_erased is not None:
        outcome = F.col("outcome")
        rows = rows.withColumn("outcome", F.when((outcome == "inserted") & is_erased, "erased").otherwise(outcome))
    rows = frames.checkpoint_lazily(rows)
    flags = [F.count_if(name).alias(name) for name in ("was_live", "is_doubtful", "tied")]
    ignored = get_column(rows, IGNORED_VALUES, "string")
    flags.append(F.count(ignored).alias("ignored"))
    groups = rows.groupBy("outcome").agg(F.count("*").alias("keys"), *flags).collect()
    rows = rows.filter(F.col("outcome") != IGNORED).drop(IGNORED_VALUES)
    dump.require_unchanged()
    counts = Counter({group["outcome"]: group["keys"] for group in groups})
    # The order of a dump's files does not matter.
    hazards = tuple(hazard for hazard in dump.hazards if hazard.kind != REORDERED_FILES)
    dump = replace(dump, hazards=())
    warnings = dict(dump.warnings)
    if counts["invalid"] or any(group["is_doubtful"] or group["ignored"] for group in groups):
        # A second pass locates invalid records and hazards, and finds the columns that an entire file lacks.
        warnings |= staging.stage_request(log, dump, now).warnings
    if counts["invalid"]:
        key_text = "to_json(key)" if log.types.key.typeName() == "struct" else "string(key)"
        (key,) = rows.filter("outcome = 'invalid'").selectExpr(f"min({key_text})").collect()[0]
        problem = "a row without a key" if key is None else f"the key {key} more than once"
        raise InvalidRecords(
            f"{log.name}: the dump has {problem}.",
            effect=NOTHING_WRITTEN,
            fix="A dump needs exactly one row per key; use append for a list of changes.",
            name="INVALID_RECORD",
            problems=[],
            count=counts["invalid"],
        )
    live = current.filter("NOT tombstone").count()
    counts["unchanged"] = live - sum(group["was_live"] for group in groups) + counts[CONFIRMED]
    keeps_late = F.lit(is_whole)
    if is_erased is not None:
        keeps_late &= ~F.coalesce(is_erased, F.lit(False))
    if records_dump_times(log):
        rows = _add_dump_time(log, rows, dump_time)
    records = _build_records(rows.filter("outcome != 'erased'").filter(F.expr("outcome != 'late'") | keeps_late))
    return Difference(
        Request(records, warnings=warnings, hazards=hazards, is_whole_dump=is_whole),
        {name: counts[name] for name in OUTCOMES},
        live,
        sum(group["tied"] for group in groups),
        upserts=rows.filter("outcome IN ('inserted', 'updated') AND NOT tombstone"),
        deletes=rows.filter("outcome = 'deleted'").select("key"),
        is_only_late={group["outcome"] for group in groups} - {"erased", IGNORED} == {"late"},
    )


def _add_dump_time(log: TopicLog, changes: DataFrame, dump_time: datetime.datetime | None) -> DataFrame:
    """Date the changes for the history. If a row's own timestamp is its version, that dates it already."""
    text = F.coalesce(derived.format_time(F.col("deleted_at")), F.lit(dump_time.isoformat() if dump_time else ""))
    if log.rule.uses_create_time(log.config):
        text = F.when(F.expr(f"repeats_version OR {derived.HAS_DERIVED_VERSION}"), text)
    return changes.withColumn("headers", derived.add_header(F.col("headers"), derived.DUMP_TIME, text))


def _classify_rows(
    log: TopicLog, dump: Request, current: DataFrame, now: int, dump_time: datetime.datetime | None, *, is_whole: bool
) -> DataFrame:
    """Join the dump with the current rows, and add each key's ``outcome``, which is NULL if nothing changes."""
    from pyspark.sql import Window

    is_doubtful = F.size(get_column(dump.rows, "absent", "array<string>")) > 0
    for suspect in build_suspects(log, dump, now).values():
        is_doubtful |= suspect.isNotNull()
    records = dump.rows.withColumn("is_doubtful", is_doubtful)
    new = staging.validate_records(log, records, now, keep=("is_doubtful",)).select(
        *("partition", "key", "value", "headers", "timestamp", "stamped", "tombstone"),
        *list_warning_columns(dump.rows),
        *list_rule_input(dump.rows),
        "is_doubtful",
        F.expr("problem IS NOT NULL OR key IS NULL AS invalid"),
    )
    # The window and the join need the same order, so the dump is sorted once.
    repeated = F.row_number().over(Window.partitionBy("partition", "key").orderBy("invalid")) > 1
    old = current.select(
        *("partition", "key", F.col("value").alias("old"), F.col("version").alias("old_version")),
        (~F.col("tombstone")).alias("was_live"),
        derived.read_header(derived.VERSION).eqNullSafe(derived.CLOCK).alias("old_clock"),
        F.expr(build_starts_too_late_sql(log, dump_time)).alias("starts_too_late"),
        *dump_deletes.select_stored(log),
    )
    rows = new.withColumn("invalid", F.col("invalid") | repeated).join(old, ["partition", "key"], "full_outer")

    is_live = F.expr("tombstone <=> false")
    was_live = F.expr("was_live <=> true")
    old_version = F.col("old_version")
    same = F.expr(" <=> ".join(build_comparable_sql(side, log.types.value) for side in ("value", "old")))
    own = _select_own_version(log)
    is_newer = own.isNotNull() & F.coalesce(own > old_version, F.lit(True)) if own is not None else F.lit(False)
    rows = rows.withColumn("reflags", ~was_live & dump_deletes.changes_flagged_row(log))
    differs = (is_live != was_live) | (is_live & (~same | is_newer | F.col("starts_too_late"))) | F.col("reflags")
    is_purged = F.lit(is_whole) & F.col("was_flagged") & F.col("tombstone").isNull()
    rows = rows.filter(F.col("invalid") | differs | is_purged | get_column(rows, IGNORED_VALUES, "string").isNotNull())
    rows = rows.withColumns({CONFIRMED: is_live & was_live & same, "deleted_at": dump_deletes.select_time(log)})
    rows = rows.withColumns(_assign_versions(log, is_live, now))
    loses = old_version.isNotNull() & ~F.coalesce(log.rule.version() >= old_version, F.lit(False))
    outcome = (
        F.when(F.col("invalid"), "invalid")
        .when(F.col("reflags"), F.when(F.col("flagged_at").isNull(), "inserted").otherwise("updated"))
        .when(is_purged, PURGED)
        .when(~is_live & ~was_live, IGNORED)
        .when(loses, "late")
        .when(~is_live, "deleted")
        .when(F.col(CONFIRMED), CONFIRMED)
        .when(was_live, "updated")
        .otherwise("inserted")
    )
    has_tie = (log.rule.version() == old_version) & F.lit(log.rule.strategy in ("header", "column"))
    tied = ~is_live & (was_live | F.col("reflags")) & has_tie
    added = {"outcome": outcome, "tied": tied}
    if log.rule.uses_create_time(log.config):
        added["repeats_version"] = log.rule.version() == old_version
    return rows.withColumns(added).drop(
        "old", "old_version", "old_clock", "starts_too_late", "flagged_at", "was_flagged", "reflags", CONFIRMED
    )


def _select_own_version(log: TopicLog) -> Column | None:
    """Select the version that a dump gives a row apart from its value, or return None if the rule has no such thing."""
    if log.rule.uses_create_time(log.config):
        return F.when(F.col("stamped"), F.col("timestamp"))
    return log.rule.version() if log.rule.strategy == "header" else None


def _assign_versions(log: TopicLog, is_live: Column, now: int) -> dict[str, Column]:
    """Give deletes, and rows without a version of their own, the key's current version. They then win by offset."""
    rule = log.rule
    old_version = F.col("old_version")
    own = _select_own_version(log)
    headers = derived.remove_headers(F.col("headers"), derived.PARTIAL, derived.VERSION, *derived.TIME_HEADERS)
    origin = F.when(F.col(CONFIRMED), derived.CONFIRMED)
    columns = {
        "value": F.when(is_live, F.col("value")).otherwise(dump_deletes.select_value(log)),
        "timestamp": F.when(F.col("stamped"), F.col("timestamp")),
    }
    if rule.strategy == "timestamp":
        append_time = build_timestamp(now, "partition")
        columns["timestamp"] = append_time
        if own is not None:
            time = F.coalesce(F.when(is_live, own), append_time)
            # The time of an earlier sync says nothing about the source, so it never makes a row late.
            inherits = (~is_live | own.isNull() | F.col("old_clock")) & (old_version >= time)
            columns["timestamp"] = F.when(inherits, old_version).otherwise(time)
            origin = origin.when(is_live & inherits & ~F.col("old_clock"), derived.INHERITED)
            origin = origin.when(~is_live | inherits | own.isNull(), derived.CLOCK)
    elif rule.strategy == "header":
        inherits = old_version.isNotNull() & (~is_live | rule.version().isNull())
        headers = derived.add_header(headers, rule.header, F.when(inherits, encode_version(rule, old_version)))
        origin = origin.when(inherits & is_live, derived.INHERITED)
    return {**columns, "headers": derived.add_header(headers, derived.VERSION, origin)}


def encode_version(rule: OrderingRule, version: Column) -> Column:
    """Encode a BIGINT as the value of the rule's version header."""
    if rule.encoding == "text":
        return version.cast("string").cast("binary")
    if rule.encoding == "int64":
        return F.unhex(F.lpad(F.hex(version), 16, "0"))
    zigzag = F.shiftleft(version, 1).bitwiseXOR(F.shiftright(version, 63))

    def encode_byte(shift: Column) -> Column:
        rest = F.call_function("shiftrightunsigned", zigzag, shift)
        byte = rest.bitwiseAND(127) + F.when(rest.between(0, 127), 0).otherwise(128)
        return F.when((shift == 0) | (rest != 0), F.lpad(F.hex(byte), 2, "0"))

    return F.unhex(F.array_join(F.transform(F.expr("sequence(0, 63, 7)"), encode_byte), ""))


def _build_records(changes: DataFrame) -> DataFrame:
    """Return the changes as the rows of a request."""
    return changes.selectExpr(
        *("string(NULL) AS src", "0L AS block", "0L AS line", "monotonically_increasing_id() AS row_order"),
        *("partition", "key", "value", "headers", "timestamp", "tombstone IS NOT FALSE AS tombstone"),
        *("bigint(NULL) AS expected_offset", "string(NULL) AS problem", "string(NULL) AS raw"),
        *list_warning_columns(changes),
        *list_rule_input(changes),
    )
