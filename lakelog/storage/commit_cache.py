"""What this process has read from each table, kept until the table's next commit.

A cached value is used only once its commit is known to be the newest. On a local disk, two stat calls show that. In a
catalog it takes a Spark job, and on an object store a listing, so a run *trusts* the answer for the tables that it
watches. It then acts like a slow process, whose reads the guard in each commit checks again. Trust ends:

* with the run, and after `TRUST_SECONDS`;
* with any write of the run, unless that is known to be the very next commit of a watched table;
* for a table, when one that was watched before it is read again. The latest table comes before the log, so that its
  merge progress is never newer than the log end.

A run's own append and merge update the cached values, which hands them to the next step. The published table has no
guard, so a run reads it just before publishing. Wrap code in `read_afresh` if its safety depends on reading after
something else has happened.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast

from lakelog.model.names import TableRef
from lakelog.storage import commit_file
from lakelog.storage.commit_file import CommitFile

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# A run looks for newer commits again after this long, such as at the end of a slow load.
TRUST_SECONDS = 60.0
# The number of history rows kept for each table. One row can hold a predicate of a megabyte.
MAX_HISTORY = 8
T = TypeVar("T")


@dataclass(eq=False)
class CachedCommit:
    """A table's newest commit, and the values that were read at it.

    Attributes:
        version: The commit's version.
        identity: Tells it from the same version of a recreated table: its file, or fields of its history row.
        history: The history from this commit backwards, as far as it is known.
        values: The cached values, each under a key of its reader's choice.
        lasting: The keys of the values that an append or a merge leaves unchanged.
        parent: The commit before it, if this process made this one and has yet to `inherit` from it.
    """

    version: int
    identity: Hashable
    history: Sequence[Any] = ()
    values: dict[Hashable, Any] = field(default_factory=dict)
    lasting: set[Hashable] = field(default_factory=set)
    parent: CachedCommit | None = None

    def recall(self, key: Hashable, read: Callable[[], T], *, lasting: bool = False) -> T:
        """Return a cached value, which is read first if necessary. The caller must not change it."""
        if key not in self.values:
            self.values[key] = read()
            if lasting:
                self.lasting.add(key)
        return cast("T", self.values[key])


class _Trust(NamedTuple):
    commit: CachedCommit
    until: float


@dataclass
class _Run:
    """The tables that a run watches, in order, and the commits that it takes to be their newest.

    ``local`` has those of its tables that are checked on every read instead. ``undated`` has the tables of
    `watch_settings`, each with the values that were read from it at an unknown version.
    """

    watched: list[TableRef] = field(default_factory=list)
    trusted: dict[TableRef, _Trust] = field(default_factory=dict)
    local: set[TableRef] = field(default_factory=set)
    undated: dict[TableRef, _Trust | None] = field(default_factory=dict)


_commits: dict[TableRef, CachedCommit] = {}
_current_run: ContextVar[_Run | None] = ContextVar("lakelog_run", default=None)


@contextlib.contextmanager
def open_run() -> Iterator[None]:
    """Run a block as a run of its own, which trusts nothing that was read before it."""
    token = _current_run.set(_Run())
    try:
        yield
    finally:
        _current_run.reset(token)


def watch(spark: SparkSession | None, *tables: TableRef) -> None:
    """Let the current run look for each table's newest commit only once. Local tables are always checked."""
    run = _current_run.get()
    if run is not None:
        run.local |= {table for table in tables if commit_file.is_local(spark, table)}
        run.watched += [table for table in tables if table not in run.watched and table not in run.local]


def watch_settings(table: TableRef) -> None:
    """Let the current run trust what `recall` reads from a table, even if only a Spark job could tell its version."""
    if (run := _current_run.get()) is not None:
        run.undated[table] = None


@contextlib.contextmanager
def read_afresh() -> Iterator[None]:
    """Trust nothing in a block, for an operation whose safety depends on when it reads."""
    try:
        with open_run():
            yield
    finally:
        end_trust()


