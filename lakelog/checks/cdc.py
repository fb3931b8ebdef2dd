"""Resolve the database change events whose effect depends on the topic's ordering rule or on its earlier records.

The result consists of ordinary records and tombstones, so merges, cleaning and readers need no special cases.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.checks.cdc_history import (
    Reach,
    join_in_order,
    look_up_history,
    read_history,
    read_key_histories,
    set_positions,
)
from lakelog.checks.cdc_order import REDELIVERED, drop_redelivered, raise_waiting_inserts
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.lookup import collect_keys
from lakelog.log.origins import combines_tables, follow_origins, read_header_sql
from lakelog.log.unloaded_keys import find_unreadable_keys, read_unloaded
from lakelog.metadata.tail import read_log_end
from lakelog.model.changes import (
    CHANGE,
    DELETE,
    INSERTED,
    LOADED_HEADER,
    LOGGED_HEADER,
    ORIGIN_HEADER,
    POSITION_HEADER,
    POSITIONED,
    REKEYED,
    RESTARTS_HEADER,
    REWOUND,
    SEEN_HEADER,
    SNAPSHOT,
    SNAPSHOT_END,
    SNAPSHOT_HEADER,
    STARTED_HEADER,
    TOMBSTONE,
    TRUNCATE,
    TRUNCATE_HEADER,
    TRUNCATING,
    UNPOSITIONED,
    UNPOSITIONED_END,
    UNPOSITIONED_TRUNCATE,
    UNSEQUENCED,
    build_header_sql,
)
from lakelog.model.config import LONG_MAX
from lakelog.model.hazards import Hazard, allow_hint, is_reported
from lakelog.model.input_settings import REPEATED_INSERT, SNAPSHOT_LACKS_KEYS, UNORDERED_PARTITIONS, tag_hazard
from lakelog.model.names import quote_identifier
from lakelog.model.records import format_ddl
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

# An origin without its server.
TABLE_SQL = "to_json(slice(from_json(origin, 'ARRAY<STRING>'), 1, 3))"
RESTARTS_SQL = f"string(try_element_at(filter(headers, header -> header.key = '{RESTARTS_HEADER}'), -1).value)"
SPARED_KEYS = "Keys that the snapshot did not load keep their old rows, because they have a quarantined message."
NO_POSITIONS = (
    "Some changes have no log position, so they are ordered by arrival. To recognize redelivered ones, set the decode"
    " option position.field, or add.fields=op,source.lsn,source.sequence in ExtractNewRecordState."
)
NO_START = "A snapshot has neither log positions nor a first row, so the keys that it lacks were not deleted."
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
    lacks_start: bool = False


def resolve_changes(log: TopicLog, request: Request) -> Request:
    """Rank the records of a decoded request, and turn a TRUNCATE or the end of a snapshot into tombstones.

    The decoder adds the columns ``event``, ``unranked``, ``origin``, ``committed_at`` and ``seen_at``. Requests from
    other sources are returned unchanged.

    Raises:
        InvalidConfig: The topic is ordered by log position, but expects another header encoding.
        InvalidRequest: See `follow_origins`.

    Cost: That of `follow_origins` for ordinary changes. The keys of snapshot rows, unpaired tombstones, and `REKEYED`,
    `INSERTED` or `UNSEQUENCED` changes are looked up, and those of a `REWOUND` batch unless positions order it.
    The keys and headers of the whole log and latest table are scanned for the end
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
        if "marks" in rows.columns:
            _add_examples(rows, hazards)
        if not by_position and request.events >= {POSITIONED, REWOUND} and request.mirrored is None:
            rows, repeated = drop_redelivered(log, frames.checkpoint_lazily(rows), summary.records)
            if repeated:
                warnings[REDELIVERED] = repeated
        if by_position and UNSEQUENCED in summary.marks:
            rows = raise_waiting_inserts(log, frames.checkpoint_lazily(rows), summary.records)
        # Among combined tables, a TRUNCATE or a snapshot concerns only the keys that were last changed in its table.
        scope = TABLE_SQL if combines_tables(summary) else "''"
        if SNAPSHOT_END in events:
            rows = frames.checkpoint_lazily(rows)
            mode = summary.settings.get("snapshot.missing.keys")
            is_first_load = CHANGE not in events and not any(read_log_end(log).ends().values())
            ended = _end_snapshots(
                log,
                rows,
                scope,
                deletes=mode == "delete",
                is_first_load=is_first_load,
                by_time=UNPOSITIONED_END in events,
            )
            rows = ended.rows
            if mode == "warn":
                warnings |= {hazard.describe(): 0 for hazard in ended.hazards}
            else:
                hazards += ended.hazards
            if ended.lacks_start:
                warnings[NO_START] = 0
            if ended.spared:
                warnings[SPARED_KEYS] = ended.spared
            if ended.deleted and request.offsets:
                warnings[DELETED_KEYS] = ended.deleted
        if rule.strategy == "column" and rule.barriers and DELETE in events:
            rows = _clear_delete_versions(log, rows)
        if by_position and REKEYED in summary.marks:
            rows = frames.checkpoint_lazily(rows)
            hazards += _describe_unordered_changes(rows)
            rows = _break_ties(log, rows, summary.records)
        by_timestamp = rule.strategy == "timestamp" and request.mirrored is None
        if (by_position and events & {SNAPSHOT, TOMBSTONE, UNPOSITIONED}) or (by_timestamp and TOMBSTONE in events):
            reach = Reach.FROM_HIGHEST if TOMBSTONE in events else Reach.HIGHEST_POSITION
            rows = _inherit_versions(log, frames.checkpoint_lazily(rows), summary.records, reach)
        if UNPOSITIONED_TRUNCATE in events:
            rows, doubts = _truncate_by_arrival(log, frames.checkpoint_lazily(rows), scope, is_kafka=request.offsets)
            hazards += doubts
        if TRUNCATING in events:
            rows = _apply_truncates(log, frames.checkpoint_lazily(rows), scope, has_truncate=TRUNCATE in events)
        if by_position and UNPOSITIONED in events:
            warnings[NO_POSITIONS] = 0
        if INSERTED in summary.marks and is_reported(log.config, REPEATED_INSERT):
            rows = frames.checkpoint_lazily(rows)
            hazards += _find_repeated_inserts(log, rows)
    repeatable = request.repeatable and rows is request.rows
    return replace(request, rows=rows, warnings=warnings, hazards=hazards, repeatable=repeatable)


