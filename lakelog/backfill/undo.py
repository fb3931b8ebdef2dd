"""Prepare the undo of a backfill: bring the earlier topic up to date with all that has happened since the switch."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.recovery.reverted_inputs import revert_inputs
from lakelog.api.operations.topics import side_topics
from lakelog.api.operations.topics.side_topics import Earlier, Switch
from lakelog.backfill import staging
from lakelog.backfill.handover import Handover
from lakelog.backfill.load_order import LoadOrder
from lakelog.backfill.lost_input import LostInput, format_names
from lakelog.backfill.lost_rows import Gap, join_adjacent, list_file_spans
from lakelog.backfill.mapping_changes import find_changes
from lakelog.backfill.previewed_files import list_taken_back
from lakelog.backfill.successor import UNCHANGED, Successor
from lakelog.backfill.switch import change_properties
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, NotFound, Refused, extend_message
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.latest.erasure import erased, erased_keys
from lakelog.latest.erasure.erased_inputs import combine_positions, list_positions, read_positions
from lakelog.latest.fresh import read_topic_state
from lakelog.log import ledger, reverted_input
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata import snapshot_registry
from lakelog.model import config
from lakelog.model.config import UNPUBLISHED_COLUMNS
from lakelog.model.declared_types import format_declaration
from lakelog.model.hints import backfill_hint
from lakelog.model.loads import SHORT_ID_LENGTH, Load
from lakelog.model.ordering import OrderingRule
from lakelog.model.results.backfills import Backfilled
from lakelog.model.toml_text import format_key, format_value
from lakelog.model.topic_properties import ANCESTORS, PAUSED, PREFIX, RENAMED_KEYS
from lakelog.recovery.revert.target import is_named
from lakelog.sources import loaded_with
from lakelog.sources.files.directory import DirectorySource
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

    from lakelog.sources.protocol import Source


class Undo(Successor):
    """The topic from before the last backfill."""

    _earlier: TopicContext

    def prepare(self) -> Backfilled:
        """Apply the erasures, reverts, input and direct appends since the switch, and compare."""
        live = self.live
        record = side_topics.read_state(self.lake.table, self.name).earlier
        if live is None or record is None:
            raise NotFound(
                f"{self.name} has no backfill to undo. It has had none, the last one was undone already, or the earlier"
                " topic has expired or was deleted by an erasure.",
                effect=NOTHING_WRITTEN,
                name="SNAPSHOT_NOT_FOUND",
            )
        earlier = self._earlier = side_topics.open_earlier(live)
        state = read_topic_state(live.log, live.prepare_operation(dry_run=self.options.dry_run))
        self.end = state.end
        self.require_released(live)
        self._pass_on_settings(live, earlier, record)
        staging.require_publishable(
            staging.Definition(earlier.types, earlier.partitions, earlier.settings, {}).plan_log(self.lake, self.name),
            live,
        )
        lost = LostInput(self.lake.open_topic(self.name), live, state.end, self.sources)
        loaded_from = ledger.list_sources(earlier.log)
        brought = select_brought(lost.appends.entries, record.live_ends, loaded_from, self.sources)
        set_back = [*self._list_set_back(earlier), *list_source_changes(brought, loaded_from, self.sources)]
        undone: dict[str, dict[str, bool]] = {row.source: {} for row in brought}
        for source, syncs in self._list_sync_changes(earlier, lost, record):
            undone[source.identity] = {"sync": syncs}
            if bool(source.sync) == syncs:
                set_back.append(f"sync = {format_value(not syncs)} on {source}")
        if set_back and self._has_unloaded_input(live, earlier, brought):
            raise Refused(
                f"{self.name} has loaded new input, which the earlier topic has to load with its own section.",
                effect=UNCHANGED,
                fix=f"Set the section back to {'; '.join(set_back)}. Then run {self.spell_repeat()}.",
                name="RULE_CHANGED",
                set_back=set_back,
            )
        change_properties(earlier, loaded_with.record_undone(earlier.properties, undone))
        self._pass_on(live, earlier, lost)
        self._repeat_reverts(earlier, lost, record)
        if names := list_taken_back(earlier.log, lost, record.ends):
            revert_inputs(earlier, names, dry_run=False, reload=False)
            earlier.refresh()
        if not set_back:
            self._load_new_input(earlier, lost, record)
        self.merge(earlier)
        changes = find_changes(live, self.sources)
        if set_back:
            # The file still describes the live topic, whose rows the earlier section would not have given.
            changes = changes._replace(reasons=self._list_mapping_changes(earlier), where=None)
        gaps = self._list_gaps(earlier, lost, record, brought)
        handover = Handover(lost, state, earlier, gaps=gaps, where=changes.where, own_ends=record.ends)
        kept, dropped = self.hand_over_latest(handover, earlier, lost, changes)
        self.audit(earlier)
        if not set_back and (stale := loaded_with.list_changes(earlier, self.sources)):
            self.warn(
                f"The earlier topic has rows from another mapping: {'; '.join(item.describe() for item in stale)}."
                f" Only {backfill_hint(self.name)} changes them."
            )
        entries = snapshot_registry.read_entries(live.spark, live.root, live.uuid)
        if names := [entry.name for entry in entries if entry.name]:
            self.warn(f"The undo deletes the snapshots that were taken since the backfill: {format_names(names)}.")
        return Backfilled(
            self.name,
            self.options.dry_run,
            is_undo=True,
            differences=self.compare(earlier),
            kept=kept,
            dropped=dropped,
            set_back=[*set_back, *self._list_settings(earlier)],
        )

    def plan_switch(self, switch_id: str) -> Switch:
        """Return the plan. The undone topic takes the place of any staged one until it is deleted."""
        assert self.live is not None
        side_topics.discard(self.lake.table, self.name, staged=True)
        return Switch(switch_id, self.live.uuid, self._earlier.uuid, is_undo=True, version=self.audited, earlier=None)

    def _list_set_back(self, earlier: TopicContext) -> list[str]:
        """List what the section must say again for the earlier topic."""
        declared = self.declared
        lines = []
        for side, text in (("key", declared.key), ("value", declared.value)):
            stored = getattr(earlier.types, side)
            if text is not None and not _has_columns(stored, frames.parse_type(earlier.spark, text, what=side), side):
                lines.append(f"{side} = {format_value(format_declaration(stored))}")
        if declared.partitions not in (None, earlier.partitions):
            lines.append(f"partitions = {earlier.partitions}")
        settings = config.parse(declared.settings)
        wanted = config.TopicConfig({**earlier.settings, **settings}, earlier.lake_defaults())
        if OrderingRule.from_config(wanted) != earlier.rule and earlier.rule.columns:
            lines.append(f"order_by = {format_value(list(earlier.rule.columns))}")
        elif OrderingRule.from_config(wanted) != earlier.rule:
            lines.append(f"no order_by, and {staging.STRATEGY} = {format_value(earlier.rule.strategy)}")
        for change in self._list_last_changes(earlier):
            if change.option == loaded_with.CODE:
                lines.append(f"the earlier code and arguments of the transform of {change.source}")
            elif change.before is None:
                lines.append(f"no {change.option} on {change.source}")
            else:
                lines.append(f"{change.option} = {format_value(change.before)} on {change.source}")
        return lines

    def _list_sync_changes(
        self, earlier: TopicContext, lost: LostInput, record: Earlier
    ) -> list[tuple[DirectorySource, bool]]:
        """List the folders whose files only one of the topics took for dumps, each with whether the backfill did."""
        folders = [source for source in self.sources if isinstance(source, DirectorySource)]
        appends = Appends(earlier.log)
        changes = []
        for source in folders:
            before = find_sync(appends, source.identities, record.ends)
            after = find_sync(lost.appends, source.identities, record.live_ends)
            if before is not None and after == (not before):
                changes.append((source, not before))
        return changes

    def _list_settings(self, earlier: TopicContext) -> list[str]:
        """List the earlier topic's settings, other than its order, for which the section has another value."""
        declared = config.parse(self.declared.settings)
        wanted = config.TopicConfig({**earlier.settings, **declared}, earlier.lake_defaults())
        lines = []
        for name in declared:
            stored = earlier.config.text(name)
            if name not in (*staging.ORDERING, UNPUBLISHED_COLUMNS) and wanted.text(name) != stored:
                lines.append(f"{format_key(name)} = {format_value(stored)} in its settings")
        return lines

    def _pass_on_settings(self, live: TopicContext, earlier: TopicContext, record: Earlier) -> None:
        """Repeat the changes of settings since the switch. A column that the section hides stays hidden."""
        current = dict(live.settings)
        names = [name for name in record.settings | current if record.settings.get(name) != current.get(name)]
        wanted = {name: current.get(name) for name in names if name not in staging.ORDERING}
        if hidden := config.parse(self.declared.settings).get(UNPUBLISHED_COLUMNS):
            wanted[UNPUBLISHED_COLUMNS] = hidden
        try:
            _, changes = config.apply_changes(earlier.settings, wanted, earlier.lake_defaults())
        except InvalidConfig as error:
            extend_message(error, before=f"{self.name}: the earlier topic cannot take a later setting:")
            raise
        change_properties(earlier, {PREFIX + name: text for name, text in changes.items()})
        if names:
            state = side_topics.read_state(self.lake.table, self.name)
            state = replace(state, earlier=replace(record, settings=current))
            side_topics.store_state(self.lake.table, self.name, state)

    def _load_new_input(self, earlier: TopicContext, lost: LostInput, record: Earlier) -> None:
        """Load the input since the switch, so that the same input wins as in the live topic."""
        order = LoadOrder(lost, {entry.checksum for entry in Appends(earlier.log).entries if entry.is_file})
        self.require_same_times(order)
        self.load_in_steps(earlier, order)
        # The earlier topic cannot start again with its sources in another order, as a backfill can.
        advice = (
            f"Either may win, so check those keys in the preview of {self.spell_repeat(confirm=True, dry_run=True)},"
            " and append their right rows after the undo."
        )
        self.require_no_turns(earlier, order, advice, record.ends)

    def _list_last_changes(self, earlier: TopicContext) -> list[loaded_with.LoadChange]:
        assert self.live is not None
        return loaded_with.list_changes(earlier, self.sources, undone=self.live.properties)

    def _list_mapping_changes(self, earlier: TopicContext) -> list[str]:
        return [change.describe() for change in self._list_last_changes(earlier)]

    def _has_unloaded_input(self, live: TopicContext, earlier: TopicContext, brought: Sequence[LedgerRow]) -> bool:
        assert self.end is not None
        undone = [list_positions(row.source, ledger.to_entry(row)) for row in brought]
        loaded = combine_positions([read_positions(earlier.log, earlier.read_end()), *undone])
        return any(position > loaded.get(name, 0) for name, position in read_positions(live.log, self.end).items())

    def _pass_on(self, live: TopicContext, earlier: TopicContext, lost: LostInput) -> None:
        """Keep the input out of the earlier topic that was reverted or had keys erased since the switch."""
        # The pause is the live topic's, and returns with the switch.
        properties: dict[str, str | None] = {PAUSED: None}
        properties |= reverted_input.combine_properties(earlier.properties, lost.build_properties())
        if erased.read_erasures(live.spark, live.root, live.uuid):
            own = [uuid for uuid in ANCESTORS.read(earlier.properties) if uuid != live.uuid]
            lineage: dict[str, str] = {ANCESTORS: " ".join(own), RENAMED_KEYS: earlier.properties.get(RENAMED_KEYS, "")}
            properties |= erased_keys.build_ancestry(earlier.log, live.uuid, lineage)
        change_properties(earlier, properties)

    def _repeat_reverts(self, earlier: TopicContext, lost: LostInput, record: Earlier) -> None:
        """Revert in the earlier topic the files and table versions that it has too."""
        appends = Appends(earlier.log)
        loaded = set()
        for load in appends.list_loads():
            loaded |= set(load.files) - set(load.reverted_files)
        names = []
        for load in lost.appends.list_loads():
            names += [name for name in load.reverted_files if name in loaded]
            is_shared = any(first < record.live_ends[index] for index, (first, _) in load.offsets.items())
            if load.reverted and is_shared and not load.files:
                self._report_unmatched(load)
        # A name that was loaded again stays, unless the earlier topic has the content from before a correction.
        current = {name for load in lost.appends.list_loads() for name in load.files if name not in load.reverted_files}
        for name in list_corrected(appends.entries, lost.appends.entries):
            current -= {path for path in current if is_named(path, name)}
        if names := [name for name in dict.fromkeys(names) if name not in current]:
            revert_inputs(earlier, names, dry_run=False, reload=False)
            earlier.refresh()

    def _report_unmatched(self, load: Load) -> None:
        self.require_confirmed(
            f"the reverted load {load.id[:SHORT_ID_LENGTH]} was part of the backfill, and the earlier topic has its"
            " records in other loads, so they would return. Pause the topic, and revert those loads after the undo.",
            name="INPUT_MAY_RETURN",
        )

    def _list_gaps(
        self, earlier: TopicContext, lost: LostInput, record: Earlier, brought: Sequence[LedgerRow]
    ) -> list[Gap]:
        """List the parts of the live log whose input is gone, and that the earlier topic has never had."""
        gaps = [gap._replace(first=max(gap.first, record.live_ends[gap.partition])) for gap in lost.gaps]
        known = {entry.checksum for entry in (*Appends(earlier.log).entries, *brought) if entry.is_file}
        unknown = [entry for entry in (*lost.missing, *lost.overwritten) if entry.content not in known]
        dumps = {name for source, item in lost.remainders if item.has_all_rows for name in source.identities}
        outdated = {entry.name for name in dumps for entry in lost.loaded.get(name, ())}
        files = {(entry.name, entry.content) for entry in unknown if entry.name not in outdated}
        spans = list_file_spans(lost.appends, files)
        return join_adjacent([*gaps, *(span for span in spans if span.first < record.live_ends[span.partition])])


