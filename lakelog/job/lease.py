"""Advisory leases that allow one run per topic at a time. Correctness relies on Delta's conflict detection instead.

A lease is a row in the lake's runs table (``verb = 'lease'``) with a run id, a time range, and a number that increases
with each run. It ends when:

* the run writes its own row, which it does on success and on failure;
* it expires, unless its holder is another process that is still running on this machine; or
* its holder has disappeared from this machine, as after ``kill -9``.

The next run then takes the next number. A long run renews its lease, and stops at its next step if another run has
taken over.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.api.lake import Lake
from lakelog.api.lake_table import RUNS_SCHEMA
from lakelog.errors import TABLE_LOCKED, Conflict
from lakelog.job.holder import LeaseHolder
from lakelog.model.names import TableRef
from lakelog.model.records import as_datetime
from lakelog.model.retry import MAX_ATTEMPTS, attempts
from lakelog.model.text import choose_hint
from lakelog.storage import frames, tables
from lakelog.storage.statement import disable_codegen

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

ROW_TYPE = "lease"
# The duration of a lease. It is renewed when half of this has elapsed.
LEASE_MS = 30 * 60_000
# How long a live process keeps an expired lease, and how long one step may renew it, before it is considered hung.
HUNG_AFTER_MS = 6 * 60 * 60_000
# The polling interval of a waiting run, in seconds.
POLL_SECONDS = 5.0
RUN_IN_PROGRESS, LEASE_LOST = "RUN_IN_PROGRESS", "LEASE_LOST"


@dataclass(frozen=True)
class Lease:
    """A run's lease on a topic. Times are epoch milliseconds. ``ended`` means that the run has finished."""

    topic: str
    number: int
    run: str
    holder: LeaseHolder
    since: int
    until: int
    ended: bool = False

    def is_live(self, now: int) -> bool:
        """Return whether other runs must wait. A lease that starts far in the future has a bad clock and is ignored."""
        if self.ended or self.since > now + LEASE_MS or self.holder.is_gone():
            return False
        return self.until > now or (self.until + HUNG_AFTER_MS > now and self.holder.is_beside())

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
        report = json.dumps({"number": self.number, **self.holder.to_dict()})
        return (as_datetime(self.since), as_datetime(self.until), self.run, ROW_TYPE, self.topic, None, report)


def acquire(
    lake: Lake,
    topic: str,
    run: str,
    *,
    lease_ms: int = LEASE_MS,
    wait_ms: int = 0,
    tell: Callable[[str], None] = lambda text: None,
) -> Lease:
    """Acquire a topic's lease.

    Args:
        lake: The lake.
        topic: The topic name.
        run: The id of the acquiring run.
        lease_ms: The duration of the lease.
        wait_ms: How long to wait if another run holds it.
        tell: Called once with a message when waiting starts.

    Raises:
        Conflict: Another run holds the lease (RUN_IN_PROGRESS, with ``host``, ``pid``, ``since``, ``until`` and
            ``lease``), or every attempt hit a commit conflict on the runs table.

    Cost: one small Spark query on the runs table and one small MERGE. Waiting repeats the query every five seconds.
    """
    deadline, waiting = time.monotonic() + wait_ms / 1000, False
    for _ in attempts(topic):
        while (last := read_latest(lake.spark, get_lease_table(lake.root), topic)) is not None and last.is_live(
            lake.clock()
        ):
            if time.monotonic() >= deadline:
                raise build_in_progress_error(last, lake.clock(), waited=wait_ms > 0)
            if not waiting:
                tell(
                    f"{topic}: waiting for {last.holder}, running since {as_datetime(last.since):%Y-%m-%d %H:%M:%S} UTC"
                )
            waiting = True
            time.sleep(min(POLL_SECONDS, max(deadline - time.monotonic(), 0.1)))
        now = lake.clock()
        lease = Lease(topic, 1 if last is None else last.number + 1, run, LeaseHolder.here(), now, now + lease_ms)
        if last is not None and not last.ended:
            logging.getLogger("lakelog").warning(
                "%s: lease %d of %s was not released; this run takes over", topic, last.number, last.holder
            )
        if _try_insert(lake, lease):
            return lease
    raise Conflict(
        f"{topic}: could not acquire the run lease after {MAX_ATTEMPTS} commit conflicts on"
        f" {get_lease_table(lake.root)}. No step was run. Retry later."
    )


