"""Keep a continuous run from loading half a file.

A run that looks every few seconds meets nearly every file that is written under its final name. Half a dump would
delete rows, and the rest of any file would then stop the source with SOURCE_FILE_CHANGED.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import TypeVar

from lakelog.model.names import to_local_path
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import File, is_unchanged
from lakelog.sources.protocol import Source

# A file counts as complete once it has not changed for this long. It must not exceed `MTIME_TOLERANCE_MS`, after which
# an unchanged directory is not looked at again.
QUIET_SECONDS = 2.0
AnySource = TypeVar("AnySource", bound=Source | None)


@dataclass(frozen=True)
class WatchedDirectorySource(DirectorySource):
    """A local directory whose files are loaded once they have stopped changing."""

    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Wait for recently written files. Leave one that changes, and those after it, to a later cycle."""
        # The clock of a file server may be ahead.
        ages = {file: abs(time.time_ns() - file.modified) / 1e9 for file in files}
        time.sleep(QUIET_SECONDS - min([QUIET_SECONDS, *ages.values()]))
        return list(itertools.takewhile(lambda file: ages[file] >= QUIET_SECONDS or is_unchanged(file), files))


def watch_directory(source: AnySource) -> AnySource | WatchedDirectorySource:
    """Return a local directory as a watched one, and any other source as it is. An object store shows whole files."""
    if not isinstance(source, DirectorySource) or to_local_path(source.directory) is None:
        return source
    return WatchedDirectorySource(**{field.name: getattr(source, field.name) for field in fields(source)})
