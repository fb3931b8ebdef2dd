"""Resolve the database change events whose effect depends on the topic's ordering rule or on its earlier records.

The result consists of ordinary records and tombstones, so merges, cleaning and readers need no special cases.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.checks.cdc_history import Reach, look_up_history, read_history
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.lookup import collect_keys
from lakelog.log.origins import combines_tables, follow_origins, read_header_sql
from lakelog.log.unloaded_keys import find_unreadable_keys, read_unloaded
from lakelog.metadata.tail import read_log_end
from lakelog.model.changes import (
    CHANGE,
    CONNECTOR_TIME,
    DELETE,
    INSERTED,
    LOGGED_HEADER,
    ORIGIN_HEADER,
    POSITION_HEADER,
    POSITIONED,
    REKEYED,
    RESTARTS_HEADER,
    SEEN_HEADER,
    SNAPSHOT,
    SNAPSHOT_END,
    SNAPSHOT_HEADER,
    TOMBSTONE,
    TRUNCATE,
    TRUNCATE_HEADER,
    TRUNCATING,
    UNPOSITIONED,
    UNPOSITIONED_TRUNCATE,
    build_header_sql,
)
from lakelog.model.config import LONG_MAX
from lakelog.model.hazards import Hazard, allow_hint, is_reported
from lakelog.model.input_settings import REPEATED_INSERT, SNAPSHOT_LACKS_KEYS, UNORDERED_PARTITIONS
from lakelog.model.limits import BROADCAST_MAX_ROWS
from lakelog.model.names import quote_identifier
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import format_ddl
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, row_order, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

# An origin without its server.
TABLE_SQL = "to_json(slice(from_json(origin, 'ARRAY<STRING>'), 1, 3))"
RESTARTS_SQL = f"string(try_element_at(filter(headers, header -> header.key = '{RESTARTS_HEADER}'), -1).value)"
SPARED_KEYS = "Keys that the snapshot did not load keep their old rows, because they have a quarantined message."
DELETED_KEYS = (
    "Deleted the keys that the snapshot lacks. If another Kafka partition is behind, its keys return when their rows"
    " arrive."
)


class _EndedSnapshots(NamedTuple):
    """The rows of a batch without its end markers, and how many of the missing keys were deleted and spared."""

    rows: DataFrame
    hazards: tuple[Hazard, ...] = ()
    deleted: int = 0
    spared: int = 0


def resolve_changes(log: TopicLog, request: Request) -> Request:
    """Rank the records of a decoded request, and turn a TRUNCATE or the end of a snapshot into tombstones.

    The decoder adds the columns ``event``, ``unranked``, ``origin``, ``committed_at`` and ``seen_at``. Requests from
    other sources are returned unchanged.

    Raises:
        InvalidConfig: The topic is ordered by log position, but expects another header encoding.
        InvalidRequest: See `follow_origins`.

    Cost: That of `follow_origins` for ordinary changes. The keys of snapshot rows, unpaired tombstones, and `REKEYED`
    or `INSERTED` changes are looked up. The keys and headers of the whole log and latest table are scanned for the end
    of a snapshot, and for a TRUNCATE or a change that precedes one.
    """
    rule = log.rule
    events = request.events
    summary = request.changes
    if summary is None:
        return request
    by_position = rule.header == POSITION_HEADER
    if by_position and rule.encoding != "int64":
        raise InvalidConfig(
            f"{log.name}: the header {POSITION_HEADER} is an 8-byte integer, not {rule.encoding}.",
            effect=NOTHING_WRITTEN,
            fix="Set compaction.header.encoding=int64.",
            setting="compaction.header.encoding",
        )
    with tables.translate_errors(log.name):
        request = follow_origins(log, request, summary, _find_lost_change)
        rows = request.rows
        hazards = request.hazards
        warnings = dict(request.warnings)
        # Among combined tables, a TRUNCATE or a snapshot concerns only the keys that were last changed in its table.
        scope = TABLE_SQL if combines_tables(summary) else "''"
        if SNAPSHOT_END in events:
            rows = frames.checkpoint_lazily(rows)
            mode = summary.settings.get("snapshot.missing.keys")
            is_first_load = CHANGE not in events and not any(read_log_end(log).ends().values())
            ended = _end_snapshots(log, rows, scope, deletes=mode == "delete", is_first_load=is_first_load)
            rows = ended.rows
            if mode == "warn":
                warnings |= {hazard.describe(): 0 for hazard in ended.hazards}
            else:
                hazards += ended.hazards
            if ended.spared:
                warnings[SPARED_KEYS] = ended.spared
            if ended.deleted and request.offsets:
                warnings[DELETED_KEYS] = ended.deleted
        if rule.strategy == "column" and rule.barriers and DELETE in events:
            rows = _clear_delete_versions(log, rows)
        if by_position and REKEYED in events:
            rows = frames.checkpoint_lazily(rows)
            hazards += _describe_unordered_changes(rows)
            rows = _break_ties(log, rows, summary.records)
        by_timestamp = rule.strategy == "timestamp" and request.mirrored is None
        if (by_position and events & {SNAPSHOT, TOMBSTONE, UNPOSITIONED}) or (by_timestamp and TOMBSTONE in events):
            reach = Reach.FROM_HIGHEST if TOMBSTONE in events else Reach.HIGHEST_POSITION
            rows = _inherit_versions(log, frames.checkpoint_lazily(rows), summary.records, reach)
        if UNPOSITIONED_TRUNCATE in events:
            rows = _truncate_by_arrival(log, frames.checkpoint_lazily(rows), scope)
        if TRUNCATING in events:
            rows = _apply_truncates(log, frames.checkpoint_lazily(rows), scope, has_truncate=TRUNCATE in events)
        warnings |= dict.fromkeys(list_ordering_warnings(rule, events), 0)
        if INSERTED in events and is_reported(log.config, REPEATED_INSERT):
            rows = frames.checkpoint_lazily(rows)
            hazards += _find_repeated_inserts(log, rows)
    repeatable = request.repeatable and rows is request.rows
    return replace(request, rows=rows, warnings=warnings, hazards=hazards, repeatable=repeatable)


def list_ordering_warnings(rule: OrderingRule, events: frozenset[str]) -> list[str]:
    """List the ways in which an ordering rule can give the wrong result for a batch of change events."""
    remedy = f"Set compaction.strategy=header and compaction.strategy.header={POSITION_HEADER}"
    warnings = []
    if rule.header == POSITION_HEADER:
        if UNPOSITIONED in events:
            warnings.append(
                "Some changes have no log position, so they are ordered by arrival and a redelivered one wins."
                " Set the decode option position.field, or add.fields=op,source.lsn,source.sequence in"
                " ExtractNewRecordState."
            )
    elif rule.strategy in ("header", "column") and not rule.barriers and events & {DELETE, TOMBSTONE, TRUNCATE}:
        warnings.append(
            f"Under {rule} ordering, a delete without a version has no effect. Set tombstone.unversioned=win_by_offset."
        )
    if POSITIONED in events and rule.strategy == "column":
        warnings.append(f"Under {rule} ordering, a redelivered change can bring back a deleted row. {remedy}.")
    if {POSITIONED, CONNECTOR_TIME} <= events and rule.strategy == "timestamp":
        warnings.append(
            "Under timestamp ordering, a redelivered change wins, because Debezium gives it a new ts_ms."
            f" {remedy}, or set the decode option timestamp.field=source.ts_ms."
        )
    return warnings


def _clear_delete_versions(log: TopicLog, rows: DataFrame) -> DataFrame:
    """Make deletes unversioned, so that they win by offset. The version of a deleted row may be a placeholder."""
    cleared = F.col("value")
    for name in log.rule.columns:
        cleared = cleared.withField(quote_identifier(name), F.when(F.col("event") != DELETE, F.col("value")[name]))
    return rows.withColumn("value", cleared)


def _join_in_order(rows: DataFrame, found: DataFrame, records: int) -> DataFrame:
    """Left-join a batch of ``records`` rows by ``row_order``. Keep its order, because later steps number it again."""
    if records <= BROADCAST_MAX_ROWS:
        return rows.join(F.broadcast(found), "row_order", "left")
    partitions = row_order.count_partitions(rows, "row_order")
    return row_order.restore_partitions(rows.join(found, "row_order", "left"), "row_order", partitions)


def _inherit_versions(log: TopicLog, rows: DataFrame, records: int, reach: Reach) -> DataFrame:
    """Give unpaired tombstones, snapshot rows and changes without a position their key's greatest earlier version.

    Ties go to the later offset, so such a record beats everything before it and loses to every later change. A snapshot
    row cannot use its own position: a transaction that was open during the snapshot has a lower one, yet is newer.
    That position is only an upper bound, which stops a redelivered snapshot row from winning.
    """
    by_position = log.rule.strategy == "header"
    inherits = "unranked" if by_position else f"event = '{TOMBSTONE}'"
    version = f"if({inherits}, NULL, {'position' if by_position else 'timestamp'})"
    window = "PARTITION BY partition, key ORDER BY arrival"
    inherited = (
        look_up_history(log, rows, rows.filter(inherits), reach)
        .selectExpr(
            "row_order",
            "event",
            "unranked",
            "read_at",
            f"max({version}) OVER ({window} ROWS UNBOUNDED PRECEDING) AS highest",
            # A tombstone belongs to the delete just before it, which is not the highest if both are redelivered.
            f"lag(if(tombstone, {version}, NULL)) OVER ({window}) AS deleted",
        )
        .filter(f"{inherits} AND {'highest > 0' if by_position else 'highest IS NOT NULL'}")
        .selectExpr(
            "row_order",
            f"if(event = '{TOMBSTONE}', coalesce(deleted, highest),"
            f" {'least(highest, read_at)' if by_position else 'highest'}) AS inherited",
        )
    )
    joined = _join_in_order(rows, inherited, records)
    if not by_position:
        # -1 is Kafka's "no timestamp". It is the lowest rank, and retention treats it as the time of the append.
        timestamp = f"if({inherits}, coalesce(inherited, timestamp_millis(-1)), timestamp)"
        return joined.withColumn("timestamp", F.expr(timestamp)).drop("inherited")
    return _set_positions(joined, inherits, "coalesce(inherited, 0L)").drop("inherited")


def _break_ties(log: TopicLog, rows: DataFrame, records: int) -> DataFrame:
    """Lower the position of each change that a later change of the same transaction and key shares.

    Offsets order such changes if they have the same message key. A topic with another key gets them from different
    Kafka partitions, in any order. The position just below is inside the previous commit record, so no change has it.
    """
    last = "max(coalesce(logged_at, position)) OVER (PARTITION BY partition, key, position) AS last_logged"
    overtaken = (
        look_up_history(log, rows, rows.filter(f"{read_header_sql(LOGGED_HEADER)} IS NOT NULL"), Reach.ALL)
        .selectExpr("row_order", "position", "logged_at", last)
        .filter("row_order IS NOT NULL AND logged_at < last_logged")
        .selectExpr("row_order", "position - 1 AS lowered")
    )
    joined = _join_in_order(rows, overtaken, records)
    return _set_positions(joined, "lowered IS NOT NULL", "lowered").drop("lowered")


def _describe_unordered_changes(rows: DataFrame) -> tuple[Hazard, ...]:
    """Return a hazard if two Kafka partitions change one key at the same place in the log, as Oracle's SCNs allow."""
    places = [F.expr(read_header_sql(name)) for name in (POSITION_HEADER, LOGGED_HEADER)]
    groups = rows.filter("problem IS NULL AND NOT unranked AND key IS NOT NULL").groupBy("key", *places)
    is_unordered = "min(src) != max(src) AND bool_or(tombstone) AND NOT bool_and(tombstone) AS is_unordered"
    count = groups.agg(F.expr(is_unordered)).filter("is_unordered").count()
    if not count:
        return ()
    return (
        Hazard(
            f"A transaction moved {format_count(count, 'key')} between rows in different Kafka partitions, and the"
            " messages do not say in which order. Snapshot those rows again. To avoid this, key the topic by the"
            " table's primary key, or use one Kafka partition.",
            kind=UNORDERED_PARTITIONS,
        ),
    )