def _add_examples(rows: DataFrame, hazards: tuple[Hazard, ...]) -> None:
    """Give the decoder's hazards their keys. Only here are those as the topic stores them, after any mapping."""
    for hazard in hazards:
        marked = rows.filter(F.array_contains("marks", tag_hazard(hazard.kind, hazard)) & F.col("key").isNotNull())
        hazard.examples = hazard.examples or find_affected(marked.select("key")).examples


def _clear_delete_versions(log: TopicLog, rows: DataFrame) -> DataFrame:
    """Make deletes unversioned, so that they win by offset. The version of a deleted row may be a placeholder."""
    cleared = F.col("value")
    for name in log.rule.columns:
        cleared = cleared.withField(quote_identifier(name), F.when(F.col("event") != DELETE, F.col("value")[name]))
    return rows.withColumn("value", cleared)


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
    joined = join_in_order(rows, inherited, records)
    if not by_position:
        # -1 is Kafka's "no timestamp". It is the lowest rank, and retention treats it as the time of the append.
        timestamp = f"if({inherits}, coalesce(inherited, timestamp_millis(-1)), timestamp)"
        return joined.withColumn("timestamp", F.expr(timestamp)).drop("inherited")
    return set_positions(joined, inherits, "coalesce(inherited, 0L)").drop("inherited")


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
    joined = join_in_order(rows, overtaken, records)
    return set_positions(joined, "lowered IS NOT NULL", "lowered").drop("lowered")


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


def _find_lost_change(log: TopicLog, rows: DataFrame) -> int | None:
    """Return the ``committed_at`` of the first new change that has a lower position than an older one of its key.

    The changes of a key arrive in order, and a redelivered one repeats a position, so this proves a restart.
    """
    is_first = "row_number() OVER (PARTITION BY partition, key, position ORDER BY arrival) = 1"
    lost = (
        read_key_histories(log, rows, rows, Reach.ALL)
        .withColumn("is_first", F.expr(is_first))
        .filter("NOT unranked AND is_first AND position < top.position AND seen_at > top.seen_at")
    )
    first: int | None = rows.join(lost, "row_order", "left_semi").selectExpr("min(committed_at)").collect()[0][0]
    return first


