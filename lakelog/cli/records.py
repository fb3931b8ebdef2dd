"""Load data: ``append``, ``sync`` and ``merge``."""

from __future__ import annotations

import os
import re
import uuid
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from lakelog.cli import running
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Inputs, TopicArgument, register_command
from lakelog.cli.console.input import STDIN, require_files, resolve_files, write_problems
from lakelog.cli.console.progress import show_progress
from lakelog.cli.console.topic_list import All, Topics, run_on_topics
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.identity import identify_files
from lakelog.ingest.options import FILE_OPTIONS, INPUT_OPTIONS, KAFKA_OPTIONS
from lakelog.job.commands.flags import MergeFlags
from lakelog.model.names import TOPIC_NAME
from lakelog.model.text import format_count

commands = typer.Typer()


@register_command(commands, example="lakelog append orders orders.ndjson")
def append(
    call: CommandContext,
    topic: TopicArgument,
    files: Annotated[
        list[str] | None,
        typer.Argument(metavar="FILE", help="JSON, CSV or Parquet files; text may be compressed; - is standard input."),
    ] = None,
    source: Annotated[
        list[str] | None,
        typer.Option("--from", metavar="SOURCE", help="Append what is new in a directory or kafka://HOST:PORT/TOPIC."),
    ] = None,
    *,
    inputs: Annotated[Inputs, tuple(INPUT_OPTIONS)],
    expected_offset: Annotated[
        list[str] | None,
        typer.Option(metavar="PARTITION:OFFSET", help="Fail unless the partition ends at this offset. Repeatable."),
    ] = None,
    token: Annotated[str | None, typer.Option(help="A name for this batch: it is written at most once.")] = None,
    epoch: Annotated[
        int | None, typer.Option(min=0, help="Fail if the log has been restored since this epoch.")
    ] = None,
    bulk: Annotated[
        bool, typer.Option("--bulk", help="Write in chunks. An interrupted load resumes when run again.")
    ] = False,
    chunk: Annotated[int, typer.Option(min=1, help="Records per chunk, with --bulk.")] = 1_000_000,
    problems: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the location and reason of every invalid record here.")
    ] = None,
) -> None:
    """Append files or new source data to a topic's log.

    Files are written as one batch, or in chunks with --bulk. Repeating the last append of files writes nothing.
    Without FILE, append what is new in the --from sources or in the topic's sources in lakelog.toml.
    """
    if not TOPIC_NAME.match(topic) and os.path.isfile(topic):
        raise InvalidRequest(
            f"{topic} is a file, not a topic.", effect=NOTHING_WRITTEN, fix="Put the topic name before the files."
        )
    expected = _parse_offsets(expected_offset or [])
    if source or not files or inputs.keys() & KAFKA_OPTIONS:
        if files or bulk or expected or token or epoch is not None or problems:
            raise InvalidRequest(
                "An append from sources (--from, --mirror, --resync or lakelog.toml) cannot be combined with FILE,"
                " --bulk, --token, --expected-offset, --epoch or --problems."
            )
        return running.append_from(call, topic, source or [], inputs)
    if bulk and (
        expected or token or epoch is not None or inputs.keys() & {"decode", "preset", "partial"} or "-" in files
    ):
        raise InvalidRequest(
            "--bulk cannot be combined with --token, --expected-offset, --epoch, --decode, --preset, --partial or"
            " standard input."
        )
    call.require_stdin_available(files)
    format = inputs.pop("format", None)
    require_files(files, format, messages="decode" in inputs)
    with write_problems(problems) as listed:
        lake = call.lake([topic], files=files, writing=True)
        target = lake.topic(topic)
        activity = f"{topic}: appending {format_count(len(files), 'file')}"
        with resolve_files(files, format) as paths, show_progress(activity, lake.spark) as on_progress:
            form = "ndjson" if files == ["-"] and not format else format
            if bulk:
                loaded = target.load(
                    paths,
                    format=form,
                    **inputs,
                    identity=identify_files(paths),
                    chunk=chunk,
                    tell=on_progress,
                    problems=listed,
                )
                return call.print_result(loaded, output.print_loaded)
            if token is None and files == ["-"]:
                # Piped records are no file, so a repeat appends them again.
                token = f"stdin-{uuid.uuid4().hex}"
            result = target.append(
                paths, format=form, **inputs, expected_offset=expected, token=token, epoch=epoch, problems=listed
            )
    if files == ["-"]:
        # Only a warning that names the file is replaced, because a `RuleName` must keep its class.
        renamed = {warning: warning.replace(paths[0], STDIN) for warning in result.warnings if paths[0] in warning}
        warnings = {renamed.get(warning, warning): count for warning, count in result.warnings.items()}
        result = replace(result, warnings=warnings)
    return call.print_result(result, output.print_appended)


@register_command(commands, example="lakelog sync products products.csv --dry-run")
def sync(
    call: CommandContext,
    topic: TopicArgument,
    files: Annotated[list[str], typer.Argument(metavar="FILE", help="The files of one dump; - is standard input.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only count the differences.")] = False,
    confirm: Annotated[
        bool, typer.Option("--confirm", help="Accept a dump that is empty or exceeds sync.max.delete.ratio.")
    ] = False,
    *,
    inputs: Annotated[Inputs, ("select", "where", "delete_when", *FILE_OPTIONS)],
) -> None:
    """Apply a full dump of the table.

    Append its new and changed rows, and delete the keys that it lacks, in one commit. The next merge applies them.
    """
    format = inputs.pop("format", "ndjson" if files == ["-"] else None)
    call.require_stdin_available(files)
    require_files(files, format)
    lake = call.lake([topic], files=files, writing=True)
    with resolve_files(files, format) as paths, show_progress(f"{topic}: comparing the dump", lake.spark):
        result = lake.topic(topic).sync(paths, confirm=confirm, dry_run=dry_run, format=format, **inputs)
    call.print_result(result, output.print_synced)


@register_command(commands, example="lakelog merge orders")
def merge(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: MergeFlags,
) -> None:
    """Merge new log records into the latest table."""
    flags.check_accept(has_one_topic=len(topic or ()) == 1)
    run_on_topics(call, topic, all, flags.merge, output.print_merged, activity="merging", json_key="merged")


def _parse_offsets(arguments: Sequence[str]) -> dict[int, int]:
    offsets: dict[int, int] = {}
    for text in arguments:
        if not re.fullmatch(r"\d+:-?\d+", text):
            raise InvalidRequest(f"--expected-offset {text}: write PARTITION:OFFSET, for example 0:120.")
        partition, offset = map(int, text.split(":"))
        if partition in offsets:
            raise InvalidRequest(
                f"--expected-offset names partition {partition} twice: {offsets[partition]} and {offset}."
                " Name each once."
            )
        offsets[partition] = offset
    return offsets