def _read_key_histories(log: TopicLog, rows: DataFrame, keys: DataFrame, reach: Reach) -> DataFrame:
    """Return the history of some keys. ``top`` is the record that ranked highest before each one, by position."""
    record = "struct(coalesce(position, 0L) AS position, arrival, seen_at, tombstone)"
    earlier = "PARTITION BY partition, key ORDER BY arrival ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING"
    return look_up_history(log, rows, keys, reach).withColumn("top", F.expr(f"max({record}) OVER ({earlier})"))


def _find_lost_change(log: TopicLog, rows: DataFrame) -> int | None:
    """Return the ``committed_at`` of the first new change that has a lower position than an older one of its key.

    The changes of a key arrive in order, and a redelivered one repeats a position, so this proves a restart.
    """
    is_first = "row_number() OVER (PARTITION BY partition, key, position ORDER BY arrival) = 1"
    lost = (
        _read_key_histories(log, rows, rows, Reach.ALL)
        .withColumn("is_first", F.expr(is_first))
        .filter("NOT unranked AND is_first AND position < top.position AND seen_at > top.seen_at")
    )
    first: int | None = rows.join(lost, "row_order", "left_semi").selectExpr("min(committed_at)").collect()[0][0]
    return first


def _find_repeated_inserts(log: TopicLog, rows: DataFrame) -> tuple[Hazard, ...]:
    """Return a hazard for new inserts of live keys: the only trace of a TRUNCATE that the tool did not send."""
    inserts = rows.filter("is_insert AND problem IS NULL AND NOT tombstone")
    # A redelivered insert is not later. One that a bootstrap has already read is not later in time.
    is_later = "if(top.position > 0 AND position IS NOT NULL, position > top.position, seen_at > top.seen_at)"
    reach = Reach.FROM_HIGHEST if log.rule.header == POSITION_HEADER else Reach.ALL
    repeated = (
        _read_key_histories(log, rows, inserts, reach)
        .withColumn("follows_delete", F.expr("lag(tombstone) OVER (PARTITION BY partition, key ORDER BY arrival)"))
        .filter(f"NOT top.tombstone AND NOT follows_delete AND {is_later}")
    )
    affected = find_affected(repeated.join(inserts, "row_order", "left_semi").select("key"))
    if not affected.count:
        return ()
    hazard = Hazard(
        f"The messages insert {format_count(affected.count, 'key')} that the topic already has. The table was probably"
        " truncated or recreated, which Maxwell does not report, so its other old rows would stay live.",
        kind=REPEATED_INSERT,
        fix="Load these messages, and then sync a full dump of the table to delete those rows. If such inserts are"
        f" usual, run {allow_hint(log, REPEATED_INSERT)}.",
        examples=affected.examples,
    )
    return (hazard,)


