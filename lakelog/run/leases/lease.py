"""Advisory leases that allow one run per topic at a time. Correctness relies on Delta's conflict detection instead.

A lease is a row in the lake's runs table (``verb = 'lease'``) with a run id, a time range, and a number that increases
with each run. It ends when:

* the run writes its own row, which it does on success and on failure. If it cannot, only its own process knows;
* it expires, unless its holder is another process that is still running on this machine; or
* its holder has disappeared from this machine, as after ``kill -9``.

The next run then takes the next number. A long run renews its lease, and stops at its next step if another run has
taken over.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.binding.lake_table import RUNS_SCHEMA
from lakelog.api.operations.topics.lake_settings import describe_defaults
from lakelog.errors import Conflict
from lakelog.model.records import as_datetime
from lakelog.model.retry import MAX_ATTEMPTS, Attempts, raise_if_locked
from lakelog.model.text import choose_hint
from lakelog.model.warning import log_warning
from lakelog.run.leases import runs_table
from lakelog.run.leases.holder import LeaseHolder
from lakelog.storage import frames, tables
from lakelog.storage.deltars.table import Table
from lakelog.storage.lock import table_lock
from lakelog.storage.markers import build_assertion_sql, has_error_marker
from lakelog.storage.reader import TableReader, open_table
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

ROW_TYPE = "lease"
# The duration of a lease. It is renewed when half of this has elapsed.
LEASE_MS = 30 * 60_000
# How long a live process keeps an expired lease, and how long one step may renew it, before it is considered hung.
HUNG_AFTER_MS = 6 * 60 * 60_000
# The polling interval of a waiting run, in seconds.
POLL_SECONDS = 5.0
# The query for the leases also finds the report of a previous run that ended at most this long ago.
RECENT_MS = 2 * 86_400_000
RUN_IN_PROGRESS = "RUN_IN_PROGRESS"
LEASE_LOST = "LEASE_LOST"
# Error marker raised from SQL when another run has the number of a lease.
LEASE_TAKEN = "LAKELOG_LEASE_TAKEN"
# The reports of runs that have ended, by run id.
Reports = Mapping[str, Mapping[str, Any]]
NO_REPORTS: Reports = MappingProxyType({})


@dataclass(frozen=True)
class Lease:
    """A run's lease on a topic. Times are epoch milliseconds.

    Attributes:
        ended: Whether the run has finished.
        report: The report of the finished run. In a lease that was just acquired, that of the run before it, if any.
    """

    topic: str
    number: int
    run: str
    holder: LeaseHolder
    since: int
    until: int
    ended: bool = False
    report: Mapping[str, Any] = field(default_factory=dict, compare=False)

    def is_live(self, now: int) -> bool:
        """Return whether other runs must wait. A lease that starts far in the future has a bad clock and is ignored."""
        has_ended = self.ended or self.run in runs_table.unrecorded_runs
        if has_ended or self.since > now + LEASE_MS or self.holder.is_gone():
            return False
        return self.until > now or (self.until + HUNG_AFTER_MS > now and self.holder.is_running_locally())

    def to_error_details(self) -> dict[str, Any]:
        """Return the lease as error details."""
        return {
            "lease": self.number,
            "run": self.run,
            "host": self.holder.host,
            "pid": self.holder.pid,
            "since": as_datetime(self.since).isoformat(),
            "until": as_datetime(self.until).isoformat(),
        }

    def row(self) -> tuple[Any, ...]:
        """Return the lease as a row of the runs table."""
        fields = {"number": self.number, **self.holder.to_dict()}
        if self.ended:
            fields["ended"] = True
        report = json.dumps(fields)
        return (as_datetime(self.since), as_datetime(self.until), self.run, ROW_TYPE, self.topic, None, report)


def acquire(
    lake: LakeContext,
    topic: str,
    run: str,
    *,
    lease_ms: int = LEASE_MS,
    wait_ms: int = 0,
    on_wait: Callable[[str], None] = lambda text: None,
) -> Lease:
    """Acquire a topic's lease.

    Args:
        run: The id of the acquiring run.
        lease_ms: The duration of the lease.
        wait_ms: How long to wait if another run holds it.
        on_wait: Called once with a message when waiting starts.

    Raises:
        Conflict: Another run holds the lease (RUN_IN_PROGRESS, with ``host``, ``pid``, ``since``, ``until`` and
            ``lease``), or every attempt hit a commit conflict on the runs table.

    Cost: that of `acquire_free`. Waiting repeats its queries every five seconds.
    """
    deadline = time.monotonic() + wait_ms / 1000
    waiting = False
    while (last := acquire_free(lake, {topic: run}, lease_ms=lease_ms)[topic]).run != run:
        if time.monotonic() >= deadline:
            raise build_in_progress_error(last, lake.clock(), waited=wait_ms > 0)
        if not waiting:
            on_wait(
                f"{topic}: waiting for {last.holder}, running since {as_datetime(last.since):%Y-%m-%d %H:%M:%S} UTC"
            )
        waiting = True
        time.sleep(min(POLL_SECONDS, max(deadline - time.monotonic(), 0.1)))
    return last


def acquire_free(
    lake: LakeContext, run_ids: Mapping[str, str], *, lease_ms: int = LEASE_MS, known: Reports = NO_REPORTS
) -> dict[str, Lease]:
    """Acquire the leases of those topics that no other run holds. Return each topic's lease, whoever holds it.

    Args:
        lake: The lake. Without a session, it must come from `engines.open_native`.
        run_ids: The id of the acquiring run, by topic.
        known: Reports that this process has recorded. They save reading thousands of others in a continuous run.

    Raises:
        Conflict: Every attempt hit a commit conflict on the runs table.
    """
    spark = lake.session
    ref = runs_table.get_runs_table(lake.root)
    names = ", ".join(run_ids)
    offered: dict[str, Lease] = {}
    exhausted = Conflict(
        f"{names}: could not acquire the run lease after {MAX_ATTEMPTS} commit conflicts on {ref}.",
        effect="No step was run.",
        fix="Retry later.",
    )
    attempts = Attempts(names, error=exhausted)
    while attempts.start_next():
        with table_lock(None, ref) if spark is None else small_statement(spark):
            table = open_table(spark, ref)
            latest = read_latest(table, run_ids, recent_ms=None if known else lake.clock() - RECENT_MS, known=known)
            now = lake.clock()
            holder = LeaseHolder.here()
            leases = {topic: last for topic, last in latest.items() if last.is_live(now)}
            # An earlier attempt may have committed although it reported a conflict.
            leases |= {topic: offered[topic] for topic, last in leases.items() if last == offered.get(topic)}
            free = [topic for topic in run_ids if topic not in leases]
            for topic in free:
                last = latest.get(topic)
                number, previous = (1, {}) if last is None else (last.number + 1, last.report)
                offered[topic] = Lease(topic, number, run_ids[topic], holder, now, now + lease_ms, report=previous)
                if last is not None and not last.ended:
                    log_warning(
                        "%s: lease %d of %s was not released; this run takes over", topic, last.number, last.holder
                    )
            if not free or _try_insert(spark, table, [offered[topic] for topic in free]):
                return leases | {topic: offered[topic] for topic in free}


def _try_insert(spark: SparkSession | None, table: TableReader, leases: Sequence[Lease]) -> bool:
    """Insert all of the leases, unless the number of one is taken. Return whether they were inserted."""
    rows = [lease.row() for lease in leases]
    if spark is None:
        assert isinstance(table, Table)
        return runs_table.append_after(table, rows)
    offered = frames.create_local_frame(spark, RUNS_SCHEMA, rows).selectExpr("*", "false AS is_stored")
    # The scan is part of the transaction, so it conflicts with a lease that another run commits meanwhile.
    stored = tables.read_analyzed(spark, table.ref).filter(f"verb = '{ROW_TYPE}'")
    stored = stored.selectExpr("topic", "report", "true AS is_stored")
    # One task sees both, which takes half the jobs of a MERGE.
    both = offered.unionByName(stored, allowMissingColumns=True).coalesce(1)
    is_taken = "max(is_stored) OVER (PARTITION BY topic, get_json_object(report, '$.number')) AS is_taken"
    free = both.selectExpr("*", is_taken).filter(
        f"if(is_stored, false, {build_assertion_sql('is_taken IS NOT TRUE', LEASE_TAKEN, 'is_taken')})"
    )
    try:
        tables.append(free.drop("is_stored", "is_taken"), table.ref)
    except Conflict as error:
        raise_if_locked(error)
        return False
    except Exception as error:
        if not has_error_marker(error, LEASE_TAKEN):
            raise
        return False
    return True


def renew_if_due(lake: LakeContext, lease: Lease, *, lease_ms: int = LEASE_MS) -> Lease:
    """Renew a lease if half of it has elapsed. After a commit conflict, return it unchanged.

    Raises:
        Conflict: Another run has taken over (LEASE_LOST), or another process holds the table lock (TABLE_LOCKED).
    """
    now = lake.clock()
    if now < lease.until - lease_ms // 2:
        return lease
    spark = lake.session
    table = runs_table.get_runs_table(lake.root)
    last = read_newest(open_table(spark, table)).get(lease.topic)
    if last is not None and last.number > lease.number:
        raise Conflict(
            f"{lease.topic}: this run's lease expired and {last.holder} has taken over. Completed steps remain in"
            " effect, and the other run does the rest.",
            name=LEASE_LOST,
            **last.to_error_details(),
        )
    renewed = replace(lease, until=now + lease_ms)
    try:
        runs_table.append(spark, table, [renewed.row()])
    except Conflict as error:
        raise_if_locked(error)
        # Leases are advisory, so retry at the next check.
        log_warning("%s: could not renew lease %d because of a commit conflict", lease.topic, lease.number)
        return lease
    return renewed


def release(lake: LakeContext, lease: Lease) -> None:
    """End the lease of work that records no run, such as a backfill. If that fails, the lease expires."""
    now = lake.clock()
    # Among the rows of one number, the one that lasts longest counts. So this row yields to that of a takeover.
    ended = replace(lease, number=lease.number + 1, since=now, until=now, ended=True)
    try:
        runs_table.append(lake.session, runs_table.get_runs_table(lake.root), [ended.row()])
    except Exception as error:
        runs_table.unrecorded_runs.add(lease.run)
        log_warning("%s: could not release lease %d: %s", lease.topic, lease.number, error)


def read_newest(table: TableReader) -> dict[str, Lease]:
    """Return each topic's lease with the highest number, without finding out whether it has ended."""
    return {row["topic"]: _parse_lease(row) for row in _read_newest_rows(table, f"verb = '{ROW_TYPE}'")}


