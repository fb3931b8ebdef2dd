"""Snapshot and restore: ``snapshot`` and ``restore``."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output, reports, rows
from lakelog.cli.console.context import (
    CommandContext,
    Engine,
    FormatOption,
    Limit,
    OptionalTopic,
    TopicArgument,
    register_command,
)
from lakelog.cli.console.republish import announce_publish, report_changes
from lakelog.cli.pausing import offer_pause
from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import RestoreFlags, SnapshotFlags
from lakelog.model.durations import parse_duration_ms
from lakelog.model.results import Exported, Imported, Restored
from lakelog.model.snapshot_id import check_name
from lakelog.model.text import format_count, format_size

commands = typer.Typer()
snapshots = typer.Typer(
    help="Create, inspect, export, import and delete snapshots.", no_args_is_help=True, rich_markup_mode=None
)
SnapshotArgument = Annotated[
    str, typer.Argument(metavar="NAME", help="The snapshot's name or id, or latest or earliest.")
]
POINT_HELP = "A snapshot's name or id, a table version, a time, or now."


@register_command(snapshots, example='lakelog snapshot create orders --name before-migration --keep "90 days"')
def create(
    call: CommandContext,
    topic: OptionalTopic = None,
    *,
    flags: SnapshotFlags,
    all: Annotated[bool, typer.Option("--all", help="Snapshot every topic under the same name.")] = False,
) -> None:
    """Merge, then take a snapshot of the latest table."""
    from lakelog.api.operations.recovery import lake_snapshots

    if all == (topic is not None):
        raise InvalidRequest("Specify either one topic or --all.")
    if all and flags.name is None:
        raise InvalidRequest("--all requires --name.")
    if all and flags.at is not None:
        lake_snapshots.parse_time(flags.at)
    parse_duration_ms(flags.keep)
    if flags.name is not None:
        check_name(flags.name)
    lake = call.lake([topic] if topic else (), writing=True)
    skipped: dict[str, str] = {}
    with output.show_spinner("taking a snapshot"):
        if topic is None:
            results = lake_snapshots.snapshot_lake(
                get_context(lake),
                str(flags.name),
                keep=flags.keep,
                note=flags.note,
                at=flags.at,
                on_skip=skipped.__setitem__,
            )
        else:
            results = [lake.topic(topic).snapshot(flags.name, keep=flags.keep, note=flags.note, at=flags.at)]
    _print_skipped(skipped)
    if call.json:
        return output.print_json(
            {"snapshots": [result.to_dict() for result in results], "skipped": skipped} if all else results[0].to_dict()
        )
    for result in results:
        reports.print_snapshot_created(result)


def _print_skipped(skipped: dict[str, str]) -> None:
    for topic, reason in skipped.items():
        output.print_message(f"{topic}: skipped, because {reason}")


@register_command(snapshots, "list", example="lakelog snapshot list orders")
def list_snapshots(call: CommandContext, topic: OptionalTopic = None, engine: Engine = "auto") -> None:
    """List the snapshots of one topic or of all topics."""
    lake = call.open_for_reading([topic] if topic else (), engine)
    results = lake.topic(topic).snapshots() if topic else lake.snapshots()
    if call.json:
        return output.print_json({"snapshots": [result.to_dict() for result in results]})
    return reports.print_snapshots(results)


@register_command(snapshots, example="lakelog snapshot describe orders before-migration")
def describe(call: CommandContext, topic: TopicArgument, name: SnapshotArgument, engine: Engine = "auto") -> None:
    """Show a snapshot's offsets, storage and expiry."""
    call.print_result(
        call.open_for_reading([topic], engine).topic(topic).describe_snapshot(name), reports.print_snapshot
    )


@register_command(snapshots, example="lakelog snapshot diff orders before-migration now")
def diff(
    call: CommandContext,
    topic: TopicArgument,
    before: Annotated[str, typer.Argument(metavar="BEFORE", help=POINT_HELP)],
    after: Annotated[str, typer.Argument(metavar="AFTER", help=POINT_HELP)] = "now",
    format: FormatOption = "table",
    limit: Limit = None,
) -> None:
    """Show the keys added, changed or removed between two points."""
    source = call.lake([topic]).topic(topic)
    with source.reading(before, after):
        rows.print_frame(
            source.diff(before, after).orderBy("partition", "change"), format, limit=limit, whole=call.json
        )


@register_command(snapshots, example="lakelog snapshot delete orders before-migration --yes")
def delete(
    call: CommandContext,
    topic: TopicArgument,
    name: SnapshotArgument,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show what would be deleted.")] = False,
) -> None:
    """Delete a snapshot, after confirmation.

    The topic's data does not change.
    """
    target: Any = call.lake([topic], writing=not dry_run).topic(topic)
    # Pin the snapshot: its name, its id or "latest" may refer to another one by the time the user confirms.
    snapshot = target.describe_snapshot(name)
    result = target.delete_snapshot(snapshot, dry_run=True)
    if not dry_run:
        if result.warning is not None and not call.yes:
            output.print_message(f"{topic}: {result.warning}.")
        call.confirm(f"Delete the snapshot {result.name or result.id} of {topic}")
        result = target.delete_snapshot(snapshot)
    call.print_result(result, reports.print_snapshot_deleted)


