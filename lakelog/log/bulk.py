"""Resumable bulk loads: write a large ordered input in chunks, exactly once across restarts (KIP-27).

Each chunk has a token built from the input's identity and the index of its first record, and expects to start where the
previous chunk ended. A restarted load finds the committed chunks by their tokens and resumes after them, even with a
different chunk size. It fails if another writer appended in between or the tokens have expired.
"""

from __future__ import annotations

import math
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, Conflict, FencedEpoch, InvalidRequest, Refused, join_sentences
from lakelog.ingest.identity import InputIdentity
from lakelog.ingest.request import Request
from lakelog.ingest.staging import spark as staging
from lakelog.ingest.staging.spark import Batch
from lakelog.log import bronze
from lakelog.log.append import Gate, append_under_lock
from lakelog.log.append_conditions import require_same_settings
from lakelog.log.tokens import ChunkToken, TokenAlreadyCommitted, compute_expiry_cutoff, read_chunk_tokens
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.arguments import is_text, validate_int
from lakelog.model.expected_offsets import ExpectedEnd
from lakelog.model.results import Loaded
from lakelog.model.row_rules import RowRules
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Leaves room for the record index in a chunk token, which is limited to 1024 bytes.
MAX_IDENTITY_BYTES = 1000
# Each chunk scans the cached rows twice. With more chunks than this, they scan a cached section of the input instead.
MAX_CHUNKS_PER_CACHE = 16


def load(
    log: TopicLog,
    name: str,
    request: Request,
    *,
    identity: str | InputIdentity,
    chunk: int,
    now: int,
    on_progress: Callable[[int, int], None],
    problems: int = 20,
    gate: Gate | None = None,
    check_batch: Callable[[Batch], Mapping[str, int]] = lambda batch: {},
    require_current: Callable[[LogEnd], None] | None = None,
) -> Loaded:
    """Write a request in chunks, skipping records that an earlier run committed.

    See `Topic.load` for the other arguments and errors.

    Args:
        request: The records, in the same order on every run.
        problems: Maximum number of invalid records to list in an error.
        gate: A quality gate, which accepts or rejects the entire request.
        check_batch: Returns further warnings for the staged request, or rejects it.
        require_current: Stops the load before a chunk if its checks are outdated. See `AppendConditions`.

    Raises:
        Refused: The load's tokens expired (LOAD_EXPIRED) or belong to a different input (LOAD_DIFFERS), or the files
            changed while being read (SOURCE_CHANGED). Nothing was written.
    """
    validate_int("chunk", chunk, least=1, needed=True)
    validate_int("problems", problems, least=1, needed=True)
    load_id = identity.text if isinstance(identity, InputIdentity) else identity
    if not is_text(load_id) or not 1 <= len(load_id.encode()) <= MAX_IDENTITY_BYTES:
        raise InvalidRequest(
            f"The identity of a bulk load must be a string of 1 to {MAX_IDENTITY_BYTES} bytes, got {load_id!r:.100}."
        )
    cached_request = replace(request, repeatable=False)

    def stage(rules: RowRules | None, assume: bool) -> Batch:
        with tables.translate_errors(name), tables.translate_input_errors():
            return staging.stage_request(log, cached_request, now, listed=problems, rules=rules, assume=assume)

    batch = stage(None, False) if gate is None else gate.staged(stage)
    if isinstance(identity, InputIdentity):
        identity.require_unchanged()
    warnings = {**check_batch(batch), **batch.warnings}
    # Capture the epoch first: the resume position is valid only within it.
    initial_end = read_log_end(log)
    if gate is not None:
        gate.admit(batch, token=None, end=initial_end)
    if batch.conditional and log.config.flag("check.expected.offsets"):
        raise InvalidRequest(
            f"The input has {format_count(batch.conditional, 'record')} with an expected offset, but a bulk load sets"
            " expected offsets itself.",
            effect=NOTHING_WRITTEN,
            fix="Remove the expected offsets, or"
            f" {choose_hint('use append() instead of load()', 'append without --bulk')}.",
        )
    finished = _read_load_progress(log, name, load_id, batch.records, now)
    done = finished.records
    skipped = finished.chunks
    count = finished.chunks
    spans = finished.spans
    end = None
    version = None
    chunks = math.ceil((batch.records - done) / chunk)
    section = batch
    section_end = batch.records if chunks <= MAX_CHUNKS_PER_CACHE else 0
    while done < batch.records:
        chunk_end = min(done + chunk, batch.records)
        if chunk_end > section_end:
            section_end = done + chunk * math.isqrt(chunks)
            section = replace(batch, rows=frames.checkpoint_lazily(_select_records(batch, done, section_end)))
        part = _slice_batch(section, done, chunk_end, now)
        captured = end or read_log_end(log, known=initial_end)
        if captured.epoch != initial_end.epoch:
            raise FencedEpoch(
                f"{name}: the log was restored during the load (expected epoch {initial_end.epoch}, found"
                f" {captured.epoch}), which may have removed some chunks. Run the load again to resume after the"
                " remaining chunks.",
                expected=initial_end.epoch,
                actual=captured.epoch,
            )
        expected = {
            index: ExpectedEnd(index, spans[index][1], spans[index][1]) for index in part.shares if index in spans
        }
        conditions = bronze.AppendConditions(
            expectations=expected, token=ChunkToken.of(load_id, done), require_current=require_current
        )
        try:
            # Unless the log end was tracked through commit files, a settings change could have gone unnoticed.
            if end is None or end.file is None:
                require_same_settings(log)
            version, assignments, end = append_under_lock(
                log, part, batch_id=uuid.uuid4().hex, now=now, conditions=conditions, captured=captured
            )
            written = part.records
            chunk_spans = {index: (assignment.start, assignment.end) for index, assignment in assignments.items()}
        except TokenAlreadyCommitted as known:
            # Another process is running the same load, possibly with a different chunk size.
            written = known.answer["records"]
            chunk_spans = known.answer["offsets"]
            end = None
        except Conflict as conflict:
            if not done:
                raise
            raise _add_progress_to_conflict(conflict, done, batch.records) from conflict
        done = done + written
        count = count + 1
        spans = _extend_spans(spans, chunk_spans)
        on_progress(done, batch.records)
    offsets = dict(sorted(spans.items()))
    return Loaded(name, offsets, batch.records, count, skipped, load_id, version, warnings=warnings)


