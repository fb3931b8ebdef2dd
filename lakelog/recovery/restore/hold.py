"""Hold the input that a restore removed, so that the next run does not publish the bad rows again.

The restore marks the ledger entries that it withdraws, in the commit that truncates the log. The hold lasts until a
source has loaded something again, which it does only after a revert, a correction or an acceptance. The reads of a
database are not held, because it gives its current rows, and a streaming query does not read its batches again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from lakelog.log import ledger, withdrawn
from lakelog.log.loads import Appends
from lakelog.log.source_positions import KafkaOffsets, TableVersion
from lakelog.log.stored_rows import LEDGER_ROW_TYPE, LedgerRow, StoredRow, select_entries
from lakelog.log.tokens import encode_result, read_token_rows
from lakelog.log.truncation import Truncation
from lakelog.log.withdrawn import LedgerChanges
from lakelog.metadata import skipped_input
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT
from lakelog.metadata.tail import LogEnd
from lakelog.model.acceptance import Binding
from lakelog.model.input_settings import RESTORED_INPUT
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.names import format_sql_list
from lakelog.model.topic_log import TopicLog


def can_hold(entry: LedgerRow) -> bool:
    """Return whether a source would repeat the records of a ledger entry."""
    is_repeated = entry.is_file or isinstance(entry.position, (TableVersion, KafkaOffsets))
    return is_repeated and entry.records > 0 and not entry.is_skipped


def bind(log: TopicLog, epoch: int) -> Binding:
    """Return what ties an acceptance to the restore that started an epoch."""
    return Binding(f"{log.uuid} {epoch}")


def mark_held(
    changes: LedgerChanges, appends: Appends, end: LogEnd, cuts: Mapping[int, Truncation], epoch: int
) -> LedgerChanges:
    """Mark the entries that the restore which starts ``epoch`` withdraws. A table's entry names its versions."""
    files = {load.id: load.files for load in appends.list_loads()}
    mirrored = [entry.withdraw(epoch, None) for entry in list_mirrored(appends, end, cuts)]
    written: list[StoredRow] = []
    for row in [*changes.written, *mirrored]:
        if isinstance(row, LedgerRow) and row.is_withdrawn and can_hold(row):
            versions = files.get(row.batch, []) if isinstance(row.position, TableVersion) else []
            written.append(row.with_fields(held=versions))
        else:
            written.append(row)
    return changes._replace(written=written)


def list_mirrored(appends: Appends, end: LogEnd, cuts: Mapping[int, Truncation]) -> Iterator[LedgerRow]:
    """Describe the loads that a restore takes from a mirror, which has no ledger entries of its own.

    These entries have no offsets in the log, so no later restore reinstates them.
    """
    source = end.tails[0].state.mirror
    if source is None:
        return
    for load in appends.list_loads():
        if all(last <= cuts[index].leave for index, (_, last) in load.offsets.items()):
            continue
        starts = {index: first for index, (first, _) in load.offsets.items()}
        ends = {index: last for index, (_, last) in load.offsets.items()}
        digest = hashlib.sha256(f"{source}\n{load.id}".encode()).hexdigest()
        content = {
            "type": LEDGER_ROW_TYPE,
            "source": source,
            "name": load.id,
            "digest": digest,
            "size": 0,
            "content": "",
            "modified": 0,
            "more": KafkaOffsets(ends=ends, starts=starts, last={}, caught_up_ms=None).encode(),
            **encode_result({}, load.records),
        }
        first = appends.batches[load.id][0]
        segment = ledger.compute_source_segment(source)
        yield LedgerRow(segment, int(digest[:16], 16) >> 1, first.epoch, load.id, first.appended_ms, content)


@dataclass(frozen=True)
class Hold:
    """The input that restores have removed.

    Attributes:
        unread: Its entries that no source has read again, oldest first, including reverted versions and offsets.
        entries: Those that have input which is not reverted.
        binding: What an acceptance is tied to.
        is_over: A source has loaded something since the last of those restores.
    """

    unread: list[LedgerRow]
    entries: list[LedgerRow]
    binding: Binding
    is_over: bool

    @property
    def id(self) -> str:
        """The id that accepts the input."""
        return self.binding.build_id(RESTORED_INPUT)

    def is_in_force(self, log: TopicLog) -> bool:
        """Return whether loads have to wait for a decision, unless a source has a correction."""
        return bool(self.entries) and not self.is_over and self.id not in log.accepted


def list_names(entry: LedgerRow) -> list[str]:
    """Return the names under which a revert takes the input of a held entry."""
    if entry.is_file:
        return [entry.name]
    return list(entry.held_versions or [entry.batch[:SHORT_ID_LENGTH]])


def read_hold(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> Hold | None:
    """Return the held input, or None if there is none.

    Cost: nothing in the log's first epoch. Otherwise one metadata query, and another after a restore.
    """
    if not end.epoch:
        return None
    removed = select_entries(read_token_rows(log, f"segment = {WITHDRAWN_SEGMENT}"))
    segments = {entry.reinstate().segment for entry in removed if entry.is_held}
    if not segments:
        return None
    active = select_entries(read_token_rows(log, f"segment IN ({format_sql_list(segments)})"))
    unread = [entry for entry in withdrawn.select_pending_files(removed, active) if entry.is_held]
    unread += _select_unread_positions(removed, active, end)
    if not unread:
        return None
    unread.sort(key=_get_place)
    skipped = skipped_input.read_all(properties)
    entries = [entry for entry in unread if not skipped.get(entry.source, {}).keys() >= set(list_names(entry))]
    epoch = max(entry.withdrawal_epoch for entry in entries or unread)
    return Hold(unread, entries, bind(log, epoch), _has_loaded_since(epoch, active, end))


def _get_place(entry: LedgerRow) -> tuple[int, int, int, str]:
    """Order entries as they were loaded. Loads can share a time, and the files of a load share its offsets."""
    last_offset = max((span.end for span in entry.spans.values()), default=0)
    return entry.taken_ms, last_offset, sum(_list_ends(entry).values()), entry.name


def _select_unread_positions(removed: list[LedgerRow], active: list[LedgerRow], end: LogEnd) -> list[LedgerRow]:
    """Select the held versions and offsets that lie beyond their source's position, each from its last removal."""
    reached = {(end.tails[0].state.mirror, index): offset for index, offset in end.ends().items()}
    for entry in active:
        for part, position in _list_ends(entry).items():
            reached[entry.source, part] = max(position, reached.get((entry.source, part), 0))
    unread = {}
    for entry in sorted(removed, key=lambda entry: entry.withdrawal_epoch):
        ends = _list_ends(entry).items()
        if entry.is_held and any(position > reached.get((entry.source, part), 0) for part, position in ends):
            unread[entry.source, entry.key] = entry
    return list(unread.values())


def _list_ends(entry: LedgerRow) -> Mapping[int, int]:
    """Return the next offset of each Kafka partition, or a table's next version as that of partition 0."""
    position = entry.position
    if isinstance(position, TableVersion):
        return {0: position.version + 1}
    return position.ends if isinstance(position, KafkaOffsets) else {}


def _has_loaded_since(epoch: int, active: list[LedgerRow], end: LogEnd) -> bool:
    if end.tails[0].state.mirror is not None:
        return any(tail.end and tail.state.epoch_at(tail.end - 1) >= epoch for tail in end.tails.values())
    # An entry with earlier lives was brought back by a restore, and not loaded.
    return any(entry.epoch >= epoch and entry.records and not entry.lives for entry in active)
