"""The last step of ``revert`` and ``restore``: publish, and print the results."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext
from lakelog.job.commands.republish import Republished, find_worst_error, republish
from lakelog.model.hints import cli_hint

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.model.loads import Reverted
    from lakelog.model.results import Restored


def announce_publish(lake: BaseLake, topics: Sequence[str], *, no_publish: bool) -> None:
    """Say in a preview what would happen to the published tables."""
    from lakelog.publishing.target import list_published

    for name in topics:
        for _, table in list_published(lake.topic(name).log):
            action = "would keep the current rows in" if no_publish else "would then audit, and publish to"
            output.print_message(f"{name}: {action} {table}")


def publish_and_report(
    call: CommandContext,
    lake: BaseLake,
    changes: Sequence[Reverted | Restored],
    print_change: Callable[[Any], None],
    *,
    no_publish: bool,
    skipped: Mapping[str, str] | None = None,
) -> None:
    """Publish each changed topic, and exit with the code of any failure. ``skipped`` is given for a whole lake."""
    if not call.json:
        for change in changes:
            print_change(change)
    results = [_publish(call, lake, change, no_publish=no_publish) for change in changes]
    if call.json:
        reports = [result.to_dict() for result in results]
        output.print_json(reports[0] if skipped is None else {"restored": reports, "skipped": skipped})
    if (error := find_worst_error(results)) is not None:
        raise typer.Exit(error.exit_code)


def _publish(call: CommandContext, lake: BaseLake, change: Reverted | Restored, *, no_publish: bool) -> Republished:
    from lakelog.publishing.state import is_due

    name = change.topic
    if no_publish:
        if is_due(lake.topic(name).log):
            output.print_message(
                f"{name}: the published table follows at the next run, or {cli_hint('publish', name)}."
            )
        return Republished(change)
    with output.show_spinner(f"{name}: publishing"):
        result = republish(lake, change)
    if result.error is not None:
        output.print_error(result.error.name, result.error)
    elif result.published is not None and not call.json:
        output.print_line(f"{name}: {result.published.summarize()}")
    return result
