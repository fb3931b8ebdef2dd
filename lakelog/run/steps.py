"""The steps of a run. Each one decides whether it has work to do, and is safe to repeat.

A step calls `RunContext.start_spark` once it has work. Before that, it can rule out work with a check that it passes to
`RunContext.inspect`. While the topic is idle, `IDLE_STEPS` answer from the previous run's report instead.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, TypeVar

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations import publishing, snapshots
from lakelog.api.operations.compaction import cleaning
from lakelog.api.operations.merge import confirm_merged, merge_topic
from lakelog.api.operations.quality import audit_topic
from lakelog.api.operations.topics import reloading
from lakelog.api.operations.waiting_input import has_unreached
from lakelog.compaction.expiry import KnownExpiry
from lakelog.compaction.findings import save_findings
from lakelog.errors import Conflict, Damaged, LakelogError, NotReady, extend_message
from lakelog.latest.erasure.erased_keys import LEFT_OUT
from lakelog.latest.views import find_reader_view
from lakelog.maintenance import vacuuming
from lakelog.metadata.progress import COUNTS, read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.dependencies import advise_on_wait, describe_wait
from lakelog.model.results import DONE, FAILED, NOTHING, SKIPPED, Cleaned, Merged, Pause, Published, PublishedStatus
from lakelog.model.results.erasure import OLD_RECORDS
from lakelog.model.results.runs import Schedule
from lakelog.model.targets import Target
from lakelog.model.text import format_count
from lakelog.model.warning import log_warning, warn
from lakelog.publishing import target
from lakelog.publishing.state import read_statuses as read_published_statuses
from lakelog.quality import findings, suite_loader
from lakelog.run.provenance import has_versions
from lakelog.snapshots import take
from lakelog.sources.append import append_from
from lakelog.sources.configured import Lookup
from lakelog.sources.protocol import ProgressCallback, Source
from lakelog.sources.unconfigured import require_configured
from lakelog.storage import commit_cache
from lakelog.storage.local_spark.crashes import translate_crashes

# The lookup for Python callers, who pass their sources directly.
NO_LOOKUP = Lookup()
# A run relies on the findings of an earlier one for at most this long.
MAX_IDLE_MS = 86_400_000
# Between maintenance runs, the files of tokens and loads are compacted after this many commits to the log.
COMPACTION_COMMITS = 40
T = TypeVar("T")


@dataclass(frozen=True)
class StepResult:
    """The result of a step: its report, why it did nothing, its error, and counts and byte sizes for the run report."""

    outcome: str
    report: Any = None
    why: str | None = None
    error: LakelogError | None = None
    counts: Mapping[str, int] = field(default_factory=dict)
    octets: Mapping[str, int] = field(default_factory=dict)
    pause: Pause | None = None


NO_AUTOMATIC_SNAPSHOTS = StepResult(SKIPPED, why="automatic snapshots are off (max.snapshot.interval.ms)")
NO_SNAPSHOT_MISSED = StepResult(NOTHING, why="nothing was merged, and none was due")


@dataclass
class RunContext:
    """The inputs of a run, and the state that its steps share.

    Attributes:
        reader: The topic, without a Spark session if the lake allows it.
        open_with_spark: Starts Spark and opens the topic on it. None if ``reader`` has a session.
        previous: The report of the topic's previous run, or an empty dict.
        is_idle: Whether that run left nothing to do, and neither the tables nor the settings have changed since. It is
            decided before the first step, and ends with the first step that does any work or finds its work done.
        schedule: What this run passes on to the next; see `Run.schedule`.
        checked: The versions of bronze and silver at which nothing was left to merge or clean.
        audited: The version of the latest table that this run audited, or the previous cycle of a continuous run.
        started: The topic on Spark, or None if no step has needed it yet.
        published: The state of each published table, by its target, if the run found nothing to publish.
        waiting_for: The topics for which the sources have to wait, each with the reason.
    """

    reader: TopicContext
    sources: Sequence[Source]
    lookup: Lookup = NO_LOOKUP
    open_with_spark: Callable[[], TopicContext] | None = None
    previous: Mapping[str, Any] = field(default_factory=dict)
    is_idle: bool = False
    schedule: Schedule = field(default_factory=Schedule)
    checked: tuple[int, int | None] | None = None
    audited: int | None = None
    merged: Merged | None = None
    started: TopicContext | None = None
    published: dict[Target, PublishedStatus] = field(default_factory=dict)
    waiting_for: Mapping[str, str] = field(default_factory=dict)

    def start_spark(self) -> TopicContext:
        """Return the topic on Spark, and start Spark if this is the first call."""
        if self.started is None:
            self.started = self.reader if self.open_with_spark is None else self.open_with_spark()
        return self.started

    def inspect(self, check: Callable[[TopicContext], T]) -> T:
        """Call a function that only reads metadata, on Spark only if delta-rs cannot read the tables."""
        try:
            return check(self.reader)
        except BaseException as error:
            # A Rust panic is not an Exception, and its class cannot be imported.
            is_foreign = isinstance(error, Exception) and not isinstance(error, LakelogError)
            is_unreadable = (
                is_foreign or isinstance(error, (Damaged, NotReady)) or type(error).__name__ == "PanicException"
            )
            if self.open_with_spark is None or not is_unreadable:
                raise
            logging.getLogger("lakelog").debug("%s: reading through Spark: %s", self.reader.name, error)
        return check(self.start_spark())

    def recall(self, step: str) -> Mapping[str, Any]:
        """Return a step of the previous run, or an empty dict."""
        return next((item for item in self.previous.get("steps", ()) if item["step"] == step), {})


def append(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Append new data from the sources."""
    if not work.sources:
        work.inspect(lambda topic: require_configured(topic, work.lookup))
        return StepResult(SKIPPED, why="the topic has no sources")
    if work.waiting_for:
        name = work.reader.name
        why = describe_wait(work.waiting_for)
        log_warning("%s: its sources are %s. %s", name, why, advise_on_wait(name, work.waiting_for))
        return StepResult(SKIPPED, why=why)
    # Take the digest first, so that it cannot cover anything that arrives too late for this run.
    work.schedule["sources"] = digest = _digest_sources(work)
    # Only `append_from` ends the wait for input that is loaded again.
    may_skip = not reloading.is_reloading(work.reader)
    if may_skip and work.is_idle and digest is not None and digest == work.previous["schedule"].get("sources"):
        return _build_append_result([_clear(source) for source in work.recall("append")["report"]["sources"]], None)
    # It also records what waited at an erasure. Input that arrives later must not count as that.
    may_skip = may_skip and not work.inspect(lambda topic: has_unreached(topic, work.sources))
    if may_skip and work.open_with_spark is not None and (idle := _report_if_idle(work)) is not None:
        result = _build_append_result(idle, None)
    else:
        result = _append_on_spark(work, digest, on_progress)
    # Another process may have loaded the new input first, and left its merge to this run.
    if work.is_idle and result.outcome == NOTHING:
        work.is_idle = has_versions(work.reader, work.previous["after"])
    return result


