"""Query: ``sql``, ``latest``, ``get``, ``history``, ``explain`` and ``what-if``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated

import typer

from lakelog.cli.console import output, reports, rows
from lakelog.cli.console.context import (
    CommandContext,
    Engine,
    FormatOption,
    Limit,
    SqlCommand,
    TopicArgument,
    register_command,
)
from lakelog.cli.console.input import open_stdin, parse_key, parse_settings, require_choice
from lakelog.errors import InvalidRequest, LakelogError, LakelogWarning, NotFound
from lakelog.model.hints import cli_hint
from lakelog.model.point_in_time import is_snapshot_reference, parse_published_version, parse_version_or_time
from lakelog.model.queries import classify_statement
from lakelog.model.warning import redirect_warnings, warn

commands = typer.Typer()
# When rows are streamed, PySpark raises a Java error, with the query's own error among its causes.
QUERY_ERROR_CAUSE = re.compile(
    r"\bSpark(?:Arithmetic|ArrayIndexOutOfBounds|DateTime|IllegalArgument|NumberFormat|Runtime)Exception: (\[.+)"
)
At = Annotated[
    str | None,
    typer.Option(
        "--at", metavar="POINT", help="Read as of a snapshot name, a version, published:N, or a time (ISO 8601, UTC)."
    ),
]
Fresh = Annotated[bool, typer.Option("--fresh", help="Include records that are not merged yet.")]


@register_command(commands, example='lakelog sql "SELECT * FROM orders"', kind=SqlCommand)
def sql(
    call: CommandContext,
    query: Annotated[
        str,
        typer.Argument(
            metavar="QUERY", help="One SELECT, WITH, VALUES, SHOW, DESCRIBE or EXPLAIN; - reads it from stdin."
        ),
    ],
    at: At = None,
    format: FormatOption = "table",
    limit: Limit = None,
    engine: Annotated[
        str,
        typer.Option(
            metavar="spark|duckdb", help='SQL engine. duckdb needs no Java and uses its own dialect (quote "offset").'
        ),
    ] = "spark",
) -> None:
    """Run an SQL query on the lake's topics.

    A topic named orders has the views orders (live rows), orders_deleted (tombstones), orders_log (log records),
    orders_fresh (live rows including unmerged records) and orders_history (every value of each key). --at does not
    apply to orders_log, and cannot be used with the last two. Delta's DESCRIBE HISTORY, VERSION AS OF and
    TIMESTAMP AS OF work on a topic. orders_published is its published table.
    """
    _check_at(at)
    if query == "-":
        call.require_stdin_available([query])
        query = open_stdin().read().removeprefix("\ufeff")
    _, keyword = classify_statement(query)
    require_choice("--engine", engine, ("spark", "duckdb"))
    lake = call.lake() if engine == "spark" else call.open_for_reading(engine="native")
    if at is not None and (at.isdecimal() or parse_published_version(at) is not None) and len(lake.topics()) > 1:
        raise InvalidRequest(
            f"--at {at}: each topic has its own version numbers. Pass a time, write VERSION AS OF '{at}' after"
            f" the topic's name, or read one topic with {cli_hint('latest', 'TOPIC', at=at)}."
        )
    with _defer_warnings(), output.show_spinner("querying"), _translate_query_errors(engine), lake.reading(at):
        result = lake.sql(query, at=at, engine=engine)
        if keyword == "EXPLAIN" and format == "table" and not call.json:
            # The plan is multi-line text in the last column.
            return output.print_line("\n".join(str(row[-1]).rstrip() for row in result.collect()))
        rows.print_frame(
            result,
            format,
            limit=limit,
            whole=call.json,
            more="" if call.signals.ends_session else rows.QUERY_LIMIT_HINT,
        )


@register_command(commands, example="lakelog latest orders --at 1")
def latest(
    call: CommandContext,
    topic: TopicArgument,
    at: At = None,
    deleted: Annotated[bool, typer.Option("--deleted", help="Show tombstones instead of live rows.")] = False,
    fresh: Fresh = False,
    format: FormatOption = "table",
    limit: Limit = None,
    engine: Engine = "auto",
) -> None:
    """Show the latest row for each key, in offset order."""
    _check_at(at)
    source = call.open_for_reading([topic], engine).topic(topic)
    with source.reading(at):
        result = (source.deleted if deleted else source.latest)(at, fresh=fresh).orderBy("_partition", "_offset")
        rows.print_frame(result, format, limit=limit, whole=call.json)


@register_command(commands, example="lakelog get orders 1001 1002 --fresh")
def get(
    call: CommandContext,
    topic: TopicArgument,
    keys: Annotated[
        list[str], typer.Argument(metavar="KEY...", help="The keys. Write a key with several fields as JSON.")
    ],
    at: At = None,
    fresh: Fresh = False,
    format: FormatOption = "table",
    engine: Engine = "auto",
) -> None:
    """Look up the latest rows of some keys.

    Keys that are deleted or unknown have no row. If none has a row, the exit code is 5.
    """
    _check_at(at)
    source = call.open_for_reading([topic], engine).topic(topic)
    with source.reading(at):
        result = source.get_many([parse_key(key, source) for key in keys], at, fresh=fresh)
        count = result.count()
        if not count:
            subject = f"the key {keys[0]}" if len(keys) == 1 else f"any of the {len(keys)} keys"
            hint = "" if fresh or at is not None else " Add --fresh to include records that are not merged yet."
            raise NotFound(f"{topic}: there is no live row for {subject}.{hint}", name="KEY_NOT_FOUND")
        rows.print_frame(result.orderBy("_partition", "_offset"), format, limit=count, whole=call.json)


@register_command(commands, example="lakelog history orders 1001")
def history(
    call: CommandContext,
    topic: TopicArgument,
    key: Annotated[
        str | None, typer.Argument(metavar="[KEY]", help="Only this key. Write a key with several fields as JSON.")
    ] = None,
    fresh: Fresh = False,
    format: FormatOption = "table",
    limit: Limit = None,
    engine: Engine = "auto",
) -> None:
    """Show every value of each key, and when it was valid.

    The history (SCD type 2) follows the topic's ordering rule. Set history.keep=true to keep it from the cleaner.
    """
    source = call.open_for_reading([topic], engine).topic(topic)
    with _defer_warnings(), source.reading():
        result = source.history(parse_key(key, source), fresh=fresh, ordered=True)
        rows.print_frame(result, format, limit=limit, whole=call.json)


@contextmanager
def _defer_warnings() -> Iterator[None]:
    """Show warnings after the result, where a long one does not scroll them away."""
    caught: list[LakelogWarning] = []
    try:
        with redirect_warnings(caught.append):
            yield
    finally:
        for warning in caught:
            warn(str(warning))


@contextmanager
def _translate_query_errors(engine: str) -> Iterator[None]:
    """Report errors in the user's SQL as INVALID_QUERY instead of as unexpected errors."""
    if engine == "duckdb":
        yield
        return
    from pyspark import errors

    query_errors = (
        errors.AnalysisException,
        errors.ArithmeticException,
        errors.ArrayIndexOutOfBoundsException,
        errors.DateTimeException,
        errors.IllegalArgumentException,
        errors.NumberFormatException,
        errors.SparkRuntimeException,
    )
    try:
        yield
    except query_errors as error:
        first_line = next(iter(str(error).strip().splitlines()), "")
        raise InvalidRequest(f"Invalid query: {first_line}", name="INVALID_QUERY") from error
    except Exception as error:
        cause = None if isinstance(error, LakelogError) else QUERY_ERROR_CAUSE.search(str(error))
        if cause is None:
            raise
        raise InvalidRequest(f"Invalid query: {cause[1]}", name="INVALID_QUERY") from error


