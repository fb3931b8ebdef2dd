"""Merge progress: each partition's last merged offset, epoch and batch ID, with the ordering rule and counts.

The control rows in bucket -1 of the latest table are authoritative. The commit that writes them copies them into its
user metadata, so the next merge only has to read the latest commit. Every merge checks and rewrites the control rows of
all partitions, which keeps the two in agreement. If that check fails, the retry reads the rows.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, NotFound
from lakelog.metadata.commit_metadata import is_restore, preserves_data
from lakelog.metadata.control_rows import collect_control_rows, compute_fingerprint, read_control_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.hints import repair_hint
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.snapshot_id import SnapshotId
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.commits import get_commit_tag
from lakelog.storage.reader import TableReader, open_table

if TYPE_CHECKING:
    from pyspark.sql import Row, SparkSession

COUNTS = (
    "records",
    "inserted",
    "updated",
    "deleted",
    "late",
    "late_after_delete",
    "duplicates",
    "invalid_versions",
    "ignored_deletes",
    "unkeyed",
)
# Number of recent commits to search for a manual rollback.
ROLLBACK_SEARCH_LIMIT = 50
# The commit metadata key, and the maximum length in characters. Larger progress is stored only in the control rows.
METADATA_KEY = "lakelog.progress"
MAX_METADATA_LENGTH = 32_768
# The field of a control row with the offset from which each merged record has a value in an ordering column.
VERSIONED_FROM = "versioned_from"
# `PartitionProgress.digest` of the target row of a MERGE.
ROW_DIGEST_SQL = "sha2(concat_ws(' ', t.offset, t.epoch, t.control), 256)"


def format_new_epoch_advice() -> str:
    """Build the advice for a latest table that disagrees with the log's history."""
    return f"Run {repair_hint()} to make the two tables agree in a new epoch."


def format_rebuild_advice() -> str:
    """Build the advice for a missing or damaged latest table."""
    return f"Run {repair_hint()} to rebuild the latest table."


@dataclass(frozen=True)
class LogPosition:
    """A batch boundary in a partition: the next offset, the epoch, and the ID of the batch ending there, if any."""

    end: int
    epoch: int
    batch: str | None


def get_end_positions(end: LogEnd) -> dict[int, LogPosition]:
    """Convert the log end to a position for each partition."""
    return {
        index: LogPosition(tail.end, tail.state.epoch_at(tail.end - 1), tail.batch)
        for index, tail in sorted(end.tails.items())
    }


@dataclass(frozen=True)
class PartitionProgress:
    """A partition's control row: the last merged offset, its epoch, and the remaining fields as JSON."""

    offset: int
    epoch: int
    control: str

    @property
    def digest(self) -> str:
        """A hash of the row, which a merge uses to detect concurrent changes."""
        return hashlib.sha256(f"{self.offset} {self.epoch} {self.control}".encode()).hexdigest()

    def with_fields(self, **fields: Any) -> PartitionProgress:
        """Return the row with these fields set in its JSON."""
        return replace(self, control=json.dumps({**json.loads(self.control), **fields}, sort_keys=True))


