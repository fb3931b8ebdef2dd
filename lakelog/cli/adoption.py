"""The ``adopt`` command."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli import setup
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, TopicArgument, register_command
from lakelog.cli.console.input import parse_settings
from lakelog.cli.console.progress import show_progress
from lakelog.cli.topics import DeletionVectors, History, Settings, SoftDelete
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.config import ALL_VECTORS, parse
from lakelog.model.hints import name_option, spell_option
from lakelog.model.names import check_topic_name
from lakelog.model.results import Adopted
from lakelog.model.results.previews import describe_clauses
from lakelog.model.soft_deletes import add_soft_delete
from lakelog.model.text import format_count
from lakelog.model.toml_text import format_key, format_value
from lakelog.model.topic_defaults import choose_for_history

if TYPE_CHECKING:
    from lakelog.project.draft import ConfigDraft

commands = typer.Typer()


@register_command(
    commands,
    example="lakelog adopt customers sales.customers --from sales.changes --key-columns id"
    " --order-by updated_at --trial",
)
def adopt(
    call: CommandContext,
    topic: TopicArgument,
    table: Annotated[str, typer.Argument(metavar="TABLE", help="The path or catalog name of a Delta table.")],
    key_columns: Annotated[str, typer.Option(metavar="NAMES", help="The key columns, separated by commas.")],
    order_by: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns whose highest values win. Without any, the last record wins."),
    ] = None,
    locations: Annotated[
        list[str] | None,
        typer.Option(
            "--from", metavar="SOURCE", help="What the old job reads: a Delta table, a directory or kafka://."
        ),
    ] = None,
    delete_when: setup.DeleteWhen = None,
    soft_delete: SoftDelete = None,
    trial: Annotated[
        bool, typer.Option("--trial", help="Publish to a table of the topic's own, and never write to TABLE.")
    ] = False,
    correct: Annotated[
        bool | None,
        typer.Option(
            "--correct/--no-correct", help="Whether the switch corrects the old job's mistakes. Default: ask."
        ),
    ] = None,
    accept_differences: Annotated[
        bool,
        typer.Option(
            "--accept-differences", help="Take the table over even if the two jobs differ. Its rows stay as they are."
        ),
    ] = False,
    insert_only: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns that keep the value of a row's insert, or '*' for all."),
    ] = None,
    change_only: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns that keep their values unless another column changes."),
    ] = None,
    ignore_columns: Annotated[
        str | None,
        typer.Option(
            metavar="NAMES", help="Add these columns to the list of those that are not compared. 'none' empties it."
        ),
    ] = None,
    starting_version: Annotated[
        int | None,
        typer.Option(metavar="N", min=0, help="The first version of a Delta source that the old job has not applied."),
    ] = None,
    starting_offsets: Annotated[
        str | None,
        typer.Option(metavar="PARTITION=OFFSET,...", help="The first Kafka offsets that the old job has not applied."),
    ] = None,
    partitions: Annotated[int, typer.Option(help="Number of log partitions.")] = 1,
    setting: Settings = None,
    deletion_vectors: DeletionVectors = False,
    history: History = False,
    start_over: Annotated[
        bool, typer.Option("--replace", help="Delete the topic, and start again from the table's rows.")
    ] = False,
    loses_history: Annotated[
        bool, typer.Option("--confirm", help="With --replace, accept that the history table loses periods.")
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Check the table and its keys, show a transform's result, and write nothing."),
    ] = False,
    *,
    flags: setup.SourceFlags,
    inputs: setup.SourceInputs,
) -> None:
    """Create a topic that takes over an existing Delta table.

    Start with --trial, and name what the old job reads with --from. The old job keeps running, and the topic publishes
    to a table of its own, which you check with `lakelog compare TOPIC --with TABLE`. To switch, stop the old job, and
    repeat the command without --trial. The switch stops before it changes TABLE if the two jobs differ.

    TABLE then becomes the topic's published table, and keeps its name, columns, history and rows. The source takes the
    options of init, and is added to lakelog.toml. To resume after an interruption, repeat the command.
    """
    from lakelog.adoption.adoption import Adoption, AdoptionOptions
    from lakelog.project.draft import ConfigDraft
    from lakelog.setup import keywords
    from lakelog.setup.init import NONE, Choices
    from lakelog.setup.topic_setup import SetupRequest
    from lakelog.sources.locations import describe_source

    check_topic_name(topic)
    settings = {**(ALL_VECTORS if deletion_vectors else {}), **add_soft_delete(parse_settings(setting), soft_delete)}
    offsets = [f"starting_offsets.{item.strip()}" for item in starting_offsets.split(",")] if starting_offsets else []
    options = setup.parse_source_options(flags, inputs, *offsets, starting_version=starting_version)
    if not locations:
        choices = {"trial": trial or None, "correct": correct, "replace": start_over or None}
        _require_unused(after=flags.after, ignore_columns=ignore_columns)
        _require_unused(confirm=loses_history or None)
        _require_unused(**choices, delete_when=delete_when, sync=flags.sync, types=flags.types, **options)
        config = parse(settings)
        lake = call.lake(creating=True, files=[table])
        if history:
            config = {**parse(choose_for_history(get_context(lake).table.defaults())), **config}
        with show_progress(f"{topic}: adopting {table}", lake.spark):
            result = lake.adopt(
                topic,
                table,
                key_columns=key_columns,
                order_by=order_by,
                insert_only=insert_only,
                change_only=change_only,
                accept_differences=accept_differences,
                partitions=partitions,
                settings=config,
                dry_run=dry_run,
            )
        return call.print_result(result, print_adopted)

    draft = ConfigDraft(root=call.root, config=call.config)
    folder = draft.file.parent.resolve()
    *others, location = dict.fromkeys(locations)
    if others:
        given = {**options, "delete_when": None if delete_when == NONE else delete_when, "sync": flags.sync}
        given = {name: value for name, value in given.items() if value is not None}
        raise _build_sources_error(topic, [describe_source(other, given, folder) for other in others], location, draft)
    request = SetupRequest(
        topic=topic,
        source_table=describe_source(location, options, folder),
        folder=folder,
        choices=Choices(key_columns, order_by, delete_when, flags.sync),
        types=flags.types,
        accept=call.yes,
        start_over=start_over,
        loses_history=loses_history,
        dry_run=dry_run,
        deletion_vectors=False,
        history=history,
        settings=keywords.parse_topic_settings(settings, folder),
        in_catalog="/" not in str(draft.settings.root),
        after=flags.after,
    )
    wanted = AdoptionOptions(
        table,
        trial=trial,
        correct=correct,
        insert_only=insert_only,
        change_only=change_only,
        partitions=partitions,
        ignore_columns=ignore_columns,
        accept_differences=accept_differences,
    )
    plan = setup.set_up(call, draft, request, functools.partial(Adoption, wanted), tables=[table])
    assert isinstance(plan.course, Adoption)
    if draft.addition and not call.json:
        setup.print_section(draft, topic, dry_run=dry_run)
    configuration = {"root": draft.settings.root, "topics": {topic: plan.section}}
    call.print_result(replace(plan.course.result, configuration=configuration), print_adopted)


def _build_sources_error(
    topic: str, others: Sequence[Mapping[str, Any]], last: str, draft: ConfigDraft
) -> InvalidRequest:
    """Explain how to adopt with several sources. One that is added afterwards would start from its beginning."""
    return InvalidRequest(
        "--from is given more than once, but the options of the command describe one source.",
        effect=NOTHING_WRITTEN,
        fix=f"First declare the others in {draft.file}, under [topics.{format_key(topic)}], each with its own options:"
        f" `sources = {format_value(others)}`. Then repeat the command with only {spell_option('from', last)}. It"
        " finds the old job's position in all of them.",
    )


def _require_unused(**options: object) -> None:
    for name, value in options.items():
        if value is not None:
            raise InvalidRequest(
                f"{name_option(name)} requires a source.",
                effect=NOTHING_WRITTEN,
                fix="Name what the old job reads with --from.",
            )


def print_adopted(result: Adopted) -> None:
    """Print the topic that was made from a table, or would be."""
    table = f"{result.table} with {format_count(result.rows, 'row')}"
    if result.trial:
        action = "would publish" if result.dry_run else "publishes"
        output.print_line(f"{result.topic}: the trial of {table} {action} to {result.trial}")
    else:
        output.print_line(f"{result.topic}: {'would adopt' if result.dry_run else 'adopted'} {table}")
    lines = [f"key {result.key}, value {result.value}, rule {result.rule}"]
    if result.computed:
        lines.append(f"computed by the table, and not part of the topic: {', '.join(result.computed)}")
    lines += describe_clauses(result.clauses)
    if result.preview:
        lines += result.preview.describe()
    if result.compared and result.dry_run:
        lines += result.compared.describe()
    elif result.compared:
        lines.append(
            f"corrected {format_count(result.corrected, 'key')}, kept {result.kept:,} as the table had them, and"
            f" applied the pending changes of {result.applied:,}"
        )
    for line in (*lines, *result.notes):
        output.print_line(f"  {line}")
