"""Partial updates: fill in the value fields that a record lacks, so that the log holds only complete rows.

A key's records are applied to its current row in the order of the topic's rule, whatever their order in the batch. A
record that ranks below the current row is late: it is completed from that row, loses as a whole, and passes nothing on.
Nor does a record that is quarantined. The columns in ``keep.columns``, ``insert.only.columns`` and
``change.only.columns`` are filled in for every record in the same way.

The log records what was filled in (see `model.derived`), so that a requeue can fill it in again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.checks.column_defaults import read_defaults
from lakelog.checks.known_keys import CurrentRows
from lakelog.checks.late_updates import flag_lost_values
from lakelog.checks.sync import encode_version
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.inputs.opening import ORDER
from lakelog.ingest.inputs.tabular import flatten_type, get_column
from lakelog.ingest.staging.screening import is_accepted
from lakelog.ingest.staging.spark import validate_records
from lakelog.latest.fold import add_ranks
from lakelog.latest.lookup import collect_keys
from lakelog.latest.soft_deletes import find_flag, is_soft
from lakelog.model import derived
from lakelog.model.changes import ABSENT_REMEDY, UNAVAILABLE, UNAVAILABLE_REMEDY
from lakelog.model.column_settings import select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS, INSERT_ONLY_COLUMNS, KEPT_COLUMNS, UNPUBLISHED_COLUMNS
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import INHERITED_VALUES
from lakelog.model.names import quote_identifier
from lakelog.model.row_rules import RowRules, evaluate_rules
from lakelog.model.spark_functions import F
from lakelog.model.widening import build_struct
from lakelog.storage import frames
from lakelog.storage.errors import is_fault_of_query

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, WindowSpec

    from lakelog.ingest.request import Request
    from lakelog.model.topic_log import TopicLog

# How often a batch is completed to find the records that are quarantined. Two rounds are usual.
MAX_ROUNDS = 8
NO_RULES = RowRules()
# Becomes the column ``absent`` of the completed request.
STILL_ABSENT = "still_absent"
# The problem of a record that `_hide_records` has hidden.
HIDDEN = "rejected"


def complete_records(
    log: TopicLog, request: Request, current: CurrentRows, now: int, *, ignore_nulls: bool, rules: RowRules = NO_RULES
) -> Request:
    """Fill in the fields listed in each record's ``absent`` column, and with ``ignore_nulls`` its NULL fields.

    Args:
        rules: The row rules that the completed records have to pass.

    Raises:
        InvalidRequest: The topic's value has no fields.
    """
    names = _list_fields(log)
    rows = request.rows
    absent = F.coalesce(get_column(rows, "absent", "array<string>"), F.array().cast("array<string>"))
    if not request.partial:
        if "absent" in rows.columns and UNAVAILABLE not in request.events:
            # The fields that are not filled in remain a hazard.
            carried = F.lit(select_columns(log, KEPT_COLUMNS, INSERT_ONLY_COLUMNS)).cast("array<string>")
            rows = rows.withColumn(STILL_ABSENT, F.array_except("absent", carried))
        absent = F.when(get_column(rows, "unavailable", "string").isNotNull(), absent).otherwise(F.array())
    elif ignore_nulls:
        absent = list_null_fields(names)
    rows = rows.withColumns({"absent": absent, "is_partial": F.lit(request.partial)})
    if request.partial:
        # An unparsed record is marked too, because its replacement is a partial update.
        headers = derived.mark_partial(
            derived.remove_headers(F.col("headers"), derived.VERSION),
            F.expr("problem IS NOT NULL OR (value IS NOT NULL AND NOT tombstone)"),
            columns=F.array_except(F.lit(names), "absent"),
            ignore_nulls=F.lit(ignore_nulls),
            routed=F.col("partition").isNull() & F.lit(log.partitions > 1),
        )
        rows = rows.withColumn("headers", headers)
    return _complete(log, replace(request, rows=rows), current, now, rules)


def complete_again(log: TopicLog, request: Request, current: CurrentRows, now: int) -> Request:
    """Complete requeued partial updates from the current rows. Other records stay as they are."""
    partial = F.when(F.col("value").isNotNull() & ~F.col("tombstone"), derived.read_partial())
    inherited = partial.isNotNull() & F.expr(derived.HAS_DERIVED_VERSION)
    version_headers = [derived.VERSION, *([log.rule.header] if log.rule.strategy == "header" else [])]
    names = F.lit(_list_fields(log))
    columns = {
        "is_partial": partial.isNotNull(),
        "absent": F.array_except(names, F.coalesce(partial["columns"], names)),
        "partition": F.when(partial["routed"].isNull(), F.col("partition")),
        "timestamp": F.when(~(inherited & F.lit(log.rule.strategy == "timestamp")), F.col("timestamp")),
        "headers": F.when(inherited, derived.remove_headers(F.col("headers"), *version_headers)).otherwise(
            F.col("headers")
        ),
    }
    return _complete(log, replace(request, rows=request.rows.withColumns(columns), partial=True), current, now)


def list_null_fields(names: list[str]) -> Column:
    """List those of the named fields that are NULL in ``value``."""
    return F.array_compact(F.array(*[F.when(F.col("value")[name].isNull(), name) for name in names]))


def _list_fields(log: TopicLog) -> list[str]:
    from pyspark.sql.types import StructType

    if not isinstance(log.types.value, StructType):
        raise InvalidRequest(
            f"{log.name}: a partial update needs a value with columns, but the value is a single"
            f" {log.types.value.simpleString()}.",
            effect=NOTHING_WRITTEN,
            fix="Append complete records.",
        )
    return log.types.value.names


def _complete(log: TopicLog, request: Request, current: CurrentRows, now: int, rules: RowRules = NO_RULES) -> Request:
    """Fill in the ``absent`` fields. A record with ``is_partial`` also gets the version and partition that it lacks."""
    rows = request.rows
    if kept := select_columns(log, KEPT_COLUMNS):
        rows = rows.withColumn("absent", F.array_union("absent", list_null_fields(kept)))
    rows = frames.checkpoint_lazily(rows.withColumn("unavailable", get_column(rows, "unavailable", "string")))
    request = replace(request, rows=rows)
    records = _join_current_rows(log, request, current, now)
    may_be_late = request.partial and log.rule.versioned
    may_be_rejected = rules.quarantine and rules.exclusion_mask
    if may_be_late or may_be_rejected:
        records = frames.checkpoint_lazily(records)
    if may_be_late:
        request = flag_lost_values(log, request, records)
    if may_be_rejected:
        return _fill_around_rejected(log, request, records, now, rules)
    return _fill_request(log, request, records)


def _fill_around_rejected(log: TopicLog, request: Request, records: DataFrame, now: int, rules: RowRules) -> Request:
    """Complete the records so that those that fail a rule pass nothing on.

    A record may fail only because of what it inherited, so this repeats until the same records fail twice in a row.
    Each round settles at least one more record of each key.
    """
    completed = _fill_request(log, request, records)
    hidden = records.select("row_order").limit(0)
    for _ in range(MAX_ROUNDS):
        completed = replace(completed, rows=frames.checkpoint_lazily(completed.rows))
        try:
            checked = evaluate_rules(
                validate_records(log, completed.rows, now), log.types, rules, now, unless="problem"
            )
            rejected = frames.checkpoint_lazily(checked.filter(~is_accepted(rules)).select("row_order"))
            if not rejected.unionAll(hidden).groupBy("row_order").count().filter("count = 1").count():
                return completed
        except Exception as error:
            if not is_fault_of_query(error):
                raise
            # The gate evaluates the rules too, and reports which of them is broken.
            return completed
        hidden = rejected
        completed = _fill_request(log, request, _hide_records(records, hidden))
    hazard = Hazard(
        f"More than {MAX_ROUNDS} partial updates of one key fail a rule depending on each other, so some may have"
        " inherited the values of a quarantined one. Append them in smaller batches.",
        kind=INHERITED_VALUES,
    )
    return replace(completed, hazards=(*completed.hazards, hazard))


def _hide_records(records: DataFrame, hidden: DataFrame) -> DataFrame:
    """Treat some records like invalid ones, which are completed but pass nothing on."""
    marked = records.join(hidden.withColumn("is_hidden", F.lit(True)), "row_order", "left")
    is_kept = F.col("is_hidden").isNull()
    columns = {
        "problem": F.coalesce("problem", F.when(~is_kept, HIDDEN)),
        "version": F.when(is_kept, F.col("version")),
    }
    return marked.filter(is_kept | ~F.col("tombstone")).withColumns(columns).select(*records.columns)


def _fill_request(log: TopicLog, request: Request, records: DataFrame) -> Request:
    """Complete a request from ``records``, the result of `_join_current_rows`."""
    completed = _fill_fields(log, _inherit_versions(log, records), _list_fields(log), _explain_missing_row(request))
    problem = F.coalesce("problem", "incomplete")
    inherited = F.col("inherited")
    headers = F.col("headers")
    if log.rule.strategy == "header":
        headers = derived.add_header(
            headers, log.rule.header, F.when(inherited.isNotNull(), encode_version(log.rule, inherited))
        )
    columns = {
        "partition": F.coalesce("partition", "home"),
        "value": F.when(F.col("incomplete").isNull(), F.coalesce("completed", "value")),
        "headers": derived.add_header(headers, derived.VERSION, F.when(inherited.isNotNull(), derived.INHERITED)),
        "problem": problem,
        "raw": F.when(problem.isNotNull(), F.coalesce("raw", F.to_json(F.struct("key", "value")))),
    }
    if log.rule.strategy == "timestamp":
        columns["timestamp"] = F.coalesce(inherited, "timestamp")
    rows = request.rows.join(completed, "row_order", "left").withColumns(columns)
    rows = rows.drop("absent", "unavailable", "is_partial", "completed", "incomplete", "inherited", "home")
    rows = rows.withColumnRenamed(STILL_ABSENT, "absent")
    return replace(request, rows=rows.sortWithinPartitions("row_order"), repeatable=False)


def _join_current_rows(log: TopicLog, request: Request, current: CurrentRows, now: int) -> DataFrame:
    """Combine the records with the current rows of their keys, numbered per key in ``offset``."""
    from pyspark.sql import Window

    # A record that was parsed but is invalid is completed for the quarantine, and passes nothing on.
    parsed = request.rows.filter("problem IS NULL AND key IS NOT NULL")
    parsed = parsed.withColumn("routed", F.col("is_partial") & F.col("partition").isNull())
    batch = validate_records(log, parsed, now, keep=("absent", "unavailable", "is_partial", "routed")).filter(
        "problem IS NULL OR NOT tombstone"
    )
    # Other records stay as they are, whatever their key's row has.
    depends_on_row = "NOT tombstone"
    if not select_columns(log, INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS):
        depends_on_row += " AND size(absent) > 0"
    keys = collect_keys(log, batch.filter(f"is_partial OR ({depends_on_row})"))
    routes = request.partial and log.partitions > 1
    columns = ("partition", "key", "value", "tombstone", "headers")
    stored = current.look_up(keys).select(*columns, "version")
    if routes:
        stored = frames.checkpoint_lazily(stored)
        batch = _route_records(batch, stored)
    version = F.when(F.col("problem").isNull(), log.rule.version())
    new = batch.select(
        *(*columns, version.alias("version"), "problem", "absent", "unavailable", "is_partial", *ORDER),
        # No record inherits the version of an invalid record, but that version still gives the record its place.
        log.rule.version().alias("own_version"),
        _lacks_version(log).alias("lacks_version"),
        get_column(batch, "misplaced", "string").alias("misplaced"),
    )
    # The current row has only NULLs in these columns, so it sorts first.
    return new.unionByName(stored, allowMissingColumns=True).withColumn(
        "offset", F.row_number().over(Window.partitionBy("partition", "key").orderBy(*ORDER)).cast("bigint")
    )


def _route_records(batch: DataFrame, stored: DataFrame) -> DataFrame:
    """Move each ``routed`` record to the partition that holds its key. ``misplaced`` is the problem if several do."""
    placed = batch.filter("NOT routed AND NOT tombstone AND problem IS NULL").select("key", "partition")
    homes = (
        placed.unionAll(stored.filter("NOT tombstone").select("key", "partition"))
        .groupBy("key")
        .agg(F.sort_array(F.collect_set("partition")).alias("homes"))
    )
    elsewhere = F.col("routed") & ~F.array_contains("homes", F.col("partition"))
    problem = F.concat(
        F.lit("INVALID_RECORD\thas no partition, and its key is in partitions "),
        F.array_join(F.col("homes").cast("array<string>"), ", "),
        F.lit("; set _partition"),
    )
    return batch.join(homes, "key", "left").withColumns(
        {
            "partition": F.when(elsewhere & (F.size("homes") == 1), F.col("homes")[0]).otherwise(F.col("partition")),
            "misplaced": F.when(elsewhere & (F.size("homes") > 1), problem),
        }
    )


def _select_earlier_records(*order: str | Column) -> WindowSpec:
    from pyspark.sql import Window

    return Window.partitionBy("partition", "key").orderBy(*order).rowsBetween(Window.unboundedPreceding, -1)


def _count_absent_version_columns(log: TopicLog) -> Column:
    return F.size(F.array_intersect("absent", F.lit(list(log.rule.columns))))


def _lacks_version(log: TopicLog) -> Column:
    """Test whether a validated record is an update without a version of its own."""
    if log.rule.columns:
        lacks = _count_absent_version_columns(log) > 0
    elif log.rule.strategy == "header":
        lacks = F.col("is_partial") & log.rule.version().isNull()
    elif log.rule.uses_create_time(log.config):
        lacks = F.col("is_partial") & ~F.col("stamped")
    else:
        lacks = F.lit(False)
    return lacks & ~F.col("tombstone")


def _inherit_versions(log: TopicLog, records: DataFrame) -> DataFrame:
    """Give an update without a version that of its key's latest record, which it then beats by offset.

    ``inherited`` is that version, or NULL if the update needs none. An update with only some of the ordering columns
    gets a NULL key, which `_fill_fields` reports.
    """
    if not log.rule.versioned:
        return records.withColumn("inherited", F.lit(None).cast("bigint"))
    lacks = F.coalesce("lacks_version", F.lit(False))
    if len(log.rule.columns) > 1:
        is_whole = ~lacks | (_count_absent_version_columns(log) == len(log.rule.columns))
        records = records.withColumn("key", F.when(is_whole, F.col("key")))
    latest = F.max("rank").over(_select_earlier_records("offset"))["version"]
    # Under the timestamp strategy, such an update has the current time, which it keeps if that is later.
    inherited = F.when(lacks & (F.col("version").isNull() | (latest >= F.col("version"))), latest)
    ranked = add_ranks(log, records).withColumn("inherited", inherited)
    version = F.coalesce("inherited", "version", "own_version")
    return ranked.withColumn("version", version).select(*records.columns, "inherited")


def _explain_missing_row(request: Request) -> str | None:
    """Return what follows the name of an unchanged column if its key has no row, or None if no record needs one."""
    if UNAVAILABLE not in request.events:
        return None
    form = request.changes.settings["value"] if request.changes else "debezium"
    if form.startswith("debezium"):
        cause = "holds Debezium's placeholder for an unchanged large value"
        remedy = UNAVAILABLE_REMEDY
    else:
        cause = "is not in the update"
        remedy = "load the table's existing rows first"
        remedy += "" if form == "mongodb" else f", {ABSENT_REMEDY}"
    return f" {cause}, and the key has no earlier row; {remedy}"


def _keep_unless_changed(
    log: TopicLog, records: DataFrame, fields: Mapping[str, Column], wins: Column, earlier: WindowSpec
) -> DataFrame:
    """Make the change-only columns ``absent`` from each record whose other ``fields`` repeat the row before it.

    An ordering column that is not published does not count, because no reader would see what has changed.
    """
    value_type: Any = log.types.value
    change_only = select_columns(log, CHANGE_ONLY_COLUMNS)
    ignored = {*change_only, *(name for name in select_columns(log, UNPUBLISHED_COLUMNS) if name in log.rule.columns)}
    content_type = build_struct({name: value_type[name].dataType for name in fields if name not in ignored})
    records = records.withColumn("content", F.struct(*[fields[name] for name in content_type.names]))
    state = F.expr(f"struct(tombstone, {build_comparable_sql('content', content_type)} AS content)")
    is_repeated = state.eqNullSafe(F.last(F.when(wins, state), ignorenulls=True).over(earlier))
    absent = F.when(is_repeated, F.array_union("absent", F.lit(change_only)))
    return records.withColumn("absent", F.coalesce(absent, "absent"))


def _fill_fields(log: TopicLog, records: DataFrame, names: list[str], no_row: str | None) -> DataFrame:
    """Return each record's ``row_order``, ``completed`` value, partition (``home``) and problem (``incomplete``).

    A winning change event whose ``unavailable`` column names an unchanged field needs a live row before it. Otherwise
    its problem ends in ``no_row``.
    """
    is_current_row = F.col("row_order").isNull()
    earlier = _select_earlier_records(is_current_row.desc(), "rank")
    live = ~F.col("tombstone")
    ranked = add_ranks(log, records)
    is_newer = F.lit(True)
    if log.rule.versioned:
        ranked = ranked.withColumn("current_rank", F.max(F.when(is_current_row, F.col("rank"))).over(earlier))
        is_newer = F.expr("current_rank IS NULL OR rank > current_rank")
    wins = F.col("problem").isNull() & is_newer
    # A soft delete leaves the row's values in place, so the key's next record updates that row.
    has_values = live
    sets_values = wins
    if find_flag(log) is not None:
        has_values |= is_soft()
        sets_values &= live | is_current_row
    is_update = F.last(F.when(sets_values, has_values), ignorenulls=True).over(earlier)
    if defaults := read_defaults(log, select_columns(log, KEPT_COLUMNS)):
        ranked = ranked.withColumn("is_insert", ~F.coalesce(is_update, F.lit(False)))
    if insert_only := select_columns(log, INSERT_ONLY_COLUMNS):
        ignored = F.when(is_update, F.array_union("absent", F.lit(insert_only)))
        ranked = ranked.withColumn("absent", F.coalesce(ignored, "absent"))
    fields = {}
    for name in names:
        own = F.col(f"value.{quote_identifier(name)}")
        absent = F.coalesce(F.array_contains("absent", name), F.lit(False))
        if name in defaults:
            default = F.expr(defaults[name]).cast(flatten_type("value", log.types.value)[name])
            own = F.when(absent, default).otherwise(own)
            absent &= ~F.col("is_insert")
        # The struct distinguishes a record that sets NULL, as a delete does, from one that sets nothing.
        sets, has = (wins, live) if name in log.rule.columns else (sets_values, has_values)
        assigned = F.when(sets & ~(live & absent), F.struct(F.when(has, own).alias("field")))
        previous = F.last(assigned, ignorenulls=True).over(earlier)["field"]
        if name in log.rule.columns:
            # A tombstone passes on its version, although it passes on no fields.
            index = log.rule.columns.index(name)
            previous = F.coalesce("inherited" if len(log.rule.columns) == 1 else f"inherited.v{index}", previous)
        fields[name] = F.when(absent, previous).otherwise(own).alias(name)
    if select_columns(log, CHANGE_ONLY_COLUMNS):
        ranked = _keep_unless_changed(log, ranked, fields, wins, earlier)

    problem = F.when(
        F.col("key").isNull(),
        f"INVALID_RECORD\thas only some of the ordering columns {', '.join(log.rule.columns)}; give all or none",
    ).when(F.col("misplaced").isNotNull(), F.col("misplaced"))
    if no_row is not None:
        is_base = wins & F.col("unavailable").isNull()
        has_row = F.coalesce(F.last(F.when(is_base, live), ignorenulls=True).over(earlier), F.lit(False))
        # A hidden record must keep this problem, or it would be rejected only in every other round.
        would_win = wins | (F.col("problem").eqNullSafe(HIDDEN) & is_newer)
        lacks_row = would_win & ~has_row & live & (F.size("absent") > 0)
        if log.rule.versioned:
            # A repeated event needs no row if a newer record has arrived before it.
            lacks_row &= F.expr("before IS NULL OR rank > before")
        problem = problem.when(lacks_row, F.concat(F.lit("INVALID_RECORD\tvalue."), "unavailable", F.lit(no_row)))
    completed = F.when(live & (F.size("absent") > 0), F.struct(*fields.values()))
    return (
        ranked.withColumns({"completed": completed, "incomplete": problem})
        .filter("row_order IS NOT NULL")
        .select("row_order", "completed", "incomplete", "inherited", F.col("partition").alias("home"))
    )
