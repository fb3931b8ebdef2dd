"""Withdraw and reinstate source ledger entries when a restore removes or brings back their records.

Withdrawn entries are stored in partition -1, segment -4. Their ``lives`` field lists the [first, end) epoch ranges
during which they were in the log. A snapshot contains an entry's records if, in each partition, it ends at or after
them and its last record belongs to one of those epochs.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.log import ledger
from lakelog.log.tokens import TOKEN_PARTITION, compute_expiry_cutoff, read_token_rows
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT, build_control_row, open_log
from lakelog.model.names import format_sql_list
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.statement import small_statement

# Partition to (first offset rolled back, snapshot end offset, epoch of the snapshot's last record if known).
RestorePoints = Mapping[int, tuple[int, int, int | None]]
# A row of the token partition, and its parsed content.
StoredRow = tuple[Mapping[str, Any], Mapping[str, Any]]


class LedgerChanges(NamedTuple):
    """The rows to delete, as (segment, offset, batch ID) because rows can share an offset, and the rows to write."""

    deleted: list[tuple[int, int, str]]
    written: list[tuple[Any, ...]]

    def list_forgotten(self, rows: Sequence[StoredRow]) -> list[StoredRow]:
        """Select the entries that their sources will no longer find."""
        deleted = set(self.deleted)
        returning = {_get_input(json.loads(row[-1])) for row in self.written if row[1] != WITHDRAWN_SEGMENT}
        return [
            (row, content)
            for row, content in rows
            if content["type"] == ledger.ROW_TYPE
            and _get_place(row) in deleted
            and _get_input(content) not in returning
        ]


class WithdrawnFiles(NamedTuple):
    """The withdrawn files that were neither loaded again nor reverted, and the entries of the loaded files."""

    pending: list[StoredRow]
    loaded: list[StoredRow]


def read_withdrawn_files(log: TopicLog) -> WithdrawnFiles:
    """Compare the withdrawn files with the ledger, which is read only if there are any."""
    removed = [item for item in read_token_rows(log, f"segment = {WITHDRAWN_SEGMENT}") if ledger.is_file_entry(item[1])]
    if not removed:
        return WithdrawnFiles([], [])
    segments = format_sql_list({content["segment"] for _, content in removed})
    active = [item for item in read_token_rows(log, f"segment IN ({segments})") if ledger.is_file_entry(item[1])]
    keys = {(content["source"], ledger.get_key(content)) for _, content in active}
    epochs = {
        (content["source"], content["content"]): row["epoch"]
        for row, content in sorted(active, key=lambda item: item[0]["epoch"])
    }
    newest = {(item[1]["source"], ledger.get_key(item[1])): item for item in sorted(removed, key=get_epoch)}
    pending: list[StoredRow] = [
        (row, content)
        for key, (row, content) in newest.items()
        if key not in keys and not content.get("skipped")
        # The file may have come back under another name.
        if epochs.get((content["source"], content["content"]), -1) < get_epoch((row, content))
    ]
    return WithdrawnFiles(pending, [item for item in active if not item[1].get("reverted")])


def read_withdrawn_rows(log: TopicLog, version: int) -> list[StoredRow]:
    """Read the withdrawn entries of all sources in one version of the log."""
    rows = open_log(log, version).select(
        "SELECT segment, `offset`, epoch, batch, control, unix_millis(appended_at) AS ms FROM t"  # noqa: S608
        f" WHERE `partition` = {TOKEN_PARTITION} AND control IS NOT NULL AND segment = {WITHDRAWN_SEGMENT}"
    )
    return [(row, json.loads(row["control"])) for row in rows]


def get_epoch(stored: StoredRow) -> int:
    """Return the epoch that started when an entry was withdrawn."""
    return int(stored[1]["lives"][-1][1])


def to_entry(content: Mapping[str, Any]) -> dict[str, Any]:
    """Return a withdrawn entry without the fields that only such entries have."""
    return {name: value for name, value in content.items() if name not in ("segment", "path")}


def read_resume_states(log: TopicLog, source: str) -> list[Mapping[str, Any]]:
    """Read the resume state of a source's withdrawn entries."""
    return [entry["more"] for entry in read_withdrawn_entries(log, source)]


