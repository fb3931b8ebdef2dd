"""Plain tables for other tools: ``publish`` and ``adopt``."""

from __future__ import annotations

from typing import Annotated

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, TopicArgument, register_command
from lakelog.cli.console.input import parse_settings
from lakelog.cli.console.progress import show_progress
from lakelog.cli.console.topic_list import All, Topics, run_on_topics
from lakelog.cli.topics import DeletionVectors, Settings
from lakelog.job.commands.flags import PublishFlags
from lakelog.model.config import ALL_VECTORS, parse
from lakelog.model.names import check_topic_name
from lakelog.model.results import Adopted, Published
from lakelog.model.text import format_count

commands = typer.Typer()


@register_command(commands, example="lakelog publish orders")
def publish(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: PublishFlags,
) -> None:
    """Update the plain Delta table named by publish.table.

    Unlike run, this does not audit the rows first.
    """
    from lakelog.publishing.target import locate

    run_on_topics(
        call,
        topic,
        all,
        lambda target: target.publish(overwrite=flags.overwrite),
        print_published,
        activity="publishing",
        json_key="published",
        select=lambda target: locate(target.log) is not None,
    )


@register_command(commands, example="lakelog adopt customers sales.customers --key-columns id --order-by updated_at")
def adopt(
    call: CommandContext,
    topic: TopicArgument,
    table: Annotated[str, typer.Argument(metavar="TABLE", help="The path or catalog name of a Delta table.")],
    key_columns: Annotated[str, typer.Option(metavar="NAMES", help="The key columns, separated by commas.")],
    order_by: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns whose highest values win. Default: the last record wins."),
    ] = None,
    partitions: Annotated[int, typer.Option(help="Number of log partitions.")] = 1,
    setting: Settings = None,
    deletion_vectors: DeletionVectors = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the table and its keys, and write nothing.")
    ] = False,
) -> None:
    """Create a topic that takes over an existing Delta table.

    The table keeps its name, columns, history and rows, and becomes the topic's published table. Stop the job that
    writes to it first. To resume after an interruption, repeat the command.
    """
    check_topic_name(topic)
    settings = parse({**(ALL_VECTORS if deletion_vectors else {}), **parse_settings(setting)})
    lake = call.lake(creating=True, files=[table])
    with show_progress(f"{topic}: adopting {table}", lake.spark):
        result = lake.adopt(
            topic,
            table,
            key_columns=key_columns,
            order_by=order_by,
            partitions=partitions,
            config=settings,
            dry_run=dry_run,
        )
    call.print_result(result, print_adopted)


def print_published(result: Published) -> None:
    """Print what a publish wrote."""
    output.print_line(f"{result.topic}: {result.summarize()}")


def print_adopted(result: Adopted) -> None:
    """Print the topic that was made from a table, or would be."""
    action = "would adopt" if result.dry_run else "adopted"
    output.print_line(f"{result.topic}: {action} {result.table} with {format_count(result.rows, 'row')}")
    output.print_line(f"  key {result.key}, value {result.value}, rule {result.rule}")
    if result.computed:
        output.print_line(f"  computed by the table, and not part of the topic: {', '.join(result.computed)}")
    for note in result.notes:
        output.print_line(f"  {note}")
