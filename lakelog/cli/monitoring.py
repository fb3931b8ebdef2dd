"""Monitor and validate: ``status``, ``check`` and ``verify``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output, reports
from lakelog.cli.console.context import CommandContext, Engine, TopicsOrAll, register_command
from lakelog.cli.console.status import TopicFailure, describe_state, print_status, read_each_topic
from lakelog.cli.console.topic_list import All, Topics, require_names_or_all, run_on_names, run_on_topics
from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import CheckFlags, RepairFlags, VerifyFlags
from lakelog.model.hints import cli_hint
from lakelog.model.text import format_count

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic
    from lakelog.model.results import TopicStatus
    from lakelog.run.reporting.freshness import Freshness

commands = typer.Typer()


@register_command(commands, example="lakelog status")
def status(
    call: CommandContext,
    topic: TopicsOrAll = None,
    html: Annotated[
        Path | None,
        typer.Option("--html", metavar="FILE", help="Write an HTML page with growth, lag, runs, snapshots and checks."),
    ] = None,
    engine: Engine = "auto",
) -> None:
    """Show how far each topic is behind its sources, and its row counts and state.

    For named topics, also show the ordering rule, offsets, storage, the last quality check and the cleaner's backlog.
    """
    from lakelog.run.reporting.freshness import read_freshness

    if html is not None:
        from lakelog.cli.html import charts
        from lakelog.run.reporting import report_files

        report_files.require_writable("--html", html)
        charts.require_matplotlib()
    lake = call.open_for_reading(topic or (), engine)
    opened: list[Topic] = []

    def read_status(item: Topic) -> TopicStatus:
        result = item.status(storage=bool(topic or html or call.json))
        opened.append(item)
        return result

    statuses = read_each_topic(lake, topic or (), read_status, engine)
    freshness = read_freshness(get_context(lake), [get_context(item) for item in opened], call.settings().sources)
    if html is not None:
        _write_page(lake, statuses, freshness, html)
    if call.json:
        output.print_json(
            {
                "root": lake.root,
                "topics": [_build_entry(item, freshness.get(item.topic)) for item in statuses],
                **({"html": str(html)} if html else {}),
            }
        )
    elif html is not None:
        output.print_line(f"{html}: {format_count(len(statuses), 'topic')} of {lake.root}")
    else:
        print_status(statuses, details=bool(topic), freshness=freshness)
    errors = [item.error for item in statuses if isinstance(item, TopicFailure)]
    if errors:
        raise typer.Exit(errors[0].exit_code)


def _build_entry(status: Any, freshness: Freshness | None) -> dict[str, Any]:
    """Build a topic's JSON entry. One that could not be read has only its error."""
    entry: dict[str, Any] = status.to_dict()
    if freshness is not None:
        entry |= {"state": describe_state(status, freshness), "freshness": freshness.to_dict()}
    return entry


def _write_page(lake: BaseLake, statuses: Sequence[Any], freshness: Mapping[str, Freshness], file: Path) -> None:
    """Write the status page, using the engine that the lake was opened with."""
    from lakelog.cli.html import page
    from lakelog.cli.html.overview import read_overview

    by_topic = {item.topic: getattr(item, "error", item) for item in statuses}
    page.write(str(file), read_overview(lake, by_topic, freshness))


@register_command(commands, example="lakelog check orders")
def check(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    init: Annotated[
        bool, typer.Option("--init", help="Generate starter suites from the topic's schema and data.")
    ] = False,
    folder: Annotated[
        str | None, typer.Option(metavar="DIRECTORY", help="Output directory for --init. Default: quality.suites.")
    ] = None,
    *,
    flags: CheckFlags,
) -> None:
    """Audit the latest table against the topic's expectations.

    Exits with code 3 if the audit fails.
    """
    if folder is not None and not init:
        raise InvalidRequest("--folder requires --init. An audit reads the directory set in quality.suites.")
    if flags.page is not None and (all or len(topic or ()) > 1):
        raise InvalidRequest(
            f"--page shows one topic. Name that topic, or use {cli_hint('status', html='FILE')} for all."
        )
    if init:
        return run_on_topics(
            call,
            topic,
            all,
            lambda target: target.init_suites(folder),
            reports.print_initialized,
            activity="profiling the table",
            json_key="initialized",
            writing=False,
        )
    return run_on_topics(
        call,
        topic,
        all,
        lambda target: target.check(page=flags.page),
        reports.print_verdict,
        activity="auditing",
        json_key="verdicts",
    )


@register_command(commands, example="lakelog verify orders")
def verify(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: VerifyFlags,
) -> None:
    """Check a topic's integrity by recomputing it from the log.

    Detects lost files, commits made outside lakelog, invalid offsets, and incorrect latest or published rows.
    It never writes.
    """
    run_on_topics(
        call, topic, all, flags.verify, output.print_verified, activity="verifying", json_key="verified", writing=False
    )


@register_command(commands, example="lakelog repair orders --dry-run")
def repair(
    call: CommandContext,
    topic: Topics = None,
    all: All = False,
    *,
    flags: RepairFlags,
) -> None:
    """Fix the problems that verify finds.

    Derives what one table has lost from the others. A step that would lose data needs --confirm.
    """
    from lakelog.cli.console import root

    require_names_or_all(topic, all)
    first = topic[:1] if topic else ()
    # The usual checks would reject a lake that has lost a log, or its list of topics.
    is_repairable = root.has_topic_tables(call.settings(), first)
    lake = call.start_spark(call.settings()) if is_repairable else call.lake(first)
    names = topic or flags.list_topics(lake)
    run_on_names(
        call,
        lake,
        names,
        flags.bind(lake, names),
        output.print_repaired,
        all=all,
        activity="verifying" if flags.dry_run else "verifying and repairing",
        json_key="repaired",
    )
