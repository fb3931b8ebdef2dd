"""The results that operations return. Their fields are the fields of the JSON output."""

from __future__ import annotations

import dataclasses
import datetime
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from lakelog.errors import Conflict, Damaged, InvalidRequest, LakelogError
from lakelog.model.display import format_value, render_html_table, select_fields
from lakelog.model.text import format_count, format_size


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


class Result:
    """Base class of results. They print their main fields; ``to_dict()`` and ``to_json()`` return all of them."""

    # The fields or properties to print, if not all.
    _SHOWN: ClassVar[tuple[str, ...]] = ()

    def __init_subclass__(cls) -> None:
        # The dataclass decorator runs next, and would replace a `__repr__` that is only inherited.
        cls.__repr__ = cls.__repr__  # type: ignore[method-assign]

    def __repr__(self) -> str:
        shown = [f"{name}={format_value(value)}" for name, value in select_fields(self, self._SHOWN).items()]
        return f"{type(self).__name__}({', '.join([*shown, '...'] if self._SHOWN else shown)})"

    def _repr_html_(self) -> str:
        shown = select_fields(self, self._SHOWN).items()
        rows = [[name, value if isinstance(value, str) else format_value(value)] for name, value in shown]
        return render_html_table([type(self).__name__, ""], rows)

    def to_dict(self) -> dict[str, Any]:
        """Convert to plain JSON types. Partition numbers become string keys and times become ISO 8601."""
        plain: dict[str, Any] = _to_json_value(self)
        return plain

    def to_json(self) -> str:
        """Serialize as one line of JSON."""
        return json.dumps(self.to_dict(), default=str)


