"""Revert files whose records a restore has already removed, so that their source does not load them again."""

from __future__ import annotations

import uuid
from collections.abc import Sequence

from lakelog.errors import InvalidRequest
from lakelog.log import ledger, state, withdrawn
from lakelog.log.loads import Appends
from lakelog.log.tokens import TOKEN_PARTITION
from lakelog.log.withdrawn import StoredRow
from lakelog.maintenance.revert.target import MIN_PREFIX_LENGTH, is_named
from lakelog.metadata.log_rows import any_of, build_control_row
from lakelog.metadata.tail import LogEnd
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.log_state import REVERT
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine


def get_path(stored: StoredRow) -> str:
    """Return the path of a withdrawn file, or its name if that is all that is known."""
    return str(stored[1].get("path", stored[1]["name"]))


def choose(log: TopicLog, end: LogEnd, names: Sequence[str]) -> dict[str, list[StoredRow]]:
    """Return the withdrawn entries for each name that means such files, and no load in the log.

    Raises:
        InvalidRequest: A name matches several files.
    """
    pending = withdrawn.read_withdrawn_files(log).pending if end.epoch else []
    if not pending:
        return {}
    appends = Appends(log, end.version)
    epochs = [(path, appends.batches[load.id][0].epoch) for load in appends.list_loads() for path in load.files]
    chosen = {}
    for name in names:
        # A name means the newest file that had it.
        newest = max((epoch for path, epoch in epochs if is_named(path, name)), default=-1)
        files = [item for item in pending if is_named(get_path(item), name) and withdrawn.get_epoch(item) > newest]
        if len(files) > 1:
            listed = ", ".join(f"{get_path(item)} of load {item[0]['batch'][:SHORT_ID_LENGTH]}" for item in files[:10])
            raise InvalidRequest(
                f"{log.name}: {name} matches several files that a restore removed: {listed}.",
                effect="Nothing was changed.",
                fix="Give more of the path, or the id of the load.",
            )
        if files and files[0][1].get("dump"):
            files = [item for item in pending if item[0]["batch"] == files[0][0]["batch"]]
        elif not files and len(name) >= MIN_PREFIX_LENGTH:
            files = [item for item in pending if item[0]["batch"].startswith(name)]
        if files:
            chosen[name] = files
    return chosen


def mark_reverted(log: TopicLog, end: LogEnd, files: Sequence[StoredRow], *, now: int) -> bool:
    """Enter the files in the ledger as reverted. Return False if the log has changed since ``end``.

    The same commit starts an epoch at the log end, which fences a run that has planned to load them.
    """
    _relabel_records(log, files)
    rows = []
    for row, content in files:
        marked = ledger.mark_reverted(withdrawn.to_entry(content), row["ms"]) | {"unplaced": True}
        rows.append(
            build_control_row(TOKEN_PARTITION, content["segment"], row["offset"], row["epoch"], marked, row["batch"])
        )
    identity = uuid.uuid4().hex
    epoch = end.epoch + 1
    states = {
        index: tail.state.next(identity, epoch=epoch, epochs=(*tail.state.epochs, (epoch, tail.end)))
        for index, tail in end.tails.items()
    }
    return state.change_state(log, end, states, REVERT, now=now, more=rows, of_state=False) is not None


def _relabel_records(log: TopicLog, files: Sequence[StoredRow]) -> None:
    """Give the files' records in the quarantine the reason REVERTED, so that a requeue of RESTORED leaves them out."""
    file = F.col("file")
    is_chosen = any_of(
        [(F.col("load") == item[0]["batch"]) & (file.isNull() | (file == get_path(item))) for item in files]
    )
    records = quarantine.read_rows(log).filter(is_chosen & (F.col("reason") == quarantine.RESTORED))
    quarantine.update_rows(
        log, records, "WHEN MATCHED THEN UPDATE SET t.reason = s.reason", reason=F.lit(quarantine.REVERTED)
    )
