"""Replace a topic, as ``init --replace`` does.

The topic is deleted and created again, and leaves its settings to the new one as an `Inheritance`. The published table
is not touched. The new topic takes it over in one commit, once it has loaded its sources (see
`api.operations.topics.reloading`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api.operations.topics import inheritance, lifecycle
from lakelog.api.operations.topics.declarations import check_creation
from lakelog.api.operations.topics.inheritance import Inheritance
from lakelog.api.operations.topics.starting_over import build_erasure_properties
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.latest.erasure import erased_keys
from lakelog.latest.erasure.erased_inputs import has_unrecorded_limits
from lakelog.latest.views import find_reader_view
from lakelog.log import ledger
from lakelog.metadata.adoption import Takeover
from lakelog.metadata.pause import parse_pause
from lakelog.model import config
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.hints import spell_option
from lakelog.model.names import TableRef
from lakelog.model.records import Types
from lakelog.model.targets import HISTORY, TARGETS
from lakelog.model.text import format_count
from lakelog.model.topic_properties import (
    COPIED,
    FORMER_COLUMNS,
    PREDECESSORS,
    RELOADING,
    STATED,
    TAKEOVER,
    Operation,
    select_kept,
)
from lakelog.project.settings import Settings
from lakelog.publishing import ownership, publish, target
from lakelog.publishing.state import read_table_state
from lakelog.setup import kept_options, lost_periods
from lakelog.setup.kept_settings import ORDERING, keep_settings
from lakelog.setup.lost_input import LostInput
from lakelog.setup.topic_setup import Dialog, SetupRequest
from lakelog.sources.configured import parse_source
from lakelog.storage import frames, table_properties, tables

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic

JSON_NAME = re.compile(r"\.(nd)?jsonl?(\.\w+)?$", re.IGNORECASE)


def has_topic(lake: BaseLake, topic: str) -> bool:
    """Return whether a topic exists and is not halfway through a replacement, in a lake that may not exist yet."""
    is_listed = lake._context.is_lake() and topic in lake.topics()
    return is_listed and inheritance.find_interrupted(lake._context, topic) is None


def describe_earlier(lake: BaseLake, topic: str) -> Inheritance:
    """Return all that a topic has, or what an interrupted replacement has saved of it. It is empty for a new name."""
    if has_topic(lake, topic):
        return _describe(lake.topic(topic))
    return inheritance.find_interrupted(lake._context, topic) or Inheritance()


class Replacement:
    """What has a topic's name already, which may be nothing. Call the methods in their order.

    Args:
        existing: The topic's section of lakelog.toml, or an empty mapping.

    Attributes:
        old: All that the topic has, or what an interrupted replacement has saved of it.
    """

    def __init__(self, lake: BaseLake, request: SetupRequest, dialog: Dialog, existing: Mapping[str, Any]) -> None:
        self._lake = lake
        self._request = request
        self._dialog = dialog
        self._existing = existing
        self._name = request.topic
        self._topic = lake.topic(self._name) if has_topic(lake, self._name) else None
        self._interrupted = inheritance.find_interrupted(lake._context, self._name)
        self.old = _describe(self._topic) if self._topic else self._interrupted or Inheritance()
        self._owned = ownership.list_owned(self._topic.log) if self._topic else []
        self._orphans = {} if self._owned or self._interrupted else self._find_orphans()
        self._orphan_claim = self._claim_orphans()
        self._sources = kept_options.list_sources(existing)
        self._source = kept_options.find_source(request, self._sources)
        self._kept_options: set[str] = set()
        self._stored: Mapping[str, str] = {}
        self._lost: LostInput | None = None

    @property
    def _published(self) -> list[TableRef]:
        return [*self._orphans, *(table for _, table in self._owned)]

    def _find_orphans(self) -> dict[TableRef, str]:
        """Find the default tables that a deleted topic of this name has left, each with the id of that topic."""
        orphans = {}
        for kind in TARGETS:
            table = target.resolve(self._lake.spark, self._lake.root, self._name, "true", kind)
            state = None if table is None else read_table_state(self._lake.spark, table)
            if table is not None and state and state.cursor and state.cursor.topic == self._name:
                orphans[table] = state.cursor.uuid
        return orphans

    def _claim_orphans(self) -> dict[str, str]:
        """Return the properties that take over those tables."""
        if not self._orphans:
            return {}
        columns = [name for table in self._orphans for name in tables.read(self._lake.spark, table).columns]
        return {
            PREDECESSORS: " ".join(dict.fromkeys(self._orphans.values())),
            FORMER_COLUMNS: json.dumps(list(dict.fromkeys(columns))),
        }

    def _list_deleted(self) -> list[str]:
        return [
            *([f"the topic {self._name} with all its records and snapshots"] if self._topic else []),
            *(f"the rows of {table}" for table in self._published),
            *([f"the choices in [topics.{self._name}]"] if self._existing else []),
        ]

    def require_allowed(self) -> None:
        """Raise `InvalidRequest` if there is something to replace, and the user has not asked for that."""
        if (found := self._list_deleted()) and not (self._request.start_over or self._request.dry_run):
            raise InvalidRequest(
                f"{self._name} is set up differently already.",
                effect=NOTHING_WRITTEN,
                fix=f"Choose another name, or add {spell_option('replace')} to replace {' and '.join(found)}, and load"
                " the source again.",
                name="TOPIC_ALREADY_EXISTS",
            )

    def complete_request(self) -> SetupRequest:
        """Return the request with the options of the source that are kept, because they affect the sample."""
        stated = STATED.read(self.old.properties)
        completed = kept_options.keep_options(self._request, self._dialog, self._source or {}, stated)
        self._kept_options = completed.source_table.keys() - self._request.source_table.keys()
        return completed

    def complete_section(self, derived: dict[str, Any]) -> dict[str, Any]:
        """Return the derived section with the settings and the other sources that are kept."""
        if not self.old.uuid and not self._existing:
            return derived
        kept = keep_settings(self._request, derived, self._existing, self.old, had_gaps=self._has_read_gaps())
        self._stored = kept.stored
        (source,) = derived["sources"]
        if self._source is None:
            for item in self._sources:
                location = parse_source(item, "init", self._request.folder)
                self._dialog.warn(f"The source {location} is removed, with its options.")
            return kept.section
        kept_options.warn_of_dropped(self._dialog, self._source, source)
        return {**kept.section, "sources": [source if item is self._source else item for item in self._sources]}

    def _has_read_gaps(self) -> bool:
        """Return whether the topic's source is Kafka, or has delivered only JSON files. Both may omit a column."""
        source = self._request.source
        if source.KIND != "directory" or self._topic is None:
            return source.KIND == "kafka"
        names = ledger.read_entries(self._topic.log, *source.identities)
        return bool(names) and all(JSON_NAME.search(name) for name in names)

    def record_options(self, derived: Mapping[str, Any]) -> dict[str, str]:
        """Return the property that tells the next replacement which options came from this command."""
        stated = kept_options.list_stated(derived["sources"][0], self._kept_options)
        return {STATED: " ".join(stated)} if stated else {}

    def review(self, settings: Settings) -> list[str]:
        """Check that the new topic can be created and published, and warn of what it will lack. Writes nothing.

        Returns:
            The loaded files that the sources no longer have.
        """
        declared = settings.topics[self._name]
        texts = config.parse({**self._stored, **declared.settings})
        check_creation(self._lake, self._name, replace(declared, settings=texts))
        # The user has just chosen these, or they describe the sample.
        chosen = (config.INFERRED, *ORDERING, *self._request.settings)
        for name, text in self.old.settings.items():
            if name not in chosen and texts.get(name) != text:
                outcome = f"becomes {texts[name]}" if name in texts else "no longer applies"
                self._dialog.warn(f"The setting {name}={text} {outcome}.")
        if pause := parse_pause(self._name, self.old.properties):
            self._dialog.warn(f"The topic stays {pause.describe()}")
        history_table = self._find_history_table(texts)
        if history_table is not None and history_table in self._orphans:
            lost_periods.review_orphan(self._lake.spark, history_table, self._request, self._dialog)
        if self._topic is None:
            return []
        if TAKEOVER in self.old.properties:
            self._dialog.warn(
                f"{self._name} has adopted a table. Loading the source again can lose manual edits, and the values of"
                " kept and insert-only columns. To start again from the table's rows instead, repeat adopt with"
                f" {spell_option('replace')}."
            )
        self._require_publishable(self._topic, declared, texts)
        lost = LostInput(self._topic, settings.sources[self._name])
        self._lost = lost
        for warning in lost.warnings:
            self._dialog.warn(warning)
        if erased_warning := _describe_erased_keys(self._topic, self.old.properties):
            self._dialog.warn(erased_warning)
        lost_periods.review_history(self._topic.log, lost.count_periods, history_table, self._request, self._dialog)
        return lost.files

    def _find_history_table(self, texts: Mapping[str, str]) -> TableRef | None:
        """Return the existing history table that a topic with these settings would write again, if there is one."""
        lake = self._lake
        setting = config.TopicConfig(texts, lake._context.table.defaults()).text(HISTORY.setting)
        wanted = target.resolve(lake.spark, lake.root, self._name, setting, HISTORY)
        return next((table for table in self._published if target.is_same(table, wanted)), None)

    def _require_publishable(self, topic: Topic, declared: TopicDeclaration, texts: Mapping[str, str]) -> None:
        types = Types(
            frames.parse_type(topic.spark, str(declared.key), what="key"),
            frames.parse_type(topic.spark, str(declared.value), what="value"),
        )
        planned = replace(topic.log, types=types, config=config.TopicConfig(texts, topic.lake_defaults()))
        for owner, table in self._owned:
            aimed = planned.aim_at(owner.target)
            if target.is_same(table, target.locate(aimed)):
                former = FORMER_COLUMNS.read(ownership.build_succession(topic.log, {}))
                publish.require_publishable(aimed, table, ownership.Predecessor(topic.uuid, former, {}))

    def make_room(self, properties: Mapping[str, str]) -> None:
        """Ask for confirmation, and delete the old topic. The new one will inherit from it, and get ``properties``."""
        context = self._lake._context
        if found := self._list_deleted():
            until = " The published table keeps its rows until then." if self._published else ""
            if self._topic and (view := find_reader_view(self._topic.log)):
                until = f" The view {view} is empty until then."
            self._dialog.confirm_deletion(
                f"Replace {' and '.join(found)}. The next run loads only what the source still has.{until}"
            )
        if not (self._topic or self._interrupted or self._orphan_claim):
            return
        inherited = _pass_on(self._topic) if self._topic else dict(self.old.properties)
        inherited.pop(STATED, None)
        if self._published:
            inherited[RELOADING] = "true"
        if not context.is_lake():
            context.table.create()
        table_properties.require_writable(context.root, context.table.require_lake())
        inherited |= {**self._orphan_claim, **(self._lost.hand_over() if self._lost else {}), **properties}
        inheritance.store(context, self._name, replace(self.old, settings=self._stored, properties=inherited))
        if self._topic is None:
            lifecycle.remove_remains(context, self._name)
        else:
            lifecycle.delete_topic(context, self._name, dry_run=False, is_replaced=True)


