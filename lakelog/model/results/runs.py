"""The reports of scheduled runs and their sources."""

from __future__ import annotations

import datetime
import html
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict

from lakelog.model.display import render_html_table
from lakelog.model.results.pauses import Pause
from lakelog.model.results.result import Result, RuleName, format_warnings, label_lines
from lakelog.model.results.steps import Step, count_append_warnings, summarize_step
from lakelog.model.text import format_count

# Outcomes of a step or a run, in addition to `FAILED`.
DONE = "done"
NOTHING = "nothing"
SKIPPED = "skipped"
INTERRUPTED = "interrupted"
# The outcome of a run that has left its sources unread because of ``after``. It is neither a failure nor a success.
WAITING = "waiting"


class TableState(TypedDict, total=False):
    """A topic's table versions, epoch and offsets by partition. Empty if they could not be read."""

    bronze: int
    silver: int | None
    epoch: int
    ends: dict[str, int]
    merged: dict[str, int]


class Sighting(TypedDict):
    """Since when runs have seen some input that needs attention, and whether one has told of it."""

    since: int
    is_told: bool


class Schedule(TypedDict, total=False):
    """What a run passes on to the next. See `Run.schedule`."""

    sources: str | None
    idle_until: int
    maintained_at: int
    vacuumed_at: int
    compared_at: int
    compacted_version: int
    cleaning: dict[str, Any]
    expiry: dict[str, Any]
    # A copy of the log's properties, from which a repair restores them.
    properties: dict[str, str]
    # The input that a repaired log must keep out. See `topic_definition.report_reverted`.
    reverted: dict[str, Any]
    sightings: dict[str, Sighting]


@dataclass(frozen=True)
class TakenBatch(Result):
    """One append from a source: the input names, their size in bytes, the log version and the offsets [first, end).

    ``failed_rules`` lists the keys of ``warnings`` that are names of quality rules. ``rows_in`` and ``rows_out`` are
    the rows that the source's transform got and returned, or None without one.
    """

    names: list[str]
    octets: int
    version: int | None
    records: int
    offsets: dict[int, tuple[int, int]]
    quarantined: int = 0
    run: str | None = None
    warnings: dict[str, int] = field(default_factory=dict)
    failed_rules: list[str] = field(default_factory=list)
    rows_in: int | None = None
    rows_out: int | None = None

    def __post_init__(self) -> None:
        # A run's report is plain JSON, in which a key has no class.
        rules = [str(key) for key in self.warnings if isinstance(key, RuleName) or key in self.failed_rules]
        object.__setattr__(self, "failed_rules", rules)


@dataclass(frozen=True)
class Taken(Result):
    """What was loaded from one source.

    Attributes:
        files: The number of inputs. ``kind`` gives the unit: files, table versions, Kafka offset ranges or reads
            of a database.
        octets: The size of the files in bytes.
        known: The number of files that were loaded earlier.
        passed_over: The files skipped because they are empty or still being written.
        position: For a table source, the last version loaded.
        ends: For a Kafka source, the next offset to load by partition.
        compared: For a JDBC source that compared all rows with the topic, the number of keys that were ``inserted``,
            ``updated`` and ``deleted``. With a cursor, ``missed`` counts those of the first two that it had passed.
        retained_bytes: For a replication slot, the size of the log that it keeps on the server.
        verified_at: For a JDBC source, when all of the topic's rows were last found or made equal to the table's.
        waiting: For a directory, why each incomplete delivery has not been loaded yet.
        skipped: For a directory, up to 100 files that are not loaded, such as checksums and copies, with the reason.
    """

    _SHOWN = ("topic", "source", "files", "records")

    topic: str
    source: str
    files: int
    octets: int
    records: int
    offsets: dict[int, tuple[int, int]]
    batches: list[TakenBatch]
    known: int = 0
    passed_over: list[str] = field(default_factory=list)
    position: int | None = None
    kind: str = "file"
    ends: dict[int, int] = field(default_factory=dict)
    compared: dict[str, int] = field(default_factory=dict)
    retained_bytes: int | None = None
    verified_at: datetime.datetime | None = None
    waiting: dict[str, str] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)

    @property
    def warnings(self) -> dict[str, int]:
        """The warnings of all batches, each with the number of records that it affects."""
        totals: dict[str, int] = {}
        for batch in self.batches:
            for warning, count in batch.warnings.items():
                totals[warning] = totals.get(warning, 0) + count
        return totals

    @property
    def quarantined(self) -> int:
        """The number of quarantined records."""
        return sum(batch.quarantined for batch in self.batches)


