"""Read, requeue and drop quarantined records."""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.append import append_prepared, create_append_gate
from lakelog.api.operations.appending.checklist import STATED_ROW_CHECKS, carry_columns
from lakelog.checks.known_keys import CurrentRows
from lakelog.checks.partial import complete_again
from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.request import Request
from lakelog.latest.erasure import erased
from lakelog.log.append import AppendOptions
from lakelog.log.state import require_writable
from lakelog.metadata.log_rows import RECORD_COLUMNS
from lakelog.metadata.tail import LogEnd
from lakelog.model import derived
from lakelog.model.config import did_you_mean
from lakelog.model.results import Appended, Dropped, Requeued
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine, requeue
from lakelog.quality.requeue import Correction
from lakelog.quality.selection import Selection
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

LOGGER = logging.getLogger("lakelog")


def read_quarantined(context: TopicContext, selection: Selection, *, closed: bool) -> DataFrame:
    """Return the quarantined records: those excluded by the append gate or removed from the log by a restore."""
    context.refresh()
    rows = quarantine.mask_unparsed(_select_rows(context.log, selection, closed=closed))
    return rows.select(
        *RECORD_COLUMNS, *quarantine.METADATA_COLUMNS, *(("outcome", "closed_at", "note") if closed else ())
    )


def _select_rows(log: TopicLog, selection: Selection, *, closed: bool = False) -> DataFrame:
    return selection.filter_rows(quarantine.read_rows(log, closed=closed), log.types.key)


def requeue_records(
    context: TopicContext, selection: Selection, correction: Correction, *, overwrite: bool, dry_run: bool
) -> Requeued:
    """Append quarantined records to the log, optionally corrected, and remove them from the quarantine."""
    end = context.prepare_operation(dry_run=True) if dry_run else context.prepare_write()
    log = context.log
    select_rows = partial(_select_rows, log, selection)
    if dry_run:
        return _preview_requeue(context, select_rows(), correction, selection.rule, end)
    count, offsets, keys = requeue.requeue(
        log, select_rows, correction, partial(append_requeued, context), overwrite=overwrite, now=context.clock
    )
    if not count:
        _check_rule_spelling(context, selection.rule)
    LOGGER.info("%s: requeued %s at %s", context.name, format_count(count, "record"), offsets)
    return Requeued(context.name, count, dict(offsets), False, keys, correction.warnings)


def drop_records(context: TopicContext, selection: Selection, reason: str, *, dry_run: bool) -> Dropped:
    """Permanently discard quarantined records. Without filters, all records are dropped."""
    if dry_run:
        context.refresh()
    else:
        context.prepare_write()
    log = context.log
    select_rows = partial(_select_rows, log, selection)
    if dry_run:
        count = select_rows().count()
    else:
        count = requeue.drop(log, select_rows, reason.strip(), partial(append_requeued, context), now=context.clock)
    if not count:
        _check_rule_spelling(context, selection.rule)
    elif not dry_run:
        LOGGER.info("%s: dropped %d quarantined records: %s", context.name, count, reason)
    return Dropped(context.name, count, reason.strip(), dry_run)


def append_requeued(context: TopicContext, source: Any, options: AppendOptions) -> Appended:
    """Append requeued records. Only row rules without ``mostly`` apply, because this is not a regular batch."""
    gate = None if source == [] else create_append_gate(context, whole=True, now=context.clock())
    if gate is not None:
        gate.requeue = True
        gate.suite = replace(gate.suite, checks=tuple(check for check in gate.suite.row_checks if check.mostly >= 1))
    rewrite = None if source == [] else partial(_complete_partial_updates, context)
    return append_prepared(
        context, source, FileOptions(), replace(options, gate=gate), checks=STATED_ROW_CHECKS, rewrite=rewrite
    )


def _complete_partial_updates(context: TopicContext, log: TopicLog, request: Request, end: LogEnd, now: int) -> Request:
    """Fill in requeued partial updates again, because the values that they were completed with may be gone."""
    with tables.translate_errors(log.name), tables.translate_input_errors():
        request = replace(request, rows=frames.checkpoint_lazily(request.rows))
        if not request.rows.filter(derived.read_header(derived.PARTIAL).isNotNull()).count():
            return carry_columns(context, log, request, end, now)
        return complete_again(log, request, CurrentRows(context.log, log, end), now)


def _preview_requeue(
    context: TopicContext, rows: DataFrame, correction: Correction, rule: str | None, end: LogEnd
) -> Requeued:
    """Compute the result of a dry run. A pending operation could change it, and is reported as a conflict."""
    log = context.log
    require_writable(log, end)
    rows = erased.exclude_erased(rows, log.uuid, erased.read_erasures(log.spark, log.root, log.uuid))
    count = rows.count()
    if not count:
        _check_rule_spelling(context, rule)
    keys = requeue.find_overwritten_keys(log, rows, correction, end, now=context.clock()) if count else []
    return Requeued(context.name, count, {}, True, keys, correction.warnings)


def _check_rule_spelling(context: TopicContext, rule: str | None) -> None:
    """Reject a rule name that matches no record but looks like a misspelling of one that does."""
    if rule is None or not quarantine.exists(context.log):
        return
    violated = quarantine.list_violated_rules(context.log)
    hint = "" if rule in violated else did_you_mean(rule, violated)
    if hint:
        raise InvalidRequest(
            f"{context.name}: no quarantined record violated {rule!r}.{hint} Violated rules: {', '.join(violated)}."
        )
