"""Set up a topic: `plan_setup` decides and writes nothing, and `apply_setup` writes.

``lakelog init``, `Lake.init` and ``adopt --from`` all take these two steps. A `Store` hides where the choices are
remembered, and a `Course` what has to happen before the topic can match its section.
"""

from __future__ import annotations

import functools
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.api.operations.topics.configuration import configure_topic
from lakelog.api.operations.topics.declarations import apply_declarations, check_creation
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model import soft_deletes
from lakelog.model.config import ALL_VECTORS
from lakelog.model.dependencies import Dependencies
from lakelog.model.hints import spell_option
from lakelog.model.results.previews import TransformPreview
from lakelog.model.toml_tables import flatten_table
from lakelog.model.topic_defaults import choose_for_history
from lakelog.model.topic_properties import GUESSED_KEY_COLUMNS
from lakelog.project.after import require_known
from lakelog.project.settings import Settings
from lakelog.setup import history_setup, kept_options, lookups, source_flag
from lakelog.setup.existing_topic import has_inheritance, has_topic, list_orphans, open_existing
from lakelog.setup.init import split_names
from lakelog.setup.preview import preview_transform
from lakelog.setup.topic_setup import Dialog, SetupRequest, derive_section
from lakelog.sources.configured import parse_source
from lakelog.sources.locations import correct_kind
from lakelog.storage import scratch, table_properties

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.lake_context import LakeContext
    from lakelog.sources.sample import Sample

# A topic's section of lakelog.toml.
Section = dict[str, Any]


class Store(ABC):
    """Where the setup of one topic is remembered: in lakelog.toml, or in the topic itself.

    Attributes:
        open_lake: Returns the lake, and starts Spark on the first call.
        existing: The topic's section of lakelog.toml, or an empty mapping.
        has_session: Spark is running already, so a dry run makes the checks that need it.
    """

    open_lake: Callable[[], LakeContext]
    existing: Mapping[str, Any]
    has_session: bool

    @abstractmethod
    def read_defaults(self) -> Mapping[str, Any]:
        """Return the settings that every topic gets."""

    def recall(self, request: SetupRequest) -> SetupRequest:
        """Add what an earlier setup has settled, and a new sample must not change."""
        return request

    @abstractmethod
    def recall_source(self, request: SetupRequest) -> dict[str, Any] | None:
        """Return the source that an earlier setup gave the existing topic, with the request's options. None if none."""

    @abstractmethod
    def find_repetition(self, request: SetupRequest, derive: Callable[[], Section]) -> Section | None:
        """Return the topic's section if the request repeats an earlier setup. ``derive`` samples the source."""

    @abstractmethod
    def recall_section(self, request: SetupRequest) -> Section:
        """Return the section that a replacement edits, which may be incomplete or empty."""

    @abstractmethod
    def remember(self, request: SetupRequest, section: Section) -> dict[str, str]:
        """Return the properties of the log that the next setup reads."""

    @abstractmethod
    def recall_after(self, topic: str) -> Sequence[str] | None:
        """Return the ``after`` that the topic has, or None if nobody has chosen one."""

    def remember_after(self, names: Sequence[str], properties: Mapping[str, str]) -> dict[str, str]:
        """Return those of the ``properties`` from `remember` that have to change for ``after``."""
        return {}

    def list_declared(self) -> Dependencies:
        """Return the ``after`` of every topic that the store knows of. It is empty for most."""
        return {}

    @abstractmethod
    def declare(self, request: SetupRequest, section: Section, *, is_repeated: bool) -> Settings:
        """Return the settings to apply for a section. Writes nothing."""

    def save(self) -> None:
        """Write the declared section, if it belongs in a file."""
        return


