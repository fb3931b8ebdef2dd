"""Whole databases: ``replicate`` and ``compare``."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.apply import print_applied
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, OptionalTopic, register_command
from lakelog.cli.console.input import parse_settings
from lakelog.cli.console.progress import show_progress
from lakelog.cli.running import report_run
from lakelog.cli.topics import DeletionVectors, History, SoftDelete
from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import CompareFlags
from lakelog.model.config import ALL_VECTORS
from lakelog.model.hints import cli_hint
from lakelog.model.results.databases import Compared, ComparedWithTable
from lakelog.model.soft_deletes import add_soft_delete
from lakelog.model.text import format_count
from lakelog.model.topic_defaults import HISTORY

commands = typer.Typer()


@register_command(commands, example="lakelog replicate jdbc:postgresql://db:5432/shop --user reader --dry-run")
def replicate(
    call: CommandContext,
    url: Annotated[str, typer.Argument(metavar="JDBC_URL", help="Such as jdbc:postgresql://HOST:5432/DATABASE.")],
    user: Annotated[str | None, typer.Option(help="The database user.")] = None,
    password: Annotated[
        str | None,
        typer.Option(metavar="REFERENCE", help="env:NAME or file:PATH. Default: PGPASSWORD or MYSQL_PWD, if set."),
    ] = None,
    name: Annotated[str | None, typer.Option(help="The name in lakelog.toml. Default: that of the database.")] = None,
    include: Annotated[
        list[str] | None, typer.Option(metavar="PATTERN", help="Replicate only these tables. May be repeated.")
    ] = None,
    exclude: Annotated[
        list[str] | None, typer.Option(metavar="PATTERN", help="Leave out these tables. May be repeated.")
    ] = None,
    prefix: Annotated[str | None, typer.Option(help="Start each topic name with this.")] = None,
    cursor: Annotated[
        str | None,
        typer.Option(metavar="COLUMN", help="In tables with this column, read only recent rows after the first run."),
    ] = None,
    slot: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="PostgreSQL: read changes from this replication slot, created if missing."),
    ] = None,
    driver: Annotated[
        str | None, typer.Option(metavar="CLASS", help="The JDBC driver, if not that of PostgreSQL, MySQL or MariaDB.")
    ] = None,
    soft_delete: SoftDelete = None,
    setting: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="NAME=VALUE", help="A setting of each table's topic. Repeatable."),
    ] = None,
    deletion_vectors: DeletionVectors = False,
    history: History = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the plan, and write nothing.")] = False,
) -> None:
    """Copy a database's tables to Delta tables, and set up lakelog.toml to keep them current.

    Afterwards, schedule `lakelog run --all`. To resume after an interruption, repeat the command.
    """
    from lakelog.cli.console import root
    from lakelog.cli.console.run_progress import TerminalCaller
    from lakelog.run.databases import apply_settings
    from lakelog.run.preparation import RunOptions
    from lakelog.run.start import list_runs, start_run
    from lakelog.setup.replicate import Draft, build_section, choose_name
    from lakelog.sources.jdbc.catalog import list_tables

    given = {"user": user, "password": password, "driver": driver, "include": include, "exclude": exclude}
    section = build_section(url, {**given, "prefix": prefix, "cursor": cursor, "slot": slot})
    flagged = {**(ALL_VECTORS if deletion_vectors else {}), **(HISTORY if history else {})}
    if topic_settings := add_soft_delete({**flagged, **parse_settings(setting, "--set")}, soft_delete):
        section["settings"] = dict(topic_settings)
    name = name or choose_name(section)
    draft = Draft(name, section, root=call.root, config=call.config)
    database = draft.settings.databases[name]
    settings = replace(draft.settings, databases={name: database})
    root.validate_lake(settings, creating=True)
    lake = call.start_spark(settings)
    if dry_run:
        if not call.json:
            output.print_line(f"would add to {draft.file}:\n{draft.addition}" if draft.addition else f"{draft.file}:")
        return call.print_result(apply_settings(get_context(lake), settings, None, dry_run=True), print_applied)
    assert database.connection is not None
    # A wrong URL or password must not end up in the file.
    list_tables(lake.spark, database.connection)
    draft.write()
    if draft.addition:
        output.print_message(f"Added [databases.{name}] to {draft.file}.")
    caller = TerminalCaller(call, quiet=False)
    with caller.follow_topics():
        result = start_run(lambda: settings, RunOptions(root=lake.root, database=name), caller, lake=get_context(lake))
    runs = list_runs(result)
    report_run(call, result, runs)
    published = next((run.published["table"] for run in runs if run.published), None)
    skipped = [table for report in getattr(result, "databases", ()) for table in report.skipped]
    output.print_message(
        f"Replicated {format_count(len(runs), 'table')}{f', such as {published}' if published else ''}. To keep the"
        f" copies current, schedule {cli_hint('run', all=True)}."
    )
    if skipped:
        output.print_message(f"Not replicated, see the warnings above: {', '.join(skipped)}.")


@register_command(commands, example="lakelog compare --all --repair")
def compare(
    call: CommandContext,
    topic: OptionalTopic = None,
    all: Annotated[bool, typer.Option("--all", help="Compare every topic that has a table in lakelog.toml.")] = False,
    *,
    flags: CompareFlags,
) -> None:
    """Compare a topic with its source table over JDBC, or with a Delta table.

    Loads the pending changes, and then reports the keys that are missing, extra or different in two reads of the
    table. Exits with code 3 if any remain.

    --with names the table of a job that reads the same input, such as a MERGE. The report tells that job's mistakes
    from changes that it has not applied yet, which do not affect the exit code.
    """
    from lakelog.job.commands.compare import compare_topics

    if all == (topic is not None):
        raise InvalidRequest("Specify either a TOPIC or --all.")
    settings = call.settings()
    writes = flags.repair or not flags.no_load or bool(flags.ignore_columns)
    lake = call.lake([topic] if topic else (), writing=writes, sources=settings.list_all_sources())
    with show_progress(f"{topic or 'all topics'}: comparing", lake.spark):
        outcomes = compare_topics(lake, settings, topic, flags, output.print_message)
    if topic is not None and not outcomes.results:
        raise outcomes.errors[topic]
    if call.json:
        output.print_json(outcomes.to_dict("compared") if all else outcomes.results[0].to_dict())
    else:
        for result in outcomes.results:
            _print_compared(result)  # type: ignore[arg-type]
    for error in outcomes.errors.values():
        output.print_error(error.name, error)
    if outcomes.worst is not None:
        raise typer.Exit(outcomes.worst.exit_code)


def _print_compared(result: Compared) -> None:
    if isinstance(result, ComparedWithTable):
        for line in result.describe():
            output.print_line(line)
    else:
        _print_source_differences(result)
    for warning in result.warnings:
        output.print_message(f"Warning: {result.topic}: {warning}")


def _print_source_differences(result: Compared) -> None:
    found = f"{result.missing:,} missing, {result.extra:,} extra, {result.different:,} different"
    summary = found if result.missing or result.extra or result.different else "equal"
    in_flight = f"; {format_count(result.in_flight, 'key')} changed meanwhile" if result.in_flight else ""
    output.print_line(f"{result.topic}: {summary} ({format_count(result.rows, 'row')} in the table{in_flight})")
    for example in result.examples:
        detail = example.get("problem") or ", ".join(example["columns"])
        output.print_line(f"  {example['difference']}: {example['key']}{f' ({detail})' if detail else ''}")
    if result.skipped_columns:
        output.print_line(f"  not compared: {', '.join(result.skipped_columns)}")
    if result.repaired:
        output.print_line(f"  repaired {format_count(result.repaired, 'key')}; the next run merges and publishes them")
