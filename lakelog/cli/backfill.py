"""The ``backfill`` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, TopicArgument, register_command
from lakelog.job.commands.flags import BackfillFlags
from lakelog.model.hints import cli_hint
from lakelog.model.text import format_count

if TYPE_CHECKING:
    from lakelog.model.results.backfills import Backfilled, RowDifferences

commands = typer.Typer()


@register_command(commands, example="lakelog backfill prices --dry-run")
def backfill(call: CommandContext, topic: TopicArgument, *, flags: BackfillFlags) -> None:
    """Build a topic again from lakelog.toml, beside the live one, and switch to it.

    Use it after a change of the key, the order, a type, the mapping or the transform. It loads all that the sources
    have, audits the rows, and shows how they differ from the published ones. In a terminal, it then asks before the
    switch. Readers get one commit. After a failure or a --dry-run, the same command continues.
    """
    settings = call.settings()
    lake = call.lake(writing=True, sources=settings.sources.get(topic, ()))
    report = BackfillReport(call, flags)
    report.finish(flags.backfill(lake, settings, topic, before_switch=report.confirm))


class BackfillReport:
    """Prints the differences once: before the question in a terminal, and otherwise with the result."""

    def __init__(self, call: CommandContext, flags: BackfillFlags | None = None) -> None:
        self._call = call
        self._flags = flags or BackfillFlags()
        self._is_previewed = False

    def confirm(self, preview: Backfilled) -> None:
        """Show the differences and ask for the switch, if there is a terminal."""
        if self._call.will_prompt and not self._call.json:
            _print_preview(preview)
            self._is_previewed = True
            self._call.confirm(f"Switch {preview.topic} to these rows")

    def finish(self, result: Backfilled) -> None:
        """Print the result, as text or JSON."""
        self._call.print_result(result, self.print_text)

    def print_text(self, result: Backfilled) -> None:
        """Print the result as text."""
        if not self._is_previewed:
            _print_preview(result)
        for line in _describe_outcome(result, self._flags):
            output.print_line(line)


def _print_preview(result: Backfilled) -> None:
    from lakelog.backfill.lost_input import describe_lost_input

    if result.differences is not None:
        for line in _describe_differences(result.topic, result.differences):
            output.print_line(line)
    for line in describe_lost_input(result):
        output.print_line(line)


def _describe_differences(topic: str, differences: RowDifferences) -> list[str]:
    rows = format_count(differences.rows, "row")
    if differences.is_empty:
        return [f"{topic}: {rows}, the same as readers have."]
    counts = f"{differences.changed:,} changed, {differences.added:,} added, {differences.removed:,} removed"
    lines = [f"{topic}: {rows} ({counts})."]
    lines += [f"  {name}: differs in {format_count(count, 'row')}" for name, count in differences.columns.items()]
    lines += [f"  {name}: new column" for name in differences.added_columns]
    lines += [f"  {name}: column removed" for name in differences.removed_columns]
    if differences.examples:
        lines += ["Examples:", *(f"  {example}" for example in differences.examples)]
    return lines


def _describe_outcome(result: Backfilled, flags: BackfillFlags) -> list[str]:
    if result.repeated:
        return ["The last backfill has done this already, so nothing was switched."]
    if result.dry_run:
        choices = {"lost_rows": flags.lost_rows, "confirm": flags.confirm or None}
        switch = cli_hint("backfill", result.topic, undo=result.is_undo or None, **choices)
        lines = [f"Nothing was switched. {switch} continues from here."]
    elif result.is_undo:
        lines = [f"{result.topic} is the topic from before the backfill again."]
    else:
        lines = [f"Switched {result.topic} to the new rows."]
    if result.published is not None and result.published.version is not None:
        lines.append(f"Published version {result.published.version} of {result.published.table}.")
    if result.undo_until is not None:
        undo = cli_hint("backfill", result.topic, undo=True)
        lines.append(f"Until {result.undo_until:%Y-%m-%d %H:%M} UTC, {undo} brings back the earlier topic.")
    if result.set_back:
        lines.append(f"Before the next run, set [topics.{result.topic}] back to:")
        lines += [f"  {line}" for line in result.set_back]
    return lines
