"""The course of ``adopt --from``: adopt a table together with its source, at once or after a trial."""

from __future__ import annotations

import contextlib
import functools
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.adoption import switch
from lakelog.adoption.disagreement import UNCHANGED
from lakelog.adoption.draft import AdoptionOptions as AdoptionOptions
from lakelog.adoption.draft import Draft
from lakelog.adoption.findings import add_findings, review_job
from lakelog.adoption.mode import Mode
from lakelog.api.operations import adoption
from lakelog.api.operations.topics.configuration import configure_topic
from lakelog.api.operations.topics.starting_over import delete_for_adoption
from lakelog.backfill import lost_periods
from lakelog.checks.column_defaults import read_defaults
from lakelog.comparison.merge_history.review import require_applied
from lakelog.errors import GateFailed, InvalidRequest, Refused
from lakelog.metadata.published_table import locate_history
from lakelog.model import config
from lakelog.model.hints import command_hint, name_invocation, name_option, spell_option
from lakelog.model.ordering import add_order_by
from lakelog.model.results import Adopted
from lakelog.model.results.databases import ComparedWithTable
from lakelog.model.results.result import format_warnings
from lakelog.model.targets import HISTORY
from lakelog.model.text import format_count
from lakelog.model.topic_properties import ADOPTED_TABLE, UNSTORED_COLUMNS
from lakelog.project.settings import Settings
from lakelog.publishing import ownership, target
from lakelog.publishing.adoption import count_rows, list_notes
from lakelog.setup.setup_plan import Course, Section, Store
from lakelog.setup.topic_setup import Dialog, SetupRequest
from lakelog.sources import loaded_with
from lakelog.sources.adoption import take_over
from lakelog.sources.adoption.code_changes import describe_code
from lakelog.sources.adoption.steps import NOTHING_LOADED
from lakelog.sources.append import append_from
from lakelog.sources.checkouts import keep_identities
from lakelog.sources.explanations import explain_differences
from lakelog.sources.topic_rules import add_rules
from lakelog.sources.volatile import find_scope
from lakelog.storage import table_properties, tables

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.protocol import Source


