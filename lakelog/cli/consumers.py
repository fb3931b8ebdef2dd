"""Consume the log: ``read``, ``changes``, ``commit`` and ``lag``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.cli.console import output, rows, status
from lakelog.cli.console.context import (
    CommandContext,
    Engine,
    FormatOption,
    Limit,
    TopicArgument,
    TopicsOrAll,
    register_command,
)
from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import list_names
from lakelog.model.names import quote_identifier
from lakelog.model.point_in_time import parse_timestamp
from lakelog.model.results import Committed, Lag, Position

if TYPE_CHECKING:
    from lakelog.api.topic import Topic

commands = typer.Typer()
FOLLOW_BATCH_SIZE = 10_000
POLL_SECONDS = 1.0


@register_command(commands, example="lakelog read orders --offset 0 --limit 10")
def read(
    call: CommandContext,
    topic: TopicArgument,
    partition: Annotated[int | None, typer.Option(min=0, help="Only this partition.")] = None,
    offset: Annotated[
        int | None, typer.Option(min=0, help="Start at the first record at or above this offset.")
    ] = None,
    since: Annotated[
        str | None,
        typer.Option(metavar="POSITION|TIME|start|end", help="Read from this position, then print the next position."),
    ] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Keep printing new records until interrupted or --limit is reached.")
    ] = False,
    limit: Limit = None,
    format: FormatOption = "table",
    engine: Engine = "auto",
) -> None:
    """Show the log's records by partition and offset.

    --format json prints records that append can read back. --json also includes their offset and epoch.
    """
    from lakelog.storage.tables import translate_errors

    if (follow or since is not None) and (partition is not None or offset is not None):
        raise InvalidRequest("--since and --follow read all partitions. Remove --partition and --offset.")
    if (follow or since is not None) and limit == 0:
        raise InvalidRequest("--limit 0: must be at least 1 with --since or --follow.")
    if follow and call.json:
        raise InvalidRequest("--follow cannot be combined with --json. Use --format json for one object per line.")
    if since is not None:
        _check_position(since, "--since")
    if follow or since is not None:
        # Positions are validated by Spark.
        from lakelog.cli.console.root import require_spark_engine

        engine = require_spark_engine(engine, "--since and --follow")
    source = call.open_for_reading([topic], engine).topic(topic)
    with translate_errors(topic):
        if follow:
            return _follow(source, resolve_position(source, since or "end"), format, limit)
        if since is not None:
            return _print_since(source, resolve_position(source, since), format, limit, whole=call.json)
        return _print_records(
            source.read(partition=partition, offset=offset, limit=limit), format, limit, whole=call.json
        )


def _check_position(text: str, option: str) -> None:
    """Reject an invalid position before Spark starts. ``option`` names the argument in the error."""
    if text not in ("start", "end") and not text.lstrip().startswith("{"):
        parse_timestamp(text, what=option, also=", a position, start or end")


def resolve_position(topic: Topic, text: str) -> Position:
    """Resolve a position given as JSON, a time, ``start`` or ``end``."""
    if text in ("start", "end"):
        return topic.start() if text == "start" else topic.position()
    return Position.from_json(text) if text.lstrip().startswith("{") else topic.offset_for(text)


def _print_since(topic: Topic, position: Position, format: str, limit: int | None, *, whole: bool) -> None:
    if limit is None and format == "table" and not whole:
        limit = rows.TABLE_ROWS
    batch = topic.read(since=position, max_records=limit)
    if whole:
        return output.print_json(
            {"records": list(rows.iter_records(batch.records, placed=True)), "next": batch.next.to_dict()}
        )
    _print_records(batch.records, format, limit, whole=False)
    return output.print_message(f"next: {batch.next.to_json()}")


def _follow(topic: Topic, position: Position, format: str, limit: int | None) -> None:
    remaining = limit
    while remaining is None or remaining > 0:
        for batch in topic.follow(
            position,
            max_records=FOLLOW_BATCH_SIZE if remaining is None else min(FOLLOW_BATCH_SIZE, remaining),
            wait=POLL_SECONDS,
        ):
            _print_records(batch.records, format, FOLLOW_BATCH_SIZE, whole=False)
            position = batch.next
            if remaining is not None:
                # The limit counts offsets, so a cleaned log yields fewer records.
                remaining -= sum(position.offsets.values()) - sum(batch.position.offsets.values())
                break
    output.print_message(f"next: {position.to_json()}")


def _print_records(records: Any, format: str, limit: int | None, *, whole: bool) -> None:
    if whole:
        output.print_json({"records": list(rows.iter_records(records, placed=True))})
    elif format == "json":
        for record in rows.iter_records(records):
            output.print_json(record)
    else:
        rows.print_frame(records, format, limit=limit)


@register_command(commands, example="lakelog changes orders --since before-migration")
def changes(
    call: CommandContext,
    topic: TopicArgument,
    since: Annotated[str, typer.Option(metavar="POINT", help="Start after this snapshot, table version or time.")],
    until: Annotated[str, typer.Option(metavar="POINT", help="The last point to include.")] = "now",
    format: FormatOption = "table",
    limit: Limit = None,
) -> None:
    """Show the change feed of the latest table."""
    source = call.lake([topic]).topic(topic)
    with source.reading(since, until):
        feed = source.changes(since, until)
        key = map(quote_identifier, list_names("key", source.types.key))
        ordered = feed.orderBy("_commit_version", "_partition", *key, feed["_change_type"].desc())
        rows.print_frame(ordered, format, limit=limit, whole=call.json)


@register_command(commands, example="lakelog commit orders billing")
def commit(
    call: CommandContext,
    topic: TopicArgument,
    group: Annotated[str, typer.Argument(metavar="GROUP", help="Consumer group name.")],
    position: Annotated[
        str, typer.Argument(metavar="POSITION|TIME|start|end", help="The position, as printed by read --since.")
    ] = "end",
    forget: Annotated[bool, typer.Option("--forget", help="Unregister the group instead.")] = False,
) -> None:
    """Commit a consumer group's position.

    The log is not truncated past a committed position until that position expires.
    """
    if not forget:
        _check_position(position, "POSITION")
    source = call.lake([topic]).topic(topic)
    if forget:
        was_registered = source.forget(group)
        if call.json:
            return output.print_json({"topic": topic, "group": group, "forgotten": was_registered})
        return output.print_line(
            f"{topic}: the group {group} {'is no longer registered' if was_registered else 'was not registered'}"
        )
    return call.print_result(source.commit(group, resolve_position(source, position)), _print_committed)


def _print_committed(result: Committed) -> None:
    offsets = ", ".join(f"{index}: {offset}" for index, offset in result.position.offsets.items())
    retention = output.format_duration(result.expires_ms - result.committed_ms)
    output.print_line(
        f"{result.topic}: the group {result.group} is at {offsets} of epoch {result.position.epoch};"
        f" the log will not be truncated past it for {retention}"
    )


@register_command(commands, example="lakelog lag orders")
def lag(
    call: CommandContext,
    topic: TopicsOrAll = None,
    cleaning: Annotated[
        bool, typer.Option("--cleaning", help="Also show the cleaner's pending work (slower).")
    ] = False,
    engine: Engine = "auto",
) -> None:
    """Show how far each consumer group is behind the log end."""
    lake = call.open_for_reading(topic or (), engine)
    results = status.read_each_topic(lake, topic or (), lambda item: item.lag(cleaning=cleaning), engine)
    lags = [item for item in results if not isinstance(item, status.TopicFailure)]
    failures = [item for item in results if isinstance(item, status.TopicFailure)]
    if topic and failures:
        raise failures[0].error
    if call.json:
        output.print_json({"root": lake.root, "topics": [item.to_dict() for item in lags + failures]})
    else:
        columns = ["topic", "group", "position", "behind", "records", "waiting", "state", "expires in"]
        output.print_table(columns, [row for item in lags for row in _build_lag_rows(item, lake.clock())])
        for item in lags:
            if item.cleaning is not None:
                output.print_line(f"{item.topic}: {status.describe_cleaning(item.cleaning)}.")
        for failure in failures:
            output.print_error(failure.error.name, failure.error)
    if failures:
        raise typer.Exit(failures[0].error.exit_code)


def _build_lag_rows(lag: Lag, now: int) -> list[list[Any]]:
    return [
        [
            lag.topic,
            group.group,
            ", ".join(f"{index}: {offset}" for index, offset in group.position.offsets.items()),
            sum(group.offsets.values()),
            group.records,
            output.format_duration(group.age_ms),
            group.answer,
            "-" if group.expired else output.format_duration(group.expires_ms - now),
        ]
        for group in lag.groups
    ]