def _set_positions(rows: DataFrame, condition: str, position: str) -> DataFrame:
    others = f"filter(coalesce(headers, array()), header -> NOT header.key <=> '{POSITION_HEADER}')"
    header = build_header_sql(POSITION_HEADER, position)
    return rows.withColumn("headers", F.expr(f"if({condition}, array_append({others}, {header}), headers)"))


def _end_snapshots(
    log: TopicLog, rows: DataFrame, scope: str, *, deletes: bool, is_first_load: bool
) -> _EndedSnapshots:
    """Find the live keys that a full snapshot lacks, and either add tombstones for them or return a hazard.

    The last row of a snapshot can overtake others in a different Kafka partition. Those rows then take the rank of
    their tombstones and win by offset, so the deletes do no lasting harm.
    """
    is_end = f"event = '{SNAPSHOT_END}' AND problem IS NULL"
    end = (
        f"struct({read_header_sql(SNAPSHOT_HEADER)} AS cutoff,"
        " coalesce(seen_at, unix_millis(timestamp)) AS cutoff_time,"
        f" origin AS cutoff_origin, {RESTARTS_SQL} AS restarts, src)"
    )
    ends = rows.filter(is_end).groupBy(F.expr(scope).alias("scope")).agg(F.expr(f"max({end}) AS marker"))
    rows = rows.filter(f"NOT ({is_end})").withColumn("row_order", F.monotonically_increasing_id())
    if is_first_load:
        return _EndedSnapshots(rows)
    # A transaction that was open during the snapshot can have a lower position, but it is read after the snapshot.
    missing = frames.checkpoint_lazily(
        _summarize_keys(read_history(log, rows), scope)
        .join(F.broadcast(ends.select("scope", "marker.*")), "scope")
        .filter("NOT deleted AND rank < cutoff AND NOT coalesce(read_at >= cutoff OR seen_at > cutoff_time, false)")
    )
    absent = missing.count()
    if not absent:
        return _EndedSnapshots(rows)
    unloaded = read_unloaded(log, rows)
    # A message from before the snapshot does not show that its key still exists. Invalid ones have no position.
    position = f"coalesce({read_header_sql(SNAPSHOT_HEADER)}, {read_header_sql(POSITION_HEADER)})"
    held = unloaded.selectExpr("key AS held_key", f"{position} AS held_at")
    is_held = F.expr("key = held_key AND coalesce(held_at >= cutoff, true)")
    missing = frames.checkpoint_lazily(missing.join(held, is_held, "left_anti"))
    count = missing.count()
    ended = _EndedSnapshots(rows, spared=absent - count)
    if not count:
        return ended
    if not deletes:
        hazard = Hazard(
            f"A full snapshot has ended without {format_count(count, 'key')} that the topic has.",
            kind=SNAPSHOT_LACKS_KEYS,
            fix="If the source deleted those rows while no changes were captured, set the decode option"
            " snapshot.missing.keys=delete. If the snapshot covers only some rows, set it to keep.",
            examples=find_affected(missing.select("key")).examples,
        )
        return ended._replace(hazards=(hazard,))
    if unreadable := find_unreadable_keys(log, unloaded, count):
        return ended._replace(hazards=(unreadable,))
    headers = [build_header_sql(POSITION_HEADER, "position"), build_header_sql(SEEN_HEADER, "cutoff_time")]
    return ended._replace(rows=_add_tombstones(log, rows, missing, headers, "NULL"), deleted=count)


