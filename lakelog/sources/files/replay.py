"""The files of a directory as a `Replay`. A file's place is its number in the order of loading."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.files.partitions import FileInDirectory
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.sharing import FileIndex
from lakelog.log.ledger import SourceToken
from lakelog.model.config import did_you_mean
from lakelog.model.spark_functions import F
from lakelog.sources.append import try_record
from lakelog.sources.files import batches
from lakelog.sources.files.described import describe_files
from lakelog.sources.files.loading import find_new_files
from lakelog.sources.files.plan import Load
from lakelog.sources.files.planning.loads import plan_loads
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.replay import ONLY_PARTITION, Part, Position, Replay
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


class DirectoryReplay(Replay):
    """The files that a topic has not loaded."""

    OPTION = "starting_after"
    MEANING = "the last file that the job has applied"

    def __init__(self, topic: TopicContext, source: DirectorySettings) -> None:
        self._topic = topic
        self._source = source
        self._listing = find_new_files(topic, source, find_copies=False)
        self._loads = self._listing.plan.loads
        self._names = [load.delivery.name for load in self._loads]
        self.start = {ONLY_PARTITION: 0}
        self.end = {ONLY_PARTITION: len(self._loads)}
        self.has_events = not source.sync
        entries = self._listing.entries
        last = source.starting_after
        # Skipping many files takes several commits, and the named file is in the last.
        is_unfinished = last in self._names and all(name != last and entry.is_empty for name, entry in entries.items())
        self.is_started = bool(entries) and not is_unfinished
        self.stated = None if last is None or self.is_started else self._find_position_after(last)

    def _find_position_after(self, name: str) -> Position:
        if not name:
            return self.start
        if name not in self._names:
            raise InvalidConfig(
                f"{self._topic.name}: {self.OPTION} is {name!r}, but {self._source} has no such file to"
                f" load.{did_you_mean(name, self._names)}",
                effect=NOTHING_WRITTEN,
                fix="Name the last file to skip, relative to the directory. An empty name skips nothing.",
                setting=self.OPTION,
            )
        return {ONLY_PARTITION: self._names.index(name) + 1}

    def read(self, before: Position) -> Iterator[Part]:
        """Yield the files in the groups in which they would load. Of full dumps, yield only the newest."""
        return self._read_loads(self._loads[: before[ONLY_PARTITION]])

    def read_all(self) -> Iterator[Part]:
        """Yield the files as if none had been loaded."""
        source = self._source
        # Their order does not matter here.
        plan = plan_loads(source, source.list_files(), {}, self._listing.contents, has_versions=True, find_copies=False)
        return self._read_loads(plan.loads)

    def _read_loads(self, loads: Sequence[Load]) -> Iterator[Part]:
        source = self._source
        places = {file.path: place for place, load in enumerate(loads) for file in load.delivery.files}
        options = FileOptions.of(**source.files, file_order="given", decode=source.decode)
        wanted = loads if self.has_events else loads[-1:]
        for group in batches.group_loads(self._topic, source, wanted, self._listing.contents):
            paths = [FileInDirectory(file.path, source.directory) for load in group for file in load.delivery.files]
            describe = describe_files(self._topic.name, source.directory, [load.delivery for load in group])
            records = source.deliver(self._topic.name, paths, describe, is_dump=not self.has_events)
            yield Part(records, options, functools.partial(_locate, places))

    def skip_to(self, position: Position) -> None:
        """Record the files as loaded without records, so that their copies and rewrites are recognized too."""
        entries = self._listing.build_entries(self._loads[: position[ONLY_PARTITION]])
        for first in range(0, len(entries), batches.MAX_BATCH_FILES):
            token = SourceToken.of(self._source.identity, entries[first : first + batches.MAX_BATCH_FILES])
            try_record(self._topic, token, self._listing.epoch)

    def to_option(self, position: Position) -> str:
        """Return the name of the last file before a position."""
        return ["", *self._names][position[ONLY_PARTITION]]


def skip_stated_files(topic: TopicContext, source: DirectorySettings) -> None:
    """Apply ``starting_after``, unless the topic has already loaded files of the source."""
    replay = DirectoryReplay(topic, source)
    if replay.stated is not None:
        replay.skip_to(replay.stated)


def _locate(places: Mapping[str, int], rows: DataFrame) -> DataFrame:
    index = FileIndex(places)
    found = [
        (src, places[path]) for (src,) in rows.select("src").distinct().collect() if (path := index.find(src or ""))
    ]
    files = frames.create_local_frame(rows.sparkSession, "src STRING, place BIGINT", found)
    return rows.join(F.broadcast(files), "src").withColumn("source_partition", F.lit(ONLY_PARTITION))
