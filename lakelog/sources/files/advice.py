"""The messages of a directory source that needs the user's decision. No remedy needs write access to the directory."""

from __future__ import annotations

import glob
import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, Refused
from lakelog.log.ledger import LedgerEntry
from lakelog.model.hazards import Hazard
from lakelog.model.hints import (
    backfill_hint,
    cli_hint,
    command_hint,
    locate_source_option,
    spell_option,
    spell_source_option,
)
from lakelog.model.input_settings import (
    ALLOWED_HAZARDS,
    COPIED_FILE,
    EMPTY_DUMP,
    INCOMPLETE_DUMP,
    LATE_FILE,
    REMOVED_FILES,
)
from lakelog.model.text import choose_hint, choose_source_hint, format_count, get_hinted_topic
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import ARRIVAL, MODIFIED, NAME
from lakelog.sources.files.plan import REVERTED, WAIT_MINUTES
from lakelog.sources.files.settings import DirectorySettings


class Wait(NamedTuple):
    """Why a dump in parts seems incomplete, and how to declare that such a dump is whole. Both are clauses."""

    reason: str
    remedy: str = ""

    def __str__(self) -> str:
        return "; ".join(filter(None, self))


def list_exclude(name: str) -> list[str]:
    """Return the ``exclude`` that skips a delivery. The name of a dump in parts ends with a wildcard."""
    return ["*".join(map(glob.escape, name.split("*"))) if name.endswith("*") else glob.escape(name)]


def describe_reverted(topic: str, name: str, reason: str = REVERTED) -> str:
    """Say why the reverted file of this name, or a copy of it, is skipped, and how to load it again."""
    how = choose_hint(
        f"call lake.topic({topic!r}).revert({name!r}, reload=True)",
        f"run {cli_hint('revert', topic, name, reload=True)}",
    )
    return f"{reason}; to load it again, {how}"


def _spell_order(order: str) -> str:
    return spell_source_option("file_order", order)


def _locate_order(*orders: str) -> str:
    return locate_source_option("file_order", *orders)


def _advise_arrival() -> str:
    return f"If the last file to arrive should win, set {_spell_order(ARRIVAL)}."


def describe_wait(done_file: str) -> Wait:
    """Say what a dump in parts waits for."""
    if not done_file:
        return Wait("a part is still being written")
    setting = locate_source_option("done_file", "")
    return Wait(f"{done_file} has not followed its parts", f"if the sender writes none, set {setting}")


def describe_missing_parts(count: int, previous: str, expected: int) -> Wait:
    """Explain that a dump waits because it has fewer parts than the previous dump."""
    setting = locate_source_option("done_file", "")
    reason = f"it has {format_count(count, 'part')}, and {previous} had {expected}"
    return Wait(reason, f"to load it as it is, set {setting}")


def describe_incomplete_dump(name: str, wait: Wait) -> Hazard:
    """Describe the hazard of a dump that has waited for its parts in vain."""
    return Hazard(
        f"The dump {name} has not changed for {WAIT_MINUTES} minutes, but seems incomplete: {wait.reason}. It would"
        " delete the keys of any missing part.",
        kind=INCOMPLETE_DUMP,
        fix=f"Have the sender complete it{'; ' if wait.remedy else ''}{wait.remedy}.",
        always_stops=True,
    )


def describe_late_dump(name: str, newer: str, *, by_name: bool) -> Hazard:
    """Describe the hazard of a dump that seems older than a loaded dump, by its name or its modification time."""
    return Hazard(
        f"The dump {name} arrived after {newer}, and replaces its rows. To skip older dumps, set"
        f" {_locate_order(NAME if by_name else MODIFIED)}; if this one is loaded, sync {newer} again. If the last dump"
        f" to arrive is the newest, set {_spell_order(ARRIVAL)}.",
        kind=LATE_FILE,
    )


def describe_equal_dump(name: str, original: str) -> Hazard:
    """Describe the hazard of two dumps with the same content, whose names do not say which dump is newer."""
    return Hazard(
        f"The dump {_describe_copy(name, original)} If it is a new dump, set {_spell_order(ARRIVAL)}.",
        kind=COPIED_FILE,
        exclude=list_exclude(name),
    )


