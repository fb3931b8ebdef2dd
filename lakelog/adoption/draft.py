"""Settle what ``adopt --from`` is to do, and derive the topic's section from the table and the source. No writes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.adoption.flagged_rows import propose_flag
from lakelog.adoption.left_out import LeftOut
from lakelog.adoption.mode import resolve_mode
from lakelog.api.operations import adoption
from lakelog.comparison.merge_history.commits import read_job_history
from lakelog.comparison.merge_history.judging import TopicRules
from lakelog.comparison.merge_history.review import review_history
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.model import config, soft_deletes, topic_defaults
from lakelog.model.column_settings import CARRYING_SETTINGS
from lakelog.model.hints import configure_hint, name_invocation, name_option, replace_hint, spell_option
from lakelog.model.names import TableRef
from lakelog.model.records import UNUSED_FIELD, format_ddl
from lakelog.model.soft_deletes import Flag
from lakelog.model.toml_tables import flatten_table
from lakelog.publishing import target
from lakelog.publishing.adoption import ExistingTable, examine
from lakelog.setup import kept_options
from lakelog.setup.existing_topic import has_topic
from lakelog.setup.init import NONE, split_names
from lakelog.setup.keywords import join_names
from lakelog.setup.python_init import require_same_choices
from lakelog.setup.setup_plan import Course, Section
from lakelog.setup.topic_setup import SetupRequest
from lakelog.storage import frames

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext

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


class Draft:
    """One call of ``adopt --from``, before it writes anything.

    Attributes:
        request: The request, with the flag of deleted rows that was settled.
        topic: The topic, if it exists.
        existing: The table as it is now.
        own_section: What this call contributes to the topic's section.
        section: That section, with what lakelog.toml has for the topic already.
        column_lists: The declared or given value of each of the `COLUMN_LISTS`. They are not in ``section``.
        unstored: The columns that a transform returns, and the table lacks.
        notes: What the user should know of the section.
    """

    def __init__(self, course: Course, request: SetupRequest, options: AdoptionOptions) -> None:
        _require_adoptable(request, options)
        self._course = course
        self._lake = lake = course.store.open_lake()
        self.request = request
        self.options = options
        self.table = adoption.locate_table(lake, request.topic, options.table)
        self.trial_table = TableRef.of(lake.root, request.topic, target.DEFAULT_NAME)
        if options.trial and target.is_same(self.table, self.trial_table):
            raise InvalidRequest(
                f"A trial named {request.topic} would publish to {self.table} itself.",
                effect=NOTHING_WRITTEN,
                fix="Choose another name for the topic.",
            )
        self.topic = lake.open_registered(request.topic) if has_topic(lake, request.topic) else None
        self.mode = resolve_mode(
            self.topic,
            self.table,
            is_trial=options.trial,
            start_over=request.start_over,
            way_back=self.describe_way_back(),
        )
        self.column_lists: dict[str, str] = {}
        self.unstored: list[str] = []
        self.notes: list[str] = []
        self.existing = self._examine()
        self.history = read_job_history(self.existing.definition, self.existing.version, after=self.existing.version)
        self._may_propose_flag = not self.mode.is_repeated and soft_deletes.SETTING not in self._collect_settings()
        self._propose_flag(request.choices.delete_when)
        self._settle_flag()
        self.own_section = self._recall(self.kept_topic) if self.kept_topic else self._derive_section()
        self.left_out = LeftOut(self.existing, options.ignore_columns)
        self.section = self._add_to_existing(self.own_section)

    @property
    def kept_topic(self) -> TopicContext | None:
        """The topic, if it has the table's rows already and stays."""
        return self.topic if self.mode.is_repeated else None

    @property
    def has_positions(self) -> bool:
        """Whether the topic's settings order its records by anything but their arrival."""
        settings = {**self._collect_settings(), **self.section.get("settings", {})}
        return str(settings.get("compaction.strategy", "offset")) != "offset"

    def _examine(self, order: Sequence[str] = (), source_types: Mapping[str, str] | None = None) -> ExistingTable:
        time_column = self._collect_settings().get(target.TIME_SETTING, "")
        keys = split_names(self.request.choices.key_columns)
        return examine(self._lake.spark, self.table, keys, order, time_column, source_types, flag=self.flag)

    def _collect_settings(self) -> dict[str, Any]:
        """Return the defaults, overridden by the topic's settings, the declared ones, and those that are given now."""
        stored = self.kept_topic.settings if self.kept_topic else {}
        declared = dict(flatten_table(self._course.store.existing.get("settings", {})))
        return {**self._course.store.read_defaults(), **stored, **declared, **self.request.settings}

    @property
    def flag(self) -> Flag | None:
        """The column that flags deleted rows, if the topic has soft deletes."""
        return Flag.parse(self._collect_settings().get(soft_deletes.SETTING, ""))

    def _propose_flag(self, delete_when: str | None) -> bool:
        """Propose soft deletes once, if the old job keeps rows that the topic would remove. Return whether accepted."""
        rules = TopicRules(self.existing.keys, delete_when=None if delete_when == NONE else delete_when)
        name = review_history(self.history, rules).flag if self._may_propose_flag else None
        if name is None:
            return False
        self._may_propose_flag = False
        if not propose_flag(name, self.request, self._course.dialog):
            return False
        self.request = replace(self.request, settings={**self.request.settings, soft_deletes.SETTING: name})
        self.existing = self._examine()
        return True

    def _settle_flag(self) -> None:
        """Give the flag of deleted rows the type that it has in the table. A topic cannot get it after its rows."""
        request = self.request
        text = "" if self.flag is None else self.existing.format_flag(self.flag)
        if self.kept_topic and text != self.kept_topic.config.text(soft_deletes.SETTING):
            raise InvalidRequest(
                f"{request.topic} has adopted the table with another choice of {name_option('soft_delete')}.",
                effect=NOTHING_WRITTEN,
                fix=f"Leave the option out. Or {replace_hint()}, to start again from the table as it is now.",
                name="TOPIC_ALREADY_EXISTS",
            )
        if text:
            self.request = replace(request, settings={**request.settings, soft_deletes.SETTING: text})

    def _sample(self, request: SetupRequest) -> Section:
        return self._course.derive(replace(request, adopted=self.existing))

    def _derive_section(self) -> Section:
        derived = self._sample(self.request)
        marker = derived["sources"][0].get("delete_when")
        if marker and self._propose_flag(marker):
            # The sample has only now shown how the source marks its deletes.
            self._settle_flag()
            derived = self._sample(replace(self.request, choices=replace(self.request.choices, delete_when=marker)))
        value = frames.parse_type(self._lake.spark, derived["value"], what="value")
        source_types = {name: format_ddl(data_type) for name, data_type in flatten_type("value", value).items()}
        order = derived.get("order_by", [])
        self.existing = self._examine([order] if isinstance(order, str) else order, source_types)
        existing = self.existing
        settings = {**derived.get("settings", {}), **topic_defaults.ADOPT_WITH_SOURCE}
        for name in (target.SETTING, config.INFERRED):
            settings.pop(name, None)
        settings |= self.request.settings
        stored = set(map(fold_name, [*existing.definition.schema.names, *existing.order_by, UNUSED_FIELD]))
        others = [name for name in source_types if fold_name(name) not in stored]
        if self.request.source.transform is not None:
            # A run warns only of the columns that the function did not return yet.
            kept = set(map(fold_name, [*existing.keys, *existing.values]))
            self.unstored = [name for name in source_types if fold_name(name) not in kept]
        if others and settings["unknown.columns"] == "ignore":
            self.notes.append(f"The table lacks the source's {', '.join(others)}, which the topic leaves out.")
        (source,) = derived["sources"]
        has_flag = existing.flag is not None and fold_name(existing.flag.name) in map(fold_name, source_types)
        is_settled = source.get("sync") or source.get("delete_when") or self.request.choices.delete_when == NONE
        if existing.flag and has_flag and not is_settled:
            condition = existing.flag.build_is_set_sql(existing.flag.name).strip("()")
            raise InvalidRequest(
                f"The source has a column {existing.flag.name}, but only a delete flags a row, so the rows that the"
                " source has flagged would stay live.",
                effect=NOTHING_WRITTEN,
                fix=f"If that column marks the source's deletes, add {spell_option('delete_when', condition)} to"
                f" {name_invocation()}. Otherwise add {spell_option('delete_when', NONE)}.",
                proposed={"delete_when": condition},
            )
        section = {
            "key": existing.format_type(existing.keys),
            "value": existing.format_value_type(),
            "order_by": existing.order_by,
            "settings": settings,
            "sources": derived["sources"],
        }
        return {name: entry for name, entry in section.items() if entry}

    def _recall(self, topic: TopicContext) -> Section:
        """Return the source and the given settings of a topic that has adopted the table. Its types are settled."""
        request = self.request
        require_same_choices(topic, request)
        source = self._course.store.recall_source(request)
        if source is None:
            choices = replace(request.choices, order_by=",".join(topic.rule.columns) or NONE)
            (source,) = self._sample(replace(request, choices=choices))["sources"]
        return {"settings": dict(request.settings), "sources": [source]}

    def _add_to_existing(self, section: Section) -> Section:
        """Keep the settings and the other sources that lakelog.toml has for the topic."""
        existing = dict(self._course.store.existing)
        sources = kept_options.list_sources(existing)
        earlier = kept_options.find_source(self.request, sources)
        (source,) = section["sources"]
        if not self.mode.is_repeated:
            existing.pop("order_by", None)
            kept_options.warn_of_dropped(self._course.dialog, earlier or {}, source)
        elif earlier and (changed := [name for name in source | earlier if source.get(name) != earlier.get(name)]):
            self._course.dialog.warn(
                f"The change of {', '.join(changed)} applies only to what is loaded from now on. To start again from"
                f" the table's rows, {replace_hint()}."
            )
        if earlier is None and self.request.start_over:
            sources = []
        declared = dict(flatten_table(existing.pop("settings", {})))
        settings = {**declared, **section.get("settings", {})}
        self.column_lists = {
            name: join_names(name, settings.pop(name) or "") or "" for name in COLUMN_LISTS if name in settings
        }
        # The setting is left undeclared if possible, so that applying the trial's configuration cannot undo the switch.
        if target.SETTING in {**self._course.store.read_defaults(), **settings}:
            settings[target.SETTING] = self.options.trial or str(self.table)
        listed = [source if item is earlier else item for item in sources] if earlier else [*sources, source]
        merged = {**existing, **section, "settings": settings, "sources": listed}
        return {name: entry for name, entry in merged.items() if entry}

    def plan_column_lists(self) -> dict[str, list[str]]:
        """Return the columns in each of the `COLUMN_LISTS`: the topic's, and those that are declared or given now."""
        given = adoption.resolve_column_options(self.existing, self.options.insert_only, self.options.change_only)
        lists = {}
        for setting in COLUMN_LISTS:
            stored = self.kept_topic.config.names(setting) if self.kept_topic else []
            added = [*split_names(self.column_lists.get(setting)), *given.get(setting, ())]
            lists[setting] = list(dict.fromkeys([*stored, *added]))
        return lists

    def describe_way_back(self) -> str:
        """Say how to make the topic a trial again after the switch."""
        store = self._course.store
        declared = {**store.read_defaults(), **dict(flatten_table(store.existing.get("settings", {})))}
        edit = (
            " Change that setting in lakelog.toml too." if target.SETTING in declared and not store.has_session else ""
        )
        return (
            f"To go back, run {configure_hint(self.request.topic, target.SETTING, 'true')}, which makes the topic a"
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
    elif options.trial and not request.start_over and (options.correct is not None or options.accept_differences):
        # The advice to start again adds its options to the command of a switch, which may have these.
        option = name_option("accept_differences" if options.accept_differences else "correct")
        problem = f"{option} applies to the switch, because a trial never writes to the table."
    else:
        return
    raise InvalidRequest(problem, effect=NOTHING_WRITTEN, fix="Leave it out.")
