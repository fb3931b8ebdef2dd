"""Erase keys from all of a topic's tables and exports."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.snapshots import expire_snapshots
from lakelog.api.operations.topics import side_erasure
from lakelog.api.operations.topics.reloading import is_reloading, is_replaced
from lakelog.api.operations.waiting_input import read_waiting_records, record_waiting
from lakelog.erasure import erase, matching, progress, published, receipt, redaction
from lakelog.erasure.matching import Matches
from lakelog.erasure.occurrences import KeyOccurrences, find_occurrences
from lakelog.erasure.receipt import RESTRICTED_REMEDY
from lakelog.erasure.targets import NOTHING_ERASED, KeyDigests
from lakelog.errors import InvalidRequest, Refused
from lakelog.ingest.inputs.key_lists import list_keys
from lakelog.ingest.inputs.keys import parse_key
from lakelog.latest.erasure import erased, waiting
from lakelog.maintenance.transfer import export_registry
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.hints import name_option, spell_command
from lakelog.model.names import TableRef
from lakelog.model.results import Erased, Holder
from lakelog.model.retry import Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_properties import TAKEOVER
from lakelog.model.warning import log_warning
from lakelog.publishing.alteration import REJECTED
from lakelog.publishing.target import DEFAULT_NAME, is_same, locate
from lakelog.snapshots import retention

LOGGER = logging.getLogger("lakelog")


def erase_keys(context: TopicContext, key: Any, *, keys: Any, where: str | None, dry_run: bool) -> Erased:
    """Permanently remove one key, a list of keys or the keys that meet a condition, and return a receipt."""
    if sum(argument is not None for argument in (key, keys, where)) != 1:
        raise InvalidRequest(
            f"erase needs exactly one of a key, {name_option('keys')} and {name_option('where')}.",
            effect=NOTHING_ERASED,
        )
    end = context.prepare_operation(dry_run=dry_run)
    matches = _choose_keys(context, [key] if key is not None else keys, where)
    # The earlier topic comes first, because a repeated condition no longer finds the keys that the live one has lost.
    held_earlier = _erase_from_earlier(context, matches.keys, where, dry_run=dry_run)
    result = _erase_listed(context, matches.keys, end, dry_run=dry_run)
    if not dry_run:
        side_erasure.delete_staged(context)
    _warn_of_trial(context)
    unreached = _reach_sources(context, end, dry_run=dry_run) if matches.keys else []
    if not dry_run:
        _require_unpublished(result)
    return replace(
        result,
        held=[*result.held, *held_earlier],
        matched=matches.keys if where is not None and dry_run else [],
        spared=matches.spared,
        unread_input=unreached,
    )


def _erase_from_earlier(
    context: TopicContext, keys: Sequence[Any], where: str | None, *, dry_run: bool
) -> list[Holder]:
    """Erase the keys, and any others that meet the condition, from the topic that the last backfill has replaced."""

    def erase_chosen(earlier: TopicContext, choose: Callable[[], Sequence[Any]]) -> Erased:
        end = earlier.prepare_operation(dry_run=dry_run)
        return _erase_listed(earlier, choose(), end, dry_run=dry_run)

    erasures: list[Callable[[TopicContext], Erased]] = []
    if keys:
        erasures.append(lambda earlier: erase_chosen(earlier, lambda: keys))
    if where is not None:
        erasures.append(lambda earlier: erase_chosen(earlier, lambda: matching.find_matches(earlier.log, where).keys))
    return side_erasure.erase_from_earlier(context, erasures, dry_run=dry_run) if erasures else []


def _require_unpublished(result: Erased) -> None:
    """Raise `Refused` if readers can still query a key, because a published table has rejected the delete."""
    if tables := [holder.where for holder in result.held if holder.remedy == receipt.PUBLISHED_REMEDY]:
        raise Refused(
            f"{result.topic}: the erased rows could not be deleted from {' and '.join(tables)}.",
            effect="They have left the topic's other tables.",
            fix="Correct the cause in the warning, and erase the keys again.",
            name=REJECTED,
            receipt=result.to_dict(),
        )


def _reach_sources(context: TopicContext, end: LogEnd, *, dry_run: bool) -> list[str]:
    """Record the input that waits in the known sources. Return the sources for which the next run has to do that."""
    declared = context.declared_sources.get(context.name, ())
    answers = {} if dry_run else record_waiting(context, declared)
    known = {identity for source in declared for identity in source.identities}
    unknown = [source for source in waiting.list_loaded_sources(context.log, end) if source not in known]
    return [*unknown, *(source for source, has_answered in answers.items() if not has_answered)]


def _warn_of_trial(context: TopicContext) -> None:
    trial = TableRef.of(context.root, context.name, DEFAULT_NAME)
    if TAKEOVER in context.properties and is_same(trial, locate(context.log)):
        message = "%s publishes to %s. The erasure does not cover the table that it adopted: delete the rows there too."
        log_warning(message, context.name, trial)


def _choose_keys(context: TopicContext, keys: Any, where: str | None) -> Matches:
    if where is None:
        listed = list_keys(context.spark, keys, context.types.key, topic=context.name, limit=matching.MAX_KEYS + 1)
        matching.require_few_enough(len(listed))
        return Matches(listed, [])
    if not isinstance(where, str) or not where.strip():
        raise InvalidRequest(f"{name_option('where')} must be an SQL condition, got {where!r}.", effect=NOTHING_ERASED)
    if is_reloading(context):
        raise InvalidRequest(
            f"{context.name} has yet to load some input again, so a condition would miss rows.",
            effect=NOTHING_ERASED,
            fix=f"Run `{spell_command('run', context.name)}` first, or name the keys.",
        )
    return matching.find_matches(context.log, where, waiting=read_waiting_records(context))


def _erase_listed(context: TopicContext, keys: Sequence[Any], end: LogEnd, *, dry_run: bool) -> Erased:
    log = context.log
    target = KeyDigests.from_keys(log, keys)
    only_key = parse_key(context.spark, keys[0], log.types.key) if len(target.digests) == 1 else None
    occurrences = find_occurrences(log, target)
    skipped = erase.find_restrictions(log)
    if dry_run or not keys:
        exports = export_registry.find_keys(log, target.digests)
    else:
        if skipped:
            log_warning("%s The key will leave query results, but not the files. %s", skipped[0], RESTRICTED_REMEDY)
        _remove_rows(context, target, occurrences, end)
        skipped = _remove_files(context, target)
        exports = export_registry.erase_keys(context.log, target.digests)
    now = context.clock()
    result = receipt.build_receipt(
        context.log, only_key, target, occurrences, exports, dry_run=dry_run, skipped=skipped, now=now
    )
    unfinished = progress.read_unfinished(context.log, context.properties)
    if not keys:
        # A condition cannot find keys that are erased already, although old files may still have their rows.
        return replace(
            result, held=list({holder.where: holder for item in unfinished for holder in item.held}.values())
        )
    if not dry_run:
        covered = [erasure for erasure in unfinished if erasure.digests <= target.digests]
        progress.record_check(context.log, covered, result.held, now=now)
        count = format_count(len(target.digests), "key")
        LOGGER.info("%s: erased %s, digest %s: %s", context.name, count, target.digest[:12], result.removed)
    return result


def _remove_rows(context: TopicContext, target: KeyDigests, occurrences: KeyOccurrences, end: LogEnd) -> None:
    known = {erasure.digest for erasure in erased.read_erasures(context.spark, context.root, context.uuid)}
    if target.digests <= known and not occurrences.in_tables:
        redaction.redact(context.log, target.quoted)
        if context.declared_sources.get(context.name) or waiting.list_loaded_sources(context.log, end):
            waiting.reopen(context.log, end, target.digests, now=context.clock())
        return
    attempts = Attempts(context.name, "could not start the erasure", effect=NOTHING_ERASED)
    while attempts.start_next():
        if attempts.is_retry:
            end = context.prepare_write(pin=True)
        intent = erase.begin(
            context.log, target, occurrences.copies, end, is_reloading=is_replaced(context), now=context.clock()
        )
        if intent is not None:
            erase.finish(context.log, read_log_end(context.log, pin=True), intent, now=context.clock())
            return


def _remove_files(context: TopicContext, target: KeyDigests) -> list[str]:
    """Rewrite the live files that hide rows, and vacuum. Return what the catalog did not allow."""
    expire_snapshots(context, dry_run=False)
    retention.apply_retention(context.log, context.config, now=context.clock())
    # A repeated erasure purges too: it may have redacted reports, or follow one that could not purge.
    skipped = erase.purge(context.log) + published.purge(context.log)
    if not skipped:
        receipt.start_retention(context.log, target, now=context.clock())
    return skipped + erase.vacuum(context.log, context.prepare_write(pin=True))
