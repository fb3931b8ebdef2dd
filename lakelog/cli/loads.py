"""List loads and undo one: ``loads`` and ``revert``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Annotated

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Engine, TopicArgument, register_command
from lakelog.cli.console.republish import announce_publish, report_changes
from lakelog.job.commands.flags import RevertFlags
from lakelog.model.hints import spell_cli
from lakelog.model.loads import SHORT_ID_LENGTH, Load, Reverted
from lakelog.model.text import format_count

commands = typer.Typer()
# The number of files or keys that a line names.
MAX_NAMED = 5


@register_command(commands, example="lakelog loads orders")
def loads(
    call: CommandContext,
    topic: TopicArgument,
    limit: Annotated[int, typer.Option("--limit", "-n", min=1, help="Maximum number of loads.")] = 20,
    engine: Engine = "auto",
) -> None:
    """List a topic's appends, newest first.

    The column merged has the version of the latest table that merged the load. Use --json for full ids and paths.
    """
    results = call.open_for_reading([topic], engine).topic(topic).loads(limit=limit + 1)
    if call.json:
        output.print_json({"topic": topic, "loads": [load.to_dict() for load in results[:limit]]})
    elif not results:
        output.print_line(f"{topic}: the log has no loads")
    else:
        columns = ["load", "time (UTC)", "records", "offsets", "merged", "input"]
        output.print_table(columns, map(_format_load, results[:limit]))
    if len(results) > limit:
        output.print_message(f"Showing the newest {format_count(limit, 'load')}. Raise --limit for more.")


@register_command(commands, example="lakelog revert orders orders.ndjson --dry-run")
def revert(
    call: CommandContext,
    topic: TopicArgument,
    names: Annotated[
        list[str],
        typer.Argument(
            metavar="LOAD...", help="A loaded file, a Delta version as TABLE@v42, or the id of a whole load."
        ),
    ],
    *,
    flags: RevertFlags,
) -> None:
    """Undo a load, and keep the later ones.

    Asks for confirmation. The latest table becomes what it would be had the load never been appended. Its records move
    to the quarantine. A topic with a published table is then audited and published, as in a run.
    """
    from lakelog.api.operations.recovery.republishing import capture

    lake = call.lake([topic], writing=not flags.dry_run)
    target = lake.topic(topic)
    if flags.dry_run or not call.yes:
        with output.show_spinner(f"{topic}: comparing"):
            planned = target.revert(*names, dry_run=True, reload=flags.reload)
        if flags.dry_run:
            call.print_result(planned, _print_reverted)
            return announce_publish(lake, [topic], no_publish=flags.no_publish)
        if not planned.repeated:
            _print_reverted(planned, line=output.print_message)
            announce_publish(lake, [topic], no_publish=flags.no_publish)
            call.confirm(f"Revert {', '.join(names)} in {topic}")
    with output.show_spinner(f"{topic}: reverting"):
        results, error = capture(lambda: [target.revert(*names, reload=flags.reload, publish=not flags.no_publish)])
    return report_changes(call, lake, results, _print_reverted, error=error)


def _print_reverted(result: Reverted, *, line: Callable[[str], None] = output.print_line) -> None:
    what = f"load {_join_first([load[:SHORT_ID_LENGTH] for load in result.loads])}"
    if result.files and not result.loads:
        what = _join_first(result.files)
    elif result.files:
        what = f"{_join_first([path.rpartition('/')[2] for path in result.files])} of {what}"
    records = format_count(result.records, "record")
    if result.repeated:
        line(f"{result.topic}: {what} is already reverted, nothing was changed")
    elif not result.loads:
        action = "would no longer skip" if result.dry_run else "no longer skips"
        line(f"{result.topic}: {action} {_join_first(result.files)}")
    elif not result.records and result.version is None and not result.samples:
        action = "would revert" if result.dry_run else "reverted"
        line(f"{result.topic}: {action} {what}, which has no records in the log")
    elif result.dry_run:
        line(f"{result.topic}: would revert {what}, {records}")
        line(f"  keys: {result.added} to add, {result.changed} to change, {result.removed} to remove")
    else:
        line(f"{result.topic}: reverted {what}, {records}, in version {result.version}; epoch {result.epoch}")
        line(f"  keys: {result.added} added, {result.changed} changed, {result.removed} removed")
        command = spell_cli("quarantine list", result.topic, source=result.source)
        line(f"  the records are in the quarantine: {command}")
    for sample in result.samples:
        before, after = (
            "no row" if sample["change"] == absent else output.format_cell(sample[side])
            for side, absent in (("before", "added"), ("after", "removed"))
        )
        line(f"    {output.format_cell(sample['key'])}: {before} -> {after}")
    if result.periods is not None:
        line(
            "  periods of the history: {added} to add, {changed} to change, {removed} to remove".format(
                **result.periods
            )
        )
    if result.dumps:
        dumps = _join_first([name.rpartition("/")[2] for name in result.dumps])
        line(f"  later dumps keep their rows, including {result.kept:,} of these records: {dumps}")
    if result.reloads:
        line(f"  to be loaded again by the next run: {_join_first(result.reloads)}")
    if result.readers:
        line(f"  consumer groups that have read the load: {', '.join(result.readers)}")
    if result.snapshots:
        line(f"  snapshots that still contain the load: {_join_first(result.snapshots)}")
    if result.view:
        line(f"  the view {result.view} {'would show' if result.dry_run else 'shows'} the change at once")
    if result.undo:
        line(f"  to undo: {result.undo}")
    if result.derived:
        keys = _join_first([output.format_cell(key) for key in result.derived_keys], result.derived)
        output.print_message(
            f"Warning: later updates or syncs relied on the load for {format_count(result.derived, 'key')},"
            f" whose rows may still be wrong: {keys}. Use --json for the list, and load those rows or the dump again."
        )


def _format_load(load: Load) -> list[object]:
    (partition, (first, end)), *others = load.offsets.items()
    offsets = f"[{first}, {end})" + (f" of partition {partition}" if partition else "")
    merged = "no" if not load.merged else "yes" if load.version is None else f"version {load.version}"
    names = [
        name.rpartition("/")[2] + (" (reverted)" if name in load.reverted_files and not load.reverted else "")
        for name in load.files
    ]
    origin = ", ".join(filter(None, (load.source, load.position)))
    return [
        load.id[:SHORT_ID_LENGTH],
        f"{load.time:%Y-%m-%d %H:%M:%S}",
        load.records,
        format_count(len(load.offsets), "partition") if others else offsets,
        "reverted" if load.reverted else merged,
        _join_first(names) or origin or (load.token and f"token {load.token}") or "-",
    ]


def _join_first(texts: Sequence[str], total: int | None = None) -> str:
    rest = (total or len(texts)) - MAX_NAMED
    return ", ".join(texts[:MAX_NAMED]) + (f" and {rest:,} more" if rest > 0 else "")