def _append_on_spark(work: RunContext, digest: str | None, on_progress: ProgressCallback) -> StepResult:
    """Append from the sources, whose state was ``digest``, and record the state that the next run may skip."""
    error: LakelogError | None = None
    try:
        taken = append_from(work.start_spark(), work.sources, on_progress=on_progress)
        reports = [source.to_dict() for source in taken]
    except LakelogError as caught:
        # Batches appended before the error stay in the log, so report them.
        error = caught
        last = caught.details.get("taken")
        reports = [*caught.details.get("sources", []), *([last] if last is not None else [])]
        caught.details = {name: value for name, value in caught.details.items() if name not in ("taken", "sources")}
    if any(source.DIGESTS_ITS_READ for source in work.sources):
        work.schedule["sources"] = _digest_sources(work)
    if error is not None:
        # The next run must meet the error again, although the sources are unchanged.
        work.schedule["sources"] = None
    # A file that was too young for a digest may be old enough by now.
    if digest is None and error is None and (digest := _digest_sources(work)) and _report_if_idle(work) is not None:
        work.schedule["sources"] = digest
    return _build_append_result(reports, error)


def _report_if_idle(work: RunContext) -> list[dict[str, Any]] | None:
    """Return the sources' empty reports if none has anything new. Return None if one has, or cannot tell."""
    backlogs = work.inspect(lambda topic: [source.find_backlog(topic) for source in work.sources])
    reports = [backlog.report.to_dict() for backlog in backlogs if backlog is not None and not backlog.items]
    return reports if len(reports) == len(backlogs) else None


