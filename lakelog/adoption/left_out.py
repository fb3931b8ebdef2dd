"""Keep an adoption's list of the columns that are not compared. See `metadata.ignored_columns`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.metadata.ignored_columns import OPTION, IgnoredColumns, describe_reasons
from lakelog.model.hints import name_option
from lakelog.model.records import Types
from lakelog.publishing.adoption import ExistingTable
from lakelog.sources.protocol import Source
from lakelog.sources.volatile import preview_columns, propose_columns, store_columns

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


@dataclass
class LeftOut:
    """The list during one call of ``adopt``.

    Attributes:
        request: The value of ``--ignore-columns``.
        columns: The list, as far as this call has settled it.
    """

    existing: ExistingTable
    request: str | None
    columns: IgnoredColumns = field(init=False)

    def __post_init__(self) -> None:
        self.columns = IgnoredColumns()
        if self.request:
            # This rejects a wrong name before anything is written.
            self.columns = self._add_request(self.columns, self.existing.parse_types())

    def _add_request(self, columns: IgnoredColumns, types: Types) -> IgnoredColumns:
        return columns.add_request(self.request, types, self.existing.definition.schema.names)

    def preview(self, name: str, sources: Sequence[Source]) -> None:
        """Examine the sources of a topic that does not exist yet."""
        existing = self.existing
        found = preview_columns(existing.definition.spark, name, sources, existing.parse_types(), existing.order_by)
        self.columns = self.columns.add_proposals(found)

    def settle(self, topic: TopicContext, sources: Sequence[Source] = (), *, dry_run: bool = False) -> None:
        """Add the request and the proposals for these sources to a topic's list, and store it."""
        requested = self._add_request(IgnoredColumns.parse(topic.properties), topic.types)
        self.columns = propose_columns(topic, sources, requested)
        if not dry_run:
            store_columns(topic, self.columns)

    def complete(self, topic: TopicContext, sources: Sequence[Source]) -> None:
        """Finish the list of a new topic. It needs to know its table by now, for the defaults of the kept columns."""
        topic.refresh()
        # The search for the job's position has examined the sources, unless they need none.
        is_examined = IgnoredColumns.parse(topic.properties).is_proposed
        self.settle(topic, () if is_examined else sources)

    def describe(self) -> list[str]:
        """Return a note with the reason for each column, if there are any."""
        listed = ", ".join(f"{name} ({reason})" for name, reason in describe_reasons(self.columns.reasons).items())
        return [f"Not compared with the table: {listed}. {name_option(OPTION)} changes this list."] if listed else []