def _summarize_keys(history: DataFrame, scope: str) -> DataFrame:
    """Reduce a history to one row per key, with the greatest of each of its positions and times."""
    # A snapshot that was read at a position reflects the changes below it.
    ranked = history.filter("key IS NOT NULL").withColumn("rank", F.expr("greatest(position, read_at - 1, 0L)"))
    return (
        ranked.groupBy("partition", "key")
        .agg(
            F.expr("max_by(tombstone, arrival) AND max_by(tombstone, struct(rank, arrival))").alias("deleted"),
            F.expr("max_by(origin, if(origin IS NULL, NULL, struct(rank, arrival)))").alias("origin"),
            F.expr("max(if(truncated_at IS NULL, coalesce(logged_at, rank), -1))").alias("reach"),
            F.expr("coalesce(max(position), 0L)").alias("position"),
            *(F.max(name).alias(name) for name in ("rank", "read_at", "seen_at", "timestamp")),
        )
        .withColumn("scope", F.expr(scope))
    )


def _apply_truncates(log: TopicLog, rows: DataFrame, scope: str, *, has_truncate: bool) -> DataFrame:
    """Add a tombstone for each live key whose changes all precede the newest TRUNCATE of its table.

    A TRUNCATE is in only one Kafka partition, so earlier changes can arrive after it and later ones before it. Log
    positions therefore decide, and the tombstones record the position of the TRUNCATE for later batches.
    """
    history = read_history(log, rows)
    summaries = (
        history.filter("tombstone OR event IS NOT NULL")
        .groupBy(F.expr(scope).alias("scope"))
        .agg(
            F.expr("max(truncated_at) AS position"),
            F.expr("max_by(unix_micros(timestamp), truncated_at) AS micros"),
            F.expr("max_by(origin, truncated_at) AS origin"),
            F.expr(f"max(if(event IS NULL, NULL, {RESTARTS_SQL})) AS restarts"),
            F.expr("max_by(seen_at, truncated_at) AS seen_at"),
            F.expr(f"count_if(event = '{TRUNCATE}') > 0 AS is_new"),
            F.expr("min(if(tombstone, NULL, coalesce(logged_at, greatest(position, read_at - 1, 0L)))) AS oldest"),
        )
        .filter("position IS NOT NULL AND (is_new OR oldest < position)")
        .collect()
    )
    if not summaries and not has_truncate:
        return rows
    keys = frames.checkpoint_lazily(_summarize_keys(history, scope))
    last_source = rows.selectExpr("max(src) AS src")
    rows = rows.filter(f"event != '{TRUNCATE}' OR problem IS NOT NULL")
    rows = rows.withColumn("row_order", F.monotonically_increasing_id())  # Staging allows no gaps.
    for summary in summaries:
        cutoff = f"{summary['position']}L"
        in_table = F.col("scope").eqNullSafe(summary["scope"])
        victims = keys.filter(in_table & F.expr(f"reach < {cutoff} AND NOT deleted"))
        if summary["is_new"] and victims.isEmpty():
            victims = _find_absent_key(log, keys.filter(~in_table | F.expr(f"reach >= {cutoff}")))
        headers = [
            build_header_sql(POSITION_HEADER, f"greatest(position, {cutoff})"),
            build_header_sql(TRUNCATE_HEADER, cutoff),
            build_header_sql(SEEN_HEADER, f"bigint({summary['seen_at'] or 'NULL'})"),
        ]
        known = {"cutoff_origin": summary["origin"], "restarts": summary["restarts"]}
        victims = victims.crossJoin(F.broadcast(last_source)).withColumns(
            {name: F.lit(text).cast("string") for name, text in known.items()}
        )
        rows = _add_tombstones(log, rows, victims, headers, summary["micros"] or "NULL")
    return rows


