"""A table whose versions are lists of rows, which answers the planner's questions without Spark.

A row is a pair of a key and a value.
"""

import datetime
from collections.abc import Collection
from dataclasses import dataclass, field, replace

from lakelog.errors import NotFound
from lakelog.model.hazards import Affected
from lakelog.sources.table import TablePosition, TableSource
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.planning.plan import Feed, LoadedVersion, Method, Rows
from lakelog.sources.table.planning.versions import VersionPlanner

VACUUMED = "raw: a file of an earlier version has been removed."


def make_commit(version, kind, operation="WRITE", **parameters):
    row = {"version": version, "timestamp": datetime.datetime(2020, 1, 1), "operation": operation}
    return Commit({**row, "operationParameters": parameters, "operationMetrics": {}}, kind)


def subtract(rows, others):
    return [row for row in rows if row not in others]


@dataclass
class Loaded:
    """What a plan loads. ``rows`` is None if it appends no batch."""

    plan: object
    rows: list | None
    deleted: list = field(default_factory=list)

    @property
    def records(self):
        return self.rows, self.deleted


class Table:
    """Version 0 has the given rows, and each method that commits adds a version."""

    def __init__(self, *rows, has_feed=True, is_partitioned=False):
        self.has_feed = has_feed
        self.detail = {"partitionColumns": ["day"] if is_partitioned else []}
        self.states = [list(rows)]
        self.written = [list(rows)]
        self.replaced = [[]]
        self.commits = {0: make_commit(0, Kind.APPEND)}
        self.reverted = set()
        self.vacuumed = set()
        # A copy of the topic does not list the loads up to this version.
        self.copied_at = -1
        self.asked = []

    def commit(self, kind, operation="WRITE", *, remove=(), add=(), **parameters):
        version = len(self.states)
        self.states.append([*subtract(self.states[-1], remove), *add])
        self.written.append(list(add))
        self.replaced.append(list(remove))
        self.commits[version] = make_commit(version, kind, operation, **parameters)
        return self

    def append(self, *rows):
        return self.commit(Kind.APPEND, add=rows, mode="Append")

    def delete(self, *rows):
        return self.commit(Kind.REMOVAL, "DELETE", remove=rows)

    def update(self, old, new):
        return self.commit(Kind.REWRITE, "UPDATE", remove=[old], add=[new])

    def overwrite(self, *rows, remove=None, **parameters):
        replaced = self.states[-1] if remove is None else remove
        return self.commit(Kind.REWRITE, remove=replaced, add=rows, mode="Overwrite", **parameters)

    def restore(self, version):
        old, new = self.states[-1], self.states[version]
        return self.commit(Kind.REWRITE, "RESTORE", remove=subtract(old, new), add=subtract(new, old))

    def load(self, removed_rows, *, version=None, position=(), **options):
        """Plan a version, by default the newest, for a topic that has loaded all before it. Then follow the plan."""
        version = max(self.commits) if version is None else version
        planning = {name: options.pop(name) for name in ("restore", "keeps_history", "is_trial") if name in options}
        source = TableSource("/raw", removed_rows=removed_rows, **options)
        pending = {number: commit for number, commit in self.commits.items() if number >= version}
        rewrites = {number: f"version {number}" for number, commit in pending.items() if commit.kind is not Kind.APPEND}
        place = TablePosition("id", version - 1, list(pending), 0, rewrites, commits=pending, detail=self.detail)
        place = replace(place, **dict(position))
        facts = _Facts(self, version, place.skipped)
        plan = VersionPlanner(
            topic="t",
            source=source,
            position=place,
            versions=[version],
            facts=_Recorder(facts, self.asked),
            **planning,
        ).plan()
        return Loaded(plan, facts.read(plan), facts.list_deleted(plan.span) if plan.has_tombstones else [])


class _Recorder:
    def __init__(self, facts, asked):
        self._facts = facts
        self._asked = asked

    def __getattr__(self, name):
        self._asked.append(name)
        return getattr(self._facts, name)


@dataclass
class _Facts:
    table: Table
    version: int
    skipped: Collection[int]

    def read(self, plan):
        if plan.rows is Rows.NONE:
            return None
        if plan.rows is Rows.TABLE:
            return self._read_state(self.version)
        if plan.rows in (Rows.APPENDED, Rows.WRITTEN):
            return self.table.written[self.version]
        removed, added = self._read_changes(plan.span)
        return subtract(added, removed) if plan.rows is Rows.NEW else added

    def list_deleted(self, span):
        removed, _ = self._read_changes(span)
        return sorted(dict(removed).keys() - dict(self._read_state(span.after)).keys())

    def _read_state(self, version):
        if version in self.table.vacuumed:
            raise NotFound(VACUUMED)
        return self.table.states[version]

    def _read_changes(self, span):
        if span.method is Method.FEED:
            assert self.table.has_feed
            removed, added = self.table.replaced[span.after], self.table.written[span.after]
        else:
            removed, added = self._read_state(span.before), self._read_state(span.after)
        if span.method is Method.COMPARISON:
            removed, added = subtract(removed, added), subtract(added, removed)
        return subtract(removed, [row for version in span.corrected for row in self._read_batch(version)]), added

    def _read_batch(self, version):
        return subtract(self._read_state(version), self.table.states[version - 1] if version else [])

    def is_empty(self):
        return not self._read_state(self.version)

    def read_feed(self):
        if not self.table.has_feed:
            return Feed.MISSING
        return Feed.FILLED if self.table.replaced[self.version] or self.table.written[self.version] else Feed.EMPTY

    def is_harmless(self):
        is_known = self.table.commits[self.version].kind is not Kind.UNKNOWN
        return is_known and not (self.table.replaced[self.version] or self.table.written[self.version])

    def compare_rows(self):
        before, after = self._read_state(self.version - 1), self._read_state(self.version)
        if subtract(before, after):
            return Kind.REWRITE if subtract(after, before) else Kind.REMOVAL
        return Kind.APPEND if subtract(after, before) else Kind.MAINTENANCE

    def list_loaded(self):
        loaded = subtract(range(self.table.copied_at + 1, self.version), self.skipped)
        return [LoadedVersion(number, f"raw@v{number}", number in self.table.reverted) for number in loaded]

    def read_history(self):
        return self.table.commits

    def has_repeated_keys(self, version):
        return len(dict(self.table.states[version])) < len(self.table.states[version])

    def removes_rows(self, span):
        return bool(self._read_changes(span)[0])

    def has_new_rows(self, span):
        removed, added = self._read_changes(span)
        return bool(subtract(added, removed))

    def has_dropped_rows(self, span):
        return bool(subtract(*self._read_changes(span)))

    def has_repeated_rows(self, span):
        removed, added = self._read_changes(span)
        return not set(removed).isdisjoint(added)

    def drops_rows_of(self, span, version):
        return not set(self._read_batch(version)).isdisjoint(subtract(*self._read_changes(span)))

    def has_dropped_keys(self, span):
        removed, added = self._read_changes(span)
        return bool(dict(removed).keys() - dict(added).keys())

    def find_deleted_keys(self, span):
        return Affected(len(self.list_deleted(span)))

    def count_deleted_keys(self, span):
        return len(self.list_deleted(span))

    def find_lowered_keys(self, span):
        """The topic has no ordering column."""
        return Affected()

    def find_outdated_keys(self, span):
        removed, added = self._read_changes(span)
        remaining = dict(self._read_state(span.after)).keys() - dict(added).keys()
        before = dict(self._read_state(span.before)).items()
        return Affected(sum(row in removed and row[0] in remaining for row in before))
