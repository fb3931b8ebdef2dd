"""Find the read position of a Delta source, and the commits after it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.source_positions import (
    TableVersion,
)
from lakelog.metadata.commit_metadata import describe_commit
from lakelog.metadata.tail import read_log_end
from lakelog.model.hints import spell_option
from lakelog.model.results import Taken, TakenBatch
from lakelog.sources.moved import require_unmoved
from lakelog.sources.protocol import build_result
from lakelog.sources.table.commits import is_append, is_removal, is_unlabeled, needs_load
from lakelog.sources.table.guesses import KEPT_KEYS, find_due_warning
from lakelog.sources.table.settings import TableSettings
from lakelog.storage import tables
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from pyspark.sql import Row

    from lakelog.api.topic import Topic

# The position before the first load.
NO_VERSION = -1
EXTRA_HISTORY = 100


@dataclass(frozen=True)
class TablePosition:
    """The read position in a Delta source.

    Attributes:
        identity: The table's id.
        taken: The last consumed version, or None before the first load.
        versions: The later versions that may have records.
        epoch: The log epoch in which the position is valid. A restore rewinds it.
        rewrites: A description of each of those versions that is not known to be a plain append.
        unlabeled: Those among ``rewrites`` whose writer did not say whether it appended.
        commits: The rows of the history after ``taken``, by version.
        detail: The result of ``DESCRIBE DETAIL``.
        warned: What the source has warned of so far. See `guesses`.
    """

    identity: str
    taken: int | None
    versions: list[int]
    epoch: int
    rewrites: dict[int, str]
    unlabeled: Collection[int] = ()
    commits: Mapping[int, Row] = field(default_factory=dict)
    detail: Mapping[str, Any] = field(default_factory=dict)
    warned: Collection[str] = ()

    def is_whole_read(self, version: int) -> bool:
        """Return whether a pending version is loaded by reading all rows of the table."""
        return self.taken is None or version == 0

    def is_plain_append(self, version: int) -> bool:
        """Return whether a pending version is loaded by reading the files that it added."""
        return not self.is_whole_read(version) and version not in self.rewrites


def find_position(topic: Topic, source: TableSettings) -> TablePosition:
    """Find the versions of a table that are not in the log yet.

    Raises:
        NotFound: The table does not exist.
        Refused: The table was recreated or moved (SOURCE_REPLACED), or its history no longer reaches back to the read
            position (SOURCE_EXPIRED).
    """
    end = read_log_end(topic.log)
    with run_foreign_query(topic.spark):
        detail = tables.read_detail(topic.spark, source.ref)
    identity = str(detail["id"])
    last = read_last_entry(topic, source)
    if last is None:
        require_unmoved(
            topic, source, declared=source.declared, end=end, has_entry=lambda entry: entry.content == identity
        )
    elif last.content != identity:
        raise Refused(
            f"{topic.name}: {source} was recreated since it was last read.",
            effect=NOTHING_WRITTEN,
            fix=advise_reload(),
            name="SOURCE_REPLACED",
            expected=last.content,
            actual=identity,
            source=str(source),
        )
    newest = tables.read_latest_version(topic.spark, source.ref)
    consumed = find_consumed_version(source, last)
    if consumed is None:
        return TablePosition(identity, None, [newest], end.epoch, {})
    if consumed > newest:
        raise Refused(
            f"{topic.name}: {source} is at version {newest}, but the next version to read is {consumed + 1}.",
            effect=NOTHING_WRITTEN,
            fix="Correct starting_version, or load the table into a new topic.",
            name="SOURCE_REPLACED",
            expected=consumed,
            actual=newest,
            source=str(source),
        )
    # Read extra commits, because concurrent writers push the wanted ones further back in the history.
    commits = {
        int(row["version"]): row
        for row in tables.read_history(topic.spark, source.ref, newest - consumed + EXTRA_HISTORY)
    }
    newest = max(commits)
    wanted = range(consumed + 1, newest + 1)
    if any(version not in commits for version in wanted):
        raise Refused(
            f"{topic.name}: the history of {source} does not reach back to version {consumed + 1}.",
            effect=NOTHING_WRITTEN,
            fix=advise_reload(),
            name="SOURCE_EXPIRED",
            source=str(source),
        )
    versions = select_pending(topic, source, last, [commits[version] for version in wanted])
    rewrites = {version: describe_commit(commits[version]) for version in versions if not is_append(commits[version])}
    unlabeled = [version for version in rewrites if is_unlabeled(commits[version])]
    later = {version: commits[version] for version in wanted}
    return TablePosition(
        identity, consumed, versions, end.epoch, rewrites, unlabeled, later, detail.asDict(), _get_warned(last)
    )


def select_pending(topic: Topic, source: TableSettings, last: LedgerEntry | None, commits: Sequence[Row]) -> list[int]:
    """Select the versions that may have records, and the first ignored removal if a warning is due for it."""
    versions = {commit["version"] for commit in commits if needs_load(source, commit)}
    removals = [commit["version"] for commit in commits if is_removal(commit)]
    if removals and find_due_warning(source, topic._context.properties, _get_warned(last)) == KEPT_KEYS:
        versions.add(min(removals))
    return sorted(versions)


def _get_warned(entry: LedgerEntry | None) -> Collection[str]:
    return () if entry is None else TableVersion.of(entry).warned


def advise_reload() -> str:
    """Say how to continue if the table cannot be read from the topic's position."""
    return (
        f"If init created the topic, repeat init with {spell_option('replace')}. Otherwise load the table into a new"
        " topic. Giving the source another name also reloads it, but rows that were deleted from the table then stay"
        " live in this topic."
    )


def read_last_entry(topic: Topic, source: TableSettings) -> LedgerEntry | None:
    """Return the ledger entry of the newest consumed version, or None before the first load."""
    return max(ledger.read_entries(topic.log, *source.identities).values(), key=get_version, default=None)


def find_consumed_version(source: TableSettings, last: LedgerEntry | None) -> int | None:
    """Return the version after which to read: that of the last ledger entry, or a later one that is skipped."""
    skipped = [] if source.starting_version is None else [source.starting_version - 1]
    return max(skipped if last is None else [*skipped, get_version(last)], default=None)


def get_version(entry: LedgerEntry) -> int:
    """Return the last version that a ledger entry covers."""
    return TableVersion.of(entry).version


def report_versions(topic: str, source: TableSettings, done: Sequence[TakenBatch], position: int | None) -> Taken:
    """Report the appends that were made, and the last consumed version."""
    versions = sum(len(batch.names) for batch in done)
    return build_result(topic, source, done, files=versions, position=position, kind="version")
