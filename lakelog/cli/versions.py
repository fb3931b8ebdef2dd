"""List the states of a topic: ``versions``."""

from __future__ import annotations

import datetime
from typing import Annotated

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Engine, TopicArgument, register_command
from lakelog.model.names import parse_table_version
from lakelog.model.results.versions import TopicVersion
from lakelog.model.text import format_count

commands = typer.Typer()
COLUMNS = ["version", "time (UTC)", "published", "operation", "rows", "restorable", "snapshot", "input"]
# The number of files or positions that a line names.
MAX_NAMED = 3


@register_command(commands, example="lakelog versions orders")
def versions(
    call: CommandContext,
    topic: TopicArgument,
    limit: Annotated[int, typer.Option("--limit", "-n", min=1, help="Maximum number of versions.")] = 20,
    engine: Engine = "auto",
) -> None:
    """List the states to query or restore, newest first.

    Pass a version to --at or to restore --to, or a version of the published table as published:N. The column rows has
    the inserted (+), updated (~) and deleted (-) keys. Use --json for full paths and load ids.
    """
    results = call.open_for_reading([topic], engine).topic(topic).versions(limit=limit + 1)
    if call.json:
        output.print_json({"topic": topic, "versions": [version.to_dict() for version in results[:limit]]})
    else:
        output.print_table(COLUMNS, map(_format_version, results[:limit]))
    if len(results) > limit:
        output.print_message(f"Showing the newest {format_count(limit, 'version')}. Raise --limit for more.")


def _format_version(version: TopicVersion) -> list[object]:
    # The versions of a Delta source are both files and positions.
    files = [name for name in version.files if not version.positions or parse_table_version(name) is None]
    inputs = [name.rpartition("/")[2] for name in files] + version.positions
    named = ", ".join(inputs[:MAX_NAMED])
    if len(inputs) > MAX_NAMED:
        named += f" and {len(inputs) - MAX_NAMED:,} more"
    restorable = "no"
    if version.restorable:
        restorable = "by snapshot" if version.expired else "yes"
    # Round up, so that a restore to the printed time does not reach the state before.
    time = version.time + datetime.timedelta(microseconds=999_999)
    return [
        version.version,
        f"{time:%Y-%m-%d %H:%M:%S}",
        "-" if version.published_version is None else str(version.published_version),
        version.operation,
        "-" if version.inserted is None else f"+{version.inserted} ~{version.updated} -{version.deleted}",
        restorable,
        ", ".join(version.snapshots) or "-",
        named or "-",
    ]
