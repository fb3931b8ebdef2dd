"""The ``lakelog topic`` and ``lakelog lake`` command groups."""

from __future__ import annotations

import functools
import shlex
from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated

import typer

from lakelog.api.binding.access import get_context
from lakelog.api.operations.inspection import describe_topic
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Engine, Inputs, TopicArgument, register_command
from lakelog.cli.console.input import parse_settings, require_files, resolve_files
from lakelog.errors import InvalidRequest
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.model.config import parse
from lakelog.model.names import check_topic_name
from lakelog.model.ordering import add_order_by

topics = typer.Typer(
    help="Create, list, describe, configure, copy and delete topics.", no_args_is_help=True, rich_markup_mode=None
)
lakes = typer.Typer(
    help="Manage the lake's defaults and upgrade its tables.", no_args_is_help=True, rich_markup_mode=None
)

DeletionVectors = Annotated[
    bool,
    typer.Option(
        "--deletion-vectors",
        help="Turn on deletion vectors at any size, in the latest table and also in an existing published table.",
    ),
]
SoftDelete = Annotated[
    str | None,
    typer.Option(metavar="COLUMN", help="Keep deleted rows in the published table, and flag them in this column."),
]
History = Annotated[
    bool,
    typer.Option("--history", help="Keep every change, and publish each key's periods as a table of type 2."),
]
Settings = Annotated[list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="A setting. Repeatable.")]
Assignments = Annotated[
    list[str] | None, typer.Argument(metavar="[NAME=VALUE]...", help="Settings to change.", show_default=False)
]
Unset = Annotated[
    list[str] | None, typer.Option("--unset", metavar="NAME", help="A setting to reset to its default. Repeatable.")
]


@register_command(
    topics,
    example='lakelog topic create orders --key "order_id BIGINT" --value "status STRING, updated_at TIMESTAMP"'
    " --order-by updated_at",
)
def create(
    call: CommandContext,
    topic: TopicArgument,
    key: Annotated[
        str | None,
        typer.Option(
            help="Key type: an atomic type, or fields such as 'order_id BIGINT, region STRING'. Default: BINARY."
        ),
    ] = None,
    value: Annotated[str | None, typer.Option(help="Value type: any type, or fields. Default: BINARY.")] = None,
    order_by: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns that decide which record is the latest. Default: arrival."),
    ] = None,
    partitions: Annotated[int, typer.Option(help="Number of log partitions. Only a copy can change it.")] = 1,
    setting: Settings = None,
    like: Annotated[
        str | None, typer.Option(metavar="FILE", help="Infer the types from a file and ask for confirmation.")
    ] = None,
    key_columns: Annotated[
        str | None, typer.Option(metavar="NAMES", help="With --like: the key columns, separated by commas.")
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="With --like: show the types, and create nothing.")
    ] = False,
    *,
    inputs: Annotated[Inputs, ("decode", *FILE_OPTIONS)],
) -> None:
    """Create a topic, and the lake if it does not exist.

    For a directory, a Delta table or a Kafka topic, `lakelog init` also sets up the source and a published table.
    """
    from lakelog.api.operations.topics.lifecycle import omit_setting_warnings
    from lakelog.ingest.inputs.inference import combine_settings, infer_topic

    check_topic_name(topic)
    settings = parse(add_order_by(parse_settings(setting), order_by))
    decode = inputs.pop("decode", None)
    format = inputs.get("format")
    if like is None:
        if decode or key_columns or dry_run:
            raise InvalidRequest("--decode, --key-columns and --dry-run require --like FILE.")
        lake = call.lake(creating=True)
    else:
        call.require_stdin_available([like])
        require_files([like], format, messages=bool(decode))
        lake = call.lake(creating=True)
        names = [name.strip() for name in (key_columns or "").split(",") if name.strip()]
        with resolve_files([like], format) as paths:
            inferred = infer_topic(lake.spark, paths, names, decode, **inputs)
        key = key or inferred.key
        value = value or inferred.value
        settings = combine_settings(inferred, settings)
        derived = {name: settings[name] for name in inferred.config if name in settings}
        arguments = [f"--key {_quote(key)} --value {_quote(value)}"]
        arguments += [f"--set {shlex.quote(f'{name}={text}')}" for name, text in derived.items()]
        for warning in inferred.warnings:
            output.print_message(f"Warning: {warning}")
        if dry_run:
            document = {"key": inferred.key, "value": inferred.value, **({"config": derived} if decode else {})}
            return output.print_json(document) if call.json else output.print_line(" ".join(arguments))
        output.print_message(" ".join(arguments))
        call.confirm(f"Create the topic {topic} in {lake.root} with these types")
    with omit_setting_warnings():
        created = lake.create_topic(topic, key=key, value=value, partitions=partitions, settings=settings)
    return call.print_result(created.describe(), output.print_topic_created)


@register_command(topics, "list", example="lakelog topic list")
def list_topics(call: CommandContext, engine: Engine = "auto") -> None:
    """List the topics of the lake."""
    names = call.open_for_reading(engine=engine).topics()
    if call.json:
        return output.print_json({"topics": names})
    for name in names:
        output.print_line(name)


@register_command(topics, example="lakelog topic describe orders")
def describe(call: CommandContext, topic: TopicArgument, engine: Engine = "auto") -> None:
    """Show a topic's types, tables and effective settings."""
    call.print_result(call.open_for_reading([topic], engine).topic(topic).describe(), output.print_topic_description)