def find_sync(appends: Appends, identities: Collection[str], ends: Sequence[int]) -> bool | None:
    """Return whether a source's last load before these offsets was a dump, or None if it has no such load."""
    for load in appends.list_loads():
        is_earlier = any(first < ends[index] for index, (first, _) in load.offsets.items())
        if is_earlier and load.source in identities and not load.reverted:
            return appends.is_dump(load.id)
    return None


def select_brought(
    entries: Sequence[LedgerRow], live_ends: Sequence[int], loaded_from: Collection[str], sources: Sequence[Source]
) -> list[LedgerRow]:
    """Select the entries that the backfill has loaded from other sources than those which the earlier topic has."""
    known = set(loaded_from)
    for source in sources:
        if not known.isdisjoint(source.identities):
            known.update(source.identities)
    brought = []
    # A topic that has loaded nothing does not show which sources it had.
    for row in entries if known else ():
        if row.source not in known and any(first < live_ends[index] for index, (first, _) in row.offsets.items()):
            brought.append(row)
    return brought


def list_source_changes(
    brought: Sequence[LedgerRow], loaded_from: Sequence[str], sources: Sequence[Source]
) -> list[str]:
    """List what the section's sources must be set back to, if it still has one that the backfill has brought."""
    identities = {row.source for row in brought}
    lines = [f"no source {source}" for source in sources if not identities.isdisjoint(source.identities)]
    declared = {identity for source in sources for identity in source.identities}
    if lines and declared.isdisjoint(loaded_from):
        lines += [f"the source {identity}" for identity in loaded_from]
    return lines


def list_corrected(earlier: Sequence[LedgerRow], live: Sequence[LedgerRow]) -> list[str]:
    """List the files of the earlier topic whose content the live topic has reverted, and has not loaded again."""
    reverted = {row.checksum for row in live if row.is_reverted}
    reverted -= {row.checksum for row in live if not (row.is_reverted or row.is_skipped)}
    return [row.name for row in earlier if row.is_file and not row.is_reverted and row.checksum in reverted]


def _has_columns(stored: DataType, declared: DataType, side: str) -> bool:
    """Return whether a declared type fits a topic. Input may have added value columns since it was declared."""
    if side == "key":
        return stored == declared
    columns = flatten_type(side, stored)
    return all(columns.get(name) == kind for name, kind in flatten_type(side, declared).items())
