"""Print what ``revert`` and ``restore`` do to the published tables."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext
from lakelog.model.hints import cli_hint

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.errors import LakelogError
    from lakelog.model.loads import Reverted
    from lakelog.model.results import Restored


def announce_publish(lake: BaseLake, topics: Sequence[str], *, no_publish: bool) -> None:
    """Say in a preview what would happen to the published tables."""
    from lakelog.publishing.target import list_published

    for name in topics:
        for _, table in list_published(get_context(lake.topic(name)).log):
            action = "would keep the current rows in" if no_publish else "would then audit, and publish to"
            output.print_message(f"{name}: {action} {table}")


def report_changes(
    call: CommandContext,
    lake: BaseLake,
    changes: Sequence[Reverted | Restored],
    print_change: Callable[[Any], None],
    *,
    error: LakelogError | None,
    skipped: Mapping[str, str] | None = None,
) -> None:
    """Print each change and its publish, and exit with the code of ``error``. ``skipped`` is for a whole lake."""
    from lakelog.publishing.state import is_due

    for change in changes:
        name = change.topic
        if not call.json:
            print_change(change)
        if change.publish_error is not None:
            output.print_error(change.publish_error["error"], change.publish_error["message"])
        elif change.published is not None:
            if not call.json:
                output.print_line(f"{name}: {change.published.summarize()}")
        elif is_due(get_context(lake.topic(name)).log):
            output.print_message(
                f"{name}: the published table follows at the next run, or {cli_hint('publish', name)}."
            )
    if call.json:
        reports = [change.to_dict() for change in changes]
        output.print_json(reports[0] if skipped is None else {"restored": reports, "skipped": skipped})
    if error is not None:
        raise typer.Exit(error.exit_code)
