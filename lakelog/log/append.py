"""The steps of an append on the log: look up the token, capture the log end, stage, check quality, commit."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Protocol

from lakelog.errors import (
    NOTHING_WRITTEN,
    OUTCOME_UNKNOWN,
    Conflict,
    ExpectedOffsetMismatch,
    FencedEpoch,
    InvalidRequest,
    LakelogError,
    NotFound,
    Refused,
)
from lakelog.ingest.request import Request
from lakelog.ingest.sharing import FileIndex, MustSplit
from lakelog.ingest.staging import spark as staging
from lakelog.ingest.staging.spark import Batch
from lakelog.log import bronze, guard, tokens
from lakelog.log.append_conditions import require_same_settings
from lakelog.log.conditions import check_expected_offsets, compute_expected_ends
from lakelog.log.ledger import SourceToken
from lakelog.log.tokens import QuarantineMarker, Token, TokenAlreadyCommitted, TokenWithMarker
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import build_control_frame
from lakelog.metadata.tail import LogEnd, advance_log_end, read_log_end
from lakelog.model.arguments import validate_int, validate_offsets
from lakelog.model.expected_offsets import ExpectedEnd, combine_conditions, parse_expected_offsets
from lakelog.model.mirroring import require_mirror_source
from lakelog.model.results import Appended
from lakelog.model.retry import Attempts, raise_if_locked
from lakelog.model.row_rules import RowRules
from lakelog.model.segments import OffsetAssignment
from lakelog.model.topic_log import TopicLog
from lakelog.storage import catalog_files, commit_cache, tables
from lakelog.storage.deltars.reuse import forget_opened
from lakelog.storage.lock import table_lock
from lakelog.storage.lost_executors import is_lost

# Stages a request with optional rules. The flag defers the rejecting rules to the write (`staging.stage_request`).
Stage = Callable[[RowRules | None, bool], Batch]


class Gate(Protocol):
    """The quality checks of an append: row rules and a decision on the batch. `lakelog.quality` implements it."""

    log: TopicLog

    @property
    def rules(self) -> RowRules:
        """The row rules."""

    def staged(self, stage: Stage, *, assume: bool = True) -> Batch:
        """Stage the request with the rules, distinguishing broken rules from unreadable input.

        With ``assume``, rules may be deferred to the write. If a record then fails one, stage again without it.
        """

    def validate(self, batch: Batch) -> None:
        """Raise `GateFailed` if a staged batch would be rejected. Nothing is quarantined."""

    def admit(self, batch: Batch, *, token: str | None, end: LogEnd, since: int | None = None) -> str | None:
        """Accept a staged batch and quarantine its failing records, or raise `GateFailed`.

        Return the id that the batch must use, if any. Uses of ``token`` before ``since`` belong to another batch.
        """

    def withdraw(self, batch_id: str, *, answered: bool = False) -> None:
        """Remove the quarantined records of an unwritten batch. ``answered`` means another batch has its token."""

    def written(self, answer: Appended) -> Appended:
        """Record the verdict of a committed batch and add it to the result."""


@dataclass(frozen=True)
class AppendOptions:
    """The conditions of an append.

    Attributes:
        token: The batch's idempotency token.
        gate: The quality checks to pass.
        as_of: A log end that must be unchanged, in offsets and state, in every partition.
        dump: Set if the records are the differences of a full dump, to the paths of its files.
        require_current: See `AppendConditions`.
        on_no_commit: Called if there was nothing to commit. If it raises LOG_MOVED, the append starts again.
    """

    expected_offset: Mapping[int, int] | None = None
    token: str | Token | None = None
    epoch: int | None = None
    problems: int = 20
    gate: Gate | None = None
    as_of: LogEnd | None = None
    dump: tuple[str, ...] | None = None
    require_current: Callable[[LogEnd], None] | None = None
    on_no_commit: Callable[[], None] | None = None

    def __post_init__(self) -> None:
        """Raise `InvalidRequest` for an argument of the wrong type."""
        validate_offsets("expected_offset", self.expected_offset)
        validate_int("epoch", self.epoch)
        validate_int("problems", self.problems, least=1, needed=True)
        if not isinstance(self.token, (str, Token, type(None))):
            raise InvalidRequest(f"token must be a string, got {self.token!r}.", effect=NOTHING_WRITTEN)

    @property
    def parsed_token(self) -> Token | None:
        """The token as an object."""
        return Token(self.token) if isinstance(self.token, str) else self.token

    @property
    def deliveries(self) -> Mapping[str, str]:
        """For a source's files, the path and the token of each delivery."""
        return self.token.deliveries if isinstance(self.token, SourceToken) else {}

    @property
    def is_shared(self) -> bool:
        """Whether the append has several deliveries. See `ingest.sharing`."""
        return isinstance(self.token, SourceToken) and len(self.token.paths) > 1


