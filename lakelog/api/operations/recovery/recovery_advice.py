"""Spell the commands that follow a restore or revert: undo it, keep the bad input out, and bring good ones back."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from lakelog.log import ledger
from lakelog.log.loads import Appends
from lakelog.log.source_positions import DatabaseRead
from lakelog.metadata.adoption import SWITCH_LOAD_PREFIX
from lakelog.model.hints import spell_command
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.results import Restored
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.restore import hold
from lakelog.recovery.restore.plan import UndoPoint
from lakelog.recovery.restore.removed_inputs import Removal, find_lost_files
from lakelog.recovery.revert.held_positions import HeldPosition
from lakelog.recovery.revert.target import is_named


def spell_restore(topic: str, to: UndoPoint | int, *, publish: bool = True, **options: object) -> str:
    """Return the call or command that restores a topic."""
    point = to if isinstance(to, int) else str(to)
    options["publish"] = None if publish else False
    return choose_hint(
        spell_command("restore", topic, point, **options), spell_command("restore", topic, to=point, **options)
    )


def _spell_undo_and_revert(topic: str, undo: UndoPoint, revert: str, *, is_paused: bool) -> list[str]:
    """Spell both inside a pause, because a run between them would publish the bad rows."""
    if is_paused:
        return [spell_restore(topic, undo, publish=False), revert]
    return [spell_restore(topic, undo, publish=False, pause=True), revert, spell_command("resume", topic)]


def add_inputs(result: Restored, removals: Sequence[Removal]) -> Restored:
    """Add the inputs that will load again, and those that cannot."""
    return replace(
        result,
        reloading=[removal.input for removal in removals if not removal.is_lost],
        lost=[removal.input for removal in removals if removal.is_lost],
    )


def warn_of_switch(result: Restored, appends: Appends) -> Restored:
    """Warn if the restore removes the records that a switch has copied from the adopted table."""
    tokens = [row.token or "" for item in result.lost for row in appends.tokens.get(item.load, ())]
    if not any(token.startswith(SWITCH_LOAD_PREFIX) for token in tokens):
        return result
    warning = (
        "This state is from before the switch, so the table loses the manual edits and the values of its own columns"
        " that the switch kept, and rows that were deleted by hand return. No source has those changes. To keep them,"
        " restore to a later state, or revert only the bad load."
    )
    return replace(result, warnings=[*result.warnings, warning])


def warn_of_expired(
    result: Restored, removals: Sequence[Removal], unchecked: Sequence[str], undo: UndoPoint | None
) -> Restored:
    """Count the records of the loads that their sources cannot repeat, and name the sources that were not checked."""
    command = "the undo command" if undo is None else f"`{spell_restore(result.topic, undo)}`"
    expired = [removal.input for removal in removals if removal.is_expired]
    warnings = []
    for source in dict.fromkeys(item.source for item in expired):
        records = sum(item.records for item in expired if item.source == source)
        warnings.append(
            f"{source} cannot deliver {format_count(records, 'record')} again. To keep the good ones, revert only the"
            f" bad load. After a restore, first run {command}."
        )
    warnings += [
        f"{source} could not be asked whether it still has the removed input. If the next run finds that input"
        " expired, undo the restore, and revert only the bad load."
        for source in unchecked
    ]
    return replace(result, warnings=[*result.warnings, *warnings])


def add_commands(
    result: Restored, removals: Sequence[Removal], appends: Appends, undo: UndoPoint | None, *, is_paused: bool
) -> Restored:
    """Add the commands for the usual case, in which the first input after the restore point is the bad one.

    A requeue would give the good records new offsets, and a dump's records are only its differences from the bad one.
    They therefore return with the log, from which a revert then takes the bad input.
    """
    suspect = next((removal for removal in removals if removal.input.records), None)
    if suspect is None or _is_database_read(suspect):
        return result
    revert = spell_command("revert", result.topic, _name_uniquely(suspect, appends))
    instead = [] if undo is None else _spell_undo_and_revert(result.topic, undo, revert, is_paused=is_paused)
    keep_out = []
    if suspect.is_source_file or (result.accept and _can_be_skipped(suspect, removals)):
        keep_out = [revert]
    elif suspect.is_expired or not suspect.is_lost:
        # The source gets past this load only while the load is in the log.
        keep_out = instead
    loses_others = any(removal.is_lost and not _is_part_of(removal, suspect) for removal in removals)
    bring_back = instead if loses_others and keep_out != instead else []
    if result.view and instead and instead in (keep_out, bring_back):
        warning = (
            f"The advised commands undo the restore before they revert {suspect.input.name}. Between the two, the view"
            f" {result.view} shows its rows again."
        )
        result = replace(result, warnings=[*result.warnings, warning])
    return replace(result, suspect=suspect.input.name, keep_out=keep_out, bring_back=bring_back)


def add_requeues(log: TopicLog, result: Restored) -> Restored:
    """After a restore that has no better way to bring back its lost files, add the commands that requeue them."""
    wanted = {(item.load, item.name) for item in result.lost if item.source and item.name != result.suspect}
    if not wanted or result.bring_back or len(result.keep_out) > 1:
        return result
    files = [file for file in find_lost_files(log) if (file.load, file.name) in wanted]
    return replace(result, bring_back=[file.requeue for file in files if file.requeue])


def _can_be_skipped(suspect: Removal, removals: Sequence[Removal]) -> bool:
    """Return whether a source can read past a held version or range of offsets, and has all input after it."""
    entry = suspect.entry
    if entry is None or not hold.can_hold(entry) or any(removal.is_expired for removal in removals):
        return False
    return not HeldPosition(entry, suspect.path or "").is_first_read


def _is_database_read(removal: Removal) -> bool:
    """Return whether the source will read the table as it is by then, and not repeat what it had read."""
    return removal.entry is not None and isinstance(removal.entry.position, DatabaseRead)


def _is_dump(removal: Removal) -> bool:
    return removal.entry is not None and removal.entry.compared == ledger.DUMP


def _is_part_of(removal: Removal, suspect: Removal) -> bool:
    return removal is suspect or (_is_dump(suspect) and removal.input.load == suspect.input.load)


def _name_uniquely(removal: Removal, appends: Appends) -> str:
    """Return the file's name or path if a revert finds just that file by it, and otherwise the id of its load."""
    batch = removal.input.load
    loads = {load.id: load for load in appends.list_loads()}
    is_separable = len(loads[batch].files) == 1 or all(row.file_ranges for row in appends.batches[batch])
    paths = [path for load in loads.values() for path in load.files if path not in load.reverted_files]
    if is_separable:
        only = loads[batch].files[0] if len(loads[batch].files) == 1 else None
        for name in filter(None, (removal.input.name, removal.path or only)):
            if not name.startswith("-") and sum(is_named(path, name) for path in paths) == 1:
                return name
    return batch[:SHORT_ID_LENGTH]
