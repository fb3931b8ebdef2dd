"""Append the changes of a Delta table exactly once, version by version.

The consumed version is committed to the ledger together with its rows. Appends are read from the files they added.
Every other change is read from the table's change data feed.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.errors import NOTHING_WRITTEN, LakelogError, NotFound, Refused
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.metadata.commit_effects import read_effect
from lakelog.metadata.commit_metadata import describe_commit, preserves_data
from lakelog.metadata.tail import read_log_end
from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef, resolve_root
from lakelog.model.results import Taken, TakenBatch
from lakelog.model.spark_functions import F
from lakelog.model.toml_tables import SettingType
from lakelog.sources.append import try_append, try_record
from lakelog.sources.moved import require_unmoved
from lakelog.sources.protocol import (
    Backlog,
    ProgressCallback,
    Source,
    build_batch,
    build_result,
    ignore_progress,
    list_identities,
)
from lakelog.storage import change_feed, history, tables
from lakelog.storage.deltars.stores import explain_unreadable
from lakelog.storage.deltars.table import Table
from lakelog.storage.errors import find_missing_file
from lakelog.storage.location import resolve_local_path
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row, SparkSession

    from lakelog.api.topic import Topic

# Operations that only add rows when they run in append mode.
APPEND_OPERATIONS = ("WRITE", "STREAMING UPDATE")
NO_VERSION = -1
EXTRA_HISTORY = 100
# Commits that change no row are recorded as read once they are this old, before Delta expires them.
PASS_OVER_SECONDS = 86_400
RELOAD_ADVICE = (
    "Load the table into a new topic. Giving the source another name also reloads it, but rows that were deleted from"
    " the table then stay live in this topic."
)


@dataclass(frozen=True)
class TableSource(Source):
    """A Delta table whose rows are each appended once, version by version.

    Attributes:
        name: The source's name in the ledger; defaults to its location.
        starting_version: No earlier version is read, even after a restore. By default, the first read takes all rows.
        reload_without_feed: Reload the table when a version changed rows and has no change data feed.
        declared: The ledger keys of all the topic's sources, if this one is from lakelog.toml.
    """

    KIND: ClassVar[str] = "table"
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {"starting_version": int, "reload_without_feed": bool}

    table: str
    name: str | None = None
    starting_version: int | None = None
    reload_without_feed: bool = False
    mapping: RowMapping = RowMapping()
    declared: tuple[str, ...] = field(default=(), compare=False)

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> TableSource:
        """Build a source from its table in lakelog.toml."""
        return cls(**{**settings, "table": resolve_root(settings["table"], folder)})

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""
        return self.identities[0]

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for it."""
        return list_identities(self.KIND, self.name, self.table)

    @property
    def ref(self) -> TableRef:
        """The table's path or catalog name."""
        return TableRef(path=self.table) if "/" in self.table else TableRef(name=tuple(self.table.split(".")))

    def __str__(self) -> str:
        return self.table

    def check(self, topic: Topic) -> None:
        """Check that the table exists and that its history reaches back to the read position."""
        find_position(topic, self)

    def find_backlog(self, topic: Topic) -> Backlog | None:
        """Count the later versions that changed rows, if the table is local and was loaded before."""
        table = self._open_locally(topic.log.spark)
        last = None if table is None else _read_last_entry(topic, self)
        if table is None or last is None or table.id != last.content:
            return None
        count = table.version - (_find_consumed_version(self, last) or 0)
        later: list[Any] = table.history(count) if count > 0 else []
        if len(later) != count or _are_due_to_pass(later):
            return None
        return Backlog(sum(map(_changes_rows, later)), None, _build_result(topic.name, self, [], _get_version(last)))

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Return the id and version of a local table, or the newest commit of another if there is a session."""
        if (table := self._open_locally(spark)) is not None:
            return f"{table.id} {table.version}"
        if spark is None:
            return None
        (newest,) = tables.read_history(spark, self.ref, 1)
        return f"{newest['version']} {newest['timestamp']}"

    def _open_locally(self, spark: SparkSession | None) -> Table | None:
        path = self.ref.path
        if path is None or resolve_local_path(spark, path) is None or explain_unreadable(path):
            return None
        return Table(self.ref)

    def append(self, topic: Topic, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new versions."""
        return ingest(topic, self, on_progress=on_progress)