# ---- appends and merges ----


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

    _SHOWN = ("topic", "records", "offsets", "batch", "repeated", "quarantined", "warnings")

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
class Synced(Result):
    """The result of applying a full dump.

    Attributes:
        appended: The append of the differences, or None for a dry run.
        warnings: As in `Appended`.
        inserted: The number of keys that only the dump has.
        updated: The number of keys whose value differs.
        deleted: The number of live keys that the dump lacks.
        unchanged: The number of keys whose value is the same.
        late: The number of differences that were skipped because the table has a later version.
    """

    _SHOWN = ("topic", "inserted", "updated", "deleted", "unchanged", "late", "dry_run", "warnings")

    topic: str
    appended: Appended | None
    dry_run: bool
    warnings: dict[str, int]
    inserted: int
    updated: int
    deleted: int
    unchanged: int
    late: int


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
        remaining: Records left unmerged because of ``max_records`` or ``if_due``.
        snapshot: The id of the automatic snapshot taken afterwards (``max.snapshot.interval.ms``,
            ``max.record.bytes.between.snapshots``).
        run: The id of the quality run, if the topic has a merge suite.
        snapshot_error: Why a due snapshot failed (error, message, exit_code). The merge is still committed.
        late_after_delete_examples: The first such records: partition, key, offset, and the delete's offset as
            ``lost_to``.
        advice: A suggestion to use deletion vectors, if the merge rewrote over 50 times the rows that changed.
    """

    _SHOWN = (
        "topic",
        "version",
        "records",
        "inserted",
        "updated",
        "deleted",
        "late",
        "remaining",
        "snapshot_error",
        "advice",
    )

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
    advice: str | None = None


# ---- published tables ----


@dataclass(frozen=True)
class Published(Result):
    """The result of a publish.

    Attributes:
        table: The path or name of the published table.
        version: Its new version, or None if there was nothing to publish.
        source_version: The version of the latest table whose live rows it has.
        inserted: Rows inserted. A rewrite inserts all rows.
        updated: Rows whose values changed.
        deleted: Rows deleted, except by a rewrite.
        method: ``incremental`` read only the merged rows. ``compare`` read both tables, as after a restore.
            ``rewrite`` wrote all rows, as into an empty table. None if there was nothing to publish.
    """

    topic: str
    table: str
    version: int | None
    source_version: int
    inserted: int = 0
    updated: int = 0
    deleted: int = 0
    method: str | None = None

    def summarize(self) -> str:
        """Describe the result in one line."""
        if self.version is None:
            return f"nothing to publish; {self.table} is up to date"
        changes = f"{self.inserted:,} inserted, {self.updated:,} updated, {self.deleted:,} deleted"
        written = format_count(self.inserted, "row") if self.method == "rewrite" else changes
        return f"published to {self.table}, version {self.version}: {written}"


@dataclass(frozen=True)
class Adopted(Result):
    """A topic that was created from an existing table, or would be in a dry run.

    Attributes:
        table: The table, which is now the topic's published table.
        version: Its version. An adoption adds one commit, which changes no row.
        rows: Its row count.
        key: The topic's key type.
        value: The topic's value type.
        rule: The topic's ordering rule.
        computed: The generated and identity columns. The table still computes them; the topic lacks them.
        resumed: An earlier call had already created the topic.
        notes: What the table's owner may not expect, such as that runs vacuum its history.
    """

    topic: str
    table: str
    version: int
    rows: int
    key: str
    value: str
    rule: str
    computed: list[str] = field(default_factory=list)
    resumed: bool = False
    dry_run: bool = False
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class PublishedStatus(Result):
    """How far a published table is behind the latest table.

    Attributes:
        table: Its path or name.
        state: ``current``, ``behind``, ``changed`` by another writer, still ``unpublished``, or ``unknown`` if it
            cannot be read, as in a catalog without Spark.
        version: Its current version.
        source_version: The version of the latest table that was last published.
        unpublished_records: The log offsets merged since. A restore can leave the table behind with none.
        unpublished_age_ms: The age of the oldest unpublished change of the latest table.
        foreign_commits: The commits in which other writers changed its rows, newest first.
    """

    table: str
    state: str
    version: int | None = None
    source_version: int | None = None
    unpublished_records: int | None = None
    unpublished_age_ms: int | None = None
    foreign_commits: list[str] = field(default_factory=list)


# ---- snapshots ----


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
        lost: Whether its files were removed, so that it cannot be read or restored. Only `Topic.snapshots` checks.
    """

    _SHOWN = ("topic", "name", "id", "version", "created_at", "kept_until", "note")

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
    lost: bool = False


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

    _SHOWN = (
        "topic",
        "to",
        "version",
        "epoch",
        "records",
        "added",
        "changed",
        "removed",
        "readers",
        "dry_run",
        "repeated",
    )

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
        skipped: One sentence for each command that the catalog did not allow.
    """

    topic: str
    files: dict[str, tuple[int, int]]
    expired: list[str]
    promoted: list[str]
    dropped: list[str]
    vacuumed: list[str]
    skipped: list[str] = field(default_factory=list)


# ---- topic administration ----


@dataclass(frozen=True)
class TopicDescription(Result):
    """A topic's identity, types and effective configuration, each setting with its origin (topic, lake or default)."""

    _SHOWN = ("topic", "key", "value", "partitions", "rule", "warnings")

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
    """A topic that was deleted, or would be in a dry run, and its tables.

    Attributes:
        published: Its published table, which is left in place with its rows.
    """

    topic: str
    tables: list[str]
    dry_run: bool
    published: str | None = None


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
        warnings: Findings that do not fail the verification, such as a lost snapshot or a key in two partitions.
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
        dry_run: Nothing was written, and ``done`` lists the steps that a repair would take.
        warnings: The snapshots whose files are lost, which a repair cannot bring back.
    """

    topic: str
    problems: list[str]
    done: list[str]
    epoch: int
    ends: dict[int, int]
    records: int
    version: int | None
    dry_run: bool = False
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Upgraded(Result):
    """The result of upgrading a lake to ``format``. ``done`` has one sentence per step taken."""

    root: str
    format: int
    done: list[str]


# ---- status ----


@dataclass(frozen=True)
class PartitionStatus(Result):
    """A partition's log start and end, its first unmerged offset, and the base and size of its active segment."""

    partition: int
    log_start_offset: int
    log_end_offset: int
    merged_offset: int
    active_segment: int
    segment_bytes: int


