"""Keep a continuous run from loading half a file.

A run that looks every few seconds meets nearly every file that is written under its final name. Half a dump would
delete rows until the rest is loaded.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import TypeVar

from lakelog.model.names import to_local_path
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import File
from lakelog.sources.files.uploads import wait_until_quiet
from lakelog.sources.protocol import Source

AnySource = TypeVar("AnySource", bound=Source | None)


@dataclass(frozen=True)
class WatchedDirectorySource(DirectorySource):
    """A local directory whose files are loaded once they have stopped changing."""

    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Wait for recently written files. Leave one that changes, and those after it, to a later cycle."""
        return wait_until_quiet(files)


def watch_directory(source: AnySource) -> AnySource | WatchedDirectorySource:
    """Return a local directory as a watched one, and any other source as it is. An object store shows whole files."""
    if not isinstance(source, DirectorySource) or to_local_path(source.directory) is None:
        return source
    return WatchedDirectorySource(**{field.name: getattr(source, field.name) for field in fields(source)})
