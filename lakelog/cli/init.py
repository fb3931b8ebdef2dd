"""The ``init`` command."""

from __future__ import annotations

from typing import Annotated

import typer

from lakelog.cli import setup
from lakelog.cli.backfill import BackfillReport
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, TopicArgument, register_command
from lakelog.cli.console.input import parse_settings
from lakelog.cli.topics import DeletionVectors, History, SoftDelete
from lakelog.model.config import PUBLISHED_VECTORS
from lakelog.model.hints import cli_hint
from lakelog.model.names import TableRef, check_topic_name
from lakelog.model.soft_deletes import add_soft_delete

commands = typer.Typer()


@register_command(
    commands, example="lakelog init prices ./in --key-columns sku --order-by updated_at --delete-when \"op = 'D'\""
)
def init(
    call: CommandContext,
    topic: TopicArgument,
    location: Annotated[
        str,
        typer.Argument(
            metavar="SOURCE", help="A directory, a Delta table by path or name, or kafka://HOST:PORT/TOPIC."
        ),
    ],
    key_columns: Annotated[
        str | None, typer.Option(metavar="NAMES", help="The columns that identify a row, separated by commas.")
    ] = None,
    order_by: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns that decide which change is the newest, or none for arrival."),
    ] = None,
    delete_when: setup.DeleteWhen = None,
    *,
    flags: setup.SourceFlags,
    soft_delete: SoftDelete = None,
    topic_settings: Annotated[
        list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="A topic setting. Repeatable.")
    ] = None,
    start_over: Annotated[
        bool,
        typer.Option(
            "--replace", help="Change what this command names in the topic's section, and backfill the topic."
        ),
    ] = False,
    loses_history: Annotated[
        bool, typer.Option("--confirm", help="With --replace, accept the loss of history or an adopted table's edits.")
    ] = False,
    deletion_vectors: DeletionVectors = False,
    history: History = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the section, and write nothing.")] = False,
    inputs: setup.SourceInputs,
) -> None:
    """Set up a table that follows a directory of files, a Delta table or a Kafka topic.

    Infers the columns, adds a section to lakelog.toml and creates the topic. Afterwards, `lakelog run --all` loads and
    publishes it. In a terminal, it proposes the key, the ordering column, the delete condition, --sync and the formats
    of dates and numbers. Without one, it stops and prints its proposals, unless --yes accepts them. For files, the
    proposals need no Java.

    In a catalog, --set publish.table=false leaves out the published table, and readers query the topic's view.
    """
    from lakelog.latest.views import find_reader_view
    from lakelog.project.draft import ConfigDraft
    from lakelog.publishing import target
    from lakelog.setup import keywords
    from lakelog.setup.init import Choices
    from lakelog.setup.replacement import Replacement
    from lakelog.setup.setup_plan import Initialization, preview_plan
    from lakelog.setup.topic_setup import SetupRequest
    from lakelog.sources.locations import describe_source

    check_topic_name(topic)
    draft = ConfigDraft(root=call.root, config=call.config)
    options = setup.parse_source_options(flags, inputs)
    settings = add_soft_delete(parse_settings(topic_settings, "--set"), soft_delete)
    request = SetupRequest(
        topic=topic,
        source_table=describe_source(location, options, draft.file.parent),
        folder=draft.file.parent.resolve(),
        choices=Choices(key_columns, order_by, delete_when, flags.sync),
        types=flags.types,
        accept=call.yes,
        start_over=start_over,
        loses_history=loses_history,
        dry_run=dry_run,
        deletion_vectors=deletion_vectors,
        history=history,
        settings=keywords.parse_topic_settings(settings, draft.file.parent.resolve()),
        in_catalog="/" not in str(draft.settings.root),
        after=flags.after,
    )
    plan = setup.set_up(call, draft, request, Replacement if start_over else Initialization)
    backfilled = plan.course.result if isinstance(plan.course, Replacement) else None
    log = None if dry_run else plan.course.store.open_lake().open_registered(topic).log
    table = None if log is None else target.locate(log)
    view = None if log is None else find_reader_view(log)
    preview = preview_plan(plan)
    if call.json:
        document = {"topic": topic, "file": str(draft.file), "section": plan.section, "published": table and str(table)}
        details = {"view": view, "backfill": backfilled and backfilled.to_dict(), "dry_run": dry_run}
        return output.print_json({**document, **details, **({"preview": preview.to_dict()} if preview else {})})
    setup.print_section(draft, topic, dry_run=dry_run)
    for line in preview.describe() if preview else ():
        output.print_line(line)
    if backfilled is not None:
        BackfillReport(call).print_text(backfilled)
    elif log is not None:
        has_suites = log.config.is_set("quality.suites")
        gets_vectors = table is not None and not log.config.is_set(PUBLISHED_VECTORS)
        _print_next_steps(topic, table, view=view, has_suites=has_suites, gets_vectors=gets_vectors)


def _print_next_steps(
    topic: str, table: TableRef | None, *, view: str | None, has_suites: bool, gets_vectors: bool
) -> None:
    destination = f" and publish it to {table}" if table else ""
    if view:
        destination = f", and query the view {view}"
    output.print_line(f"Next, run {cli_hint('run', all=True)} to load the source{destination}.")
    if gets_vectors:
        output.print_line(
            "A new published table gets deletion vectors. If one of its readers lacks support for them, first run\n"
            f"{cli_hint('topic configure', topic, f'{PUBLISHED_VECTORS}=false')}."
        )
    output.print_line("If a choice was wrong, repeat this command with --replace.")
    if not has_suites:
        output.print_line(
            f"To stop bad data with Great Expectations, save a suite as expectations/{topic}/append.json\n"
            f"and run {cli_hint('topic configure', topic, 'quality.suites=expectations')}."
        )