@dataclass(frozen=True)
class CleaningStatus(Result):
    """The log cleaner's backlog. Sizes count the bytes of keys, values and headers.

    Attributes:
        log_bytes: The size of all segments above the log start.
        dirty_ratio: The share of the closed segments that was never cleaned, in the dirtiest partition.
        overdue_ms: How long a segment has waited beyond ``max.compaction.lag.ms``.
        tombstones_due: The tombstones that have reached their delete horizon.
        cleaned_age_ms: The time since the last clean, or None if there was none.
        bytes_before: The log size before the last clean; likewise ``bytes_after``.
        past_retention_bytes: The size of the segments past ``retention.ms`` or ``retention.bytes``.
    """

    log_bytes: int
    dirty_ratio: float
    overdue_ms: int
    tombstones_due: int
    cleaned_age_ms: int | None = None
    bytes_before: int | None = None
    bytes_after: int | None = None
    past_retention_bytes: int = 0

    @property
    def to_clean(self) -> str | None:
        """A short description of the backlog, or None if only tombstones are due."""
        parts = [f"dirty ratio {self.dirty_ratio:.0%}"] if self.dirty_ratio else []
        if self.past_retention_bytes:
            parts.append(f"{format_size(self.past_retention_bytes)} past retention")
        if parts:
            return ", ".join(parts)
        return None if self.tombstones_due else "nothing to clean now"


@dataclass(frozen=True)
class TopicStatus(Result):
    """The current state of a topic.

    Attributes:
        counts: Merge totals since the topic was created or rebuilt.
        intent: A multi-table operation that was started but not finished. The next write finishes it.
        last_verdict: The newest quality verdict: ``run``, ``door``, ``outcome``, ``version`` and ``at``.
        good_version: The newest version of the latest table that passed an audit.
        cleaning: The log cleaner's backlog.
        published: The lag of the published table, if the topic has one.
    """

    _SHOWN = (
        "topic",
        "live",
        "tombstones",
        "records",
        "unmerged_records",
        "silver_version",
        "epoch",
        "intent",
        "last_verdict",
    )

    topic: str
    rule: str
    records: int
    keys: int
    live: int
    tombstones: int
    unmerged_records: int
    unmerged_age_ms: int | None
    bronze_version: int
    silver_version: int
    epoch: int
    partitions: list[PartitionStatus]
    counts: dict[str, int]
    intent: str | None = None
    last_verdict: dict[str, Any] | None = None
    good_version: int | None = None
    cleaning: CleaningStatus | None = None
    published: PublishedStatus | None = None


# ---- consumers ----


@dataclass(frozen=True)
class Position(Result):
    """A consumer's position: the next offset by partition, the epoch it was read in, and optionally the topic's id."""

    offsets: dict[int, int]
    epoch: int
    uuid: str | None = None

    @classmethod
    def from_dict(cls, stored: Mapping[str, Any]) -> Position:
        """Parse the output of `to_dict`. Raise `InvalidRequest` if it is not a position."""
        try:
            uuid = stored.get("uuid")
            return cls(
                {int(index): int(offset) for index, offset in stored["offsets"].items()},
                int(stored["epoch"]),
                uuid and str(uuid),
            )
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise InvalidRequest(
                f'{stored!r} is not a position. Expected the form {{"offsets": {{"0": 120}}, "epoch": 0}}.'
            ) from error

    @classmethod
    def from_json(cls, text: str) -> Position:
        """Parse the output of `to_json`. Raise `InvalidRequest` if it is not a position."""
        try:
            stored = json.loads(text)
        except ValueError as error:
            raise InvalidRequest(
                f'{text!r} is not a position. Expected the form {{"offsets": {{"0": 120}}, "epoch": 0}}.'
            ) from error
        return cls.from_dict(stored)


@dataclass(frozen=True)
class Validated(Result):
    """Whether a consumer can continue from its position. ``answer`` has one of three values.

    - VALID: continue.
    - DIVERGING: a restore removed the records from ``position`` on (for one partition, ``offset`` and ``epoch``). Undo
      their effects and continue from there.
    - SNAPSHOT: the log no longer contains all unread changes. Load ``snapshot`` (if None, call `Topic.bootstrap`),
      which is ``version`` of the latest table, and continue from ``ends`` and ``epoch``.
    """

    topic: str
    answer: str
    offset: int | None = None
    epoch: int | None = None
    position: Position | None = None
    snapshot: str | None = None
    ends: dict[int, int] | None = None
    version: int | None = None


@dataclass(frozen=True)
class Committed(Result):
    """A committed position. It blocks truncation until ``expires_ms`` (Unix time) or the group's next commit."""

    topic: str
    group: str
    position: Position
    committed_ms: int
    expires_ms: int


@dataclass(frozen=True)
class GroupLag(Result):
    """How far a consumer group is behind the log end.

    Attributes:
        offsets: The lag in offsets by partition.
        records: The number of unread records.
        age_ms: The age of the oldest unread record, or None if there is none.
        expired: The position is older than ``offsets.retention.ms`` and no longer blocks truncation.
        answer: Whether the group can continue; see `Validated`.
    """

    group: str
    position: Position
    offsets: dict[int, int]
    records: int
    age_ms: int | None
    committed_ms: int
    expires_ms: int
    expired: bool
    answer: str


