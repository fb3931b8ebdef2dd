"""Collect and print the status of topics."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.cli.console import output
from lakelog.cli.console.erasure import describe_retained
from lakelog.cli.console.removed_inputs import describe_lost_files
from lakelog.errors import UNSUPPORTED_FEATURE, LakelogError, TopicNotFound
from lakelog.model.dependencies import describe_wait
from lakelog.model.hints import cli_hint
from lakelog.model.results import BROKEN, FAILED, INTERRUPTED
from lakelog.model.results.steps import describe_unloaded_files
from lakelog.model.targets import CURRENT, HISTORY
from lakelog.model.text import drop_subject, format_count, format_size, hints_for_topic

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic
    from lakelog.model.results import CleaningStatus, PublishedStatus, TableStorage, TopicStatus
    from lakelog.run.reporting.freshness import Freshness

COLUMNS = (
    "topic",
    "last success",
    "backlog",
    "unmerged",
    "waiting",
    "unpublished",
    "live",
    "tombstones",
    "records",
    "version",
    "state",
)
RUN_COLUMNS = ("last success", "backlog", "unpublished")
# The order in which columns are left out if the table is wider than the terminal.
DETAIL_COLUMNS = ("records", "tombstones", "version", "waiting", "live")
OPTIONAL_COLUMNS = (*DETAIL_COLUMNS, "unpublished")
# An idle continuous run records its backlog every two minutes.
CURRENT_BACKLOG_MS = 3 * 60_000


@dataclass(frozen=True)
class TopicFailure:
    """A topic whose status could not be read, with the error."""

    topic: str
    error: LakelogError

    def to_dict(self) -> dict[str, Any]:
        """Return the JSON entry that takes the place of a `TopicStatus`."""
        return {"topic": self.topic, **self.error.to_dict()}


def read_each_topic[T](
    lake: BaseLake, names: Sequence[str], read: Callable[[Topic], T], engine: str
) -> list[T | TopicFailure]:
    """Call a function on each topic and return the results, with an `TopicFailure` for each topic that fails.

    Args:
        names: The topics to read. Empty means all topics.
        engine: The value of ``--engine``.

    Raises:
        TopicNotFound: A topic in ``names`` does not exist.
        NotReady: The command must be retried with Spark (UNSUPPORTED_FEATURE).
    """
    results: list[T | TopicFailure] = []
    for name in names or lake.topics():
        try:
            with hints_for_topic(name):
                results.append(read(lake.topic(name)))
        except LakelogError as error:
            if (names and isinstance(error, TopicNotFound)) or (error.name == UNSUPPORTED_FEATURE and engine == "auto"):
                raise
            # Skip a topic that another process has deleted since it was listed.
            if not isinstance(error, TopicNotFound) or name in lake.topics():
                results.append(TopicFailure(name, error))
    return results


def print_status(
    topics: Sequence[TopicStatus | TopicFailure],
    *,
    details: bool = True,
    freshness: Mapping[str, Freshness] | None = None,
) -> None:
    """Print one line per topic, optionally followed by each topic's details. Problems go to stderr."""
    freshness = freshness or {}
    rows = [_build_status_row(topic, freshness.get(topic.topic)) for topic in topics]
    # A lake without runs or published tables needs no columns for them.
    columns = [name for name in COLUMNS if name not in RUN_COLUMNS or any(row[name] != "-" for row in rows)]
    widths = {name: max(len(str(cell)) for cell in (name, *(row[name] for row in rows))) for name in columns}
    for name in OPTIONAL_COLUMNS:
        if not output.fits_terminal(widths.values()):
            widths.pop(name, None)
    output.print_table(list(widths), [[row[name] for name in widths] for row in rows])
    omitted = [name for name in columns if name not in widths]
    # Next to the columns about runs, a terminal seldom has room for all counts. A topic's details then show them.
    if omitted and not (set(RUN_COLUMNS) & set(widths) and set(omitted) <= set(DETAIL_COLUMNS)):
        output.print_message(f"Left out for lack of width: {', '.join(omitted)}. Use --json for all columns.")
    for topic, row in zip(topics, rows, strict=True):
        if isinstance(topic, TopicFailure):
            output.print_error(topic.error.name, topic.error)
            continue
        if topic.intent is not None:
            output.print_message(
                f"{topic.topic}: the {topic.intent} operation is unfinished. The next write will complete it."
            )
        for published in (topic.published, topic.history):
            if published is not None and published.foreign_commits:
                output.print_message(
                    f"{topic.topic}: another writer changed {published.table} in {published.foreign_commits[-1]}."
                    f" To discard that change, run {cli_hint('publish', topic.topic, overwrite=True)}."
                )
        for problem in freshness[topic.topic].unreadable if topic.topic in freshness else ():
            output.print_message(f"{topic.topic}: {problem}")
        for sentence in describe_lost_files(topic.topic, topic.lost_files):
            output.print_message(f"{topic.topic}: {sentence}")
        if topic.pause is not None:
            output.print_line(f"{topic.topic}: {topic.pause.describe()}")
        if topic.topic in freshness and freshness[topic.topic].stopped_at:
            message = drop_subject(str(freshness[topic.topic].last_error), topic.topic)
            output.print_line(f"{topic.topic}: the last run stopped: {message}")
        if topic.topic in freshness and (lookups := freshness[topic.topic].waiting_for):
            output.print_line(f"{topic.topic}: in the last run, its sources were {describe_wait(lookups)}.")
        for sentence in describe_retained(topic, details=details):
            output.print_line(f"{topic.topic}: {sentence}")
        if not details:
            continue
        for sentence in describe_freshness(topic.topic, freshness.get(topic.topic)):
            output.print_line(f"{topic.topic}: {sentence}")
        if topic.published is not None:
            output.print_line(f"{topic.topic}: {describe_published(topic.published)}.")
        if topic.history is not None:
            output.print_line(f"{topic.topic}: {describe_published(topic.history, is_history=True)}.")
        if topic.view is not None:
            output.print_line(f"{topic.topic}: no published table; query the view {topic.view}.")
        if hidden := [f"{name} {row[name]}" for name in omitted if row[name] != "-"]:
            output.print_line(f"{topic.topic}: {', '.join(hidden)}.")
        output.print_line(f"{topic.topic}: rule {topic.rule}, epoch {topic.epoch}, log {_describe_offsets(topic)}.")
        if topic.storage:
            output.print_line(f"{topic.topic}: storage {describe_storage(topic.storage)}.")
        if topic.last_verdict is not None:
            verdict = topic.last_verdict
            good = topic.good_version
            version = "" if verdict["version"] is None else f" (version {verdict['version']})"
            audit = "no audit has passed yet" if good is None else f"the last good version is {good}"
            output.print_line(
                f"{topic.topic}: last quality check: {verdict['outcome']} at stage {verdict['door']}{version}; {audit}."
            )
        if (state := topic.cleaning) is not None:
            has_work = state.dirty_ratio or state.tombstones_due or state.past_retention_bytes
            if has_work or state.cleaned_age_ms is not None:
                output.print_line(f"{topic.topic}: {describe_cleaning(state)}.")