class Adoption(Course):
    """Does what the `Mode` of its `Draft` says.

    Attributes:
        result: What `prepare` has done, or in a dry run what `review` expects.
    """

    result: Adopted
    _draft: Draft

    def __init__(self, options: AdoptionOptions, store: Store, dialog: Dialog) -> None:
        super().__init__(store, dialog)
        self._options = options
        self._lake = store.open_lake()

    def draft(self, request: SetupRequest) -> Section:
        """Take the columns from the table, and the source from a sample or from the trial."""
        self._draft = draft = Draft(self, request, self._options)
        self.is_repeated = draft.mode.is_repeated
        self.properties = {**self.store.remember(request, draft.own_section), ADOPTED_TABLE: str(draft.table)}
        if draft.unstored:
            self.properties[UNSTORED_COLUMNS] = json.dumps(draft.unstored)
        return draft.section

    def review(self, settings: Settings) -> None:
        """In a dry run, check the table's keys, and compare a trial with the table. Warn of lost periods."""
        draft = self._draft
        if draft.topic is not None and draft.mode is Mode.START_AGAIN:
            log = draft.topic.log
            count = functools.partial(lost_periods.count_lost_in_adoption, log, now=draft.topic.clock())
            review = lost_periods.Review(log.name, self.dialog.warn, draft.request.loses_history, draft.request.dry_run)
            lost_periods.review_history(log, count, ownership.find_owned(log.aim_at(HISTORY)), review)
        if draft.request.dry_run:
            sources = settings.sources[draft.request.topic]
            result = self._preview(settings, sources)
            notes = [*result.notes, *draft.notes, *draft.left_out.describe()]
            result = replace(result, trial=str(draft.trial_table) if self._options.trial else None, notes=notes)
            self.result = add_findings(result, draft, sources, self.start_spark(draft.request))

    def _preview(self, settings: Settings, sources: Sequence[Source]) -> Adopted:
        draft = self._draft
        topic = draft.topic
        if topic is None or not draft.mode.is_repeated:
            draft.left_out.preview(draft.request.topic, sources)
            if topic is not None and draft.mode is Mode.START_AGAIN:
                return replace(self._describe(topic), notes=["This topic would be deleted and created again."])
            return self._adopt(settings)
        draft.left_out.settle(topic, sources, dry_run=True)
        result = self._describe(topic)
        if draft.mode is not Mode.SWITCH:
            return result
        explain = functools.partial(explain_differences, topic, sources)
        scope = add_rules(find_scope(topic, sources, draft.left_out.columns), sources)
        compared = switch.preview(topic, draft.existing, scope, explain, self._extend_column_lists(topic))
        return replace(result, compared=compared, notes=compared.warnings)

    def prepare(self, settings: Settings) -> None:
        """Create the topic from the table, or switch its trial to the table."""
        draft = self._draft
        name = draft.request.topic
        result = self._continue(draft.kept_topic, settings) if draft.kept_topic else self._start(settings)
        notes = [*draft.notes, *draft.left_out.describe()]
        if self._options.trial:
            trial = str(target.locate(self._lake.open_registered(name).log))
            result = replace(result, trial=trial, notes=[*notes, self._describe_trial()])
        else:
            result = replace(result, notes=[*result.notes, *notes, draft.describe_way_back()])
        self.result = add_findings(result, draft, settings.sources[name], self._lake.spark)

    def _start(self, settings: Settings) -> Adopted:
        draft = self._draft
        name = draft.request.topic
        if draft.topic is not None and draft.mode is Mode.START_AGAIN:
            self._delete(draft.topic)
        result = self._adopt(settings)
        # Only a trial compares what its sources compute.
        tried = settings.sources[name] if self._options.trial else ()
        topic = self._lake.open_registered(name)
        # The table's rows stand for what the sources would have given with these options.
        record = loaded_with.start_record(settings.sources[name])
        table_properties.change(self._lake.spark, topic.bronze, {**self.properties, **describe_code(tried), **record})
        draft.left_out.complete(topic, tried)
        return result

    def _adopt(self, settings: Settings) -> Adopted:
        draft = self._draft
        name = draft.request.topic
        existing = draft.existing
        declared = {**settings.topics[name].settings, **draft.column_lists}
        own = {target.SETTING, *add_order_by({}, existing.order_by)}

        # A trial writes to a table of its own, and its switch judges the differences.
        is_accepted = self._options.trial or self._options.accept_differences

        def prepare(topic: TopicContext) -> None:
            try:
                draft.left_out.settle(topic)
                sources = settings.sources[name]
                draft.notes += take_over(topic, sources, as_options=True, is_accepted=is_accepted)
                if not is_accepted:
                    require_applied(review_job(draft, sources, self._lake.spark), name, effect=NOTHING_LOADED)
            except (GateFailed, InvalidRequest, Refused):
                # The next attempt may have another ordering column, or be a trial, and must find the name free.
                if draft.topic is None or draft.mode is Mode.START_AGAIN:
                    with contextlib.suppress(InvalidRequest):
                        delete_for_adoption(self._lake, name)
                raise

        return adoption.adopt(
            self._lake,
            name,
            str(draft.table),
            key_columns=existing.keys,
            order_by=existing.order_by,
            partitions=self._options.partitions,
            config={setting: value for setting, value in declared.items() if setting not in own},
            dry_run=draft.request.dry_run,
            insert_only=self._options.insert_only,
            change_only=self._options.change_only,
            source_types=existing.source_only,
            publish_to="true" if self._options.trial else None,
            prepare=prepare,
        )

    def _delete(self, topic: TopicContext) -> None:
        draft = self._draft
        # A table that cannot be adopted must not cost the user the topic.
        count_rows(draft.existing)
        self.dialog.confirm_deletion(
            f"Delete the topic {topic.name} with its records, snapshots, settings and the published tables beside it,"
            f" and start again from the rows of {draft.table}."
        )
        switch.drop_trial_table(topic, draft.table)
        # `review` has counted the periods of an attached table. A detached one may have others, and stays.
        if locate_history(topic.log) is not None:
            switch.drop_trial_table(topic, draft.table, HISTORY)
        delete_for_adoption(self._lake, topic.name)

    def _continue(self, topic: TopicContext, settings: Settings) -> Adopted:
        """Change the topic's options, and switch it to the table if that is the mode."""
        draft = self._draft
        result = self._describe(topic)
        if extended := self._extend_column_lists(topic):
            configure_topic(topic, extended)
        # The function or the options may have changed since the last call.
        draft.left_out.settle(topic, () if draft.mode is Mode.SWITCHED else settings.sources[topic.name])
        if draft.mode is Mode.SWITCHED:
            switch.drop_trial_table(topic, draft.table)
        return self._switch(topic, settings, result) if draft.mode is Mode.SWITCH else result

    def _switch(self, topic: TopicContext, settings: Settings, result: Adopted) -> Adopted:
        draft = self._draft
        adoption.require_unpublished(self._lake, topic.name, draft.table)
        declared = settings.topics[topic.name].settings if topic.name in settings.topics else {}
        if given := {name: value for name, value in declared.items() if name != target.SETTING}:
            configure_topic(topic, given)
        sources = keep_identities(topic, settings.sources[topic.name])
        switched = switch.switch(
            topic,
            draft.existing,
            load=lambda: self._load(topic, sources),
            confirm=self._confirm,
            announce=self.dialog.inform,
            accept_differences=self._options.accept_differences,
            explain=functools.partial(explain_differences, topic, sources),
            scope=add_rules(find_scope(topic, sources), sources),
        )
        defaults = read_defaults(topic.log, topic.config.names(config.KEPT_COLUMNS))
        filled = [*topic.config.names(config.INSERT_ONLY_COLUMNS), *defaults]
        if kept := [name for name in topic.config.names(config.KEPT_COLUMNS) if name not in filled]:
            draft.notes.append(f"New rows get NULL in {', '.join(kept)}, unless the source has a value.")
        return replace(
            result,
            version=tables.read_latest_version(topic.spark, draft.table),
            value=topic.types.value.simpleString(),
            **switched._replace(notes=[*switched.notes, *list_notes(draft.existing)])._asdict(),
        )

    def _extend_column_lists(self, topic: TopicContext) -> dict[str, str]:
        """Return the settings that this call adds columns to."""
        lists = self._draft.plan_column_lists()
        return {name: ",".join(names) for name, names in lists.items() if set(names) - set(topic.config.names(name))}

    def _load(self, topic: TopicContext, sources: Sequence[Source]) -> None:
        for taken in append_from(topic, sources):
            for batch in taken.batches:
                self._draft.notes += format_warnings(batch.warnings)

    def _confirm(self, compared: ComparedWithTable) -> bool:
        """Return whether to correct the old job's mistakes. Raise `InvalidRequest` if nobody has decided."""
        draft = self._draft
        if self._options.correct is not None:
            return self._options.correct
        if draft.request.accept:
            return True
        self.dialog.inform("\n".join([*compared.describe(), *compared.warnings]))
        problem = f"The log shows that {draft.table} is wrong for {format_count(compared.mistakes, 'key')}."
        answer = self.dialog.choose(
            f"{problem} What should the switch do?", ["Correct them", "Keep them"], default=None
        )
        if answer is None:
            raise InvalidRequest(
                problem,
                effect=UNCHANGED,
                fix=f"Repeat {name_invocation()} with {spell_option('correct')} to correct them, or with"
                f" {spell_option('correct', False)} to keep them as they are.",
                compared=compared.to_dict(),
            )
        return answer == 0

    def _describe(self, topic: TopicContext) -> Adopted:
        """Describe an existing topic, after checking that the key still identifies each row of the table."""
        draft = self._draft
        return Adopted(
            topic.name,
            str(draft.table),
            version=draft.existing.version,
            rows=count_rows(draft.existing),
            key=topic.types.key.simpleString(),
            value=topic.types.value.simpleString(),
            rule=str(topic.rule),
            computed=draft.existing.computed,
            resumed=True,
            dry_run=draft.request.dry_run,
        )

    def _describe_trial(self) -> str:
        draft = self._draft
        name = draft.request.topic
        table = str(draft.table)
        run = command_hint("lake.run(result.configuration)", "run", all=True)
        compare = command_hint(
            f"lake.compare(result.configuration, topic={name!r}, with_table={table!r})", "compare", name, with_=table
        )
        return (
            f"Schedule {run} beside the old job, and see the differences with {compare}. To switch, stop the old job,"
            f" and repeat {name_invocation()} without {name_option('trial')}."
        )
