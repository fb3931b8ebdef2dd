"""Load data on a schedule: ``run``, and appending from a topic's sources."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output, reports
from lakelog.cli.console.context import CommandContext, Inputs, OptionalTopic, register_command
from lakelog.cli.console.progress import show_progress
from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import RunFlags
from lakelog.model.text import drop_subject, format_count
from lakelog.project.source_options import select_sources

if TYPE_CHECKING:
    from lakelog.model.results import Run
    from lakelog.run.run_all import RunSummary

commands = typer.Typer()
From = Annotated[
    list[str] | None,
    typer.Option(
        "--from", metavar="SOURCE", help="A directory or kafka://HOST:PORT/TOPIC. Default: the sources in lakelog.toml."
    ),
]


def append_from(call: CommandContext, topic: str, locations: Sequence[str], inputs: Inputs) -> None:
    """Append new data from a topic's sources."""
    from lakelog.project.differences import require_applied
    from lakelog.sources.append import append_unless_paused

    settings = call.settings()
    sources = select_sources(settings, topic, locations, inputs)
    lake = call.lake([topic], writing=True, sources=sources)
    opened = lake.topic(topic)
    for warning in require_applied(settings, get_context(opened), lambda: get_context(lake)):
        output.print_message(f"Warning: {warning}")
    with show_progress(
        f"{topic}: appending from {format_count(len(sources), 'source')}", lake.spark, of="files"
    ) as on_progress:
        done = append_unless_paused(get_context(opened), sources, on_progress=on_progress)
    if call.json:
        return output.print_json({"topic": topic, "sources": [one.to_dict() for one in done]})
    for one in done:
        reports.print_source_result(one)


@register_command(commands, example="lakelog run orders")
def run(
    call: CommandContext,
    topic: OptionalTopic = None,
    all_topics: Annotated[
        bool, typer.Option("--all", help="Run every topic and database in lakelog.toml, continuing after one fails.")
    ] = False,
    *,
    flags: RunFlags,
    source: From = None,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Do not print progress.")] = False,
) -> None:
    """Load what is new from the sources, then merge, audit, publish and maintain.

    Runs the steps that are due, and exits with the code of the first one that fails. After a bad file, the run still
    merges and publishes what it has loaded. It is safe to rerun.

    A topic has one run at a time: a second run exits with code 75, or waits if --wait is given.
    With --every, a topic that fails is retried, and Ctrl-C or SIGTERM ends the command with code 0.
    """
    from lakelog.cli.console.run_progress import TerminalCaller
    from lakelog.project.settings import get_root_override
    from lakelog.run.start import list_runs, start_run

    if all_topics == (topic is not None):
        raise InvalidRequest("Specify either a TOPIC or --all.")
    if all_topics and source:
        raise InvalidRequest("--from requires a TOPIC. With --all, the sources come from lakelog.toml.")
    options = flags.to_options(topic, get_root_override(call.root), source or ())
    caller = TerminalCaller(call, quiet=quiet)
    with caller.follow_topics() if all_topics and flags.every is None else contextlib.nullcontext():
        result = start_run(call.settings, options, caller)
    if flags.every is not None:
        # Each cycle has shown its own warnings and errors.
        return report_run(call, result, [])
    if not (quiet or call.json):
        idle = [item.topic for item in list_runs(result) if item.is_idle and not (item.pause or item.waiting_for)]
        if all_topics and idle:
            output.print_line(f"Nothing to do: {', '.join(idle)}")
        if all_topics:
            reports.print_unloaded_files(list_runs(result))
        for item in list_runs(result):
            if item.view and item.error is None and not item.is_idle:
                output.print_line(f"{item.topic}: query the view {item.view}")
        for taken in getattr(result, "snapshots", ()):
            output.print_line(f"{taken.topic}: snapshot {taken.name}: {taken.id}")
    return report_run(call, result, list_runs(result))


def report_run(call: CommandContext, result: Run | RunSummary, runs: Sequence[Run]) -> None:
    """Print a report with the warnings and errors of its runs, and exit with its code if it failed."""
    if call.json:
        output.print_line(result.to_json())
    # The topics of a database that cannot be read all have its error.
    shown = [result.error]
    for topic_run in runs:
        reports.print_run_warnings(topic_run)
        if isinstance(topic_run.recorded, str) and topic_run.steps:
            output.print_message(f"Warning: the run was not recorded in {topic_run.root}: {topic_run.recorded}")
        if topic_run.error is not None and topic_run.error not in shown:
            if any(topic_run.error == item.error for item in getattr(result, "databases", ())):
                shown.append(topic_run.error)
            message = drop_subject(topic_run.error["message"], topic_run.topic)
            output.print_error(topic_run.error["error"], f"{topic_run.topic}: {message}")
    if result.error is not None:
        output.print_error(result.error["error"], result.error["message"])
        raise typer.Exit(result.exit_code)