@dataclass(frozen=True)
class Lag(Result):
    """A topic's consumer groups, largest lag first, and the cleaner's backlog if it was requested."""

    topic: str
    ends: dict[int, int]
    epoch: int
    groups: list[GroupLag]
    cleaning: CleaningStatus | None = None


# ---- truncation, export and import ----


@dataclass(frozen=True)
class Truncated(Result):
    """The result of truncating the log to a snapshot, or with ``dry_run`` its plan.

    Attributes:
        from_offsets: The log start by partition before.
        to_offsets: The log start by partition after.
        octets: The size of the removed files in bytes.
        segments: The number of segments removed entirely.
        blockers: The snapshots and consumer groups that still need the records.
        refusal: In a dry run, the error that the truncation would raise.
    """

    _SHOWN = ("topic", "snapshot", "to_offsets", "records", "blockers", "refusal", "dry_run")

    topic: str
    snapshot: str
    from_offsets: dict[int, int]
    to_offsets: dict[int, int]
    records: int
    octets: int
    segments: int
    blockers: list[str]
    dry_run: bool
    refusal: str | None = None


@dataclass(frozen=True)
class Exported(Result):
    """An export: the ``rows`` of ``snapshot``, tombstones included, and the log from ``starts`` to ``ends``."""

    topic: str
    directory: str
    snapshot: str
    starts: dict[int, int]
    ends: dict[int, int]
    epoch: int
    rows: int
    records: int
    files: int
    octets: int


@dataclass(frozen=True)
class Imported(TopicDescription):
    """An imported topic: its description, its row counts, and its log from ``starts`` to ``ends``."""

    live: int
    tombstones: int
    starts: dict[int, int]
    ends: dict[int, int]
    unmerged_records: int

    @classmethod
    def of(cls, description: TopicDescription, status: TopicStatus) -> Imported:
        """Combine the topic's description and status right after the import."""
        starts = {partition.partition: partition.log_start_offset for partition in status.partitions}
        ends = {partition.partition: partition.log_end_offset for partition in status.partitions}
        return cls(
            **vars(description),
            live=status.live,
            tombstones=status.tombstones,
            starts=starts,
            ends=ends,
            unmerged_records=status.unmerged_records,
        )


# ---- data quality ----

# Outcomes of a rule or a verdict.
PASSED, FAILED, BROKEN, ACCEPTED, QUARANTINED = "passed", "failed", "broken", "accepted", "quarantined"


@dataclass(frozen=True)
class Finding(Result):
    """The result of one quality rule.

    Attributes:
        outcome: ``passed``, ``failed``, ``quarantined``, or ``broken`` if the rule could not be evaluated.
        observed: The observed value, or the evaluation error.
        checked: The number of rows checked. None for a rule that is not about rows.
        failing: The number of rows that fail the rule.
        keys: The first affected keys.
    """

    rule: str
    type: str
    severity: str
    outcome: str
    description: str
    observed: str = ""
    checked: int | None = None
    failing: int | None = None
    keys: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Verdict(Result):
    """The result of one validation run.

    Attributes:
        run: The run id. For an append, the batch id.
        door: The validation stage: ``append``, ``merge`` or ``table``.
        outcome: ``passed``, ``quarantined``, ``failed`` (a critical rule failed), ``broken`` or ``accepted``.
        suite: The digest of the suite files.
        version: The version of the log for an append, otherwise of the latest table. None if nothing was written.
        from_offsets: For a merge, the start of the validated range.
        to_offsets: The end of that range. ``to_epochs`` and ``to_batches`` identify its last records.
        accepts: For an accepted merge, the run whose failures were accepted, with the ``reason``.
    """

    _SHOWN = ("topic", "door", "outcome", "run", "version", "records", "quarantined", "reason")

    run: str
    topic: str
    door: str
    outcome: str
    findings: list[Finding]
    suite: str
    at: datetime.datetime
    version: int | None = None
    records: int | None = None
    quarantined: int = 0
    from_offsets: dict[int, int] = field(default_factory=dict)
    to_offsets: dict[int, int] = field(default_factory=dict)
    reason: str | None = None
    accepts: str | None = None
    to_epochs: dict[int, int] = field(default_factory=dict)
    to_batches: dict[int, str | None] = field(default_factory=dict)

    @property
    def ok(self) -> bool:
        """Whether nothing stopped the run."""
        return self.outcome not in (FAILED, BROKEN)

    def of(self, *outcomes: str) -> list[Finding]:
        """Return the findings with these outcomes."""
        return [finding for finding in self.findings if finding.outcome in outcomes]

    def warnings(self) -> dict[str, int]:
        """Return the number of failing rows for each non-critical rule that failed."""
        return {
            finding.rule: finding.failing or 0
            for finding in self.findings
            if finding.outcome == FAILED and finding.severity != "critical"
        }


