"""The ``quarantine`` commands."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from lakelog.cli.console import output, reports, rows
from lakelog.cli.console.context import CommandContext, FormatOption, Limit, TopicArgument, register_command
from lakelog.cli.console.input import parse_key
from lakelog.errors import InvalidRequest
from lakelog.model.point_in_time import parse_timestamp
from lakelog.model.text import format_count

quarantine = typer.Typer(help="List, requeue or drop quarantined records.", no_args_is_help=True, rich_markup_mode=None)
Rule = Annotated[str | None, typer.Option(help="Only records that failed this rule.")]
Key = Annotated[str | None, typer.Option(help="Only records with this key. Use JSON for keys that are not strings.")]
Partition = Annotated[int | None, typer.Option(min=0, help="Only records in this partition.")]
First = Annotated[
    int | None, typer.Option("--from", metavar="OFFSET", min=0, help="Lowest original offset (inclusive).")
]
End = Annotated[
    int | None, typer.Option("--to", metavar="OFFSET", min=0, help="End of the original offsets (exclusive).")
]
Source = Annotated[str | None, typer.Option(help="Only records from this source, as shown by quarantine list.")]
Token = Annotated[str | None, typer.Option(help="Only records from the append with this token.")]
File = Annotated[str | None, typer.Option(help="Only records from the file with this name or path.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Count the matching records without changing anything.")]
LIST_COLUMNS = (
    "reason",
    "rules",
    "partition",
    "offset",
    "epoch",
    "key",
    "value",
    "headers",
    "timestamp",
    "tombstone",
    "source",
    "token",
    "time",
    "raw",
    "load",
    "file",
)
CLOSED_COLUMNS = (*LIST_COLUMNS[:6], "source", "token", "time", "outcome", "closed_at", "note", "load", "file")


@register_command(quarantine, "list", example="lakelog quarantine list orders")
def list_quarantine(
    call: CommandContext,
    topic: TopicArgument,
    rule: Rule = None,
    key: Key = None,
    source: Source = None,
    token: Token = None,
    file: File = None,
    since: Annotated[
        str | None, typer.Option(metavar="TIME", help="Only records quarantined at or after this time.")
    ] = None,
    until: Annotated[
        str | None, typer.Option(metavar="TIME", help="Only records quarantined before this time.")
    ] = None,
    closed: Annotated[
        bool, typer.Option("--closed", help="List requeued and dropped records instead, without their values.")
    ] = False,
    format: FormatOption = "table",
    limit: Limit = None,
) -> None:
    """List quarantined records with their reason, load and file."""
    from lakelog.quality.selection import build_sort_order
    from lakelog.storage.tables import translate_errors

    target = call.lake([topic]).topic(topic)
    times = {
        name: None if text is None else parse_timestamp(text, what=f"--{name}")
        for name, text in (("since", since), ("until", until))
    }
    columns = CLOSED_COLUMNS if closed else LIST_COLUMNS
    with translate_errors(topic):
        records: Any = target.quarantined(
            rule=rule, key=parse_key(key, target), source=source, token=token, file=file, closed=closed, **times
        )
        rows.print_frame(records.orderBy(*build_sort_order()).select(*columns), format, limit=limit, whole=call.json)


@register_command(quarantine, example="lakelog quarantine requeue orders")
def requeue(
    call: CommandContext,
    topic: TopicArgument,
    rule: Rule = None,
    key: Key = None,
    partition: Partition = None,
    first: First = None,
    end: End = None,
    source: Source = None,
    token: Token = None,
    file: File = None,
    fix: Annotated[
        list[str] | None, typer.Option(metavar="COLUMN=SQL", help="Set a column to an SQL expression; may be repeated.")
    ] = None,
    corrected: Annotated[
        str | None, typer.Option(metavar="FILE", help="Replacement records, one per match, in quarantine list order.")
    ] = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Allow overwriting newer records of the same keys (offset ordering).")
    ] = False,
    dry_run: DryRun = False,
) -> None:
    """Move quarantined records back into the log."""
    fixes = _parse_fixes(fix or [])
    target = call.lake([topic], writing=not dry_run).topic(topic)
    with output.show_spinner(f"{topic}: requeueing"):
        result = target.requeue(
            rule=rule,
            key=parse_key(key, target),
            partition=partition,
            first=first,
            end=end,
            source=source,
            token=token,
            file=file,
            fix=fixes or None,
            corrected=corrected,
            overwrite=overwrite,
            dry_run=dry_run,
        )
    call.print_result(result, reports.print_requeued)
    output.print_warnings(result.warnings)


@register_command(quarantine, example="lakelog quarantine drop orders --reason 'test orders' --yes")
def drop(
    call: CommandContext,
    topic: TopicArgument,
    reason: Annotated[str, typer.Option(help="The reason to record for the drop.")],
    rule: Rule = None,
    key: Key = None,
    partition: Partition = None,
    first: First = None,
    end: End = None,
    source: Source = None,
    token: Token = None,
    file: File = None,
    dry_run: DryRun = False,
) -> None:
    """Permanently drop quarantined records, after confirmation."""
    target = call.lake([topic], writing=not dry_run).topic(topic)
    filters: dict[str, Any] = {
        "rule": rule,
        "key": parse_key(key, target),
        "partition": partition,
        "first": first,
        "end": end,
        "source": source,
        "token": token,
        "file": file,
    }
    result = target.drop(reason, **filters, dry_run=True)
    if not dry_run:
        call.confirm(f"Drop {format_count(result.records, 'quarantined record')} from {topic}")
        result = target.drop(reason, **filters)
    call.print_result(result, reports.print_dropped)


def _parse_fixes(values: list[str]) -> dict[str, str]:
    """Parse ``--fix`` values such as ``status=lower(status)`` into expressions by column."""
    fixes = {}
    for text in values:
        name, separator, expression = text.partition("=")
        if not separator or not name.strip() or not expression.strip():
            raise InvalidRequest(f"--fix {text}: expected COLUMN=SQL, for example --fix 'status=lower(status)'.")
        fixes[name.strip()] = expression.strip()
    return fixes
