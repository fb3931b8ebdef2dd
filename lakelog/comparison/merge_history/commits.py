"""Decide for each commit of a table whether it is the old job's or a manual edit.

The history does not say who meant what, so the kind of statement decides. Where that leaves a doubt, a commit counts as
the job's. Its rows then have to agree with the trial, so a wrong guess stops a switch instead of hiding a difference.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.comparison.merge_history.statements import Statement, parse_statement, select_current
from lakelog.metadata.commit_metadata import get_metadata, preserves_data
from lakelog.storage import tables

if TYPE_CHECKING:
    from lakelog.publishing.definition import Definition

UPSERT = "MERGE with an insert clause"
OVERWRITE = "overwrite"
MANUAL_KINDS = ("UPDATE", "DELETE", "INSERT", "MERGE", "RESTORE", OVERWRITE)
# This many commits from before the trial help to tell what the job does.
EARLIER_COMMITS = 200
# The job's statements are those of its newest writes.
EXAMINED_WRITES = 20
# A statement is a step of the job if it follows most of the job's batches, and at least this many. People seldom
# correct rows with a MERGE, so that needs fewer.
ROUTINE_BATCHES = 3
ROUTINE_MERGES = 2


class Write(NamedTuple):
    """A commit that changed rows, and is not lakelog's. ``row`` is its row of the history."""

    version: int
    kind: str
    is_manual: bool
    row: Any


class Edit(NamedTuple):
    """Manual commits with no commit of the job between them."""

    first: int
    last: int
    kinds: Sequence[str]

    def __str__(self) -> str:
        versions = f"version {self.first}" if self.first == self.last else f"versions {self.first} to {self.last}"
        return f"{versions} ({', '.join(self.kinds)})"


class Edits(NamedTuple):
    """The manual edits of a table, newest first.

    Attributes:
        expired: The last version in which an edit can no longer be found, or None if all versions can be read.
    """

    found: Sequence[Edit]
    expired: int | None


@dataclass(frozen=True)
class JobHistory:
    """What a table's history tells about its writers. `classify_commits` creates it.

    Attributes:
        commits: The rows of the history, newest first.
        writes: Those that another writer has changed rows in, in the same order.
        columns: The SQL type of each of the table's columns, in their order.
        statements: The MERGEs that the job still runs.
        has_other_writes: The job also changes the table in ways that ``statements`` do not show.
    """

    commits: Sequence[Any]
    writes: Sequence[Write]
    columns: Mapping[str, str]
    statements: Sequence[Statement]
    has_other_writes: bool

    def find_edits(self, *, after: int) -> Edits:
        """Find the edits after a version. If lakelog has published since, its log has the edits before that."""
        start = max([after, *(commit["version"] for commit in self.commits if get_metadata(commit))])
        later = [write for write in self.writes if write.version > start]
        found = []
        for is_manual, group in itertools.groupby(later, key=lambda write: write.is_manual):
            if is_manual:
                writes = list(group)[::-1]
                kinds = list(dict.fromkeys(write.kind for write in writes))
                found.append(Edit(writes[0].version, writes[-1].version, kinds))
        oldest = self.commits[-1]["version"] if self.commits else start
        return Edits(found, expired=oldest - 1 if oldest > start + 1 else None)

    def may_have_manual_deletes(self, since_ms: int) -> bool:
        """Return whether an edit may have removed rows since a time, also in commits that have expired."""

        def is_recent(commit: Any) -> bool:
            return bool(commit["version"] and commit["timestamp"].timestamp() * 1000 >= since_ms)

        removals = [write for write in self.writes if write.is_manual and write.kind not in ("UPDATE", "INSERT")]
        return any(is_recent(write.row) for write in removals) or all(map(is_recent, self.commits))


def read_job_history(definition: Definition, version: int, *, after: int) -> JobHistory:
    """Classify a table's commits up to ``version``: those after the version ``after``, and `EARLIER_COMMITS` more."""
    commits = tables.read_history(definition.spark, definition.table, max(version - after, 0) + EARLIER_COMMITS)
    columns = {field.name: field.dataType.simpleString() for field in definition.schema}
    return classify_commits([commit for commit in commits if commit["version"] <= version], columns)


def classify_commits(commits: Sequence[Any], columns: Mapping[str, str]) -> JobHistory:
    """Classify the rows of a history, which start at the newest. The commit that created the table does not count."""
    changes = [
        commit for commit in commits if commit["version"] and not (preserves_data(commit) or get_metadata(commit))
    ]
    kinds = list(map(_name_kind, changes))
    replacing = set()
    for index, commit in enumerate(changes[1:], 1):
        if (kinds[index], kinds[index - 1]) != ("MERGE", "INSERT"):
            continue
        statement = parse_statement(commit["version"], commit["operationParameters"] or {}, columns)
        if statement is not None and statement.only_deletes:
            replacing.add(statement.shape)
    manual = set(MANUAL_KINDS) - _find_kinds_of_job(kinds)
    if replacing and UPSERT not in kinds:
        manual -= {"MERGE", "INSERT"}
    writes = [Write(row["version"], kind, kind in manual, row) for row, kind in zip(changes, kinds, strict=True)]
    examined = [write for write in writes if not write.is_manual][:EXAMINED_WRITES]
    parsed = [parse_statement(write.version, write.row["operationParameters"] or {}, columns) for write in examined]
    statements = [statement for statement in parsed if statement is not None]
    # What the job did before its oldest MERGE, such as its first load, is over.
    has_other_writes = bool(statements) and None in parsed[: parsed.index(statements[-1])]
    current = [replace(item, is_replacing=item.shape in replacing) for item in select_current(statements)]
    return JobHistory(commits, writes, columns, current, has_other_writes)


def _name_kind(commit: Any) -> str:
    operation = str(commit["operation"] or "").upper()
    parameters = commit["operationParameters"] or {}
    if operation == "MERGE":
        # Some engines do not record the clauses.
        return operation if parameters.get("notMatchedPredicates") == "[]" else UPSERT
    if "REPLACE TABLE" in operation or str(parameters.get("mode")).lower() == "overwrite":
        return OVERWRITE
    return "INSERT" if operation == "WRITE" else operation


def _find_kinds_of_job(kinds: Sequence[str]) -> set[str]:
    """Return the kinds of statement with which the job writes its batches, and those that regularly follow them."""
    counts = Counter(kinds)
    writing = {UPSERT}
    if counts[OVERWRITE] >= counts[UPSERT]:
        writing |= {OVERWRITE} if counts[OVERWRITE] else {"MERGE", "INSERT"}
    gaps = [set(group) for is_batch, group in itertools.groupby(kinds, key=writing.__contains__) if not is_batch]
    batches = sum(counts[kind] for kind in writing)
    followers = Counter(itertools.chain.from_iterable(gaps))
    return writing | {
        kind
        for kind, count in followers.items()
        if count >= (ROUTINE_MERGES if kind == "MERGE" else ROUTINE_BATCHES) and 2 * count > batches
    }
