"""The ``init`` command."""

from __future__ import annotations

import functools
import importlib.util
import shlex
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Inputs, TopicArgument, register_command
from lakelog.errors import InvalidRequest
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.model.names import TableRef, check_topic_name

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.job.config.draft import ConfigDraft
    from lakelog.job.config.init import Choices
    from lakelog.job.config.sampling import Sample
    from lakelog.sources.protocol import Source

commands = typer.Typer()
QUESTIONS = {
    "key_columns": "Which columns identify a row?",
    "order_by": "Which column says which change of a row is the newest? With none, the last to arrive wins.",
    "delete_when": "Which SQL condition marks a row as deleted?",
}


@register_command(
    commands, example="lakelog init prices ./in --key-columns sku --order-by updated_at --delete-when \"op = 'D'\""
)
def init(
    call: CommandContext,
    topic: TopicArgument,
    location: Annotated[str, typer.Argument(metavar="SOURCE", help="A directory, or kafka://HOST:PORT/TOPIC.")],
    key_columns: Annotated[
        str | None, typer.Option(metavar="NAMES", help="The columns that identify a row, separated by commas.")
    ] = None,
    order_by: Annotated[
        str | None,
        typer.Option(metavar="NAMES", help="The columns that decide which change is the newest, or none for arrival."),
    ] = None,
    delete_when: Annotated[
        str | None, typer.Option(metavar="SQL", help="The condition that marks a row as deleted, or none.")
    ] = None,
    sync: Annotated[
        bool | None,
        typer.Option("--sync/--no-sync", help="Each file is a full dump, so the rows that it lacks are deleted."),
    ] = None,
    types: Annotated[
        str | None,
        typer.Option(metavar="DDL", help="Types to use in place of inferred ones: 'zip STRING, price DECIMAL(18,4)'."),
    ] = None,
    pattern: Annotated[str | None, typer.Option(help="Load only files whose names match, such as '*.csv'.")] = None,
    recursive: Annotated[bool, typer.Option("--recursive", help="Also load the files in subdirectories.")] = False,
    start_over: Annotated[
        bool,
        typer.Option("--replace", help="Delete the topic and its published rows, so that all is loaded again."),
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the section, and write nothing.")] = False,
    *,
    inputs: Annotated[Inputs, ("decode", "where", *FILE_OPTIONS)],
) -> None:
    """Set up a table that follows a directory of files or a Kafka topic.

    Infers the columns, adds a section to lakelog.toml and creates the topic. Afterwards, `lakelog run --all` loads and
    publishes it. In a terminal, it proposes the key, the ordering column, the delete condition and --sync. Without one,
    it stops and prints its proposals, unless --yes accepts them. For small files, the proposals need no Java.
    """
    from lakelog.api.declarations import apply_declarations
    from lakelog.cli.console import root
    from lakelog.job.config import init as setup
    from lakelog.job.config import sampling
    from lakelog.job.config.draft import ConfigDraft
    from lakelog.publishing import target
    from lakelog.sources.configured import parse_source
    from lakelog.sources.files.directory import DirectorySource
    from lakelog.sources.kafka.source import KafkaSource
    from lakelog.storage import table_properties

    check_topic_name(topic)
    draft = ConfigDraft(root=call.root, config=call.config)
    options = {name: value for name, value in {"pattern": pattern, "recursive": recursive}.items() if value}
    table = setup.describe_source(location, options | inputs, draft.file.parent)
    source = parse_source(table | ({} if sync is None else {"sync": sync}), "init", draft.file.parent.resolve())
    if isinstance(source, DirectorySource):
        # Find a missing directory or a stray file before Spark starts.
        sampling.choose_files(source)
    settings = draft.settings.with_sources([source])
    root.validate_lake(settings, creating=True)
    open_lake = functools.cache(lambda: call.start_spark(settings, writing=not dry_run))
    if types or isinstance(source, KafkaSource) or importlib.util.find_spec("pyspark") is None:
        open_lake()

    choices = setup.Choices(key_columns, order_by, delete_when, sync)
    if isinstance(source, KafkaSource):
        with output.show_spinner(f"reading {location}"):
            sample = sampling.sample_kafka(open_lake().spark, source, setup.split_names(key_columns))
    else:
        assert isinstance(source, DirectorySource)
        sample = sampling.sample_directory(lambda: open_lake().spark, source, setup.split_names(key_columns))
    if types:
        sample = setup.declare_types(open_lake().spark, sample, types)
    needs_spark = not dry_run
    if isinstance(sample, sampling.Sample):
        choices = _complete(call, topic, source, sample, choices, dry_run=dry_run)
        needs_spark |= setup.has_unknown_names(sample, choices.delete_when, table.get("where"))
    spark = open_lake().spark if needs_spark else None
    section, warnings = setup.build_section(spark, sample, choices, table, settings.defaults)
    for warning in warnings:
        output.print_message(f"Warning: {warning}")

    existing = draft.content.get("topics", {}).get(topic)
    is_same = existing is not None and setup.is_same_topic(existing, section, compare_value=bool(types))
    is_repeated = is_same and not start_over
    if not is_repeated:
        draft.put("topics", topic, section, setup.COMMENTS)
    published = None
    if not dry_run:
        lake = open_lake()
        succession = {} if is_repeated else _make_room(call, lake, draft, topic, source, start_over=start_over)
        # An invalid declaration must not end up in the file.
        apply_declarations(lake, draft.settings.select_topics(topic), dry_run=True)
        draft.write()
        apply_declarations(lake, draft.settings.select_topics(topic), dry_run=False)
        table_properties.change(lake.spark, lake.topic(topic).bronze, succession)
        published = target.locate(lake.topic(topic).log)
    _print_outcome(call, published, draft, topic, existing if is_repeated else section, dry_run=dry_run)


def _complete(
    call: CommandContext, topic: str, source: Source, sample: Sample, given: Choices, *, dry_run: bool
) -> Choices:
    """Settle the open choices: by asking in a terminal, and otherwise by --yes. Nothing is guessed silently."""
    from lakelog.job.config.init import NONE, Choices, find_dumps, propose
    from lakelog.sources.files.dumps import ADVICE

    proposed = propose(topic, sample, given)
    proposals = {name: text for name, text in vars(proposed).items() if text is not None}
    columns = ", ".join(f"{column.name} {column.dataType.simpleString().upper()}" for column in sample.schema)
    needs_key = not (given.key_columns or sample.key_columns)
    if call.will_prompt:
        unsettled = [name for name in QUESTIONS if (needs_key if name == "key_columns" else vars(given)[name] is None)]
        if unsettled:
            output.print_message(f"Columns: {columns}")
        defaults = {"order_by": NONE, "delete_when": NONE, **proposals}
        answers = {name: typer.prompt(QUESTIONS[name], default=defaults.get(name), err=True) for name in unsettled}
        answered = replace(given, **answers)
        if reason := find_dumps(source, sample, answered):
            return replace(answered, sync=typer.confirm(f"{reason} Delete the rows that a file lacks?", True, err=True))
        return answered
    if needs_key and not proposed.key_columns:
        raise InvalidRequest(
            f"Name the columns that identify a row with --key-columns. Nothing was written. Columns: {columns}."
        )
    reason = find_dumps(source, sample, replace(given, **proposals))
    if reason and (proposals or call.yes or dry_run):
        output.print_message(reason)
        proposed, proposals = replace(proposed, sync=True), proposals | {"sync": True}
    elif reason:
        # A command that has made every other choice is not stopped.
        output.print_message(
            f"Warning: {reason} {ADVICE} To delete them, repeat the command with --replace and --sync."
        )
    if proposals and not (call.yes or dry_run):
        refusals: dict[str, Any] = {"order_by": NONE, "delete_when": NONE, "sync": False}
        declined = Choices(**{name: refusals[name] for name in proposals if name in refusals}).format_options()
        raise InvalidRequest(
            f"The data suggests {proposed.format_options()}. Nothing was written. Add that to the command, or --yes to"
            f" accept it.{f' To do without, add {declined}.' if declined else ''}",
            proposed=proposals,
        )
    if proposals:
        output.print_message(f"Using {proposed.format_options()}.")
    return replace(given, **proposals)


def _make_room(
    call: CommandContext, lake: BaseLake, draft: ConfigDraft, topic: str, source: Source, *, start_over: bool
) -> dict[str, str | None]:
    """Delete what an earlier attempt left, if the user asked for that, and otherwise refuse to touch it.

    A published table that the user has named stays, with its grants and history. Return the properties with which the
    new topic replaces its rows.
    """
    from lakelog.job.config.init import drop_published, find_published, list_reverted_files
    from lakelog.publishing import ownership, target
    from lakelog.sources.files.directory import DirectorySource

    exists = lake._context.is_lake() and topic in lake.topics()
    owned = ownership.find_owned(lake.topic(topic).log) if exists else None
    published = owned if owned == TableRef.of(lake.root, topic, target.DEFAULT_NAME) else find_published(lake, topic)
    named = None if owned == published else owned
    found = [
        *([f"[topics.{topic}] in {draft.file}"] if topic in draft.content.get("topics", {}) else []),
        *([f"the topic {topic} with all its records"] if exists else []),
        *([f"the published table {published}"] if published else []),
        *([f"the rows of {named}"] if named else []),
    ]
    if not found:
        return {}
    if not start_over:
        raise InvalidRequest(
            f"{topic} is set up differently already. Nothing was written. Choose another name, or add --replace to"
            f" delete {' and '.join(found)}, and load the source again.",
            name="TOPIC_ALREADY_EXISTS",
        )
    if exists and isinstance(source, DirectorySource) and (names := list_reverted_files(lake.topic(topic), source)):
        output.print_message(
            f"Warning: The next run would load what you reverted: {', '.join(names)}. Move that out of {source} first."
        )
    call.confirm(f"Delete {' and '.join(found)}. Only what the source still has will be loaded again. Continue")
    succession = ownership.build_succession(lake.topic(topic).log, {}) if named else {}
    if exists:
        lake.delete_topic(topic)
    if published:
        drop_published(lake, published)
    return succession


def _print_outcome(
    call: CommandContext, table: TableRef | None, draft: ConfigDraft, topic: str, section: Any, *, dry_run: bool
) -> None:
    if call.json:
        document = {"topic": topic, "file": str(draft.file), "section": section, "published": table and str(table)}
        return output.print_json({**document, "dry_run": dry_run})
    if draft.addition:
        output.print_line(f"{'Would add' if dry_run else 'Added'} to {draft.file}:\n\n{draft.addition}")
    else:
        output.print_line(f"{draft.file} has [topics.{topic}] already.")
    if not dry_run:
        command = shlex.join(["lakelog", "run", "--all", *(["--config", call.config] if call.config else [])])
        destination = f" and publish it to {table}" if table else ""
        output.print_line(f"Next, run `{command}` to load the source{destination}.")
        output.print_line("If a choice was wrong, repeat this command with --replace.")
