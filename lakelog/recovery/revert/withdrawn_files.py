"""Revert files whose records a restore has already removed, so that their source does not load them again."""

from __future__ import annotations

import uuid
from collections.abc import Sequence

from lakelog.errors import InvalidRequest
from lakelog.log import ledger, state, withdrawn
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata.log_rows import any_of
from lakelog.metadata.tail import LogEnd
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.log_state import REVERT
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine
from lakelog.recovery.revert.target import MIN_PREFIX_LENGTH, is_named


def get_path(file: LedgerRow) -> str:
    """Return the path of a withdrawn file, or its name if that is all that is known."""
    return file.path or file.name


def choose(log: TopicLog, end: LogEnd, names: Sequence[str]) -> dict[str, list[LedgerRow]]:
    """Return the ledger entries for each name that refers to withdrawn files rather than to a load in the log.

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
        files = [item for item in pending if is_named(get_path(item), name) and item.withdrawal_epoch > newest]
        if len(files) > 1:
            listed = ", ".join(f"{get_path(item)} of load {item.batch[:SHORT_ID_LENGTH]}" for item in files[:10])
            raise InvalidRequest(
                f"{log.name}: {name} matches several files that a restore removed: {listed}.",
                effect="Nothing was changed.",
                fix="Give more of the path, or the id of the load.",
            )
        if files and files[0].dump:
            files = [item for item in pending if item.batch == files[0].batch]
        elif not files and len(name) >= MIN_PREFIX_LENGTH:
            files = [item for item in pending if item.batch.startswith(name)]
        if files:
            chosen[name] = files
    return chosen


def mark_reverted(log: TopicLog, end: LogEnd, files: Sequence[LedgerRow], *, now: int) -> bool:
    """Enter the files in the ledger as reverted. Return False if the log has changed since ``end``.

    The same commit starts an epoch at the log end, which fences a run that has planned to load them.
    """
    relabel_records(log, [(file.batch, get_path(file)) for file in files])
    rows = [ledger.mark_reverted(file.reinstate()).with_fields(unplaced=True).encode() for file in files]
    identity = uuid.uuid4().hex
    epoch = end.epoch + 1
    states = {
        index: tail.state.next(identity, epoch=epoch, epochs=(*tail.state.epochs, (epoch, tail.end)))
        for index, tail in end.tails.items()
    }
    return state.change_state(log, end, states, REVERT, now=now, more=rows, of_state=False) is not None


def relabel_records(log: TopicLog, inputs: Sequence[tuple[str, str | None]]) -> None:
    """Give removed records in the quarantine the reason REVERTED, so that a requeue of RESTORED leaves them out.

    Each of the ``inputs`` is the id of a load, with one of its files or None for all of it.
    """
    file = F.col("file")
    conditions = []
    for load, path in inputs:
        is_of_load = F.col("load") == load
        conditions.append(is_of_load if path is None else is_of_load & (file.isNull() | (file == path)))
    is_chosen = any_of(conditions)
    records = quarantine.read_rows(log).filter(is_chosen & (F.col("reason") == quarantine.RESTORED))
    quarantine.update_rows(
        log, records, "WHEN MATCHED THEN UPDATE SET t.reason = s.reason", reason=F.lit(quarantine.REVERTED)
    )