@register_command(topics, example="lakelog topic configure orders segment.ms=86400000")
def configure(
    call: CommandContext,
    topic: TopicArgument,
    assignments: Assignments = None,
    setting: Settings = None,
    unset: Unset = None,
    value: Annotated[str | None, typer.Option(help="The value's new type: fields added, or types widened.")] = None,
) -> None:
    """Change settings of a topic, or widen its value type.

    If lakelog.toml declares the topic, its section is edited too. A read-only file stops the change.
    """
    from lakelog.setup.section_edits import configure_topic

    changes = _parse_changes(assignments, setting, unset)
    if not changes and value is None:
        raise InvalidRequest("Nothing to configure: give NAME=VALUE, --unset NAME or --value TYPE.")
    changed = configure_topic(
        call.settings(), topic, changes, value, lambda: get_context(call.lake([topic], writing=True).topic(topic))
    )
    shown = changed.config if call.json else [entry for entry in changed.config if entry["name"] in changes]
    call.print_result(replace(changed, config=shown), output.print_topic_description)


@register_command(
    topics, example='lakelog topic copy orders orders_v2 --select "order_id, status AS state, updated_at"'
)
def copy(
    call: CommandContext,
    topic: TopicArgument,
    new: Annotated[str, typer.Argument(metavar="NEW", help="Name of the copy.")],
    select: Annotated[
        list[str] | None,
        typer.Option(metavar="SQL", help="Columns to keep, rename or cast: 'order_id AS id, item'. Repeatable."),
    ] = None,
    key: Annotated[str | None, typer.Option(help="The new key type. Default: the old key, as selected.")] = None,
    value: Annotated[str | None, typer.Option(help="The new value type. Default: the other columns.")] = None,
    partitions: Annotated[int | None, typer.Option(help="The new number of log partitions.")] = None,
    setting: Settings = None,
    take_published: Annotated[
        bool, typer.Option("--take-published", help="Take over the old topic's published table and its section.")
    ] = False,
) -> None:
    """Copy a topic to change its name, columns, types or partitions.

    The copy keeps record versions, deletes, settings and source positions. If the command is interrupted, repeat it.
    """
    from lakelog.api.operations.topics.lifecycle import omit_setting_warnings
    from lakelog.setup.section_edits import hand_over_section

    check_topic_name(new)
    settings = parse(parse_settings(setting))
    lake = call.lake([topic], writing=True)
    make_copy = functools.partial(
        lake.copy_topic,
        topic,
        new,
        select=select or None,
        key=key,
        value=value,
        partitions=partitions,
        settings=settings,
        take_published=take_published,
    )
    with omit_setting_warnings():
        if take_published:
            copied = hand_over_section(
                call.settings(), get_context(lake.topic(topic)), new, lambda: get_context(make_copy())
            )
        else:
            copied = get_context(make_copy())
    call.print_result(describe_topic(copied), lambda result: output.print_topic_created(result, f"copied {topic} to"))


@register_command(topics, example="lakelog topic delete orders --yes")
def delete(
    call: CommandContext,
    topic: TopicArgument,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show what would be deleted, and delete nothing.")] = False,
) -> None:
    """Delete a topic and all its records, after confirmation."""
    lake = call.lake()
    planned = lake.delete_topic(topic, dry_run=True)
    if not dry_run:
        call.confirm(f"Delete the topic {topic} of {lake.root} with all its records")
    call.print_result(planned if dry_run else lake.delete_topic(topic), output.print_topic_deleted)


@register_command(lakes, "describe", example="lakelog lake describe")
def describe_lake(call: CommandContext, engine: Engine = "auto") -> None:
    """Show the lake-wide defaults."""
    lake = call.open_for_reading(engine=engine)
    entries = lake.describe()
    if call.json:
        return output.print_json({"root": lake.root, "config": entries})
    return output.print_settings(entries)


@register_command(lakes, "configure", example="lakelog lake configure log.roll.ms=86400000")
def configure_lake(
    call: CommandContext, assignments: Assignments = None, setting: Settings = None, unset: Unset = None
) -> None:
    """Change lake-wide defaults. A topic's own settings take precedence."""
    changes = _parse_changes(assignments, setting, unset)
    if not changes:
        raise InvalidRequest("Nothing to configure: give NAME=VALUE or --unset NAME.")
    parse({name: text for name, text in changes.items() if text is not None}, lake=True)
    lake = call.lake(writing=True)
    lake.configure(changes)
    entries = [entry for entry in lake.describe() if entry["name"] in changes]
    if call.json:
        return output.print_json({"root": lake.root, "config": entries})
    return output.print_settings(entries)


@register_command(lakes, "upgrade", example="lakelog lake upgrade --dry-run")
def upgrade_lake(
    call: CommandContext,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only list the rules that would change.")] = False,
) -> None:
    """Convert the lake to the current format, and list the rules that change. Stop all older writers first."""
    from lakelog.project.upgrade import upgrade_project

    lake = call.open_for_reading() if dry_run else call.lake(writing=True)
    call.print_result(upgrade_project(get_context(lake), call.settings(), dry_run=dry_run), output.print_upgraded)


def _quote(declaration: str) -> str:
    """Quote a type for a shell, which would run backticks inside double quotes."""
    return shlex.quote(declaration) if set(declaration) & set('`$"\\!') else f'"{declaration}"'


def _parse_changes(
    assignments: Sequence[str] | None, settings: Sequence[str] | None, unset: Sequence[str] | None
) -> dict[str, str | None]:
    return {**parse_settings(assignments, "Setting"), **parse_settings(settings), **dict.fromkeys(unset or [])}
