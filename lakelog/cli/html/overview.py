"""Collect the status page's data: each topic's status, runs, snapshots, checks, consumer groups and table sizes."""

from __future__ import annotations

import datetime
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from lakelog.api.base_lake import BaseLake
from lakelog.api.binding.access import get_context
from lakelog.api.operations.inspection import read_snapshot_entries
from lakelog.api.topic import Topic
from lakelog.cli.html import activity, growth
from lakelog.cli.html.growth import Series
from lakelog.errors import LakelogError, NotFound
from lakelog.metadata import positions, snapshot_registry
from lakelog.model.durations import FOREVER
from lakelog.model.hints import readdress_commands
from lakelog.model.loads import Load
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.records import as_datetime
from lakelog.model.results import TopicStatus
from lakelog.run.reporting.freshness import Freshness
from lakelog.snapshots.time_travel import find_lost_snapshots
from lakelog.storage.reader import open_table, select_if_exists

# The maximum number of runs, commits, verdicts and loads read per topic.
MAX_RUNS = 200
MAX_COMMITS = 500
MAX_VERDICTS = 30
MAX_LOADS = 200
T = TypeVar("T")


@dataclass(frozen=True)
class SnapshotLifetime:
    """A snapshot's lifetime. ``until`` is None for no expiry. Unless ``kept``, retention may remove it earlier."""

    name: str
    id: str
    version: int
    created: datetime.datetime
    until: datetime.datetime | None
    kept: bool
    form: str
    automatic: bool
    note: str
    lost: bool = False


@dataclass(frozen=True)
class ConsumerGroup:
    """A consumer group: its lag in offsets, its last commit, and whether it still blocks truncation (``holds``)."""

    group: str
    behind: int
    committed: datetime.datetime
    holds: bool


@dataclass
class TopicView:
    """The data shown for one topic.

    Attributes:
        error: Why ``status`` could not be read.
        runs: Run reports, newest first.
        verdicts: Quality check results, newest first.
        growth: The size in bytes over time, by table.
        unread: The sections that could not be read, with the reasons.
        loads: Appends, newest first.
        quarantined: The records that wait in the quarantine, by reason.
    """

    name: str
    status: TopicStatus | None = None
    error: LakelogError | None = None
    runs: list[dict[str, Any]] = field(default_factory=list)
    snapshots: list[SnapshotLifetime] = field(default_factory=list)
    verdicts: list[dict[str, Any]] = field(default_factory=list)
    readers: list[ConsumerGroup] = field(default_factory=list)
    growth: dict[str, Series] = field(default_factory=dict)
    unread: list[str] = field(default_factory=list)
    loads: list[Load] = field(default_factory=list)
    corrections: list[activity.CorrectionEvent] = field(default_factory=list)
    quarantined: list[dict[str, Any]] = field(default_factory=list)
    freshness: Freshness | None = None


@dataclass(frozen=True)
class Overview:
    """The data of the page, as read at the time ``at``."""

    root: str
    at: datetime.datetime
    topics: list[TopicView]


def read_overview(
    lake: BaseLake, statuses: Mapping[str, TopicStatus | LakelogError], freshness: Mapping[str, Freshness] | None = None
) -> Overview:
    """Read the page's data, given each topic's status or the error that reading it raised."""
    now = lake.clock()
    topics = [_read_topic(lake, name, status, now) for name, status in statuses.items()]
    for view in topics:
        view.freshness = (freshness or {}).get(view.name)
    return Overview(lake.root, as_datetime(now), topics)


def _read_topic(lake: BaseLake, name: str, status: TopicStatus | LakelogError, now: int) -> TopicView:
    view = TopicView(name)

    def try_read(section: str, read: Callable[[], T], default: T) -> T:
        try:
            return read()
        except LakelogError as error:
            view.unread.append(f"{section}: {error}")
            return default

    view.runs = try_read("runs", lambda: _read_runs(lake, name), [])
    try:
        if isinstance(status, LakelogError):
            raise status
        topic = lake.topic(name)
    except LakelogError as error:
        view.error = error
        return view
    view.status = status
    predicate = f"uuid = {quote_literal(topic.uuid)}"
    view.snapshots = try_read("snapshots", lambda: _read_snapshots(topic), [])
    view.verdicts = try_read("verdicts", lambda: _read_verdicts(lake, predicate), [])
    view.readers = try_read("readers", lambda: _read_consumer_groups(topic, status, now), [])
    view.loads = try_read("loads", lambda: topic.loads(limit=MAX_LOADS), [])
    view.quarantined = try_read("the quarantine", lambda: activity.count_quarantined(get_context(topic).log), [])
    for label, table in (("log", topic.bronze), ("latest table", topic.silver)):
        commits, size = try_read(f"the history of the {label}", partial(_read_history, lake, table), (list[Any](), 0))
        view.growth[label] = growth.build_size_series(commits, size)
        if table is topic.silver:
            view.corrections = activity.list_corrections(commits, view.loads)
    return view