@dataclass(frozen=True)
class Progress:
    """The merge progress of all partitions.

    Attributes:
        marks: The control row of each partition.
        version: The version of the latest table, if known.
        external: Whether an external RESTORE or write put the table in this state.
        has_open_restore: Whether the table returned to earlier rows after lakelog last recorded its progress.
    """

    marks: dict[int, PartitionProgress]
    version: int | None = None
    external: bool = False
    has_open_restore: bool = field(default=False, compare=False)

    @classmethod
    def start(
        cls,
        ends: Mapping[int, LogPosition],
        counts: Mapping[int, Mapping[str, int]],
        *,
        rule: OrderingRule,
        uuid: str,
        generation: int,
        remembers: bool = False,
    ) -> Progress:
        """Create the progress of a new or rebuilt table. ``remembers`` means deleted keys were carried over."""
        common = {
            "topic": uuid,
            "rule": rule.to_json(),
            "generation": generation,
            **({"remembers": True} if remembers else {}),
        }
        return cls(
            {
                index: _build_partition_progress(position, common, counts.get(index, {}))
                for index, position in sorted(ends.items())
            }
        )

    def after(
        self, ends: Mapping[int, LogPosition], counts: Mapping[int, Mapping[str, int]], *, all_versioned: bool = False
    ) -> Progress:
        """Return the progress after merging up to ``ends``. Partitions that do not advance are unchanged.

        ``all_versioned`` says that each of the merged records has a value in an ordering column.
        """
        marks = dict(self.marks)
        for index, position in ends.items():
            if position.end > self.next[index]:
                control = dict(self.controls[index])
                if all_versioned:
                    control.setdefault(VERSIONED_FROM, self.next[index])
                else:
                    control.pop(VERSIONED_FROM, None)
                added = counts.get(index, {})
                totals = {name: control["counts"].get(name, 0) + added.get(name, 0) for name in COUNTS}
                marks[index] = _build_partition_progress(position, control, totals)
        return Progress(marks)

    def is_versioned_from(self, offsets: Sequence[int]) -> bool:
        """Return whether each record that was merged from these offsets on is known to have an ordering value."""
        for index, control in self.controls.items():
            if offsets[index] < control.get(VERSIONED_FROM, self.next[index]):
                return False
        return True

    def with_restore_id(self, identity: str, **fields: int) -> Progress:
        """Tag the progress with a restore ID, which fences every merge that read the previous progress."""
        marks = {index: mark.with_fields(restore=identity, **fields) for index, mark in self.marks.items()}
        return Progress(marks, external=self.external)

    @property
    def restore(self) -> str | None:
        """The ID of the restore that produced this table, if all partitions record the same one."""
        restore_ids = {control.get("restore") for control in self.controls.values()}
        return restore_ids.pop() if len(restore_ids) == 1 else None

    @property
    def restore_epoch(self) -> int:
        """The log's epoch after the last restore, or 0. The restored offsets themselves have earlier epochs."""
        return max(int(control.get("restore_epoch", 0)) for control in self.controls.values())

    @property
    def log_epoch(self) -> int:
        """An epoch that the log must have reached."""
        return max(self.restore_epoch, self.snapshot_id.epoch)

    @cached_property
    def controls(self) -> dict[int, dict[str, Any]]:
        """The parsed control JSON of each partition."""
        return {index: json.loads(mark.control) for index, mark in self.marks.items()}

    @property
    def is_valid(self) -> bool:
        """Whether every control row has a valid position, topic ID, rule, generation and counts."""
        try:
            numbers = [part for index, mark in self.marks.items() for part in (index, mark.offset, mark.epoch)]
            for control in self.controls.values():
                numbers += [control["generation"], *control["counts"].values()]
            rules = {(control["topic"], control["rule"]) for control in self.controls.values()}
            return all(isinstance(number, int) for number in numbers) and all(
                topic and OrderingRule.from_json(rule) for topic, rule in rules
            )
        except (AttributeError, KeyError, TypeError, ValueError):
            return False

    @property
    def next(self) -> dict[int, int]:
        """The first unmerged offset of each partition."""
        return {index: mark.offset + 1 for index, mark in self.marks.items()}

    @property
    def snapshot_id(self) -> SnapshotId:
        """The snapshot ID of this state: its epoch and end offsets."""
        return SnapshotId(max(mark.epoch for mark in self.marks.values()), self.next)

    @property
    def batches(self) -> dict[int, str]:
        """The ID of each partition's last merged batch, where known. Format 1 did not store it."""
        return {index: control["batch"] for index, control in self.controls.items() if control.get("batch")}

    @property
    def rule(self) -> OrderingRule:
        """The ordering rule that the table was built with."""
        return OrderingRule.from_json(next(iter(self.controls.values()))["rule"])

    @property
    def uuid(self) -> str:
        """The ID of the topic that the table belongs to."""
        return str(next(iter(self.controls.values()))["topic"])

    @property
    def empty(self) -> bool:
        """Whether the table has no data rows: nothing was merged, and no deleted keys were carried over."""
        return not self.totals()["records"] and not any(control.get("remembers") for control in self.controls.values())

    @property
    def generation(self) -> int:
        """The number of rebuilds. If the count was ever lost, it restarted from a timestamp in milliseconds."""
        return int(next(iter(self.controls.values()))["generation"])

    @property
    def fingerprint(self) -> str:
        """A hash of all control rows, equal to the result of `build_fingerprint_sql`."""
        return compute_fingerprint((index, mark.offset, mark.epoch, mark.control) for index, mark in self.marks.items())

    def totals(self) -> dict[str, int]:
        """Sum the counts of all partitions since the table was created or rebuilt."""
        return {name: sum(control["counts"].get(name, 0) for control in self.controls.values()) for name in COUNTS}

    def to_commit_metadata(self) -> str | None:
        """Encode the progress as commit metadata. Return None if it is too long or would hide a manual rollback."""
        if self.external:
            return None
        text = json.dumps(
            {METADATA_KEY: {str(index): [mark.offset, mark.epoch, mark.control] for index, mark in self.marks.items()}}
        )
        return text if len(text) <= MAX_METADATA_LENGTH else None


