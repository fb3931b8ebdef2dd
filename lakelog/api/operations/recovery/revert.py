"""Revert loads."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.consumers import read_active_offsets
from lakelog.api.operations.inspection import read_snapshot_entries
from lakelog.api.operations.topics import reloading
from lakelog.errors import InvalidRequest
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.fresh import TopicState, read_topic_state
from lakelog.log.loads import Appends
from lakelog.log.state import require_writable
from lakelog.metadata import snapshot_registry
from lakelog.metadata.progress import open_silver
from lakelog.model.acceptance import Binding
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.hints import spell_option
from lakelog.model.input_settings import DERIVED_ROWS
from lakelog.model.loads import Reverted
from lakelog.model.retry import Attempts
from lakelog.model.snapshot_id import is_on_epoch_history
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.recovery.revert import entries, filled_columns, steps
from lakelog.recovery.revert.changes import KINDS, Changes, compute_changes
from lakelog.recovery.revert.overwrites import find_later_overwrites
from lakelog.recovery.revert.periods import count_changed_periods
from lakelog.recovery.revert.target import Target, choose, list_revertible
from lakelog.storage import tables

LOGGER = logging.getLogger("lakelog")


def revert_loads(context: TopicContext, names: Sequence[str], *, dry_run: bool, reload: bool = False) -> Reverted:
    """Compute the table without the loads, and only then write."""
    choice = None
    attempts = Attempts(context.name, "could not start the revert", effect="Nothing was changed.")
    while attempts.start_next():
        known = context.prepare_operation(dry_run=dry_run)
        log = context.log
        require_writable(log, known)
        state = read_topic_state(log, known)
        appends = Appends(log, state.end.version)
        choice = choice or choose(log.name, appends, names, reload=reload)
        target = Target.of(appends, choice)
        result = _describe(context, state, target)
        if reload:
            result = replace(result, reloads=_list_reloads(log.name, target))
        if not target.ranges and not entries.plan_entries(target, reload=reload):
            return replace(result, epoch=state.end.epoch, dry_run=dry_run, repeated=True)
        changes = compute_changes(log, state, target) if target.ranges else None
        hazards = dict.fromkeys(find_later_overwrites(target), 0)
        for text in hazards if dry_run else apply_policy(log, hazards):
            warn(text, subject=log.name)
        if dry_run:
            samples = changes.collect_samples(log) if changes else []
            periods = count_changed_periods(log, state, changes) if changes else None
            return replace(_add_counts(context, result, changes), samples=samples, periods=periods, dry_run=True)

        if changes and changes.counts["derived"]:
            # The result lists those keys, so no notice is needed.
            apply_policy(log, {_describe_derived(log, changes): 0})
        if reload and changes:
            reloading.hold(context, result.reloads)
        intent = steps.begin(log, target, state.end, now=context.clock(), reload=reload)
        if intent is None:
            continue
        committed = steps.finish(log, intent, now=context.clock(), planned=changes)
        if changes is None:
            return result
        if committed is None and Target.of(Appends(log), choice).ranges:
            # The revert was abandoned. The next attempt reports why.
            continue
        version = int(open_silver(log).history(1)[0]["version"])
        result = replace(_add_counts(context, result, committed or changes), version=version)
        LOGGER.info("%s: reverted %s of %s", log.name, format_count(result.records, "record"), ", ".join(result.loads))
        if result.derived:
            message = "%s: later updates or dumps relied on the load for %s. See Reverted.derived_keys."
            LOGGER.warning(message, log.name, format_count(result.derived, "key"))
            filled_columns.warn_of_fixed_columns(log)
        return replace(result, source=steps.format_source(intent))


def _describe_derived(log: TopicLog, changes: Changes) -> Hazard:
    """Describe the rows that a revert cannot correct, because the log has only what was derived from the load."""
    with tables.translate_errors(log.name):
        affected = find_affected(changes.keys.filter("derived").select("key"))
    return Hazard(
        f"{log.name}: later updates or syncs relied on the load for {format_count(affected.count, 'key')}, whose rows"
        " may keep its values after a revert.",
        kind=DERIVED_ROWS,
        fix="A dry run lists them in derived_keys. Load those rows in full, before the revert or after it.",
        examples=affected.examples,
        binding=Binding(" ".join(sorted(f"{load} {files}" for load, files in changes.target.choice.items()))),
    )


def _list_reloads(topic: str, target: Target) -> list[str]:
    names = sorted(file.name for file in entries.list_reloads(target))
    if not names:
        raise InvalidRequest(
            f"{topic}: that load did not come from a directory source, or a later file has replaced it there.",
            effect="Nothing was changed.",
            fix=f"Revert it without {spell_option('reload')}, and then append its data again.",
        )
    return names


def _describe(context: TopicContext, state: TopicState, target: Target) -> Reverted:
    """Describe what the revert removes, and the consumer groups and snapshots that have it."""
    log = context.log
    firsts = target.firsts
    loads = {load.id: load for load in list_revertible(target.appends)}
    files = [path for batch, paths in target.choice.items() if batch in loads for path in paths or loads[batch].files]
    readers = [
        group
        for group, offsets in read_active_offsets(context).items()
        if any(offsets.get(index, 0) > first for index, first in firsts.items())
    ]
    snapshots = [
        entry.name or entry.id.text
        for entry in snapshot_registry.filter_visible(read_snapshot_entries(log))
        if any(
            entry.id.ends[index] > first
            and is_on_epoch_history(state.end.tails[index].state.epochs, entry.id.epoch, first + 1)
            for index, first in firsts.items()
        )
    ]
    return Reverted(
        log.name,
        list(target.choice),
        list(dict.fromkeys(files)),
        sum(part.records for part in target.ranges if part.batch in target.choice),
        state.end.epoch + 1,
        readers=sorted(readers),
        snapshots=snapshots,
    )


def _add_counts(context: TopicContext, result: Reverted, changes: Changes | None) -> Reverted:
    if changes is None:
        return result
    kept = sum(part.records for part in changes.kept.ranges if part.batch in result.loads)
    counts: dict[str, Any] = {name: changes.counts[name] for name in (*KINDS, "derived")}
    dumps = [dump.files[0] if len(dump.files) == 1 else dump.id for dump in changes.target.later_dumps]
    return replace(result, derived_keys=changes.collect_derived_keys(context.log), kept=kept, dumps=dumps, **counts)
