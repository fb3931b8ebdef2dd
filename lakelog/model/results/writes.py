"""The results of appends, syncs, bulk loads and merges."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from lakelog.model.results.result import Result, format_warnings, label_lines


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

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, format_warnings(self.warnings))


@dataclass(frozen=True)
class TransformedAppend(Appended):
    """An append of a transform's result, with the rows that the function got and returned."""

    rows_in: int = 0
    rows_out: int = 0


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
        erased: The number of rows that were left out because their keys have been erased.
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
    erased: int = 0

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, format_warnings(self.warnings))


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

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, format_warnings(self.warnings))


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