def _build_partition_progress(
    position: LogPosition, common: Mapping[str, Any], counts: Mapping[str, int]
) -> PartitionProgress:
    return PartitionProgress(
        position.end - 1,
        position.epoch,
        json.dumps({**common, "batch": position.batch, "counts": dict(counts)}, sort_keys=True),
    )


def read_progress(
    log: TopicLog, *, from_rows: bool = False, passing_over: Sequence[int] = (), silver: TableReader | None = None
) -> Progress:
    """Read the merge progress from silver's newest commit, or from its control rows if that commit is not a merge.

    Args:
        from_rows: Ignore the commit metadata and read the control rows.
        passing_over: Versions that must not be taken for manual changes.
        silver: The table, if the caller has already opened it.

    Raises:
        Damaged: Silver is missing, belongs to another topic, or has invalid control rows.
    """
    silver = silver or open_silver(log)
    try:
        newest = silver.history(1)[0]
    except NotFound as error:
        raise build_missing_table_error(log.silver) from error
    recorded = parse_commit_progress(newest)
    version = int(newest["version"])
    if recorded is not None and not from_rows:
        return validate_progress(log, recorded)
    read = partial(_read_from_rows, silver, version, is_merge=recorded is not None, passing_over=passing_over)
    if from_rows or passing_over:
        return validate_progress(log, read())
    return validate_progress(log, commit_cache.recall_in_run(log.silver, version, "progress", read))


def _read_from_rows(silver: TableReader, version: int, *, is_merge: bool, passing_over: Sequence[int]) -> Progress:
    """Read a version's control rows. Unless a merge made that version, the history says how they came about."""
    commits = [] if is_merge else silver.history(ROLLBACK_SEARCH_LIMIT)
    state = parse_control_rows(silver.ref, collect_control_rows(silver.at_version(version)), version)
    external = _was_rolled_back([commit for commit in commits if commit["version"] not in passing_over], state.marks)
    return replace(state, external=external, has_open_restore=external or _was_rewritten(commits))


def open_silver(log: TopicLog) -> TableReader:
    """Open the latest table for `read_progress`. One of the two raises `Damaged` if the table is missing."""
    try:
        return open_table(log.spark, log.silver)
    except NotFound as error:
        raise build_missing_table_error(log.silver) from error


def validate_progress(log: TopicLog, state: Progress) -> Progress:
    """Check that the progress belongs to this log and covers all its partitions, and return it.

    Raises:
        Damaged: It belongs to another log, or its partitions do not match.
    """
    topic_ids = {control["topic"] for control in state.controls.values()}
    if topic_ids != {log.uuid}:
        raise Damaged(
            f"{log.name}: {log.silver} is the latest table of another log. Put the correct table back, or run"
            f" {repair_hint(log.name)} to rebuild it.",
            expected=log.uuid,
            actual=state.uuid,
        )
    if sorted(state.marks) != list(range(log.partitions)):
        raise build_invalid_progress_error(log.silver)
    return state


def get_positions(state: Progress) -> dict[int, tuple[int, int]]:
    """Return the offset and epoch up to which each partition is merged."""
    return {index: (mark.offset, mark.epoch) for index, mark in state.marks.items()}


