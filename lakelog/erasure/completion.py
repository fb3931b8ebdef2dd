"""Finish open erasures during maintenance. The stored digests suffice, so nobody has to keep the keys."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from lakelog.erasure import erase, published, receipt, redaction
from lakelog.erasure.occurrences import list_data_tables
from lakelog.erasure.progress import Unfinished, read_unfinished, record_check
from lakelog.erasure.targets import KeyDigests
from lakelog.latest.erasure import erased
from lakelog.maintenance.transfer import export_registry
from lakelog.metadata.tail import read_log_end
from lakelog.model.results import Holder
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

# The erasures of one day share a search. One maintenance makes at most this many searches, longest unchecked first.
MAX_SEARCHES = 8


def finish_due(log: TopicLog, properties: Mapping[str, str], *, now: int) -> list[str]:
    """Remove and search the old files of the erasures that are due. Return the digests of the completed erasures."""
    days: dict[tuple[str, int], list[Unfinished]] = {}
    for erasure in sorted(read_unfinished(log, properties), key=lambda erasure: erasure.checked_at or 0):
        if erasure.is_due(now):
            days.setdefault((erasure.uuid, erasure.at // receipt.DAY_MS), []).append(erasure)
    if not days:
        return []
    skipped = erase.purge(log) + published.purge(log) + erase.vacuum(log, read_log_end(log, pin=True))
    completed = []
    for erasures in list(days.values())[:MAX_SEARCHES]:
        held = _search(log, erasures, is_purged=not skipped, now=now) + receipt.describe_restrictions(skipped)
        record_check(log, erasures, held, now=now)
        if not held:
            completed += [erasure.to_result().digest for erasure in erasures]
    return completed


def _search(log: TopicLog, erasures: Sequence[Unfinished], *, is_purged: bool, now: int) -> list[Holder]:
    owner = replace(log, uuid=erasures[0].uuid)
    operations = [erasure.id for erasure in erasures]
    requests = [note for note in erased.read_notes(owner, erased.REQUEST) if note.id in operations]
    if is_purged:
        # An interrupted or restricted erasure has no purge yet. An earlier release recorded none if it needed none.
        purged = [note.id for note in requests]
        # A row that the published table refused to give up has left it only since the last check.
        purged += [
            f"{erasure.id}:{now}"
            for erasure in erasures
            if any(holder.remedy == receipt.PUBLISHED_REMEDY for holder in erasure.held)
        ]
        erased.record_purge(owner, purged, "", now=now)
    digests = frozenset(digest for erasure in erasures for digest in erasure.digests)
    quoted = frozenset(text for note in requests for text in KeyDigests.load(owner, note.content).quoted)
    if len(requests) < len(erasures) and any(erasure.checked_at is None for erasure in erasures):
        # Earlier releases left the warnings in run reports.
        redaction.redact(log, quoted)
    # The new rows of a key that has come back would match forever, and another topic's digests never match.
    absent = digests - _find_present(log, KeyDigests(digests)) if owner.uuid == log.uuid else frozenset()
    at = max(erasure.at for erasure in erasures)
    search = receipt.Search(
        target=KeyDigests(absent, quoted),
        at=at,
        purged_at=max([at, *erased.read_purge_times(owner, operations)]),
        is_partial=absent != digests,
    )
    return [*receipt.find_places(log, search, now=now).held, *export_registry.erase_keys(log, absent).held]


def _find_present(log: TopicLog, target: KeyDigests) -> set[str]:
    """Return the digests of the keys that the topic's tables have again."""
    parts = [tables.read(log.spark, table).select("key") for table in list_data_tables(log).values()]
    rows = frames.union_all(parts).filter(target.build_match_sql(log))
    with tables.translate_errors(log.name):
        return {
            row[0] for row in rows.selectExpr(erased.build_key_digest_sql(log.uuid, log.types.key)).distinct().collect()
        }
