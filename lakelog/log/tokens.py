"""Idempotency tokens: a batch with a token is written at most once, however often it is retried.

The token row commits with its batch and stores the append's result. It lives in partition -1, segment hash mod 16, so
only tokens in the same segment conflict. Its offset is the token's 63-bit hash, which lets lookups use data skipping.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from lakelog.errors import InvalidRequest
from lakelog.log import stored_rows
from lakelog.log.stored_rows import ROW_COLUMNS, StoredRow, decode_row
from lakelog.metadata.log_rows import open_log
from lakelog.model.arguments import is_text
from lakelog.model.names import format_sql_list
from lakelog.model.topic_log import TopicLog
from lakelog.storage.errors import GUARD_FAILED
from lakelog.storage.markers import build_assertion_sql

TOKEN_PARTITION = stored_rows.TOKEN_PARTITION
TOKEN_SEGMENTS = 16
# Row types of a `QuarantineMarker`: committed with its batch, or written instead of it to fence it.
MARKER_TYPES = QUARANTINED, VOID = "aside", "void"
IS_UNUSED = build_assertion_sql("count(*) = 0", GUARD_FAILED)


@dataclass(frozen=True)
class Token:
    """A producer-supplied idempotency token."""

    text: str

    def __post_init__(self) -> None:
        if not is_text(self.text) or not 1 <= len(self.text.encode()) <= 1024:
            raise InvalidRequest(f"A token must be a string of 1 to 1024 bytes, got {self.text!r:.100}.")

    @property
    def digest(self) -> str:
        """The token's SHA-256 digest in hexadecimal, which is safe to embed in SQL."""
        return _compute_digest(self.text)

    @property
    def hash(self) -> int:
        """The offset of the token row: the first 63 bits of the digest."""
        return _digest_to_offset(self.digest)

    @property
    def more(self) -> dict[str, Any]:
        """Extra fields to store in the token row."""
        return {}

    @property
    def positioned_source(self) -> str | None:
        """The source whose position the token stores, if any. Maintenance deletes such rows once they are old."""
        return None

    @property
    def segment(self) -> int:
        """The segment that stores the token row."""
        return self.hash % TOKEN_SEGMENTS

    def guard(self, rows: str, log: TopicLog, now: int) -> str:
        """Build the SQL assertion that the log view ``rows`` has no use of this token.

        It raises an error if there is one. Were it merely false, Delta would skip the commit and report success.
        """
        segment = f"partition = {TOKEN_PARTITION} AND segment = {self.segment}"
        return f"(SELECT {IS_UNUSED} FROM {rows} WHERE {segment} AND {self._match_uses(log, now)})"

    def _match_uses(self, log: TopicLog, now: int) -> str:
        """Build the SQL condition for the rows of the token's segment that block an append: its unexpired ones."""
        is_unexpired = f"unix_millis(appended_at) > {compute_expiry_cutoff(log, now)}"
        return f"{match_digests([self.digest], [self.hash])} AND {is_unexpired}"

    def rows(
        self, batch: str, epoch: int, offsets: Mapping[int, tuple[int, int]], records: int, ends: Mapping[int, int]
    ) -> list[tuple[Any, ...]]:
        """Build the control rows that store the append's result. ``ends`` are the log ends before the append."""
        content = {
            **self.more,
            "type": "token",
            "token": self.text,
            "digest": self.digest,
            **encode_result(offsets, records),
        }
        return [(TOKEN_PARTITION, self.segment, self.hash, True, epoch, batch, json.dumps(content, sort_keys=True))]

    def forgotten(self, log: TopicLog, now: int) -> int | None:
        """Return the time in milliseconds up to which uses of this token have expired, or None if none do."""
        return compute_expiry_cutoff(log, now)

    @property
    def knows_input(self) -> bool:
        """Whether the token is derived from the input, so that both must come from the same read."""
        return False

    def bind(self, log: TopicLog) -> Token:
        """Return the token to commit to a log with this configuration."""
        return self

    def require_unchanged(self) -> None:
        """Check, after reading and before writing, that the input is unchanged. Does nothing for a plain token."""

    def remembered(self, log: TopicLog, now: int) -> dict[str, Any] | None:
        """Return the original result (``batch``, ``records``, ``offsets``), or None if unknown or expired."""
        for row in read_rows_at(log, self.hash):
            if row.digest == self.digest and row.appended_ms > compute_expiry_cutoff(log, now):
                return {"batch": row.batch, "records": row.records, "offsets": row.offsets}
        return None


