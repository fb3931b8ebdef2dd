"""Compare what a topic has loaded with what its sources could deliver again."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.backfill.lost_periods import LostPeriods, count_lost_in_reload
from lakelog.backfill.lost_rows import (
    Gap,
    join_adjacent,
    list_copied_appends,
    list_file_spans,
    list_gaps,
    list_untraced,
)
from lakelog.log import ledger, reverted_input, sourced_offsets
from lakelog.log.ledger import LedgerEntry
from lakelog.log.loads import Appends
from lakelog.metadata import skipped_input
from lakelog.metadata.tail import LogEnd
from lakelog.model.hints import name_option, spell_command, spell_option
from lakelog.model.loads import SHORT_ID_LENGTH, Load
from lakelog.model.results.backfills import Backfilled
from lakelog.model.text import format_count
from lakelog.model.topic_properties import TABLE_STARTS
from lakelog.sources.files.remainder import list_missing, list_overwritten
from lakelog.sources.protocol import normalize_location
from lakelog.sources.remainder import Remainder
from lakelog.sources.table.lineage import build_reads_property

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.protocol import Source

# The number of files that a message names.
MAX_NAMES = 20


class TracedAppends(Appends):
    """Appends among which loads keep their source after maintenance has trimmed the ledger."""

    def list_loads(self) -> list[Load]:
        """Describe the loads that appended records, newest first."""
        return sourced_offsets.trace_trimmed(super().list_loads(), self.rows)


class LostInput:
    """What some sources cannot load again of a topic's log, and the reverted input that they should not.

    Attributes:
        remainders: Each source with what it still has.
        loaded: The ledger entries of the topic's files, by source.
        missing: Those whose files are gone.
        overwritten: The earlier deliveries under a name that a later file has taken.
    """

    def __init__(self, topic: TopicContext, context: TopicContext, end: LogEnd, sources: Sequence[Source]) -> None:
        self._topic = topic
        self.context = context
        self.end = end
        self.appends = TracedAppends(context.log, end.version)
        self.is_mirror = any(tail.state.mirror for tail in end.tails.values())
        remainders = [(source, source.find_remainder(topic)) for source in sources]
        self.present = [file for _, remainder in remainders for file in remainder.files or ()]
        self._present_by_name = {file.name: file for file in self.present}
        identities = sorted({entry.source for entry in self.appends.entries if entry.is_file})
        self.loaded = {name: list(ledger.read_entries(context.log, name).values()) for name in identities}
        entries = [entry for listed in self.loaded.values() for entry in listed]
        self.missing = list_missing(entries, self.present)
        self.remainders = [(source, self._check_dumps(source, remainder)) for source, remainder in remainders]
        self.overwritten = list_overwritten([self._add_outdated(entry) for entry in entries], self.present)

    def _add_outdated(self, entry: LedgerEntry) -> LedgerEntry:
        """Count an entry as an earlier delivery if its file may have changed since. No run has seen that yet."""
        file = self._present_by_name.get(entry.name)
        if file is None or (file.size, file.modified) == (entry.size, entry.modified):
            return entry
        return replace(entry, earlier=(*entry.earlier, entry))

    def _check_dumps(self, source: Source, remainder: Remainder) -> Remainder:
        """Count a folder of dumps as complete only if it has the last dump that was loaded, or a later one."""
        if not remainder.has_all_rows or remainder.files is None:
            return remainder
        entries = [entry for identity in source.identities for entry in self.loaded.get(identity, ())]
        loaded = [entry for entry in entries if not (entry.reverted or entry.skipped)]
        last = max(loaded, key=lambda entry: (entry.taken_ms, entry.name), default=None)
        known = {entry.name for entry in entries}
        has_later = any(file.name not in known for file in remainder.files)
        return remainder._replace(has_all_rows=has_later or last not in self.missing)

    @cached_property
    def gaps(self) -> list[Gap]:
        """The parts of the log whose input is gone, or has to be looked for in a Kafka topic or a Delta table."""
        return join_adjacent([*self._known_gaps, *self.untraced])

    @cached_property
    def _known_gaps(self) -> list[Gap]:
        return list_gaps(self.end.ends(), self.appends, self.remainders, [*self.missing, *self.overwritten])

    @cached_property
    def untraced(self) -> list[Gap]:
        """The `gaps` that may have direct appends or not. Only a folder of changes has no way to tell."""
        if all(remainder.has_all_rows or remainder.read_records for _, remainder in self.remainders):
            return []
        return list_untraced(self.end.ends(), self.appends)

    @cached_property
    def certain_gaps(self) -> list[Gap]:
        """Those of the `gaps` that no Kafka topic or Delta table has delivered: lost files and direct appends."""
        readers = {name for source, item in self.remainders if item.read_records for name in source.identities}
        if not readers:
            return self.gaps
        if self.is_mirror:
            return []
        spans = list_file_spans(self.appends, {(entry.name, entry.content) for entry in self.missing})
        loads = self.appends.list_loads()
        # Before the oldest load that is known to be a stream's, the loads of earlier releases look like direct appends.
        streamed = [index for index, load in enumerate(loads) if load.source in readers]
        later = loads[: streamed[-1]] if streamed else []
        if copied_starts := self._find_copied_starts(readers):
            later = loads
            for gap in list_copied_appends(self.appends):
                if gap.first > copied_starts.get(gap.partition, gap.first):
                    spans.append(gap)
        for load in later:
            if load.source is None and not load.files:
                spans += [Gap(row.partition, row.first, row.end) for row in self.appends.batches[load.id]]
        return join_adjacent(spans)

    def _find_copied_starts(self, readers: Collection[str]) -> dict[int, int]:
        """If one of these sources has an entry from before a copy, return where the copy's sourced ranges start."""
        appends = self.appends
        if not any(entry.source in readers and entry.batch not in appends.batches for entry in appends.entries):
            return {}
        starts = {}
        for row in appends.rows:
            if sourced := row.content.get(sourced_offsets.SOURCED):
                starts[row.partition] = sourced[0][0]
        return starts

    @cached_property
    def leading_gaps(self) -> list[Gap]:
        """The `gaps` at the start of each partition, whose records precede all that the sources still have."""
        starts: dict[int, int] = {}
        for row in self.appends.rows:
            starts[row.partition] = min(row.first, starts.get(row.partition, row.first))
        leading = []
        for gap in self._known_gaps:
            start = starts.get(gap.partition, gap.first)
            if gap.first <= start:
                # The latest table may have rows from before the first load that the log still shows.
                leading.append(gap._replace(first=0))
        return leading

    @cached_property
    def files(self) -> list[str]:
        """The names of the loaded files that the sources no longer have, other than outdated dumps."""
        complete = {name for source, item in self.remainders if item.has_all_rows for name in source.identities}
        outdated = {entry.name for name in complete for entry in self.loaded.get(name, ())}
        names = sorted({entry.name for entry in (*self.missing, *self.overwritten)} - outdated)
        appended = set()
        for load in self.appends.list_loads():
            if load.source is None:
                appended |= {normalize_location(path) for path in load.files if path not in load.reverted_files}
        return names + sorted(appended - {normalize_location(file.path) for file in self.present})

    @cached_property
    def returned(self) -> list[str]:
        """The digests of the present files that the ledger has without records, as it has those that were put back."""
        gone = {entry.content for entry in (*self.missing, *self.overwritten)}
        entered = set()
        for row in self.appends.entries:
            if row.is_file and row.batch not in self.appends.batches and not (row.is_reverted or row.is_skipped):
                entered.add(row.checksum)
        return sorted(entered - gone)

    def list_missing_entries(self, source: Source) -> list[LedgerEntry]:
        """List the ledger entries of a source's files that are gone."""
        entries = [entry for identity in source.identities for entry in self.loaded.get(identity, ())]
        return [entry for entry in entries if entry in self.missing]

    def count_periods(self, kept: Collection[Gap]) -> LostPeriods:
        """Count the periods of the history that are lost, although the records in ``kept`` are copied."""
        lost_files = [*self.missing, *self.overwritten]
        return count_lost_in_reload(self.context.log, self.remainders, lost_files, kept, now=self.context.clock())

    def build_properties(self) -> dict[str, str]:
        """Return the properties that keep the reverted input out of another log, and tell it where to start."""
        properties = reverted_input.build_files_property(
            {source.identity: remainder.reverted_files for source, remainder in self.remainders}
        )
        properties |= skipped_input.build_property({source.identity: item.skipped for source, item in self.remainders})
        if starts := {source.identity: item.start for source, item in self.remainders if item.start}:
            properties[TABLE_STARTS] = json.dumps(starts)
        if any(source.delta_table for source, _ in self.remainders):
            properties |= build_reads_property(self._topic, self.end)
        return properties

    def list_notices(self) -> Iterator[str]:
        """Say which reverted input stays out, and pass on what the sources have to say."""
        for _, remainder in self.remainders:
            yield from remainder.warnings
            if names := [file.name for file in remainder.reverted_files]:
                yield (
                    f"What you reverted stays out: {format_names(names)}. To load such a file again, revert it with"
                    f" {spell_option('reload')} afterwards."
                )
            elif skipped := list(remainder.skipped):
                reload = spell_command("revert", self.context.name, *skipped, reload=True)
                yield (
                    f"What you reverted stays out: {format_names(skipped)}. To load it again, run `{reload}`"
                    " afterwards, and then another backfill."
                )

    def describe_returning(self) -> str | None:
        """Describe the reverted loads and table versions that the sources cannot be told to leave out."""
        identities = {identity for source, _ in self.remainders for identity in source.identities}
        inherited = skipped_input.read_all(self.context.properties)
        by_source = [*inherited.items(), *reverted_input.list_reverted_loads(self.appends, None).items()]
        names = [name for identity, skipped in by_source if identity not in identities for name in skipped]
        for source, remainder in self.remainders:
            if remainder.files is None:
                names += [name for name in self._list_reverted(source) if name not in remainder.skipped]
        if not names:
            return None
        return (
            f"What you reverted cannot be kept out, and returns if a source still has it: {format_names(names)}."
            f" Correct the source, or exclude that input with {name_option('where')}."
        )

    def _list_reverted(self, source: Source) -> list[str]:
        """List the reverted versions or loads of a source without files, including those of earlier logs."""
        inherited = skipped_input.read_all(self.context.properties)
        names = [name for identity in source.identities for name in inherited.get(identity, ())]
        for load in reversed(self.appends.list_loads()):
            if load.source in source.identities or (self.is_mirror and load.source is None):
                if load.files and source.delta_table:
                    names += load.reverted_files
                elif load.reverted:
                    names.append(load.id[:SHORT_ID_LENGTH])
        return names


def describe_lost_input(result: Backfilled) -> Iterator[str]:
    """Say which input a backfill could not load again, and what became of its records."""
    if result.missing_files:
        yield f"Loaded files that the sources no longer have: {format_names(result.missing_files)}."
    if result.kept:
        yield f"Kept {format_count(result.kept, 'record')} that no source can deliver again."
    if result.dropped:
        yield f"Left out {format_count(result.dropped, 'record')} that no source can deliver again."


def format_names(names: Sequence[str]) -> str:
    """List the first few names, and count the others."""
    listed = ", ".join(names[:MAX_NAMES])
    if len(names) > MAX_NAMES:
        return f"{listed} and {len(names) - MAX_NAMES:,} more"
    return listed