@dataclass(frozen=True)
class Requeued(Result):
    """Quarantined records that were appended again, or in a dry run would be.

    Attributes:
        offsets: Their new offsets [first, end) by partition.
        overwritten: The keys whose newer record they replace.
        warnings: The warnings about ``corrected`` records, as in `Appended`.
    """

    topic: str
    records: int
    offsets: dict[int, tuple[int, int]]
    dry_run: bool = False
    overwritten: list[str] = field(default_factory=list)
    warnings: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class Dropped(Result):
    """Records that were permanently removed from the quarantine, or in a dry run would be."""

    topic: str
    records: int
    reason: str
    dry_run: bool = False


@dataclass(frozen=True)
class Initialized(Result):
    """The generated starter suites.

    Attributes:
        files: The files written.
        kept: Existing files that were left unchanged.
        profile: The table statistics that the rules are based on.
        left_out: Rules that also hold but exceed the limit per suite.
    """

    _SHOWN = ("topic", "folder", "files", "kept", "left_out")

    topic: str
    folder: str
    files: list[str]
    kept: list[str]
    rules: int
    profile: dict[str, Any] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)


# ---- cleaning and erasure ----


@dataclass(frozen=True)
class SegmentCleaning(Result):
    """What a clean did to one segment, with the dropped records and their bytes by reason.

    Attributes:
        end: The end offset, exclusive.
        octets: The size in bytes.
        kept_because: Why the segment is not cleaned: ``active``, ``min-compaction-lag`` or ``not-selected``.
        past_retention: The number of records, if the entire segment is deleted under ``cleanup.policy=delete``.
    """

    base: int
    end: int
    records: int
    octets: int
    kept_because: str | None
    superseded: int = 0
    expired: int = 0
    unkeyed: int = 0
    dropped_octets: int = 0
    past_retention: int = 0
    superseded_octets: int = 0
    expired_octets: int = 0
    unkeyed_octets: int = 0

    @property
    def dropped(self) -> int:
        """The number of records that compaction drops, excluding those past retention."""
        return self.superseded + self.expired + self.unkeyed


def still_overdue_ms(partition: Mapping[str, Any]) -> int:
    """Return ``overdue_ms`` of a `PartitionCleaning` dict if the partition was skipped or failed, otherwise 0."""
    return int(partition["overdue_ms"]) if partition["error"] is not None or not partition["selected"] else 0


@dataclass(frozen=True)
class PartitionCleaning(Result):
    """What a clean did to one partition, with its first dirty offset and log start before and after.

    Attributes:
        reason: Why it was selected (``forced``, ``dirty-ratio``, ``max-compaction-lag``) or not (``nothing-dirty``,
            ``below-ratio``, ``max-bytes``, ``policy``, or ``error`` if it could not be read).
        overdue_ms: How long a segment has waited beyond ``max.compaction.lag.ms``.
        blocked_by: The snapshots and consumer groups that need records past retention.
        error: Why cleaning stopped. Records dropped until then are counted, and other partitions continue.
        error_code: The exit code of that error.
    """

    partition: int
    selected: bool
    reason: str
    from_dirty: int
    to_dirty: int
    from_start: int
    to_start: int
    clean_octets: int
    cleanable_octets: int
    dirty_ratio: float
    overdue_ms: int
    segments: list[SegmentCleaning] = field(default_factory=list)
    blocked_by: list[str] = field(default_factory=list)
    error: str | None = None
    error_code: int | None = None

    def total(self, name: str) -> int:
        """Sum a count over the segments."""
        return sum(getattr(segment, name) for segment in self.segments)


