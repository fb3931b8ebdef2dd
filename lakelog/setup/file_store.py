"""Remember the setup of a topic in lakelog.toml, as the command line does."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.model.dependencies import AFTER, Dependencies
from lakelog.project.draft import ConfigDraft
from lakelog.project.settings import Settings
from lakelog.setup import init, kept_options, topic_setup
from lakelog.setup.setup_plan import Section, Store
from lakelog.setup.topic_setup import SetupRequest

if TYPE_CHECKING:
    from lakelog.api.binding.lake_context import LakeContext


class FileStore(Store):
    """A topic's section of lakelog.toml."""

    has_session = False

    def __init__(self, draft: ConfigDraft, topic: str, open_lake: Callable[[], LakeContext]) -> None:
        self.draft = draft
        self.open_lake = open_lake
        self.existing = draft.content.get("topics", {}).get(topic, {})

    def read_defaults(self) -> Mapping[str, Any]:
        """Return the file's ``[defaults]``."""
        return self.draft.settings.defaults

    def recall(self, request: SetupRequest) -> SetupRequest:
        """Keep the formats and the ordering of an existing section."""
        return topic_setup.recall_section(request, self.existing) if self.existing else request

    def recall_source(self, request: SetupRequest) -> dict[str, Any] | None:
        """Return the section's source at the request's location."""
        found = kept_options.find_source(request, kept_options.list_sources(self.existing))
        return request.override(found) if found and request.source.KIND in found else None

    def find_repetition(self, request: SetupRequest, derive: Callable[[], Section]) -> Section | None:
        """Compare the existing section with the derived section."""
        formats = request.source_table.get("decode", ())
        if self.existing and init.is_same_topic(
            self.existing, derive(), compare_value=bool(request.types), given_formats=formats
        ):
            return topic_setup.adjust_section(self.existing, derive(), request)
        return None

    def recall_section(self, request: SetupRequest) -> Section:
        """Return the file's section."""
        return dict(self.existing)

    def remember(self, request: SetupRequest, section: Section) -> dict[str, str]:
        """Return nothing, because the file has it all."""
        return {}

    def recall_after(self, topic: str) -> Sequence[str] | None:
        """Return the section's ``after``."""
        return self.draft.settings.after.get(topic, ()) if AFTER in self.existing else None

    def list_declared(self) -> Dependencies:
        """Return the ``after`` of the file's topics."""
        settings = self.draft.settings
        return {name: settings.after.get(name, ()) for name in settings.topics}

    def declare(self, request: SetupRequest, section: Section, *, is_repeated: bool) -> Settings:
        """Put the section into the draft of the file."""
        if not is_repeated or section != self.existing:
            self.draft.put("topics", request.topic, section, init.describe_section(section))
        return self.draft.settings

    def save(self) -> None:
        """Replace the file."""
        self.draft.write()