@dataclass(frozen=True)
class Run(Result):
    """The report of a run, successful or not. It is printed as JSON and stored in the lake's table of runs.

    Attributes:
        outcome: ``done``, ``waiting``, ``failed`` or ``interrupted``; see ``exit_code`` and ``error``.
        configuration: The SHA-256 digest of the topic's settings, types and sources.
        versions: The versions of lakelog, Spark, Delta and Python.
        before: The table versions and log end offsets before the run; likewise ``after``.
        counts: Records and keys by outcome.
        octets: Sizes in bytes of the loaded files, and of the log before and after a clean.
        retries: Each retry, with its step and reason.
        recorded: Whether the report was stored, or why it was not.
        lease: The lease number, or None if the run did not get a lease.
        config: The lakelog.toml that was read. None if there was none or the run could not start.
        schedule: What the next run needs to tell cheaply which steps are due: ``sources`` (a digest of their state),
            ``idle_until``, ``maintained_at``, ``vacuumed_at``, ``compared_at`` (all in epoch milliseconds),
            ``compacted_version``, and ``cleaning`` and ``expiry`` (what the clean step read).
        published: The lag of the published table afterwards, with the fields of `PublishedStatus`, if there is one.
        history: The same for the history table.
        backlog: What each source still had to load afterwards: its ``source``, the ``unit`` and the ``count``. A
            source that could not be measured is left out. A JDBC source adds its ``verified_at``, and a replication
            slot its ``retained_bytes``.
        max_staleness_ms: The topic's ``max.staleness.ms``, or None if it has no limit.
        warnings: The text of each `LakelogWarning` of the steps. Warnings about records are in the step's report.
        pause: The pause because of which the run skipped the topic, or its remaining steps.
        view: The catalog view that readers query, if the topic has no published table.
        waiting_for: The topics of ``after`` because of which the run left its sources unread, each with the reason.
        alerts: The input that this run is the first to find set aside, quarantined or overdue.
    """

    _SHOWN = ("topic", "outcome", "exit_code", "seconds", "counts", "error", "pause")

    run: str
    topic: str
    root: str
    outcome: str
    exit_code: int
    started_at: datetime.datetime
    ended_at: datetime.datetime
    seconds: float
    configuration: str | None
    versions: dict[str, str]
    before: TableState
    after: TableState
    steps: list[Step]
    counts: dict[str, int]
    octets: dict[str, int]
    retries: list[dict[str, str]] = field(default_factory=list)
    error: dict[str, Any] | None = None
    recorded: bool | str = False
    lease: int | None = None
    config: str | None = None
    schedule: Schedule = field(default_factory=Schedule)
    published: dict[str, Any] | None = None
    backlog: list[dict[str, Any]] = field(default_factory=list)
    max_staleness_ms: int | None = None
    warnings: list[str] = field(default_factory=list)
    pause: Pause | None = None
    view: str | None = None
    waiting_for: dict[str, str] = field(default_factory=dict)
    history: dict[str, Any] | None = None
    alerts: list[str] = field(default_factory=list)

    @property
    def is_idle(self) -> bool:
        """Whether the run did not fail or alert, and no step had anything to do."""
        return self.error is None and not self.alerts and all(step.outcome in (NOTHING, SKIPPED) for step in self.steps)

    def step(self, name: str) -> Step | None:
        """Return a step by name, or None if the run did not reach it."""
        return next((step for step in self.steps if step.step == name), None)

    def _repr_html_(self) -> str:
        return _render_run(self)

    @classmethod
    def _render_list(cls, results: Sequence[Run]) -> str:
        return "".join(map(_render_run, results))

    def _list_warnings(self) -> list[str]:
        # The run has issued those in its ``warnings`` already.
        return label_lines(self.topic, format_warnings(count_append_warnings(self.steps)))


def _render_run(run: Run) -> str:
    """Render a run's steps, its warnings and the place of its published table or view as HTML."""
    notes = [f"Warning: {text}" for text in (*run.warnings, *format_warnings(count_append_warnings(run.steps)))]
    if quarantined := run.counts.get("quarantined"):
        notes.append(f"Warning: {format_count(quarantined, 'record')} went to the quarantine.")
    if run.error:
        notes.append(f"Error: {run.error['message']}")
    if run.published:
        notes.append(f"Published table: {run.published['table']} ({run.published['state']})")
    if run.history:
        notes.append(f"History table: {run.history['table']} ({run.history['state']})")
    if run.view:
        notes.append(f"View: {run.view}")
    heading = f"<p><b>{html.escape(run.topic)}</b>: {run.outcome} in {run.seconds:.1f} s</p>"
    rows = [[step.step, summarize_step(step), f"{step.seconds:.1f}"] for step in run.steps]
    steps = render_html_table(["step", "result", "seconds"], rows)
    return heading + steps + "".join(f"<p>{html.escape(note)}</p>" for note in notes)
