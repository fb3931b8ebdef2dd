"""Compare the origins of a batch of change events with those of the topic's records.

Every record of a change event has its origin and position in headers, so the log itself remembers which table feeds it
and how far that table's positions reached. Restores, exports and copies therefore need no further state.
"""

from __future__ import annotations

import functools
import operator
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.spark_decoder import PROGRESS_SQL, list_progress
from lakelog.ingest.messages.tables import TableChoice, list_tables, parse_origin
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.log import bronze
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.tail import read_log_end
from lakelog.model.changes import (
    LOGGED_HEADER,
    ORIGIN_HEADER,
    POSITION_HEADER,
    RESTARTS_HEADER,
    REWOUND,
    SEEN_HEADER,
    SNAPSHOT_HEADER,
    TRUNCATE_HEADER,
    build_header_sql,
)
from lakelog.model.config import LONG_MAX
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import RESTARTED_POSITIONS
from lakelog.model.names import quote_literal
from lakelog.model.ordering import OrderingRule
from lakelog.model.origins import (
    CLOCK_TOLERANCE_MS,
    REMEMBERED_RESTARTS,
    ChangeSummary,
    Restart,
    ServerProgress,
    find_overtaken,
    format_restarts,
    may_have_restarted,
    parse_restarts,
)
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# About this many of the newest records are enough to know a topic's origins, unless a batch has another one.
RECENT_RECORDS = 1000
MAX_PARTITIONS_PER_QUERY = 64
POSITION_HEADERS = (POSITION_HEADER, SNAPSHOT_HEADER, TRUNCATE_HEADER, LOGGED_HEADER)
ORIGIN_SQL = f"string(try_element_at(filter(headers, header -> header.key = '{ORIGIN_HEADER}'), -1).value)"

# Given a batch's rows, returns the ``committed_at`` of the first change that would wrongly lose to an older one.
FindLostChange = Callable[[TopicLog, "DataFrame"], int | None]


@dataclass(frozen=True)
class StoredChange:
    """What the headers of a stored record say. ``arrival`` is the time of its append and its offset."""

    origin: str | None
    progress: ServerProgress
    restarts: list[Restart]
    arrival: tuple[int, int]

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> StoredChange:
        """Parse a row with the columns ``headers``, ``ms``, ``appended_ms`` and ``offset``."""
        headers = {header["key"]: bytes(header["value"] or b"") for header in row["headers"] or ()}
        numbers = {name: int.from_bytes(data, "big", signed=True) for name, data in headers.items() if len(data) == 8}
        origin = headers[ORIGIN_HEADER].decode(errors="replace") if ORIGIN_HEADER in headers else None
        # A tombstone that was made from a TRUNCATE may have the timestamp of the row that it deletes.
        seen_at = numbers.get(SEEN_HEADER, None if TRUNCATE_HEADER in headers else row["ms"])
        progress = ServerProgress(
            parse_origin(origin)[1], max(numbers.get(name, -1) for name in POSITION_HEADERS), seen_at
        )
        return cls(origin, progress, parse_restarts(headers.get(RESTARTS_HEADER)), (row["appended_ms"], row["offset"]))


def combines_tables(summary: ChangeSummary) -> bool:
    """Return whether the user feeds the topic from several tables on purpose."""
    return summary.keeps_origins or TableChoice(summary.settings.get("table", "")).allows_several