def describe_equal_changes(name: str, original: str) -> Hazard:
    """Describe the hazard of a file that repeats an earlier file's content, but is named like a new delivery."""
    return Hazard(
        f"{_describe_copy(name, original)} If a higher number always means new changes, set {_spell_order(NAME)}."
        f" If every new name does, set {_spell_order(MODIFIED)}.",
        kind=COPIED_FILE,
        exclude=list_exclude(name),
    )


def _describe_copy(name: str, original: str) -> str:
    return (
        f"{name} was already loaded as {original}, so it brings back old rows. If it is a copy, set"
        f" {locate_source_option('exclude', list_exclude(name))}."
    )


def describe_late_changes(name: str, newer: str, *, is_certain: bool) -> Hazard:
    """Describe the hazard of appending a late file as the newest. If it is certainly late, its place was not found."""
    problem = f"{name} arrived after {newer}, and replaces later changes of its keys."
    if is_certain:
        remedy = (
            "The log no longer has those loads. If the folder has their files, run"
            f" {backfill_hint(get_hinted_topic())}. Otherwise append a copy without the rows that have changed since."
        )
    else:
        remedy = f"To keep the later changes, set {_locate_order(NAME)}. {_advise_arrival()}"
    return Hazard(f"{problem} {remedy}", kind=LATE_FILE)


def describe_late_messages(name: str, newer: str) -> Hazard:
    """Describe the hazard of a late file of change events that nothing but their arrival orders."""
    return Hazard(
        f"{name} arrived after {newer}, and replaces later changes of its keys, because the topic orders by arrival.",
        kind=LATE_FILE,
        fix=f"To load all files in the order of their names, run {backfill_hint(get_hinted_topic())}.",
    )


def describe_late_load(name: str) -> Hazard:
    """Describe the hazard of a full load from AWS DMS that follows changes."""
    return Hazard(
        f"The full load {name} arrived after change files. It replaces those changes even if they are newer.",
        kind=LATE_FILE,
        fix="To order both by their times, set compaction.strategy=column on the DMS timestamp column and rebuild the"
        " latest table.",
    )


def describe_removed_files() -> Hazard:
    """Describe the hazard of a folder from which AWS DMS may have removed a table."""
    return Hazard(
        "All DMS files that were loaded earlier are gone. DMS removes them when the table is truncated or dropped, and"
        " sends no deletes, so the old rows would stay.",
        kind=REMOVED_FILES,
        fix="If that happened, sync a new full load to delete the old rows, and then accept this load.",
    )


def describe_overtaken(name: str, newer: str) -> str:
    """Warn of a file that is older by its name, but loads as the newest because its source orders files by arrival."""
    where = choose_source_hint(
        f"repeat lake.init() with {_spell_order(NAME)}",
        f"repeat init with {spell_option('file_order', NAME)}, or set {_locate_order(NAME)}",
    )
    return (
        f"{name} arrived after {newer}, so it may have replaced newer rows: the last file to arrive wins. To order"
        f" files by their names, {where}. To correct the loaded rows, also give init {spell_option('replace')}."
    )


def describe_guessed_arrival(name: str, newer: str) -> Hazard:
    """Describe the hazard of a late file or a copy, under an order of arrival that the user may not have chosen."""
    return Hazard(
        f"{name} arrived after {newer}, and replaces later changes of its keys. The source has"
        f" {_spell_order(ARRIVAL)}, which an earlier release of init wrote without asking.",
        kind=LATE_FILE,
        fix=f"To keep the later changes, set {_locate_order(NAME)}.",
    )


def describe_edit(name: str, newer: str) -> str:
    """Warn of an old file whose new content loads as the newest, because its source orders files by arrival."""
    return (
        f"{name} has changed since it was loaded. Its earlier rows stay, and its new ones replace those of {newer}. If"
        f" it is a correction, restore the topic to a version before the first load of {name}, let the"
        " removed files load again as the restore shows, and run."
    )


