"""The options of a directory source. Each field is a key in lakelog.toml, and an option of ``init`` and ``adopt``."""

from __future__ import annotations

from dataclasses import dataclass

from lakelog.model.options import list_options, option
from lakelog.model.toml_tables import NonEmpty


@dataclass(frozen=True, kw_only=True)
class FolderOptions:
    """Which files of a directory to load, and in which order."""

    # With None, a file that looks like a dump and lacks live keys is a hazard.
    sync: bool | None = option(None, "Each file is a full dump, so the rows that it lacks are deleted.", negatable=True)
    # A pattern with a slash matches relative paths.
    pattern: str = option("*", "Load only files whose names match, such as '*.csv'.", metavar="PATTERN")
    # Symbolic links are not followed. A file's name is then its relative path.
    recursive: bool = option(False, "Also load the files in subdirectories.")
    exclude: tuple[str, ...] = option(
        (),
        "Skip the files whose names match. Repeatable.",
        kind=list,
        metavar="PATTERN",
        toml=(list, NonEmpty),
        adjustable=True,
    )
    # None is auto: dates in the names decide, and a weaker sign that a file is late is a hazard.
    file_order: str | None = option(
        None,
        "What makes a file newer: auto, name, year_first, month_first, day_first, modified or arrival.",
        metavar="ORDER",
        adjustable=True,
    )
    done_file: str = option(
        "_SUCCESS",
        "The file that completes a dump in parts, or '' for none.",
        metavar="NAME",
        toml=str,
        adjustable=True,
    )
    # With None, an error suggests this option if the files of one date share no keys.
    parts_by_date: bool | None = option(
        None, "Among full dumps, the files of one date are one dump.", negatable=True, adjustable=True
    )
    starting_after: str | None = option(
        None,
        "Skip the files up to this one, such as the last that an old job has applied; '' for none.",
        metavar="FILE",
        toml=str,
        adjustable=True,
    )


FOLDER_OPTIONS = list_options(FolderOptions)
