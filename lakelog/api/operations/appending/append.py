"""Append one batch to the log."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.parsing import Rewrite, parse_and_evolve
from lakelog.checks import adopted_keys, redelivery, revivals
from lakelog.checks.erased_records import ErasureRule
from lakelog.checks.key_updates import flag_unknown_keys
from lakelog.checks.partial import NO_RULES, complete_records
from lakelog.checks.skipped_rows import flag_skipped_rows
from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidRecords, LakelogError
from lakelog.ingest.inputs import fitting
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, list_paths, mark_partial, open_input
from lakelog.ingest.inputs.renames import advise_on_renames
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.limits import compute_record_limit
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.sharing import MustSplit
from lakelog.ingest.staging import hazards
from lakelog.ingest.staging.spark import Batch
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.log import append
from lakelog.log.append import AppendOptions, CapturedEnd, Gate
from lakelog.log.append_conditions import LOG_MOVED, AppendConditions, require_same_settings
from lakelog.log.ledger import CORRECTION, DUMP, SourceToken
from lakelog.log.tokens import Token
from lakelog.metadata.tail import LogEnd
from lakelog.model.changes import UNAVAILABLE
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.config import INFERRED
from lakelog.model.input_settings import ALIASES, SKIP_OLDER, parse_aliases
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Appended
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.quality import quarantine, suite_loader
from lakelog.quality.dump_gate import DumpGate
from lakelog.quality.file_gate import FileGate
from lakelog.quality.gate import AppendGate, OpenGate
from lakelog.recovery.revert import correction
from lakelog.storage import tables
from lakelog.storage.lost_executors import is_lost, repeat_if_lost

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

LOGGER = logging.getLogger("lakelog")
NO_MAPPING = RowMapping()


def append_records(
    context: TopicContext,
    source: Any,
    files: FileOptions,
    mapping: RowMapping,
    *,
    expected_offset: Mapping[int, int] | None = None,
    token: str | Token | None = None,
    epoch: int | None = None,
    problems: int = 20,
    rewrite: Rewrite | None = None,
    dump: tuple[str, ...] | None = None,
    judge_dump: bool = False,
    on_no_commit: Callable[[], None] | None = None,
) -> Appended:
    """Prepare the topic for writing, and append records through its quality gate.

    With ``judge_dump``, aggregate rules see the input, and not the differences that ``rewrite`` leaves of it.
    """
    context.prepare_write()
    if dump is not None and isinstance(token, SourceToken):
        token = replace(token, compared=token.compared or DUMP)
    options = AppendOptions(expected_offset, token, epoch, problems, dump=dump, on_no_commit=on_no_commit)
    expects_offset = any(offset >= 0 for offset in (expected_offset or {}).values())
    conditional = expects_offset and context.config.flag("check.expected.offsets")
    now = context.clock()
    deliveries = options.deliveries
    gate = create_append_gate(
        context, whole=conditional, now=now, named=token is not None, deliveries=deliveries, judge_dump=judge_dump
    )
    if options.is_shared and (used := quarantine.find_used_tokens(context.log, deliveries.values())):
        raise MustSplit(
            "an earlier attempt quarantined records", [path for path in deliveries if deliveries[path] in used]
        )
    options = replace(options, gate=gate or OpenGate(context.log, now))
    return append_prepared(context, source, files, options, mapping, rewrite)


def append_prepared(
    context: TopicContext,
    source: Any,
    files: FileOptions,
    options: AppendOptions,
    mapping: RowMapping = NO_MAPPING,
    rewrite: Rewrite | None = None,
) -> Appended:
    """Look up the token, parse, stage, check quality, commit and report. Every append goes through here.

    The caller has called `TopicContext.prepare_write` and chosen the gate. The configuration is not reloaded, so a
    concurrent change to the validation settings causes a conflict.
    """
    result = append.find_committed(context.log, options, context.clock())
    if result is None:
        captured = append.capture_end(context.log, options, context.cached_end)
        opener = build_opener(context, source, files, mapping)
        is_plain = rewrite is None
        own = rewrite or functools.partial(_complete_partial_records, context, mapping, options.gate)
        placed = _keep_later_loads(context, list_paths(source), options, own)
        # The commit is the last reader of the rows, and `bronze.append` looks for it before it raises any error.
        result = repeat_if_lost(
            context.name,
            lambda _: _Append(context, opener(), mapping, options, captured, placed, is_plain=is_plain).run(),
            # The caller may still read what its own rewrite has computed.
            release=is_plain,
        )

    LOGGER.info(
        "%s: appended %s at %s, version %s",
        context.name,
        format_count(result.records, "record"),
        result.offsets,
        result.version,
    )
    reported = result if options.gate is None else options.gate.written(result)
    return replace(reported, warnings=result.warnings | reported.warnings)


@dataclass
class _Append:
    """The steps from an opened input to its commit. Each method repeats the next one for a reason of its own.

    Attributes:
        captured: The log end on which the current attempt builds.
        is_plain: The caller has no rewrite of its own.
    """

    context: TopicContext
    opened: TabularInput | RecordSource
    mapping: RowMapping
    options: AppendOptions
    captured: CapturedEnd
    rewrite: Rewrite
    is_plain: bool

    def run(self) -> Appended:
        """Append. Start again if the records were derived from rows that another writer has changed since."""
        context = self.context
        exhausted = Conflict(
            f"{context.name}: other writers changed the log during each of {MAX_ATTEMPTS} attempts.",
            effect=NOTHING_WRITTEN,
            fix="Retry when the topic is less busy.",
            name=LOG_MOVED,
        )
        attempts = Attempts(context.name, error=exhausted)
        while attempts.start_next():
            if attempts.is_retry:
                require_same_settings(context.log)
                end = context.prepare_write()
                same_epoch = replace(self.options, epoch=self.captured.end.epoch)
                self.captured = append.capture_end(context.log, same_epoch, end)
            try:
                with advise_on_renames(context.log, self.opened, self.mapping):
                    result = self._fit_if_invalid(context.clock())
                if result.batch is None and self.options.on_no_commit is not None:
                    self.options.on_no_commit()
                return result
            except Conflict as error:
                if error.name != LOG_MOVED or self.options.as_of is not None:
                    raise

    def _fit_if_invalid(self, now: int) -> Appended:
        """Fit the inferred types to the input only if it has invalid records, or if those would be quarantined."""
        options = self.options
        can_fit = bool(self.context.config.names(INFERRED)) and options.as_of is None
        if can_fit and options.gate is not None and options.gate.rules.quarantine:
            return self._parse_and_commit(now, fit=True)
        try:
            return self._parse_and_commit(now, fit=False)
        except InvalidRecords:
            if not can_fit or options.is_shared:
                raise
        return self._parse_and_commit(now, fit=True)

    def _rewrite_unerased(self, wider: TopicLog, request: Request, end: LogEnd, now: int) -> Request:
        """Return the records that must be valid before columns are added. Old records of erased keys need not be."""
        if self.options.dump is None:
            # The stored rows do not have the new types yet.
            rule = ErasureRule.read(self.context.log, end, self.context.properties)
            request = rule.apply(request, self.options.token)
        return self.rewrite(wider, request, end, now)

    def _parse_and_commit(self, now: int, *, fit: bool) -> Appended:
        context = self.context
        mapping = self.mapping
        options = self.options
        with translate_mapping_errors(mapping):
            parsed, captured = parse_and_evolve(
                context, self.opened, mapping, options, self.captured, now, self._rewrite_unerased, fit=fit
            )
            erasures = ErasureRule.read(context.log, captured.end, context.properties)
            if options.dump is None:
                parsed = erasures.apply(parsed, options.token)
            if self.is_plain:
                parsed = flag_undone_deletes(context, parsed, captured.end, is_shared=options.is_shared)
                parsed = flag_unknown_keys(context.log, parsed, captured.end, mapping)
                parsed = flag_skipped_rows(context.log, self.opened, mapping, parsed, captured.end, now)
            request = self.rewrite(context.log, parsed, captured.end, now)
            if context.config.flag(SKIP_OLDER) and _may_be_redelivered(context, request, options):
                request = revivals.skip_older_records(context.log, request, captured.end, is_shared=options.is_shared)
            if request is not parsed:
                options = replace(options, as_of=captured.end)
            if options.dump:
                # Leaving a row out of a dump before the comparison would delete its key.
                request = erasures.apply(request, options.token, is_dump=True)
            options = replace(options, require_current=erasures.require_current)
            return _stage_and_commit(context, request, options, captured, now)


def open_source(
    context: TopicContext, source: Any, files: FileOptions, mapping: RowMapping = NO_MAPPING
) -> TabularInput | RecordSource:
    """Open an input under the topic's limit on the size of a record."""
    limit = compute_record_limit(context.config.number("max.message.bytes"))
    files = replace(files, mapping=mapping, aliases=parse_aliases(context.config.text(ALIASES)))
    opened = open_input(context.spark, source, files, context.types, limit)
    opened = fitting.clear_empty_texts(opened, context.types, mapping, context.config.names(INFERRED))
    return mark_partial(opened) if mapping.partial else opened


