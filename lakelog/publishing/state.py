"""What has been published and what is pending, read from the histories of two tables. Needs no Spark session.

Each publish stores a `Cursor` in the metadata of the commit that changes the rows, so the two cannot disagree, and the
table needs no property or column of lakelog's. Any other commit that changes rows was made by another writer. `expiry`
covers a history that no longer has the last publish.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, InvalidRequest, NotFound, NotReady, build_needs_spark_error
from lakelog.latest import history_columns
from lakelog.metadata import progress
from lakelog.metadata.commit_effects import read_effect
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, get_metadata, preserves_data
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.progress import Progress
from lakelog.metadata.published_table import compute_digest, identify_commit, identify_lineage
from lakelog.metadata.retained_versions import keeps_live_rows as keeps_live_rows
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.column_settings import select_columns
from lakelog.model.config import UNPUBLISHED_COLUMNS
from lakelog.model.names import TableRef
from lakelog.model.results import PublishedStatus
from lakelog.model.targets import CURRENT, HISTORY, Target
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, target
from lakelog.publishing.conversion import fold_name
from lakelog.storage import commit_cache
from lakelog.storage.commit_file import is_absent
from lakelog.storage.errors import NOT_DELTA_CONDITIONS, get_condition
from lakelog.storage.reader import open_table
from lakelog.storage.salvage import fsck

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

OPERATION = "publish"
# The history is read in pages of these sizes, until the last publish is found.
HISTORY_PAGES = (1, 25, 500, FULL_HISTORY_LIMIT)
# The fields of a cursor that are stored only if they have a value.
OPTIONAL_FIELDS = ("flag", "basis", "period_columns", "losses")


@dataclass(frozen=True)
class Cursor:
    """A state of the latest table, as the commit that published it records it.

    Attributes:
        topic: The topic's name, for messages.
        uuid: The topic's id.
        version: The version of the latest table.
        source: A digest of that version's commit, which tells it from the same version of a recreated table.
        lineage: A digest of what merges leave unchanged, and rebuilds, restores and erasures do not.
        offsets: The first unmerged offset of each partition.
        types: A digest of the topic's types and comments.
        time_column: The column that has the time at which each row was published, if any.
        partitioned_by: The table's partition columns, which spares `verify` a query. None if unknown.
        origin: From where to where it was published. See `copies`.
        advised: Whether an earlier publish suggested deletion vectors.
        flag: The column that flags deleted rows, if any.
        basis: For a history table, a digest of what can change its periods without a merge. See `_describe_basis`.
        period_columns: For a history table, the names of the columns that the history adds.
        losses: For a history table, a digest of the last writes that made the log lose records, if there were any.
    """

    topic: str
    uuid: str
    version: int
    source: str
    lineage: str
    offsets: list[int]
    types: str
    time_column: str = ""
    partitioned_by: list[str] | None = None
    origin: dict[str, str] | None = None
    advised: bool = False
    flag: str = ""
    basis: str = ""
    period_columns: Sequence[str] = ()
    losses: str = ""

    @classmethod
    def at(cls, log: TopicLog, commit: Any, merged: Progress, basis: str = "") -> Cursor:
        """Describe a commit of the latest table, whose merge progress is ``merged``."""
        return cls(
            log.name,
            log.uuid,
            int(commit["version"]),
            identify_commit(commit),
            identify_lineage(merged),
            [offset for _, offset in sorted(merged.next.items())],
            _hash_types(log),
            target.get_time_column(log),
            flag=str(columns.find_flag(log) or ""),
            basis=basis,
            period_columns=columns.list_period_columns(log),
        )

    @classmethod
    def parse(cls, commit: Any) -> Cursor | None:
        """Return the cursor of a publish, or None for any other commit. Auto compaction inherits a publish's tag."""
        metadata = get_metadata(commit)
        if metadata.get("lakelog") != OPERATION or preserves_data(commit):
            return None
        return cls(**{field.name: metadata[field.name] for field in fields(cls) if field.name in metadata})

    @property
    def target(self) -> Target:
        """The kind of table that was published."""
        return HISTORY if self.basis else CURRENT

    def has_columns_of(self, log: TopicLog) -> bool:
        """Return whether the topic's types, comments and time column are still those that were published."""
        time_column = target.get_time_column(log)
        return self.uuid == log.uuid and self.types == _hash_types(log) and self.time_column == time_column

    def has_flag_of(self, log: TopicLog) -> bool:
        """Return whether deleted rows were published as the topic would publish them now."""
        return self.flag == str(columns.find_flag(log) or "")

    def to_commit_metadata(self, checked: int) -> str:
        """Encode the cursor for a commit that was planned at version ``checked`` of the published table."""
        stored = {name: value for name, value in asdict(self).items() if value or name not in OPTIONAL_FIELDS}
        return json.dumps({"lakelog": OPERATION, **stored, "checked": checked})