def follow_origins(log: TopicLog, request: Request, summary: ChangeSummary, find_lost: FindLostChange) -> Request:
    """Reject a second table, and rank the changes after a restart of the positions above those before it.

    The request gets the event `REWOUND` if it may end before a change that the topic has.

    Raises:
        InvalidRequest: The batch and the topic have more than one table between them, and no option allows that.

    Cost: Two metadata queries. The headers of the whole topic are scanned for the first changes from a server, and at a
    restart. After a restart, each batch takes one more Spark job.
    """
    origins = _summarize_batch(request.rows) if summary.filtered else summary.origins
    rewound = request.events | {REWOUND}
    if not origins:
        # Nothing cheap tells how far such a stream has come.
        return replace(request, events=rewound)
    # Tables that are combined on purpose may be on different servers, each with its own positions.
    find_stream = _find_stream if combines_tables(summary) else lambda origin: None
    streams = {find_stream(origin) for origin in origins}
    stored = _read_recent_changes(log)
    if stored is None:
        stored = []
    elif not streams <= {find_stream(change.origin) for change in stored if change.origin}:
        stored += _read_highest_changes(log)
    stored = [change for change in stored if change.origin]
    if summary.reached is not None and any(change.progress.position > summary.reached for change in stored):
        request = replace(request, events=rewound)
    if not combines_tables(summary):
        request = _require_one_table(log, request, TableChoice(summary.settings.get("table", "")), origins, stored)
    for stream in streams:
        batch = {origin: progress for origin, progress in origins.items() if find_stream(origin) == stream}
        earlier = [change for change in stored if find_stream(change.origin or "") == stream]
        request = _follow_restarts(log, request, batch, earlier, find_lost, takes_all=stream is None)
    return replace(request, rows=_add_seen_header(log, request.rows))


def _find_stream(origin: str) -> tuple[str | None, str] | None:
    table, server = parse_origin(origin)
    return table.database if table else None, (server or "").partition("/")[0]


def _require_one_table(
    log: TopicLog, request: Request, choice: TableChoice, origins: Iterable[str], stored: Sequence[StoredChange]
) -> Request:
    found = sorted({table for origin in origins if (table := parse_origin(origin)[0])}, key=str)
    named = [(change.arrival, table) for change in stored if (table := parse_origin(change.origin)[0])]
    current = max(named, key=operator.itemgetter(0))[1] if named else None
    combine = "To combine tables on purpose, give a pattern, such as table=*."
    if not all(_is_same_table(found[0], table) for table in found):
        # Suggest the table that the topic has, or else the one that it is named after. Any other would be a guess.
        likely = [current] if current in found else [table for table in found if table.name.lower() == log.name]
        raise InvalidRequest(
            f"{log.name}: the messages are from several tables, which would overwrite each other's rows:"
            f" {list_tables(found)}.",
            effect=NOTHING_WRITTEN,
            fix=f"Choose one with the decode option table={(likely[0] if likely else 'NAME')}. {combine}",
            tables=list(map(str, found)),
        )
    if not found or current is None or _is_same_table(current, found[0]):
        return request
    if not choice.is_selective or choice.matches(current):
        raise InvalidRequest(
            f"{log.name}: the topic has the rows of {current}, but these messages are from {found[0]}.",
            effect=NOTHING_WRITTEN,
            fix=f"Skip them with the decode option table={current}, or set table={found[0]} if the table was renamed"
            f" or moved. {combine}",
            tables=[str(current), str(found[0])],
        )
    warning = (
        f"The topic had the rows of {current}, and continues with {found[0]}. If both tables feed it, set the decode"
        " option table to a pattern that matches both."
    )
    return replace(request, warnings={**request.warnings, warning: 0})


def _is_same_table(first: TableName, second: TableName) -> bool:
    """Compare the parts that both names have. Flattened messages may lack the database and the schema."""
    return all(not one or not other or one.lower() == other.lower() for one, other in zip(first, second, strict=True))


