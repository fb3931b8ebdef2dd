"""Stop and continue a topic's runs: ``pause`` and ``resume``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, register_command
from lakelog.cli.console.topic_list import All, Topics, run_on_topics
from lakelog.job.commands.flags import PauseFlags, ResumeFlags

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic
    from lakelog.model.results import Pause

commands = typer.Typer()


@register_command(commands, example="lakelog pause orders --reason 'the export is wrong'")
def pause(call: CommandContext, topic: Topics = None, all: All = False, *, flags: PauseFlags) -> None:
    """Make runs skip a topic until it is resumed.

    The pause is stored in the lake, so it holds for every scheduler. A run in progress stops before its next batch or
    step. Commands such as restore, revert, merge and publish still work.
    """
    run_on_topics(
        call, topic, all, lambda target: target.pause(flags.reason), _print_pause, activity="pausing", json_key="paused"
    )


@register_command(commands, example="lakelog resume orders")
def resume(call: CommandContext, topic: Topics = None, all: All = False, *, flags: ResumeFlags) -> None:
    """Let runs load a paused or stopped topic again.

    With --accept, the input at which a run or an append has stopped loads as it is. The decision is stored in the lake,
    and covers only that hazard of that input. It does not end a pause.
    """
    flags.check_accept(has_one_topic=len(topic or ()) == 1)

    def resume_topic(target: Topic) -> Pause:
        return target.resume(accept=flags.accept)

    run_on_topics(call, topic, all, resume_topic, _print_pause, activity="resuming", json_key="resumed")


def _print_pause(result: Pause) -> None:
    output.print_line(f"{result.topic}: {result.describe()}")


def offer_pause(call: CommandContext, lake: BaseLake, names: Sequence[str]) -> bool:
    """In a terminal, ask whether to pause before a restore, if a run could undo it."""
    from lakelog.log.ledger import list_sources

    if not call.will_prompt:
        return False
    running = [
        topic.name
        for topic in map(lake.topic, names)
        if not get_context(topic).pause and list_sources(get_context(topic).log)
    ]
    question = f"Pause {', '.join(running)} first, so that no run loads the same input again?"
    return bool(running) and typer.confirm(question, True, err=True)
