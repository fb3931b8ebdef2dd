"""The compaction, erasure and explain methods of `Topic`."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.arguments import check_whole
from lakelog.cleaning import clean, explain, retention
from lakelog.cleaning.receipt import receipt
from lakelog.cleaning.roll import is_old, roll, rolled
from lakelog.cleaning_results import Cleaned, Erased, Explained, RecordsDeleted, Rolled, WhatIf, still_overdue_ms
from lakelog.delta.table_properties import PREFIX
from lakelog.errors import Conflict, InvalidRequest
from lakelog.inputs.keys import named
from lakelog.latest import erased
from lakelog.latest.progress import Progress, progress
from lakelog.log.tail import LogEnd, log_end
from lakelog.model.config import SETTINGS, TopicConfig
from lakelog.model.topic_log import TopicLog
from lakelog.operations import erase as operation
from lakelog.operations.truncate import Held
from lakelog.results import Merged, SnapshotDeleted
from lakelog.snapshots import keeping
from lakelog.transfer import exports

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

ATTEMPTS = 10
LOGGER = logging.getLogger("lakelog")


class CleaningVerbs:
    """Log cleaning methods of `Topic`."""

    name: str
    root: str
    spark: SparkSession
    config: TopicConfig
    clock: Callable[[], int]
    partitions: int
    lake_defaults: Callable[[], Mapping[str, str]]
    _stored: dict[str, str]

    if TYPE_CHECKING:

        @property
        def log(self) -> TopicLog: ...  # noqa: D102 - defined by Topic
        @property
        def uuid(self) -> str: ...  # noqa: D102
        def refresh(self) -> None: ...  # noqa: D102
        def merge(self) -> Merged: ...  # noqa: D102
        def expire_snapshots(self) -> list[SnapshotDeleted]: ...  # noqa: D102
        def _ready(self, *, pin: bool = False) -> LogEnd: ...
        def _end_for(self, *, dry_run: bool) -> LogEnd: ...
        def _held(self) -> Held: ...

    def plan_cleaning(self, *, force: bool = False, max_bytes: int | None = None, roll_idle: bool = False) -> Cleaned:
        """Return what `clean` would do now, without writing anything.

        The merge and the segment roll that precede a clean are simulated, so the plan matches the real run. Arguments,
        result and errors are those of `clean`, with ``dry_run`` set in the result.

        Cost: the reads of a merge and of `clean`.
        """
        check_whole("max_bytes", max_bytes, least=1)
        self.refresh()
        log, now = self.log, self.clock()
        state = progress(log)
        end = log_end(log, pin=True)
        if roll_idle:
            end = rolled(end, lambda tail: is_old(tail, log.config.roll_ms(), now))
        moves = retention.moves(log, end, self._held(), now=now)
        rows = clean.winners_of(log, state, end, ahead=True)
        planned = clean.plan(log, end, rows, end.ends(), starts=moves.starts, force=force, max_bytes=max_bytes, now=now)
        retired = moves.retired(end.starts(), moves.starts)
        return planned.result(
            self.name, dry_run=True, starts=end.starts(), retired=retired, errors={}, blocked=moves.blocked
        )

    def clean(
        self, *, dry_run: bool = False, force: bool = False, max_bytes: int | None = None, roll_idle: bool = False
    ) -> Cleaned:
        """Compact the log: remove superseded records, expired tombstones and unkeyed records from closed segments.

        The rules follow Kafka's log cleaner (KIP-58, KIP-354, KIP-534). New records are merged first, and
        ``cleanup.policy=delete`` then drops old segments. A partition is compacted if it exceeds
        ``min.cleanable.dirty.ratio`` or ``max.compaction.lag.ms``, up to the active segment or the first segment within
        ``min.compaction.lag.ms``. Live rows, offsets, record order and the log end do not change.

        The first clean to keep a tombstone sets its delete horizon (``delete.retention.ms``). A clean at or after that
        time removes it from the log and the latest table. If the ordering rule compares versions, the deleted key's
        version is retained for ``tombstone.version.retention.ms``.

        Args:
            dry_run: return the plan without changing anything, like `plan_cleaning`.
            force: ignore the dirty ratio. The active segment and ``min.compaction.lag.ms`` are still respected.
            max_bytes: the maximum size of dirty segments to clean, dirtiest partition first. At least one segment is
                cleaned. Previously cleaned segments do not count, but are rewritten if they have superseded records.
            roll_idle: first close active segments older than ``segment.ms``. Otherwise, as in Kafka, only an append
                closes a segment, so an idle partition's last segment is never cleaned. The CLI and jobs enable this.

        Returns:
            What was removed from each partition and segment or why it was skipped, and the tombstone counts. A failed
            partition has ``error`` set and does not stop the others; the next clean retries it.

        Raises:
            InvalidRequest: ``max_bytes`` is not a positive integer.
            Conflict: every attempt hit a commit conflict, or the ordering rule changed concurrently.

        Example:
            topic.roll()
            print(topic.clean(force=True).records)

        Cost: a merge, two metadata reads and a scan of the latest table's flags. If there is anything to remove, also
        two passes over the affected segments (one commit per 64 MB), two small files per partition and one MERGE for
        tombstones. Appends can run concurrently, but may have to be retried while old segments are dropped.
        """
        if dry_run:
            return self.plan_cleaning(force=force, max_bytes=max_bytes, roll_idle=roll_idle)
        check_whole("max_bytes", max_bytes, least=1)
        known = self._ready(pin=True)
        while self.merge().remaining:
            pass
        log, now = self.log, self.clock()
        if roll_idle:
            roll(log, lambda tail: is_old(tail, log.config.roll_ms(), now), now=now)
            known = self._ready(pin=True)
        end = log_end(log, pin=True, known=known)
        before = end.starts()
        moves = retention.moves(log, end, self._held(), now=now)
        state = progress(log, from_rows=True)
        # Segments with records appended since the merge are left for the next clean.
        starts = {
            index: start if start <= state.next[index] else before[index] for index, start in moves.starts.items()
        }
        if starts != before or retention.lies_below(log, end):
            retention.move(log, end, starts, state.next, now=now)
            # Read the progress after the log end, so that it reflects a restore that runs in between.
            end = log_end(log, pin=True)
            state = progress(log, from_rows=True)
        rows = clean.winners_of(log, state, end, ahead=False)
        planned = clean.plan(log, end, rows, state.next, force=force, max_bytes=max_bytes, now=now)
        planned, errors = clean.carry_out(log, planned, rows, lambda: self._require_rule(log, state))
        retired = moves.retired(before, starts)
        result = planned.result(
            self.name, dry_run=False, starts=before, retired=retired, errors=errors, blocked=moves.blocked
        )
        message = "%s: cleaned: %d records, %d past retention, %d tombstones expired, %d stamped"
        LOGGER.info(message, self.name, result.records, result.past_retention, result.expired, result.stamped)
        for index, error in errors.items():
            LOGGER.warning("%s: partition %d was not cleaned: %s", self.name, index, error)
        for outcome in result.partitions:
            if overdue := still_overdue_ms(vars(outcome)):
                message = (
                    "%s: compaction of partition %d is overdue by %d s (max.compaction.lag.ms) and did not run: %s"
                )
                LOGGER.warning(message, self.name, outcome.partition, overdue // 1000, outcome.error or outcome.reason)
        return result

    def _require_rule(self, log: TopicLog, state: Progress) -> None:
        """Raise `Conflict` if the ordering rule changed or silver was rebuilt, since other records may now win."""
        self.refresh()
        current = progress(log)
        if {self.log.rule, current.rule} != {log.rule} or current.generation != state.generation:
            raise Conflict(
                f"{self.name}: the ordering rule was changed or the latest table was rebuilt while the clean was being"
                " planned. No record was removed. Run clean again."
            )

    def roll(self) -> Rolled:
        """Close every non-empty active segment so that it can be cleaned. The next append starts a new segment.

        Returns:
            The base offset of the next segment in each rolled partition.

        Raises:
            Conflict: every attempt hit a commit conflict. Nothing was changed.

        Cost: one commit with a small file per partition. Concurrent appends retry.
        """
        self._ready()
        return Rolled(self.name, roll(self.log, lambda tail: True, now=self.clock()))

    def delete_records(self, partition: int, offset: int, *, dry_run: bool = False) -> RecordsDeleted:
        """Advance a partition's log start offset and remove the records below it, like Kafka's DeleteRecords.

        New records are merged first. No rows are removed from the latest table.

        Args:
            partition: the partition number.
            offset: the new log start offset, or -1 for the log end. An offset below the current start has no effect.
            dry_run: validate the request and report what would be removed, without changing anything.

        Returns:
            The old and new log start offsets, and the number of records removed.

        Raises:
            InvalidRequest: there is no such partition.
            OffsetOutOfRange: the offset is below -1 or past the log end.
            Refused: ``cleanup.policy`` does not include ``delete`` (POLICY_VIOLATION), or a snapshot or consumer group
                still needs the records (LOG_HELD).
            Conflict: the log state changed concurrently, or every attempt hit a commit conflict.

        Cost: a merge and the removal of entire segments. Only the segment that contains the offset is rewritten.
        """
        check_whole("partition", partition, needed=True)
        check_whole("offset", offset, needed=True)
        end = self._end_for(dry_run=dry_run)
        if not 0 <= partition < self.partitions:
            raise InvalidRequest(
                f"{self.name}: there is no partition {partition}; partitions are 0 to {self.partitions - 1}."
            )
        start = retention.require_deletable(self.log, end, self._held(), partition, offset)
        if dry_run:
            current_start = end.tails[partition].state.start
            return RecordsDeleted(
                self.name, partition, current_start, start, retention.records_below(self.log, partition, start), True
            )
        while self.merge().remaining:
            pass
        end = self._ready(pin=True)
        start = retention.require_deletable(self.log, end, self._held(), partition, offset)
        before = end.tails[partition].state.start
        merged = progress(self.log, from_rows=True).next
        removed = retention.move(self.log, end, {**end.starts(), partition: start}, merged, now=self.clock())
        LOGGER.info(
            "%s: the log of partition %d starts at %d: %d records removed", self.name, partition, start, removed
        )
        return RecordsDeleted(self.name, partition, before, start, removed)

    def erase(self, key: Any, *, dry_run: bool = False) -> Erased:
        """Permanently remove a key, such as a person's data, and return a receipt.

        Every record of the key is removed from all partitions of the log, the latest table and the quarantine.
        Offsets, record order and the log end do not change. In addition:

        - Named snapshots, snapshot copies and the newest snapshot become separate tables without the key. Expired
          snapshots are deleted.
        - Registered exports are rewritten, or listed in ``held`` if that is not possible.
        - Observed values and error messages can quote any record, so they are removed from all of the topic's
          verdicts and run reports. Counts, rules and names are kept.
        - The key's digest is stored in ``_lakelog/erased``, even if the key was not found. No restore, import or
          requeue in this lake can bring its old records back. New records with the key are accepted as usual.

        Old data files and the min/max statistics in ``_delta_log`` can contain the key until their retention ends.
        ``held`` lists them with that date. Call `erase` again afterwards to get a ``complete`` receipt.

        Consumers at the log end are not notified; append a delete first if they must see one. Consumers that lag in an
        affected partition get OFFSET_OUT_OF_RANGE and must bootstrap again.

        These are not searched: moved exports, input files, ``--report`` files, external copies, unparsed quarantine
        rows (counted in ``unread``), and topics imported from this one earlier.

        Args:
            key: the key as it appears in a record. For a STRUCT key, a dict of all fields.
            dry_run: report what would be removed without changing anything.

        Returns:
            The receipt, which identifies the key only by its digest.

        Raises:
            InvalidRequest: the key does not match the topic's key type.
            Damaged: the latest table was modified or rolled back outside lakelog, or a snapshot is unreadable. Nothing
                was erased.
            Refused: the ordering rule has changed (RULE_CHANGED). Run ``merge(rebuild=True)`` first, since a rebuild
                needs the complete log.
            Conflict: every attempt hit a commit conflict. If the erasure had started, the next write finishes it.

        Example:
            receipt = topic.erase("customer-42")
            print(receipt.complete, receipt.held)

        Cost: scans the keys of all tables, old files and exports before and after, rewrites the files that contain the
        key, and copies the snapshots that do. Appends wait during this. Then runs `expire_snapshots` and VACUUM.
        """
        end = self._end_for(dry_run=dry_run)
        typed_key = named(self.spark, key, self.log.types.key)
        target = operation.Target.of(self.log, typed_key)
        occurrences = operation.find(self.log, target)
        if dry_run:
            return receipt(
                self.log,
                typed_key,
                target,
                occurrences,
                exports.find(self.log, target.digest),
                dry_run=True,
                now=self.clock(),
            )
        erased_digests = {erasure.digest for erasure in erased.entries(self.spark, self.root, self.uuid)}
        for _ in range(ATTEMPTS):
            if target.digest in erased_digests and not occurrences.in_tables:
                operation.unquote(self.log, target)
                break
            intent = operation.begin(self.log, target, occurrences.copies, end, now=self.clock())
            if intent is not None:
                operation.carry_out(self.log, log_end(self.log, pin=True), intent, now=self.clock())
                break
            end = self._ready(pin=True)
        else:
            raise Conflict(
                f"{self.name}: could not start the erasure after {ATTEMPTS} commit conflicts. Nothing was erased."
                " Try again later."
            )
        self.expire_snapshots()
        keeping.follow(self.log, self.config, now=self.clock())
        operation.vacuum(self.log, self._ready(pin=True))
        result = receipt(
            self.log,
            typed_key,
            target,
            occurrences,
            exports.remove(self.log, target.digest),
            dry_run=False,
            now=self.clock(),
        )
        LOGGER.info("%s: erased the key %s: %s", self.name, target.digest[:12], result.removed)
        return result

    def explain(self, key: Any, *, config: Mapping[str, Any] | None = None) -> Explained:
        """Explain a key's current row: which record won, why the others lost, and what the cleaner will do with each.

        Args:
            key: the key as a Python value or in its NDJSON form. For a STRUCT key, a dict of all fields.
            config: ordering settings to evaluate in place of the topic's own. The topic is not changed.

        Returns:
            The key's records (`ExplainedRecord`) by partition and offset, including unmerged ones. A delete that was
            cleaned from the log appears with ``in_log=False`` while its version is retained.

        Raises:
            InvalidRequest: the key does not match the topic's key type, or a setting is not an ordering setting.
            InvalidConfig: a setting has an invalid value.

        Cost: one scan of the log, because keys are not indexed.
        """
        self.refresh()
        other = self._under(config)
        state = progress(self.log)
        typed_key = named(self.log.spark, key, self.log.types.key)
        return explain.explain(other, self.log, log_end(self.log, pin=True), state, typed_key, now=self.clock())

    def what_if(self, config: Mapping[str, Any]) -> WhatIf:
        """Count the keys whose latest record would differ under other ordering settings. The topic is not changed.

        Args:
            config: the settings to evaluate, such as ``{"compaction.strategy": "timestamp"}``.

        Returns:
            How many keys would change, be deleted or come back, with examples.

        Raises:
            InvalidRequest: a setting is not an ordering setting.
            InvalidConfig: a setting has an invalid value.

        Cost: computes the latest records from the log under both rules, and joins the results.
        """
        self.refresh()
        return explain.what_if(self._under(config), self.log, log_end(self.log, pin=True))

    def _under(self, settings: Mapping[str, Any] | None) -> TopicLog:
        if not settings:
            return self.log
        topic_settings = {name: self._stored[PREFIX + name] for name in SETTINGS if PREFIX + name in self._stored}
        return explain.under(self.log, topic_settings, settings, self.lake_defaults())