@dataclass(frozen=True)
class TablePosition:
    """The read position in a Delta source.

    Attributes:
        identity: The table's id.
        taken: The last consumed version, or None before the first load.
        versions: The later versions that changed rows.
        epoch: The log epoch in which the position is valid. A restore rewinds it.
        rewrites: A description of each of those versions that is not known to be a plain append.
        unlabeled: Those among ``rewrites`` whose writer did not say whether it appended.
        commits: The rows of the history after ``taken``, by version.
    """

    identity: str
    taken: int | None
    versions: list[int]
    epoch: int
    rewrites: dict[int, str]
    unlabeled: Collection[int] = ()
    commits: Mapping[int, Row] = field(default_factory=dict)


def find_position(topic: Topic, source: TableSource) -> TablePosition:
    """Find the versions of a table that are not in the log yet.

    Raises:
        NotFound: The table does not exist.
        Refused: The table was recreated or moved (SOURCE_REPLACED), or its history no longer reaches back to the read
            position (SOURCE_EXPIRED).
    """
    end = read_log_end(topic.log)
    with run_foreign_query(topic.spark):
        identity = tables.read_table_id(topic.spark, source.ref)
    last = _read_last_entry(topic, source)
    if last is None:
        require_unmoved(
            topic, source, declared=source.declared, end=end, has_entry=lambda entry: entry.content == identity
        )
    elif last.content != identity:
        raise Refused(
            f"{topic.name}: {source} was recreated since it was last read.",
            effect=NOTHING_WRITTEN,
            fix=RELOAD_ADVICE,
            name="SOURCE_REPLACED",
            expected=last.content,
            actual=identity,
            source=str(source),
        )
    newest = tables.read_latest_version(topic.spark, source.ref)
    consumed = _find_consumed_version(source, last)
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
            fix=RELOAD_ADVICE,
            name="SOURCE_EXPIRED",
            source=str(source),
        )
    versions = [version for version in wanted if _changes_rows(commits[version])]
    rewrites = {version: describe_commit(commits[version]) for version in versions if not _is_append(commits[version])}
    unlabeled = [version for version in rewrites if _is_unlabeled(commits[version])]
    later = {version: commits[version] for version in wanted}
    return TablePosition(identity, consumed, versions, end.epoch, rewrites, unlabeled, later)


def _read_last_entry(topic: Topic, source: TableSource) -> LedgerEntry | None:
    return max(ledger.read_entries(topic.log, *source.identities).values(), key=_get_version, default=None)


def _find_consumed_version(source: TableSource, last: LedgerEntry | None) -> int | None:
    """Return the version after which to read: that of the last ledger entry, or a later one that is skipped."""
    skipped = [] if source.starting_version is None else [source.starting_version - 1]
    return max(skipped if last is None else [*skipped, _get_version(last)], default=None)


def _get_version(entry: LedgerEntry) -> int:
    """Return the last version that a ledger entry covers."""
    return int((entry.more or {})["to"])


def _changes_rows(commit: Row) -> bool:
    operation = str(commit["operation"]).upper()
    return not preserves_data(commit) and not (operation.startswith("CREATE TABLE") and "SELECT" not in operation)


def _are_due_to_pass(commits: Collection[Row]) -> bool:
    """Return whether the unread commits are only upkeep, such as VACUUM, and one is old by the system's clock."""
    cutoff = time.time_ns() / 1e9 - PASS_OVER_SECONDS
    return not any(map(_changes_rows, commits)) and any(row["timestamp"].timestamp() < cutoff for row in commits)


def _get_mode(commit: Row) -> str | None:
    parameters = commit["operationParameters"] or {}
    mode = parameters.get("mode", parameters.get("outputMode"))
    return None if mode is None else str(mode).lower()


