"""The ``apply`` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, register_command
from lakelog.job.commands.flags import ApplyFlags

if TYPE_CHECKING:
    from lakelog.model.declarations import Applied

commands = typer.Typer()


@register_command(commands, example="lakelog apply --dry-run")
def apply(
    call: CommandContext,
    topic: Annotated[str | None, typer.Argument(metavar="TOPIC", help="Topic name. Default: all in the file.")] = None,
    *,
    flags: ApplyFlags,
) -> None:
    """Create or update topics to match lakelog.toml.

    Never deletes a topic, column or setting. If any declaration is invalid, nothing is changed. The tables of
    [databases] get their topics too.
    """
    settings = call.settings()
    if not settings.databases:
        settings.select_topics(topic)
    lake = call.lake(creating=True, sources=settings.list_streams(), brief=not settings.list_streams())
    from lakelog.run.databases import apply_settings

    call.print_result(apply_settings(lake, settings, topic, dry_run=flags.dry_run), print_applied)


def print_applied(result: Applied) -> None:
    """Print each topic's changes, and the tables that get no topic."""
    for change in result.topics:
        outcome = f"would {change.action}" if result.dry_run else f"{change.action}d"
        output.print_line(f"{change.topic}: {outcome if change.changes else 'up to date'}")
        for name, values in change.changes.items():
            before = "" if values["from"] is None else f"{values['from']} -> "
            output.print_line(f"  {name}: {before}{values['to']}")
        if change.kept:
            output.print_line(f"  not declared, kept: {', '.join(change.kept)}")
        for warning in change.warnings:
            output.print_message(f"Warning: {change.topic}: {warning}")
    for database in result.databases:
        for warning in database.list_warnings():
            output.print_message(f"Warning: {warning}")