@dataclass(frozen=True)
class CapturedEnd:
    """The log end that an append is based on. A ``cached`` one may be stale on a mounted file system."""

    end: LogEnd
    cached: bool


def find_committed(log: TopicLog, options: AppendOptions, now: int) -> Appended | None:
    """Return the original result if the append's token is already committed."""
    token = options.parsed_token
    if token is None or (original := token.remembered(log, now)) is None:
        return None
    return _build_repeated_result(log, token, original)


def capture_end(log: TopicLog, options: AppendOptions, known: LogEnd | None) -> CapturedEnd:
    """Capture the log end. This runs no query if only appends were committed since ``known``.

    Raises:
        Conflict: Validation settings have changed since ``known`` was read.
        FencedEpoch: The writer expects an older epoch.
    """
    advanced = None if known is None else advance_log_end(log, known)
    end = options.as_of or advanced or read_log_end(log, known=known)
    if options.epoch not in (None, end.epoch):
        end = _reread_log_end(log, options.epoch)
    elif end is not advanced and end is not known:
        require_same_settings(log)
    if log.config.flag("check.expected.offsets"):
        # Reject invalid offsets before the input is read.
        parse_expected_offsets(options.expected_offset, log.partitions)
    return CapturedEnd(end, cached=end is advanced)


def validate(log: TopicLog, request: Request, options: AppendOptions, end: LogEnd, now: int) -> Batch:
    """Stage a request, and raise the error that would reject it. Nothing is written but a failing quality verdict."""
    batch = stage_batch(log, request, options, end, now, assume=False)
    conditions = _build_conditions(log, request, batch, options)
    if options.gate is not None:
        options.gate.validate(batch)
    check_expected_offsets(log, batch, conditions.expectations, end.ends(), per_key=conditions.per_key)
    return batch


def stage_batch(
    log: TopicLog, request: Request, options: AppendOptions, end: LogEnd, now: int, *, assume: bool
) -> Batch:
    """Validate and stage a request. With ``assume``, the gate may defer its rules to the write."""
    require_mirror_source(log.name, end.tails, request.mirrored)
    token = options.parsed_token
    if token is not None and token.knows_input:
        # Cache the rows, so that what is written matches the token even if the files change. The token checks them.
        request = replace(request, repeatable=False, require_unchanged=lambda: None)

    def stage(rules: RowRules | None, defer: bool) -> Batch:
        with tables.translate_errors(log.name), tables.translate_input_errors():
            return staging.stage_request(log, request, now, listed=options.problems, rules=rules, assume=defer)

    batch = stage(None, False) if options.gate is None else options.gate.staged(stage, assume=assume)
    return replace(batch, shares={index: replace(share, dump=options.dump) for index, share in batch.shares.items()})


def _build_conditions(log: TopicLog, request: Request, batch: Batch, options: AppendOptions) -> bronze.AppendConditions:
    files = {file for share in batch.shares.values() for file, _ in share.files}
    if isinstance(options.token, SourceToken) and options.is_shared and files:
        filled = set(map(FileIndex(options.token.paths).find, files))
        if None in filled:
            raise MustSplit("a record has no file", options.token.paths)
        options = replace(options, token=options.token.mark_empty(filled))
    conditions = build_conditions(log, options, lambda: compute_expected_ends(batch))
    return replace(conditions, mirrored=request.mirrored, whole_dump=options.dump if request.is_whole_dump else None)