@dataclass(frozen=True)
class LoadProgress:
    """The committed prefix of a load: record count, chunk count and (first, end) offsets by partition."""

    records: int
    chunks: int
    spans: dict[int, tuple[int, int]]


def _read_load_progress(log: TopicLog, name: str, identity: str, records: int, now: int) -> LoadProgress:
    """Read how much of a load is committed, checking that its chunks are contiguous.

    Raises:
        Refused: A token has expired or is missing, or the log has more records of the load than the input does.
    """
    done = 0
    spans = dict[int, tuple[int, int]]()
    rows = read_chunk_tokens(log, identity)
    committed = sum(row.records for row in rows)
    if committed > records:
        raise Refused(
            f"{name}: the log has {format_count(committed, 'record')} from bulk load {identity}, but this input has"
            f" only {records:,}, so it is a different input.",
            effect=NOTHING_WRITTEN,
            fix="Give it its own identity.",
            name="LOAD_DIFFERS",
            expected=committed,
            actual=records,
        )
    for row in rows:
        if row.content["first"] != done or row.appended_ms <= compute_expiry_cutoff(log, now):
            raise Refused(
                f"{name}: {committed:,} of {records:,} records of bulk load {identity} are in the log, but its tokens"
                " have expired.",
                effect=NOTHING_WRITTEN,
                fix="To resume, increase producer.id.expiration.ms and run the load again. To write the entire input"
                " again, give it a new identity.",
                name="LOAD_EXPIRED",
                expected=done,
                actual=committed,
            )
        done = done + row.records
        spans = _extend_spans(spans, row.offsets)
    return LoadProgress(done, len(rows), spans)


def _add_progress_to_conflict(conflict: Conflict, done: int, records: int) -> Conflict:
    """Reword a chunk's conflict to report that earlier chunks are committed."""
    effect = "This chunk was not written." if conflict.effect else ""
    cause = join_sentences(conflict.problem, effect, conflict.fix)
    message = f"{cause} {done:,} of {records:,} records are already in the log; running the load again resumes it."
    return Conflict(message, name=conflict.name, **conflict.details)


def _extend_spans(
    spans: Mapping[int, tuple[int, int]], chunk_spans: Mapping[int, tuple[int, int]]
) -> dict[int, tuple[int, int]]:
    """Extend a load's offset ranges with those of its next chunk."""
    return {**spans, **{index: (spans.get(index, span)[0], span[1]) for index, span in chunk_spans.items()}}


def _slice_batch(batch: Batch, first: int, end: int, now: int) -> Batch:
    """Return the records at positions ``first`` to ``end`` (exclusive) as a separate batch."""
    return staging.summarize_rows(_select_records(batch, first, end), now)


def _select_records(batch: Batch, first: int, end: int) -> DataFrame:
    """Return the rows at positions ``first`` to ``end`` (exclusive)."""
    return batch.with_positions().filter(F.col("record").between(first, end - 1)).drop("position", "record")
