"""`Lake.import_topic`: create a topic from an export."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from lakelog.delta import table_properties
from lakelog.delta.table_properties import IDENTITY
from lakelog.errors import Conflict, Damaged, InvalidRequest
from lakelog.lake.lake_topics import LakeTopics
from lakelog.model.names import TableRef, absolute_root, check_topic_name

if TYPE_CHECKING:
    from lakelog.topic import Topic


class LakeImport(LakeTopics):
    """The import methods of `Lake`."""

    def import_topic(self, directory: str | os.PathLike[str], *, name: str | None = None) -> Topic:
        """Create a topic from a directory written by `Topic.export`.

        The import keeps the latest table, the log after the snapshot, offsets, epochs and settings, and registers
        the snapshot at which the log starts. The topic gets a new UUID. Idempotency tokens and consumer positions
        are not imported.

        After an interruption, repeat the call. It completes the import if the log already exists (as does
        `create_topic`), and starts over otherwise. Of two concurrent imports, one succeeds. The other waits and
        raises `InvalidRequest` on a local disk, or raises `Conflict` elsewhere.

        Args:
            directory: The export directory.
            name: The new topic's name. Defaults to the exported topic's name.

        Returns:
            The new topic.

        Raises:
            NotFound: The directory is not a complete export (NOT_AN_EXPORT).
            Damaged: Exported files are missing or modified, in which case nothing was imported. Also raised if an
                interrupted import has since lost its latest table.
            InvalidRequest: The topic already exists.
            Conflict: Another process is creating the topic.

        Cost: reads every file twice (once for its checksum) and writes both tables once.

        Example::

            copy = lake.import_topic("./exports/orders", name="orders_copy")
        """
        self._require_session("import_topic")
        from lakelog.transfer import load, manifest

        path = absolute_root(os.fspath(directory))
        if "/" not in path:
            path = os.path.abspath(path)
        export = manifest.read(path)
        topic_name = export.topic if name is None else name
        check_topic_name(topic_name)
        if not self.is_lake():
            self._own.create()
        if topic_name in self._own.topics():
            raise InvalidRequest(
                f"The topic {topic_name} already exists in {self.root}. Import under another name.",
                name="TOPIC_ALREADY_EXISTS",
            )
        if not self._was_cut_off(topic_name, export.identity):
            try:
                load.load(self.spark, self.root, topic_name, path, export, self._own.defaults(), now=self.clock())
            except Conflict:
                self._give_way(topic_name)
                raise
        topic = self._topic(topic_name)
        self._complete(topic)
        return topic

    def _was_cut_off(self, name: str, export_id: str) -> bool:
        """Return whether an interrupted import of the same export left an unregistered log with this name."""
        from lakelog.operations import create

        stored = table_properties.read(self.spark, TableRef.of(self.root, name, "bronze")) or {}
        import_info = create.imported(stored)
        return (
            import_info is not None and import_info[1] == export_id and not self._own.is_listed(name, stored[IDENTITY])
        )

    def _give_way(self, name: str) -> None:
        """After losing a race to create the topic, restore the winner's latest table if this import replaced it."""
        from lakelog.operations import create

        if table_properties.appears(self.spark, TableRef.of(self.root, name, "bronze"), IDENTITY):
            create.bring_back(self._topic(name).log, now=self.clock())

    def _complete(self, topic: Topic) -> None:
        """Create the latest table and views, then register the topic. Idempotent.

        For an imported topic, also register the snapshot at which its log starts.
        """
        from lakelog.operations import create

        import_info = create.imported(table_properties.read(self.spark, topic.bronze) or {})
        try:
            create.complete(topic.log, now=self.clock())
        except Damaged:
            if import_info is None:
                # The log is not new. Register the topic anyway, so that it can be opened and repaired.
                self._own.list_topic(topic.name, topic.uuid)
            raise
        if import_info is not None:
            topic.snapshot(at=import_info[0])
        self._own.list_topic(topic.name, topic.uuid)
