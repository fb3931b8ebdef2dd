"""Prepare a backfill: create the topic from its declaration, and load all that its sources have."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.merge import merge_topic
from lakelog.api.operations.topics import side_topics
from lakelog.api.operations.topics.side_topics import Earlier, Switch
from lakelog.backfill import lost_periods, shared_keys, staging
from lakelog.backfill.handover import Handover
from lakelog.backfill.load_order import LoadOrder
from lakelog.backfill.lookups import may_read_lookup
from lakelog.backfill.lost_input import MAX_NAMES, LostInput, format_names
from lakelog.backfill.mapping_changes import MappingChanges, find_changes
from lakelog.backfill.older_files import mark_older_files
from lakelog.backfill.previewed_files import list_taken_back
from lakelog.backfill.staging import Definition
from lakelog.backfill.successor import DROP, INPUT_LOST, KEEP, UNCHANGED, Successor
from lakelog.errors import Damaged, GateFailed, Refused, extend_message
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.latest.erasure import erased_keys
from lakelog.latest.erasure.erased_inputs import has_unrecorded_limits
from lakelog.latest.fresh import TopicState, read_topic_state
from lakelog.log import ledger
from lakelog.log.ledger import SourceToken
from lakelog.log.loads import Appends
from lakelog.metadata import snapshot_registry, verdicts
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import scan_log_end
from lakelog.model.hazards import Affected
from lakelog.model.hints import locate_source_option, spell_command, spell_option
from lakelog.model.names import TableRef
from lakelog.model.results import FAILED, Verdict
from lakelog.model.results.backfills import Backfilled, RowDifferences
from lakelog.model.targets import CURRENT, HISTORY, Target
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import ACCEPTED, SKIPPED_INPUT, TAKEOVER
from lakelog.publishing import ownership, target
from lakelog.sources import loaded_with
from lakelog.sources.append import try_record
from lakelog.sources.files.directory import DirectorySource
from lakelog.storage import moving

MAY_RETURN = "INPUT_MAY_RETURN"


class Rebuild(Successor):
    """The topic that a backfill builds."""

    _new: TopicContext
    _has_same_keys = False
    # What the user has accepted for an earlier attempt that had to be discarded.
    _accepted_hazards: Sequence[str] = ()
    _accepted_merge: Verdict | None = None

    def prepare(self) -> Backfilled:
        """Check the declaration, build the topic or continue with it, and compare."""
        return self._build_first() if self.live is None else self._build_beside(self.live)

    def plan_switch(self, switch_id: str) -> Switch:
        """Return the plan, with what an undo has to know."""
        if self.live is None or self.end is None:
            return Switch(switch_id, None, self._new.uuid, is_undo=False, version=self.audited, earlier=None)
        earlier = Earlier(
            switched_ms=self.lake.clock(),
            ends=list(self.end.ends().values()),
            live_ends=list(self._new.read_end().ends().values()),
            definition=staging.digest_section(self.declared, self.sources),
            has_same_keys=self._has_same_keys,
            settings=dict(self._new.settings),
        )
        return Switch(switch_id, self.live.uuid, self._new.uuid, is_undo=False, version=self.audited, earlier=earlier)

    def merge(self, new: TopicContext) -> None:
        """Merge all that the topic has. Rules whose failure the user has accepted for an earlier attempt may fail."""
        try:
            super().merge(new)
        except GateFailed as error:
            accepted = self._accepted_merge
            if accepted is None or not _covers(accepted, verdicts.find_verdict(new.log, error.details["run"])):
                raise
            merge_topic(new, accept=error.details["run"], reason=accepted.reason)
            super().merge(new)

    def _find_reusable(self, basis: str) -> TopicContext | None:
        """Open the topic of an earlier attempt, unless a lookup of a transform may have been corrected since."""
        staged = staging.find_staged(self.lake, self.name, basis)
        transforms = [source.transform for source in self.sources if source.transform is not None]
        if staged is None or self.is_retry or not any(map(may_read_lookup, transforms)):
            return staged
        self.warn(
            "Its transform may read a table or a file that has changed since the last attempt, so it starts again."
        )
        self._accepted_hazards = staged.accepted
        merges = verdicts.read_verdicts(staged.log, door="merge")
        self._accepted_merge = next((verdict for verdict in merges if verdict.accepts), None)
        return None

    def _build_first(self) -> Backfilled:
        """Build a topic that does not exist. It takes over the tables that a deleted one of its name has left."""
        lake = self.lake
        definition = staging.define(lake, self.name, self.declared, None, has_same_mapping=False)
        planned = definition.plan_log(lake, self.name)
        orphans = staging.find_orphans(lake, self.name)

        def find_orphan(kind: Target) -> TableRef | None:
            wanted = target.locate(planned.aim_at(kind))
            return next((table for table in orphans if target.is_same(table, wanted)), None)

        if (history_table := find_orphan(HISTORY)) is not None:
            lost_periods.review_orphan(lake.spark, history_table, self._build_history_review())
        basis = staging.compute_digest(staging.digest_section(self.declared, self.sources), sorted(orphans.values()))
        new = self._find_reusable(basis)
        if new is None:
            new = self._create(definition, staging.claim_orphans(lake, orphans))
            staging.confirm_staged(lake, self.name, new, basis)
        self._new = new
        self.load(new, self.sources)
        self.merge(new)
        self.audit(new)
        return Backfilled(self.name, self.options.dry_run, differences=self.compare(new, find_orphan(CURRENT)))

    def _build_beside(self, live: TopicContext) -> Backfilled:
        state = self._read_live(live)
        assert self.end is not None
        if state is not None:
            self.require_released(live)
        self.sources = [mark_older_files(live, source) for source in self.sources]
        lost = LostInput(self.lake.open_topic(self.name), live, self.end, self.sources)
        changes = find_changes(live, self.sources)
        definition = staging.define(self.lake, self.name, self.declared, live, has_same_mapping=not changes.reasons)
        planned = definition.plan_log(self.lake, self.name)
        keeps = self.options.lost_rows == KEEP or not (self.options.lost_rows or changes.reasons)
        keeps = keeps and state is not None and not lost.is_mirror
        self._review(live, lost, planned, keeps=keeps)

        def open_handover(new: TopicContext) -> Handover:
            assert state is not None
            return Handover(lost, state, new, gaps=lost.gaps, where=changes.where)

        basis = self._describe_basis(live, lost, definition, keeps=keeps)

        def start() -> TopicContext:
            inherited = staging.inherit_properties(live, self.sources, is_readable=state is not None)
            new = self._create(definition, inherited | lost.build_properties())
            if keeps:
                open_handover(new).copy_leading()
                self._record_missing_files(new, lost)
            staging.confirm_staged(self.lake, self.name, new, basis)
            return new

        new = self._find_reusable(basis)
        if new is None or list_taken_back(new.log, lost):
            new = start()
        new = self._load_as_arrived(new, LoadOrder(lost), start)
        self._new = new
        self._require_all_files(new, lost)
        self.merge(new)
        kept = 0
        dropped = 0
        if state is not None:
            handover = open_handover(new)
            _, dropped = self.hand_over_latest(handover, new, lost, changes)
            if self.options.lost_rows != DROP:
                self._require_none_returning(handover.find_returning(has_same_mapping=not changes.reasons))
            kept = self._count_kept(new) if keeps else 0
            if kept and self.options.lost_rows is None:
                self._require_removals_judged(lost, kept)
        self.audit(new)
        differences = self.compare(new)
        self._review_keys(live, new, changes, differences)
        self._review_adopted_rows(live, differences)
        result = Backfilled(
            self.name,
            self.options.dry_run,
            differences=differences,
            kept=kept,
            dropped=dropped,
            missing_files=lost.files,
        )
        if differences.is_empty and self._is_repeat() and not self.options.dry_run:
            side_topics.discard(self.lake.table, self.name, staged=True)
            return replace(result, repeated=True)
        return result

    def _load_as_arrived(self, new: TopicContext, order: LoadOrder, start: Callable[[], TopicContext]) -> TopicContext:
        """Load the sources so that the same input wins as in the live topic. That may take another ``start``."""
        self.require_same_times(order)
        if order.needs_steps:
            self.load_in_steps(new, order)
        else:
            self.load(new, self.sources)
            if shared_keys.has_misplaced(new.log, order.number_files()):
                new = start()
                self.load_in_steps(new, order)
        self.require_no_turns(new, order, "Declare an order_by that decides, or list last the source that is to win.")
        return new

    def _read_live(self, live: TopicContext) -> TopicState | None:
        """Pin the live topic. Return None if it is damaged, and the user gives up what only it has."""
        try:
            live.prepare_operation(dry_run=self.options.dry_run)
            # After a change of the ordering rule, the latest table still has the rule that it was built with.
            state = read_topic_state(replace(live.log, rule=read_progress(live.log).rule))
        except Damaged as error:
            if self.options.lost_rows != DROP:
                drop = self.spell_repeat(lost_rows=DROP)
                extend_message(error, after=f"To build the topic from its sources alone instead, run {drop}.")
                raise
            self.end = scan_log_end(live.log)
            return None
        self.end = state.end
        return state

    def _review(self, live: TopicContext, lost: LostInput, planned: TopicLog, *, keeps: bool) -> None:
        """Make the checks that need no loaded rows."""
        staging.require_publishable(planned, live)
        if self.options.lost_rows is None:
            self._require_none_left_out(lost)
        if returning := lost.describe_returning():
            self.require_confirmed(returning, name=MAY_RETURN)
        lineage = erased_keys.list_lineage(live.log, live.properties)
        if not erased_keys.can_recognize(live.log, planned.types.key, live.properties):
            self.require_confirmed(
                "it has erased keys that cannot be computed from the new key, so their rows would return. Remove those"
                " rows from the sources, or keep the earlier key's columns and types in the new key.",
                name=MAY_RETURN,
            )
        elif has_unrecorded_limits(live.log, lineage):
            self.require_confirmed(
                "erasures by release 0.6.0 or earlier did not record which input had been read, so their rows may"
                " return. Remove those rows from the sources.",
                name=MAY_RETURN,
            )
        history_table = ownership.find_owned(live.log.aim_at(HISTORY))
        if history_table is not None and not target.is_same(history_table, target.locate(planned.aim_at(HISTORY))):
            history_table = None
        kept = lost.leading_gaps if keeps else []
        lost_periods.review_history(
            live.log, lambda: lost.count_periods(kept), history_table, self._build_history_review()
        )
        for notice in lost.list_notices():
            self.warn(notice)
        if not moving.keeps_history(live.spark, live.silver):
            entries = snapshot_registry.filter_visible(snapshot_registry.read_entries(live.spark, live.root, live.uuid))
            if names := [entry.name or entry.id.text for entry in entries if entry.copy is None]:
                self.warn(f"This catalog cannot rename tables, so an undo will lack {format_names(names)}.")

    def _require_removals_judged(self, lost: LostInput, kept: int) -> None:
        """Stop if kept rows may be ones that a table has deleted. The new topic starts behind that version."""
        if versions := [item.unjudged_removal for _, item in lost.remainders if item.unjudged_removal]:
            # It has those rows, and a run may delete them.
            side_topics.discard(self.lake.table, self.name, staged=True)
            raise Refused(
                f"{self.name} has {format_count(kept, 'record')} that no source can deliver again, and has yet to load"
                f" {format_names(versions)}, which may have deleted them.",
                effect=UNCHANGED,
                fix=f"Run the topic, or set {locate_source_option('removed_rows', 'delete', 'ignore')}. Then run"
                f" {self.spell_repeat()}. To keep them regardless, run {self.spell_repeat(lost_rows=KEEP)}.",
                name=INPUT_LOST,
            )

    def _require_none_returning(self, keys: Affected) -> None:
        """Stop at keys that may have been deleted, or may be rows that the section no longer leaves out."""
        if keys.count:
            self.require_confirmed(
                f"it would gain {format_count(keys.count, 'key')} from input that was loaded long ago, such as"
                f" {'; '.join(keys.examples)}. A direct append or a file that is gone may have deleted them, and the"
                " tombstones have expired. To keep such keys out, delete them from the live topic again.",
                name=MAY_RETURN,
            )

    def _require_none_left_out(self, lost: LostInput) -> None:
        """Stop if the section now leaves out a loaded file. Its rows would be kept like those of an archived one."""
        names = []
        for source, remainder in lost.remainders:
            if isinstance(source, DirectorySource) and not remainder.has_all_rows:
                missing = [entry.name for entry in lost.list_missing_entries(source) if not entry.is_empty]
                names += [name for name in missing if source.excludes(name) or not source.takes(name)]
        if names:
            revert = spell_command("revert", self.name, *names[:MAX_NAMES])
            raise Refused(
                f"{self.name} has rows from {format_count(len(names), 'file')} that its section now leaves out:"
                f" {format_names(names)}.",
                effect=UNCHANGED,
                fix=f"To remove those rows, run `{revert}`, and then {self.spell_repeat()}. To keep them, run"
                f" {self.spell_repeat(lost_rows=KEEP)}.",
                name=INPUT_LOST,
                files=names,
            )

    def _build_history_review(self) -> lost_periods.Review:
        return lost_periods.Review(self.name, self.warn, self.options.confirm, self.options.dry_run)

    def _describe_basis(self, live: TopicContext, lost: LostInput, definition: Definition, *, keeps: bool) -> str:
        """Hash all that makes the rows of an earlier attempt outdated if it changes. New input does not."""
        return staging.compute_digest(
            staging.digest_section(self.declared, self.sources),
            definition.settings,
            live.uuid,
            lost.end.epoch,
            max(state.erasures for state in lost.end.states().values()),
            live.properties.get(SKIPPED_INPUT),
            lost.files,
            keeps,
        )

    def _create(self, definition: Definition, inherited: Mapping[str, str]) -> TopicContext:
        properties = {**inherited, **loaded_with.start_record(self.sources), **self.properties}
        if self._accepted_hazards:
            properties[ACCEPTED] = " ".join(self._accepted_hazards)
        return staging.create_staged(self.lake, self.name, definition, properties)

    def _record_missing_files(self, new: TopicContext, lost: LostInput) -> None:
        """Enter the files whose records were copied in the ledger, so that they do not load again if they return."""
        for source, remainder in lost.remainders:
            entries = [
                replace(entry, earlier=(), revision=0, is_kept=entry.is_kept or not entry.is_empty)
                for entry in lost.list_missing_entries(source)
            ]
            if entries and not remainder.has_all_rows:
                try_record(self.lake.open_topic(new.name), SourceToken.of(source.identity, entries), epoch=0)

    def _require_all_files(self, new: TopicContext, lost: LostInput) -> None:
        """Stop if a file that the live topic has loaded is waiting or was set aside, which would publish a part."""
        lacking = []
        for source, remainder in lost.remainders:
            if remainder.files is None or remainder.has_all_rows:
                continue
            known = ledger.read_entries(new.log, *source.identities)
            present = {file.name for file in remainder.files}
            for entry in (entry for identity in source.identities for entry in lost.loaded.get(identity, ())):
                has_rows = entry.name in present and not (entry.reverted or entry.skipped)
                if has_rows and (entry.name not in known or known[entry.name].settings):
                    lacking.append(entry.name)
        if lacking and self.options.lost_rows != DROP:
            raise Refused(
                f"{self.name}: the backfill has not loaded {format_count(len(lacking), 'file')} that the live topic"
                f" has: {format_names(lacking)}. Such a file was set aside, or is still being written.",
                effect=UNCHANGED,
                fix=f"Correct the file or the section, and run {self.spell_repeat()}. To do without its rows, run"
                f" {self.spell_repeat(lost_rows=DROP)}.",
                name=INPUT_LOST,
                files=lacking,
            )

    def _review_keys(
        self, live: TopicContext, new: TopicContext, changes: MappingChanges, differences: RowDifferences
    ) -> None:
        """Notice a mapping that spells keys differently: their rows leave the table and enter it again."""
        # If only erased keys get another spelling, none leaves.
        is_recomputed = not changes.columns.isdisjoint(map(str.lower, flatten_type("key", live.types.key)))
        is_respelled = bool(changes.reasons and differences.added and (differences.removed or is_recomputed))
        self._has_same_keys = live.types.key == new.types.key and not is_respelled
        if is_respelled and erased_keys.count_erased(live.log, live.properties):
            if not self.options.confirm:
                # It may have their rows.
                side_topics.discard(self.lake.table, self.name, staged=True)
            self.require_confirmed(
                f"the new mapping removes {format_count(differences.removed, 'key')} and adds {differences.added:,}. If"
                " it spells keys differently, the topic's erased keys are not recognized, and their rows return. Remove"
                " those rows from the sources.",
                name=MAY_RETURN,
            )

    def _review_adopted_rows(self, live: TopicContext, differences: RowDifferences) -> None:
        """Stop before a backfill of an adopted table changes rows, whose values no source may have."""
        rows = differences.changed + differences.removed
        if TAKEOVER not in live.properties or not rows:
            return
        problem = (
            f"it has adopted a table, in which the backfill changes or removes {format_count(rows, 'row')}. That can"
            " lose manual edits, and the values of kept and insert-only columns. To start again from the table's rows"
            f" instead, repeat adopt with {spell_option('replace')}."
        )
        if self.options.dry_run:
            self.warn(problem)
        else:
            self.require_confirmed(f"{problem} Otherwise check the rows that a dry run shows.", name=INPUT_LOST)

    def _is_repeat(self) -> bool:
        """Return whether the live topic has just been built from the same section. A switch would end its undo."""
        earlier = side_topics.read_state(self.lake.table, self.name).earlier
        if earlier is None or self.end is None or self.end.epoch:
            return False
        is_same_section = earlier.definition == staging.digest_section(self.declared, self.sources)
        return is_same_section and earlier.live_ends == list(self.end.ends().values())

    @staticmethod
    def _count_kept(new: TopicContext) -> int:
        return sum(load.records for load in Appends(new.log).list_loads() if load.source is None)


def _covers(accepted: Verdict, failed: Verdict) -> bool:
    """Return whether a merge has failed under the same suite, and only by rules whose failure was accepted."""
    rules = {finding.rule for finding in accepted.of(FAILED)}
    is_same_suite = failed.outcome == FAILED and failed.suite == accepted.suite
    return is_same_suite and all(finding.rule in rules for finding in failed.of(FAILED))