class Course(ABC):
    """The steps in which ``init``, its ``--replace`` and ``adopt --from`` differ: `draft`, `review` and `prepare`.

    Attributes:
        properties: What to remember in the topic's log. `draft` sets it.
        is_repeated: The topic is set up already. `draft` sets it.
        kept_options: The source's options that a replacement takes from the earlier setup. `draft` sets them.
        lookups: The other topics whose tables the transform reads, if `draft` has sampled the source.
        guessed_key: The key's columns, if `draft` has guessed them.
    """

    def __init__(self, store: Store, dialog: Dialog) -> None:
        self.store = store
        self.dialog = dialog
        self.properties: dict[str, str] = {}
        self.is_repeated = False
        self.kept_options: set[str] = set()
        self.lookups: list[str] = []
        self.guessed_key: list[str] = []

    def derive(self, request: SetupRequest) -> Section:
        """Sample the source, and return the section that fits it."""

        def find_lookups(sample: Sample) -> None:
            if request.after is None:
                self.lookups = lookups.find_lookups(self.store.open_lake(), request.topic, sample)

        defaults = self.store.read_defaults()
        return derive_section(
            request,
            self.dialog,
            lambda: self.start_spark(request),
            defaults,
            on_transformed=find_lookups,
            on_guessed_key=self._note_guess,
        )

    def _note_guess(self, columns: Sequence[str]) -> None:
        self.guessed_key = list(columns)

    def start_spark(self, request: SetupRequest) -> SparkSession:
        """Return the session in which to read a sample."""
        lake = self.store.open_lake()
        # Without local checkpoints, a sample needs temporary files before its topic exists.
        directory = str({**self.store.read_defaults(), **request.settings}.get(scratch.SETTING, "")).strip()
        scratch.current.set(scratch.ScratchSpace(lake.root, directory, lake.clock))
        return lake.spark

    def resume(self, request: SetupRequest) -> None:
        """Complete what an interrupted attempt has left, if the topic cannot be read until then."""
        return

    @abstractmethod
    def draft(self, request: SetupRequest) -> Section:
        """Return the topic's section. Writes nothing."""

    @abstractmethod
    def review(self, settings: Settings) -> None:
        """Check the declared topic. Writes nothing."""

    def prepare(self, settings: Settings) -> None:
        """Change the lake so that the section can be applied."""
        return


class Initialization(Course):
    """The course of ``init``, which creates a topic or repeats its setup."""

    _new_topic: str | None = None

    def draft(self, request: SetupRequest) -> Section:
        """Derive the section, or recall it if the request is a repetition."""
        store = self.store
        request = store.recall(request)
        derive = functools.cache(lambda: self.derive(request))
        section = store.find_repetition(request, derive)
        self.is_repeated = section is not None
        if section is None:
            if not store.has_session:
                # The questions about files are settled before Spark starts.
                derive()
            if not request.dry_run:
                self._require_unused(request.topic)
            if store.has_session or not request.dry_run:
                self._new_topic = request.topic
            section = derive()
        self.properties = store.remember(request, section)
        return section

    def _require_unused(self, topic: str) -> None:
        lake = self.store.open_lake()
        is_taken = self.store.existing or has_topic(lake, topic)
        if is_taken or (list_orphans(lake, topic) and not has_inheritance(lake, topic)):
            raise InvalidRequest(
                f"{topic} is set up differently already.",
                effect=NOTHING_WRITTEN,
                fix=f"Choose another name, or add {spell_option('replace')} to make these changes, load the source"
                " again and replace the published rows.",
                name="TOPIC_ALREADY_EXISTS",
            )

    def review(self, settings: Settings) -> None:
        """Check that a new topic can be created."""
        if self._new_topic is not None:
            check_creation(self.store.open_lake(), self._new_topic, settings.topics[self._new_topic])


@dataclass(frozen=True)
class SetupPlan:
    """What a setup will write.

    Attributes:
        settings: The configuration with the topic's declaration.
    """

    request: SetupRequest
    course: Course
    section: Section
    settings: Settings


def preview_plan(plan: SetupPlan) -> TransformPreview | None:
    """In a dry run of ``init``, show the result of the source's transform, if it has one."""
    request = plan.request
    if not request.dry_run or request.source.transform is None:
        return None
    table = kept_options.find_source(request, kept_options.list_sources(plan.section)) or request.source_table
    source = parse_source(table, "init", request.folder)
    keys = split_names(request.choices.key_columns)
    return preview_transform(source, request.topic, lambda: plan.course.start_spark(request), keys=keys)