def end_trust() -> None:
    """Make the current run look for newer commits, because another writer has been at work."""
    if (run := _current_run.get()) is not None:
        run.trusted.clear()
        run.undated = dict.fromkeys(run.undated)


def get_trusted(table: TableRef, version: int | None = None) -> CachedCommit | None:
    """Return the commit that the current run takes to be a table's newest, provided that it is ``version``."""
    run = _current_run.get()
    trust = None if run is None else run.trusted.get(table)
    if trust is None or trust.commit is not _commits.get(table) or time.monotonic() > trust.until:
        return None
    return trust.commit if version in (None, trust.commit.version) else None


def find_newest(spark: SparkSession | None, table: TableRef) -> CachedCommit | None:
    """Return a table's newest commit, or None if it has none or only a Spark job could tell."""
    if (trusted := get_trusted(table)) is not None:
        return trusted
    known = _commits.get(table)
    # On a local disk, checking a known commit is cheaper than a listing.
    if known is not None and isinstance(known.identity, CommitFile) and commit_file.is_local(spark, table):
        if commit_file.is_current(spark, table, known.identity):
            return known
    file = commit_file.find_latest(spark, table)
    return None if file is None else _set_newest(table, file.version, file)


def find_version_in_run(spark: SparkSession | None, table: TableRef) -> int | None:
    """Return the newest version of a watched table, unless only a Spark job could tell. Otherwise return None."""
    newest = find_newest(spark, table) if _is_watched(table) else None
    return None if newest is None else newest.version


def find_local_version_in_run(table: TableRef) -> int | None:
    """Return the newest version of one of the current run's tables on a local disk. Otherwise return None."""
    run = _current_run.get()
    newest = find_newest(None, table) if run is not None and table in run.local else None
    return None if newest is None else newest.version


def recall[T](
    spark: SparkSession | None, table: TableRef, key: Hashable, read: Callable[[], T], *, lasting: bool = False
) -> T:
    """Return a value of a table's current state. ``read`` runs after the newest commit was looked up."""
    newest = find_newest(spark, table) or _get_undated(table)
    return read() if newest is None else newest.recall(key, read, lasting=lasting)


def _get_undated(table: TableRef) -> CachedCommit | None:
    run = _current_run.get()
    if run is None or table not in run.undated:
        return None
    trust = run.undated[table]
    if trust is None or time.monotonic() > trust.until:
        trust = _Trust(CachedCommit(version=-1, identity=None), time.monotonic() + TRUST_SECONDS)
        run.undated[table] = trust
    return trust.commit


def find_in_run(table: TableRef, version: int | None = None) -> CachedCommit | None:
    """Return the newest commit of a table that the current run watches, if it is known and is ``version``."""
    run = _current_run.get()
    if run is None or table not in run.local:
        return get_trusted(table, version)
    newest = find_newest(None, table)
    return newest if newest is not None and version in (None, newest.version) else None


def recall_in_run[T](
    table: TableRef, version: int, key: Hashable, read: Callable[[], T], *, lasting: bool = False
) -> T:
    """Return a value that ``read`` reads at ``version``. It is cached only for a commit that `find_in_run` finds."""
    newest = find_in_run(table, version)
    return read() if newest is None else newest.recall(key, read, lasting=lasting)


def recall_history(table: TableRef, limit: int, read: Callable[[], list[Any]]) -> list[Any]:
    """Return the newest commits of a table. For a watched table, ``read`` also shows which commit is the newest."""
    newest = find_in_run(table)
    if newest is not None and newest.history and len(newest.history) >= min(limit, newest.version + 1):
        return list(newest.history[:limit])
    rows = read()
    if newest is None or newest.version != rows[0]["version"]:
        if not _is_watched(table):
            return rows
        newest = _set_newest(table, int(rows[0]["version"]), _identify(rows[0]))
    if len(rows) > len(newest.history):
        newest.history = rows[:MAX_HISTORY]
    return rows