def build_opener(
    context: TopicContext, source: Any, files: FileOptions, mapping: RowMapping
) -> Callable[[], TabularInput | RecordSource]:
    """Return `open_source` for a step that may be repeated.

    Files are opened again each time, because that can make checkpoints. Any other source may be an iterator, and is
    opened once.
    """
    opener = functools.partial(open_source, context, source, files, mapping)
    return opener if list_paths(source) else functools.cache(opener)


def flag_undone_deletes(context: TopicContext, request: Request, end: LogEnd, *, is_shared: bool = False) -> Request:
    """Flag the records that may undo a sync's delete, or one from before the topic's table was adopted."""
    if redelivery.is_checked(context.log, context.properties):
        request = redelivery.flag_redeliveries(context.log, request, end, is_shared=is_shared)
    newest = adopted_keys.find_newest_version(context.log, context.properties)
    if newest is None:
        return request
    return adopted_keys.flag_late_keys(context.log, request, end, newest, is_shared=is_shared)


def _may_be_redelivered(context: TopicContext, request: Request, options: AppendOptions) -> bool:
    """Return whether `revivals` applies. A dump or a direct append says that its keys exist, so it is not checked."""
    is_from_source = isinstance(options.token, SourceToken) or request.offsets
    return is_from_source and options.dump is None and revivals.is_wanted(context.log)


