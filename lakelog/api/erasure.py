"""Erase a key from all of a topic's tables and exports."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

from lakelog.api.context import TopicContext
from lakelog.api.snapshots import expire_snapshots
from lakelog.ingest.inputs.keys import parse_key
from lakelog.latest import erased
from lakelog.maintenance.erasure import erase, published, redaction
from lakelog.maintenance.erasure.receipt import RESTRICTED_REMEDY, build_receipt, start_retention
from lakelog.maintenance.transfer import export_registry
from lakelog.metadata.tail import read_log_end
from lakelog.model.results import Erased
from lakelog.model.retry import Attempts
from lakelog.model.warning import log_warning
from lakelog.snapshots import retention

LOGGER = logging.getLogger("lakelog")


def erase_key(context: TopicContext, key: Any, *, dry_run: bool) -> Erased:
    """Permanently remove a key, such as a person's data, and return a receipt."""
    end = context.prepare_operation(dry_run=dry_run)
    typed_key = parse_key(context.spark, key, context.log.types.key)
    target = erase.KeyDigests.from_key(context.log, typed_key)
    occurrences = erase.find(context.log, target)
    restrictions = erase.find_restrictions(context.log)

    def report(exports: export_registry.ExportOccurrences, skipped: Sequence[str]) -> Erased:
        return build_receipt(
            context.log, typed_key, target, occurrences, exports, dry_run=dry_run, skipped=skipped, now=context.clock()
        )

    if dry_run:
        return report(export_registry.find_key(context.log, target.digest), restrictions)
    if restrictions:
        log_warning("%s The key will leave query results, but not the files. %s", restrictions[0], RESTRICTED_REMEDY)
    erased_digests = {erasure.digest for erasure in erased.read_erasures(context.spark, context.root, context.uuid)}
    attempts = Attempts(context.name, "could not start the erasure", effect="Nothing was erased.")
    while attempts.start_next():
        if attempts.is_retry:
            end = context.prepare_write(pin=True)
        if target.digest in erased_digests and not occurrences.in_tables:
            redaction.redact(context.log, target.quoted)
            break
        intent = erase.begin(context.log, target, occurrences.copies, end, now=context.clock())
        if intent is not None:
            erase.finish(context.log, read_log_end(context.log, pin=True), intent, now=context.clock())
            break
    expire_snapshots(context, dry_run=False)
    retention.apply_retention(context.log, context.config, now=context.clock())
    # A repeated erasure purges too: it may have redacted reports, or follow one that could not purge.
    skipped = erase.purge(context.log) + published.purge(context.log)
    if not skipped:
        start_retention(context.log, target, now=context.clock())
    skipped += erase.vacuum(context.log, context.prepare_write(pin=True))
    result = report(export_registry.erase_key(context.log, target.digest), skipped)
    LOGGER.info("%s: erased the key %s: %s", context.name, target.digest[:12], result.removed)
    return result
