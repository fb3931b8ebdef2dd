"""The course of ``adopt --from``: adopt a table together with its source, at once or after a trial."""

from __future__ import annotations

import contextlib
import functools
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.adoption import switch
from lakelog.adoption.disagreement import UNCHANGED
from lakelog.adoption.findings import Findings, collect_findings
from lakelog.adoption.flagged_rows import propose_flag
from lakelog.adoption.left_out import LeftOut
from lakelog.api.operations import adoption
from lakelog.api.operations.topics.starting_over import delete_for_adoption
from lakelog.checks.column_defaults import read_defaults
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, Refused
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.job.config.settings import Settings
from lakelog.metadata.adoption import Takeover
from lakelog.metadata.published_table import locate_history
from lakelog.model import config, soft_deletes, topic_defaults
from lakelog.model.column_settings import CARRYING_SETTINGS
from lakelog.model.hints import command_hint, configure_hint, name_invocation, name_option, replace_hint, spell_option
from lakelog.model.names import TableRef
from lakelog.model.ordering import add_order_by
from lakelog.model.records import UNUSED_FIELD, format_ddl
from lakelog.model.results import Adopted
from lakelog.model.results.databases import ComparedWithTable
from lakelog.model.results.result import format_warnings
from lakelog.model.soft_deletes import Flag
from lakelog.model.targets import HISTORY
from lakelog.model.text import format_count
from lakelog.model.toml_tables import flatten_table
from lakelog.model.topic_properties import ADOPTED_TABLE, UNSTORED_COLUMNS
from lakelog.publishing import ownership, target
from lakelog.publishing.adoption import ExistingTable, count_rows, examine, list_notes
from lakelog.setup import kept_options, lost_periods
from lakelog.setup.init import NONE, split_names
from lakelog.setup.keywords import join_names
from lakelog.setup.python_init import require_same_choices
from lakelog.setup.replacement import has_topic
from lakelog.setup.setup_plan import Course, Section, Store
from lakelog.setup.topic_setup import Dialog, SetupRequest
from lakelog.sources.adoption import take_over
from lakelog.sources.adoption.code_changes import describe_code
from lakelog.sources.append import append_from
from lakelog.sources.explanations import explain_differences
from lakelog.sources.merge_history.review import read_job_history
from lakelog.sources.volatile import find_scope
from lakelog.storage import frames, table_properties, tables

if TYPE_CHECKING:
    from lakelog.api.topic import Topic
    from lakelog.sources.protocol import Source

# An adoption adds to these settings. Only the topic stores them, because applying a declaration would undo that.
COLUMN_LISTS = (*CARRYING_SETTINGS, config.UNPUBLISHED_COLUMNS)


@dataclass(frozen=True)
class AdoptionOptions:
    """What ``adopt --from`` takes besides the options of ``init``. See `Lake.adopt`."""

    table: Any
    trial: bool
    correct: bool | None
    insert_only: str | None
    change_only: str | None
    partitions: int
    accept_differences: bool = False
    ignore_columns: str | None = None