def describe_doubtful_order(name: str, other: str) -> Hazard:
    """Describe the hazard of a file that follows another only in the alphabet."""
    return Hazard(
        f"{name} follows {other} by its name, but was modified earlier, and replaces changes of that file.",
        kind=LATE_FILE,
        fix=f"To load files in the order in which they were written, set {_locate_order(MODIFIED)}.",
    )


def describe_mistyped_date(name: str) -> Hazard:
    """Describe the hazard of a date in the future."""
    return Hazard(
        f"{name} is dated long after it was written, so it is unknown whether it is newer than the rows it replaces.",
        kind=LATE_FILE,
        fix=f"Correct its name. To order all files by their modification times, set {_locate_order(MODIFIED)}.",
    )


def advise_on_mass_deletes(topic: str, allowed_hazards: Sequence[str], *, is_empty: bool) -> str:
    """Say how to accept all dumps of a table that often loses most of its rows.

    A table that is sometimes empty is also sometimes nearly empty, so the advice for an empty dump lifts the delete
    ratio too. The command repeats ``allowed_hazards``, because it replaces the whole setting.
    """
    settings = {"sync.max.delete.ratio": "1"}
    condition = "dumps often drop this many rows"
    if is_empty:
        settings[ALLOWED_HAZARDS] = ",".join([*allowed_hazards, EMPTY_DUMP])
        condition = "the table often loses most or all of its rows"
    assignments = [f"{name}={value}" for name, value in settings.items()]
    command = command_hint(f"configure({json.dumps(settings)})", "topic configure", topic, *assignments)
    return f"If {condition}, accept such dumps from now on with {command}."


def build_parts_error(topic: str, name: str, reason: str, counts: Mapping[str, int]) -> Refused:
    """Build the error for a mass delete by a file that shares no keys with the other files of the same date."""
    return Refused(
        f"{topic}: {reason} As a whole dump, {name} would delete {format_count(counts['deleted'], 'row')}.",
        effect=NOTHING_WRITTEN,
        fix=f"To load the files of each date as one dump, set {locate_source_option('parts_by_date', True)}. If each"
        f" file holds the whole table, set {spell_source_option('parts_by_date', False)}.",
        name="SYNC_UNCONFIRMED",
        counts=counts,
        file=name,
    )


def build_folder_error(topic: str, name: str, sibling: str, counts: Mapping[str, int]) -> Refused:
    """Build the error for a mass delete by a file that may be only a part of a dump, and so must not be confirmed."""
    return Refused(
        f"{topic}: as a whole dump, {name} would delete {format_count(counts['deleted'], 'row')}, but it shares its"
        f" folder with {sibling}.",
        effect=NOTHING_WRITTEN,
        fix=f"If the files of a dated folder are the parts of one dump, set {locate_source_option('done_file', '')}."
        " Only if this file holds the whole table, sync it by hand.",
        name="SYNC_UNCONFIRMED",
        counts=counts,
        file=name,
    )


def build_order_error(first: str, second: str, readings: Sequence[str]) -> InvalidRequest:
    """Ask for the order of two deliveries. ``readings`` are the ways to read their dates, if they have any."""
    choices = readings or (MODIFIED, NAME)
    reason = "their dates can be read in several ways" if readings else "their names have no date that says so"
    return InvalidRequest(
        f"Cannot tell whether {first} is older than {second}: {reason}, and it was not modified earlier.",
        effect=NOTHING_WRITTEN,
        fix=f"Set {_locate_order(*choices)}.",
        files=[first, second],
    )


def build_changed_error(source: DirectorySettings, file: File, entry: LedgerEntry, digest: str) -> Refused:
    """Build the error for a loaded file that now has other content, with the ``digest``."""
    fixes = [] if source.sync else ["To replace its records, revert it first. To append them too, rename the file."]
    if source.is_change_stream:
        fixes.append("Otherwise restore the old content or move the file out of the directory.")
    else:
        fixes.append(
            f"To skip the new content, set {locate_source_option('exclude', list_exclude(file.name))}. If new"
            f" deliveries reuse old names, set {_spell_order(MODIFIED)}."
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
