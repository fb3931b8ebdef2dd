"""The rows of a Delta table as a `Replay`. A row's place is the version that wrote its file.

That version is estimated from the file's modification time. The rows before a position are exact, because they are
read by time travel.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.source_positions import TableVersion
from lakelog.metadata.tail import read_log_end
from lakelog.model.spark_functions import F
from lakelog.sources.append import try_record
from lakelog.sources.replay import ONLY_PARTITION, Part, Position, Replay
from lakelog.sources.table.commits import Kind, read_commits
from lakelog.sources.table.deliveries import describe_versions, read_by_version
from lakelog.sources.table.position import NO_VERSION, read_last_entry
from lakelog.sources.table.settings import TableSettings
from lakelog.storage import tables
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext

# The number of versions that are told apart. A job that is further behind needs a stated position.
MAX_VERSIONS = 1000


class TableReplay(Replay):
    """The versions of a table."""

    OPTION = "starting_version"
    MEANING = "the first version that the job has not applied"

    def __init__(self, topic: TopicContext, source: TableSettings) -> None:
        self._topic = topic
        self._source = source
        self._epoch = read_log_end(topic.log).epoch
        with run_foreign_query(topic.spark):
            self._table_id = tables.read_table_id(topic.spark, source.ref)
        self._commits = read_commits(topic.spark, source.ref, MAX_VERSIONS)
        newest = max(self._commits)
        stated = source.starting_version
        self.start = {ONLY_PARTITION: 0}
        self.end = {ONLY_PARTITION: newest + 1}
        self.stated = None if stated is None else {ONLY_PARTITION: stated}
        self.is_started = read_last_entry(topic, source) is not None
        if stated is not None and not 0 <= stated <= newest + 1:
            raise InvalidConfig(
                f"{topic.name}: {self.OPTION} is {stated}, but {source} is at version {newest}.",
                effect=NOTHING_WRITTEN,
                fix=f"Give {self.MEANING}, from 0 to {newest + 1}.",
                setting=self.OPTION,
            )

    def read(self, before: Position) -> Iterator[Part]:
        """Yield the table as it was before a version."""
        last = before[ONLY_PARTITION] - 1
        if last < 0:
            return
        rows = read_by_version(self._topic.spark, self._source, self._commits, last)
        describe = describe_versions(self._topic.name, self._source, self._commits, last)
        records = self._source.deliver(self._topic.name, rows, describe)
        located = {
            "source_partition": F.lit(ONLY_PARTITION),
            "place": F.substring_index("src", "@v", -1).cast("bigint"),
        }
        yield Part(records, FileOptions(), lambda parsed: parsed.withColumns(located))

    def skip_to(self, position: Position) -> None:
        """Record a first read that ends before the position."""
        if position != self.start:
            version = position[ONLY_PARTITION] - 1
            commit = self._commits[version].fingerprint if version in self._commits else None
            entry = LedgerEntry(str(NO_VERSION), 0, self._table_id, more=TableVersion(version, commit=commit).encode())
            try_record(self._topic, SourceToken.of(self._source.identity, [entry]), self._epoch)

    def to_option(self, position: Position) -> int:
        """Return the version."""
        return position[ONLY_PARTITION]

    def is_rewrite(self, place: int) -> bool:
        """Return whether a version is anything but an append."""
        return place > 0 and place in self._commits and self._commits[place].kind is not Kind.APPEND

    def has_removals(self, first: int, before: Position) -> bool:
        """Return whether a version may have removed rows, and that would delete their keys."""
        if self._source.has_events:
            return False
        return any(
            first <= version < before[ONLY_PARTITION] and commit.may_remove_rows
            for version, commit in self._commits.items()
        )
