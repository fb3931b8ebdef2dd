"""The ``apply`` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, register_command
from lakelog.errors import LakelogError
from lakelog.job.commands.flags import ApplyFlags
from lakelog.model.declarations import BACKFILL, NONE

if TYPE_CHECKING:
    from lakelog.model.declarations import Applied, TopicChange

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

    --dry-run is a plan for CI. It says for each topic whether it changes in place or needs a backfill, tries each
    source's transform and expressions on a sample, and fails if a run would.
    """
    settings = call.settings()
    if not settings.databases:
        settings.select_topics(topic)
    sources = settings.list_all_sources() if flags.dry_run else settings.list_streams()
    lake = call.lake(creating=True, sources=sources, brief=not settings.list_streams())
    from lakelog.run.databases import apply_settings

    try:
        result = apply_settings(get_context(lake), settings, topic, dry_run=flags.dry_run)
    except LakelogError as error:
        if not error.results:
            raise
        call.print_result(error.results[0], print_applied)
        output.print_error(error.name, str(error))
        raise typer.Exit(error.exit_code) from None
    call.print_result(result, print_applied)


def print_applied(result: Applied) -> None:
    """Print each topic's changes, and the tables that get no topic."""
    for change in result.topics:
        output.print_line(f"{change.topic}: {_describe_outcome(change, dry_run=result.dry_run)}")
        for name, values in change.changes.items():
            before = "" if values["from"] is None else f"{values['from']} -> "
            output.print_line(f"  {name}: {before}{values['to']}")
        for reason in change.backfill:
            output.print_line(f"  needs a backfill: {reason}")
        if change.kept:
            output.print_line(f"  not declared, kept: {', '.join(change.kept)}")
        for warning in change.warnings:
            output.print_message(f"Warning: {change.topic}: {warning}")
    for database in result.databases:
        for warning in database.list_warnings():
            output.print_message(f"Warning: {warning}")


def _describe_outcome(change: TopicChange, *, dry_run: bool) -> str:
    if change.action == BACKFILL:
        return "needs a backfill"
    if change.errors:
        return "would fail"
    if change.action == NONE:
        return "no change in place" if change.backfill else "up to date"
    return f"would {change.action}" if dry_run else f"{change.action}d"
