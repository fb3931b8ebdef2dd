"""What a setup chooses for a topic that keeps its history. No I/O."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Mapping
from typing import Any

from lakelog.ingest.columns import fold_name
from lakelog.ingest.files.name_dates import split_date
from lakelog.ingest.files.partitions import parse_folders
from lakelog.model import history_settings
from lakelog.model.column_settings import TIME_TYPES
from lakelog.model.config import HISTORY_COLUMNS, HISTORY_TABLE, format_setting
from lakelog.model.records import FLAT_FIELDS
from lakelog.model.tracked_columns import format_exclusions
from lakelog.sources.sample import Sample

# The names under which an export states when it was taken, such as exported_at or snapshot_date.
EXPORT_TIME = re.compile(r"(?:^|[\W_])(?:load|extract|export|dump|snapshot|ingest|etl|as_?of)", re.IGNORECASE)
# The names of a date folder that say nothing about the rows in it, unlike due_date.
PLAIN_DATES = ("dt", "ds", "date", "day", "month", "year")


def needs_tracked_columns(settings: Mapping[str, Any]) -> bool:
    """Return whether these settings keep a history, and do not say which columns it tracks."""
    switches = (history_settings.KEEP, history_settings.TIME, HISTORY_TABLE)
    is_kept = any(format_setting(settings.get(name, "")).strip().lower() not in ("", "false") for name in switches)
    return is_kept and HISTORY_COLUMNS not in settings


def list_delivery_times(sample: Sample, *, is_dump: bool) -> list[str]:
    """List the columns that say when a file was delivered, and so differ for a row that is delivered again."""
    folders = list_date_folders(sample)
    if is_dump:
        return [*list_export_times(sample), *folders]
    return [name for name in folders if fold_name(name) in PLAIN_DATES or EXPORT_TIME.search(name)]


def list_export_times(sample: Sample) -> list[str]:
    """List the columns of a dump that have the time of the export. They are named so, and rows share their values."""
    names = []
    for column in sample.schema:
        if column.dataType.typeName() in TIME_TYPES and EXPORT_TIME.search(column.name):
            values = [row.get(column.name) for row in sample.rows]
            if values and None not in values and 2 * len(set(values)) <= len(values):
                names.append(column.name)
    return names


def list_date_folders(sample: Sample) -> list[str]:
    """List the columns that come from the folders with a file's date, such as ``dt=2026-05-06`` or ``month=05``."""
    names: set[str] = set()
    for path in sample.inputs:
        folders = posixpath.dirname(path)
        # The slash keeps the last folder from being taken for a file.
        rest, date, _ = split_date(f"{folders}/")
        if date:
            first = rest.partition("@")[0].count("/")
            dated = folders.split("/")[first : first + date.count("/") + 1]
            names.update(map(fold_name, parse_folders(dated)))
    return [name for name in sample.schema.names if fold_name(name) in names]


def leave_untracked(names: Collection[str], keys: Collection[str], stored: Collection[str] | None) -> dict[str, str]:
    """Return the setting that leaves these columns untracked, if any is a value column.

    ``stored`` has the topic's columns if it lacks some of the source's.
    """
    others = set(map(fold_name, (*keys, *FLAT_FIELDS)))
    untracked = [
        name
        for name in dict.fromkeys(names)
        if fold_name(name) not in others and (stored is None or fold_name(name) in map(fold_name, stored))
    ]
    return {HISTORY_COLUMNS: format_exclusions(untracked)} if untracked else {}