def _digest_sources(work: RunContext) -> str | None:
    """Return a digest that changes when any source does, or None if a source cannot tell."""
    try:
        states = [source.read_digest(work.reader.log.spark) for source in work.sources]
    except LakelogError:
        # The append reports it.
        return None
    return None if None in states else hashlib.sha256(json.dumps(states).encode()).hexdigest()


def _clear(source: Mapping[str, Any]) -> dict[str, Any]:
    """Turn the report of a source into that of another append that finds nothing new."""
    known = source["known"] + (source["files"] if source["kind"] == "file" else 0)
    cleared = {"files": 0, "octets": 0, "records": 0, "offsets": {}, "batches": [], "compared": {}}
    return {**source, **cleared, "known": known}


def _build_append_result(reports: Sequence[Mapping[str, Any]], error: LakelogError | None) -> StepResult:
    files = sum(source["files"] for source in reports)
    counts = {
        "files": files,
        "appended": sum(source["records"] for source in reports),
        "quarantined": sum(batch["quarantined"] for source in reports for batch in source["batches"]),
        "missed": sum(source.get("compared", {}).get("missed", 0) for source in reports),
    }
    warnings = [batch["warnings"] for source in reports for batch in source["batches"]]
    if erased := sum(counted.get(key, 0) for counted in warnings for key in (OLD_RECORDS, LEFT_OUT)):
        counts["erased"] = erased
    outcome = FAILED if error is not None else DONE if files else NOTHING
    return StepResult(
        outcome,
        {"sources": reports},
        None if files or error else "nothing new",
        error,
        counts,
        {"taken": sum(source["octets"] for source in reports)},
    )