def _describe_basis(log: TopicLog, end: LogEnd) -> str:
    """Hash the history's settings, the log's epoch and what the log has lost. None of them needs a merge to change."""
    removed = [[tail.state.cleaned, tail.state.complete_from] for _, tail in sorted(end.tails.items())]
    excluded = select_columns(log, UNPUBLISHED_COLUMNS)
    return compute_digest(history_columns.describe_definition(log), excluded, end.epoch, removed)


def _hash_types(log: TopicLog) -> str:
    types = columns.select_types(log)
    return compute_digest(types.key.simpleString(), types.value.simpleString(), *sorted(log.comments.items()))


@dataclass(frozen=True)
class TableState:
    """What the history of a published table shows.

    Attributes:
        version: Its current version.
        cursor: The last publish, if the history has one.
        commit: The commit of that publish.
        foreign: The commits by other writers that changed rows or the topic's columns, and that no publish has
            overwritten, newest first.
        diverged: Whether an erasure or a concurrent publish may have made the rows differ from ``cursor``.
        never_published: Whether the history goes back to the table's creation and has no publish.
        is_new: Whether its only commit created it without rows.
        overtaken_by: The publishes that committed between the plan and the commit of the last publish.
    """

    version: int
    cursor: Cursor | None = None
    commit: Any = None
    foreign: Sequence[Any] = ()
    diverged: bool = False
    never_published: bool = False
    is_new: bool = False
    overtaken_by: Sequence[Cursor] = ()

    @property
    def is_expired(self) -> bool:
        """Whether the last publish, if there was one, is in the part of the history that Delta has removed."""
        return self.cursor is None and not self.never_published


def read_state(log: TopicLog, table: TableRef) -> TableState | None:
    """Read the state of a published table, or return None if there is no such Delta table.

    Cost: the newest commit, if that is a publish. Otherwise the history back to the last one.
    """
    if table.path is None and not log.spark:
        raise build_needs_spark_error(f"Reading {table}", log.root)
    state = read_table_state(log.spark, table)
    return _drop_harmless(log, table, state) if state and state.foreign and not state.never_published else state


def _drop_harmless(log: TopicLog, table: TableRef, state: TableState) -> TableState:
    """Pass over other writers' commits, up to the first that changed rows or one of the topic's columns."""
    names = [name for name, _, _ in columns.list_columns(columns.select_types(log))]
    written = set(map(fold_name, [*names, target.get_time_column(log)]))
    foreign = list(state.foreign)
    diverged = state.diverged
    while foreign and not (effect := read_effect(log.spark, table, foreign[-1])).changes_rows:
        if not written.isdisjoint(map(fold_name, effect.columns)):
            if state.cursor is None or state.cursor.has_columns_of(log):
                break
            # The user's column may have made room for a new one of the topic. If not, the comparison fills it again.
            diverged = True
        foreign.pop()
    return replace(state, foreign=foreign, diverged=diverged)


def read_table_state(spark: SparkSession | None, table: TableRef) -> TableState | None:
    """Do what `read_state` does, for a table whose topic may not exist. ``foreign`` may have harmless commits."""
    if is_absent(spark, table):
        return None
    try:
        reader = open_table(spark, table)
        for limit in HISTORY_PAGES:
            commits = reader.history(limit)
            last = next((commit for commit in commits if Cursor.parse(commit)), None)
            # A publish accounts for the commits up to the version that it read, and not for those that came in between.
            checked = -1 if last is None else get_metadata(last)["checked"]
            if len(commits) < limit or commits[-1]["version"] <= checked + 1:
                break
    except Exception as error:
        if isinstance(error, NotFound) or get_condition(error).startswith(NOT_DELTA_CONDITIONS):
            return None
        raise
    if last is None and (salvaged := [row["version"] for row in commits if row["operation"] == fsck.OPERATION]):
        # The last publish was among the lost commits, so the history before them counts as expired.
        commits = [row for row in commits if row["version"] >= min(salvaged)]
    others = [row for row in commits if row["version"] > checked and row is not last and not keeps_live_rows(row)]
    foreign = [commit for commit in others if not get_metadata(commit)]
    return TableState(
        int(commits[0]["version"]),
        last and Cursor.parse(last),
        last,
        foreign,
        diverged=len(foreign) < len(others),
        never_published=last is None and commits[-1]["version"] == 0,
        is_new=commits[0]["version"] == 0 and _is_empty_creation(commits[0]),
        overtaken_by=[cursor for cursor in map(Cursor.parse, others) if cursor],
    )


