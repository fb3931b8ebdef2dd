"""How current each topic is: its last run and last success from the runs table, and the backlog of its sources."""

from __future__ import annotations

import datetime
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext, system_clock
from lakelog.errors import UNSUPPORTED_FEATURE, LakelogError
from lakelog.model.hints import readdress_commands
from lakelog.model.names import quote_literal
from lakelog.model.records import as_datetime
from lakelog.model.results import Result
from lakelog.model.text import hints_for_topic
from lakelog.recovery.repair import damage
from lakelog.run.leases import lease, runs_table
from lakelog.run.reporting.backlog import measure_backlog
from lakelog.sources.protocol import Source
from lakelog.storage.reader import TableReader, open_table

# The outcome of a run that disappeared without a report.
KILLED = "killed"
# A report that ends later than this from now was written under a wrong clock.
MAX_CLOCK_SKEW_MS = 60_000


class LastRun(NamedTuple):
    """A topic's newest report with its end, and the end of its newest successful run, in epoch milliseconds.

    ``unsent`` is what that run could not post to the webhook, if anything.
    """

    report: Mapping[str, Any]
    ended_ms: int
    succeeded_ms: int | None
    unsent: Mapping[str, Any] | None = None


@dataclass(frozen=True)
class Freshness(Result):
    """How far a topic is behind its sources.

    Attributes:
        last_outcome: The outcome of the last run that has ended, or ``killed``. None if there was no run.
        last_error: The message of that run's error.
        stopped_at: The ids of the hazards at which that run stopped, and which are not accepted yet.
        last_success_at: The end of the last successful run.
        last_success_age_ms: The time since.
        running: Whether a run holds the topic's lease.
        backlog: The entries of `Run.backlog`, each with the time at which it was measured in ``measured_at``.
        max_staleness_ms: The topic's limit for the time since the last success, if it has one.
        stale: Whether that limit is exceeded, or no run has succeeded yet.
        unreadable: The errors of the run reports, the sources and the published table, if they could not be read.
        waiting_for: The topics for which the sources waited in the last run, each with the reason.
    """

    last_outcome: str | None = None
    last_error: str | None = None
    last_success_at: datetime.datetime | None = None
    last_success_age_ms: int | None = None
    running: bool = False
    backlog: list[dict[str, Any]] = field(default_factory=list)
    max_staleness_ms: int | None = None
    stale: bool = False
    unreadable: list[str] = field(default_factory=list)
    waiting_for: dict[str, str] = field(default_factory=dict)
    stopped_at: list[str] = field(default_factory=list)


def read_last_runs(
    table: TableReader, ignored_errors: Collection[str] = (), *, now: int | None = None
) -> dict[str, LastRun]:
    """Return each topic's last run. Runs that were turned away by another's lease say nothing about the topic.

    A report from the future counts only if there is no other, so that it cannot hide the runs that followed it.
    """
    is_past = f"unix_millis(ended_at) <= {(now or system_clock()) + MAX_CLOCK_SKEW_MS}"
    ignored = ", ".join(map(quote_literal, [lease.RUN_IN_PROGRESS, *ignored_errors]))
    condition = f"verb = '{runs_table.ROW_TYPE}' AND coalesce(error, '') NOT IN ({ignored})"
    rows = table.select(f"""
        SELECT topic,
               coalesce(max(CASE WHEN {is_past} THEN unix_millis(ended_at) END),
                        max(unix_millis(ended_at))) AS ended_ms,
               coalesce(max(CASE WHEN error IS NULL AND {is_past} THEN unix_millis(ended_at) END),
                        max(CASE WHEN error IS NULL THEN unix_millis(ended_at) END)) AS succeeded_ms
        FROM t WHERE {condition} GROUP BY topic
    """)  # noqa: S608
    times = {row["topic"]: row for row in rows}
    if not times:
        return {}
    ends = sorted({int(row["ended_ms"]) for row in rows})
    candidates = table.select(
        "SELECT topic, `verb`, run_id, report, unix_millis(ended_at) AS ended_ms FROM t"  # noqa: S608
        f" WHERE ({condition} OR verb = '{runs_table.UNSENT_ROW_TYPE}')"
        f" AND ended_at >= :since AND unix_millis(ended_at) IN ({', '.join(map(str, ends))})",
        since=as_datetime(ends[0]).isoformat(timespec="seconds"),
    )
    newest: dict[str, LastRun] = {}
    unsent = {row["run_id"]: json.loads(row["report"]) for row in candidates if row["verb"] != runs_table.ROW_TYPE}
    for row in (row for row in candidates if row["verb"] == runs_table.ROW_TYPE):
        name = row["topic"]
        report = json.loads(row["report"])
        # Lease numbers order the runs that ended in the same millisecond.
        is_later = name not in newest or (report.get("lease") or 0) > (newest[name].report.get("lease") or 0)
        if row["ended_ms"] == times[name]["ended_ms"] and is_later:
            newest[name] = LastRun(report, row["ended_ms"], times[name]["succeeded_ms"], unsent.get(row["run_id"]))
    return newest