def describe_freshness(topic: str, freshness: Freshness | None) -> list[str]:
    """Describe a topic's last runs, and each source that has something to load."""
    from lakelog.run.reporting.freshness import KILLED

    if freshness is None:
        return []
    sentences = []
    if freshness.last_outcome == KILLED:
        sentences.append("the last run was killed. The next run continues where it stopped.")
    elif freshness.last_outcome == FAILED and not freshness.stopped_at:
        sentences.append(f"the last run failed: {drop_subject(str(freshness.last_error), topic)}")
    if freshness.last_outcome is not None or freshness.running or freshness.stale:
        age_ms = freshness.last_success_age_ms
        success = "no run has succeeded" if age_ms is None else f"a run last succeeded {format_last_success(freshness)}"
        limit = f"; max.staleness.ms allows {output.format_duration(freshness.max_staleness_ms)}"
        sentences.append(
            f"{success}{limit if freshness.stale else ''}{'; one is active' if freshness.running else ''}."
        )
    for entry in freshness.backlog:
        if entry["count"]:
            sentences.append(f"the source {entry['source']} has {format_count(entry['count'], entry['unit'])} to load.")
        sentences += [f"in {entry['source']}: {phrase}." for phrase in describe_unloaded_files(entry, limit=10)]
        if "retained_bytes" in entry:
            sentences.append(f"its replication slot kept {format_size(entry['retained_bytes'])} of log on the server.")
        if "verified_at" in entry:
            sentences.append(
                f"it was last proven equal to its table at {entry['verified_at'][:19].replace('T', ' ')} UTC."
            )
    return sentences


def describe_published(published: PublishedStatus, *, is_history: bool = False) -> str:
    """Describe how far the published table or the history table is behind."""
    target = HISTORY if is_history else CURRENT
    records = published.unpublished_records
    age = published.unpublished_age_ms
    behind = f"is {format_count(records, 'record')} behind" if records else "is behind"
    states = {
        "current": f"matches {target.source_noun}",
        "behind": behind + ("" if age is None else f", for {output.format_duration(age)}"),
        "changed": "was changed by another writer",
        "unpublished": "awaits its first publish",
        "unknown": "could not be read; try --engine spark",
    }
    return f"the {target.noun} {published.table} {states[published.state]}"


def describe_storage(tables: Mapping[str, TableStorage]) -> str:
    """Describe the live bytes of a topic's tables, and the retained bytes of those that can tell."""
    live = {role: table.live_bytes for role, table in tables.items()}
    retained = {role: table.retained_bytes for role, table in tables.items() if table.retained_bytes is not None}
    parts = []
    for kind, sizes in {"live": live, "retained": retained}.items():
        if shares := ", ".join(f"{role} {format_size(size)}" for role, size in sizes.items()):
            parts.append(f"{format_size(sum(sizes.values()))} {kind} ({shares})")
    return ", ".join(parts)