class Adoption(Course):
    """Starts a trial, ends it with the switch, or adopts a table without a trial.

    Attributes:
        result: What `prepare` has done, or in a dry run what `review` expects.
    """

    result: Adopted

    def __init__(self, options: AdoptionOptions, store: Store, dialog: Dialog) -> None:
        super().__init__(store, dialog)
        self._options = options
        self._lake = store.open_lake()
        self._notes: list[str] = []
        self._unstored: list[str] = []

    def draft(self, request: SetupRequest) -> Section:
        """Take the columns from the table, and the source from a sample or from the trial."""
        lake = self._lake
        self._request = request
        _require_adoptable(request, self._options)
        self._table = adoption.locate_table(lake._context, request.topic, self._options.table)
        self._topic = lake.topic(request.topic) if has_topic(lake, request.topic) else None
        self.is_repeated = self._has_adopted() and not request.start_over
        self._require_allowed()
        self._existing = self._examine()
        self._history = read_job_history(lake.spark, self._table)
        if not self.is_repeated and soft_deletes.SETTING not in self._collect_settings():
            self._request = propose_flag(self._history, request, self.dialog)
            self._existing = self._existing if self._flag is None else self._examine()
        self._settle_flag()
        section = self._recall(self._topic) if self._topic and self.is_repeated else self._derive_section()
        self._left_out = LeftOut(self._existing, self._options.ignore_columns)
        self.properties = {**self.store.remember(request, section, None), ADOPTED_TABLE: str(self._table)}
        if self._unstored:
            self.properties[UNSTORED_COLUMNS] = json.dumps(self._unstored)
        return self._add_to_existing(section)

    def _require_allowed(self) -> None:
        """Reject a trial that would write to the table, and the replacement of a topic that adopted no table."""
        request = self._request
        beside = TableRef.of(self._lake.root, request.topic, target.DEFAULT_NAME)
        if self._options.trial and target.is_same(self._table, beside):
            raise InvalidRequest(
                f"A trial named {request.topic} would publish to {self._table} itself.",
                effect=NOTHING_WRITTEN,
                fix="Choose another name for the topic.",
            )
        if self._options.trial and self._is_switched() and not request.start_over:
            raise InvalidRequest(
                f"{request.topic} publishes to {self._table} already.",
                effect=NOTHING_WRITTEN,
                fix=f"Leave out {name_option('trial')}. {self._describe_way_back()}",
                name="TOPIC_ALREADY_EXISTS",
            )
        if request.start_over and self._topic is not None:
            if not (self._has_adopted() or self._is_switched() or Takeover.parse(self._topic._context.properties)):
                raise InvalidRequest(
                    f"The topic {request.topic} already exists, and is not an adoption.",
                    effect=NOTHING_WRITTEN,
                    fix="Choose another name.",
                    name="TOPIC_ALREADY_EXISTS",
                )

    def _has_adopted(self) -> bool:
        recorded = self._topic and self._topic._context.properties.get(ADOPTED_TABLE)
        lake = self._lake
        return target.is_same(self._table, target.resolve(lake.spark, lake.root, self._request.topic, recorded or ""))

    def _is_switched(self) -> bool:
        return self._topic is not None and target.is_same(self._table, target.locate(self._topic.log))

    def _examine(self, order: Sequence[str] = (), source_types: Mapping[str, str] | None = None) -> ExistingTable:
        time_column = self._collect_settings().get(target.TIME_SETTING, "")
        keys = split_names(self._request.choices.key_columns)
        return examine(self._lake.spark, self._table, keys, order, time_column, source_types, flag=self._flag)

    def _collect_settings(self) -> dict[str, Any]:
        """Return the defaults, overridden by the topic's settings, the declared ones, and those that are given now."""
        stored = self._topic._context.settings if self._topic and self.is_repeated else {}
        declared = dict(flatten_table(self.store.existing.get("settings", {})))
        return {**self.store.read_defaults(), **stored, **declared, **self._request.settings}

    @property
    def _flag(self) -> Flag | None:
        return Flag.parse(self._collect_settings().get(soft_deletes.SETTING, ""))

    def _settle_flag(self) -> None:
        """Give the flag of deleted rows the type that it has in the table. A topic cannot get it after its rows."""
        request = self._request
        text = "" if self._flag is None else self._existing.format_flag(self._flag)
        if self._topic is not None and self.is_repeated and text != self._topic.config.text(soft_deletes.SETTING):
            raise InvalidRequest(
                f"{request.topic} has adopted the table with another choice of {name_option('soft_delete')}.",
                effect=NOTHING_WRITTEN,
                fix=f"Leave the option out. Or {replace_hint()}, to start again from the table as it is now.",
                name="TOPIC_ALREADY_EXISTS",
            )
        if text:
            self._request = replace(request, settings={**request.settings, soft_deletes.SETTING: text})

    def _sample(self, request: SetupRequest) -> Section:
        return self.derive(replace(request, adopted=self._existing))

    def _derive_section(self) -> Section:
        derived = self._sample(self._request)
        value = frames.parse_type(self._lake.spark, derived["value"], what="value")
        source_types = {name: format_ddl(data_type) for name, data_type in flatten_type("value", value).items()}
        order = derived.get("order_by", [])
        self._existing = self._examine([order] if isinstance(order, str) else order, source_types)
        existing = self._existing
        settings = {**derived.get("settings", {}), **topic_defaults.ADOPT_WITH_SOURCE}
        for name in (target.SETTING, config.INFERRED):
            settings.pop(name, None)
        settings |= self._request.settings
        stored = set(map(fold_name, [*existing.definition.schema.names, *existing.order_by, UNUSED_FIELD]))
        others = [name for name in source_types if fold_name(name) not in stored]
        if self._request.source.transform is not None:
            # A run warns only of the columns that the function did not return yet.
            kept = set(map(fold_name, [*existing.keys, *existing.values]))
            self._unstored = [name for name in source_types if fold_name(name) not in kept]
        if others and settings["unknown.columns"] == "ignore":
            self._notes.append(f"The table lacks the source's {', '.join(others)}, which the topic leaves out.")
        (source,) = derived["sources"]
        has_flag = existing.flag is not None and fold_name(existing.flag.name) in map(fold_name, source_types)
        if existing.flag and has_flag and not (source.get("sync") or source.get("delete_when")):
            condition = existing.flag.build_is_set_sql(existing.flag.name).strip("()")
            self._notes.append(
                f"The source has a column {existing.flag.name}, but only a delete flags a row. If that column marks the"
                f" source's deletes, add {spell_option('delete_when', condition)}."
            )
        section = {
            "key": existing.format_type(existing.keys),
            "value": existing.format_value_type(),
            "order_by": existing.order_by,
            "settings": settings,
            "sources": derived["sources"],
        }
        return {name: entry for name, entry in section.items() if entry}

    def _recall(self, topic: Topic) -> Section:
        """Return the source and the given settings of a topic that has adopted the table. Its types are settled."""
        request = self._request
        require_same_choices(topic._context, request)
        source = self.store.recall_source(request)
        if source is None:
            choices = replace(request.choices, order_by=",".join(topic.rule.columns) or NONE)
            (source,) = self._sample(replace(request, choices=choices))["sources"]
        return {"settings": dict(request.settings), "sources": [source]}

    def _add_to_existing(self, section: Section) -> Section:
        """Keep the settings and the other sources that lakelog.toml has for the topic."""
        existing = dict(self.store.existing)
        sources = kept_options.list_sources(existing)
        earlier = kept_options.find_source(self._request, sources)
        (source,) = section["sources"]
        if not self.is_repeated:
            existing.pop("order_by", None)
            kept_options.warn_of_dropped(self.dialog, earlier or {}, source)
        elif earlier and (changed := [name for name in source | earlier if source.get(name) != earlier.get(name)]):
            self.dialog.warn(
                f"The change of {', '.join(changed)} applies only to what is loaded from now on. To start again from"
                f" the table's rows, {replace_hint()}."
            )
        if earlier is None and self._request.start_over:
            sources = []
        declared = dict(flatten_table(existing.pop("settings", {})))
        settings = {**declared, **section.get("settings", {})}
        self._column_lists = {
            name: join_names(name, settings.pop(name) or "") or "" for name in COLUMN_LISTS if name in settings
        }
        # The setting is left undeclared if possible, so that applying the trial's configuration cannot undo the switch.
        if target.SETTING in {**self.store.read_defaults(), **settings}:
            settings[target.SETTING] = self._options.trial or str(self._table)
        listed = [source if item is earlier else item for item in sources] if earlier else [*sources, source]
        merged = {**existing, **section, "settings": settings, "sources": listed}
        return {name: entry for name, entry in merged.items() if entry}

    def review(self, settings: Settings) -> list[str]:
        """In a dry run, check the table's keys, and compare a trial with the table. Warn of lost periods."""
        if self._topic is not None and self._request.start_over:
            log = self._topic.log
            count = functools.partial(lost_periods.count_lost_in_adoption, log, now=self._topic.clock())
            lost_periods.review_history(
                log, count, ownership.find_owned(log.aim_at(HISTORY)), self._request, self.dialog
            )
        if not self._request.dry_run:
            return []
        sources = settings.sources[self._request.topic]
        if self._topic is not None and self.is_repeated:
            self._left_out.settle(self._topic, sources, dry_run=True)
        else:
            self._left_out.preview(self._request.topic, sources)
        self._notes += self._left_out.describe()
        if self._topic is not None and self.is_repeated:
            result = self._describe(self._topic)
            if not (self._options.trial or self._is_switched()):
                explain = functools.partial(explain_differences, self._topic, sources)
                scope = find_scope(self._topic, sources, self._left_out.columns)
                compared = switch.preview(self._topic, self._existing, scope, explain)
                result = replace(result, compared=compared, notes=compared.warnings)
        elif self._topic is not None and self._request.start_over:
            result = replace(self._describe(self._topic), notes=["This topic would be deleted and created again."])
        else:
            result = self._adopt(settings)
        trial = str(TableRef.of(self._lake.root, result.topic, target.DEFAULT_NAME)) if self._options.trial else None
        result = replace(result, trial=trial, notes=[*result.notes, *self._notes])
        self.result = self._collect_findings(settings).add_to(result)
        return []

    def prepare(self, settings: Settings) -> None:
        """Create the topic from the table, or switch its trial to the table."""
        name = self._request.topic
        findings = self._collect_findings(settings)
        if self._topic is not None and self.is_repeated:
            result = self._continue(self._topic, settings)
        else:
            if self._topic is not None and self._request.start_over:
                self._delete(self._topic)
            result = self._adopt(settings)
            code = describe_code(settings.sources[name]) if self._options.trial else {}
            table_properties.change(self._lake.spark, self._lake.topic(name).bronze, {**self.properties, **code})
            self._left_out.complete(self._lake.topic(name), settings.sources[name] if self._options.trial else ())
        self._notes += self._left_out.describe()
        if self._options.trial:
            trial = str(target.locate(self._lake.topic(name).log))
            self.result = replace(result, trial=trial, notes=[*self._notes, self._describe_trial()])
        else:
            self.result = replace(result, notes=[*result.notes, *self._notes, self._describe_way_back()])
        self.result = findings.add_to(self.result)

    def _collect_findings(self, settings: Settings) -> Findings:
        request = self._request
        stored = self._topic if self.is_repeated else None
        given = adoption.resolve_column_options(self._existing, self._options.insert_only, self._options.change_only)
        listed = {
            name: [*split_names(self._column_lists.get(name)), *given.get(name, ())] for name in CARRYING_SETTINGS
        }
        return collect_findings(
            request,
            self._existing,
            settings.sources[request.topic],
            self.start_spark(request) if request.dry_run else self._lake.spark,
            order=stored.rule.columns if stored else self._existing.order_by,
            listed={name: [*names, *(stored.config.names(name) if stored else ())] for name, names in listed.items()},
            ignored=self._left_out.columns.reasons,
            history=self._history,
            flag=self._flag.name if self._flag else None,
        )

    def _adopt(self, settings: Settings) -> Adopted:
        name = self._request.topic
        existing = self._existing
        declared = {**settings.topics[name].settings, **self._column_lists}
        own = {target.SETTING, *add_order_by({}, existing.order_by)}

        def prepare(topic: Topic) -> None:
            try:
                self._left_out.settle(topic)
                self._notes += take_over(topic, settings.sources[name], as_options=True, is_trial=self._options.trial)
            except (InvalidRequest, Refused):
                # The next attempt may have another ordering column, or be a trial, and must find the name free.
                if self._topic is None or self._request.start_over:
                    with contextlib.suppress(InvalidRequest):
                        delete_for_adoption(self._lake._context, name)
                raise

        return adoption.adopt(
            self._lake._context,
            name,
            str(self._table),
            key_columns=existing.keys,
            order_by=existing.order_by,
            partitions=self._options.partitions,
            config={setting: value for setting, value in declared.items() if setting not in own},
            dry_run=self._request.dry_run,
            insert_only=self._options.insert_only,
            change_only=self._options.change_only,
            source_types=existing.source_only,
            publish_to="true" if self._options.trial else None,
            prepare=prepare,
        )

    def _delete(self, topic: Topic) -> None:
        # A table that cannot be adopted must not cost the user the topic.
        count_rows(self._existing)
        self.dialog.confirm_deletion(
            f"Delete the topic {topic.name} with its records, snapshots, settings and the published tables beside it,"
            f" and start again from the rows of {self._table}."
        )
        switch.drop_trial_table(topic, self._table)
        # `review` has counted the periods of an attached table. A detached one may have others, and stays.
        if locate_history(topic.log) is not None:
            switch.drop_trial_table(topic, self._table, HISTORY)
        delete_for_adoption(self._lake._context, topic.name)

    def _continue(self, topic: Topic, settings: Settings) -> Adopted:
        """Switch the topic to the table, unless the trial is to continue or the switch is complete."""
        result = self._describe(topic)
        self._extend_column_lists(topic)
        # The function or the options may have changed since the last call.
        self._left_out.settle(topic, () if self._is_switched() else settings.sources[topic.name])
        if self._options.trial:
            return result
        if self._is_switched():
            switch.drop_trial_table(topic, self._table)
            return result
        adoption.require_unpublished(self._lake._context, topic.name, self._table)
        declared = settings.topics[topic.name].settings if topic.name in settings.topics else {}
        if given := {name: value for name, value in declared.items() if name != target.SETTING}:
            topic.configure(given)
        switched = switch.switch(
            topic,
            self._existing,
            load=lambda: self._load(topic, settings.sources[topic.name]),
            confirm=self._confirm,
            announce=self.dialog.inform,
            accept_differences=self._options.accept_differences,
            explain=functools.partial(explain_differences, topic, settings.sources[topic.name]),
            scope=find_scope(topic, settings.sources[topic.name]),
        )
        defaults = read_defaults(topic.log, topic.config.names(config.KEPT_COLUMNS))
        filled = [*topic.config.names(config.INSERT_ONLY_COLUMNS), *defaults]
        if kept := [name for name in topic.config.names(config.KEPT_COLUMNS) if name not in filled]:
            self._notes.append(f"New rows get NULL in {', '.join(kept)}, unless the source has a value.")
        return replace(
            result,
            version=tables.read_latest_version(topic.spark, self._table),
            value=topic.types.value.simpleString(),
            **switched._replace(notes=[*switched.notes, *list_notes(self._existing)])._asdict(),
        )

    def _extend_column_lists(self, topic: Topic) -> None:
        given = adoption.resolve_column_options(self._existing, self._options.insert_only, self._options.change_only)
        for setting in COLUMN_LISTS:
            names = [*split_names(self._column_lists.get(setting)), *given.get(setting, ())]
            stored = topic.config.names(setting)
            if added := [name for name in dict.fromkeys(names) if name not in stored]:
                topic.configure({setting: ",".join([*stored, *added])})

    def _load(self, topic: Topic, sources: Sequence[Source]) -> None:
        for taken in append_from(topic, sources):
            for batch in taken.batches:
                self._notes += format_warnings(batch.warnings)

    def _confirm(self, compared: ComparedWithTable) -> bool:
        """Return whether to correct the old job's mistakes. Raise `InvalidRequest` if nobody has decided."""
        if self._options.correct is not None:
            return self._options.correct
        if self._request.accept:
            return True
        self.dialog.inform("\n".join([*compared.describe(), *compared.warnings]))
        problem = f"The log shows that {self._table} is wrong for {format_count(compared.mistakes, 'key')}."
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

    def _describe(self, topic: Topic) -> Adopted:
        """Describe an existing topic, after checking that the key still identifies each row of the table."""
        return Adopted(
            topic.name,
            str(self._table),
            version=self._existing.version,
            rows=count_rows(self._existing),
            key=topic.types.key.simpleString(),
            value=topic.types.value.simpleString(),
            rule=str(topic.rule),
            computed=self._existing.computed,
            resumed=True,
            dry_run=self._request.dry_run,
        )

    def _describe_trial(self) -> str:
        name = self._request.topic
        table = str(self._table)
        run = command_hint("lake.run(result.configuration)", "run", all=True)
        compare = command_hint(
            f"lake.compare(result.configuration, topic={name!r}, with_table={table!r})", "compare", name, with_=table
        )
        return (
            f"Schedule {run} beside the old job, and see the differences with {compare}. To switch, stop the old job,"
            f" and repeat {name_invocation()} without {name_option('trial')}."
        )

    def _describe_way_back(self) -> str:
        declared = {**self.store.read_defaults(), **dict(flatten_table(self.store.existing.get("settings", {})))}
        edit = (
            " Change that setting in lakelog.toml too."
            if target.SETTING in declared and not self.store.has_session
            else ""
        )
        return (
            f"To go back, run {configure_hint(self._request.topic, target.SETTING, 'true')}, which makes the topic a"
            f" trial.{edit} Then start the old job, which reads again what has arrived since it stopped."
        )


def _require_adoptable(request: SetupRequest, options: AdoptionOptions) -> None:
    """Reject the options of ``init`` that contradict an adoption."""
    if not split_names(request.choices.key_columns):
        raise InvalidRequest(f"Name the columns that identify a row in {name_option('key_columns')}.")
    if target.SETTING in request.settings:
        problem = f"The adoption chooses {target.SETTING}."
    elif request.source_table.get("mirror"):
        problem = f"{name_option('mirror')} keeps Kafka's offsets, which leave no room for the table's rows."
    elif options.trial and (options.correct is not None or options.accept_differences):
        option = name_option("accept_differences" if options.accept_differences else "correct")
        problem = f"{option} applies to the switch, because a trial never writes to the table."
    else:
        return
    raise InvalidRequest(problem, effect=NOTHING_WRITTEN, fix="Leave it out.")