def read_freshness(
    lake: LakeContext, topics: Sequence[TopicContext], sources: Mapping[str, Sequence[Source]]
) -> dict[str, Freshness]:
    """Return the freshness of topics. The given sources are measured now; for others, the last run's figure counts."""
    last_runs: dict[str, LastRun] = {}
    leases: dict[str, lease.Lease] = {}
    unreadable = []
    try:
        table = open_table(lake.session, runs_table.get_runs_table(lake.root))
        last_runs = read_last_runs(table, now=lake.clock())
        leases = lease.read_latest(table, [topic.name for topic in topics])
    except (LakelogError, ValueError) as error:
        if getattr(error, "name", None) == UNSUPPORTED_FEATURE:
            raise
        unreadable.append(f"the run reports cannot be read: {error}")
    live = {name for name, held in leases.items() if held.is_live(lake.clock())}
    return {
        topic.name: _build_freshness(
            topic,
            sources.get(topic.name, ()),
            last_runs.get(topic.name),
            leases.get(topic.name),
            is_running=topic.name in live,
            unreadable=[*unreadable, *_check_published(topic)],
        )
        for topic in topics
    }


def _check_published(topic: TopicContext) -> list[str]:
    """Report lost files of the published table. Its history does not show them, so idle runs go on succeeding."""
    try:
        with hints_for_topic(topic.name):
            damage.require_undamaged(damage.list_published_damage(topic.log))
    except LakelogError as error:
        return [str(error)]
    return []


def _build_freshness(
    topic: TopicContext,
    sources: Sequence[Source],
    last: LastRun | None,
    held: lease.Lease | None,
    *,
    is_running: bool,
    unreadable: list[str],
) -> Freshness:
    now = topic.clock()
    report = {} if last is None else readdress_commands(last.report)
    # Lease numbers order the runs whatever their clocks said. Only a run that could not start has none.
    is_overtaken = held is not None and (report.get("lease") or held.number) < held.number
    if held is not None and held.ended and is_overtaken:
        report = readdress_commands(held.report)
    succeeded_ms = None if last is None else last.succeeded_ms
    age_ms = None if succeeded_ms is None else max(0, now - succeeded_ms)
    limit_ms = topic.config.number("max.staleness.ms") or None
    is_killed = (
        held is not None
        and not held.ended
        and not is_running
        and (last is None or is_overtaken or last.ended_ms <= held.since)
    )
    backlog = {entry["source"]: {**entry, "measured_at": report["ended_at"]} for entry in report.get("backlog", ())}
    for entry in measure_backlog(topic, [source.watch() for source in sources], unreadable):
        backlog[entry["source"]] = {**entry, "measured_at": as_datetime(now).isoformat()}
    error = {} if is_killed else report.get("error") or {}
    return Freshness(
        last_outcome=KILLED if is_killed else report.get("outcome"),
        last_error=error.get("message"),
        stopped_at=[text for text in error.get("accept", ()) if text not in topic.accepted],
        last_success_at=None if succeeded_ms is None else as_datetime(succeeded_ms),
        last_success_age_ms=age_ms,
        running=is_running,
        backlog=list(backlog.values()),
        max_staleness_ms=limit_ms,
        stale=limit_ms is not None and (age_ms is None or age_ms > limit_ms),
        unreadable=unreadable,
        waiting_for={} if is_killed else dict(report.get("waiting_for", {})),
    )
