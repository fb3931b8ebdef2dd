"""The ``init`` command."""

from __future__ import annotations

import functools
import importlib.util
import shlex
from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Inputs, TopicArgument, register_command
from lakelog.cli.console.input import parse_settings
from lakelog.cli.topics import DeletionVectors
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.model.config import ALL_VECTORS
from lakelog.model.names import TableRef, check_topic_name, to_local_path

if TYPE_CHECKING:
    from lakelog.job.config.draft import ConfigDraft

commands = typer.Typer()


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
    exclude: Annotated[
        list[str] | None, typer.Option(metavar="PATTERN", help="Pass over the files whose names match. Repeatable.")
    ] = None,
    file_order: Annotated[
        str | None,
        typer.Option(
            metavar="ORDER",
            help="What makes a file newer: auto, name, year_first, month_first, day_first, modified or arrival.",
        ),
    ] = None,
    done_file: Annotated[
        str | None, typer.Option(metavar="NAME", help="The file that completes a dump in parts, or '' for none.")
    ] = None,
    parts_by_date: Annotated[
        bool | None,
        typer.Option("--parts-by-date/--no-parts-by-date", help="With --sync, the files of one date are one dump."),
    ] = None,
    source_option: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=VALUE",
            help="Any other option of the source, such as options.kafka.security.protocol=SSL. Repeatable.",
        ),
    ] = None,
    topic_settings: Annotated[
        list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="A topic setting. Repeatable.")
    ] = None,
    start_over: Annotated[
        bool,
        typer.Option(
            "--replace", help="Load the source again from scratch. Settings and the published table are kept."
        ),
    ] = False,
    deletion_vectors: DeletionVectors = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the section, and write nothing.")] = False,
    *,
    inputs: Annotated[
        Inputs, ("decode", "select", "where", "preset", "partial", "ignore_nulls", "mirror", *FILE_OPTIONS)
    ],
) -> None:
    """Set up a table that follows a directory of files or a Kafka topic.

    Infers the columns, adds a section to lakelog.toml and creates the topic. Afterwards, `lakelog run --all` loads and
    publishes it. In a terminal, it proposes the key, the ordering column, the delete condition, --sync and the formats
    of dates and numbers. Without one, it stops and prints its proposals, unless --yes accepts them. For files, the
    proposals need no Java.

    In a catalog, --set publish.table=false leaves out the published table, and readers query the topic's view.
    """
    from lakelog.api.declarations import apply_declarations
    from lakelog.cli.console import root
    from lakelog.cli.init_dialog import TerminalDialog
    from lakelog.job.config import init as setup
    from lakelog.job.config import keywords, replacement, topic_setup
    from lakelog.job.config.draft import ConfigDraft
    from lakelog.job.config.settings import to_toml_types
    from lakelog.latest.views import find_reader_view
    from lakelog.publishing import target
    from lakelog.storage import table_properties
    from lakelog.storage.offered_session import offer_session
    from lakelog.storage.session import has_launcher

    check_topic_name(topic)
    draft = ConfigDraft(root=call.root, config=call.config)
    flags = {
        "pattern": pattern or None,
        "recursive": recursive,
        "exclude": exclude or None,
        "file_order": file_order,
        "done_file": done_file,
        "parts_by_date": parts_by_date,
    }
    others = keywords.parse_source_assignments(parse_settings(source_option, "--source-option"))
    options = keywords.parse_source_keywords(flags | others) | to_toml_types(inputs)
    request = topic_setup.SetupRequest(
        topic=topic,
        source_table=setup.describe_source(location, options, draft.file.parent),
        folder=draft.file.parent.resolve(),
        choices=setup.Choices(key_columns, order_by, delete_when, sync),
        types=types,
        accept=call.yes,
        start_over=start_over,
        dry_run=dry_run,
        deletion_vectors=deletion_vectors,
        settings=keywords.parse_topic_settings(parse_settings(topic_settings, "--set"), draft.file.parent.resolve()),
        in_catalog="/" not in str(draft.settings.root),
    )
    source = request.source
    settings = draft.settings.with_sources([source])
    open_lake = functools.cache(lambda: call.start_spark(settings, writing=not dry_run))
    sampler = source.create_sampler(topic, lambda: open_lake().spark)
    # Spark resolves a path against its default file system.
    has_file_system = has_launcher() or "spark.hadoop.fs.defaultFS" in settings.spark
    is_ambiguous = has_file_system and to_local_path(str(source)) is not None
    if not (is_ambiguous or start_over):
        sampler.check_locally()
    root.validate_lake(settings, creating=True)
    if types or sampler.NEEDS_SPARK or importlib.util.find_spec("pyspark") is None:
        open_lake()
    offer = functools.partial(offer_session, open_lake().spark if is_ambiguous else None, lambda: open_lake().spark)

    existing = draft.content.get("topics", {}).get(topic)
    if existing is not None and not start_over:
        request = topic_setup.recall_section(request, existing)
    dialog = TerminalDialog(call)
    # Only a replacement needs Spark in a dry run.
    earlier = functools.cache(lambda: replacement.Replacement(open_lake(), request, dialog, existing or {}))
    with offer():
        completed = earlier().complete_request() if start_over else request
        derived = topic_setup.derive_section(completed, dialog, lambda: open_lake().spark, settings.defaults)

    is_same = existing is not None and setup.is_same_topic(existing, derived, compare_value=bool(types))
    is_repeated = is_same and not start_over
    is_created = not is_repeated and (start_over or not dry_run)
    section = derived
    if is_repeated:
        section = topic_setup.adjust_section(existing, derived, request)
    elif is_created:
        earlier().require_allowed()
        section = earlier().complete_section(derived)
    if not is_repeated or section != existing:
        draft.update("topics", topic, section, setup.COMMENTS)
    with offer():
        missing_files = earlier().review(draft.settings) if is_created else []
    published = None
    view = None
    has_suites = False
    if not dry_run:
        lake = open_lake()
        properties = {}
        if is_created:
            properties = earlier().record_options(derived)
            earlier().make_room(properties)
        # An invalid declaration must not end up in the file.
        apply_declarations(lake, draft.settings.select_topics(topic), dry_run=True)
        draft.write()
        apply_declarations(lake, draft.settings.select_topics(topic), dry_run=False)
        table_properties.change(lake.spark, lake.topic(topic).bronze, properties)
        if is_repeated and deletion_vectors:
            lake.topic(topic).configure(ALL_VECTORS)
        published = target.locate(lake.topic(topic).log)
        view = find_reader_view(lake.topic(topic).log)
        has_suites = lake.topic(topic).config.is_set("quality.suites")
    _print_outcome(
        call,
        published,
        draft,
        topic,
        section,
        view=view,
        missing_files=missing_files,
        has_suites=has_suites,
        dry_run=dry_run,
    )


