"""Find the waiting files that an earlier attempt has loaded, and that were then taken back, as after a preview."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.backfill.load_order import match_entries
from lakelog.backfill.lost_input import LostInput
from lakelog.log import ledger
from lakelog.log.loads import Appends
from lakelog.model.topic_log import TopicLog


def list_taken_back(log: TopicLog, lost: LostInput, own_ends: Sequence[int] = ()) -> list[str]:
    """List the files in a log that neither the live topic nor a source has, or their load if that has no others.

    ``own_ends`` are the offsets at which the attempts began.
    """
    entries = [entry for listed in lost.loaded.values() for entry in listed]
    known = {revision.content for entry in entries for revision in (*entry.earlier, entry)}
    present = {identity: item.files for source, item in lost.remainders for identity in source.identities}
    starts = dict(enumerate(own_ends))
    appends = Appends(log)
    names = []
    for load in appends.list_loads():
        if load.reverted or any(first < starts.get(index, 0) for index, (first, _) in load.offsets.items()):
            continue
        files = [ledger.to_entry(row) for row in appends.get_entries(load.id) if row.is_file]
        previewed = [entry for entry in files if entry.content not in known and not entry.reverted]
        if previewed:
            found = match_entries(present.get(str(load.source)) or (), previewed)
            kept = {entry.content for entry in found.values()}
            gone = [entry.name for entry in previewed if entry.content not in kept]
            names += [load.id] if len(gone) == len(files) else gone
    return names