def _describe(topic: Topic) -> Inheritance:
    context = topic._context
    return Inheritance(
        uuid=topic.uuid,
        partitions=topic.partitions,
        settings=context.settings,
        comments=context.comments,
        properties=context.properties,
        is_copy=COPIED in context.properties,
    )


def _describe_erased_keys(topic: Topic, properties: Mapping[str, str]) -> str | None:
    """Return the warning about what a reload does to the topic's erased keys, or None if it has none."""
    count = erased_keys.count_erased(topic.log, properties)
    if not count:
        return None
    summary = f"{topic.name} has {format_count(count, 'erased key')}."
    if has_unrecorded_limits(topic.log, erased_keys.list_lineage(topic.log, properties)):
        return (
            f"{summary} Erasures by release 0.6.0 or earlier did not record which input had been read, so the reload"
            " may bring their keys back. Any erased key may return if the key gets other columns. Remove the keys"
            " from the source first, or erase them again after the next run."
        )
    return (
        f"{summary} Their old records stay out, unless the key gets other columns. In that case, erase them again"
        " after the next run."
    )


def _pass_on(topic: Topic) -> dict[str, str]:
    """Return the kept properties, and those that give a successor the published table, adoption and erased keys."""
    topic.refresh()
    stored = topic._context.properties
    properties = select_kept(Operation.REPLACE, stored) | ownership.build_succession(topic.log, {})
    if takeover := Takeover.parse(stored):
        properties |= takeover.restart().to_property()
    return properties | build_erasure_properties(topic._context)
