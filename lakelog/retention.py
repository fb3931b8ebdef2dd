"""The verbs about who needs a topic's log, and how it is cut off: registered readers, their lag, truncation; `Topic` has all of them."""

from __future__ import annotations

import logging
from abc import abstractmethod

from lakelog.cleaning.topic_status import read_lag
from lakelog.errors import Refused
from lakelog.log.tail import LogEnd, log_end
from lakelog.model.ordering import OrderingRule
from lakelog.operations import truncate
from lakelog.operations.truncate import Held
from lakelog.reader_results import Committed, Lag, Position, Truncated
from lakelog.readers import positions, validate
from lakelog.reading import LogReading
from lakelog.results import Merged
from lakelog.snapshots import point, registry

LOGGER = logging.getLogger("lakelog")


class LogRetention(LogReading):
    """What holds a topic's log, and how it is cut off."""

    @abstractmethod
    def merge(self) -> Merged:
        """Fold the log into silver."""

    @abstractmethod
    def _ready(self, *, pin: bool = False) -> LogEnd:
        """The log's end, after an operation that was cut off has been finished."""

    def commit(self, group: str, position: Position) -> Committed:
        """Commit a consumer group's position, replacing its previous one.

        The log is not truncated beyond the position for ``offsets.retention.ms``, and `lag` reports the group. Commit
        a batch's ``next`` position only after its effects are durable. A concurrent truncation may miss a group's
        first commit; the group's next read then raises `OffsetOutOfRange`.

        Args:
            group: The group name, 1 to 255 printable characters.
            position: A readable position that covers every partition.

        Returns:
            The stored position and its expiry time.

        Raises:
            OffsetOutOfRange: The position is beyond the log end, or the log no longer contains all later changes.
            FencedEpoch: A restore removed records that the group has read.
            InvalidRequest: The group name is invalid, or the position belongs to another topic.
            Conflict: Too many commit conflicts with other consumers. Retry later.
        """
        positions.require_group(group)
        validate.require_valid(self.log, self._now(), position, self._places)
        normalized = Position(dict(sorted(position.offsets.items())), position.epoch, self.log.uuid)
        stored = positions.commit(self.log, group, normalized, now=self.clock())
        return Committed(self.name, stored.group, stored.position, stored.committed_ms, stored.expires_ms)

    def committed(self, group: str) -> Position | None:
        """Return a group's last committed position, even if it has expired, or None if there is none."""
        self.refresh()
        return next((consumer.position for consumer in positions.registered(self.log) if consumer.group == group), None)

    def forget(self, group: str) -> bool:
        """Remove a group's position, so that it no longer holds back truncation. Return whether there was one."""
        self.refresh()
        return positions.forget(self.log, group)

    def lag(self, *, cleaning: bool = False) -> Lag:
        """Report each consumer group's lag in offsets, records and time, and whether its position is still valid.

        Args:
            cleaning: Also report the cleaner's backlog, as `status` does. This costs more than the lag itself.
        """
        end = self._now()
        return read_lag(self.log, end, cleaning=cleaning, now=self.clock())

    def truncate(self, to_snapshot: str, *, dry_run: bool = False) -> Truncated:
        """Move each partition's log start to a snapshot's end offset and delete the records below it.

        Unmerged records are merged first. The latest table, the log end and all offsets stay the same, and a log start
        never moves back. Concurrent appends get a retryable error.

        Args:
            to_snapshot: A snapshot name or id, ``latest`` or ``earliest``.
            dry_run: Report what would be deleted and what still needs it, without changing anything.

        Returns:
            The log start offsets before and after, and the numbers of records and bytes deleted.

        Raises:
            NotFound: The snapshot does not exist (SNAPSHOT_NOT_FOUND).
            OffsetOutOfRange: A restore removed records that the snapshot contains.
            Refused: A kept snapshot or a consumer group needs the records (LOG_HELD), or the snapshot was taken under
                another ordering rule (RULE_CHANGED).
            Damaged: Records are missing from the log and no snapshot covers them.
            Conflict: Too many commit conflicts. Retry later.

        Cost: a merge and a scan of the offsets below the new start. Only files that span it are rewritten.
        """
        if dry_run:
            self.refresh()
        else:
            self._ready()
        entry = point.named(self.log, to_snapshot)
        if entry.rule != self.log.rule.to_json():
            raise Refused(
                f"{self.name}: the snapshot {entry.name or entry.id.text} was made under the rule"
                f" {OrderingRule.from_json(entry.rule)}, but the topic now uses {self.log.rule}, so it cannot replace"
                " the log. Nothing was changed. Take a new snapshot and truncate to that.",
                name="RULE_CHANGED",
                expected=str(self.log.rule),
                actual=str(OrderingRule.from_json(entry.rule)),
            )
        # Raises if the snapshot that is to replace the records cannot be read.
        point.stored(self.log, point.of(self.log, entry))
        place = point.place_of(entry)
        if not dry_run:
            # Reject the request before merging anything.
            truncate.require_possible(self.log, log_end(self.log, pin=True), place, self._held())
            while self.merge().remaining:
                pass
        truncated = truncate.truncate(self.log, place, self._held, dry_run=dry_run, now=self.clock())
        if not dry_run:
            LOGGER.info("%s: truncated to %s: %d records removed", self.name, truncated.to_offsets, truncated.records)
        return truncated

    def _reached(self) -> dict[str, dict[int, int]]:
        """Return the committed offsets of each consumer group whose position has not expired."""
        now = self.clock()
        return {
            consumer.group: dict(consumer.position.offsets)
            for consumer in positions.registered(self.log)
            if consumer.holds(now)
        }

    def _held(self) -> Held:
        now, log = self.clock(), self.log
        entries = registry.entries(log.spark, log.root, log.uuid)
        kept = [point.place_of(one) for one in entries if one.kept_until is not None and one.kept_until > now]
        return Held(self._places(), kept, [one for one in positions.registered(self.log) if one.holds(now)])