def _read_newest_rows(table: TableReader, condition: str, **strings: str) -> list[dict[str, Any]]:
    """Of the rows that meet a condition, return each topic's newest lease and its newest run."""
    query = f"""
        SELECT * FROM (
            SELECT *, row_number() OVER (PARTITION BY topic, `verb` ORDER BY lease DESC, until_ms DESC) AS recency
            FROM (
                SELECT topic, `verb`, run_id, report, unix_millis(started_at) AS since_ms,
                       unix_millis(ended_at) AS until_ms,
                       CASE WHEN verb = '{ROW_TYPE}' THEN CAST(get_json_object(report, '$.number') AS BIGINT)
                       END AS lease
                FROM t WHERE {condition}
            ) AS leases
        ) AS ranked WHERE recency = 1
    """  # noqa: S608
    return table.select(query, **strings)


def _parse_lease(row: Mapping[str, Any]) -> Lease:
    fields = json.loads(row["report"])
    holder = LeaseHolder.of(fields)
    return Lease(row["topic"], row["lease"], row["run_id"], holder, row["since_ms"], row["until_ms"], "ended" in fields)


def read_latest(
    table: TableReader, topics: Collection[str], *, recent_ms: int | None = None, known: Reports = NO_REPORTS
) -> dict[str, Lease]:
    """Return the topics' leases with the highest numbers, with the reports of their runs.

    That takes two queries, or one if each lease's run is ``known``, or was its topic's last and ended after the time
    ``recent_ms``.
    """
    condition = f"verb = '{ROW_TYPE}'"
    strings = {}
    if recent_ms is not None:
        condition += f" OR (verb = '{runs_table.ROW_TYPE}' AND ended_at >= :since)"
        strings["since"] = as_datetime(recent_ms).isoformat(timespec="seconds")
    rows = [row for row in _read_newest_rows(table, condition, **strings) if row["topic"] in topics]
    leases = {row["topic"]: _parse_lease(row) for row in rows if row["verb"] == ROW_TYPE}
    reports = {
        **known,
        **{row["run_id"]: json.loads(row["report"]) for row in rows if row["verb"] == runs_table.ROW_TYPE},
    }
    if others := [lease for lease in leases.values() if not lease.ended and lease.run not in reports]:
        reports |= _read_reports(table, others)
    return {
        topic: replace(lease, ended=lease.ended or lease.run in reports, report=reports.get(lease.run, {}))
        for topic, lease in leases.items()
    }