@dataclass(frozen=True)
class Cleaned(Result):
    """The result of a clean, or with ``dry_run`` its plan.

    Attributes:
        stamped: Tombstones that were given a delete horizon.
        expired: Tombstones that were removed.
        forgotten: Remembered versions of deleted keys that were removed.
        octets_before: The log size before, in bytes of keys, values and headers.
        octets_after: The log size after.
        idle_ms: The time since the previous clean.
    """

    _SHOWN = ("topic", "records", "expired", "octets_before", "octets_after", "dry_run")

    topic: str
    dry_run: bool
    partitions: list[PartitionCleaning]
    stamped: int
    expired: int
    forgotten: int
    octets_before: int
    octets_after: int
    idle_ms: int | None

    @property
    def records(self) -> int:
        """The number of records that compaction drops, excluding those past retention."""
        return sum(partition.total("dropped") for partition in self.partitions)

    @property
    def past_retention(self) -> int:
        """The number of records in segments past ``retention.ms`` or ``retention.bytes``."""
        return sum(partition.total("past_retention") for partition in self.partitions)

    @property
    def blocked(self) -> list[str]:
        """The snapshots and consumer groups that need records past retention."""
        return sorted({text for partition in self.partitions for text in partition.blocked_by})

    @property
    def failure(self) -> LakelogError | None:
        """One error that covers all failed partitions, or None if none failed."""
        stopped = [partition for partition in self.partitions if partition.error is not None]
        if not stopped:
            return None
        causes = "; ".join(f"partition {partition.partition}: {partition.error}" for partition in stopped)
        codes = {partition.error_code for partition in stopped}
        if Damaged.exit_code in codes:
            return Damaged(
                f"{self.topic}: not every partition could be cleaned: {causes} Inspect the table before the next clean."
            )
        if codes <= {Conflict.exit_code}:
            return Conflict(
                f"{self.topic}: not every partition could be cleaned: {causes} The next clean retries them."
            )
        error = LakelogError(f"{self.topic}: not every partition could be cleaned: {causes}", name="NOT_CLEANED")
        error.exit_code = max(code for code in codes if code not in (None, Conflict.exit_code))
        return error

    @property
    def metrics(self) -> dict[str, int]:
        """The metrics of Kafka's log cleaner, under Kafka's names."""
        return {
            "max-dirty-percent": max((int(100 * partition.dirty_ratio) for partition in self.partitions), default=0),
            "uncleanable-partitions-count": sum(partition.error is not None for partition in self.partitions),
            "max-compaction-delay-secs": max(
                (partition.overdue_ms // 1000 for partition in self.partitions), default=0
            ),
            "time-since-last-run-ms": -1 if self.idle_ms is None else self.idle_ms,
        }

    def to_dict(self) -> dict[str, object]:
        """Return the fields and ``metrics`` as plain JSON types."""
        return {**super().to_dict(), "metrics": self.metrics}


@dataclass(frozen=True)
class Rolled(Result):
    """Partitions whose active segment was closed, each with the base offset of the next one."""

    topic: str
    segments: dict[int, int]


@dataclass(frozen=True)
class RecordsDeleted(Result):
    """A partition's log start before and after, and the number of records deleted (or, in a dry run, to delete)."""

    topic: str
    partition: int
    from_offset: int
    to_offset: int
    records: int
    dry_run: bool = False


@dataclass(frozen=True)
class ExplainedRecord(Result):
    """One record of a key, with why it won or lost and what the cleaner will do with it.

    Attributes:
        segment: The base offset of its segment, or None if the record is no longer ``in_log``.
        version: Its version under the ordering rule.
        invalid: It has a version that cannot be decoded.
        merged: A merge has processed it.
        reason: Why it lost: ``older-version``, ``no-version``, ``earlier-offset`` (equal or no versions) or
            ``before-unversioned-delete``. None for the winner.
        lost_to: The winner's offset.
        late_behind: For a late record, the offset of the record that was winning when it was appended.
        cleaner: ``latest-stays``, ``tombstone-waits-for-a-clean``, ``tombstone-goes-at``, ``goes-with-the-next-clean``,
            ``goes-when-dirty-enough``, ``active``, ``min-compaction-lag``, ``policy`` or ``gone``.
        cleaner_at: When that takes effect, if it depends on time.
        load: The id of the append that it came from, unless retention has removed that.
        file: The file that it came from, if any.
    """

    offset: int
    epoch: int
    segment: int | None
    timestamp: datetime.datetime
    tombstone: bool
    value: Any
    headers: list[Any]
    version: Any
    invalid: bool
    merged: bool
    in_log: bool
    reason: str | None
    lost_to: int | None
    late_behind: int | None
    cleaner: str
    cleaner_at: datetime.datetime | None
    load: str | None = None
    file: str | None = None


@dataclass(frozen=True)
class ExplainedPartition(Result):
    """A key's records in one partition, by offset.

    Attributes:
        merged_to: The first unmerged offset.
        latest_offset: The offset of the key's row in the latest table, or None if it has none.
        cleaned: Below this offset, superseded records may have been removed from the log.
    """

    partition: int
    merged_to: int
    latest_offset: int | None
    cleaned: int
    records: list[ExplainedRecord]


@dataclass(frozen=True)
class Explained(Result):
    """Why a key has its current row.

    Attributes:
        hypothetical: The explanation uses another ordering rule than the topic's.
        partitions: The key's records by partition. Empty for an unknown key.
    """

    topic: str
    key: Any
    rule: str
    hypothetical: bool
    partitions: list[ExplainedPartition]


@dataclass(frozen=True)
class WhatIf(Result):
    """How another ordering rule would change the latest table.

    Attributes:
        changed: Keys that would have a different record.
        deleted: Of those, live keys that would be deleted.
        live_again: Of those, deleted keys that would be live.
        examples: The first changed keys.
        incomplete: Partitions whose log no longer has every record. Only the remaining records were compared.
    """

    topic: str
    from_rule: str
    to_rule: str
    keys: int
    changed: int
    deleted: int
    live_again: int
    examples: list[dict[str, Any]]
    incomplete: Sequence[int]


@dataclass(frozen=True)
class Holder(Result):
    """A place that still contains an erased key: how many files (None if not counted), until when, and the remedy."""

    where: str
    files: int | None
    until: datetime.datetime | None
    remedy: str


@dataclass(frozen=True)
class Erased(Result):
    """The receipt for an erased key, identified only by its digest. With ``dry_run``, what would be removed.

    Attributes:
        erased_at: When the key was first erased, or None if it never was.
        removed: Row counts for ``log``, ``silver``, ``quarantine`` and ``exports``, and for the ``verdicts`` and
            ``runs`` whose texts may have quoted the key. ``published`` is present if the topic has such a table.
        was_live: The key had a live row.
        snapshots: The snapshots that were rewritten as separate tables without the key.
        held: The places that still contain the key. A dry run lists only those that the catalog will not clear.
        unread: Unparsed quarantine rows, which are not searched.
        unsearched: The places whose files lakelog cannot search. They leave ``held`` when their retention has passed.
    """

    topic: str
    digest: str
    dry_run: bool
    erased_at: datetime.datetime | None
    removed: dict[str, int]
    was_live: bool
    snapshots: list[str]
    held: list[Holder]
    unread: int
    unsearched: list[str] = field(default_factory=list)

    @property
    def complete(self) -> bool:
        """Whether each place that lakelog knows of was searched without a match, or is past its retention."""
        return self.erased_at is not None and not self.dry_run and not self.held

    @property
    def verified(self) -> bool:
        """Whether the erasure is `complete` and every file was searched, so that nothing rests on elapsed time."""
        return self.complete and not self.unsearched

    def to_dict(self) -> dict[str, object]:
        """Return the fields, ``complete`` and ``verified`` as plain JSON types."""
        return {**super().to_dict(), "complete": self.complete, "verified": self.verified}


# ---- sources and scheduled runs ----

# Outcomes of a step or a run, in addition to `FAILED`.
DONE, NOTHING, SKIPPED, INTERRUPTED = "done", "nothing", "skipped", "interrupted"


@dataclass(frozen=True)
class TakenBatch(Result):
    """One append from a source: the input names, their size in bytes, the log version and the offsets [first, end)."""

    names: list[str]
    octets: int
    version: int | None
    records: int
    offsets: dict[int, tuple[int, int]]
    quarantined: int = 0
    run: str | None = None
    warnings: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class Taken(Result):
    """What was loaded from one source.

    Attributes:
        files: The number of inputs. ``kind`` gives the unit: files, table versions, Kafka offset ranges or reads
            of a database.
        octets: The size of the files in bytes.
        known: The number of files that were loaded earlier.
        passed_over: The files skipped because they are empty or still being written.
        position: For a table source, the last version loaded.
        ends: For a Kafka source, the next offset to load by partition.
        compared: For a JDBC source that compared all rows with the topic, the number of keys that were ``inserted``,
            ``updated`` and ``deleted``. With a cursor, ``missed`` counts those of the first two that it had passed.
        retained_bytes: For a replication slot, the size of the log that it keeps on the server.
        verified_at: For a JDBC source, when all of the topic's rows were last found or made equal to the table's.
    """

    _SHOWN = ("topic", "source", "files", "records")

    topic: str
    source: str
    files: int
    octets: int
    records: int
    offsets: dict[int, tuple[int, int]]
    batches: list[TakenBatch]
    known: int = 0
    passed_over: list[str] = field(default_factory=list)
    position: int | None = None
    kind: str = "file"
    ends: dict[int, int] = field(default_factory=dict)
    compared: dict[str, int] = field(default_factory=dict)
    retained_bytes: int | None = None
    verified_at: datetime.datetime | None = None

    @property
    def warnings(self) -> dict[str, int]:
        """The warnings of all batches, each with the number of records that it affects."""
        totals: dict[str, int] = {}
        for batch in self.batches:
            for warning, count in batch.warnings.items():
                totals[warning] = totals.get(warning, 0) + count
        return totals

    @property
    def quarantined(self) -> int:
        """The number of quarantined records."""
        return sum(batch.quarantined for batch in self.batches)


@dataclass(frozen=True)
class Step(Result):
    """A step of a run. ``outcome`` is done, nothing (no work was due), skipped (see ``why``), failed or interrupted."""

    _SHOWN = ("step", "outcome", "seconds", "why")

    step: str
    outcome: str
    seconds: float
    report: Any = None
    why: str | None = None


@dataclass(frozen=True)
class Run(Result):
    """The report of a run, successful or not. It is printed as JSON and stored in the lake's table of runs.

    Attributes:
        outcome: ``done``, ``failed`` or ``interrupted``; see ``exit_code`` and ``error``.
        configuration: The SHA-256 digest of the topic's settings, types and sources.
        versions: The versions of lakelog, Spark, Delta and Python.
        before: The table versions and log end offsets before the run; likewise ``after``.
        counts: Records and keys by outcome.
        octets: Sizes in bytes of the loaded files, and of the log before and after a clean.
        retries: Each retry, with its step and reason.
        recorded: Whether the report was stored, or why it was not.
        lease: The lease number, or None if the run did not get a lease.
        config: The lakelog.toml that was read. None if there was none or the run could not start.
        schedule: What the next run needs to tell cheaply which steps are due: ``sources`` (a digest of their state),
            ``idle_until``, ``maintained_at``, ``compared_at`` (all in epoch milliseconds) and ``compacted_version``.
        published: The lag of the published table afterwards, with the fields of `PublishedStatus`, if there is one.
        backlog: What each source still had to load afterwards: its ``source``, the ``unit`` and the ``count``. A
            source that could not be measured is left out. A JDBC source adds its ``verified_at``, and a replication
            slot its ``retained_bytes``.
        max_staleness_ms: The topic's ``max.staleness.ms``, or None if it has no limit.
    """

    _SHOWN = ("topic", "outcome", "exit_code", "seconds", "counts", "error")

    run: str
    topic: str
    root: str
    outcome: str
    exit_code: int
    started_at: datetime.datetime
    ended_at: datetime.datetime
    seconds: float
    configuration: str | None
    versions: dict[str, str]
    before: dict[str, Any]
    after: dict[str, Any]
    steps: list[Step]
    counts: dict[str, int]
    octets: dict[str, int]
    retries: list[dict[str, str]] = field(default_factory=list)
    error: dict[str, Any] | None = None
    recorded: bool | str = False
    lease: int | None = None
    config: str | None = None
    schedule: dict[str, Any] = field(default_factory=dict)
    published: dict[str, Any] | None = None
    backlog: list[dict[str, Any]] = field(default_factory=list)
    max_staleness_ms: int | None = None

    @property
    def is_idle(self) -> bool:
        """Whether the run succeeded and no step had anything to do."""
        return self.error is None and all(step.outcome in (NOTHING, SKIPPED) for step in self.steps)

    def step(self, name: str) -> Step | None:
        """Return a step by name, or None if the run did not reach it."""
        return next((step for step in self.steps if step.step == name), None)