def get_file_if_latest(spark: SparkSession | None, table: TableRef, version: int) -> CommitFile | None:
    """Like `commit_file.get_if_latest`, but without a request for a commit that the current run trusts."""
    trusted = get_trusted(table)
    if trusted is None:
        return commit_file.get_if_latest(spark, table, version)
    return trusted.identity if trusted.version == version and isinstance(trusted.identity, CommitFile) else None


def is_current(spark: SparkSession | None, table: TableRef, seen: CommitFile | None) -> bool:
    """Like `commit_file.is_current`, but without a request for a commit that the current run trusts."""
    return seen is not None and seen == get_file_if_latest(spark, table, seen.version)


def has_seen(table: TableRef) -> bool:
    """Return whether this process has looked up a commit of the table."""
    return table in _commits


@contextlib.contextmanager
def track_write(table: TableRef) -> Iterator[None]:
    """Enclose a write. Unless it calls `add_own_commit`, every run has to look for the table's newest commit again."""
    before = _commits.get(table)
    try:
        yield
    finally:
        after = _commits.get(table)
        is_added = after is not None and after is not before and after.parent is not None
        if not is_added and after is not None:
            # A copy keeps the values in case nothing was committed, but no run trusts it.
            _commits[table] = CachedCommit(after.version, after.identity, after.history, after.values, after.lasting)
        if not is_added or get_trusted(table) is None:
            end_trust()


def add_own_commit(spark: SparkSession, table: TableRef, version: int, row: Any = None) -> None:
    """Note the commit just made, if it follows the cached one. ``row`` is its history row, if that was the newest."""
    parent = _commits.get(table)
    if parent is None or parent.version != version - 1:
        return
    # A cached commit that nothing has confirmed may belong to an earlier table of that name.
    is_trusted = get_trusted(table) is parent
    if not is_trusted and not (
        commit_file.is_local(spark, table) and parent.identity == commit_file.find_commit(spark, table, parent.version)
    ):
        return
    identity = commit_file.get_if_latest(spark, table, version) or (None if row is None else _identify(row))
    if identity is None:
        return
    history = () if row is None else [row, *parent.history][:MAX_HISTORY]
    parent.parent = None
    _commits[table] = commit = CachedCommit(version, identity, history, parent=parent)
    if is_trusted and (run := _current_run.get()) is not None:
        run.trusted[table] = _Trust(commit, time.monotonic() + TRUST_SECONDS)


def inherit(table: TableRef, version: int) -> tuple[dict[Hashable, Any], dict[Hashable, Any]]:
    """Keep the lasting values after this process's append or merge, which made ``version``.

    Returns:
        The values before and after the commit, so that the caller can bring others up to date. Both are empty unless
            the commit before it was cached.
    """
    commit = _commits.get(table)
    parent = None if commit is None or commit.version != version else commit.parent
    if commit is None or parent is None:
        return {}, {}
    commit.parent = None
    earlier = dict(parent.values)
    commit.lasting |= parent.lasting
    commit.values |= {key: value for key, value in earlier.items() if key in parent.lasting}
    return earlier, commit.values


def _set_newest(table: TableRef, version: int, identity: Hashable) -> CachedCommit:
    """Note a table's newest commit, which has just been looked up."""
    commit = _commits.get(table)
    if commit is None or commit.identity != identity:
        _commits[table] = commit = CachedCommit(version, identity)
    run = _current_run.get()
    if run is not None and table in run.watched:
        for later in run.watched[run.watched.index(table) + 1 :]:
            run.trusted.pop(later, None)
        run.trusted[table] = _Trust(commit, time.monotonic() + TRUST_SECONDS)
    return commit


def _identify(row: Any) -> Hashable:
    return row["version"], row["timestamp"], row["userMetadata"]


def _is_watched(table: TableRef) -> bool:
    run = _current_run.get()
    return run is not None and table in run.watched