def _truncate_by_arrival(log: TopicLog, rows: DataFrame, scope: str) -> DataFrame:
    """Add a tombstone for each live key whose last record arrived before a TRUNCATE that has no position."""
    history = read_history(log, rows)
    cutoffs = (
        history.filter(f"event = '{TRUNCATE}' AND truncated_at IS NULL")
        .groupBy(F.expr(scope).alias("scope"))
        .agg(
            F.expr("max(arrival) AS cutoff"),
            F.expr("max_by(origin, arrival) AS cutoff_origin"),
            F.expr(f"max({RESTARTS_SQL}) AS restarts"),
        )
    )
    victims = (
        history.filter("key IS NOT NULL")
        .groupBy("partition", "key")
        .agg(
            *(F.max(name).alias(name) for name in ("arrival", "position", "timestamp")),
            *(F.max_by(name, "arrival").alias(name) for name in ("tombstone", "origin")),
        )
        .withColumn("scope", F.expr(scope))
        .join(F.broadcast(cutoffs), "scope")
        .filter("NOT tombstone AND arrival < cutoff")
        .crossJoin(F.broadcast(rows.selectExpr("max(src) AS src")))
    )
    return _add_tombstones(log, rows, victims, [build_header_sql(POSITION_HEADER, "position")], "NULL")