def merge(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Merge all unmerged records, including those that others appended."""
    if work.open_with_spark is None:
        merged = merge_topic(work.start_spark())
    else:
        merged = work.inspect(lambda topic: confirm_merged(topic.log)) or merge_topic(work.start_spark())
    work.merged = merged
    if merged.version is None:
        return StepResult(NOTHING, merged.to_dict(), "nothing to merge")
    # Run reports are stored. Keep keys out of them, so that erasure does not have to search them.
    report = {name: value for name, value in merged.to_dict().items() if name != "late_after_delete_examples"}
    return StepResult(
        DONE,
        report,
        counts={"merged": merged.records, **{kind: getattr(merged, kind) for kind in COUNTS if kind != "records"}},
    )


def recall_merge(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Report that an idle topic has nothing to merge."""
    ends = {int(index): end for index, end in work.previous["after"]["ends"].items()}
    return StepResult(NOTHING, Merged(work.reader.name, None, ends, ends).to_dict(), "nothing to merge")


def snapshot(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Report the automatic snapshot that the merge took, and fail the run if taking it failed.

    If there was nothing to merge, take any snapshot that an earlier run missed.
    """
    if not take.has_automatic_snapshots(work.reader.log):
        return NO_AUTOMATIC_SNAPSHOTS
    merged = work.merged
    if merged is None or merged.version is None:
        with commit_cache.read_afresh():
            is_missed = work.inspect(lambda topic: take.is_snapshot_missed(topic.log))
            taken = take.take_missed_snapshot(work.start_spark().log, now=work.reader.clock()) if is_missed else None
        if taken is None:
            return NO_SNAPSHOT_MISSED
        return StepResult(DONE, {"id": taken.id}, counts={"snapshots": int(taken.created)})
    if merged.snapshot_error is not None:
        failure = merged.snapshot_error
        error = LakelogError(
            f"{merged.topic}: the automatic snapshot failed: {failure['message']}", name=failure["error"]
        )
        error.exit_code = failure["exit_code"]
        error.retryable = failure["exit_code"] == Conflict.exit_code
        return StepResult(FAILED, failure, failure["message"], error)
    if merged.snapshot is None:
        return StepResult(NOTHING, why="none was due")
    return StepResult(DONE, {"id": merged.snapshot}, counts={"snapshots": 1})


def recall_snapshot(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Report that an idle topic needs no snapshot."""
    if not take.has_automatic_snapshots(work.reader.log):
        return NO_AUTOMATIC_SNAPSHOTS
    return NO_SNAPSHOT_MISSED


def clean(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Clean the log, unless its metadata shows that nothing is due or that the work can wait."""
    known = KnownExpiry(**work.schedule["expiry"]) if "expiry" in work.schedule else None
    idle = work.inspect(lambda topic: cleaning.confirm_clean(topic, horizon_ms=MAX_IDLE_MS, known=known))
    if idle is not None:
        work.schedule["idle_until"] = idle.until
        work.checked = idle.versions
        work.schedule["expiry"] = idle.expiry._asdict()
        if (found := save_findings(work.reader.log, idle.versions[0])) is not None:
            work.schedule["cleaning"] = found
        result = idle.plan
    else:
        with commit_cache.read_afresh():
            context = work.start_spark()
            with translate_crashes():
                result = cleaning.clean_log(context, force=False, max_bytes=None, may_postpone=True)
    if not is_due(result):
        reasons = ", ".join(f"{partition.partition}: {partition.reason}" for partition in result.partitions)
        return StepResult(
            NOTHING, result.to_dict(), f"nothing is due (partition {reasons})", octets={"log": result.octets_before}
        )
    counts = {"removed": result.records, "expired": result.expired, "forgotten": result.forgotten}
    sizes = {"log_before": result.octets_before, "log": result.octets_after}
    return StepResult(DONE if result.failure is None else FAILED, result.to_dict(), None, result.failure, counts, sizes)


def recall_clean(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Repeat the empty cleaning plan of an idle topic, and pass on until when it holds."""
    earlier = work.recall("clean")
    after = work.previous["after"]
    schedule = work.previous["schedule"]
    for name in ("idle_until", "cleaning"):
        if name in schedule:
            work.schedule[name] = schedule[name]
    work.checked = after["bronze"], after["silver"]
    plan = earlier["report"]
    return StepResult(NOTHING, _age_plan(plan, work), earlier["why"], octets={"log": plan["octets_before"]})


def _age_plan(plan: Mapping[str, Any], work: RunContext) -> dict[str, Any]:
    """Bring the previous run's cleaning plan up to date, by adding the time since to that since the last clean."""
    elapsed = work.reader.clock() - round(datetime.fromisoformat(work.previous["ended_at"]).timestamp() * 1000)
    return {**plan, "idle_ms": None if plan["idle_ms"] is None else plan["idle_ms"] + elapsed}


def is_due(plan: Cleaned) -> bool:
    """Return whether a clean compacts a partition, deletes segments, expires tombstones or reports an error."""
    return any(
        partition.selected or partition.error or partition.to_start > partition.from_start
        for partition in plan.partitions
    ) or bool(plan.expired or plan.forgotten)


def check(work: RunContext, on_progress: ProgressCallback) -> StepResult:
    """Audit the latest table if the topic has a table suite."""
    if suite_loader.load_gate_suite(work.reader.log, "table") is None:
        work.audited = None
        return StepResult(SKIPPED, why="the topic has no table suite (quality.suites)")
    if work.audited is not None and work.audited == work.inspect(lambda topic: read_progress(topic.log).version):
        return StepResult(NOTHING, why="this version has passed its audit")
    with commit_cache.read_afresh():
        verdict = audit_topic(work.start_spark())
    work.audited = verdict.version
    error = findings.build_audit_error(verdict)
    if error is not None and (view := find_reader_view(work.reader.log)):
        extend_message(error, after=f"The topic has no published table, so readers of {view} already see these rows.")
    return StepResult(DONE if error is None else FAILED, verdict.to_dict(), error=error)


def publish(work: RunContext, on_progress: ProgressCallback) -> StepResult | None:
    """Publish the version that passed the audit, if the topic has a published table or a history table."""
    published = target.list_published(work.reader.log)
    if not published:
        return None
    context = work.started or work.reader
    if reloading.is_reloading(context):
        log_warning("%s", reloading.build_error(context))
        return StepResult(SKIPPED, why="some input has yet to be loaded again")
    # No guard protects these tables, so they are read only now, just before the publish.
    for _, table in published:
        commit_cache.watch(work.reader.log.spark, table)
    # Others can change or drop them, so the previous run's report says nothing about them.
    statuses = work.inspect(lambda topic: read_published_statuses(topic.log, now=topic.clock()))
    result = None
    if statuses and all(status.state == "current" for status in statuses.values()):
        work.published = statuses
    else:
        with translate_crashes():
            result = publishing.publish_topic(work.start_spark(), version=work.audited)
    is_compared = result is not None and all(part.method in ("compare", "rewrite") for part in result.split())
    repair = _prove_published(work, is_compared=is_compared)
    counts = {"published": _count_rows(result) + _count_rows(repair), "missed": _count_rows(repair)}
    result = repair or result
    if result is None or all(part.version is None for part in result.split()):
        return StepResult(NOTHING, result and result.to_dict(), "nothing to publish")
    return StepResult(DONE, result.to_dict(), counts=counts)


def _prove_published(work: RunContext, *, is_compared: bool) -> Published | None:
    """Extend a source's regular comparison to the published tables. Return the repair, if it needed one."""
    now = work.reader.clock()
    compared = work.schedule.get("compared_at", 0)
    due = [time for source in work.sources if (time := source.find_due_time(compared)) is not None]
    if not due or (compared <= now < min(due) and not is_compared):
        return None
    repair = None
    if not is_compared:
        work.published = {}
        with translate_crashes(), commit_cache.read_afresh():
            repair = publishing.repair_published(work.start_spark(), version=work.audited)
    work.schedule["compared_at"] = now
    for part in repair.split() if repair else ():
        if wrong := _count_rows(part):
            warn(
                f"{part.topic}: the published table {part.table} had {format_count(wrong, 'wrong row')}"
                f" ({part.inserted:,} missing, {part.deleted:,} extra, {part.updated:,} different). They were"
                " repaired. Its history does not show the change, so look for something that edits its files."
            )
    return repair


def _count_rows(result: Published | None) -> int:
    return 0 if result is None else sum(part.inserted + part.updated + part.deleted for part in result.split())


def maintain(work: RunContext, on_progress: ProgressCallback) -> StepResult | None:
    """Maintain the tables every ``maintenance.interval.ms``, and compact the log's bookkeeping in between."""
    interval = work.reader.config.number("maintenance.interval.ms")
    now = work.reader.clock()
    schedule = work.schedule
    if not interval:
        return None
    version = work.checked[0] if work.checked else work.inspect(lambda topic: read_log_end(topic.log).version)
    idle_ms = now - schedule["maintained_at"]
    if not 0 <= idle_ms < interval:
        is_vacuum_due = not 0 <= now - schedule.get("vacuumed_at", 0) < vacuuming.INTERVAL_MS
        with translate_crashes(), commit_cache.read_afresh():
            result = snapshots.maintain_topic(work.start_spark(), is_vacuum_due=is_vacuum_due, idle_ms=idle_ms)
        if is_vacuum_due:
            schedule["vacuumed_at"] = now
        schedule["maintained_at"] = now
    elif version - schedule.setdefault("compacted_version", version) >= COMPACTION_COMMITS:
        with commit_cache.read_afresh():
            result = snapshots.compact_bookkeeping(work.start_spark())
    else:
        return None
    schedule["compacted_version"] = version
    return StepResult(DONE, result.to_dict())


# The steps in execution order. A step that returns None is left out of the report.
STEPS: dict[str, Callable[[RunContext, ProgressCallback], StepResult | None]] = {
    "append": append,
    "merge": merge,
    "snapshot": snapshot,
    "check": check,
    "publish": publish,
    "clean": clean,
    "maintain": maintain,
}
# The steps that still run after another has failed. An audit that fails for weeks must not keep deleted values in the
# log beyond ``max.compaction.lag.ms``.
STEPS_AFTER_FAILURE = {"check": ("clean",), "publish": ("clean",)}
# The steps that replace those above while the topic is idle. Sources, suites, the published table and the time can
# change without a commit to the topic's tables, so the other steps always check for themselves.
IDLE_STEPS: dict[str, Callable[[RunContext, ProgressCallback], StepResult]] = {
    "merge": recall_merge,
    "snapshot": recall_snapshot,
    "clean": recall_clean,
}
