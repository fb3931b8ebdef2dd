"""Decide what a pending version loads: nothing, its rows, its changes or the whole table, or that it stops the run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from lakelog.errors import Invalid, NotFound, Refused
from lakelog.model.hazards import Hazard
from lakelog.model.hints import locate_source_option, spell_source_option
from lakelog.sources.table import removals
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.planning.corrections import RevertedBatches
from lakelog.sources.table.planning.plan import Facts, Feed, Method, Plan, Rows, Span
from lakelog.sources.table.planning.restores import Restore
from lakelog.sources.table.position import TablePosition
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings


@dataclass(frozen=True, kw_only=True)
class VersionPlanner:
    """Plans consecutive appends, or one other version.

    Attributes:
        topic: The topic's name.
        source: Its ``removed_rows`` is None if neither the user nor the table's signs have settled it.
        facts: The answers about the first of the ``versions``.
        confirmation: See `removals.describe_removed_keys`.
        restore: The description of the version, if it is a RESTORE.
        keeps_history: Whether the topic also needs the states between its runs.
        is_trial: Whether it needs every state at which the job that it is compared with may have stopped.
    """

    topic: str
    source: TableSettings
    position: TablePosition
    versions: Sequence[int]
    facts: Facts
    confirmation: str = ""
    restore: Restore | None = None
    keeps_history: bool = False
    is_trial: bool = False

    def plan(self) -> Plan:
        """Return the plan.

        Raises:
            Refused: The version needs a feed or a reload (SOURCE_REWRITTEN).
            NotFound: Its files have been vacuumed.
        """
        position = self.position
        version = self.versions[0]
        if self.restore is not None and self.restore.only_takes_back:
            return self._skip()
        if position.taken is not None and version in position.skipped:
            return self._skip()
        if position.is_whole_read(version):
            return self._plan_whole_read(version)
        if position.is_plain_append(version):
            return Plan(Rows.APPENDED, self.versions, drops_erased=self._commit.is_overwrite)
        return self._plan_rewrite(version)

    @property
    def _commit(self) -> Commit:
        return self.position.commits[self.versions[0]]

    @property
    def _has_events(self) -> bool:
        return self.source.removed_rows == IGNORE

    def _skip(self) -> Plan:
        return Plan(Rows.NONE, self.versions)

    def _plan_whole_read(self, version: int) -> Plan:
        """Load all rows. A renamed source also deletes the keys that have left the table since its last read."""
        whole = Plan(Rows.TABLE, [version])
        if version in self.position.rewrites:
            # It is unknown whether the table was created with rows.
            return self._skip() if self.facts.is_empty() else whole
        former = self.position.former_version
        if former is None or former == version or self._has_events:
            return whole
        span = Span(Method.RELOAD, former, version)
        try:
            deletes = self.facts.count_deleted_keys(span)
        except (NotFound, Invalid) as error:
            return whole._replace(hazards=[removals.describe_missed_removals(self.source, former, error)])
        hazards = self._check_deletes(span) if deletes else []
        return Plan(Rows.ADDED, [version], span, has_tombstones=deletes > 0, hazards=hazards)

    def _plan_rewrite(self, version: int) -> Plan:
        """Plan a version that is not known to be an append: from the feed, by a comparison, or by a reload."""
        commit = self._commit
        if self._has_events and commit.kind is Kind.REMOVAL:
            return self._skip()
        reverted = RevertedBatches(self.source, self.position, commit, self.facts)
        if reverted.is_last_repeated():
            return Plan(Rows.WRITTEN, [version], drops_erased=True)
        feed = self.facts.read_feed()
        if feed is not Feed.FILLED and self.facts.is_harmless():
            return self._skip()

        method = Method.RELOAD if feed is Feed.MISSING else Method.FEED
        if feed is Feed.MISSING and commit.kind is Kind.UNKNOWN and not reverted.list_uncorrected():
            kind = self.facts.compare_rows()
            if kind is Kind.MAINTENANCE:
                return self._skip()
            if self._has_events and kind is Kind.REMOVAL:
                return self._skip()
            if kind is Kind.APPEND:
                method = Method.COMPARISON

        if method is Method.RELOAD:
            span, doubts = reverted.find_corrected(self._choose_reload(version))
            plan = self._plan_changes(span)
        else:
            span, doubts = reverted.find_corrected(Span(method, version - 1, version, commit.is_overwrite))
            plan = self._plan_unknown(span, feed) if commit.kind is Kind.UNKNOWN else self._plan_changes(span)
        return plan._replace(warnings=[*plan.warnings, *doubts]) if doubts else plan

    def _choose_reload(self, version: int) -> Span:
        """Return the span from the version before a commit to the newest version that may be read in its place."""
        # Each batch may overwrite a staging table. Loading it deletes no key, so that needs no permission.
        is_batch = self._has_events and self._commit.is_overwrite and not self._commit.is_restore
        if not (self.source.reload_without_feed or is_batch):
            raise self._build_rewritten_error(version)
        # The newest version of a table of events may lack events that were appended and trimmed in between.
        last = version if self._has_events else self._find_reload_end(version)
        return Span(Method.RELOAD, version - 1, last, drops_erased=True)

    def _find_reload_end(self, version: int) -> int:
        """Return the newest pending version in which no skipped version after ``version`` is still in effect.

        For a history, stop before the next rewrite, which would hide this one's rows, and for a trial before any
        version. A removal is no place to stop, because a job that deletes rows and then writes them again has not ended
        their periods.
        """
        last = version
        has_reverted_rows = False
        for number in (number for number in self.position.versions if number > version):
            commit = self.position.commits[number]
            is_complete = not has_reverted_rows and self.position.commits[last].kind is not Kind.REMOVAL
            if number in self.position.skipped:
                has_reverted_rows = True
            elif is_complete and (self.is_trial or (self.keeps_history and number in self.position.rewrites)):
                break
            elif commit.is_overwrite and not commit.get_parameter("predicate"):
                has_reverted_rows = False
            if not has_reverted_rows:
                last = number
        return last

    def _plan_unknown(self, span: Span, feed: Feed) -> Plan:
        """Plan the changes of a commit that may turn out to be an append or a removal."""
        if not self.facts.removes_rows(span):
            return self._skip() if feed is Feed.EMPTY else Plan(Rows.ADDED, [span.after], span)
        if self._has_events and not self.facts.has_new_rows(span):
            return self._skip()
        return self._plan_changes(span)

    def _plan_changes(self, span: Span) -> Plan:
        if self._has_events:
            return Plan(self._choose_events(span), [span.after], span)
        plan = self._plan_current_rows(span)
        # A RESTORE has its own warning, and the feed of a removal has no added rows.
        may_lower = self.restore is None and (self._commit.kind is not Kind.REMOVAL or span.method is Method.RELOAD)
        if may_lower and (lowered := self.facts.find_lowered_keys(span)).count:
            hazard = removals.describe_lowered_keys(self.source, span.after, lowered)
            return plan._replace(hazards=[*plan.hazards, hazard])
        return plan

    def _choose_events(self, span: Span) -> Rows:
        """Choose the rows that a rewrite delivers. These are its new rows, except for a transform's staging table.

        A transform gets all of a batch that has replaced another, because a repeated row may count towards a total, or
        find another row in a lookup table. It is not called for nothing, which many functions do not expect.
        """
        if self.source.transform is None:
            return Rows.NEW
        if not self.facts.has_new_rows(span):
            return Rows.NONE
        commit = self._commit
        if not commit.is_overwrite or commit.is_restore or commit.get_parameter("predicate"):
            return Rows.NEW
        # A table that has only grown holds more than one batch.
        return Rows.WRITTEN if self.facts.has_dropped_rows(span) else Rows.NEW

    def _plan_current_rows(self, span: Span) -> Plan:
        """Load the added rows of a table of current rows, and delete the keys that have left it."""
        if not self.facts.has_dropped_keys(span):
            return Plan(Rows.ADDED, [span.after], span)
        hazards = self._check_deletes(span)
        # A RESTORE has its own hazard.
        if self.restore is None and (outdated := self.facts.find_outdated_keys(span)).count:
            hazards.append(removals.describe_outdated_keys(self.source, span.after, outdated))
        return Plan(Rows.ADDED, [span.after], span, has_tombstones=True, hazards=hazards)

    def _check_deletes(self, span: Span) -> list[Hazard]:
        """Return a hazard if a span deletes keys although the table may hold events."""
        # The keys that a RESTORE deletes are meant to go.
        if self.source.removed_rows == DELETE or self.restore is not None:
            return []
        keys = self.facts.find_deleted_keys(span)
        if not keys.count:
            return []
        return [removals.describe_removed_keys(self.source, span.after, keys, confirmation=self.confirmation)]

    def _build_rewritten_error(self, version: int) -> Refused:
        source = self.source
        fix = "Set reload_without_feed = true on the source to reload the table"
        if not self._has_events:
            fix += " and delete the keys it no longer has"
            if source.removed_rows is None:
                fix += f", with {spell_source_option('removed_rows', DELETE)}"
            if self._commit.kind in (Kind.REMOVAL, Kind.UNKNOWN) or self._commit.is_overwrite:
                fix += f". If it is a table of events, set {locate_source_option('removed_rows', IGNORE)} instead"
        return Refused(
            f"{self.topic}: {source} has a change that is not an append and has no readable change data feed:"
            f" {self.position.rewrites[version]}.",
            effect="This version was not written.",
            fix=f"{fix}. To read later changes incrementally, run ALTER TABLE {source.ref.sql()} SET TBLPROPERTIES"
            " (delta.enableChangeDataFeed = true).",
            name="SOURCE_REWRITTEN",
            source=str(source),
            version=version,
        )
