"""Run a command on the named topics, or on all of them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext
from lakelog.cli.console.progress import show_progress
from lakelog.errors import InvalidRequest, LakelogError
from lakelog.job.commands.each_topic import TopicOutcomes, apply_to_topics, list_topics

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic
    from lakelog.model.results import Result

Topics = Annotated[list[str] | None, typer.Argument(metavar="TOPIC", help="Topic names, processed in order.")]
All = Annotated[bool, typer.Option("--all", help="Process every topic. One that fails does not stop the others.")]


def run_on_topics(
    call: CommandContext,
    names: Sequence[str] | None,
    all: bool,
    operate: Callable[[Topic], Result],
    print_result: Callable[[Any], None],
    *,
    activity: str,
    json_key: str,
    writing: bool = True,
    select: Callable[[Topic], bool] | None = None,
) -> None:
    """Call ``operate`` on each topic and print the results. Among named topics, the first error ends the command.

    Args:
        print_result: Prints one result as text.
        activity: The label of the progress bar, such as ``merging``.
        json_key: The JSON field that lists the results of several topics.
        writing: Whether the operation writes.
        select: Chooses the topics of ``--all``.
    """
    require_names_or_all(names, all)
    lake = call.lake(names[:1] if names else (), writing=writing)
    topics = list(names or list_topics(lake, select))
    run_on_names(
        call,
        lake,
        topics,
        lambda name: operate(lake.topic(name)),
        print_result,
        all=all,
        activity=activity,
        json_key=json_key,
    )


def require_names_or_all(names: Sequence[str] | None, all: bool) -> None:
    """Raise `InvalidRequest` unless a command has either topics or ``--all``."""
    if all == bool(names):
        raise InvalidRequest("Specify either TOPIC or --all.")


def run_on_names(
    call: CommandContext,
    lake: BaseLake,
    topics: Sequence[str],
    operate: Callable[[str], Result],
    print_result: Callable[[Any], None],
    *,
    all: bool,
    activity: str,
    json_key: str,
) -> None:
    """Do what `run_on_topics` does, for an operation that opens each topic itself."""

    def operate_with_progress(name: str) -> Result:
        place = f", {topics.index(name) + 1} of {len(topics)} topics" if len(topics) > 1 else ""
        with show_progress(f"{name}: {activity}{place}", lake.spark):
            return operate(name)

    def on_error(error: LakelogError, outcomes: TopicOutcomes) -> None:
        if all:
            return output.print_error(error.name, error)
        if len(topics) > 1:
            error.details = {**error.details, json_key: [result.to_dict() for result in outcomes.results]}
        raise error from error.__cause__

    on_result = (lambda result: None) if call.json else print_result
    outcomes = apply_to_topics(topics, operate_with_progress, on_result=on_result, on_error=on_error)
    if call.json:
        output.print_json(outcomes.to_dict(json_key) if all or len(topics) > 1 else outcomes.results[0].to_dict())
    elif not topics:
        output.print_message(f"{lake.root} has no topic for this command.")
    if outcomes.worst is not None:
        if all:
            output.print_message(outcomes.describe_failures())
        raise typer.Exit(outcomes.worst.exit_code)