def _follow_restarts(
    log: TopicLog,
    request: Request,
    origins: Mapping[str, Sequence[ServerProgress]],
    stored: Sequence[StoredChange],
    find_lost: FindLostChange,
    *,
    takes_all: bool,
) -> Request:
    """Shift the positions of one server's changes by its known restarts, and by any that this batch shows."""
    earlier = [change.progress for change in stored if change.progress.position >= 0 and change.progress.seen_at]
    restarts = max((change.restarts for change in stored), key=lambda known: [r.shift for r in known[-1:]], default=[])
    batch = [progress for groups in origins.values() for progress in groups]
    unshifted = max((progress.position for progress in batch), default=0)
    rows = request.rows
    hazards = []
    for _ in range(REMEMBERED_RESTARTS):
        if restarts:
            if restarts[-1].shift + unshifted > LONG_MAX:
                raise InvalidRequest(
                    f"{log.name}: the source's log positions have restarted, and there is no room to rank the new ones"
                    " above the old ones.",
                    effect=NOTHING_WRITTEN,
                    fix="Load a snapshot into a new topic.",
                )
            rows = _shift_positions(request.rows, restarts, origins, takes_all=takes_all)
            batch = [part for origin, parts in _summarize_batch(rows).items() if origin in origins for part in parts]
        since = None
        server = None
        moved = ""
        if overtaken := find_overtaken(earlier, batch):
            old, new = overtaken
            since = old.seen_at
            if old.server != new.server:
                server = old.server
                moved = f" from server {old.server} to {new.server}"
        is_suspected = server is None and may_have_restarted(earlier, batch)
        if is_suspected and (lost_at := find_lost(log, rows.filter(F.col("origin").isin(list(origins))))):
            since = lost_at - 1
        elif overtaken is None:
            break
        reached = [*earlier, *batch, *(change.progress for change in _read_highest_changes(log))]
        restarts = [*restarts, Restart(since, server, max(0, *(progress.position for progress in reached)) + 1)]
        shifted = _shift_positions(request.rows, restarts, origins, takes_all=takes_all)
        hazards.append(_describe_restart(shifted.filter(F.col("origin").isin(list(origins))), restarts[-1], moved))
    if rows is request.rows:
        return request
    return replace(request, rows=rows, hazards=(*request.hazards, *hazards))


def _describe_restart(shifted: DataFrame, restart: Restart, moved: str) -> Hazard:
    """Describe a restart. Its examples are the keys that have changed since."""
    past = shifted.filter(f"problem IS NULL AND key IS NOT NULL AND {_build_position_sql()} >= {restart.shift}L")
    return Hazard(
        f"The source's log positions went back while changes continued{moved}, as after a failover or a restore."
        " Changes may have been lost in between. The new changes are ranked above the old ones.",
        kind=RESTARTED_POSITIONS,
        fix="After this load, take a new snapshot with the decode option snapshot.missing.keys=delete.",
        examples=find_affected(past.select("key")).examples,
    )


def _shift_positions(
    rows: DataFrame, restarts: Sequence[Restart], origins: Collection[str], *, takes_all: bool
) -> DataFrame:
    """Raise the positions of the changes that are past a restart, and record the restarts in every change."""
    time = F.coalesce("committed_at", F.unix_millis("timestamp"))
    shift = F.when(F.lit(False), 0)
    for since, server, amount in reversed(restarts):
        # A changed server identifies the new changes, so the time has to be conclusive only for the old server's.
        past = [] if since is None else [time > since + (0 if server is None else CLOCK_TOLERANCE_MS)]
        if server is not None:
            past.append(F.col("origin").isin([name for name in origins if parse_origin(name)[1] != server]))
        shift = shift.when(functools.reduce(operator.or_, past, F.lit(False)), amount)
    names = ", ".join(map(quote_literal, POSITION_HEADERS))
    shifted = "unhex(lpad(hex(try_add(try_cast(conv(hex(header.value), 16, 10) AS BIGINT), shift)), 16, '0'))"
    record = f"named_struct('key', '{RESTARTS_HEADER}', 'value', X'{format_restarts(restarts).encode().hex()}')"
    headers = F.expr(
        f"array_append(transform(headers, header -> if(header.key IN ({names}),"
        f" named_struct('key', header.key, 'value', {shifted}), header)), {record})"
    )
    applies = F.col("origin").isNotNull() if takes_all else F.col("origin").isin(list(origins))
    rows = rows.withColumn("shift", shift.otherwise(0).cast("bigint"))
    return rows.withColumn("headers", F.when(applies, headers).otherwise(F.col("headers"))).drop("shift")