def read_withdrawn_entries(log: TopicLog, source: str) -> list[Mapping[str, Any]]:
    """Read a source's withdrawn entries."""
    rows = read_token_rows(log, f"segment = {WITHDRAWN_SEGMENT}")
    return [content for _, content in rows if content["type"] == ledger.ROW_TYPE and content["source"] == source]


def describe_orphaned_tokens(log: TopicLog, spans: Mapping[int, tuple[int, int]], *, now: int) -> list[str]:
    """Describe the tokens and ledger entries whose records are missing from the log.

    Args:
        spans: For each partition, an uncleaned offset range in which records are missing.
        now: The current time in milliseconds. Expired tokens are omitted.

    Cost: reads the tokens, the ledger and the log's offsets within ``spans``. None if ``spans`` is empty.
    """
    if not spans:
        return []
    table = tables.read(log.spark, log.table)
    in_spans = F.lit(False)
    for index, (first, end) in sorted(spans.items()):
        in_spans |= (F.col("partition") == index) & F.col("offset").between(first, end - 1)
    token_rows = table.filter((F.col("partition") == TOKEN_PARTITION) & (F.col("segment") >= 0))
    token_rows = token_rows.select("batch", "control", F.unix_millis("appended_at").alias("ms"))
    records = table.filter(in_spans & F.col("control").isNull()).groupBy("partition", "batch").count()
    with tables.translate_errors(log.table), small_statement(log.spark):
        parsed = [(row, json.loads(row["control"])) for row in token_rows.collect()]
        counts = {(row["partition"], row["batch"]): row["count"] for row in records.collect()}
    orphaned = {
        _describe_token(content)
        for row, content in parsed
        if content["type"] == ledger.ROW_TYPE or row["ms"] > compute_expiry_cutoff(log, now)
        if _has_missing_records(row["batch"], content["offsets"], spans, counts)
    }
    return sorted(orphaned)


def _has_missing_records(
    batch: str,
    offsets: Mapping[str, Sequence[int]],
    spans: Mapping[int, tuple[int, int]],
    counts: Mapping[tuple[int, str], int],
) -> bool:
    """Return whether a batch has fewer records within ``spans`` than its ``offsets`` imply."""
    for partition, (low, high) in offsets.items():
        first, end = spans.get(int(partition), (0, 0))
        if min(high, end) - max(low, first) > counts.get((int(partition), batch), 0):
            return True
    return False


def _describe_token(content: Mapping[str, Any]) -> str:
    """Describe a token or ledger entry for a message."""
    if content["type"] == ledger.ROW_TYPE:
        return f"{content['name']} of the source {content['source']}"
    return f"the token {content['token']}"


def compute_ledger_changes(
    rows: Sequence[StoredRow], points: RestorePoints, new_epoch: int, directories: Mapping[str, str] | None = None
) -> LedgerChanges:
    """Plan the changes to the tokens and the ledger of a restore that starts ``new_epoch``.

    Tokens of removed records are deleted, so their batches can be appended again. A withdrawn file gets its ``path``
    if ``directories`` has that of its source.
    """
    to_delete = set()
    to_write = []
    active = set()
    for row, content in rows:
        if row["segment"] == WITHDRAWN_SEGMENT:
            continue
        if not _is_rolled_back(content["offsets"], points):
            active.add((row["segment"], content["digest"]))
            continue
        to_delete.add(_get_place(row))
        if content["type"] == ledger.ROW_TYPE:
            to_write.append(_withdraw(row, content, new_epoch, directories or {}))
    for row, content in rows:
        if (
            row["segment"] != WITHDRAWN_SEGMENT
            or (content["segment"], content["digest"]) in active
            or not _is_in_snapshot(content, points)
        ):
            continue
        active.add((content["segment"], content["digest"]))
        to_write.append(_build_row(content["segment"], row, new_epoch, to_entry(content)))
    return LedgerChanges(sorted(to_delete), to_write)