def _is_empty_creation(commit: Any) -> bool:
    # Other engines give the same name to a creation with rows.
    return commit["operation"] == "CREATE TABLE" and "Apache-Spark" in (commit["engineInfo"] or "")


@dataclass(frozen=True)
class Pending:
    """The difference between a published table and a version of the latest table.

    Attributes:
        cursor: That version.
        since: The first unpublished offset of each partition, or None if all rows have to be compared.
        read_version: A version with the same live rows, which also has the tombstone of every unpublished delete.
        commits: The unpublished commits that may have changed live rows, oldest first, as far as they are known.
        is_known: Whether the published version is still in the history of the latest table.
        merged: The merge progress at ``cursor``.
        base: The latest table's commit whose live rows the published table has, or None if that is not certain.
        is_foreign: The published version is not known, although it has not expired from that history.
        end: For a history table, the version of the log from which its periods are computed.
    """

    cursor: Cursor
    since: list[int] | None
    read_version: int
    commits: Sequence[Any]
    is_known: bool
    merged: Progress
    base: Any
    is_foreign: bool = False
    end: LogEnd | None = None


def find_pending(log: TopicLog, state: TableState | None, version: int | None = None) -> Pending | None:
    """Find what to publish to reach a version of the latest table, by default the newest. Return None if nothing.

    A merge gives each row that it changes an offset beyond the previous progress, so after merges alone the rows with
    such offsets are the changes. Any other commit that may change live rows calls for a comparison.
    """
    published = state.cursor if state and state.cursor and state.cursor.uuid == log.uuid else None
    if state is not None and version is not None:
        # A slow publish of an audited version must not take back the later version that readers have already seen.
        version = max([version, *(cursor.version for cursor in state.overtaken_by if cursor.uuid == log.uuid)])
    commits = _read_commits(log, published, version)
    first = commits[0]
    # The log is read second, so that it has every record that those commits have merged.
    end = None if log.target == CURRENT else read_log_end(log, pin=True)
    basis = "" if end is None else _describe_basis(log, end)
    is_known = (
        published is not None and first["version"] == published.version and identify_commit(first) == published.source
    )
    changes = [commit for commit in commits[is_known:] if not keeps_live_rows(commit)]
    is_untouched = state is not None and not state.diverged and not state.foreign
    is_untouched &= published is None or (published.has_flag_of(log) and published.basis == basis)
    is_intact = is_known and is_untouched
    is_quiet = published is not None and is_untouched and not changes and published.has_columns_of(log)
    if is_quiet and is_known:
        return None
    merged = progress.parse_commit_progress(commits[-1]) or progress.parse_control_rows(
        log.silver, collect_control_rows(open_table(log.spark, log.silver, commits[-1]["version"]))
    )
    cursor = Cursor.at(log, commits[-1], progress.validate_progress(log, merged), basis)
    if end is not None and any(losses := [tail.state.last_loss for _, tail in sorted(end.tails.items())]):
        cursor = replace(cursor, losses=compute_digest(losses))
    # If the published version has expired, the progress shows whether anything was merged since.
    if published and is_quiet and first["version"] > published.version:
        if (cursor.lineage, cursor.offsets) == (published.lineage, published.offsets):
            return None
    since = published.offsets if published and is_intact and _are_merges(log, published, changes, commits) else None
    return Pending(
        cursor=cursor,
        since=since,
        read_version=changes[-1]["version"] if since is not None and changes else cursor.version,
        commits=changes,
        is_known=is_known,
        is_foreign=published is not None and not is_known and first["version"] <= published.version,
        merged=merged,
        base=first if is_intact else None,
        end=end,
    )


