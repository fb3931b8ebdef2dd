"""Collect and print the status of topics."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

from lakelog.cli.console import output
from lakelog.errors import UNSUPPORTED_FEATURE, LakelogError, TopicNotFound
from lakelog.job.placeholders import fill_topic_in_error
from lakelog.model.results import BROKEN, FAILED
from lakelog.model.text import format_count, format_size

if TYPE_CHECKING:
    from lakelog.api.lake import Lake
    from lakelog.api.topic import Topic
    from lakelog.model.results import CleaningStatus, PublishedStatus, TopicStatus

T = TypeVar("T")
COLUMNS = ("topic", "live", "tombstones", "records", "unmerged", "waiting", "version", "state")
# The order in which columns are left out if the table is wider than the terminal.
OPTIONAL_COLUMNS = ("records", "tombstones", "waiting", "version", "live")


@dataclass(frozen=True)
class TopicFailure:
    """A topic whose status could not be read, with the error."""

    topic: str
    error: LakelogError

    def to_dict(self) -> dict[str, Any]:
        """Return the JSON entry that takes the place of a `TopicStatus`."""
        return {"topic": self.topic, **self.error.to_dict()}


def read_each_topic(
    lake: Lake, names: Sequence[str], read: Callable[[Topic], T], engine: str
) -> list[T | TopicFailure]:
    """Call a function on each topic and return the results, with an `TopicFailure` for each topic that fails.

    Args:
        lake: The lake.
        names: The topics to read. Empty means all topics.
        read: The function to call.
        engine: The value of ``--engine``.

    Raises:
        TopicNotFound: A topic in ``names`` does not exist.
        NotReady: The command must be retried with Spark (UNSUPPORTED_FEATURE).
    """
    results: list[T | TopicFailure] = []
    for name in names or lake.topics():
        try:
            results.append(read(lake.topic(name)))
        except LakelogError as error:
            if (names and isinstance(error, TopicNotFound)) or (error.name == UNSUPPORTED_FEATURE and engine == "auto"):
                raise
            # Skip a topic that another process has deleted since it was listed.
            if not isinstance(error, TopicNotFound) or name in lake.topics():
                results.append(TopicFailure(name, fill_topic_in_error(error, name)))
    return results


def read_failed_runs(lake: Lake) -> dict[str, str]:
    """Return the error message of each topic whose last run failed."""
    from lakelog.job import lease, runs
    from lakelog.storage.reader import open_table

    with contextlib.suppress(LakelogError):
        table = open_table(lease.get_session(lake), runs.get_runs_table(lake.root))
        reports = {name: held.report for name, held in lease.read_latest(table, lake.topics()).items()}
        return {name: report["error"]["message"] for name, report in reports.items() if report.get("outcome") == FAILED}
    return {}


def print_status(
    topics: Sequence[TopicStatus | TopicFailure], *, details: bool = True, failed: Mapping[str, str] | None = None
) -> None:
    """Print one line per topic, optionally followed by each topic's details. Problems go to stderr.

    ``failed`` is the result of `read_failed_runs`.
    """
    failed = failed or {}
    rows = [_build_status_row(topic, topic.topic in failed) for topic in topics]
    widths = {name: max(len(str(cell)) for cell in (name, *(row[name] for row in rows))) for name in COLUMNS}
    for name in OPTIONAL_COLUMNS:
        if not output.fits_terminal(widths.values()):
            del widths[name]
    output.print_table(list(widths), [[row[name] for name in widths] for row in rows])
    if omitted := [name for name in COLUMNS if name not in widths]:
        output.print_message(f"Left out for lack of width: {', '.join(omitted)}. Use --json for all columns.")
    for topic in topics:
        if isinstance(topic, TopicFailure):
            output.print_error(topic.error.name, topic.error)
            continue
        if topic.intent is not None:
            output.print_message(
                f"{topic.topic}: the {topic.intent} operation is unfinished. The next write will complete it."
            )
        if topic.published is not None and topic.published.foreign_commits:
            output.print_message(
                f"{topic.topic}: another writer changed {topic.published.table} in"
                f" {topic.published.foreign_commits[-1]}. To discard that change, run"
                f" `lakelog publish {topic.topic} --overwrite`."
            )
        if not details:
            continue
        output.print_line(f"{topic.topic}: rule {topic.rule}, epoch {topic.epoch}, log {_describe_offsets(topic)}.")
        if topic.topic in failed:
            output.print_line(
                f"{topic.topic}: the last run failed: {failed[topic.topic].removeprefix(f'{topic.topic}: ')}"
            )
        if topic.published is not None:
            output.print_line(f"{topic.topic}: {describe_published(topic.published)}.")
        if topic.last_verdict is not None:
            verdict, good = topic.last_verdict, topic.good_version
            version = "" if verdict["version"] is None else f" (version {verdict['version']})"
            audit = "no audit has passed yet" if good is None else f"the last good version is {good}"
            output.print_line(
                f"{topic.topic}: last quality check: {verdict['outcome']} at stage {verdict['door']}{version}; {audit}."
            )
        if topic.cleaning is not None and (
            topic.cleaning.dirty_ratio
            or topic.cleaning.tombstones_due
            or topic.cleaning.past_retention_bytes
            or topic.cleaning.cleaned_age_ms is not None
        ):
            output.print_line(f"{topic.topic}: {describe_cleaning(topic.cleaning)}.")


def describe_published(published: PublishedStatus) -> str:
    """Describe how far the published table is behind."""
    records, age = published.unpublished_records, published.unpublished_age_ms
    behind = f"is {format_count(records, 'record')} behind" if records else "is behind"
    states = {
        "current": "is up to date",
        "behind": behind + ("" if age is None else f", for {output.format_duration(age)}"),
        "changed": "was changed by another writer",
        "unpublished": "awaits its first publish",
        "unknown": "could not be read; try --engine spark",
    }
    return f"the published table {published.table} {states[published.state]}"


def describe_cleaning(state: CleaningStatus) -> str:
    """Describe the cleaner's pending work and its last run."""
    parts = [f"log size {format_size(state.log_bytes)}", *([state.to_clean] if state.to_clean else [])]
    if state.tombstones_due:
        parts.append(f"{format_count(state.tombstones_due, 'tombstone')} due")
    if state.overdue_ms:
        parts.append(f"overdue for {output.format_duration(state.overdue_ms)}")
    if state.cleaned_age_ms is not None:
        before, after = state.bytes_before, state.bytes_after
        size = "" if before is None or after is None else f": {format_size(before)} -> {format_size(after)}"
        parts.append(f"last clean {output.format_duration(state.cleaned_age_ms)} ago{size}")
    return ", ".join(parts)