@register_command(snapshots, example="lakelog snapshot export orders ./orders-export")
def export(
    call: CommandContext,
    topic: TopicArgument,
    directory: Annotated[str, typer.Argument(metavar="DIRECTORY", help="A new or empty directory.")],
    snapshot: Annotated[
        str | None, typer.Option("--snapshot", metavar="NAME", help="Snapshot to export. Default: the current state.")
    ] = None,
) -> None:
    """Export a snapshot and the log after it to checksummed Parquet."""
    source = call.lake([topic], files=[directory]).topic(topic)
    with output.show_spinner(f"{topic}: exporting"):
        result = source.export(directory, snapshot)
    call.print_result(result, _print_exported)


def _print_exported(result: Exported) -> None:
    output.print_line(
        f"{result.topic}: exported {format_count(result.rows, 'row')} of the latest table at {result.snapshot} and"
        f" {format_count(result.records, 'later record')} to {result.directory}"
        f" ({format_count(result.files, 'file')}, {format_size(result.octets)})"
    )


@register_command(snapshots, "import", example="lakelog snapshot import ./orders-export --name orders_again")
def import_topic(
    call: CommandContext,
    directory: Annotated[str, typer.Argument(metavar="DIRECTORY", help="A directory written by snapshot export.")],
    name: Annotated[
        str | None, typer.Option("--name", metavar="TOPIC", help="Name of the new topic. Default: the original name.")
    ] = None,
) -> None:
    """Create a topic from an export.

    Offsets, epochs, rows and settings are preserved.
    """
    with output.show_spinner("importing"):
        topic = call.lake(creating=True, files=[directory]).import_topic(directory, name=name)
        result = Imported.of(topic.describe(), topic.status())
    call.print_result(result, reports.print_imported)


@register_command(commands, example="lakelog restore orders --to before-migration --yes")
def restore(
    call: CommandContext,
    topic: OptionalTopic = None,
    *,
    flags: RestoreFlags,
    all: Annotated[bool, typer.Option("--all", help="Restore every topic to this snapshot name or time.")] = False,
) -> None:
    """Restore a topic to a snapshot, version or time.

    Asks for confirmation. With --log truncate, later records move from the log to quarantine. With --log keep, they
    stay in the log and the next merge replays them. A topic with a published table is then audited and published, as
    in a run.
    """
    from lakelog.api.operations.recovery import lake_snapshots, republishing

    if all == (topic is not None):
        raise InvalidRequest("Specify either one topic or --all.")
    if not flags.to:
        raise InvalidRequest("No restore point was given. Pass --to with a snapshot name, a table version, or a time.")
    if flags.log not in ("truncate", "keep"):
        raise InvalidRequest(f"--log {flags.log}: must be one of truncate, keep.")
    lake = call.lake([topic] if topic else (), writing=not flags.dry_run)
    skipped: dict[str, str] = {}

    def run(point: str, *, dry: bool, pause: bool = False) -> list[Restored]:
        options: dict[str, Any] = {"log": flags.log, "dry_run": dry, "publish": not flags.no_publish, "pause": pause}
        try:
            with output.show_spinner("comparing" if dry else "restoring"):
                if topic is not None:
                    return [lake.topic(topic).restore(point, **options)]
                return lake_snapshots.restore_lake(get_context(lake), point, on_skip=skipped.__setitem__, **options)
        finally:
            _print_skipped(skipped)

    point = flags.to
    pause = flags.pause
    if flags.dry_run or not call.yes:
        planned = run(point, dry=True)
        if flags.dry_run and call.json:
            previews = [result.to_dict() for result in planned]
            return output.print_json({"restored": previews, "skipped": skipped} if all else previews[0])
        for result in planned:
            reports.print_restored(result, line=output.print_line if flags.dry_run else output.print_message)
        announce_publish(lake, [result.topic for result in planned if not result.repeated], no_publish=flags.no_publish)
        if flags.dry_run:
            return None
        if topic is not None and point.lower() in ("latest", "earliest"):
            # Pin the previewed snapshot: "latest" may change while the user decides.
            point = planned[0].id
        call.confirm(f"Restore {topic or f'every topic of {lake.root}'} to {point}")
        pause = pause or offer_pause(call, lake, [result.topic for result in planned])
    results, error = republishing.capture(lambda: run(point, dry=False, pause=pause))
    return report_changes(call, lake, results, reports.print_restored, error=error, skipped=skipped if all else None)