def _check_at(at: str | None) -> None:
    from lakelog.api.binding.lake_context import system_clock

    if not is_snapshot_reference(at) and parse_published_version(at) is None:
        try:
            parse_version_or_time(at, now=system_clock())
        except InvalidRequest as error:
            raise InvalidRequest(f"--at {error}") from error


Rule = Annotated[
    list[str] | None,
    typer.Option("--if", metavar="NAME=VALUE", help="A setting of a hypothetical ordering rule; may be repeated."),
]


@register_command(
    commands, example="lakelog explain orders 1017\n  lakelog explain orders 1017 --if compaction.strategy=timestamp"
)
def explain(
    call: CommandContext,
    topic: TopicArgument,
    key: Annotated[str, typer.Argument(metavar="KEY", help="The key. Use JSON for keys that are not strings.")],
    rule: Rule = None,
) -> None:
    """Show a key's records and why the latest one won.

    Lists every record of the key in the log, why it was superseded, and what the cleaner will do with it.
    """
    source = call.lake([topic]).topic(topic)
    call.print_result(
        source.explain(parse_key(key, source), settings=parse_settings(rule, "--if")), reports.print_explained
    )


@register_command(commands, example="lakelog what-if orders --if compaction.strategy=timestamp")
def what_if(call: CommandContext, topic: TopicArgument, rule: Rule = None) -> None:
    """Preview which keys another ordering rule would change."""
    settings = parse_settings(rule, "--if")
    if not settings:
        raise InvalidRequest(
            "No rule to compare. Pass --if NAME=VALUE, for example --if compaction.strategy=timestamp."
        )
    with output.show_spinner(f"{topic}: comparing the rules"):
        result = call.lake([topic]).topic(topic).what_if(settings)
    call.print_result(result, reports.print_what_if)