def _flag_revivals(
    context: TopicContext, request: Request, batch: Batch, options: AppendOptions, end: LogEnd
) -> Request:
    """Report the deleted keys that a source's staged batch would bring back with an old version."""
    log = context.log
    is_checked = _may_be_redelivered(context, request, options)
    has_barriers = batch.barriers or revivals.HAS_BARRIERS in context.properties
    if is_checked and has_barriers and not log.config.flag(SKIP_OLDER):
        warnings = revivals.check_batch(log, batch, end, is_shared=options.is_shared)
        request = replace(request, warnings={**request.warnings, **warnings})
    # A topic that rejects hazards also guards the keys that were deleted directly.
    is_guarded = is_checked or log.config.text(hazards.SETTING).startswith("fail")
    if batch.barriers and is_guarded and revivals.HAS_BARRIERS not in context.properties:
        redelivery.enable_check(log, revivals.HAS_BARRIERS)
    return request


def _keep_later_loads(context: TopicContext, paths: list[str], options: AppendOptions, rewrite: Rewrite) -> Rewrite:
    """Extend a rewrite so that a file with the path of a reverted one takes its place in the order of loads."""
    token = options.token if isinstance(options.token, SourceToken) else None
    # A direct sync states what the table is now.
    may_correct = options.dump is None if token is None else token.compared == CORRECTION
    if not paths or not may_correct:
        return rewrite
    # A writer that names the epoch knows of the revert.
    is_new = token is None and options.epoch is not None

    def rewrite_and_place(log: TopicLog, parsed: Request, end: LogEnd, now: int) -> Request:
        request = rewrite(log, parsed, end, now)
        found = correction.find_correction(log, end, paths, token, is_new=is_new)
        if found is None:
            return request
        with tables.translate_errors(log.name), tables.translate_input_errors():
            return correction.take_place(log, request, found, read_current_rows(context, log, end), end, now)

    return rewrite_and_place


