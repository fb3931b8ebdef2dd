"""The settings of a directory source, and what they say about a file's name. No I/O."""

from __future__ import annotations

import fnmatch
from abc import abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from lakelog.errors import InvalidConfig
from lakelog.ingest.files.file_order import sort_paths
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.opening import FORMATS
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.model.hints import spell_source_option
from lakelog.model.mapping import RowMapping
from lakelog.model.toml_tables import SettingType
from lakelog.model.transform import TRANSFORM_SETTINGS, Transform
from lakelog.sources.files.listing import File, list_files
from lakelog.sources.files.name_order import AUTO, FILE_ORDERS, NameOrder, strip_codec
from lakelog.sources.files.options import FOLDER_OPTIONS, FolderOptions
from lakelog.sources.protocol import Source, list_identities

# Names of files that are still being written. Hadoop uses ._COPYING_; suffixes are compared in lower case.
UNFINISHED_STARTS = ("_", ".", "~$")
UNFINISHED_ENDS = (".tmp", ".part", ".partial", ".filepart", ".crdownload", "._copying_")
# What a file option means if it is not set.
IMPLIED_OPTIONS = {"encoding": "utf-8", "quote": "double", "escapes": "none"}


class OlderFiles(NamedTuple):
    """The files that the topic from before a backfill has loaded, and the columns of ``select`` that they may lack."""

    names: frozenset[str]
    columns: tuple[str, ...]


@dataclass(frozen=True)
class DirectorySettings(FolderOptions, Source):
    """Which files of a directory to load, and how to read them.

    Attributes:
        name: The source's name in the ledger; defaults to its path. A named source can be moved.
        files: The `FILE_OPTIONS` that are set.
        decode: How to decode files of messages, as in `Topic.append`.
        declared: The ledger keys of all the topic's sources, if this one is from lakelog.toml.
        pinned: The names of the only files to see. See `Source.pin`.
        older: The files that may precede a column, during a backfill.
    """

    KIND: ClassVar[str] = "directory"
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {
        **{name: option.setting_type for name, option in (FOLDER_OPTIONS | FILE_OPTIONS).items()},
        "decode": (str, dict),
        **TRANSFORM_SETTINGS,
    }

    directory: str
    name: str | None = None
    files: Mapping[str, Any] = field(default_factory=dict)
    decode: str | Mapping[str, str] | None = None
    mapping: RowMapping = RowMapping()
    declared: tuple[str, ...] = field(default=(), compare=False)
    transform: Transform | None = None
    pinned: frozenset[str] | None = field(default=None, compare=False, repr=False)
    checkout: str | None = field(default=None, compare=False, repr=False)
    older: OlderFiles | None = field(default=None, compare=False, repr=False)

    def __post_init__(self) -> None:
        self._reject_with_transform({"decode, because it could lose the deletes of the messages": self.decode})
        if self.file_order not in (None, *FILE_ORDERS):
            raise InvalidConfig(
                f"{self.directory}: there is no file_order {self.file_order!r}.",
                fix=f"Use one of {', '.join(FILE_ORDERS)}.",
                setting="file_order",
            )
        if self.stated_order and self.is_change_stream:
            raise InvalidConfig(
                f"{self.directory}: file_order cannot be combined with decode or preset, which fix the order.",
                fix="Remove it.",
                setting="file_order",
            )
        if not all(isinstance(pattern, str) and pattern for pattern in self.exclude):
            raise InvalidConfig(
                f"{self.directory}: exclude must list file names or patterns, got {list(self.exclude)!r}.",
                fix=f"Write it as {spell_source_option('exclude', ['d2.csv', 'test_*'])}.",
                setting="exclude",
            )
        if self.sync and (self.decode or self.mapping.partial or self.mapping.preset):
            raise InvalidConfig(
                f"{self.directory}: sync reads each file as the whole table, so it cannot be combined with decode,"
                " preset, partial or ignore_nulls.",
                fix="Remove one of them.",
                setting="sync",
            )

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""
        return self.identities[0]

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for it."""
        return list_identities(self.KIND, self.name, self.directory)

    @property
    def stated_order(self) -> str | None:
        """The ``file_order``, unless it leaves the decision to each run."""
        return None if self.file_order == AUTO else self.file_order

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

    def describe_reading(self) -> dict[str, Any]:
        """Return the options for CSV, values and messages. Stating what an unset option means changes no value."""
        from lakelog.ingest.messages.decoding import describe_decode

        options = {}
        for name, value in self.files.items():
            if name != "format" and value is not None and value is not False and value != IMPLIED_OPTIONS.get(name):
                options[name] = list(value) if isinstance(value, tuple) else value
        return options | describe_decode(self.decode or {})

    def list_files(self) -> list[File]:
        """List the directory, including the files that the source does not take."""
        files = list_files(self.directory, recursive=self.recursive, marker=self.done_file if self.sync else "")
        return files if self.pinned is None else [file for file in files if file.name in self.pinned]

    def takes(self, name: str) -> bool:
        """Return whether a file's relative name matches the pattern."""
        compared = name if "/" in self.pattern else name.rpartition("/")[2]
        return self.pattern == "*" or fnmatch.fnmatchcase(compared, self.pattern)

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
        return (order or NameOrder(dict.fromkeys(names, 0), self.stated_order)).sort(names)

    @abstractmethod
    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Return the first files that can be loaded now, as opposed to still growing."""
