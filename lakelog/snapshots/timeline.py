"""List a topic's states with their loads, publishes and snapshots. Needs no Spark session."""

from __future__ import annotations

import contextlib
import datetime
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence

from lakelog.errors import Damaged, NotFound, NotReady
from lakelog.log.loads import Appends
from lakelog.metadata import snapshot_registry
from lakelog.metadata.commit_metadata import get_metadata
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.progress import Progress, open_silver
from lakelog.metadata.retained_versions import compute_age_ms, iterate_commits, read_retention_ms
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.model.loads import BatchRow, Load
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import as_datetime
from lakelog.model.results.result import ResultList
from lakelog.model.results.versions import TopicVersion
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.snapshots import time_travel
from lakelog.snapshots.states import State, add_publishes, read_progress_at, read_states

COUNTS = ("inserted", "updated", "deleted")


def list_versions(log: TopicLog, limit: int | None) -> ResultList[TopicVersion]:
    """List the newest states. See `Topic.versions`."""
    states = read_states(log, count=limit)
    try:
        add_publishes(log, states)
    except (Damaged, NotReady) as error:
        warn(f"the published versions are left out. {error}", subject=log.name)
    entries = snapshot_registry.filter_visible(snapshot_registry.read_entries(log.spark, log.root, log.uuid))
    lost = time_travel.find_lost_snapshots(log, entries)
    entries = [entry for entry in entries if entry not in lost]
    first_shown = 0 if limit is None else max(0, len(states) - limit)
    first_retained = _find_first_retained(log, states, first_shown)
    loads = _LoadFinder(log)
    versions = []
    for index in reversed(range(first_shown, len(states))):
        state = states[index]
        previous = states[index - 1] if index else None
        merged = loads.find(previous, state)
        counts = _count_changes(previous, state)
        is_compatible = state.progress is None or (state.progress.uuid, state.progress.rule) == (log.uuid, log.rule)
        snapshots = [entry for entry in entries if _is_snapshot_of(entry, state)]
        versions.append(
            TopicVersion(
                version=int(state.commit["version"]),
                time=state.commit["timestamp"].astimezone(datetime.UTC),
                operation=state.operation,
                restorable=is_compatible and (index >= first_retained or bool(snapshots)),
                expired=index < first_retained,
                published_version=int(state.publishes[0]["version"]) if state.publishes else None,
                loads=[load.id for load in merged],
                files=[name for load in merged for name in load.files],
                positions=[load.position for load in merged if load.position],
                inserted=counts.get("inserted"),
                updated=counts.get("updated"),
                deleted=counts.get("deleted"),
                snapshots=[entry.name or entry.id.text for entry in snapshots],
            )
        )
    older = [entry for entry in entries if not any(_is_snapshot_of(entry, state) for state in states)]
    versions += [_describe_snapshot(log, entry) for entry in sorted(older, key=lambda entry: -entry.version)]
    return ResultList(versions[:limit])


def _is_snapshot_of(entry: SnapshotEntry, state: State) -> bool:
    return entry.version in state.versions and (state.progress is None or state.progress.snapshot_id == entry.id)


def _describe_snapshot(log: TopicLog, entry: SnapshotEntry) -> TopicVersion:
    """Describe a snapshot whose version has left the history."""
    return TopicVersion(
        version=entry.version,
        time=as_datetime(entry.created),
        operation="snapshot",
        restorable=OrderingRule.from_json(entry.rule) == log.rule,
        expired=True,
        snapshots=[entry.name or entry.id.text],
    )


def _find_first_retained(log: TopicLog, states: Sequence[State], first: int) -> int:
    """Return the index of the oldest readable state from ``first`` on. VACUUM removes older states first."""
    silver = open_silver(log)
    retention_ms = read_retention_ms(silver)
    while first + 1 < len(states) and compute_age_ms(states[first + 1].commits[0]) > retention_ms:
        first += 1

    def is_readable(state: State) -> bool:
        with contextlib.suppress(Damaged, NotFound):
            time_travel.require_files(log, state.versions[-1])
            return read_progress_at(silver, state.versions[-1]) is not None
        return False

    if is_readable(states[first]):
        return first
    return bisect_left(states, True, lo=first + 1, key=is_readable)


def _count_changes(previous: State | None, state: State) -> dict[str, int]:
    """Count the changed keys. Only a merge records them, but the publish of any other change does too."""
    if previous is None:
        return {}
    if state.operation == "merge" and previous.progress and state.progress:
        before = previous.progress.totals()
        after = state.progress.totals()
        return {name: after[name] - before[name] for name in COUNTS}
    if previous.publishes and state.publishes:
        metrics = state.publishes[0]["operationMetrics"] or {}
        with contextlib.suppress(KeyError):
            return {name: int(metrics[f"numTargetRows{name.title()}"]) for name in COUNTS}
    return {}


class _LoadIndex:
    """The loads in one version of the log, by offset."""

    def __init__(self, appends: Appends) -> None:
        self.loads = {load.id: load for load in appends.list_loads()}
        self._rows: dict[int, list[BatchRow]] = {}
        for row in sorted(appends.rows, key=lambda row: row.end):
            self._rows.setdefault(row.partition, []).append(row)

    def find_between(self, before: Progress, after: Progress) -> list[Load]:
        """Return the loads that a merge added, oldest first."""
        found: dict[str, Load] = {}
        for partition, rows in self._rows.items():
            first = bisect_right(rows, before.next[partition], key=lambda row: row.end)
            end = bisect_right(rows, after.next[partition], key=lambda row: row.end)
            found |= {row.batch: self.loads[row.batch] for row in rows[first:end] if row.batch in self.loads}
        return sorted(found.values(), key=lambda load: load.time)


class _LoadFinder:
    """Finds the loads of a merge. Those that a restore removed are in the version of the log before that restore."""

    def __init__(self, log: TopicLog) -> None:
        self._log = log
        self._indexes: list[_LoadIndex] = []
        self._unread = self._read_indexes()

    def find(self, previous: State | None, state: State) -> list[Load]:
        """Return the loads that a state merged, as far as the log still knows them."""
        before = previous.progress if previous else None
        after = state.progress
        if state.operation != "merge" or before is None or after is None or after.uuid != self._log.uuid:
            return []
        last_batches = {batch for index, batch in after.batches.items() if after.next[index] > before.next[index]}
        for index in self._iterate_indexes():
            if last_batches <= index.loads.keys():
                return index.find_between(before, after)
        return []

    def _iterate_indexes(self) -> Iterator[_LoadIndex]:
        yield from self._indexes
        for index in self._unread:
            self._indexes.append(index)
            yield index

    def _read_indexes(self) -> Iterator[_LoadIndex]:
        with contextlib.suppress(Damaged, NotFound):
            yield _LoadIndex(Appends(self._log))
            for commit in iterate_commits(open_log(self._log)):
                if get_metadata(commit).get("lakelog") == "restore":
                    yield _LoadIndex(Appends(self._log, commit["version"] - 1))