def _add_tombstones(log: TopicLog, rows: DataFrame, keys: DataFrame, headers: list[str], micros: object) -> DataFrame:
    """Add a tombstone for each row of ``keys``, at the end of its ``src``.

    It repeats the origin (``cutoff_origin``) and the ``restarts`` of its cause, because the next append reads them from
    the newest records. Under timestamp ordering, it has the key's timestamp.
    """
    columns = {ORIGIN_HEADER: "cutoff_origin", RESTARTS_HEADER: "restarts"}
    headers = [*(f"named_struct('key', '{name}', 'value', binary({columns[name]}))" for name in columns), *headers]
    by_timestamp = log.rule.strategy == "timestamp"
    timestamp = "coalesce(timestamp, timestamp_millis(-1))" if by_timestamp else f"timestamp_micros({micros})"
    tombstones = keys.selectExpr(
        "src",
        f"{LONG_MAX}L AS block",
        "-1L AS line",
        "partition",
        "key",
        f"filter(array({', '.join(headers)}), header -> header.value IS NOT NULL) AS headers",
        f"{timestamp} AS timestamp",
        "true AS tombstone",
        f"'{DELETE}' AS event",
        "false AS unranked",
    )
    return rows.unionByName(tombstones, allowMissingColumns=True).withColumn(
        "row_order", F.monotonically_increasing_id()
    )


def _find_absent_key(log: TopicLog, taken: DataFrame) -> DataFrame:
    """Return a key with no row, whose tombstone can record a TRUNCATE that has nothing to delete yet."""
    candidates = log.spark.range(-128, 1, numPartitions=1).selectExpr(f"{_build_key_sql(log.types.key)} AS key")
    absent = candidates.join(collect_keys(log, candidates).match(taken), "key", "left_anti").limit(1)
    return absent.selectExpr(
        "CAST(NULL AS INT) AS partition", "key", "timestamp_millis(NULL) AS timestamp", "0L AS position"
    )


def _build_key_sql(key_type: DataType) -> str:
    """Return SQL that makes a key of any type from the small integer ``id``."""
    from pyspark.sql.types import StructType

    if isinstance(key_type, StructType):
        fields = (f"{_build_key_sql(field.dataType)} AS {quote_identifier(field.name)}" for field in key_type.fields)
        return f"struct({', '.join(fields)})"
    name = key_type.typeName()
    if name.startswith(("date", "timestamp")):
        return f"CAST(date_from_unix_date(int(id)) AS {format_ddl(key_type)})"
    if name == "binary":
        return "binary(string(id))"
    return f"coalesce(try_cast(id AS {format_ddl(key_type)}), CAST(0 AS {format_ddl(key_type)}))"
