"""What a directory source says when it cannot decide. No remedy needs write access to the directory."""

from __future__ import annotations

import glob
import json
from collections.abc import Mapping, Sequence

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, Refused
from lakelog.log.ledger import LedgerEntry
from lakelog.model.input_settings import ALLOWED_HAZARDS, EMPTY_DUMP
from lakelog.model.text import choose_hint, format_count
from lakelog.sources.files.listing import File
from lakelog.sources.files.settings import DirectorySettings

WHERE = "on the source in lakelog.toml"
KEEP_ARRIVAL = 'If the last file to arrive should win, set file_order = "arrival".'


def format_exclude(name: str) -> str:
    """Format the setting that passes over a delivery. The name of a dump in parts ends with a wildcard."""
    pattern = "*".join(map(glob.escape, name.split("*"))) if name.endswith("*") else glob.escape(name)
    return f"exclude = [{json.dumps(pattern, ensure_ascii=False)}]"


def describe_wait(done_file: str) -> str:
    """Say what a dump in parts waits for."""
    if not done_file:
        return "a part is still being written"
    return f'{done_file} has not followed its parts; if the sender writes none, set done_file = "" on the source'


def describe_late_dump(name: str, newer: str, *, by_name: bool) -> str:
    """Describe the hazard of a dump that seems older than a loaded one, by its name or else its modification time."""
    return (
        f"The dump {name} arrived after {newer}, and replaces its rows. To skip older dumps, set file_order ="
        f' "{"name" if by_name else "modified"}" {WHERE}; if this one is loaded, sync {newer} again. If the last dump'
        ' to arrive is the newest, set file_order = "arrival".'
    )


def describe_equal_dump(name: str, original: str) -> str:
    """Describe the hazard of a dump that equals an earlier one, and whose name does not say which is newer."""
    return f'The dump {_describe_copy(name, original)} If it is a new dump, set file_order = "arrival".'


def describe_equal_changes(name: str, original: str) -> str:
    """Describe the hazard of a file that equals an earlier one, but is named like a delivery of its own."""
    return (
        f'{_describe_copy(name, original)} If a higher number always means new changes, set file_order = "name".'
        ' If every new name does, set file_order = "modified".'
    )


def _describe_copy(name: str, original: str) -> str:
    return (
        f"{name} was already loaded as {original}, so it brings back old rows. If it is a copy, set"
        f" {format_exclude(name)} {WHERE}."
    )


def describe_late_changes(name: str, newer: str, *, is_certain: bool) -> str:
    """Describe the hazard of appending a late file as the newest. If it is certainly late, its place was not found."""
    problem = f"{name} arrived after {newer}, and replaces later changes of its keys."
    if is_certain:
        return f"{problem} The log no longer has those loads. Append a copy without the rows that have changed since."
    return f'{problem} To keep the later changes, set file_order = "name" {WHERE}. {KEEP_ARRIVAL}'


def describe_arrival(name: str, doubt: str) -> str:
    """Warn of a file that seems old, but loads in the order of arrival because its source has no ``file_order``."""
    return (
        f"{name} {doubt}, so it may have replaced later changes of its keys. To check the order of files and skip"
        f' copies, set file_order = "auto" {WHERE}. {KEEP_ARRIVAL}'
    )


def describe_doubtful_order(name: str, other: str) -> str:
    """Warn of a file that follows another only in the alphabet."""
    return (
        f"{name} was loaded after {other} because of its name, but was modified earlier. If {other} is newer, append"
        f' it again. To load files in the order in which they were written, set file_order = "modified" {WHERE}.'
    )


def describe_mistyped_date(name: str, *, is_placed: bool) -> str:
    """Warn of a date in the future. ``is_placed`` means that the file's modification time counted instead."""
    problem = f"{name} is dated long after it was written"
    if is_placed:
        return f"{problem}, so its modification time decided its place. If it replaced newer rows, revert it."
    return f'{problem}. To place such a file by its modification time, set file_order = "auto" {WHERE}.'


def advise_on_mass_deletes(topic: str, allowed_hazards: Sequence[str], *, is_empty: bool) -> str:
    """Say how to accept all dumps of a table that often loses most of its rows.

    A table that empties has few rows at times, so it needs the ratio too. The hazards that it allows stay allowed.
    """
    settings = {"sync.max.delete.ratio": "1"}
    condition = "dumps often drop this many rows"
    if is_empty:
        settings[ALLOWED_HAZARDS] = ",".join([*allowed_hazards, EMPTY_DUMP])
        condition = "the table often loses most or all of its rows"
    assignments = " ".join(f"{name}={value}" for name, value in settings.items())
    command = choose_hint(f"configure({json.dumps(settings)})", f"`lakelog topic configure {topic} {assignments}`")
    return f"If {condition}, accept such dumps from now on with {command}."


def build_parts_error(topic: str, name: str, sibling: str, counts: Mapping[str, int]) -> Refused:
    """Build the error for a mass delete by a file that may be only a part of a dump, and so must not be confirmed."""
    return Refused(
        f"{topic}: as a whole dump, {name} would delete {format_count(counts['deleted'], 'row')}, but it shares its"
        f" folder with {sibling}.",
        effect=NOTHING_WRITTEN,
        fix=f'If the files of a dated folder are the parts of one dump, set done_file = "" {WHERE}. Only if this file'
        " holds the whole table, sync it by hand.",
        name="SYNC_UNCONFIRMED",
        counts=counts,
    )


def build_order_error(first: str, second: str, readings: Sequence[str]) -> InvalidRequest:
    """Ask for the order of two deliveries. ``readings`` are the ways to read their dates, if they have any."""
    choices = " or ".join(f'file_order = "{choice}"' for choice in readings or ("modified", "name"))
    reason = "their dates can be read in several ways" if readings else "their names have no date that says so"
    return InvalidRequest(
        f"Cannot tell whether {first} is older than {second}: {reason}, and it was not modified earlier.",
        effect=NOTHING_WRITTEN,
        fix=f"Set {choices} {WHERE}.",
        files=[first, second],
    )


def build_changed_error(source: DirectorySettings, file: File, entry: LedgerEntry, digest: str) -> Refused:
    """Build the error for a loaded file that now has other content, with the ``digest``."""
    fixes = [] if source.sync else ["To replace its records, revert it first. To append them too, rename the file."]
    if source.is_change_stream:
        fixes.append("Otherwise restore the old content or move the file out of the directory.")
    else:
        fixes.append(
            f"To pass over the new content, set {format_exclude(file.name)} {WHERE}. If new deliveries reuse old names,"
            ' set file_order = "modified".'
        )
    return Refused(
        f"{file.path} has changed since it was appended ({format_count(entry.size, 'byte')} then, {file.size:,} now).",
        effect=NOTHING_WRITTEN,
        fix=" ".join(fixes),
        name="SOURCE_FILE_CHANGED",
        expected=entry.content,
        actual=digest,
        source=str(source),
        file=file.name,
    )
