"""Revert loads wherever they are: in the log, or already removed by a restore. The result says how to undo that."""

from __future__ import annotations

import itertools
import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.pausing import resume_topic
from lakelog.api.operations.recovery import revert, skipping
from lakelog.api.operations.recovery.recovery_advice import spell_restore
from lakelog.errors import Conflict, InvalidRequest
from lakelog.log import ledger
from lakelog.log.state import require_writable
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata import skipped_input
from lakelog.metadata.progress import read_progress
from lakelog.model.hazards import accept_hint
from lakelog.model.hints import backfill_hint, name_invocation, spell_command
from lakelog.model.loads import SHORT_ID_LENGTH, Load, Reverted
from lakelog.model.results import Appended
from lakelog.model.retry import Attempts
from lakelog.model.warning import warn
from lakelog.recovery.restore.hold import Hold, list_names, read_hold
from lakelog.recovery.restore.plan import UndoPoint
from lakelog.recovery.revert import held_positions, withdrawn_files
from lakelog.recovery.revert.held_positions import HeldPosition
from lakelog.recovery.revert.target import is_named
from lakelog.snapshots import retention


@operation
def revert_inputs(context: TopicContext, loads: Sequence[Any], *, dry_run: bool, reload: bool) -> Reverted:
    """Revert the loads in the log, and then the input that a restore removed. That ends its hold on the rest."""
    for name, flag in (("dry_run", dry_run), ("reload", reload)):
        if not isinstance(flag, bool):
            raise InvalidRequest(f"{name} must be True or False, got {flag!r}.", effect="Nothing was changed.")
    names = _parse_names(loads)
    context.prepare_operation(dry_run=dry_run)
    if not dry_run:
        retention.renew_quiet_state(context.log)
    # The latest table is read before the log, so that it is not ahead of it.
    version = read_progress(context.log).version or 0
    end = context.prepare_operation(dry_run=dry_run)
    require_writable(context.log, end)
    hold = read_hold(context.log, end, context.properties)
    skipped = _match_skipped(context, names)
    names = [name for name in names if name not in skipped]
    positions = held_positions.choose(context.name, hold.entries if hold else [], names)
    held = [item for items in positions.values() for item in items]
    if hold is not None and not reload:
        _require_skippable(context, held, hold)
    removed = withdrawn_files.choose(context.log, end, [name for name in names if name not in positions])
    result = Reverted(context.name, [], [], 0, end.epoch, dry_run=dry_run, repeated=True)
    if in_log := [name for name in names if name not in removed and name not in positions]:
        result = revert.revert_loads(context, in_log, dry_run=dry_run, reload=reload)
    files = [item for items in removed.values() for item in items]
    if reload:
        # Their source loads them again anyway.
        result = replace(_add_files(result, files), reloads=[*result.reloads, *(file.name for file in files)])
    elif removed:
        result = _revert_removed(context, list(removed), result)
    if not dry_run and not result.repeated:
        result = replace(result, undo=spell_restore(context.name, UndoPoint(version, end.version)))
    if held:
        result = _skip_held(context, held, result, reload=reload)
    if skipped and reload:
        result = _stop_skipping(context, list(skipped.values()), result, hold)
    elif skipped:
        result = replace(result, files=[*result.files, *skipped.values()])
    if hold is not None and hold.is_in_force(context.log) and (held or any(file.is_held for file in files)):
        if not dry_run:
            resume_topic(context, accept=[hold.id])
        result = replace(result, repeated=False)
    return result


def _require_skippable(context: TopicContext, held: Sequence[HeldPosition], hold: Hold) -> None:
    for item in held:
        if item.is_first_read:
            raise InvalidRequest(
                f"{context.name}: {item.name} was a read of the whole table, so its source cannot skip it.",
                effect="Nothing was changed.",
                fix=f"Correct the table, and run {accept_hint(context.name, [hold.id])} to read it again.",
            )