def _read_runs(lake: BaseLake, topic: str) -> list[dict[str, Any]]:
    table = TableRef.of(lake.root, "_lakelog", "runs")
    predicate = f"verb = 'run' AND topic = {quote_literal(topic)}"
    reports = []
    for row in _select(lake, table, "report", predicate, f"ORDER BY started_at DESC LIMIT {MAX_RUNS}"):
        try:
            report = readdress_commands(json.loads(row["report"]))
            (
                growth.get_start_time(report),
                growth.get_end_time(report),
                report["steps"],
                report["outcome"],
                float(report["seconds"]),
            )
        except (ValueError, KeyError, TypeError):
            # Skip rows that are not lakelog run reports.
            continue
        reports.append(report)
    # Lease numbers order the runs that started in the same millisecond.
    return sorted(reports, key=lambda report: (growth.get_start_time(report), report.get("lease") or 0), reverse=True)


def _read_snapshots(topic: Topic) -> list[SnapshotLifetime]:
    retention = topic.config.number("snapshot.retention.ms")
    entries = snapshot_registry.filter_visible(read_snapshot_entries(get_context(topic).log))
    lost = find_lost_snapshots(get_context(topic).log, entries)
    snapshots = []
    for entry in sorted(entries, key=lambda entry: (entry.created, entry.id.text)):
        until = entry.kept_until
        if until is None:
            until = FOREVER if retention < 0 else entry.created + retention
        snapshots.append(
            SnapshotLifetime(
                name=entry.name or entry.id.text,
                id=entry.id.text,
                version=entry.version,
                created=as_datetime(entry.created),
                until=None if until >= FOREVER else as_datetime(until),
                kept=entry.kept_until is not None,
                form="version" if entry.copy is None else "table",
                automatic=bool(entry.automatic),
                note=entry.note or "",
                lost=entry in lost,
            )
        )
    return snapshots


def _read_verdicts(lake: BaseLake, predicate: str) -> list[dict[str, Any]]:
    table = TableRef.of(lake.root, "_lakelog", "verdicts")
    ms = "unix_millis(`at`)"
    newest = f"ORDER BY ms DESC LIMIT {MAX_VERDICTS}"
    runs = _select(lake, table, f"run, door, outcome, version, {ms} AS ms", f"{predicate} AND rule IS NULL", newest)
    if not runs:
        return []
    rule_predicate = f"{predicate} AND rule IS NOT NULL AND {ms} >= {min(int(row['ms']) for row in runs)}"
    rules = _select(
        lake, table, "run, outcome, severity, count(*) AS n", rule_predicate, "GROUP BY run, outcome, severity"
    )
    for row in runs:
        groups = [group for group in rules if group["run"] == row["run"]]
        failed = [group for group in groups if group["outcome"] != "passed"]
        row["passed"] = sum(group["n"] for group in groups if group["outcome"] == "passed")
        row["critical"] = sum(group["n"] for group in failed if group["severity"] == "critical")
        row["warnings"] = sum(group["n"] for group in failed if group["severity"] != "critical")
    return runs


def _read_consumer_groups(topic: Topic, status: TopicStatus, now: int) -> list[ConsumerGroup]:
    groups = []
    for stored in positions.read_groups(get_context(topic).log):
        offsets = stored.position.offsets
        behind = sum(max(part.log_end_offset - offsets.get(part.partition, 0), 0) for part in status.partitions)
        groups.append(ConsumerGroup(stored.group, behind, as_datetime(stored.committed_ms), stored.is_active(now)))
    return groups


def _read_history(lake: BaseLake, table: TableRef) -> tuple[list[Any], int]:
    """Return a table's newest commits and its current size."""
    try:
        opened = open_table(lake.spark if lake.has_session else None, table)
        return opened.history(MAX_COMMITS), opened.size()
    except NotFound:
        return [], 0


def _select(lake: BaseLake, table: TableRef, columns: str, predicate: str, suffix: str) -> list[dict[str, Any]]:
    query = f"SELECT {columns} FROM t WHERE {predicate} {suffix}"  # noqa: S608 - topic names and ids are validated
    return select_if_exists(lake.spark if lake.has_session else None, table, query)
