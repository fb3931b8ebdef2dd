"""The verbs with which a topic's log is read, from an offset, a position or a snapshot on; `Topic` has all of them."""

from __future__ import annotations

import datetime
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, overload

from lakelog.arguments import check_whole
from lakelog.delta import frames
from lakelog.errors import InvalidRequest
from lakelog.latest import silver
from lakelog.latest.verify import Snapshots
from lakelog.log import bronze
from lakelog.log.tail import LogEnd, log_end
from lakelog.model.json_values import EPOCH
from lakelog.model.names import absolute_root
from lakelog.model.ordering import OrderingRule
from lakelog.model.point_in_time import moment
from lakelog.model.positions import SnapshotPlace
from lakelog.model.topic_log import TopicLog
from lakelog.reader_results import Exported, Position, Validated
from lakelog.readers import bootstrap, read, validate
from lakelog.readers.bootstrap import Bootstrap
from lakelog.readers.read import Fetched
from lakelog.snapshots import plan, point, registry
from lakelog.snapshots.point import Point
from lakelog.transfer import export

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class LogReading(ABC):
    """What readers of a topic's log ask. None of these verbs writes the topic's tables."""

    name: str
    clock: Callable[[], int]
    _end: LogEnd | None

    @property
    @abstractmethod
    def log(self) -> TopicLog:
        """The topic as the floors below know it."""

    @abstractmethod
    def refresh(self) -> None:
        """Read the topic's properties."""

    def _places(self) -> list[SnapshotPlace]:
        """List the live snapshots that a consumer can start from: those taken under the current ordering rule."""
        log, rule = self.log, self.log.rule.to_json()
        return [
            point.place_of(entry) for entry in registry.entries(log.spark, log.root, log.uuid) if entry.rule == rule
        ]

    def _place(self, at: Point) -> SnapshotPlace:
        """Resolve a snapshot name, version or time. Reject a state built under another ordering rule."""
        resolved = point.find(self.log, at)
        if resolved.entry is not None:
            bootstrap.require_rule(
                self.log,
                OrderingRule.from_json(resolved.entry.rule),
                f"the snapshot {resolved.entry.name or resolved.entry.id.text}",
            )
            return point.place_of(resolved.entry)
        if resolved.version is None:
            return bootstrap.latest(self.log, bootstrap.current(self.log))
        return bootstrap.at_version(self.log, resolved.version)

    def _snapshots_held(self) -> Snapshots:
        return Snapshots(self._places(), self._rows_of)

    def _rows_of(self, place: SnapshotPlace) -> DataFrame:
        """Read a snapshot's rows, after checking that its files exist where that is possible."""
        resolved = point.find(self.log, place.point)
        rows = point.stored(self.log, resolved)
        if resolved.version is not None:
            point.require_files(self.log, resolved.version)
        return silver.without_control(self.log, rows)

    def _now(self) -> LogEnd:
        """Reload the configuration and return the log end, pinned to one version of bronze."""
        self.refresh()
        self._end = log_end(self.log, known=self._end, pin=True)
        return self._end

    def ends(self) -> dict[int, int]:
        """Return each partition's log end offset: the offset its next record will get."""
        return log_end(self.log).ends()

    def position(self) -> Position:
        """Return the position at the end of the log."""
        end = self._now()
        return Position(end.ends(), end.epoch, self.log.uuid)

    def start(self) -> Position:
        """Return the position at the start of the log."""
        end = self._now()
        return Position(end.starts(), end.epoch, self.log.uuid)

    @overload
    def read(self, partition: int | None = None, offset: int | None = None, limit: int | None = None) -> DataFrame: ...

    @overload
    def read(self, *, since: Position, max_records: int | None = None) -> Fetched: ...

    def read(
        self,
        partition: int | None = None,
        offset: int | None = None,
        limit: int | None = None,
        *,
        since: Position | None = None,
        max_records: int | None = None,
    ) -> DataFrame | Fetched:
        """Read log records, tombstones included, ordered by partition and offset.

        Args:
            partition: Read only this partition.
            offset: Read from the first record at or above this offset to the current log end. Without it, the
                DataFrame reflects the log at the time it is evaluated.
            limit: The maximum number of records.
            since: Read every partition from this position to the current log end.
            max_records: With ``since``, the maximum number of records, split evenly among partitions with unread
                records. Without it, only complete appends are returned.

        Returns:
            A DataFrame with the columns partition, offset, timestamp, key, value, headers, tombstone and epoch. With
            ``since``, a `Fetched` with those ``records`` and the ``next`` position.

        Raises:
            OffsetOutOfRange: ``offset`` is outside the partition (outside every partition, if none is given), or the
                log no longer contains all changes after ``since``. The error names the snapshot to load.
            FencedEpoch: A restore removed records that the consumer has read. ``expected`` is where to rewind to.
            InvalidRequest: The partition does not exist, or the position belongs to another topic.

        Example:
            >>> batch = orders.read(since=position, max_records=1000)
            >>> position = batch.next

        Cost: polling an unchanged log reads no record, and starts at most one small Spark job.
        """
        if since is not None:
            if (partition, offset, limit) != (None, None, None):
                raise InvalidRequest(
                    f"{self.name}: since= cannot be combined with partition, offset or limit. Use max_records to limit"
                    " the result."
                )
            return self._read_since(since, max_records)
        if max_records is not None:
            raise InvalidRequest(f"{self.name}: max_records requires since=. Use limit to read by offset.")
        for argument, number in (("partition", partition), ("offset", offset)):
            check_whole(argument, number)
        check_whole("limit", limit, least=0)
        if offset is None:
            self.refresh()
            rows = bronze.records(self.log, partition=partition)
        else:
            end = self._now()
            rows = bronze.records(self.log, partition=partition, offset=offset, at=end.version)
            validate.require_within(self.log, end, partition, offset, self._places)
        rows = rows.orderBy("partition", "offset")
        return rows if limit is None else frames.at_most(rows, limit)

    def _read_since(self, since: Position, max_records: int | None) -> Fetched:
        check_whole("max_records", max_records, least=1)
        end = self._now()
        validate.require_valid(self.log, end, since, self._places)
        return read.fetched(self.log, end, since, max_records)

    def follow(
        self, since: Position | None = None, *, max_records: int = 10_000, wait: float | None = None
    ) -> Iterator[Fetched]:
        """Iterate over the log in bounded batches.

        Args:
            since: The position to start from. Defaults to the log start.
            max_records: The maximum size of a batch.
            wait: Poll forever, sleeping this many seconds when there is nothing new. By default, stop at the log end.

        Returns:
            `Fetched` batches. Store a batch's ``next`` position after processing it.

        Raises:
            OffsetOutOfRange: The log was truncated beyond the position, possibly during the iteration.
            FencedEpoch: A restore removed records that were already read.

        Example:
            >>> for batch in orders.follow(orders.committed("billing")):
            ...     process(batch.records)
            ...     orders.commit("billing", batch.next)
        """
        position = self.start() if since is None else since
        return read.follow(lambda at: self._read_since(at, max_records), position, wait)

    def fetch(self, partition: int, offset: int, epoch: int) -> Validated:
        """Validate the fetch position of a replica of one partition, as in KIP-630.

        Args:
            partition: The partition number.
            offset: The next offset the replica would read.
            epoch: The epoch of the last record it read.

        Returns:
            VALID, DIVERGING with the offset to rewind to, or SNAPSHOT with the snapshot to load.

        Raises:
            InvalidRequest: The partition does not exist, or the epoch is newer than the topic's.
            OffsetOutOfRange: The log no longer contains all later changes, and no snapshot covers the gap.
        """
        return validate.fetch(self.log, self._now(), partition, offset, epoch, self._places)

    def validate(self, position: Position) -> Validated:
        """Check a consumer's position as `read` would, but return the outcome instead of raising an error.

        A consumer needs a snapshot if a tombstone at or after its position has expired. Under a versioned ordering
        rule that also applies at the log start, because a late record that lost to the tombstone may remain.

        Returns:
            VALID, DIVERGING with the position to rewind to, or SNAPSHOT with the snapshot to load (call `bootstrap`
            if none is named).

        Raises:
            InvalidRequest: The position belongs to another topic, lacks partitions, or has a newer epoch.
        """
        return validate.validate(self.log, self._now(), position, self._places)

    def bootstrap(self, snapshot: Point = None) -> Bootstrap:
        """Return the starting state for a new consumer.

        Args:
            snapshot: A snapshot name, version or time. Defaults to the current latest table.

        Returns:
            One version of the latest table and the log position that follows it, with no gap or overlap.

        Raises:
            Conflict: The topic is being restored or repaired. Retry later.
            OffsetOutOfRange: The log no longer contains all changes after the snapshot.
            NotFound: The snapshot does not exist.
            Refused: The snapshot was taken under another ordering rule (RULE_CHANGED).
            Damaged: The latest table does not match the log.
        """
        self.refresh()
        merged = bootstrap.current(self.log)
        place = bootstrap.latest(self.log, merged) if snapshot is None else self._place(snapshot)
        return bootstrap.bootstrap(
            self.log, self._now(), merged, place, lambda start: point.rows_to_read_on(self.log, start.point)
        )

    def offset_for(self, at: str | datetime.datetime) -> Position:
        """Return the position of each partition's first record with a timestamp at or after a time.

        A partition without such a record is positioned at its end.

        Args:
            at: A datetime or ISO 8601 text, UTC unless it has a zone.

        Raises:
            InvalidRequest: ``at`` is not a time.
        """
        when = moment(at)
        if not isinstance(when, datetime.datetime):
            raise InvalidRequest(f"offset_for({at!r}): give a time like 2026-05-06T12:00:00.")
        end = self._now()
        ms = (when - EPOCH) // datetime.timedelta(milliseconds=1)
        return Position(read.offset_for(self.log, end, ms), end.epoch, self.log.uuid)

    def export(self, directory: str | os.PathLike[str], snapshot: Point = None) -> Exported:
        """Export a snapshot, the log after it, and the topic's types, settings and epochs as Parquet files.

        `Lake.import_topic` recreates the topic from the export under any root. The manifest, with a checksum for each
        file, is written last. The directory is first recorded in ``_lakelog/exports``, so that `erase` can find it.

        Args:
            directory: A path, or a URI that both Spark and pyarrow can open. It must be new, empty, or contain an
                interrupted export.
            snapshot: A snapshot name, version or time. Defaults to the current latest table.

        Returns:
            The exported offsets and the numbers of rows, records, files and bytes.

        Raises:
            InvalidRequest: The directory contains other files (NOT_EMPTY).
            OffsetOutOfRange: The log no longer contains all changes after the snapshot.
            NotFound: The snapshot or its files do not exist (SNAPSHOT_NOT_FOUND).
            Refused: The snapshot was taken under another ordering rule (RULE_CHANGED).
            Conflict: The topic is being restored or repaired, or a key was erased during the export.

        Cost: reads and writes the data once, then reads the files again for their checksums.
        """
        target = absolute_root(os.fspath(directory))
        self.refresh()
        at = self._place(snapshot).point
        resolved = point.find(self.log, at)
        stored = point.stored(self.log, resolved)
        merged = plan.control_of(self.log, resolved)
        start = bootstrap.place_of(merged, at) if isinstance(at, int) else self._place(at)
        with point.reading(lambda _: [self.log], [at], self.name):
            return export.export(
                self.log,
                os.path.abspath(target) if "/" not in target else target,
                start,
                merged,
                stored,
                self._now(),
                now=self.clock(),
            )