def build_conditions(
    log: TopicLog, options: AppendOptions, compute_expected_ends: Callable[[], Mapping[int, ExpectedEnd]]
) -> bronze.AppendConditions:
    """Combine an append's arguments with its records' expected offsets, which are computed only if they count."""
    token = options.parsed_token
    if token is not None:
        token.require_unchanged()
        token = token.bind(log)
    checked = log.config.flag("check.expected.offsets")
    per_key = checked and log.config.text("check.expected.offsets.scope") == "key"
    of_partitions = parse_expected_offsets(options.expected_offset, log.partitions) if checked else {}
    of_records = compute_expected_ends() if checked and not per_key else {}
    return bronze.AppendConditions(
        combine_conditions(of_records, of_partitions),
        per_key,
        token,
        as_of=options.as_of,
        require_current=options.require_current,
    )


def admit_and_commit(
    log: TopicLog, request: Request, batch: Batch, options: AppendOptions, captured: CapturedEnd, now: int
) -> tuple[Appended, LogEnd | None]:
    """Pass the gate and commit. Return the result, and the new log end if it is known.

    If the batch is not committed, remove the records that it quarantined.
    """
    gate = options.gate
    checked = log.config.flag("check.expected.offsets") if options.expected_offset or batch.conditional else None
    while True:
        conditions = _build_conditions(log, request, batch, options)
        batch_id, conditions = _admit_batch(log, gate, batch, conditions, captured.end, now)
        try:
            try:
                result, end = _commit_batch(log, batch, conditions, captured.end, checked, now, batch_id)
            except ExpectedOffsetMismatch:
                if not captured.cached:
                    raise
                fresh = _reread_log_end(log, captured.end.epoch)
                result, end = _commit_batch(log, batch, conditions, fresh, checked, now, batch_id)
        except TokenAlreadyCommitted:
            # An append that looked interrupted has committed after all, or another took over the quarantined records.
            continue
        except Exception as error:
            is_unwritten = error.name != OUTCOME_UNKNOWN if isinstance(error, LakelogError) else is_lost(error)
            if gate is not None and is_unwritten:
                gate.withdraw(batch_id)
            raise
        if gate is not None and result.repeated and result.batch != batch_id:
            gate.withdraw(batch_id, answered=True)
        return replace(result, warnings={**request.warnings, **batch.warnings}), end


def _reread_log_end(log: TopicLog, epoch: int | None) -> LogEnd:
    """Reread the log end and check that the writer's epoch and settings are still current.

    Raises:
        FencedEpoch: The log has a newer epoch.
        Conflict: Validation settings have changed.
    """
    commit_cache.end_trust()
    forget_opened(catalog_files.locate(log.spark, log.table))
    end = read_log_end(log)
    check_epoch(log.name, epoch, end.epoch)
    require_same_settings(log)
    return end


def _admit_batch(
    log: TopicLog, gate: Gate | None, batch: Batch, conditions: bronze.AppendConditions, captured: LogEnd, now: int
) -> tuple[str, bronze.AppendConditions]:
    """Pass a batch through its gate and return its id and conditions. One with quarantined records gets a marker."""
    if gate is None:
        return uuid.uuid4().hex, conditions
    token = conditions.token
    mirrored = conditions.mirrored
    token_text = token.text if token is not None else None if mirrored is None else mirrored.token
    batch_id = gate.admit(
        batch, token=token_text, end=captured, since=None if token is None else token.forgotten(log, now)
    )
    if batch_id is None:
        return uuid.uuid4().hex, conditions
    return batch_id, replace(
        conditions, token=QuarantineMarker.of(batch_id) if token is None else TokenWithMarker.of(token, batch_id)
    )


def _commit_batch(
    log: TopicLog,
    batch: Batch,
    conditions: bronze.AppendConditions,
    captured: LogEnd,
    offsets_checked: bool | None,
    now: int,
    batch_id: str,
) -> tuple[Appended, LogEnd | None]:
    """Commit a staged batch. An empty one is committed only to record a token, a marker or source offsets."""
    mark = conditions.token
    if not batch.records and mark is None and conditions.mirrored is None:
        check_expected_offsets(log, batch, conditions.expectations, captured.ends(), per_key=False)
        return Appended(log.name, {}, None, 0, None, None, False, offsets_checked), captured
    try:
        version, assignments, end = append_under_lock(
            log, batch, batch_id=batch_id, now=now, conditions=conditions, captured=captured
        )
    except TokenAlreadyCommitted as first:
        if mark is None or not first.answer:
            raise
        return _build_repeated_result(log, mark, first.answer), None
    offsets = {partition: (assignment.start, assignment.end) for partition, assignment in sorted(assignments.items())}
    token = None if mark is None or isinstance(mark, QuarantineMarker) else mark.text
    return Appended(log.name, offsets, version, batch.records, batch_id, token, False, offsets_checked), end