def _print_outcome(
    call: CommandContext,
    table: TableRef | None,
    draft: ConfigDraft,
    topic: str,
    section: Any,
    *,
    view: str | None,
    missing_files: list[str],
    has_suites: bool,
    dry_run: bool,
) -> None:
    if call.json:
        document = {"topic": topic, "file": str(draft.file), "section": section, "published": table and str(table)}
        return output.print_json({**document, "view": view, "missing_files": missing_files, "dry_run": dry_run})
    if draft.addition:
        output.print_line(f"{'Would add' if dry_run else 'Added'} to {draft.file}:\n\n{draft.addition}")
    else:
        output.print_line(f"{draft.file} has [topics.{topic}] already.")
    if not dry_run:
        command = shlex.join(["lakelog", "run", "--all", *(["--config", call.config] if call.config else [])])
        destination = f" and publish it to {table}" if table else ""
        if view:
            destination = f", and query the view {view}"
        output.print_line(f"Next, run `{command}` to load the source{destination}.")
        output.print_line("If a choice was wrong, repeat this command with --replace.")
        if not has_suites:
            output.print_line(
                f"To stop bad data with Great Expectations, save a suite as expectations/{topic}/append.json\n"
                f"and run `lakelog topic configure {topic} quality.suites=expectations`."
            )