@dataclass(frozen=True)
class SyncToken(Token):
    """The token of a sync, whose records depend on the topic's rows at the time.

    Without records, it stores an empty range at the log end, so that a restore to an earlier offset forgets it.
    """

    def rows(
        self, batch: str, epoch: int, offsets: Mapping[int, tuple[int, int]], records: int, ends: Mapping[int, int]
    ) -> list[tuple[Any, ...]]:
        """Build the token's control row."""
        return super().rows(batch, epoch, offsets or {index: (end, end) for index, end in ends.items()}, records, ends)


def match_digests(digests: Collection[str], offsets: Collection[int]) -> str:
    """Build the SQL condition for the control rows with these digests. Their offsets allow data skipping."""
    listed = ", ".join(f"'{digest}'" for digest in digests)
    return f"offset IN ({format_sql_list(offsets)}) AND get_json_object(control, '$.digest') IN ({listed})"


def encode_result(offsets: Mapping[int, tuple[int, int]], records: int) -> dict[str, Any]:
    """Encode an append's result for a control row. A restore that truncates these offsets removes the row."""
    return {"records": records, "offsets": {str(index): list(span) for index, span in sorted(offsets.items())}}


def find_token_row(log: TopicLog, token: Token) -> StoredRow | None:
    """Return a token's newest row, even if expired, or None."""
    rows = [row for row in read_rows_at(log, token.hash) if row.digest == token.digest]
    return max(rows, key=lambda row: row.appended_ms, default=None)


@dataclass(frozen=True)
class ChunkToken(Token):
    """The token of a bulk load chunk. It uses the first record's index, so it is independent of chunk size.

    All tokens of a load share the hash of its ``identity``, so `read_chunk_tokens` finds them in one lookup.
    """

    identity: str = ""
    first: int = 0

    @classmethod
    def of(cls, identity: str, first: int) -> ChunkToken:
        """Create the token for the chunk of input ``identity`` that starts at record ``first``."""
        return cls(f"{identity}#{first}", identity, first)

    @property
    def hash(self) -> int:
        """The row offset shared by all chunks of the load."""
        return _digest_to_offset(_compute_digest(self.identity))

    @property
    def more(self) -> dict[str, Any]:
        """The fields that identify the load and the chunk's position in it."""
        return {"load": _compute_digest(self.identity), "first": self.first}


@dataclass(frozen=True)
class QuarantineMarker(Token):
    """A marker committed with a batch that had records quarantined, even if none were accepted.

    It never expires and survives restores and retention. Quarantined records whose batch has no marker therefore belong
    to an append that was interrupted or is still running. Writing a `void` row in the marker's position prevents that
    append from committing.
    """

    batch: str = ""

    @classmethod
    def of(cls, batch: str) -> QuarantineMarker:
        """Create the marker for a batch."""
        return cls(f"aside-{batch}", batch)

    def _match_uses(self, log: TopicLog, now: int) -> str:
        """Match the marker's rows of any age."""
        return match_digests([self.digest], [self.hash])

    def rows(
        self, batch: str, epoch: int, offsets: Mapping[int, tuple[int, int]], records: int, ends: Mapping[int, int]
    ) -> list[tuple[Any, ...]]:
        """Build the marker's control row. It has no offsets, so a restore keeps it."""
        return [self._row(QUARANTINED, epoch, batch, records)]

    def void(self, epoch: int) -> tuple[Any, ...]:
        """Build the control row that prevents the batch from committing."""
        return self._row(VOID, epoch, self.batch, 0)

    def _row(self, row_type: str, epoch: int, batch: str, records: int) -> tuple[Any, ...]:
        content = {"type": row_type, "digest": self.digest, **encode_result({}, records)}
        return (TOKEN_PARTITION, self.segment, self.hash, True, epoch, batch, json.dumps(content, sort_keys=True))

    def remembered(self, log: TopicLog, now: int) -> dict[str, Any] | None:
        """Return an empty result if a marker or void row exists, otherwise None."""
        return None if find_token_row(log, self) is None else {}