def _is_append(commit: Row) -> bool:
    operation = str(commit["operation"]).upper()
    if commit["version"] == 0 or operation.startswith(("CREATE TABLE AS", "COPY INTO")):
        return True
    return operation in APPEND_OPERATIONS and _get_mode(commit) in ("append", "errorifexists")


def _is_overwrite(commit: Row) -> bool:
    """Return whether a commit wrote a table or a part of it again. Its feed then lists old rows as new, like a dump."""
    operation = str(commit["operation"]).upper()
    return _get_mode(commit) in ("overwrite", "complete") or "REPLACE" in operation or operation == "RESTORE"


def _is_unlabeled(commit: Row) -> bool:
    """Return whether a commit may be anything. Delta's Flink sink writes appends, upserts and deletes like this."""
    return str(commit["operation"] or "WRITE").upper() in APPEND_OPERATIONS and _get_mode(commit) is None


def ingest(topic: Topic, source: TableSource, *, on_progress: ProgressCallback = ignore_progress) -> Taken:
    """Append the changes of a table since the last call, one append per version.

    Raises:
        Refused: A version changed rows and has no change data feed (SOURCE_REWRITTEN), or its files were vacuumed
            (SOURCE_EXPIRED).
        LakelogError: See `find_position` and `Topic.append`. Versions before the failing one stay in the log.

    Cost: `find_position`, plus one append per version. An append in the source costs two file listings; for other
    versions see `build_records`.
    """
    done: list[TakenBatch] = []
    position = find_position(topic, source)
    consumed = position.taken
    try:
        if _are_due_to_pass(position.commits.values()):
            entry = LedgerEntry(str(consumed), 0, position.identity, more={"to": max(position.commits)})
            if try_record(topic, SourceToken.of(source.identity, [entry]), position.epoch) is not None:
                consumed = max(position.commits)
        while pending := [version for version in position.versions if consumed is None or version > consumed]:
            rows, version = _read_next(topic, source, position, pending[0])
            entry = LedgerEntry(
                str(NO_VERSION if consumed is None else consumed), 0, position.identity, more={"to": version}
            )
            token = SourceToken.of(source.identity, [entry])
            if rows is None:
                result = try_record(topic, token, position.epoch)
            else:
                with _translate_expired_files(topic, source, version):
                    result = try_append(topic, rows, token, position.epoch, **source.mapping.arguments())
            if result is None:
                # Another process appended this version first, or the log was restored.
                position = find_position(topic, source)
                consumed = position.taken
                continue
            done.append(build_batch([f"version {version}"], result))
            consumed = version
            on_progress(position.versions.index(version) + 1, len(position.versions))
        return _build_result(topic.name, source, done, consumed)
    except LakelogError as error:
        error.details = {**error.details, "taken": _build_result(topic.name, source, done, consumed).to_dict()}
        raise


def _read_next(
    topic: Topic, source: TableSource, position: TablePosition, version: int
) -> tuple[DataFrame | None, int]:
    """Return the records of a version and the last version they cover, which is a later one after a reload.

    The records are None if the version changed no row. Unlike an empty batch, that cannot fail a quality suite.
    """
    from lakelog.sources.table_changes import build_records, drop_erased

    def read(at: int) -> DataFrame:
        return history.read_pinned(topic.spark, source.ref, at)

    if position.taken is None or version == 0:
        return drop_erased(topic._context, read(version), source.mapping), version
    try:
        if version not in position.rewrites:
            current = read(version)
            try:
                return _select_added_files(current, read(version - 1)), version
            except NotFound:
                return _select_newer_files(current, source, version), version
        with change_feed.translate_missing_files(source.ref):
            if version in position.unlabeled:
                if (added := _find_appended(read(version), read(version - 1))) is not None:
                    return added, version
            changes = change_feed.read_changes(topic.spark, source.ref, version)
            is_silent = changes is None or changes.is_empty
            if is_silent and read_effect(topic.spark, source.ref, position.commits[version]).is_harmless:
                return None, version
            if changes is None and source.reload_without_feed:
                current = read(position.versions[-1])
                added = drop_erased(topic._context, current, source.mapping)
                changes = change_feed.Changes(removed=read(version - 1), added=added)
                return build_records(changes, current, topic.types, source.mapping), position.versions[-1]
            if changes is not None:
                if _is_overwrite(position.commits[version]):
                    changes = replace(changes, added=drop_erased(topic._context, changes.added, source.mapping))
                return build_records(changes, read(version), topic.types, source.mapping), version
    except NotFound as error:
        raise _build_expired_error(topic, source, version) from error
    raise Refused(
        f"{topic.name}: {source} has a change that is not an append and has no readable change data feed:"
        f" {position.rewrites[version]}. This version was not written. Set reload_without_feed = true on the source to"
        " reload the table and delete the keys it no longer has. To read later changes incrementally, run ALTER TABLE"
        f" {source.ref.sql()} SET TBLPROPERTIES (delta.enableChangeDataFeed = true).",
        name="SOURCE_REWRITTEN",
        source=str(source),
        version=version,
    )