def _describe_offsets(topic: TopicStatus) -> str:
    ends = [f"[{part.log_start_offset}, {part.log_end_offset})" for part in topic.partitions]
    if len(ends) > 1:
        ends = [f"{part.partition}: {span}" for part, span in zip(topic.partitions, ends, strict=True)]
    return ", ".join(ends[:4]) + (", …" if len(ends) > 4 else "")


def _describe_state(topic: TopicStatus, run_failed: bool) -> str:
    """Return the most urgent thing to know about a topic."""
    if topic.intent is not None:
        return f"{topic.intent} pending"
    if topic.last_verdict is not None and topic.last_verdict["outcome"] in (FAILED, BROKEN):
        return f"check {topic.last_verdict['outcome']}"
    if run_failed:
        return "run failed"
    flags = {"changed": "published table changed", "behind": "publish due", "unpublished": "publish due"}
    return flags.get(topic.published.state, "ok") if topic.published else "ok"


def _build_status_row(topic: TopicStatus | TopicFailure, run_failed: bool) -> dict[str, Any]:
    if isinstance(topic, TopicFailure):
        return {**dict.fromkeys(COLUMNS, "-"), "topic": topic.topic, "state": topic.error.name}
    return {
        "topic": topic.topic,
        "live": topic.live,
        "tombstones": topic.tombstones,
        "records": topic.records,
        "unmerged": topic.unmerged_records,
        "waiting": output.format_duration(topic.unmerged_age_ms),
        "version": topic.silver_version,
        "state": _describe_state(topic, run_failed),
    }
