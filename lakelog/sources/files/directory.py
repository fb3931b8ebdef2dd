"""A directory as a source. `planning` decides what to load, and `loading` appends it."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Any

from lakelog.ingest.inputs.opening import FORMATS
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.ingest.options import FILE_OPTIONS, parse_value
from lakelog.model.names import resolve_folder, to_local_path
from lakelog.model.results import Taken
from lakelog.sources.files import loading, pending, subfolders, uploads
from lakelog.sources.files.deliveries import list_finished
from lakelog.sources.files.listing import File, ends_line
from lakelog.sources.files.plan import MTIME_TOLERANCE_MS, is_overdue
from lakelog.sources.files.remainder import find_remaining_files
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.protocol import Backlog, ProgressCallback, Removed, ignore_progress
from lakelog.sources.remainder import Remainder

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.context import TopicContext
    from lakelog.log.stored_rows import LedgerRow
    from lakelog.model.topic_log import TopicLog
    from lakelog.sources.replay import Replay
    from lakelog.sources.sample import Sampler

TEXT_ENDS = tuple(f".{extension}" for extension, name in FORMATS.items() if name != "parquet")


@dataclass(frozen=True)
class DirectorySource(DirectorySettings):
    """A directory whose files are each appended once, in the order of the dates or numbers in their names."""

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> DirectorySource:
        """Build a source from its table in lakelog.toml."""
        options = {name: value for name, value in settings.items() if name != cls.KIND}
        if "decode" in options:
            options["decode"] = normalize_decode(options["decode"], f"{where}.decode", folder)
        if "exclude" in options:
            patterns = options["exclude"]
            options["exclude"] = (patterns,) if isinstance(patterns, str) else tuple(patterns)
        return cls.parse_location(settings[cls.KIND], folder).override(options)

    @classmethod
    def parse_location(cls, text: str, folder: Any) -> DirectorySource:
        """Name a directory by a URI or an absolute path, without a trailing slash."""
        return cls(resolve_folder(text, folder).rstrip("/") or "/")

    def override(self, options: Mapping[str, Any]) -> DirectorySource:
        """Return the source with some of its settings replaced."""
        files = {name: parse_value(name, value) for name, value in options.items() if name in FILE_OPTIONS}
        others = {name: value for name, value in options.items() if name not in files}
        return replace(self, files={**self.files, **files}, **others)

    def list_finished(self) -> list[File]:
        """List the data files that match the pattern, and are neither empty nor still being written."""
        return list_finished(self)

    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Return the first files that can be loaded now. The wait is brief, unless a CSV file ends within a line."""
        if to_local_path(self.directory) is None:
            return list(files)
        recent = filter(uploads.is_recent, files)
        is_cut = any(self.is_plain_csv(file.name) and not ends_line(file, file.size) for file in recent)
        return uploads.wait_until_quiet(files, briefly=not is_cut)

    def create_sampler(self, topic: str, start_spark: Callable[[], SparkSession]) -> Sampler[Any]:
        """Return the sampler of its files."""
        from lakelog.sources.files.sampling.sampler import DirectorySampler

        return DirectorySampler(self, topic, start_spark)

    def open_replay(self, topic: TopicContext) -> Replay:
        """Return the files that are not loaded."""
        from lakelog.sources.files.replay import DirectoryReplay

        return DirectoryReplay(topic, self)

    def check(self, topic: TopicContext) -> None:
        """Check that the directory can be listed and that its files have a plan."""
        loading.find_new_files(topic, self, find_copies=False)

    def find_backlog(self, topic: TopicContext) -> Backlog:
        """Find the new files."""
        plan = loading.find_new_files(topic, self, find_copies=False, find_stops=True).plan
        size_bytes = sum(file.size for file in plan.new)
        is_text = all(file.name.lower().endswith(TEXT_ENDS) for file in plan.new)
        count = len(plan.new) + len(plan.obsolete) + len(plan.stray)
        return Backlog(count, size_bytes, loading.report_plan(topic.name, self, plan), is_text)

    def watch(self, *, is_continuous: bool = False) -> DirectorySource:
        """Make a continuous run wait for local files that are being written. An object store shows whole files."""
        if not is_continuous or to_local_path(self.directory) is None:
            return self
        return WatchedDirectorySource(**{field.name: getattr(self, field.name) for field in fields(self)})

    def pin(self, start_spark: Callable[[], SparkSession]) -> DirectorySource:
        """Limit the source to the files that it has now."""
        return replace(self, pinned=frozenset(file.name for file in self.list_files()))

    def find_remainder(self, topic: TopicContext) -> Remainder:
        """List the files that the directory still has."""
        return find_remaining_files(topic, self)

    def judge_removed(self, log: TopicLog, entries: Sequence[LedgerRow]) -> Removed:
        """Look for the files, and for their corrections."""
        return pending.judge_removed(log, self, entries)

    def list_waiting(self, log: TopicLog) -> dict[str, int]:
        """Name the files that are not loaded."""
        return pending.list_waiting(log, self)

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Hash the files' names, sizes and modification times. None if a file is too young to trust its time."""
        listed = self.list_files()
        files = [file for file in listed if self.takes(file.name) or self.is_marker(file.name)]
        files += subfolders.list_candidates(self)
        now_ns = time.time_ns()
        if any(file.modified > now_ns - MTIME_TOLERANCE_MS * 1_000_000 for file in files):
            return None
        # A file that waits becomes a hazard by time alone.
        states = [(file.name, file.size, file.modified, is_overdue(file.modified, now_ns)) for file in files]
        return hashlib.sha256(repr(states).encode()).hexdigest()

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new files."""
        if self.starting_after:
            from lakelog.sources.files.replay import skip_stated_files

            skip_stated_files(topic, self)
        return loading.append_new_files(topic, self, on_progress=on_progress)


@dataclass(frozen=True)
class WatchedDirectorySource(DirectorySource):
    """A local directory whose files are loaded once they have stopped changing.

    A run that looks every few seconds meets nearly every file that is written under its final name. Half a dump would
    delete rows until the rest is loaded.
    """

    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Wait for recently written files. Leave a changing file, and the files after it, to a later cycle."""
        return uploads.wait_until_quiet(files)


def sort_names(names: Collection[str], source: DirectorySource) -> list[str]:
    """Sort file names in the order in which they load, as far as the names alone tell."""
    return source.sort(names)