@dataclass(frozen=True)
class TokenWithMarker(Token):
    """A token combined with a quarantine marker. Neither may be in the log yet, and both are written."""

    token: Token
    mark: QuarantineMarker

    @classmethod
    def of(cls, token: Token, batch: str) -> TokenWithMarker:
        """Combine a token with the marker for its batch."""
        return cls(token.text, token, QuarantineMarker.of(batch))

    @property
    def segment(self) -> int:
        """The segment that stores the token row."""
        return self.token.segment

    @property
    def positioned_source(self) -> str | None:
        """The source whose position the token stores, if any."""
        return self.token.positioned_source

    def guard(self, rows: str, log: TopicLog, now: int) -> str:
        """Build the SQL assertion that the log has neither the token nor the marker."""
        return f"{self.token.guard(rows, log, now)} AND {self.mark.guard(rows, log, now)}"

    def rows(
        self, batch: str, epoch: int, offsets: Mapping[int, tuple[int, int]], records: int, ends: Mapping[int, int]
    ) -> list[tuple[Any, ...]]:
        """Build the control rows of the token and the marker."""
        return [row for token in (self.token, self.mark) for row in token.rows(batch, epoch, offsets, records, ends)]

    def remembered(self, log: TopicLog, now: int) -> dict[str, Any] | None:
        """Return the token's original result, or else the marker's."""
        result = self.token.remembered(log, now)
        return self.mark.remembered(log, now) if result is None else result


def find_marked_batches(log: TopicLog, batches: Collection[str]) -> set[str]:
    """Return the batches that were committed with a `QuarantineMarker`."""
    marks = {mark.digest: mark for mark in map(QuarantineMarker.of, batches)}
    if not marks:
        return set()
    segments = {mark.segment for mark in marks.values()}
    hashes = {mark.hash for mark in marks.values()}
    rows = read_token_rows(log, f"segment IN ({format_sql_list(segments)}) AND `offset` IN ({format_sql_list(hashes)})")
    committed = {row.digest for row in rows if row.type == QUARANTINED}
    return {mark.batch for digest, mark in marks.items() if digest in committed}


def has_token(log: TopicLog, batch: str) -> bool:
    """Return whether a batch was committed with a token (even an expired one) or a ledger entry."""
    rows = read_token_rows(log, f"segment BETWEEN 0 AND {2 * TOKEN_SEGMENTS - 1} AND batch = :batch", batch=batch)
    return any(row.type not in MARKER_TYPES for row in rows)


def read_chunk_tokens(log: TopicLog, identity: str) -> list[StoredRow]:
    """Read a bulk load's chunk tokens in record order, including expired ones."""
    load = _compute_digest(identity)
    return sorted(
        (row for row in read_rows_at(log, _digest_to_offset(load)) if row.bulk_load == load),
        key=lambda row: int(row.content["first"]),
    )


def read_rows_at(log: TopicLog, token_hash: int) -> list[StoredRow]:
    """Read the token rows with the given hash."""
    return read_token_rows(log, f"segment = {token_hash % TOKEN_SEGMENTS} AND `offset` = {token_hash}")


def _compute_digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _digest_to_offset(digest: str) -> int:
    return int(digest[:16], 16) >> 1


def compute_expiry_cutoff(log: TopicLog, now: int) -> int:
    """Return the time in milliseconds at or before which tokens have expired."""
    return now - log.config.number("producer.id.expiration.ms")


class TokenAlreadyCommitted(Exception):  # control flow, not an error
    """Signals that the token is already committed.

    ``answer`` is the original append's result. It is empty if the match was a quarantine marker, in which case another
    writer has taken over the batch.
    """

    def __init__(self, answer: dict[str, Any]) -> None:
        super().__init__("the token is already committed")
        self.answer = answer


def read_token_rows(log: TopicLog, condition: str, **strings: str) -> list[StoredRow]:
    """Read the matching rows of the token partition."""
    rows = open_log(log).select(
        f"SELECT {ROW_COLUMNS} FROM t"
        # With a filter on partition columns alone, Delta would run another job to total the table's files.
        f" WHERE `partition` = {TOKEN_PARTITION} AND control IS NOT NULL AND ({condition})",
        **strings,
    )
    return [decode_row(row) for row in rows]