def compute_ledger_return(
    rows: Sequence[StoredRow],
    earlier: Sequence[StoredRow],
    ends: Mapping[int, int],
    *,
    earlier_epoch: int,
    new_epoch: int,
    directories: Mapping[str, str],
) -> LedgerChanges:
    """Plan the changes that give the log the tokens and the ledger of an ``earlier`` version, up to offsets ``ends``.

    Rows without offsets stay, so a file that was reverted since stays out, unless ``earlier`` has its entry.
    """
    points = {index: (end, end, None) for index, end in ends.items()}
    known = [
        (row, content)
        for row, content in earlier
        if content["offsets"] or content["type"] == ledger.ROW_TYPE
        if row["segment"] == WITHDRAWN_SEGMENT or not _is_rolled_back(content["offsets"], points)
    ]
    inputs = {_get_input(content) for _, content in known if content["type"] == ledger.ROW_TYPE}
    wanted = {_identify(*item): item for item in known if item[0]["segment"] != WITHDRAWN_SEGMENT}
    leaving = [
        (row, content)
        for row, content in rows
        if _identify(row, content) not in wanted and (content["offsets"] or _get_input(content) in inputs)
    ]
    deleted = {_get_place(row) for row, _ in leaving}
    staying = {_identify(row, content) for row, content in rows if _get_place(row) not in deleted}
    written = [_withdraw(row, content, new_epoch, directories) for row, content in leaving if _has_lives(content)]
    for row, content in (item for identity, item in wanted.items() if identity not in staying):
        if _has_lives(content):
            written.append(_build_row(row["segment"], row, new_epoch, _end_life(row, content, earlier_epoch + 1)))
        else:
            written.append(_build_row(row["segment"], row, row["epoch"], content))
    return LedgerChanges(sorted(deleted), written)


def _get_place(row: Mapping[str, Any]) -> tuple[int, int, str]:
    return int(row["segment"]), int(row["offset"]), str(row["batch"])


def _get_input(content: Mapping[str, Any]) -> tuple[Any, ...]:
    return tuple(content.get(name) for name in ("source", "name", "revision", "content"))


def _identify(row: Mapping[str, Any], content: Mapping[str, Any]) -> tuple[Any, ...]:
    """Return what a row keeps when it is withdrawn and reinstated."""
    return *_get_place(row), json.dumps({**content, "lives": None, "taken": None}, sort_keys=True)


def _has_lives(content: Mapping[str, Any]) -> bool:
    """Return whether a row is a ledger entry that comes and goes with its records."""
    return bool(content["type"] == ledger.ROW_TYPE and content["offsets"])


def _end_life(row: Mapping[str, Any], content: Mapping[str, Any], epoch: int) -> dict[str, Any]:
    return {"taken": row["ms"], **content, "lives": [*content.get("lives", []), [row["epoch"], epoch]]}


def _withdraw(
    row: Mapping[str, Any], content: Mapping[str, Any], epoch: int, directories: Mapping[str, str]
) -> tuple[Any, ...]:
    withdrawn = {**_end_life(row, content, epoch), "segment": row["segment"]}
    if content.get("source") in directories:
        withdrawn["path"] = f"{directories[content['source']]}/{content['name']}"
    return _build_row(WITHDRAWN_SEGMENT, row, row["epoch"], withdrawn)


def _is_rolled_back(offsets: Mapping[str, Sequence[int]], points: RestorePoints) -> bool:
    """Return whether the restore rolls back any of these offsets."""
    return any(span[1] > points[int(index)][0] for index, span in offsets.items() if int(index) in points)


def _is_in_snapshot(entry: Mapping[str, Any], points: RestorePoints) -> bool:
    """Return whether the snapshot contains an entry's records."""
    for index, (_, end) in entry["offsets"].items():
        _, stop, epoch = points.get(int(index), (0, 0, None))
        if epoch is None or end > stop or not any(first <= epoch < last for first, last in entry["lives"]):
            return False
    return bool(entry["offsets"])


def _build_row(segment: int, row: Mapping[str, Any], epoch: int, content: Mapping[str, Any]) -> tuple[Any, ...]:
    return build_control_row(TOKEN_PARTITION, segment, row["offset"], epoch, content, row["batch"])
