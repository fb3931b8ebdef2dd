"""The snapshot, restore and maintenance methods of `Topic`."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Damaged, InvalidRequest
from lakelog.latest.progress import progress
from lakelog.log.notes import WHOLE_HISTORY, foreign_commits, since_repair
from lakelog.log.rows import open_log
from lakelog.log.state import require_writable
from lakelog.log.tail import LogEnd, log_end, true_end
from lakelog.model import positions
from lakelog.model.log_state import ERASE, RESTORE
from lakelog.model.snapshot_id import Keep, check_name, expired, keep_ms
from lakelog.model.topic_log import TopicLog
from lakelog.results import Maintained, Merged, Restored, Snapshot, SnapshotDeleted
from lakelog.snapshots import maintain, plan, point, registry, restore, take
from lakelog.snapshots.point import Point
from lakelog.snapshots.registry import Entry

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

LOGGER = logging.getLogger("lakelog")
ATTEMPTS = 10


class SnapshotVerbs:
    """Snapshot methods of `Topic`."""

    name: str
    clock: Callable[[], int]

    if TYPE_CHECKING:

        @property
        def log(self) -> TopicLog: ...  # noqa: D102 - defined by Topic
        def refresh(self) -> None: ...  # noqa: D102
        def merge(self) -> Merged: ...  # noqa: D102
        def _ready(self, *, pin: bool = False) -> LogEnd: ...
        def _reached(self) -> dict[str, dict[int, int]]: ...

    def snapshot(
        self, name: str | None = None, *, keep: Keep = None, note: str | None = None, at: Point = None
    ) -> Snapshot:
        """Merge, then take a snapshot of the latest table that can be queried, compared and restored.

        Writers are not blocked, and the snapshot ends on a commit boundary. Its id consists of the end offsets of all
        partitions and the epoch, as in KIP-630. If a snapshot with that id exists, it is returned under the requested
        name.

        Args:
            name: a letter followed by letters, digits, ``.``, ``_`` or ``-``. Unnamed snapshots expire according to
                ``snapshot.retention.ms`` and ``snapshot.retention.count``. The newest snapshot never expires.
            keep: how long to keep a named snapshot, regardless of Delta's retention: ``90 days``, ``12 hours``,
                ``2 weeks``, ``forever``, a timedelta or milliseconds. Defaults to ``snapshot.retention.ms``.
            note: a free-text description.
            at: a version of the latest table, or a time. Snapshot that state instead of merging.

        Returns:
            The snapshot. ``created`` is False if it already existed.

        Raises:
            InvalidRequest: ``name`` or ``keep`` is invalid. Nothing was merged.
            Refused: the name is in use (SNAPSHOT_EXISTS), or the state is below the log start offset
                (SNAPSHOT_BELOW_LOG_START).
            NotFound: the version has expired, or its files were removed.
            Damaged: the version belongs to another topic.
            LakelogError: `merge` failed. No snapshot was taken.

        Example:
            topic.snapshot("before-backfill", keep="90 days")
            topic.latest(at="before-backfill").show()

        Cost: a merge, a few metadata reads and one small commit, whatever the number of keys. If ``keep`` exceeds the
        latest table's retention, one more commit extends it.
        """
        lifetime_ms = keep_ms(keep)
        if name is not None:
            check_name(name)
        if at is None and name is not None:
            self._ready()  # Reloads self.log if the topic was recreated.
            take.require_free(self.log, name, self._ready)
        for attempt in range(ATTEMPTS):
            if at is None:
                self.merge()
                end = self._ready()
                state = progress(self.log, from_rows=attempt > 0)
                version = state.version
            else:
                end = self._ready()
                version = point.find(self.log, at).version
                state = take.at_version(self.log, version) if version is not None else progress(self.log)
                version = state.version if version is None else version
                if state.uuid != self.log.uuid:
                    raise Damaged(
                        f"{self.name}: version {version} of {self.log.silver} is the latest table of another log."
                        " Nothing was created. Specify a later version, or omit it to snapshot the current state.",
                        expected=self.log.uuid,
                        actual=state.uuid,
                    )
            if version is not None and state.uuid == self.log.uuid:
                break
        else:
            raise Conflict(f"{self.name}: concurrent merges prevented the snapshot. Nothing was created. Try again.")
        earlier = at is not None
        result = take.take(
            self.log, state, version, end, name=name, keep=lifetime_ms, note=note, now=self.clock(), earlier=earlier
        )
        maintain.leave_out_erased(self.log, name)
        LOGGER.info(
            "%s: snapshot %s %s", self.name, result.name or result.id, "taken" if result.created else "already exists"
        )
        return result

    def snapshots(self) -> list[Snapshot]:
        """List the topic's snapshots, sorted by epoch and then by end offsets.

        Cost: one read of the snapshot registry.
        """
        self.refresh()
        entries = registry.listed(registry.entries(self.log.spark, self.log.root, self.log.uuid))
        return [entry.result(self.log.root) for entry in entries]

    def latest_snapshot(self) -> Snapshot | None:
        """Return the newest snapshot that the log has not diverged from, or None if there is none.

        Cost: reads the snapshot registry and the log end.
        """
        entries = registry.listed(registry.entries(self.log.spark, self.log.root, self.log.uuid))
        newest = take.newest(entries, log_end(self.log)) if entries else None
        return None if newest is None else newest.result(self.log.root)

    def describe_snapshot(self, name: str) -> Snapshot:
        """Return one snapshot.

        Args:
            name: a snapshot name or id, or ``latest`` or ``earliest`` for the last or first of `snapshots`.

        Raises:
            NotFound: there is no such snapshot (SNAPSHOT_NOT_FOUND).

        Cost: one read of the snapshot registry.
        """
        self.refresh()
        return point.named(self.log, name).result(self.log.root)

    def delete_snapshot(self, name: str | Snapshot, *, dry_run: bool = False) -> SnapshotDeleted:
        """Delete a snapshot. Its version of the latest table stays readable for as long as Delta retains it.

        Args:
            name: a snapshot name or id, ``latest`` or ``earliest``. Pass a `Snapshot` to delete exactly that one, and
                never a newer snapshot with the same name or end offsets.
            dry_run: report what would be deleted without changing anything.

        Returns:
            The deleted snapshot. ``warning`` is set if no other snapshot covers the records removed from the log.
            `Topic.verify` then cannot recompute the latest table until a new snapshot is taken.

        Raises:
            NotFound: there is no such snapshot (SNAPSHOT_NOT_FOUND).

        Cost: a registry read and one small commit. If the snapshot is a separate table, the next `maintain` drops it.
        """
        self.refresh()
        entry = point.same(self.log, name) if isinstance(name, Snapshot) else point.named(self.log, name)
        end = log_end(self.log)
        # Finish a pending restore first, since it may need this snapshot. Do not finish a pending erasure: it may be
        # blocked by the unreadable snapshot that is being deleted.
        if not dry_run and (end.intent is None or end.intent.operation != ERASE):
            end = self._ready()
        warning = self._stands_on(entry, end)
        if not dry_run:
            registry.remove(self.log.spark, self.log.root, [entry])
        return SnapshotDeleted(self.name, entry.id.text, entry.name, dry_run, warning)

    def expire_snapshots(self, *, dry_run: bool = False) -> list[SnapshotDeleted]:
        """Delete expired snapshots.

        Named snapshots expire when their ``keep`` period ends, others according to ``snapshot.retention.ms`` and
        ``snapshot.retention.count``. The `latest_snapshot` is always kept. The log start offset does not move.

        Args:
            dry_run: report what would be deleted without changing anything.

        Returns:
            The deleted snapshots.

        Cost: that of `latest_snapshot`, plus one small commit if any snapshot has expired.
        """
        self.refresh()
        entries = registry.entries(self.log.spark, self.log.root, self.log.uuid)
        if not entries:
            return []
        config, newest = self.log.config, take.newest(entries, log_end(self.log))
        keys = expired(
            [entry.kept for entry in entries],
            newest.key if newest else None,
            now=self.clock(),
            retention_ms=config.number("snapshot.retention.ms"),
            count=config.number("snapshot.retention.count"),
        )
        deleted = [entry for entry in entries if entry.key in keys]
        if deleted and not dry_run:
            registry.remove(self.log.spark, self.log.root, deleted, as_known=True)
            # A snapshot that was extended concurrently has not been deleted.
            remaining = {
                (entry.key, entry.created) for entry in registry.entries(self.log.spark, self.log.root, self.log.uuid)
            }
            deleted = [entry for entry in deleted if (entry.key, entry.created) not in remaining]
        return [SnapshotDeleted(self.name, entry.id.text, entry.name, dry_run) for entry in deleted]

    def _stands_on(self, entry: Entry, end: LogEnd) -> str | None:
        """Return a warning if this is the only snapshot that covers records removed from the log."""
        states = {index: tail.state for index, tail in end.tails.items()}
        removal = next((other.gone for other in states.values() if other.lacks), None)
        if removal is None:
            return None
        entries = registry.entries(self.log.spark, self.log.root, self.log.uuid)
        others = [point.place_of(other) for other in entries if other.key != entry.key]
        if positions.covering(states, end.ends(), others) or not positions.covering(
            states, end.ends(), [point.place_of(entry)]
        ):
            return None
        return (
            f"{removal}, and no other snapshot holds them: verify and repair cannot recompute the latest table until"
            " you take a new snapshot"
        )

    def maintain(self) -> Maintained:
        """Expire snapshots, compact small files and vacuum the topic's tables. Readers and writers are not blocked.

        Files are compacted in closed log segments and in the latest table. Snapshots that outlive
        ``snapshot.retention.ms`` are copied to separate tables. VACUUM never removes a file that a snapshot needs,
        even if the table's retention was changed. The lake's system tables (``_lakelog/runs`` and others) are also
        compacted once they have many files. Work that is already done is skipped.

        Returns:
            What was compacted, expired, copied, dropped and vacuumed.

        Raises:
            Conflict: another writer changed the same files. Completed steps are kept; call again to continue.

        Cost: rewrites files below Delta's target size, lists all files, and writes each snapshot copy in full.
        """
        end = self._ready()
        expired_names = [snapshot.name or snapshot.id for snapshot in self.expire_snapshots()]
        result = maintain.maintain(self.log, end, expired_names, now=self.clock())
        LOGGER.info("%s: maintained, expired %s, promoted %s", self.name, result.expired, result.promoted)
        return result

    def diff(self, before: Point, after: Point = None) -> DataFrame:
        """Return the keys that were added, changed or removed between two points.

        A key that was rewritten with an equal value does not count as changed.

        Args:
            before: a snapshot, a version of the latest table, or a time.
            after: the point to compare with. Defaults to the current state.

        Returns:
            An unordered DataFrame with the columns ``partition``, ``key``, ``change`` (added, changed or removed),
            ``before`` and ``after`` (the values, NULL if the key was absent), ``before_offset`` and ``after_offset``.

        Raises:
            NotFound: a point is no longer readable (SNAPSHOT_NOT_FOUND). Missing files are only detected when the
                DataFrame is evaluated; evaluate it inside `reading` to get this error.

        Example:
            topic.diff("before-backfill").groupBy("change").count().show()

        Cost: two reads of the latest table and one join by key, when the DataFrame is evaluated.
        """
        self.refresh()
        return point.diff(self.log, before, after)

    def restore(
        self, to: Point, *, log: str = plan.TRUNCATE, dry_run: bool = False, unless_there: bool = False
    ) -> Restored:
        """Restore the latest table to a snapshot, version or time.

        With ``log="truncate"``, later records move from the log to quarantine (reason RESTORED), and a new epoch
        fences the writers and readers of the old one. The tokens of those records are released, so their batches can
        be appended again. A partition whose log no longer contains every row of the snapshot is emptied and restarts
        at the snapshot's end offset. With ``log="keep"``, only the latest table is rewound, and the next merge replays
        the log. Configuration, types and other snapshots are never changed.

        The restore is atomic. If it is interrupted, `status` shows it as pending and the next write finishes it.

        Args:
            to: a `Snapshot`, a snapshot name or id, a version of the latest table, or a time.
            log: ``truncate`` or ``keep``.
            dry_run: report what would change without changing anything.
            unless_there: do nothing, and set ``repeated`` in the result, if the topic was already restored to this
                target and nothing has been appended since.

        Returns:
            The resulting epoch and end offsets, the ranges truncated or left to replay, and the fenced groups.

        Raises:
            NotFound: the snapshot does not exist, or its files were removed (SNAPSHOT_NOT_FOUND).
            Refused: the snapshot was built with a different ordering rule (RULE_CHANGED).
            OffsetOutOfRange: with ``keep``, the log starts after the snapshot's end.
            LogIncomplete: with ``keep``, later deletes were removed from the log, or it diverges from the snapshot.
            Damaged: the log was modified outside lakelog. Only ``truncate`` recovers from a manual RESTORE or DELETE.
            Conflict: every attempt hit a commit conflict. The message states whether the restore is pending.

        Example:
            topic.restore("before-backfill", dry_run=True)
            topic.restore("before-backfill")

        Cost: reads metadata, copies the truncated records and counts those to replay. It grows with the number of keys
        only if the log was cleaned (offsets are compared), the snapshot is a separate table or its version had too
        short a retention (rows are rewritten), or in a dry run (keys are compared).
        """
        if log not in (plan.TRUNCATE, plan.KEEP):
            raise InvalidRequest(f"log must be truncate or keep, not {log!r}. Nothing was changed.")
        for _ in range(ATTEMPTS):
            end, damaged = self._restorable(log, dry_run=dry_run)
            target = plan.target_of(self.log, to)
            cuts = {} if log == plan.KEEP else plan.cuts(self.log, target, end, damaged=damaged)
            if log == plan.KEEP:
                plan.require_replay(self.log, target, end)
            report = plan.report(self.log, target, cuts, end, self._reached(), mode=log)
            if unless_there and not damaged and plan.is_there_already(self.log, target, end):
                return replace(report, epoch=end.epoch, repeated=True, dry_run=dry_run)
            if log == plan.KEEP:
                report = plan.with_replay(self.log, target, end, report)
            if dry_run:
                return plan.counted(self.log, target, cuts, report)
            intent = restore.begin(self.log, target, cuts, end, mode=log, damaged=damaged, now=self.clock())
            if intent is not None:
                restore.carry_out(self.log, log_end(self.log), intent, now=self.clock())
                LOGGER.info("%s: restored to %s, log %s", self.name, report.to, log)
                return replace(report, epoch=intent.arguments["epoch"] or report.epoch)
        raise Conflict(
            f"{self.name}: could not start the restore after {ATTEMPTS} commit conflicts. Nothing was changed."
            " Try again later."
        )

    def _restorable(self, log: str, *, dry_run: bool) -> tuple[LogEnd, bool]:
        """Return the log end, and whether the log has damage that a truncating restore repairs."""
        try:
            if not dry_run:
                return self._ready(pin=True), False
            self.refresh()
            end = log_end(self.log, pin=True)
        except Damaged as error:
            foreign = foreign_commits(since_repair(open_log(self.log).history(WHOLE_HISTORY)))
            # A manual DELETE can be reconstructed from the remaining rows. Other external writes cannot.
            if log == plan.KEEP or any(row["operation"].upper() != "DELETE" for row in foreign):
                raise
            self.refresh()
            end = true_end(self.log, error)
            # This restore may replace a pending one whose snapshot is gone, but no other operation.
            if end.intent is not None and end.intent.operation != RESTORE:
                raise
            return end, True
        require_writable(self.log, end)
        return end, False
