"""The course of ``init --replace``: an edit of the topic's section, followed by a backfill."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from lakelog.api.operations.topics.declarations import check_creation
from lakelog.backfill.backfill import backfill_topic, complete_switch
from lakelog.backfill.successor import BackfillOptions
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, NotFound
from lakelog.metadata.tail import scan_log_end
from lakelog.model.hints import name_invocation, spell_command
from lakelog.project.settings import Settings
from lakelog.setup import kept_options
from lakelog.setup.existing_topic import complete_section, has_inheritance, list_orphans, open_existing
from lakelog.setup.replaced_section import SectionEdit
from lakelog.setup.setup_plan import Course, Section, Store
from lakelog.setup.topic_setup import Dialog, SetupRequest
from lakelog.sources import checkouts, loaded_with

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.model.results import Backfilled


class Replacement(Course):
    """Changes what the request names, keeps the rest of the section, and builds the topic again.

    Attributes:
        result: The result of the backfill. None if there was no topic or table to replace.
    """

    _request: SetupRequest

    def __init__(self, store: Store, dialog: Dialog, *, lost_rows: str | None = None) -> None:
        super().__init__(store, dialog)
        self.result: Backfilled | None = None
        self._lost_rows = lost_rows
        self._topic: TopicContext | None = None
        self._has_predecessor = False
        self._has_known_source = False

    def resume(self, request: SetupRequest) -> None:
        """Complete the switch of an interrupted attempt."""
        if not request.dry_run:
            complete_switch(self.store.open_lake(), request.topic)

    def draft(self, request: SetupRequest) -> Section:
        """Edit the section. Inferred types follow a new sample if the edit can change columns, or is empty."""
        self._request = request
        lake = self.store.open_lake()
        topic = self._topic = open_existing(lake, request.topic)
        self._has_predecessor = bool(topic or has_inheritance(lake, request.topic) or list_orphans(lake, request.topic))
        existing = self.store.recall_section(request)
        if topic is not None:
            existing = complete_section(topic.log, existing)
        if "key" not in existing or "value" not in existing:
            section = {**existing, **self.derive(request)}
            self.properties = self.store.remember(request, section)
            return section
        earlier = self._choose_source(existing)
        self._has_known_source = earlier is not None
        edit = SectionEdit(request, existing, earlier)
        has_records = topic is not None and any(scan_log_end(topic.log).ends().values())
        derived = None
        if edit.needs_sample() or not (has_records or edit.is_declared_in_full()):
            derived = self.derive(edit.complete_request())
        elif edit.is_empty() and not edit.is_declared_in_full():
            # The input may have been corrected. If it is gone instead, the backfill keeps the rows.
            with contextlib.suppress(InvalidRequest, NotFound):
                derived = self.derive(edit.complete_request())
        section = edit.apply(derived)
        self.kept_options = edit.source.keys() - request.source_table.keys()
        self.properties = self.store.remember(request, section)
        return section

    def _choose_source(self, existing: Section) -> dict[str, Any] | None:
        """Return the source that the request edits: that at its location, or else the only one, which then moves."""
        request = self._request
        sources = kept_options.list_sources(existing)
        found = kept_options.find_source(request, sources)
        if found is not None or len(sources) < 2:
            return found or next(iter(sources), None)
        raise InvalidRequest(
            f"{request.topic} has several sources, and none of them is {request.source}.",
            effect=NOTHING_WRITTEN,
            fix=f"Name one of them, or edit the section and run `{spell_command('backfill', request.topic)}`.",
        )

    def review(self, settings: Settings) -> None:
        """Check the declaration, and ask for a confirmation. The backfill checks the rest."""
        request = self._request
        check_creation(self.store.open_lake(), request.topic, settings.topics[request.topic])
        if self._topic is not None and not self._has_known_source:
            self._require_same_mapping(self._topic, settings)
        if self._has_predecessor and not request.dry_run:
            self.dialog.confirm_deletion(
                f"Load the sources of {request.topic} again, and replace its rows with the result."
            )

    def _require_same_mapping(self, topic: TopicContext, settings: Settings) -> None:
        """Stop if the rows were loaded with an option that neither the request nor a section has, such as a hash."""
        sources = checkouts.keep_identities(topic, settings.sources[topic.name])
        for change in loaded_with.list_changes(topic, sources) + loaded_with.list_changes_of_removed(topic, sources):
            is_declined = change.option == "delete_when" and self._request.choices.delete_when is not None
            if change.after is None and not (is_declined or change.is_of_reading):
                raise InvalidRequest(
                    f"{topic.name}: {change.describe()}.",
                    effect=NOTHING_WRITTEN,
                    fix=f"Add it to {name_invocation()}. To do without it, declare the topic and backfill it.",
                )

    def prepare(self, settings: Settings) -> None:
        """Save the section first, so that ``backfill`` can continue after a stop."""
        request = self._request
        if not self._has_predecessor:
            return
        self.store.save()
        options = BackfillOptions(lost_rows=self._lost_rows, confirm=request.loses_history)
        lake = self.store.open_lake()
        self.result = backfill_topic(lake, settings, request.topic, options, properties=self.properties)
