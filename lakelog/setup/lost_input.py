"""Compare what a topic has loaded with what its replacement would load."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.latest.soft_deletes import find_flag
from lakelog.log import ledger, reverted_input
from lakelog.log.loads import Appends
from lakelog.maintenance.transfer import replaced_rows
from lakelog.metadata import skipped_input
from lakelog.metadata.tail import scan_log_end
from lakelog.model.hints import name_option, spell_command, spell_option
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.text import format_count
from lakelog.model.topic_properties import HAS_REPLACED_ROWS, TABLE_STARTS
from lakelog.recovery.restore.removed_inputs import find_lost_files
from lakelog.setup.lost_periods import LostPeriods, count_lost_in_reload
from lakelog.setup.lost_rows import LostRows, find_lost_rows, list_gaps
from lakelog.sources.files.remainder import list_missing, list_overwritten
from lakelog.sources.protocol import normalize_location
from lakelog.sources.table.lineage import build_reads_property

if TYPE_CHECKING:
    from lakelog.api.topic import Topic
    from lakelog.sources.protocol import Source

# The number of files that a warning names.
MAX_NAMES = 50


class LostInput:
    """What the sources of a replacement cannot load again, and the reverted input that they should not.

    Attributes:
        warnings: The sentences to show before the user confirms the replacement.
    """

    def __init__(self, topic: Topic, sources: Sequence[Source]) -> None:
        self._topic = topic
        self._end = scan_log_end(topic.log)
        self._appends = Appends(topic.log)
        self._remainders = [(source, source.find_remainder(topic)) for source in sources]
        folders = [remainder for _, remainder in self._remainders if remainder.files is not None]
        self._present = [file for folder in folders for file in folder.files or ()]
        self._has_only_dumps = bool(folders) and all(folder.has_all_rows for folder in folders)
        self._is_mirror = any(tail.state.mirror for tail in self._end.tails.values())

        identities = sorted({entry.source for entry in self._appends.entries if entry.is_file})
        loaded = [entry for identity in identities for entry in ledger.read_entries(topic.log, identity).values()]
        self._loaded = loaded
        self._missing = list_missing(loaded, self._present)
        # A dump replaces the dump that it overwrites.
        self._overwritten = [] if self._has_only_dumps else list_overwritten(loaded, self._present)

        self._inherited = replaced_rows.count_inherited(topic.log)
        self._rows: LostRows | None = None
        self.warnings = [*self._describe_files(), *self._describe_reverts()]
        self.warnings += [warning for _, remainder in self._remainders for warning in remainder.warnings]
        try:
            self._rows = self._find_rows()
        except LakelogError as error:
            # A replacement is also the way out of a damaged topic.
            self.warnings.append(f"The rows that no source has any more can be neither counted nor kept: {error}")
        self.warnings += self._describe_rows()

    @property
    def files(self) -> list[str]:
        """The loaded files that the sources no longer have."""
        return list(dict.fromkeys([*self._missing_names, *sorted(entry.name for entry in self._overwritten)]))

    def count_periods(self) -> LostPeriods:
        """Count the periods of the history that the sources cannot give again. Here an overwritten dump matters too."""
        overwritten = list_overwritten(self._loaded, self._present) if self._has_only_dumps else self._overwritten
        lost_files = [*self._missing, *overwritten]
        return count_lost_in_reload(self._topic.log, self._remainders, lost_files, now=self._topic.clock())

    def hand_over(self) -> dict[str, str]:
        """Set the lost rows aside. Return the properties that give them, and the reverted input, to the new topic."""
        properties = reverted_input.build_files_property(
            {
                source.identity: remainder.reverted_files
                for source, remainder in self._remainders
                if remainder.reverted_files
            }
        )
        properties |= skipped_input.build_property({source.identity: item.skipped for source, item in self._remainders})
        if starts := {source.identity: item.start for source, item in self._remainders if item.start}:
            properties[TABLE_STARTS] = json.dumps(starts)
        if any(source.delta_table for source, _ in self._remainders):
            properties |= build_reads_property(self._topic, self._end)
        if self._rows is not None or self._inherited:
            rows = None if self._rows is None else self._rows.rows
            replaced_rows.set_aside(self._topic.log, rows, now=self._topic.clock())
            properties[HAS_REPLACED_ROWS] = "true"
        return properties

    @cached_property
    def _missing_names(self) -> list[str]:
        names = sorted(entry.name for entry in self._missing)
        # After a restore, only the quarantine has these files' records, and they are deleted with the topic.
        names += [lost.name for lost in find_lost_files(self._topic.log) if lost.name not in names]
        direct = [load for load in self._appends.list_loads() if load.source is None]
        appended = {
            normalize_location(path) for load in direct for path in load.files if path not in load.reverted_files
        }
        return names + sorted(appended - {normalize_location(file.path) for file in self._present})

    def _find_rows(self) -> LostRows | None:
        log = self._topic.log
        is_soft = find_flag(log) is not None
        if self._has_only_dumps and not is_soft:
            return None
        gaps = list_gaps(self._end.ends(), self._appends, self._remainders, [*self._missing, *self._overwritten])
        # A source of current rows does not have the rows that it has deleted.
        doubts_flagged = is_soft and (
            bool(gaps or self._missing or self._overwritten) or any(item.has_all_rows for _, item in self._remainders)
        )
        # The first dump would delete whatever else was kept.
        gaps = [] if self._has_only_dumps else gaps
        lost = (
            find_lost_rows(log, gaps, self._remainders, doubts_flagged=doubts_flagged)
            if gaps or doubts_flagged
            else None
        )
        if lost is None or not (lost.live or lost.deletes):
            return None
        # A copy does not know which of its rows came from the files that are still there.
        is_copy = any("copy_of" in row.content for row in self._appends.rows)
        return lost._replace(is_exact=False) if is_copy and self._present else lost

    def _describe_files(self) -> Iterator[str]:
        if missing := self._missing_names:
            yield (
                f"{format_count(len(missing), 'loaded file')} cannot be loaded again: {_format_names(missing)}. To load"
                " such a file with the new choices, put it back into the source before the next run."
            )
        if overwritten := sorted({entry.name for entry in self._overwritten}):
            yield (
                f"Only the newest delivery of {_format_names(overwritten)} can be loaded again. To load the earlier"
                " deliveries too, put them into the source before the next run."
            )
        if missing and self._has_only_dumps:
            yield "The table will have only the rows of the newest dump that the source has at the next run."
        if self._has_only_dumps or self._topic.log.rule.versioned:
            return
        lost = {entry.name for entry in self._missing}
        loads = [load for load in reversed(self._appends.list_loads()) if load.source and load.position is None]
        paths = [path for load in loads for path in load.files if path not in load.reverted_files]
        is_gone = [not lost.isdisjoint(_list_endings(path)) for path in paths]
        if is_gone != sorted(is_gone, reverse=True):
            yield (
                "The source still has files that came before a missing one. Without an ordering column, their older"
                " rows win over the rows of the missing file, unless you put it back."
            )

    def _describe_rows(self) -> Iterator[str]:
        name = self._topic.name
        requeue = replaced_rows.spell_requeue(name)
        if (lost := self._rows) is not None:
            counts = [
                format_count(count, noun) for count, noun in ((lost.live, "row"), (lost.deletes, "delete")) if count
            ]
            problem = f"No source can deliver {'' if lost.is_exact else 'up to '}{' and '.join(counts)} again."
            if any(source.mapping.where and remainder.read_records for source, remainder in self._remainders):
                problem += f" The count includes any loaded rows that {name_option('where')} now excludes."
            if self._is_mirror:
                copy = spell_command("topic copy", name, f"{name}_copy")
                advice = f"A mirror takes only Kafka's offsets, so to keep them in a table, first run `{copy}`."
            else:
                advice = f"To keep them in the table, run `{requeue}` after the replacement and before the next run."
            yield f"{problem} The replacement moves these records to the new topic's quarantine. {advice}"
        direct = [load for load in self._appends.list_loads() if not (load.source or load.files or load.reverted)]
        if direct and not self._is_mirror:
            records = format_count(sum(load.records for load in direct), "record")
            yield (
                f"No source has what was appended directly or requeued: {records}. Where a source has the same key, its"
                " row wins unless it has a lower version."
            )
        if self._inherited:
            yield (
                f"The quarantine keeps {format_count(self._inherited, 'record')} from an earlier replacement."
                f" `{requeue}` appends those that fit the topic's types."
            )

    def _describe_reverts(self) -> Iterator[str]:
        for source, remainder in self._remainders:
            if remainder.reverted_files:
                yield (
                    f"What you reverted stays out: {_format_names([file.name for file in remainder.reverted_files])}."
                    f" To load such a file again, revert it with {spell_option('reload')} after the next run."
                )
            elif remainder.files is None:
                if skipped := list(remainder.skipped):
                    reload = spell_command("revert", self._topic.name, *skipped, reload=True, publish=False)
                    yield (
                        f"What you reverted stays out: {_format_names(skipped)}. To load it again, run `{reload}` after"
                        " the replacement and before the next run."
                    )
                if names := [name for name in self._list_reverted(source) if name not in skipped]:
                    yield (
                        f"What you reverted is loaded again if {source} still has it: {_format_names(names)}. To keep"
                        f" it out, correct the source before the next run, or exclude it with {name_option('where')}."
                    )
        if names := self._list_orphaned_reverts():
            yield (
                f"What you reverted from a source that the topic no longer has is loaded again if another source has"
                f" it: {_format_names(names)}. If the source has only moved, correct it before the next run, or exclude"
                f" that input with {name_option('where')}."
            )

    def _list_orphaned_reverts(self) -> list[str]:
        """List the reverted versions and Kafka loads of the sources that the replacement does not have."""
        identities = {identity for source, _ in self._remainders for identity in source.identities}
        inherited = skipped_input.read_all(self._topic._context.properties)
        by_source = [*inherited.items(), *reverted_input.list_reverted_loads(self._appends, None).items()]
        return [name for identity, skipped in by_source if identity not in identities for name in skipped]

    def _list_reverted(self, source: Source) -> list[str]:
        """List the reverted versions or loads of a source without files, including those of earlier logs."""
        inherited = skipped_input.read_all(self._topic._context.properties)
        names = [name for identity in source.identities for name in inherited.get(identity, ())]
        for load in reversed(self._appends.list_loads()):
            if load.source in source.identities or (self._is_mirror and load.source is None):
                if load.files and source.delta_table:
                    names += load.reverted_files
                elif load.reverted:
                    names.append(load.id[:SHORT_ID_LENGTH])
        return names


def _list_endings(path: str) -> list[str]:
    """List the names that a path can have within a directory."""
    parts = path.split("/")
    return ["/".join(parts[index:]) for index in range(len(parts))]


def _format_names(names: Sequence[str]) -> str:
    rest = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
    return ", ".join(names[:MAX_NAMES]) + rest