def plan_setup(request: SetupRequest, course: Course) -> SetupPlan:
    """Settle a topic's section, and check it. Writes nothing.

    Raises:
        InvalidRequest: The source cannot be sampled, a choice is missing, or the topic is set up differently already.
    """
    course.resume(request)
    request = _add_earlier_settings(request, course.store)
    try:
        section = course.draft(request)
    except InvalidRequest as error:
        if (source_table := correct_kind(request.source_table, error)) is None:
            raise
        return plan_setup(replace(request, source_table=source_table), course)
    if (after := _choose_after(request, course)) is not None:
        section = lookups.add_after(section, after)
        course.properties |= course.store.remember_after(after, course.properties)
    settings = course.store.declare(request, section, is_repeated=course.is_repeated)
    if table := kept_options.find_source(request, kept_options.list_sources(section)):
        source = parse_source(table, "init", request.folder)
        kept = source.SETTINGS if course.is_repeated else course.kept_options
        course.properties |= source.record_setup(request.source_table, kept=kept)
    if course.guessed_key and not course.is_repeated and "directory" in request.source_table:
        course.properties[GUESSED_KEY_COLUMNS] = ",".join(course.guessed_key)
    course.review(settings)
    return SetupPlan(request, course, section, settings)


def _choose_after(request: SetupRequest, course: Course) -> Sequence[str] | None:
    """Check the topics that the user has named, or else keep and propose some."""
    store = course.store
    declared = store.list_declared()
    given = lookups.parse_names(request.after)
    if given is None:
        return lookups.settle_after(
            request.topic,
            course.lookups,
            course.dialog,
            earlier=store.recall_after(request.topic),
            declared=declared,
            is_repeated=course.is_repeated,
        )
    if not set(given) <= {*declared, request.topic}:
        lake = store.open_lake()
        require_known(request.topic, given, [*declared, *(lake.list_topics() if lake.is_lake() else ())])
    return given


def _add_earlier_settings(request: SetupRequest, store: Store) -> SetupRequest:
    """Add the topic's earlier settings, which ``--history`` and ``--soft-delete`` respect, and settle those two."""
    earlier = dict(flatten_table(store.existing.get("settings", {})))
    has_history = request.history or history_setup.needs_tracked_columns(request.settings)
    are_needed = request.start_over or (store.has_session and (has_history or soft_deletes.SETTING in request.settings))
    if are_needed and (topic := open_existing(store.open_lake(), request.topic)) is not None:
        earlier = {**topic.settings, **earlier}
    if request.infers_flag_type is None:
        settings, is_open = source_flag.recall_type(request.settings, earlier)
        request = replace(request, settings=settings, infers_flag_type=is_open)
    added = choose_for_history({**store.read_defaults(), **earlier}) if request.history else {}
    return replace(request, settings={**added, **request.settings}, earlier_settings=earlier)


def apply_setup(plan: SetupPlan) -> None:
    """Write the topic and its configuration. After an interruption, the same request plans the rest."""
    course = plan.course
    lake = course.store.open_lake()
    name = plan.request.topic
    course.prepare(plan.settings)
    if name in plan.settings.topics:
        declarations = plan.settings.select_topics(name)
        if plan.settings.file is not None:
            # An invalid declaration must not end up in the file.
            apply_declarations(lake, declarations, dry_run=True)
            course.store.save()
        apply_declarations(lake, declarations, dry_run=False)
    topic = lake.open_registered(name)
    stored = topic.properties
    if not course.properties.items() <= stored.items():
        table_properties.require_writable(name, stored)
        table_properties.change(lake.spark, topic.bronze, course.properties)
    has_vectors = all(topic.config.is_set(name) and topic.config.flag(name) for name in ALL_VECTORS)
    if plan.request.deletion_vectors and not has_vectors and course.is_repeated:
        configure_topic(topic, ALL_VECTORS)