def fence_batch(log: TopicLog, batch: str, *, now: int) -> bool:
    """Prevent an interrupted or slow append from committing a batch that has quarantined records.

    Costs a read of the log end, one small commit and one metadata query.

    Returns:
        False if the batch is already committed.
    """
    exhausted = Conflict(
        f"{log.table}: gave up after {bronze.ATTEMPTS} commit conflicts.", effect=NOTHING_WRITTEN, fix="Retry later."
    )
    attempts = Attempts(log.name, limit=bronze.ATTEMPTS, error=exhausted)
    while attempts.start_next():
        end = read_log_end(log)
        tails = {0: end.tails[0]}
        row = build_control_frame(log.spark, log.types, [QuarantineMarker.of(batch).void(end.epoch)], now)
        text = build_metadata("void", id=uuid.uuid4().hex, checked=end.version, ends=end.ends())
        try:
            version = guard.insert(log, row, tails, None, now=now, count=1, user_metadata=text, of_state=True)
            if version is not None:
                return not tokens.find_marked_batches(log, [batch])
        except Conflict as error:
            raise_if_locked(error)


def append_under_lock(
    log: TopicLog, batch: Batch, *, batch_id: str, now: int, conditions: bronze.AppendConditions, captured: LogEnd
) -> tuple[int, dict[int, OffsetAssignment], LogEnd | None]:
    """Append under the table lock.

    If the append raises `Refused` and its token is already committed, raise `TokenAlreadyCommitted` with the original
    result instead. That check costs one metadata query.
    """
    try:
        with _lock_log(log, captured) as current:
            return bronze.append(log, batch, batch_id=batch_id, now=now, conditions=conditions, captured=current)
    except Refused as error:
        original = None if conditions.token is None else conditions.token.remembered(log, now)
        if original is None:
            raise
        raise TokenAlreadyCommitted(original) from error


@contextlib.contextmanager
def _lock_log(log: TopicLog, captured: LogEnd) -> Iterator[LogEnd]:
    """Take the table lock and yield the current log end, so that writers queue instead of conflicting.

    The log end is reread only if something other than appends was committed since it was captured.

    Raises:
        FencedEpoch: The log has been restored since then.
        Conflict: Validation settings have changed since then.
    """
    with table_lock(log.spark, log.table):
        current = captured
        seen = None
        # If the table was dropped or replaced, the write statement reports it.
        with contextlib.suppress(Conflict, NotFound):
            if captured.file is not None:
                seen = advance_log_end(log, captured)
                current = seen or read_log_end(log, sorted(captured.tails), captured)
        if captured.file is not None and seen is None:
            require_same_settings(log)
        if current.epoch != captured.epoch:
            raise FencedEpoch(
                f"{log.table}: the log was restored while the append ran: epoch {current.epoch} instead of"
                f" {captured.epoch}.",
                effect=NOTHING_WRITTEN,
                fix="Read the log again before retrying.",
                expected=captured.epoch,
                actual=current.epoch,
            )
        yield current


def check_epoch(name: str, epoch: int | None, current: int) -> None:
    """Reject a writer whose epoch differs from the log's."""
    if epoch is None or epoch == current:
        return
    if epoch > current:
        raise InvalidRequest(f"{name}: epoch {epoch} is beyond the topic's epoch {current}.")
    raise FencedEpoch(
        f"{name}: the writer expects epoch {epoch}, but the log was restored and is in epoch {current}.",
        effect=NOTHING_WRITTEN,
        fix="Read the log again before retrying.",
        expected=epoch,
        actual=current,
    )


def _build_repeated_result(log: TopicLog, token: Token, original: Mapping[str, Any]) -> Appended:
    """Rebuild the original result of a committed token."""
    # The caller did not know of that append, and will look at the log again.
    commit_cache.end_trust()
    version = bronze.find_batch_version(log, original["batch"])
    return Appended(
        log.name, original["offsets"], version, original["records"], original["batch"], token.text, True, None
    )
