"""A directory as a source. `plan` decides what to load, and `loading` appends it."""

from __future__ import annotations

import fnmatch
import hashlib
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.errors import InvalidConfig
from lakelog.ingest.files.file_order import sort_paths
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.opening import FORMATS
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.model.mapping import RowMapping
from lakelog.model.names import resolve_folder, to_local_path
from lakelog.model.results import Taken
from lakelog.model.toml_tables import NonEmpty, SettingType
from lakelog.sources.files import loading, uploads
from lakelog.sources.files.deliveries import take_inventory
from lakelog.sources.files.listing import File, ends_line, list_files
from lakelog.sources.files.name_order import FILE_ORDERS, NameOrder, strip_codec
from lakelog.sources.files.plan import MTIME_TOLERANCE_MS
from lakelog.sources.protocol import Backlog, ProgressCallback, Source, ignore_progress, list_identities

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.topic import Topic

# Names of files that are still being written. Hadoop uses ._COPYING_; suffixes are compared in lower case.
UNFINISHED_STARTS = ("_", ".", "~$")
UNFINISHED_ENDS = (".tmp", ".part", ".partial", ".filepart", ".crdownload", "._copying_")
TEXT_ENDS = tuple(f".{extension}" for extension, name in FORMATS.items() if name != "parquet")


