"""Plain tables for other tools: ``publish``."""

from __future__ import annotations

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, register_command
from lakelog.cli.console.topic_list import All, Topics, run_on_topics
from lakelog.job.commands.flags import PublishFlags
from lakelog.model.results import Published

commands = typer.Typer()


@register_command(commands, example="lakelog publish orders")
def publish(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: PublishFlags,
) -> None:
    """Update the plain Delta tables named by publish.table and publish.history.table.

    As in a run, rows that fail the topic's table suite are not published, and the exit code is then 3.
    """
    from lakelog.publishing.target import is_published

    run_on_topics(
        call,
        topic,
        all,
        flags.publish,
        print_published,
        activity="publishing",
        json_key="published",
        select=lambda target: is_published(get_context(target).log),
    )


def print_published(result: Published) -> None:
    """Print what a publish wrote."""
    output.print_line(f"{result.topic}: {result.summarize()}")
