"""Immutable results of operations. The CLI prints them as text; ``--json`` and jobs print one JSON object."""

from __future__ import annotations

import dataclasses
import datetime
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from lakelog.text import format_count


def _to_json_value(value: Any) -> Any:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: _to_json_value(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, dict):
        return {str(key): _to_json_value(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_to_json_value(item) for item in value]
    if isinstance(value, (bytes, bytearray)):
        return {"hex": bytes(value).hex()}
    if isinstance(value, (datetime.datetime, datetime.date)):
        return value.isoformat()
    return value


def format_warnings(warnings: Mapping[str, int]) -> list[str]:
    """Format the warnings of an append, one line each. A key is a sentence or the name of a quality rule."""
    lines = []
    for warning, count in warnings.items():
        records = format_count(count, "record")
        if warning.endswith("."):
            lines.append(f"{warning} ({records})" if count else warning)
        else:
            lines.append(f"{records} failed rule {warning}")
    return lines


def render_html_table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render an HTML table for notebooks."""
    import html

    head = "".join(f"<th>{html.escape(name)}</th>" for name in columns)
    body = "".join(f"<tr>{''.join(f'<td>{html.escape(text)}</td>' for text in row)}</tr>" for row in rows)
    return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"


class Result:
    """Base class of results, with ``to_dict()`` and ``to_json()``."""

    def to_dict(self) -> dict[str, Any]:
        """Convert to plain JSON types. Partition numbers become string keys and times become ISO 8601."""
        plain: dict[str, Any] = _to_json_value(self)
        return plain

    def to_json(self) -> str:
        """Serialize as one line of JSON."""
        return json.dumps(self.to_dict(), default=str)


@dataclass(frozen=True)
class Appended(Result):
    """The result of an append.

    Attributes:
        offsets: Partition to the offset range [first, end) of the records.
        version: The log table's version, or None if nothing was written.
        repeated: The token was already committed, and this is the original result.
        expected_offsets_checked: None if no offset was expected; False if ``check.expected.offsets`` is off.
        quarantined: The number of records quarantined.
        warnings: Warning to the number of records affected (0 if not counted). A key is the name of a quality rule,
            or a sentence about the input that ends in a period.
        run: The id of the quality run, if the topic has an append suite.
    """

    topic: str
    offsets: dict[int, tuple[int, int]]
    version: int | None
    records: int
    batch: str | None
    token: str | None = None
    repeated: bool = False
    expected_offsets_checked: bool | None = None
    quarantined: int = 0
    warnings: dict[str, int] = field(default_factory=dict)
    run: str | None = None


@dataclass(frozen=True)
class Loaded(Result):
    """The result of a bulk load.

    Attributes:
        offsets: Partition to the offset range [first, end) of all the load's records.
        chunks: The total number of chunks.
        found: The number of chunks written by an earlier attempt.
        version: The log table's version, or None if everything was already written.
        warnings: As in `Appended`.
        run: The id of the quality run, if the topic has an append suite.
    """

    topic: str
    offsets: dict[int, tuple[int, int]]
    records: int
    chunks: int
    found: int
    token: str
    version: int | None = None
    warnings: dict[str, int] = field(default_factory=dict)
    run: str | None = None


@dataclass(frozen=True)
class Merged(Result):
    """The result of a merge.

    Attributes:
        version: The latest table's version, or None if there was nothing to merge.
        from_offsets: Partition to the offset where the merge started.
        to_offsets: Partition to the offset where it ended, exclusive.
        records: Records merged.
        inserted: Keys inserted.
        updated: Keys updated.
        deleted: Keys deleted, including keys that never had a value.
        late: Records that lost to an earlier record, apart from ``late_after_delete`` and ``ignored_deletes``.
        late_after_delete: Records that lost to the retained version of a deleted key whose tombstone has expired.
        duplicates: Records with the same version as the one they replaced, as after a redelivery.
        invalid_versions: Records with an invalid version header.
        ignored_deletes: Deletes that lost because they have no version.
        unkeyed: Records without a key, which never reach the latest table.
        remaining: Records left unmerged because of ``max_records``.
        snapshot: The id of the automatic snapshot taken afterwards (``max.snapshot.interval.ms``,
            ``max.record.bytes.between.snapshots``).
        run: The id of the quality run, if the topic has a merge suite.
        snapshot_error: Why a due snapshot failed (error, message, exit_code). The merge is still committed.
        late_after_delete_examples: The first such records: partition, key, offset, and the delete's offset as
            ``lost_to``.
    """

    topic: str
    version: int | None
    from_offsets: dict[int, int]
    to_offsets: dict[int, int]
    records: int = 0
    inserted: int = 0
    updated: int = 0
    deleted: int = 0
    late: int = 0
    late_after_delete: int = 0
    duplicates: int = 0
    invalid_versions: int = 0
    ignored_deletes: int = 0
    unkeyed: int = 0
    remaining: int = 0
    snapshot: str | None = None
    run: str | None = None
    snapshot_error: dict[str, Any] | None = None
    late_after_delete_examples: list[dict[str, Any]] = field(default_factory=list)


@dataclass(frozen=True)
class Snapshot(Result):
    """A state of the latest table that can be read and restored.

    Attributes:
        id: The epoch and end offsets as text, such as ``0@120,98``.
        ends: Partition to the end offset, exclusive.
        kept_until: When the name expires; 9999-12-31 means never. None for an unnamed snapshot, which follows
            ``snapshot.retention.ms`` and ``snapshot.retention.count``.
        rule: The ordering rule under which it was taken.
        form: ``version`` for a version of the latest table, or ``table`` for a separate copy named by ``table``.
        created: Whether this call created it. False if it existed or the log starts after it.
    """

    topic: str
    id: str
    epoch: int
    ends: dict[int, int]
    version: int
    name: str | None = None
    created_at: datetime.datetime | None = None
    kept_until: datetime.datetime | None = None
    note: str | None = None
    rule: str = ""
    form: str = "version"
    table: str | None = None
    automatic: bool = False
    created: bool = False


@dataclass(frozen=True)
class SnapshotDeleted(Result):
    """A snapshot that was deleted, or would be in a dry run.

    Attributes:
        warning: Set if it holds records that are neither in the log nor in another snapshot.
    """

    topic: str
    id: str
    name: str | None
    dry_run: bool
    warning: str | None = None


@dataclass(frozen=True)
class Restored(Result):
    """The result of a restore, or its plan in a dry run.

    Attributes:
        to: The requested state, which has the snapshot ``id`` and the latest table's ``version``.
        log: ``truncate`` or ``keep``.
        epoch: The log's epoch afterwards.
        ends: The log end offsets afterwards.
        leaving: Partition to the offset range [first, end) moved from the log to quarantine.
        anew: Partitions whose log restarts at the snapshot's end, because it no longer holds all the snapshot's rows.
        later: Snapshots after the restored state. They are kept.
        readers: Consumer groups that have read removed records. They are notified on their next read.
        repeated: The topic was already in this state, and nothing was done.
        records: In a dry run, the number of records that would leave the log.
        added: In a dry run, the number of keys that would be added.
        changed: In a dry run, the number of keys that would change.
        removed: In a dry run, the number of keys that would be removed.
        replay: If the log is kept, partition to the offset range [first, end) that the next merge applies again.
        replay_records: The number of records in those ranges.
    """

    topic: str
    to: str
    id: str
    version: int
    log: str
    epoch: int
    ends: dict[int, int]
    leaving: dict[int, tuple[int, int]]
    anew: list[int]
    later: list[str]
    readers: list[str]
    dry_run: bool = False
    repeated: bool = False
    records: int | None = None
    added: int | None = None
    changed: int | None = None
    removed: int | None = None
    replay: dict[int, tuple[int, int]] = field(default_factory=dict)
    replay_records: int = 0


@dataclass(frozen=True)
class Maintained(Result):
    """The result of table maintenance.

    Attributes:
        files: Table to the numbers of data files (removed, added). The lake's tables are named like ``_lakelog/runs``.
        expired: Names or ids of expired snapshots.
        promoted: Names or ids of snapshots copied to a separate table.
        dropped: Snapshot copies that were dropped.
        vacuumed: The topic's tables that were vacuumed.
    """

    topic: str
    files: dict[str, tuple[int, int]]
    expired: list[str]
    promoted: list[str]
    dropped: list[str]
    vacuumed: list[str]


@dataclass(frozen=True)
class TopicDescription(Result):
    """A topic's identity, types and effective configuration, each setting with its origin (topic, lake or default)."""

    topic: str
    uuid: str
    key: str
    value: str
    partitions: int
    rule: str
    bronze: str
    silver: str
    config: list[dict[str, Any]]
    warnings: dict[str, str]


@dataclass(frozen=True)
class TopicDeleted(Result):
    """A topic that was deleted, or would be in a dry run, and its tables."""

    topic: str
    tables: list[str]
    dry_run: bool


@dataclass(frozen=True)
class Verified(Result):
    """The result of a verification.

    Attributes:
        records: Records compared.
        keys: Keys compared.
        commits: Commits checked.
        problems: The problems found. Empty if the topic is consistent.
        differences: The first keys that differ from the recomputed state, each with partition, key, and the offsets
            ``expected`` and ``found``.
        share: The fraction of keys recomputed. It is 0 if another problem prevented that, or if deletes after every
            snapshot have been removed from an incomplete log.
        base: The snapshot used in place of records that are no longer in the log.
        unproved: Why no key could be recomputed although no problem was found, and what to do.
        warnings: Findings that do not fail the verification, such as a key in two partitions.
    """

    topic: str
    records: int
    keys: int
    commits: int
    problems: list[str]
    differences: list[dict[str, Any]] = field(default_factory=list)
    share: float = 1.0
    base: str | None = None
    unproved: str | None = None
    warnings: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        """Whether no problem was found."""
        return not self.problems


@dataclass(frozen=True)
class Repaired(Result):
    """The result of a repair.

    Attributes:
        problems: The problems found. Empty if the topic was consistent.
        done: The steps taken.
        epoch: The log's epoch afterwards.
        ends: The log end offsets afterwards.
        records: The number of records in the log.
        version: The version of the rebuilt latest table.
    """

    topic: str
    problems: list[str]
    done: list[str]
    epoch: int
    ends: dict[int, int]
    records: int
    version: int | None


@dataclass(frozen=True)
class Upgraded(Result):
    """The result of upgrading a lake to ``format``. ``done`` has one sentence per step taken."""

    root: str
    format: int
    done: list[str]
