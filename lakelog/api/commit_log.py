"""A topic as a commit log: the worked example of KIP-27 as a small helper.

A writer reads the log to its end and then appends with consecutive expected offsets, one batch at a time. While its
appends succeed, it has seen every earlier record, so its decisions still hold. If another writer appends first, the
append is rejected; `CommitLog.catch_up` returns the missed records, and the writer decides again.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending.append import append_prepared, create_append_gate
from lakelog.api.operations.inspection import list_snapshot_positions
from lakelog.api.topic import Topic
from lakelog.errors import NOTHING_WRITTEN, ExpectedOffsetMismatch, FencedEpoch, InvalidRequest
from lakelog.ingest.columns import list_known_names, match_names
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.values.native import is_flat_record
from lakelog.log import validate_position
from lakelog.log.append import AppendOptions
from lakelog.model.arguments import require_partition
from lakelog.model.results import Appended, Position
from lakelog.model.topic_log import TopicLog
from lakelog.storage import own_session

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class CommitLog:
    """One partition of a topic that only a writer who has read all of it can append to.

    With a topic from ``Lake(path)``, it needs no JVM, and reads return `Rows` instead of a DataFrame.

    Args:
        topic: The topic. ``check.expected.offsets`` must be on, with scope ``partition``.
        partition: The partition to use as the log.

    Raises:
        InvalidRequest: The topic does not check expected offsets per partition, or the partition does not exist.

    Example:
        >>> log = CommitLog(counters)
        >>> state = {row["key"]: row["value"] for row in log.bootstrap().collect()}
        >>> log.append([{"key": "visits", "value": state.get("visits", 0) + 1}])
    """

    def __init__(self, topic: Topic, partition: int = 0) -> None:
        _require_checks(topic)
        require_partition(topic.name, partition, topic.partitions)
        self.topic = topic
        self.partition = partition
        self.position: int | None = None
        self.epoch: int | None = None
        # A topic recreated under the same name may end at the same offset.
        self._uuid: str | None = None
        self._in_flight = threading.Lock()
        self._writer = topic._native.writer if get_context(topic).session is None else None

    def bootstrap(self) -> DataFrame:
        """Read the entire partition and move the position to its end.

        Returns:
            The columns of `Topic.read`, ordered by offset.
        """
        if self._writer is not None:
            with self._writer.current_view() as view:
                tail = view.end.tails[self.partition]
                rows = view.read_range(self.partition, tail.state.start, tail.end)
                self.position = tail.end
                self.epoch = view.end.epoch
                self._uuid = view.log.uuid
            return cast("DataFrame", rows)
        current = self.topic.position()
        start = self.topic.start()
        end = current.offsets[self.partition]
        records = self.topic.read(self.partition, start.offsets[self.partition]).filter(f"`offset` < {end}")
        self.position = end
        self.epoch = current.epoch
        self._uuid = current.uuid
        return records

    def append(self, records: Sequence[Mapping[str, Any]]) -> Appended:
        """Append records at the current position and advance it.

        Args:
            records: Record dicts as `Topic.append` takes them, without partition and expected offset.

        Returns:
            The offsets of the records, as from `Topic.append`.

        Raises:
            InvalidRequest: `bootstrap` was not called, the topic no longer checks expected offsets, or ``records`` is
                not a list of dicts.
            ExpectedOffsetMismatch: Another writer appended offsets ``expected`` to ``actual``. Nothing was written.
                Call `catch_up`, then decide again.
            FencedEpoch: The log was restored or the topic was recreated. Call `bootstrap` again.
        """
        if self.position is None:
            raise InvalidRequest(f"{self.topic.name}: nothing was read yet: call bootstrap() first.")
        if not isinstance(records, Sequence) or not all(isinstance(record, Mapping) for record in records):
            raise InvalidRequest(
                f"{self.topic.name}: a commit log takes a list of records, each a dict.", effect=NOTHING_WRITTEN
            )
        with self._in_flight:
            placed = [self._place(record) for record in records]
            try:
                appended = self._append(placed, self.position)
            except ExpectedOffsetMismatch as mismatch:
                missed = f"offsets [{self.position}, {mismatch.actual}) of partition {self.partition}"
                raise ExpectedOffsetMismatch(
                    f"{self.topic.name}: {missed} were written by another writer.",
                    effect=NOTHING_WRITTEN,
                    fix="Call catch_up() to read them, then decide again.",
                    partition=self.partition,
                    record=0,
                    expected=self.position,
                    actual=mismatch.actual,
                    duplicate_of=mismatch.duplicate_of,
                ) from mismatch
            if self.partition in appended.offsets:
                self.position = appended.offsets[self.partition][1]
            return appended

    def _place(self, record: Mapping[str, Any]) -> dict[str, Any]:
        """Add the partition to a key/value record or to a row of flat columns."""
        types = get_context(self.topic).types
        renames = match_names(list(map(str, record)), ["key", "value", *list_known_names(types, flat=True)])
        is_flat = is_flat_record({renames.get(name, name): item for name, item in record.items()}, types)
        return {**record, "_partition" if is_flat else "partition": self.partition}

    def _append(self, placed: list[dict[str, Any]], position: int) -> Appended:
        """Append under the configuration that was just checked. A concurrent change to it causes a conflict."""
        options = AppendOptions({self.partition: position}, epoch=self.epoch)
        if self._writer is not None:
            return self._writer.append(placed, options, self._require_usable)
        context = get_context(self.topic)
        with own_session.run_operation(context.session):
            context.prepare_write()
            self._require_usable(context.log)
            gate = create_append_gate(context, whole=True, now=context.clock())
            return append_prepared(context, placed, FileOptions(), replace(options, gate=gate))

    def _require_usable(self, log: TopicLog) -> None:
        self._require_same(log.uuid)
        _require_checks(log)

    def catch_up(self) -> DataFrame:
        """Return the records that others appended since the position, in order, and move the position to the end.

        Raises:
            InvalidRequest: `bootstrap` was not called.
            FencedEpoch: The log was restored or the topic was recreated. Call `bootstrap` again.
            OffsetOutOfRange: The log no longer contains all changes after the position. Call `bootstrap` again.
        """
        if self.position is None:
            raise InvalidRequest(f"{self.topic.name}: nothing was read yet: call bootstrap() first.")
        if self._writer is not None:
            with self._writer.current_view() as view:
                end = view.end
                since = self._rewind(Position(end.ends(), end.epoch, view.log.uuid), self.position)
                snapshots = partial(list_snapshot_positions, get_context(self.topic))
                validate_position.require_valid(view.log, end, since, snapshots)
                rows = view.read_range(self.partition, self.position, end.tails[self.partition].end)
            self.position = end.tails[self.partition].end
            return cast("DataFrame", rows)
        fetched = self.topic.read(since=self._rewind(self.topic.position(), self.position))
        self.position = fetched.next.offsets[self.partition]
        return fetched.records.filter(f"`partition` = {self.partition}")

    def _rewind(self, current: Position, offset: int) -> Position:
        """Return the log end with this partition at an offset, if the log is still the one that was read."""
        self._require_same(current.uuid)
        if current.epoch != self.epoch:
            raise FencedEpoch(
                f"{self.topic.name}: the log was restored or repaired since it was read: epoch {current.epoch}"
                f" instead of {self.epoch}. Records may have been removed and their offsets reused. Call bootstrap()"
                " and decide again.",
                expected=self.epoch,
                actual=current.epoch,
            )
        return replace(current, offsets={**current.offsets, self.partition: offset})

    def _require_same(self, uuid: str | None) -> None:
        """Raise `FencedEpoch` if the topic was recreated since it was read."""
        if uuid != self._uuid:
            raise FencedEpoch(
                f"{self.topic.name}: the topic was deleted and recreated since it was read.",
                effect=NOTHING_WRITTEN,
                fix="Call bootstrap() and decide again.",
                expected=self._uuid,
                actual=uuid,
            )


def _require_checks(topic: Topic | TopicLog) -> None:
    """Reject a topic that does not check expected offsets per partition."""
    if (
        not topic.config.flag("check.expected.offsets")
        or topic.config.text("check.expected.offsets.scope") != "partition"
    ):
        raise InvalidRequest(
            f"{topic.name}: a commit log needs check.expected.offsets=true with"
            " check.expected.offsets.scope=partition.",
            effect=NOTHING_WRITTEN,
        )