def _add_seen_header(log: TopicLog, rows: DataFrame) -> DataFrame:
    """Keep the time at which a change was read, in the rare case that it is not the record's timestamp."""
    differs = "seen_at IS NOT NULL"
    if log.config.text("message.timestamp.type") == "CreateTime":
        differs += " AND NOT seen_at <=> unix_millis(timestamp)"
    header = build_header_sql(SEEN_HEADER, "seen_at")
    return rows.withColumn("headers", F.expr(f"if({differs}, array_append(headers, {header}), headers)"))


def read_header_sql(name: str) -> str:
    """Return SQL for the last header of a name as an integer, which is NULL if there is none."""
    return OrderingRule("header", name).version_sql()


def _build_position_sql() -> str:
    return f"greatest({', '.join(map(read_header_sql, (POSITION_HEADER, SNAPSHOT_HEADER, TRUNCATE_HEADER)))})"


def _summarize_batch(rows: DataFrame) -> dict[str, list[ServerProgress]]:
    position = f"if(problem IS NULL, {_build_position_sql()}, NULL) AS position"
    groups = (
        rows.filter("origin IS NOT NULL")
        .selectExpr("origin", position, "seen_at", "committed_at")
        .groupBy("origin")
        .agg(*map(F.expr, PROGRESS_SQL))
    )
    return {row["origin"]: list_progress(row) for row in groups.collect()}


def _read_recent_changes(log: TopicLog) -> list[StoredChange] | None:
    """Read the newest records of the log, or return None if it has never had any."""
    reader = open_log(log)
    ends = [(end, index) for index, end in read_log_end(log, bronze=reader).ends().items() if end]
    if not ends:
        return None
    ends = sorted(ends)[-MAX_PARTITIONS_PER_QUERY:]
    count = RECENT_RECORDS // len(ends)
    ranges = " OR ".join(f"(`partition` = {index} AND `offset` >= {end - count})" for end, index in ends)
    rows = reader.select(
        "SELECT headers, unix_millis(`timestamp`) AS ms, unix_millis(appended_at) AS appended_ms, `offset` FROM t"  # noqa: S608
        f" WHERE segment >= 0 AND control IS NULL AND `offset` >= {ends[0][0] - count} AND ({ranges})"
    )
    return list(map(StoredChange.of, rows))


def _read_highest_changes(log: TopicLog) -> list[StoredChange]:
    """Read the record with the highest position of each origin, from the log and the latest table."""
    columns = ("unix_millis(timestamp) AS ms", "offset", "0L AS appended_ms")
    latest = tables.read(log.spark, log.silver).filter("bucket >= 0")
    remembered = f"array({build_header_sql(POSITION_HEADER, build_remembered_sql(log, latest))})"
    rows = (
        bronze.read_records(log)
        .selectExpr("headers", *columns)
        .unionByName(latest.selectExpr(f"coalesce(headers, {remembered}) AS headers", *columns))
        .groupBy(F.expr(ORIGIN_SQL).alias("origin"))
        .agg(F.expr(f"max_by(struct(headers, ms, offset, appended_ms), coalesce({_build_position_sql()}, -1)) AS top"))
    )
    return [StoredChange.of(row["top"].asDict()) for row in rows.collect()]


def build_remembered_sql(log: TopicLog, latest: DataFrame) -> str:
    """Return SQL for the position that the latest table keeps for a cleaned tombstone, which has no headers."""
    has_positions = log.rule.header == POSITION_HEADER and latest.schema["version"].dataType.typeName() == "long"
    return "if(control IS NULL, NULL, version)" if has_positions else "CAST(NULL AS BIGINT)"