def _stage_and_commit(
    context: TopicContext, request: Request, options: AppendOptions, captured: CapturedEnd, now: int
) -> Appended:
    log = context.log
    batch = append.stage_batch(log, request, options, captured.end, now, assume=True)
    request = _flag_revivals(context, request, batch, options, captured.end)
    try:
        result, context.cached_end = append.admit_and_commit(log, request, batch, options, captured, now)
        return result
    except Exception as error:
        if is_lost(error) or (isinstance(error, LakelogError) and error.name != "SOURCE_CHANGED"):
            raise
        if batch.assumed:
            # A rule that was deferred to the write failed, and nothing was committed. Evaluate all rules up front.
            batch = append.stage_batch(log, request, options, captured.end, now, assume=False)
        elif isinstance(error, LakelogError) and (
            again := _stage_if_resplit(log, request, batch, options, captured, now)
        ):
            batch = again
        else:
            raise
    result, context.cached_end = append.admit_and_commit(log, request, batch, options, captured, now)
    return result


def _stage_if_resplit(
    log: TopicLog, request: Request, batch: Batch, options: AppendOptions, captured: CapturedEnd, now: int
) -> Batch | None:
    """Stage a request again, materialized, if Spark has only split it differently. Return None if it has changed.

    Spark splits files by the number of cores, so that happens when an executor comes or goes before the write.
    """
    if not request.repeatable:
        return None
    try:
        again = append.stage_batch(log, replace(request, repeatable=False), options, captured.end, now, assume=False)
    except LakelogError:
        return None
    return again if again.shares == batch.shares and again.bases != batch.bases else None


def _complete_partial_records(
    context: TopicContext,
    mapping: RowMapping,
    gate: Gate | None,
    log: TopicLog,
    request: Request,
    end: LogEnd,
    now: int,
) -> Request:
    if not mapping.partial and UNAVAILABLE not in request.events and not select_columns(log, *CARRYING_SETTINGS):
        return request
    with tables.translate_errors(log.name), tables.translate_input_errors():
        current = read_current_rows(context, log, end)
        rules = NO_RULES if gate is None else gate.rules
        return complete_records(log, request, current, now, ignore_nulls=mapping.ignore_nulls, rules=rules)


def carry_columns(context: TopicContext, log: TopicLog, request: Request, end: LogEnd, now: int) -> Request:
    """Apply ``keep.columns`` and ``insert.only.columns`` to complete rows, such as those of a dump."""
    if not select_columns(log, *CARRYING_SETTINGS):
        return request
    return _complete_partial_records(context, NO_MAPPING, None, log, request, end, now)


def read_current_rows(context: TopicContext, wider: TopicLog, end: LogEnd) -> DataFrame:
    """Return each key's latest record at ``end``, in the types of ``wider``. Raises LOG_MOVED if the log is past it."""
    state = read_topic_state(context.log, known=end)
    AppendConditions(as_of=end).require_unmoved(state.end)
    rows = read_fresh_rows(context.log, state)
    return rows.withColumn("value", widen_column(rows["value"], context.types.value, wider.types.value))


def create_append_gate(
    context: TopicContext,
    *,
    whole: bool,
    now: int,
    named: bool = False,
    deliveries: Mapping[str, str] | None = None,
    judge_dump: bool = False,
) -> AppendGate | None:
    """Create the append gate, or return None if the topic has no append suite and quarantines nothing."""
    suite = suite_loader.load_append_suite(context.log)
    if suite is None:
        return None
    if judge_dump:
        return DumpGate(context.log, suite, now, whole=whole, named=named, deliveries=deliveries or {})
    if not deliveries:
        return AppendGate(context.log, suite, now, whole=whole, named=named)
    gate = FileGate(context.log, suite, now, whole=whole, named=named, deliveries=deliveries)
    gate.require_separable()
    return gate
