"""Find the read position of a Delta source, and the commits after it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.source_positions import TableVersion
from lakelog.metadata.commit_metadata import describe_commit
from lakelog.metadata.skipped_input import read_skipped
from lakelog.metadata.tail import read_log_end
from lakelog.model.hints import spell_option
from lakelog.model.results import Taken, TakenBatch
from lakelog.model.topic_properties import TABLE_STARTS
from lakelog.sources.moved import require_unmoved
from lakelog.sources.protocol import build_result
from lakelog.sources.table.commits import Commit, Kind, classify_commits, needs_load
from lakelog.sources.table.lineage import EXTRA_HISTORY, find_earlier_read, get_table_id, is_same_table
from lakelog.sources.table.settings import DELETE, TableSettings
from lakelog.sources.table.staging import Start, must_go_back
from lakelog.storage import tables
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext

# The position before the first load.
NO_VERSION = -1


@dataclass(frozen=True)
class TablePosition:
    """The read position in a Delta source.

    Attributes:
        identity: The id that the table had at the first read. See `lineage`.
        taken: The last consumed version, or None before the first load.
        versions: The later versions that may have records.
        epoch: The log epoch in which the position is valid. A restore rewinds it.
        rewrites: A description of each of those versions that is not known to be a plain append.
        commits: The commits after ``taken`` by version, or before the first load those from the one that it reads.
        detail: The result of ``DESCRIBE DETAIL``.
        signs: What tells whether the table has events or current rows. See `removals`.
        former_version: Before the first load, the last version that was read under a former name of the source.
        skipped: The versions that were reverted in the topic that this one has replaced. See `reverted`.
        unique_versions: The versions in which this read has found that no key repeats. It grows with the read.
    """

    identity: str
    taken: int | None
    versions: list[int]
    epoch: int
    rewrites: dict[int, str]
    commits: Mapping[int, Commit] = field(default_factory=dict)
    detail: Mapping[str, Any] = field(default_factory=dict)
    signs: Collection[str] = ()
    former_version: int | None = None
    skipped: Collection[int] = ()
    unique_versions: set[int] = field(default_factory=set, compare=False)

    def is_whole_read(self, version: int) -> bool:
        """Return whether a pending version is loaded by reading all rows of the table."""
        return self.taken is None or version == 0

    def is_plain_append(self, version: int) -> bool:
        """Return whether a pending version is loaded by reading the files that it added."""
        return not self.is_whole_read(version) and version not in self.rewrites and version not in self.skipped


def find_position(topic: TopicContext, source: TableSettings) -> TablePosition:
    """Find the versions of a table that are not in the log yet.

    Raises:
        NotFound: The table does not exist.
        Refused: The table was recreated or moved (SOURCE_REPLACED), or its history no longer reaches back to the read
            position (SOURCE_EXPIRED).
    """
    end = read_log_end(topic.log)
    with run_foreign_query(topic.spark):
        detail = tables.read_detail(topic.spark, source.ref).asDict()
    last = read_last_entry(topic, source)
    earlier = None
    if last is None:
        earlier = find_earlier_read(topic, source, detail, end)
        identity = str(detail["id"]) if earlier is None else earlier.entry.content
        require_unmoved(
            topic, source, declared=source.declared, end=end, has_entry=lambda entry: entry.content == identity
        )
    elif is_same_table(topic.spark, source.ref, detail, last):
        identity = last.content
    else:
        raise Refused(
            f"{topic.name}: {source} was recreated since it was last read.",
            effect=NOTHING_WRITTEN,
            fix=advise_reload(),
            name="SOURCE_REPLACED",
            expected=get_table_id(last),
            actual=detail["id"],
            source=str(source),
        )
    places = read_skipped(topic.properties, source.identity).values()
    skipped = {place["version"] for place in places if place["table"] == identity}
    signs = () if last is None else TableVersion.of(last).signs
    position = TablePosition(identity, None, [], end.epoch, {}, detail=detail, signs=signs, skipped=skipped)
    consumed = find_consumed_version(source, last)
    if consumed is None and skipped and not source.has_events:
        before = min(skipped) - 1
        commits = read_later_commits(topic, source, before - 1, detail["location"])
        return replace(position, versions=[before], commits=commits)
    # After a restore or a repair, the topic's rows are no longer those that the replacement had counted on.
    if consumed is None and not end.epoch and (commits := _read_from_start(topic, source, detail["location"])):
        return replace(position, versions=[min(commits)], commits=commits)
    if consumed is None:
        (commit,) = map(Commit, tables.read_history(topic.spark, source.ref, 1))
        if source.pinned is not None and source.pinned < commit.version:
            commit = read_later_commits(topic, source, source.pinned - 1, detail["location"])[source.pinned]
        if earlier is not None and earlier.source not in (None, *source.declared):
            position = replace(position, former_version=get_version(earlier.entry))
        return replace(position, versions=[commit.version], commits={commit.version: commit})
    commits = read_later_commits(topic, source, consumed, detail["location"])
    if source.pinned is not None:
        commits = {version: commit for version, commit in commits.items() if version <= source.pinned}
    versions = select_pending(source, commits.values())
    rewrites = {
        version: describe_commit(commits[version].row)
        for version in versions
        if commits[version].kind is not Kind.APPEND
    }
    return replace(position, taken=consumed, versions=versions, rewrites=rewrites, commits=commits)


def find_start(properties: Mapping[str, str], source: TableSettings) -> Start | None:
    """Return the version at which the backfill that built the topic has chosen to start."""
    stored = TABLE_STARTS.read(properties).get(source.identity)
    return Start(**stored) if stored and source.removed_rows != DELETE else None


def _read_from_start(topic: TopicContext, source: TableSettings, location: str) -> dict[int, Commit]:
    """Return the commits from a backfill's `Start` on, or none if the newest version will do."""
    start = find_start(topic.properties, source)
    if start is None or tables.read_latest_version(topic.spark, source.ref) <= start.version:
        return {}
    commits = read_later_commits(topic, source, start.version - 1, location)
    return commits if must_go_back(start, commits) else {}


def read_later_commits(topic: TopicContext, source: TableSettings, consumed: int, location: str) -> dict[int, Commit]:
    """Return all commits after a version. Raise `Refused` if the history lacks some, or ends before that version."""
    newest = tables.read_latest_version(topic.spark, source.ref)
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
    return classify_commits(topic.spark, source.ref, [commits[version] for version in wanted], location)


def select_pending(source: TableSettings, commits: Collection[Commit]) -> list[int]:
    """Select the versions that may have records, or a hazard."""
    pending = [
        commit for commit in commits if needs_load(source, commit) or (source.assumes_events and commit.deletes_rows)
    ]
    return sorted(commit.version for commit in pending)


def advise_reload() -> str:
    """Say how to continue if the table cannot be read from the topic's position."""
    return (
        f"If init created the topic, repeat init with {spell_option('replace')}. Otherwise load the table into a new"
        " topic. Giving the source another name also reloads it, but rows that were deleted from the table may stay"
        " live in this topic."
    )


def read_last_entry(topic: TopicContext, source: TableSettings) -> LedgerEntry | None:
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
