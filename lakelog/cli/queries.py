"""The commands that query and verify the latest table: ``sql``, ``latest``, ``get``, ``history`` and ``verify``."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Annotated

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import (
    CommandContext,
    Engine,
    FormatOption,
    Limit,
    SqlCommand,
    TopicArgument,
    register_command,
)
from lakelog.errors import Damaged, IncompleteHistoryWarning, InvalidRequest, NotFound
from lakelog.job.placeholders import fill_topic
from lakelog.model.config import did_you_mean

At = Annotated[
    str | None,
    typer.Option(
        "--at", metavar="POINT", help="Read as of a snapshot name, a silver version, or a time (ISO 8601, UTC)."
    ),
]
Fresh = Annotated[bool, typer.Option("--fresh", help="Include records that are not merged yet.")]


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
    apply to orders_log, and cannot be used with the last two.
    """
    from lakelog.cli.console import rows
    from lakelog.cli.console.input import open_stdin
    from lakelog.model.queries import classify_statement

    output.validate_format(format)
    _check_at(at)
    if query == "-":
        call.require_stdin_available([query])
        query = open_stdin().read().removeprefix("\ufeff")
    _, keyword = classify_statement(query)
    if engine not in ("spark", "duckdb"):
        raise InvalidRequest(
            f"--engine {engine}: must be one of spark, duckdb.{did_you_mean(engine, ('spark', 'duckdb'))}"
        )
    lake = call.lake() if engine == "spark" else call.open_for_reading(engine="native")
    if at is not None and at.isdecimal() and len(lake.topics()) > 1:
        raise InvalidRequest(
            f"--at {at}: each topic has its own version numbers. Pass a time, or read one topic with"
            f" `lakelog latest TOPIC --at {at}`."
        )
    with _print_history_warnings(), output.show_spinner("querying"), _translate_query_errors(engine), lake.reading(at):
        result = lake.sql(query, at=at, engine=engine)
        if keyword == "EXPLAIN" and format == "table" and not call.json:
            return rows.print_plan(result)
        rows.print_frame(
            result,
            format,
            limit=limit,
            whole=call.json,
            more="" if call.signals.ends_session else rows.QUERY_LIMIT_HINT,
        )
    return None


def latest(
    call: CommandContext,
    topic: TopicArgument,
    at: At = None,
    deleted: Annotated[bool, typer.Option(help="Show tombstones instead of live rows.")] = False,
    fresh: Fresh = False,
    format: FormatOption = "table",
    limit: Limit = None,
    engine: Engine = "auto",
) -> None:
    """Show the latest row for each key, in offset order."""
    from lakelog.cli.console import rows

    output.validate_format(format)
    _check_at(at)
    source = call.open_for_reading([topic], engine).topic(topic)
    with source.reading(at):
        result = (source.deleted if deleted else source.latest)(at, fresh=fresh).orderBy("_partition", "_offset")
        rows.print_frame(result, format, limit=limit, whole=call.json)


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
    from lakelog.cli.console import rows
    from lakelog.cli.console.input import parse_key

    output.validate_format(format)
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
    from lakelog.cli.console import rows
    from lakelog.cli.console.input import parse_key

    output.validate_format(format)
    source = call.open_for_reading([topic], engine).topic(topic)
    with _print_history_warnings(), source.reading():
        result = source.history(parse_key(key, source), fresh=fresh, ordered=True)
        rows.print_frame(result, format, limit=limit, whole=call.json)


def verify(
    call: CommandContext,
    topic: TopicArgument,
    repair: Annotated[
        bool, typer.Option("--repair", help="Fix problems: start a new log epoch and rebuild the latest table.")
    ] = False,
    sample: Annotated[
        float, typer.Option(metavar="FRACTION", help="Fraction of the keys to recompute, above 0 and at most 1.")
    ] = 1.0,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="With --repair, show the steps without taking them.")
    ] = False,
) -> None:
    """Check a topic's integrity by recomputing it from the log.

    Detects commits made outside lakelog, invalid offsets and incorrect rows in the latest table.
    """
    if dry_run and not repair:
        raise InvalidRequest("--dry-run requires --repair. Without it, verify never writes.")
    if repair:
        with output.show_spinner(f"{topic}: {'verifying' if dry_run else 'verifying and repairing'}"):
            repaired = call.lake([topic]).topic(topic).repair(dry_run=dry_run)
        problems = [fill_topic(problem, topic) for problem in repaired.problems]
        return call.print_result(replace(repaired, problems=problems), output.print_repaired)
    with output.show_spinner(f"{topic}: verifying"):
        report = call.lake([topic]).topic(topic).verify(sample=sample)
    problems = [fill_topic(problem, topic) for problem in report.problems]
    call.print_result(replace(report, problems=problems), output.print_verified)
    if not report.ok:
        raise typer.Exit(Damaged.exit_code)
    return None


@contextmanager
def _print_history_warnings() -> Iterator[None]:
    """Print the warnings about incomplete histories to stderr, after the result."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", IncompleteHistoryWarning)
        yield
    for message in dict.fromkeys(
        str(warning.message) for warning in caught if warning.category is IncompleteHistoryWarning
    ):
        output.print_message(f"Warning: {message}")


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
        errors.NumberFormatException,
        errors.SparkRuntimeException,
    )
    try:
        yield
    except query_errors as error:
        first_line = next(iter(str(error).strip().splitlines()), "")
        raise InvalidRequest(f"Invalid query: {first_line}", name="INVALID_QUERY") from error


def _check_at(at: str | None) -> None:
    from lakelog.api.lake import system_clock
    from lakelog.model.point_in_time import is_snapshot_reference, parse_version_or_time

    if not is_snapshot_reference(at):
        try:
            parse_version_or_time(at, now=system_clock())
        except InvalidRequest as error:
            raise InvalidRequest(f"--at {error}") from error


def register(app: typer.Typer) -> None:
    """Add this module's commands to the CLI."""
    register_command(app, example='lakelog sql "SELECT * FROM orders"', kind=SqlCommand)(sql)
    register_command(app, example="lakelog latest orders --at 1")(latest)
    register_command(app, example="lakelog get orders 1001 1002 --fresh")(get)
    register_command(app, example="lakelog history orders 1001")(history)
    register_command(app, example="lakelog verify orders")(verify)