def _try_insert(lake: Lake, lease: Lease) -> bool:
    """Insert a lease unless its number is taken. Return whether it was inserted."""
    number = "get_json_object({}.report, '$.number')"
    try:
        result = tables.merge(
            frames.create_local_frame(lake.spark, RUNS_SCHEMA, [lease.row()]).coalesce(1),
            get_lease_table(lake.root),
            on=f"t.verb = '{ROW_TYPE}' AND t.topic = s.topic AND {number.format('t')} = {number.format('s')}",
            clauses="WHEN NOT MATCHED THEN INSERT *",
            scatter=False,
        )
    except Conflict as error:
        if error.name == TABLE_LOCKED:
            raise
        return False
    return result is not None


def renew_if_due(lake: Lake, lease: Lease, *, lease_ms: int = LEASE_MS) -> Lease:
    """Renew a lease if half of it has elapsed. After a commit conflict, return it unchanged.

    Raises:
        Conflict: Another run has taken over (LEASE_LOST), or another process holds the table lock (TABLE_LOCKED).

    Cost: one small Spark query and a small commit, only when a renewal is due.
    """
    now = lake.clock()
    if now < lease.until - lease_ms // 2:
        return lease
    last = read_latest(lake.spark, get_lease_table(lake.root), lease.topic)
    if last is not None and last.number > lease.number:
        raise Conflict(
            f"{lease.topic}: this run's lease expired and {last.holder} has taken over. Completed steps remain in"
            " effect, and the other run does the rest.",
            name=LEASE_LOST,
            **last.to_error_details(),
        )
    renewed = replace(lease, until=now + lease_ms)
    try:
        tables.append(
            frames.create_local_frame(lake.spark, RUNS_SCHEMA, [renewed.row()]).coalesce(1), get_lease_table(lake.root)
        )
    except Conflict as error:
        if error.name == TABLE_LOCKED:
            raise
        # Leases are advisory, so retry at the next check.
        logging.getLogger("lakelog").warning(
            "%s: could not renew lease %d because of a commit conflict", lease.topic, lease.number
        )
        return lease
    return renewed


def read_latest(spark: SparkSession, table: TableRef, topic: str) -> Lease | None:
    """Return the topic's lease with the highest number, or None. Cost: one small Spark query."""
    from pyspark.sql import functions as F

    rows = tables.read(spark, table).filter(F.col("topic") == topic)
    number = F.get_json_object("report", "$.number").cast("bigint").alias("number")
    leases = rows.filter(F.col("verb") == ROW_TYPE).select(
        number, "run_id", "report", F.unix_millis("started_at").alias("since"), F.unix_millis("ended_at").alias("until")
    )
    last = leases.orderBy(F.col("number").desc(), F.col("until").desc()).limit(1)
    ended = rows.filter(F.col("verb") == "run").select("run_id", F.lit(True).alias("ended"))
    with tables.translate_errors(table), disable_codegen(spark):
        matches = last.join(ended, "run_id", "left").collect()
    if not matches:
        return None
    row = matches[0]
    return Lease(
        topic,
        row["number"],
        row["run_id"],
        LeaseHolder.of(json.loads(row["report"])),
        row["since"],
        row["until"],
        bool(row["ended"]),
    )


def get_lease_table(root: str) -> TableRef:
    """Return the table that stores leases, which is the lake's runs table."""
    return TableRef.of(root, "_lakelog", "runs")


def build_in_progress_error(last: Lease, now: int, *, waited: bool) -> Conflict:
    """Build the RUN_IN_PROGRESS error for a lease that another run holds."""
    since, until = (f"{as_datetime(ms):%Y-%m-%d %H:%M:%S} UTC" for ms in (last.since, last.until))
    if last.until > now:
        expiry, remedy = f"It expires at {until} unless renewed", ""
    else:
        expiry, remedy = (
            f"It expired at {until}, but the process is still running",
            " If that process is hung, stop it.",
        )
    wait = choose_hint("wait_ms=600_000", "--wait '10 minutes'")
    advice = "Retry later." if waited else f"Retry later, or wait for it with {wait}."
    return Conflict(
        f"{last.topic}: another run is in progress: {last.holder} has held lease {last.number} since {since}. {expiry}."
        f" No step was run. {advice}{remedy}",
        name=RUN_IN_PROGRESS,
        **last.to_error_details(),
    )