def describe_cleaning(state: CleaningStatus) -> str:
    """Describe the cleaner's pending work and its last run."""
    parts = [f"log size {format_size(state.log_bytes)}", *([state.to_clean] if state.to_clean else [])]
    if state.tombstones_due:
        parts.append(f"{format_count(state.tombstones_due, 'tombstone')} due")
    if state.overdue_ms:
        parts.append(f"overdue for {output.format_duration(state.overdue_ms)}")
    if state.cleaned_age_ms is not None:
        before = state.bytes_before
        after = state.bytes_after
        size = "" if before is None or after is None else f": {format_size(before)} -> {format_size(after)}"
        parts.append(f"last clean {output.format_duration(state.cleaned_age_ms)} ago{size}")
    return ", ".join(parts)


def _describe_offsets(topic: TopicStatus) -> str:
    ends = [f"[{part.log_start_offset}, {part.log_end_offset})" for part in topic.partitions]
    if len(ends) > 1:
        ends = [f"{part.partition}: {span}" for part, span in zip(topic.partitions, ends, strict=True)]
    return ", ".join(ends[:4]) + (", …" if len(ends) > 4 else "")


def describe_state(topic: TopicStatus, freshness: Freshness | None) -> str:
    """Return the most urgent thing to know about a topic."""
    from lakelog.run.reporting.freshness import KILLED, Freshness

    freshness = freshness or Freshness()
    published = None if topic.publish_lag is None else topic.publish_lag.state
    if topic.intent is not None:
        return f"{topic.intent} pending"
    if topic.pause is not None:
        return "paused"
    if topic.last_verdict is not None and topic.last_verdict["outcome"] in (FAILED, BROKEN):
        return f"check {topic.last_verdict['outcome']}"
    if freshness.stopped_at:
        return "stopped"
    if freshness.last_outcome in (FAILED, KILLED):
        return f"run {freshness.last_outcome}"
    if freshness.unreadable:
        return "unreadable"
    if topic.lost_files:
        return "rows lost"
    if freshness.stale:
        return "stale"
    if published == "changed":
        return "published table changed"
    if freshness.waiting_for:
        return "waiting"
    if freshness.last_outcome == INTERRUPTED and not freshness.running:
        return "run interrupted"
    if published in ("behind", "unpublished"):
        return "publish due"
    if any(entry["count"] for entry in freshness.backlog):
        return "loading" if freshness.running else "load due"
    return "published table unknown" if published == "unknown" else "ok"


def format_backlog(freshness: Freshness | None) -> str:
    """Format the backlog for a table cell, and say if a source could not be asked and its figure is old."""
    from lakelog.run.reporting.backlog import describe_backlog

    if freshness is None:
        return "-"
    succeeded_at = None if freshness.last_success_at is None else freshness.last_success_at.isoformat()
    is_recorded = any(entry["measured_at"] == succeeded_at for entry in freshness.backlog)
    is_old = is_recorded and (freshness.last_success_age_ms or 0) > CURRENT_BACKLOG_MS
    return describe_backlog(freshness.backlog) + (" at last run" if is_old else "")


def format_last_success(freshness: Freshness | None) -> str:
    """Format the age of the last successful run for a table cell."""
    if freshness is None or freshness.last_outcome is None:
        return "-"
    age_ms = freshness.last_success_age_ms
    return "never" if age_ms is None else f"{output.format_duration(age_ms)} ago"


def format_unpublished(published: PublishedStatus | None) -> str:
    """Format the published table's lag for a table cell. After a revert it has an age, but no records."""
    if published is None:
        return "-"
    if published.state in ("current", "unknown"):
        return "0" if published.state == "current" else "unknown"
    lag = f"{published.unpublished_records:,}" if published.unpublished_records else "changes"
    age_ms = published.unpublished_age_ms
    return lag if age_ms is None else f"{lag} for {output.format_duration(age_ms)}"


def _build_status_row(topic: TopicStatus | TopicFailure, freshness: Freshness | None) -> dict[str, Any]:
    if isinstance(topic, TopicFailure):
        return {**dict.fromkeys(COLUMNS, "-"), "topic": topic.topic, "state": topic.error.name}
    return {
        "topic": topic.topic,
        "last success": format_last_success(freshness),
        "backlog": format_backlog(freshness),
        "unmerged": topic.unmerged_records,
        "waiting": output.format_duration(topic.unmerged_age_ms),
        "unpublished": format_unpublished(topic.publish_lag),
        "live": topic.live,
        "tombstones": topic.tombstones,
        "records": topic.records,
        "version": topic.silver_version,
        "state": describe_state(topic, freshness),
    }