def _build_expired_error(topic: Topic, source: TableSource, version: int) -> Refused:
    return Refused(
        f"{topic.name}: the changes in version {version} of {source} can no longer be read, because its files have"
        f" expired. This version was not written. {RELOAD_ADVICE}",
        name="SOURCE_EXPIRED",
        source=str(source),
    )


@contextlib.contextmanager
def _translate_expired_files(topic: Topic, source: TableSource, version: int) -> Iterator[None]:
    """Raise SOURCE_EXPIRED if the block misses a file that the version had and the table no longer has.

    VACUUM has removed such a file. One that the table still lists may come back, and keeps its error.
    """
    try:
        yield
    except LakelogError as error:
        if missing := find_missing_file(error.__cause__):
            earlier = _list_file_names(history.read_pinned(topic.spark, source.ref, version))
            if missing.rpartition("/")[2] in earlier - _list_file_names(tables.read(topic.spark, source.ref)):
                raise _build_expired_error(topic, source, version) from error
        raise


def _select_added_files(current: DataFrame, previous: DataFrame) -> DataFrame:
    """Return the rows in the files that the previous version did not have."""
    added = _list_file_names(current) - _list_file_names(previous)
    return current.filter(
        F.element_at(F.split("_metadata.file_path", "/"), -1).isin(sorted(added)) if added else F.lit(False)
    )


def _find_appended(current: DataFrame, previous: DataFrame) -> DataFrame | None:
    """Return the rows that a version added, or None if it removed any, with their file or by a deletion vector."""
    if not _list_file_names(previous) <= _list_file_names(current):
        return None
    added = _select_added_files(current, previous)
    return added if previous.count() + added.count() == current.count() else None


def _select_newer_files(current: DataFrame, source: TableSource, version: int) -> DataFrame:
    """Return the rows of an append whose previous version is too old to read, by the age of their files.

    On serverless compute, that is every append to a table that was idle for longer than its file retention.

    Raises:
        NotFound: The files that are newer than the previous commit do not have the append's number of rows.
    """
    with tables.translate_errors(source.ref):
        commits = current.sparkSession.sql(f"DESCRIBE HISTORY {source.ref.sql()}")
        previous_ms, expected = commits.selectExpr(
            f"max(if(version = {version - 1}, unix_millis(timestamp), NULL))",
            f"max(if(version = {version}, CAST(operationMetrics['numOutputRows'] AS BIGINT), NULL))",
        ).collect()[0]
        rows = current.filter(F.unix_millis("_metadata.file_modification_time") > previous_ms)
        if rows.count() != expected:
            raise NotFound(f"{source.ref}: the files of version {version} cannot be identified.")
    return rows


def _list_file_names(rows: DataFrame) -> set[str]:
    """Return the names of a table's data files, which are unique."""
    return {path.rsplit("/", 1)[-1] for path in rows.inputFiles()}


def _build_result(topic: str, source: TableSource, done: Sequence[TakenBatch], position: int | None) -> Taken:
    return build_result(topic, source, done, position=position, kind="version")