@dataclass(frozen=True)
class DirectorySource(Source):
    """A directory whose files are each appended once, in the order of the dates or numbers in their names.

    Attributes:
        name: The source's name in the ledger; defaults to its path. A named source can be moved.
        pattern: A shell pattern for the file names to include.
        recursive: Include subdirectories, except symbolic links. A file's name is then its relative path.
        files: The `FILE_OPTIONS` that are set.
        decode: How to decode files of messages, as in `Topic.append`.
        sync: Each file is a full dump, as in `Topic.sync`. With None, a run warns if the first files look like that.
        declared: The ledger keys of all the topic's sources, if this one is from lakelog.toml.
        exclude: Shell patterns for the files to pass over.
        file_order: What decides which file is newer, one of `FILE_ORDERS`. With None, the names do, and a file that
            arrives out of order is a hazard.
        done_file: The name of the file that completes a dump in parts, or "" if the sender writes none.
    """

    KIND: ClassVar[str] = "directory"
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {
        "pattern": NonEmpty,
        "recursive": bool,
        **{name: option.setting_type for name, option in FILE_OPTIONS.items()},
        "decode": (str, dict),
        "sync": bool,
        "exclude": (list, NonEmpty),
        "file_order": NonEmpty,
        "done_file": str,
    }

    directory: str
    name: str | None = None
    pattern: str = "*"
    recursive: bool = False
    files: Mapping[str, Any] = field(default_factory=dict)
    decode: str | Mapping[str, str] | None = None
    mapping: RowMapping = RowMapping()
    sync: bool | None = None
    declared: tuple[str, ...] = field(default=(), compare=False)
    exclude: tuple[str, ...] = ()
    file_order: str | None = None
    done_file: str = "_SUCCESS"

    def __post_init__(self) -> None:
        if self.file_order not in (None, *FILE_ORDERS):
            raise InvalidConfig(
                f"{self.directory}: there is no file_order {self.file_order!r}.",
                fix=f"Use one of {', '.join(FILE_ORDERS)}.",
                setting="file_order",
            )
        if self.file_order and self.is_change_stream:
            raise InvalidConfig(
                f"{self.directory}: file_order cannot be combined with decode or preset, which fix the order.",
                fix="Remove it.",
                setting="file_order",
            )
        if not all(isinstance(pattern, str) and pattern for pattern in self.exclude):
            raise InvalidConfig(
                f"{self.directory}: exclude must list file names or patterns, got {list(self.exclude)!r}.",
                fix='Write it as exclude = ["d2.csv", "test_*"].',
                setting="exclude",
            )
        if self.sync and (self.decode or self.mapping.partial or self.mapping.preset):
            raise InvalidConfig(
                f"{self.directory}: sync reads each file as the whole table, so it cannot be combined with decode,"
                " preset, partial or ignore_nulls.",
                fix="Remove one of them.",
                setting="sync",
            )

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
        files = {name: FILE_OPTIONS[name].parse(value) for name, value in options.items() if name in FILE_OPTIONS}
        others = {name: value for name, value in options.items() if name not in files}
        return replace(self, files={**self.files, **files}, **others)

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""
        return self.identities[0]

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for it."""
        return list_identities(self.KIND, self.name, self.directory)

    @property
    def may_have_dumps(self) -> bool:
        """Whether no setting says if its files hold changes or whole tables."""
        mapping = self.mapping
        return self.sync is None and not (self.decode or mapping.delete_when or mapping.preset or mapping.partial)

    @property
    def is_change_stream(self) -> bool:
        """Whether a replication tool writes its files. Such a tool neither repeats nor rewrites one."""
        return bool(self.decode or self.mapping.preset)

    def __str__(self) -> str:
        return self.directory

    def takes(self, name: str) -> bool:
        """Return whether a file's relative name matches the pattern."""
        return self.pattern == "*" or fnmatch.fnmatchcase(name.rsplit("/", 1)[-1], self.pattern)

    def is_unfinished(self, name: str) -> bool:
        """Return whether a file's name marks it as still being written."""
        return any(part.startswith(UNFINISHED_STARTS) for part in name.split("/")) or name.lower().endswith(
            UNFINISHED_ENDS
        )

    def is_marker(self, name: str) -> bool:
        """Return whether a file says that the dump in its folder is complete."""
        return bool(self.sync) and name.rpartition("/")[2] == self.done_file

    def excludes(self, name: str) -> bool:
        """Return whether a file matches ``exclude``. It still does once it is compressed, or moved to a subfolder."""
        return any(
            fnmatch.fnmatchcase(f"/{spelling}", f"*/{pattern}")
            for pattern in self.exclude
            for spelling in (name, strip_codec(name))
        )

    def is_plain_csv(self, name: str) -> bool:
        """Return whether a file is uncompressed CSV, the one format that can be cut anywhere and still be valid."""
        form = self.files.get("format") or name.rpartition(".")[2].lower()
        return FORMATS.get(form) == "csv" and not get_codec(name)

    def sort(self, names: Collection[str], order: NameOrder | None = None) -> list[str]:
        """Sort names for loading: by their dates, dump9 before dump10, and DMS files by their own rules."""
        if self.is_change_stream:
            return sorted(sort_paths(names), key=self.mapping.rank_file)
        return (order or NameOrder(dict.fromkeys(names, 0), self.file_order)).sort(names)

    def list_finished(self) -> list[File]:
        """List the data files that match the pattern, and are neither empty nor still being written."""
        inventory = take_inventory(self, list_files(self.directory, recursive=self.recursive), {})
        return [file for delivery in inventory.deliveries for file in delivery.files]

    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Return the first files that can be loaded now. A single run waits only for CSV that ends within a line."""
        recent = filter(uploads.is_recent, files) if to_local_path(self.directory) else ()
        is_cut = any(self.is_plain_csv(file.name) and not ends_line(file, file.size) for file in recent)
        return uploads.wait_until_quiet(files) if is_cut else list(files)

    def check(self, topic: Topic) -> None:
        """Check that the directory can be listed and that its files have a plan."""
        loading.find_new_files(topic, self, find_copies=False)

    def find_backlog(self, topic: Topic) -> Backlog:
        """Find the new files. Listing a directory never needs Spark."""
        plan = loading.find_new_files(topic, self, find_copies=False).plan
        size_bytes = sum(file.size for file in plan.new)
        is_text = all(file.name.lower().endswith(TEXT_ENDS) for file in plan.new)
        count = len(plan.new) + len(plan.obsolete)
        return Backlog(count, size_bytes, loading.report_plan(topic.name, self, plan), is_text)

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Hash the files' names, sizes and modification times. None if a file is too young to trust its time."""
        listed = list_files(self.directory, recursive=self.recursive)
        files = [file for file in listed if self.takes(file.name) or self.is_marker(file.name)]
        settled_ns = time.time_ns() - MTIME_TOLERANCE_MS * 1_000_000
        if any(file.modified > settled_ns for file in files):
            return None
        return hashlib.sha256(repr([(file.name, file.size, file.modified) for file in files]).encode()).hexdigest()

    def append(self, topic: Topic, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new files."""
        return loading.append_new_files(topic, self, on_progress=on_progress)


def sort_names(names: Collection[str], source: DirectorySource) -> list[str]:
    """Sort file names in the order in which they load, as far as the names alone tell."""
    return source.sort(names)