def is_changed_by_hand(log: TopicLog, state: Progress) -> bool:
    """Return whether another writer may have changed the latest table's rows since it reached its current progress."""
    if state.has_open_restore:
        return True
    is_changed = False
    for row in open_silver(log).history(ROLLBACK_SEARCH_LIMIT):
        recorded = parse_commit_progress(row)
        if recorded is None:
            is_changed = is_changed or _is_external_change(row)
        elif recorded.restore != state.restore or get_positions(recorded) != get_positions(state):
            break
        elif is_changed:
            return True
    return False


def _was_rolled_back(rows: Sequence[Row], marks: Mapping[int, PartitionProgress]) -> bool:
    """Return whether an external writer changed the progress since lakelog last recorded it in a commit.

    Any RESTORE counts. Another external data change, such as an overwrite with older rows, counts if ``marks`` differ
    from the recorded progress or none is recorded. ``rows`` is the history, newest first.
    """
    changed = False
    for row in rows:
        recorded = parse_commit_progress(row)
        if recorded is not None:
            return changed and recorded.marks != marks
        if is_restore(row):
            return True
        changed = changed or _is_external_change(row)
    return changed


def _was_rewritten(rows: Sequence[Row]) -> bool:
    """Return whether a write follows the last recorded progress, as when a restore copies rows in place of RESTORE."""
    is_written = False
    for row in rows:
        if parse_commit_progress(row) is not None:
            return is_written
        is_written = is_written or (row["operation"].upper() == "WRITE" and not preserves_data(row))
    return False


def _is_external_change(row: Row) -> bool:
    """Return whether a commit may have changed rows and lacks the tag that lakelog puts on its own commits."""
    tag = get_commit_tag(row) or ""
    return row["version"] != 0 and not preserves_data(row) and not ('"commit"' in tag or '"lakelog' in tag)


def parse_commit_progress(newest: Row) -> Progress | None:
    """Parse the progress from a commit's metadata. Return None if the commit is not a merge."""
    try:
        encoded = json.loads(get_commit_tag(newest) or "{}").get(METADATA_KEY)
    except (ValueError, AttributeError):
        encoded = None
    if encoded and newest["operation"].upper().startswith(("MERGE", "WRITE", "CREATE")):
        return Progress(
            {int(index): PartitionProgress(*mark) for index, mark in encoded.items()}, int(newest["version"])
        )
    return None


def read_stored_progress(spark: SparkSession, table: TableRef, at: int | None = None) -> Progress:
    """Read the progress from the control rows."""
    return parse_control_rows(table, read_control_rows(spark, table, at))


def parse_control_rows(
    table: object, rows: Sequence[Mapping[str, Any]], version: int | None = None, *, remedy: str | None = None
) -> Progress:
    """Parse and validate control rows. ``remedy`` replaces the default advice in the error.

    Raises:
        Damaged: The control rows are missing, duplicated or invalid.
    """
    state = Progress(
        {row["partition"]: PartitionProgress(row["offset"], row["epoch"], row["control"]) for row in rows}, version
    )
    if not rows or len(state.marks) < len(rows) or not state.is_valid:
        raise build_invalid_progress_error(table, remedy)
    return state


def build_invalid_progress_error(table: object, remedy: str | None = None) -> Damaged:
    """Build the error for a latest table whose progress cannot be read."""
    advice = remedy or format_rebuild_advice()
    return Damaged(f"{table}: the control rows that track merge progress are missing or invalid. {advice}")


def build_missing_table_error(table: object) -> Damaged:
    """Build the error for a latest table that does not exist."""
    return Damaged(f"{table}: the latest table is missing. {format_rebuild_advice()}")


def require_within_log(topic: str, state: Progress, ends: Mapping[int, int]) -> None:
    """Check that the merge progress is not ahead of the log.

    Raises:
        Damaged: Some partition was merged beyond its log end.
    """
    for index, end in sorted(ends.items()):
        if end < state.next[index]:
            raise Damaged(
                f"{topic}: the latest table has merged partition {index} up to offset {state.next[index]}, but the log"
                f" ends at {end}: the log lost records.",
                fix=format_new_epoch_advice(),
                expected=state.next[index],
                actual=end,
            )