def _read_reports(table: TableReader, leases: Sequence[Lease]) -> dict[str, Any]:
    """Return the reports of those of the leases' runs that have ended, by run id."""
    # The time only serves to skip files. The margin allows for a clock that was set back during a run.
    since = as_datetime(min(lease.since for lease in leases) - runs_table.LEASE_RETENTION_MS)
    rows = table.select(
        f"SELECT run_id, report FROM t WHERE verb = '{runs_table.ROW_TYPE}' AND ended_at >= :since"  # noqa: S608
        f" AND run_id IN ({', '.join(f':run{index}' for index in range(len(leases)))})",
        since=since.isoformat(timespec="seconds"),
        **{f"run{index}": lease.run for index, lease in enumerate(leases)},
    )
    return {row["run_id"]: json.loads(row["report"]) for row in rows}


def compact_if_due(lake: LakeContext) -> bool:
    """Compact the runs table if it has many files, and drop the rows that are past ``run.retention.ms``.

    Return False if that is due, but needs a Spark session.
    """
    spark = lake.session
    table = runs_table.get_runs_table(lake.root)

    def find_expiry() -> runs_table.Expiry:
        settings = {item["name"]: item for item in describe_defaults(lake)}
        retention = int(settings["run.retention.ms"]["value"])
        now = lake.clock()
        kept = [lease.run for lease in read_newest(open_table(spark, table)).values()]
        return runs_table.Expiry(
            0 if retention < 0 else max(0, now - retention), now - runs_table.LEASE_RETENTION_MS, kept
        )

    return runs_table.compact_if_due(spark, table, find_expiry)


def build_in_progress_error(last: Lease, now: int, *, waited: bool) -> Conflict:
    """Build the RUN_IN_PROGRESS error for a lease that another run holds."""
    since, until = (f"{as_datetime(ms):%Y-%m-%d %H:%M:%S} UTC" for ms in (last.since, last.until))
    if last.until > now:
        expiry = f"It expires at {until} unless renewed"
        remedy = ""
    else:
        expiry = f"It expired at {until}, but the process is still running"
        remedy = " If that process is hung, stop it."
    wait = choose_hint('wait="10 minutes"', "--wait '10 minutes'")
    advice = "Retry later." if waited else f"Retry later, or wait for it with {wait}."
    return Conflict(
        f"{last.topic}: another run is in progress: {last.holder} has held lease {last.number} since {since}."
        f" {expiry}.",
        effect="No step was run.",
        fix=f"{advice}{remedy}",
        name=RUN_IN_PROGRESS,
        **last.to_error_details(),
    )