def _skip_held(context: TopicContext, held: Sequence[HeldPosition], result: Reverted, *, reload: bool) -> Reverted:
    """Let the sources read past held versions and offsets, unless they are to ``reload``. Add them to the result."""
    names = [item.name for item in held]
    loads = list(dict.fromkeys([*result.loads, *(item.entry.batch for item in held)]))
    versions = [item.name for item in held if item.version is not None]
    result = replace(result, loads=loads, files=[*result.files, *versions], repeated=False)
    if reload:
        return replace(result, reloads=[*result.reloads, *names])
    if result.dry_run:
        return result
    inputs = [(item.entry.batch, None if item.version is None else item.name) for item in held]
    withdrawn_files.relabel_records(context.log, inputs)
    by_source: dict[str, dict[str, Any]] = {}
    for item in held:
        by_source.setdefault(item.entry.source, {})[item.name] = item.place
    skipping.change_skipped(context, by_source)
    return replace(result, undo=result.undo or spell_command("revert", context.name, *names, reload=True))


def _parse_names(loads: Sequence[Any]) -> list[str]:
    names = []
    for load in loads:
        name = load.batch if isinstance(load, Appended) else load.id if isinstance(load, Load) else load
        name = os.fspath(name) if isinstance(name, os.PathLike) else name
        if not isinstance(name, str) or not name:
            raise InvalidRequest(
                f"{load!r} does not name a load.",
                effect="Nothing was changed.",
                fix="Give an id, a file name, a Load, or the result of an append that wrote records.",
            )
        names.append(name)
    if not names:
        raise InvalidRequest(
            "No load was given.", effect="Nothing was changed.", fix="Give the id of a load, or the name of a file."
        )
    return names


def _match_skipped(context: TopicContext, names: Sequence[str]) -> dict[str, str]:
    """Return the full name for each of the names that means reverted input which the log does not have."""
    matches = {}
    for skipped in skipped_input.read_all(context.properties).values():
        for full, name in itertools.product(skipped, names):
            is_longer_id = len(full) == SHORT_ID_LENGTH and name.isalnum() and name.startswith(full)
            if name == full or is_named(full, name) or is_longer_id:
                matches[name] = full
    return matches


def _stop_skipping(context: TopicContext, names: Sequence[str], result: Reverted, hold: Hold | None) -> Reverted:
    """Let the sources load reverted input that the log does not have, and add it to the result."""
    by_source = skipped_input.read_all(context.properties)
    if not result.dry_run:
        skipping.change_skipped(context, {}, without=names)
    result = replace(result, files=[*result.files, *names], repeated=False)
    started = {*ledger.list_sources(context.log), context.read_end().tails[0].state.mirror}
    unread = {name for entry in (hold.unread if hold else ()) for name in list_names(entry)}
    passed = set(names) - unread
    if any(passed & by_source[source].keys() for source in by_source if source in started):
        warn(
            f"A run may have skipped {', '.join(names)} already. To load that input in its original order,"
            f" run {backfill_hint(context.name)}.",
            subject=context.name,
        )
        return result
    return replace(result, reloads=[*result.reloads, *names])


def _revert_removed(context: TopicContext, names: Sequence[str], result: Reverted) -> Reverted:
    """Keep files that a restore removed out of later runs, and add them to the result."""
    attempts = Attempts(context.name, "could not record the reverted files")
    while attempts.start_next():
        end = context.prepare_operation(dry_run=result.dry_run)
        chosen = withdrawn_files.choose(context.log, end, names)
        if len(chosen) < len(names):
            raise Conflict(
                f"{context.name}: {min({*names} - {*chosen})} was loaded or reverted by another process meanwhile.",
                fix=f"Repeat {name_invocation()}.",
            )
        files = list({item.digest: item for items in chosen.values() for item in items}.values())
        if result.dry_run or withdrawn_files.mark_reverted(context.log, end, files, now=context.clock()):
            return replace(_add_files(result, files), epoch=max(result.epoch, end.epoch) + 1, repeated=False)


def _add_files(result: Reverted, files: Sequence[LedgerRow]) -> Reverted:
    loads = list(dict.fromkeys([*result.loads, *(file.batch for file in files)]))
    return replace(result, loads=loads, files=[*result.files, *map(withdrawn_files.get_path, files)])
