"""Load large files into the log in resumable chunks."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable, Sequence
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.append import build_opener, create_append_gate, map_input
from lakelog.api.operations.appending.checklist import CHECKS, CORRECTED_FILES, OLDER_RECORDS
from lakelog.api.operations.appending.hazard_scope import scope_hazards
from lakelog.checks.check import Input
from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.ingest.files.file_order import sort_paths
from lakelog.ingest.identity import InputIdentity
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, list_paths
from lakelog.ingest.inputs.renames import advise_on_renames
from lakelog.log import bulk
from lakelog.log.append import AppendOptions, CapturedEnd, capture_end
from lakelog.metadata.tail import LogEnd
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Loaded
from lakelog.model.text import format_count
from lakelog.recovery.revert.correction import find_correction
from lakelog.storage.lost_executors import repeat_if_lost

LOGGER = logging.getLogger("lakelog")
# A load resumes by counting records, so no check may leave out other records the second time. It refuses a corrected
# file instead.
BULK_CHECKS = CHECKS.without(CORRECTED_FILES, OLDER_RECORDS)


def load_files(
    context: TopicContext,
    source: str | Sequence[str],
    files: FileOptions,
    mapping: RowMapping,
    *,
    identity: str | InputIdentity,
    chunk: int,
    on_progress: Callable[[int, int], None],
    problems: int,
) -> Loaded:
    """Write large ordered files in chunks. An interrupted load resumes and writes each record exactly once."""
    captured = CapturedEnd(context.prepare_write(), cached=False)
    now = context.clock()
    if isinstance(identity, InputIdentity):
        identity = _add_order(identity, files)
    _reject_correction(context, source, captured.end)
    opener = build_opener(context, source, files, mapping)
    gate = create_append_gate(context, whole=True, now=now)
    options = AppendOptions(problems=problems, gate=gate)
    given = Input(mapping=mapping, paths=list_paths(source))

    def load_remaining_chunks(is_repeat: bool) -> Loaded:
        current = capture_end(context.log, replace(options, epoch=captured.end.epoch), None) if is_repeat else captured
        opened = opener()
        with translate_mapping_errors(mapping), advise_on_renames(context.log, opened, mapping):
            mapped = map_input(context, opened, given, options, BULK_CHECKS, current, now, fit=True)
            request, checked_options = BULK_CHECKS.check_records(mapped.attempt, mapped.request)
            context.cached_end = None
            loaded = bulk.load(
                context.log,
                context.name,
                request,
                identity=identity,
                chunk=chunk,
                now=now,
                on_progress=on_progress,
                problems=problems,
                gate=gate,
                check_batch=functools.partial(BULK_CHECKS.check_batch, mapped.attempt),
                require_current=checked_options.require_current,
            )
        return replace(loaded, warnings={**request.warnings, **loaded.warnings})

    with scope_hazards(context, source, options):
        loaded = repeat_if_lost(context.name, load_remaining_chunks)
    if gate is not None and gate.verdict is not None and loaded.version is not None:
        run = gate.record_verdict(loaded.version)
        loaded = replace(loaded, run=run, warnings=loaded.warnings | gate.verdict.warnings())
    LOGGER.info(
        "%s: loaded %s in %s at %s",
        context.name,
        format_count(loaded.records, "record"),
        format_count(loaded.chunks, "chunk"),
        loaded.offsets,
    )
    return loaded


def _reject_correction(context: TopicContext, source: str | Sequence[str], end: LogEnd) -> None:
    """Raise `Refused` for a corrected file, whose chunks would undo the loads that came after the reverted one."""
    if found := find_correction(context.log, end, list_paths(source), None):
        raise Refused(
            f"{context.name}: {found.paths[0]} was reverted, and a bulk load of it would undo the loads that came"
            " after it.",
            effect=NOTHING_WRITTEN,
            fix="Append it in one batch, or rename it to load it as the newest.",
            name="WOULD_OVERWRITE",
        )


def _add_order(identity: InputIdentity, files: FileOptions) -> InputIdentity:
    """Return the identity of a load, which includes its file order. It resumes by counting records in that order."""
    places = sorted({place for place, _, _ in identity.seen})
    if files.order == "given" or sort_paths(places) == places:
        return identity.in_order(files.order)
    return replace(identity, text=f"numbered:{identity.text}", as_given=None)
