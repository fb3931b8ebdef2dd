"""Read the records that the planner has chosen for some versions. See `planning`."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import LakelogError, NotFound, Refused
from lakelog.metadata.published_table import is_enabled
from lakelog.model import history_settings
from lakelog.model.config import HISTORY_TABLE, TopicConfig
from lakelog.publishing.adoption import is_on_trial
from lakelog.sources.table import input_keys
from lakelog.sources.table.appends import VERSION, list_file_names, read_appends
from lakelog.sources.table.changes import build_records, drop_erased, select_new_rows
from lakelog.sources.table.deliveries import describe_versions
from lakelog.sources.table.facts import VersionFacts
from lakelog.sources.table.planning.plan import Plan, Rows
from lakelog.sources.table.planning.restores import Restore
from lakelog.sources.table.planning.versions import VersionPlanner
from lakelog.sources.table.position import TablePosition, advise_reload
from lakelog.sources.table.reverted import drop_reverted_events
from lakelog.sources.table.settings import DELETE, TableSettings
from lakelog.storage import change_feed, history, tables
from lakelog.storage.errors import find_missing_file

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


class Records(NamedTuple):
    """A plan, and its records.

    Attributes:
        rows: None if no row changed, which unlike an empty batch cannot fail a suite.
        removed: The key columns of the removed rows, which bypass the source's transform.
        is_final: The ``rows`` are tombstones for the topic. Neither the transform nor the mapping applies to them.
    """

    plan: Plan
    rows: DataFrame | None = None
    removed: DataFrame | None = None
    is_final: bool = False


@dataclass(frozen=True)
class VersionReader:
    """Reads the versions after a position."""

    topic: TopicContext
    source: TableSettings
    position: TablePosition
    confirmation: str = ""

    @contextlib.contextmanager
    def open(self, versions: Sequence[int], *, restore: Restore | None) -> Iterator[Records]:
        """Yield the records of consecutive appends, or of one other version, to a block that appends them.

        See `VersionPlanner` for the arguments.

        Raises:
            Refused: The version cannot be read (SOURCE_REWRITTEN), or its files were vacuumed (SOURCE_EXPIRED).
        """
        facts = VersionFacts(self.topic, self.source, self.position, versions[0])
        planner = VersionPlanner(
            topic=self.topic.name,
            source=self.source,
            position=self.position,
            versions=versions,
            facts=facts,
            confirmation=self.confirmation,
            restore=restore,
            keeps_history=_needs_each_version(self.topic.config),
            is_trial=is_on_trial(self.topic.log, self.topic.properties),
        )
        with contextlib.ExitStack() as settings:
            try:
                with change_feed.translate_missing_files(self.source.ref):
                    plan = planner.plan()
                if plan.has_tombstones and self.source.transform is not None:
                    records = self._read_around_transform(plan, facts)
                else:
                    records = Records(plan, self._read(plan, facts, settings))
            except NotFound as error:
                raise _build_expired_error(self.topic, self.source, versions[0], error.problem) from error
            with _translate_expired_files(self.topic, self.source, plan.versions[-1]):
                yield records

    def deliver(self, rows: DataFrame, records: Records) -> Any:
        """Return the named rows of some records as an append takes them."""
        source = self.source
        versions = records.plan.versions
        keeps_keys = source.removed_rows == DELETE
        name = self.topic.log.live_name
        describe = describe_versions(name, source, self.position.commits, versions[-1])
        deliver = functools.partial(source.deliver, name, rows, describe, keeps_keys=keeps_keys)
        if source.transform is None or len(versions) > 1:
            return deliver(may_split=True)
        (version,) = versions
        keep_rows = None
        is_reload = version in self.position.rewrites and source.reload_without_feed
        # The reload of a table of current rows is named after the newest version, which may be an append.
        is_reload |= records.plan.span is not None and records.plan.span.drops_erased
        if not self.position.is_whole_read(version) and (is_reload or self.position.commits[version].is_overwrite):
            keep_rows = functools.partial(drop_erased, self.topic, mapping=source.mapping)
        return deliver(name=source.name_version(version), keep_rows=keep_rows, removed=records.removed)

    def _read_around_transform(self, plan: Plan, facts: VersionFacts) -> Records:
        """Keep the removed keys apart. The function is not called for nothing, which many functions do not expect."""
        assert plan.span is not None
        with change_feed.translate_missing_files(self.source.ref):
            added = facts.read_changes(plan.span).added
            removed = facts.find_tombstones(plan.span)
            assert removed is not None
            if added.isEmpty():
                return Records(plan, input_keys.build_tombstones(removed, self.topic.types), is_final=True)
        return Records(plan, added, input_keys.select_inputs(removed))

    def _read(self, plan: Plan, facts: VersionFacts, settings: contextlib.ExitStack) -> DataFrame | None:
        if plan.rows is Rows.NONE:
            return None
        if plan.rows is Rows.TABLE:
            table = facts.read_table(plan.versions[0])
            if self.position.taken is not None:
                return table
            return drop_reverted_events(self.topic, self.source, self.position, table, plan.versions[0])
        if plan.rows is Rows.APPENDED:
            rows = read_appends(self.topic.spark, self.source.ref, self.position, plan.versions, settings)
            return facts.drop_erased(rows.drop(VERSION)) if rows is not None and plan.drops_erased else rows
        with change_feed.translate_missing_files(self.source.ref):
            if plan.rows is Rows.WRITTEN:
                written = facts.read_written()
                return facts.drop_erased(written) if plan.drops_erased else written
            assert plan.span is not None
            changes = facts.read_changes(plan.span)
            if plan.rows is Rows.NEW:
                return select_new_rows(changes)
            return build_records(changes, facts.find_tombstones(plan.span) if plan.has_tombstones else None)


def _needs_each_version(config: TopicConfig) -> bool:
    """Return whether a reload must stop at each rewrite, to give its rows their periods.

    ``history.keep`` alone does not count: topics of earlier releases rely on a reload to skip a corrected overwrite.
    """
    return config.flag(history_settings.TIME) or is_enabled(config.text(HISTORY_TABLE))


def _build_expired_error(topic: TopicContext, source: TableSettings, version: int, cause: str) -> Refused:
    return Refused(
        f"{topic.name}: the changes in version {version} of {source} can no longer be read, because its files have"
        f" expired. {cause}",
        effect="This version was not written.",
        fix=advise_reload(),
        name="SOURCE_EXPIRED",
        source=str(source),
    )


@contextlib.contextmanager
def _translate_expired_files(topic: TopicContext, source: TableSettings, version: int) -> Iterator[None]:
    """Raise SOURCE_EXPIRED if the block misses a file that the version had and the table no longer has.

    VACUUM has removed such a file. One that the table still lists may come back, and keeps its error.
    """
    try:
        yield
    except LakelogError as error:
        if missing := find_missing_file(error.__cause__):
            earlier = list_file_names(history.read_pinned(topic.spark, source.ref, version))
            if missing.rpartition("/")[2] in earlier - list_file_names(tables.read(topic.spark, source.ref)):
                raise _build_expired_error(topic, source, version, f"{missing} is missing.") from error
        raise
