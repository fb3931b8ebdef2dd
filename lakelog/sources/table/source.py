"""A Delta source: parse its settings, and pass them to the modules that read it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.names import TableRef, resolve_root
from lakelog.model.results import Taken
from lakelog.model.topic_log import TopicLog
from lakelog.sources.protocol import Backlog, ProgressCallback, Removed, ignore_progress
from lakelog.sources.remainder import Remainder
from lakelog.sources.table import guesses, pending
from lakelog.sources.table.commits import are_due_to_pass, classify_commits
from lakelog.sources.table.lineage import get_table_id
from lakelog.sources.table.position import (
    find_consumed_version,
    find_position,
    get_version,
    read_last_entry,
    report_versions,
    select_pending,
)
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings
from lakelog.storage import tables
from lakelog.storage.deltars.stores import explain_unreadable
from lakelog.storage.deltars.table import Table
from lakelog.storage.location import resolve_local_path

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.context import TopicContext
    from lakelog.comparison.differences import Differences
    from lakelog.sources.replay import Replay
    from lakelog.sources.sample import Sampler


@dataclass(frozen=True)
class TableSource(TableSettings):
    """A Delta table whose rows are each appended once, in the order of its commits."""

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> TableSource:
        """Build a source from its table in lakelog.toml."""
        if settings.get("removed_rows", IGNORE) not in (IGNORE, DELETE):
            raise InvalidConfig(
                f"{where}.removed_rows must be {IGNORE} or {DELETE}, got {settings['removed_rows']!r}.",
                setting=f"{where}.removed_rows",
            )
        return cls(**{**settings, "table": resolve_root(settings["table"], folder)})

    def create_sampler(self, topic: str, start_spark: Callable[[], SparkSession]) -> Sampler[Any]:
        """Return the sampler of its schema and rows."""
        from lakelog.sources.table.sampling import TableSampler

        return TableSampler(self, topic, start_spark)

    @property
    def delta_table(self) -> TableRef:
        """The table."""
        return self.ref

    def record_setup(self, given: Collection[str], *, kept: Collection[str]) -> dict[str, str]:
        """Record that ``removed_rows`` is no guess, unless it is only kept from an earlier setup."""
        is_new = "removed_rows" in given or "removed_rows" not in kept
        return guesses.record_origin(self, guesses.CONFIRMED) if is_new and self.removed_rows else {}

    def explain_differences(self, topic: TopicContext, differences: Differences) -> list[str]:
        """Name ``removed_rows`` if the differing keys have left the table."""
        from lakelog.sources.table.old_job import explain_removed_keys

        return explain_removed_keys(topic, self, differences.table, differences.rows)

    def open_replay(self, topic: TopicContext) -> Replay:
        """Return the table's versions."""
        from lakelog.sources.table.replay import TableReplay

        return TableReplay(topic, self)

    def check(self, topic: TopicContext) -> None:
        """Check that the table exists and that its history reaches back to the read position."""
        find_position(topic, self)

    def find_backlog(self, topic: TopicContext) -> Backlog | None:
        """Count the later versions that changed rows, if the table is local and was loaded before."""
        table = self._open_locally(topic.log.spark)
        last = None if table is None else read_last_entry(topic, self)
        if table is None or last is None or table.id != get_table_id(last):
            return None
        count = table.version - (find_consumed_version(self, last) or 0)
        later = classify_commits(None, self.ref, table.history(count) if count > 0 else []).values()
        if len(later) != count or are_due_to_pass(self, later):
            return None
        versions = select_pending(self, later)
        return Backlog(len(versions), None, report_versions(topic.name, self, [], get_version(last)))

    def pin(self, start_spark: Callable[[], SparkSession]) -> TableSource:
        """Limit the source to the versions that the table has now."""
        table = self._open_locally(None)
        version = tables.read_latest_version(start_spark(), self.ref) if table is None else table.version
        return replace(self, pinned=version)

    def find_remainder(self, topic: TopicContext) -> Remainder:
        """Find what a first load would read."""
        from lakelog.sources.table.remainder import find_table_remainder

        return find_table_remainder(topic, self)

    def select_expired(self, log: TopicLog, entries: Sequence[LedgerRow]) -> list[LedgerRow] | None:
        """Select the loads with versions that can no longer be read."""
        from lakelog.sources.table.remainder import select_expired_versions

        return select_expired_versions(log.spark, self, entries)

    def judge_removed(self, log: TopicLog, entries: Sequence[LedgerRow]) -> Removed:
        """Look for a RESTORE of the table that has taken back one of the versions."""
        return pending.judge_removed(log, self, entries)

    def list_waiting(self, log: TopicLog) -> dict[str, int]:
        """Return the newest version."""
        return pending.list_waiting(log, self)

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Return the id and version of a local table, or the newest commit of another if there is a session."""
        if (table := self._open_locally(spark)) is not None:
            return f"{table.id} {table.version}" if self.pinned in (None, table.version) else None
        if spark is None:
            return None
        (newest,) = tables.read_history(spark, self.ref, 1)
        return f"{newest['version']} {newest['timestamp']}" if self.pinned in (None, newest["version"]) else None

    def _open_locally(self, spark: SparkSession | None) -> Table | None:
        path = self.ref.path
        if path is None or resolve_local_path(spark, path) is None or explain_unreadable(path):
            return None
        return Table(self.ref)

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new versions."""
        from lakelog.sources.table.loading import ingest

        return ingest(topic, self, on_progress=on_progress)
