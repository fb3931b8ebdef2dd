"""Compact and remove data: ``clean``, ``maintain``, ``truncate`` and ``erase``."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Annotated

import typer

from lakelog.cli.console import output, reports
from lakelog.cli.console.context import CommandContext, TopicArgument, register_command
from lakelog.cli.console.erasure import print_erased
from lakelog.cli.console.topic_list import All, Topics, run_on_topics
from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import CleanFlags, EraseFlags, MaintainFlags
from lakelog.model.text import format_count

commands = typer.Typer()


@register_command(commands, example="lakelog clean orders --dry-run\n  lakelog clean orders --roll")
def clean(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: CleanFlags,
) -> None:
    """Compact the log and apply retention.

    Merges first, then removes superseded records, expired tombstones and segments past retention.
    """
    activity = "planning" if flags.dry_run else "cleaning"
    run_on_topics(
        call,
        topic,
        all,
        flags.clean,
        reports.print_cleaned,
        activity=activity,
        json_key="cleaned",
        writing=not flags.dry_run,
    )


@register_command(commands, example="lakelog maintain --all")
def maintain(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: MaintainFlags,
) -> None:
    """Sort and compact files, expire snapshots and vacuum tables.

    A table is sorted once a fifth of its rows have changed. Files that a retained snapshot needs are never removed.
    """
    run_on_topics(
        call,
        topic,
        all,
        flags.maintain,
        reports.print_maintained,
        activity="maintaining",
        json_key="maintained",
    )


@register_command(commands, example="lakelog truncate orders --to-snapshot latest --dry-run")
def truncate(
    call: CommandContext,
    topic: TopicArgument,
    to_snapshot: Annotated[
        str | None, typer.Option("--to-snapshot", metavar="NAME", help="Truncate up to this snapshot (name or id).")
    ] = None,
    before: Annotated[
        str | None,
        typer.Option(
            metavar="PARTITION:OFFSET",
            help="Truncate one partition below an offset (-1 for its end). Requires cleanup.policy=delete.",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show what would be removed and what blocks it.")] = False,
) -> None:
    """Remove log records before a snapshot or an offset.

    The latest table and the offsets of the remaining records do not change.
    """
    if (to_snapshot is None) == (before is None):
        raise InvalidRequest("Specify the new log start with either --to-snapshot NAME or --before PARTITION:OFFSET.")
    if before is not None and not re.fullmatch(r"\d+:-?\d+", before):
        raise InvalidRequest(f"--before {before}: expected PARTITION:OFFSET, for example 0:120.")
    source = call.lake([topic], writing=not dry_run).topic(topic)
    if before is not None:
        partition, offset = map(int, before.split(":"))
        if call.will_prompt and not dry_run:
            reports.print_records_deleted(
                source.delete_records(partition, offset, dry_run=True), line=output.print_message
            )
        if not dry_run:
            call.confirm(f"Remove the records of partition {partition} of {topic} below offset {offset} from its log")
        with output.show_spinner(f"{topic}: truncating"):
            deleted = source.delete_records(partition, offset, dry_run=dry_run)
        return call.print_result(deleted, reports.print_records_deleted)
    if call.will_prompt and not dry_run:
        planned = source.truncate(str(to_snapshot), dry_run=True)
        reports.print_truncated(planned, line=output.print_message)
        # Pin the previewed snapshot: "latest" may change while the user decides.
        to_snapshot = planned.snapshot
    if not dry_run:
        call.confirm(f"Remove the records of {topic} below the snapshot {to_snapshot} from its log")
    with output.show_spinner(f"{topic}: truncating"):
        result = source.truncate(str(to_snapshot), dry_run=dry_run)
    return call.print_result(result, reports.print_truncated)


@register_command(
    commands,
    example="lakelog erase orders 1017 1018 --dry-run\n  lakelog erase orders --keys requests.csv --yes\n"
    "  lakelog erase orders --where \"status = 'new'\" --dry-run",
)
def erase(
    call: CommandContext,
    topic: TopicArgument,
    key: Annotated[
        list[str] | None, typer.Argument(metavar="[KEY]...", help="The keys. Use JSON for a key with several fields.")
    ] = None,
    *,
    flags: EraseFlags,
) -> None:
    """Permanently erase keys and their history.

    Shows a preview and asks for confirmation, then removes the keys from the log, the latest and published tables,
    quarantine, snapshots and exports. Maintenance removes the old files, and status lists them until then.
    """
    from lakelog.job.commands.erase import build_arguments, require_one_choice

    require_one_choice(key or (), flags)
    searched = call.settings().sources.get(topic, ()) if flags.where is not None else ()
    target = call.lake([topic], writing=not flags.dry_run, sources=searched).topic(topic)
    chosen = build_arguments(target, key or (), flags)
    spared = []
    if flags.dry_run or not call.yes:
        with output.show_spinner(f"{topic}: looking for the keys"):
            planned = target.erase(**chosen, dry_run=True)
        if flags.dry_run:
            return call.print_result(planned, print_erased)
        if any(planned.removed.values()) or planned.snapshots or planned.matched:
            print_erased(planned, line=output.print_message)
            keys = "this key" if planned.keys == 1 else format_count(planned.keys, "key")
            call.confirm(f"Permanently erase {keys} from {topic}")
        if flags.where is not None:
            # Erase what was confirmed, even if other rows match by now.
            chosen = {"keys": planned.matched}
            spared = planned.spared
    with output.show_spinner(f"{topic}: erasing"):
        result = target.erase(**chosen)
    return call.print_result(replace(result, spared=result.spared or spared), print_erased)
