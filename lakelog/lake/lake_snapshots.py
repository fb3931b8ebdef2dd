"""Snapshot and restore all topics of a lake."""

from __future__ import annotations

from lakelog.errors import NotFound, Refused
from lakelog.lake.lake_topics import LakeTopics
from lakelog.model.snapshot_id import Keep, check_name, keep_ms
from lakelog.results import Restored, Snapshot
from lakelog.snapshots import registry
from lakelog.snapshots.plan import TRUNCATE


class LakeSnapshots(LakeTopics):
    """The snapshot methods of `Lake`."""

    def snapshot(self, name: str, *, keep: Keep = None, note: str | None = None) -> list[Snapshot]:
        """Take a snapshot of every topic under the same name.

        Topics are processed one by one, so the snapshots are not consistent across topics. After an interruption or
        an error from `Topic.snapshot`, repeat the call. Topics that already have the snapshot keep it.

        Args:
            name: The snapshot name. See `Topic.snapshot` for all three arguments.
            keep: How long to keep the snapshots.
            note: A free-text description.

        Returns:
            One snapshot per topic. ``created`` is False for those that already existed.

        Raises:
            InvalidRequest: ``name`` or ``keep`` is invalid.
            Refused: Every topic already has this snapshot (SNAPSHOT_EXISTS). Nothing was written.

        Cost: one `Topic.snapshot` per topic.

        Example::

            lake.snapshot("before_migration", keep="30 days")
        """
        self._require_session("snapshot")
        check_name(name)
        keep_ms(keep)
        existing = {entry.uuid: entry for entry in registry.entries(self.spark, self.root) if entry.name == name}
        topics = self._there(self.topic)
        if topics and all(topic.uuid in existing for topic in topics):
            raise Refused(
                f"{self.root}: every topic already has a snapshot named {name}. Nothing was written."
                " Choose another name, or delete those snapshots first.",
                name="SNAPSHOT_EXISTS",
            )
        return [
            existing[topic.uuid].result(self.root)
            if topic.uuid in existing
            else topic.snapshot(name, keep=keep, note=note)
            for topic in topics
        ]

    def restore(self, name: str, *, log: str = TRUNCATE, dry_run: bool = False) -> list[Restored]:
        """Restore every topic that has the named snapshot. Other topics are not changed.

        Topics are restored one by one. After an interruption or an error from `Topic.restore`, repeat the call. It
        skips topics that are already restored and have had no appends since.

        Args:
            name: The snapshot name.
            log: What to do with log records after the snapshot. See `Topic.restore`.
            dry_run: Only report what would change.

        Returns:
            One result per topic that has the snapshot. ``repeated`` is True for skipped topics.

        Raises:
            NotFound: No topic has the snapshot (SNAPSHOT_NOT_FOUND).

        Cost: one `Topic.restore` per topic.
        """
        self._require_session("restore")
        uuids = {entry.uuid for entry in registry.entries(self.spark, self.root) if entry.name == name}
        topics = [topic for topic in self._there(self.topic) if topic.uuid in uuids]
        if not topics:
            raise NotFound(
                f"{self.root}: no topic has a snapshot named {name}. Nothing was written.", name="SNAPSHOT_NOT_FOUND"
            )
        return [topic.restore(name, log=log, dry_run=dry_run, unless_there=True) for topic in topics]

    def snapshots(self) -> list[Snapshot]:
        """List the snapshots of all topics, sorted by topic, epoch and end offsets.

        Cost: one small Spark job, or none without a session.
        """
        uuids = {topic.uuid for topic in self._there(self.topic)}
        entries = registry.entries(self.spark if self.has_session else None, self.root)
        return [entry.result(self.root) for entry in registry.listed(entries) if entry.uuid in uuids]
