"""Wait for local files that may still be growing. An object store shows only whole files."""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence

from lakelog.sources.files.listing import File, list_changed

# A file counts as complete once it has not changed for this long. It must not exceed `MTIME_TOLERANCE_MS`, after which
# an unchanged directory is not looked at again.
QUIET_SECONDS = 2.0
# A single run often starts just after its file was written. This wait notices an upload that is under way.
BRIEF_SECONDS = 0.25


def _measure_age(file: File) -> float:
    # The clock of a file server may be ahead.
    return abs(time.time_ns() - file.modified) / 1e9


def is_recent(file: File) -> bool:
    """Return whether a file was written within `QUIET_SECONDS`."""
    return _measure_age(file) < QUIET_SECONDS


def wait_until_quiet(files: Sequence[File], *, briefly: bool = False) -> list[File]:
    """Wait for the recent files, and return all files before the first that changes meanwhile."""
    ages = {file: _measure_age(file) for file in files}
    seconds = BRIEF_SECONDS if briefly else QUIET_SECONDS
    time.sleep(seconds - min([seconds, *ages.values()]))
    changed = set(list_changed([file for file in files if ages[file] < QUIET_SECONDS]))
    return list(itertools.takewhile(lambda file: file not in changed, files))