def _find_repeated_inserts(log: TopicLog, rows: DataFrame) -> tuple[Hazard, ...]:
    """Return a hazard for new inserts of live keys: the only trace of a TRUNCATE that the tool did not send."""
    inserts = rows.filter(f"array_contains(marks, '{INSERTED}') AND problem IS NULL AND NOT tombstone")
    # A redelivered insert is not later. One that a bootstrap has already read is not later in time, whatever position
    # the bootstrap's row has inherited.
    has_positions = "top.position > 0 AND NOT top.is_loaded AND position IS NOT NULL"
    is_later = f"if({has_positions}, position > top.position, seen_at > top.seen_at)"
    reach = Reach.FROM_HIGHEST if log.rule.header == POSITION_HEADER else Reach.ALL
    repeated = (
        read_key_histories(log, rows, inserts, reach)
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


def _end_snapshots(
    log: TopicLog, rows: DataFrame, scope: str, *, deletes: bool, is_first_load: bool, by_time: bool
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
    history = read_history(log, rows)
    ends = ends.select("scope", "marker.*")
    keys = _summarize_keys(history, scope).filter("NOT deleted").join(F.broadcast(ends), "scope")
    # A transaction that was open during the snapshot can have a lower position, but it is read after the snapshot.
    missing = keys.filter("rank < cutoff AND NOT coalesce(read_at >= cutoff OR seen_at > cutoff_time, false)")
    lacks_start = False
    if by_time:
        starts = frames.checkpoint_lazily(_find_starts(history, ends, scope))
        lacks_start = deletes and starts.isEmpty()
        missing = missing.unionByName(_select_earlier_keys(history, keys.join(F.broadcast(starts), "scope")))
    missing = frames.checkpoint_lazily(missing)
    absent = missing.count()
    if not absent:
        return _EndedSnapshots(rows, lacks_start=lacks_start)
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


def _find_starts(history: DataFrame, ends: DataFrame, scope: str) -> DataFrame:
    """Return the ``start`` of each snapshot that ends without a position: the time and arrival of its first row."""
    firsts = history.selectExpr(f"{scope} AS scope", f"{read_header_sql(STARTED_HEADER)} AS started_at", "arrival")
    return (
        firsts.join(F.broadcast(ends.filter("cutoff IS NULL")), "scope")
        .filter("started_at <= coalesce(cutoff_time, started_at)")
        .groupBy("scope")
        .agg(F.expr("max(struct(started_at, arrival)) AS start"))
    )


def _select_earlier_keys(history: DataFrame, keys: DataFrame) -> DataFrame:
    """Keep the keys that have had no message since their ``start``."""
    read = f"max(greatest(seen_at, {read_header_sql(LOADED_HEADER)})) AS last_read"
    last = history.groupBy("partition", "key").agg(F.expr(read), F.expr("max(arrival) AS last_arrival"))
    is_later = "last_read >= start.started_at OR (last_arrival.new AND last_arrival > start.arrival)"
    earlier = keys.join(last, ["partition", "key"]).filter(f"NOT coalesce({is_later}, false)")
    return earlier.drop("start", "last_read", "last_arrival")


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


def _truncate_by_arrival(
    log: TopicLog, rows: DataFrame, scope: str, *, is_kafka: bool
) -> tuple[DataFrame, tuple[Hazard, ...]]:
    """Add a tombstone for each live key whose last record precedes a TRUNCATE that has no position.

    The order of arrival decides, except between Kafka partitions. There timestamps do, and a tie is a hazard.
    """
    history = read_history(log, rows)
    cutoffs = (
        history.filter(f"event = '{TRUNCATE}' AND truncated_at IS NULL")
        .groupBy(F.expr(scope).alias("scope"))
        .agg(
            F.expr("max(arrival) AS cutoff"),
            F.expr("max_by(timestamp, arrival) AS cutoff_time"),
            F.expr("max_by(origin, arrival) AS cutoff_origin"),
            F.expr(f"max({RESTARTS_SQL}) AS restarts"),
        )
    )
    keys = (
        history.filter("key IS NOT NULL")
        .groupBy("partition", "key")
        .agg(
            *(F.max(name).alias(name) for name in ("arrival", "position", "timestamp")),
            *(F.max_by(name, "arrival").alias(name) for name in ("tombstone", "origin")),
        )
        .withColumn("scope", F.expr(scope))
        .join(F.broadcast(cutoffs), "scope")
        .filter("NOT tombstone")
    )
    is_earlier = F.expr("arrival < cutoff")
    hazards = []
    if is_kafka:
        keys = frames.checkpoint_lazily(keys)
        is_apart = F.expr("arrival.new AND arrival.src != cutoff.src")
        is_dated = F.expr("coalesce(timestamp != cutoff_time, false)")
        is_earlier = F.when(is_apart & is_dated, F.expr("timestamp < cutoff_time")).otherwise(is_earlier)
        tied = find_affected(keys.filter(is_apart & ~is_dated).select("key"))
        if tied.count:
            problem = (
                f"A TRUNCATE without a log position has the timestamp of {format_count(tied.count, 'row')} in another"
                " Kafka partition, so it is unknown which came first."
            )
            fix = "Load the whole table again after this load, and keep its messages in one partition."
            hazards.append(Hazard(problem, kind=UNORDERED_PARTITIONS, fix=fix, examples=tied.examples))
    victims = keys.filter(is_earlier).crossJoin(F.broadcast(rows.selectExpr("max(src) AS src")))
    headers = [build_header_sql(POSITION_HEADER, "position")]
    return _add_tombstones(log, rows, victims, headers, "NULL"), tuple(hazards)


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