def _read_commits(log: TopicLog, published: Cursor | None, version: int | None) -> list[Any]:
    """Read the latest table's commits from the published one up to ``version``, oldest first."""
    silver = progress.open_silver(log)
    try:
        commits = silver.history(1)
    except NotFound as error:
        raise progress.build_missing_table_error(log.silver) from error
    newest = int(commits[0]["version"])
    if published is not None and published.version > newest and commit_cache.get_trusted(log.silver):
        # Another process has merged and published since this run read the latest table.
        with commit_cache.read_afresh():
            return _read_commits(log, published, version)
    last = newest if version is None else min(version, newest)
    first = last if published is None or published.version > newest else published.version
    # The published table never goes back to an earlier version.
    last = max(first, last)
    if first < newest:
        commits = silver.history(newest - first + 1)
    if commits[0]["version"] > newest:
        # The margin allows for further commits since the newest was read.
        commits = silver.history(commits[0]["version"] - first + 5)
    return [commit for commit in reversed(commits) if first <= commit["version"] <= last] or commits[:1]


def _are_merges(log: TopicLog, published: Cursor, changes: Sequence[Any], commits: Sequence[Any]) -> bool:
    """Return whether the changes are merges that continue from the cursor, with no clean among them."""
    offsets = published.offsets
    for commit in changes:
        merged = progress.parse_commit_progress(commit)
        after = merged and Cursor.at(log, commit, merged)
        if not after or after.lineage != published.lineage or any(map(int.__lt__, after.offsets, offsets)):
            return False
        offsets = after.offsets
    # A clean can remove a tombstone that has not been published.
    cleans = [commit["version"] for commit in commits if get_metadata(commit).get("lakelog") == "clean"]
    return not changes or not any(changes[0]["version"] < version < changes[-1]["version"] for version in cleans)


def is_due(log: TopicLog) -> bool:
    """Return whether a publish may have anything to do or to report. It may, if a table cannot be read."""
    return bool(list_due(log))


def list_due(log: TopicLog) -> list[TableRef]:
    """List the published tables for which `is_due` holds."""
    return [table for aimed, table in target.list_published(log) if _is_due(aimed, table)]


def _is_due(log: TopicLog, table: TableRef) -> bool:
    try:
        return find_pending(log, read_state(log, table)) is not None
    except (Damaged, InvalidRequest, NotReady):
        return True


def describe_commit(commit: Any) -> str:
    """Name a commit and its writer: ``version 7 (UPDATE by ada with Apache-Spark/4.1.0 Delta-Lake/4.1.0)``."""
    known = dict(commit.asDict() if hasattr(commit, "asDict") else commit)
    writer = [f"{word} {known[name]}" for word, name in (("by", "userName"), ("with", "engineInfo")) if known.get(name)]
    return f"version {commit['version']} ({' '.join([commit['operation'] or 'unnamed operation', *writer])})"


def read_statuses(log: TopicLog, *, now: int) -> dict[Target, PublishedStatus]:
    """Return the result of `read_status` for each of the topic's published tables."""
    found = {aimed.target: read_status(aimed, now=now) for aimed, _ in target.list_published(log)}
    return {kind: status for kind, status in found.items() if status is not None}


def read_status(log: TopicLog, *, now: int) -> PublishedStatus | None:
    """Return how far the published table is behind the latest table, or None if the topic has no such table."""
    table = target.locate(log)
    if table is None:
        return None
    try:
        state = read_state(log, table)
    except (Damaged, InvalidRequest, NotReady):
        return PublishedStatus(str(table), "unknown")
    if state is not None and state.is_expired:
        return PublishedStatus(str(table), "unknown")
    pending = find_pending(log, state)
    if state is None or state.cursor is None or state.cursor.uuid != log.uuid:
        records = sum(pending.cursor.offsets) if pending else 0
        return PublishedStatus(str(table), "unpublished", unpublished_records=records)
    if pending is None:
        return PublishedStatus(str(table), "current", state.version, state.cursor.version, 0)
    oldest = round(pending.commits[0]["timestamp"].timestamp() * 1000) if pending.commits else None
    return PublishedStatus(
        str(table),
        "changed" if state.foreign else "behind",
        state.version,
        state.cursor.version,
        sum(max(0, new - old) for new, old in zip(pending.cursor.offsets, state.cursor.offsets, strict=True)),
        None if oldest is None else max(0, now - oldest),
        [describe_commit(commit) for commit in state.foreign],
    )
