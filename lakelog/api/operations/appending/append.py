"""Append one batch to the log with Spark. `_Append.attempt` has the steps."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.appending.checklist import CHECKS, describe_attempt
from lakelog.api.operations.appending.hazard_scope import scope_hazards
from lakelog.api.operations.appending.parsing import parse_and_evolve
from lakelog.checks.check import NO_MAPPING, Attempt, Checklist, Input, Rewrite
from lakelog.checks.known_keys import CurrentRows
from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidRecords, LakelogError
from lakelog.ingest.inputs import fitting
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, list_paths, mark_partial
from lakelog.ingest.inputs.renames import advise_on_renames
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.limits import compute_record_limit
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.sharing import MustSplit
from lakelog.ingest.staging.spark import Batch
from lakelog.ingest.transforms.applying import open_records
from lakelog.log import append
from lakelog.log.append import AppendOptions, CapturedEnd
from lakelog.log.append_conditions import LOG_MOVED, require_same_settings
from lakelog.log.ledger import DUMP, SourceToken
from lakelog.log.tokens import Token
from lakelog.metadata.tail import LogEnd
from lakelog.model.acceptance import never_stop
from lakelog.model.config import INFERRED
from lakelog.model.input_settings import ALIASES, parse_aliases
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.model.results import Appended
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import TAKEOVER
from lakelog.model.transform import Deliveries
from lakelog.quality import quarantine, suite_loader
from lakelog.quality.dump_gate import DumpGate
from lakelog.quality.file_gate import FileGate
from lakelog.quality.gate import AppendGate, OpenGate
from lakelog.storage.lost_executors import is_lost, repeat_if_lost

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

LOGGER = logging.getLogger("lakelog")


@operation
def append_input(
    context: TopicContext,
    source: Any,
    files: FileOptions | None = None,
    *,
    mapping: RowMapping = NO_MAPPING,
    token: str | Token | None,
    epoch: int | None = None,
) -> Appended:
    """Append input that may belong to another session, as one operation. Sources append through this."""
    context.require_session("append")
    return append_records(context, source, files or FileOptions(), mapping, token=token, epoch=epoch)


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
    checks: Checklist = CHECKS,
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
    with scope_hazards(context, source, options):
        return append_prepared(context, source, files, options, mapping, checks=checks, rewrite=rewrite)


def append_prepared(
    context: TopicContext,
    source: Any,
    files: FileOptions,
    options: AppendOptions,
    mapping: RowMapping = NO_MAPPING,
    *,
    checks: Checklist = CHECKS,
    rewrite: Rewrite | None = None,
) -> Appended:
    """Append one batch unless its token is already committed, and report the result.

    The caller has called `TopicContext.prepare_write` and chosen the gate. The configuration is not reloaded, so a
    concurrent change to the validation settings causes a conflict. A hazard stops the append only within
    `scope_hazards`, because the other callers write rows that the lake or the user has already decided on.
    """
    result = append.find_committed(context.log, options, context.clock())
    if result is None:
        captured = append.capture_end(context.log, options, context.cached_end)
        opener = build_opener(context, source, files, mapping)
        given = Input(mapping=mapping, paths=list_paths(source), rewrite=rewrite)
        # The commit is the last reader of the rows, and `bronze.append` looks for it before it raises any error.
        with never_stop():
            result = repeat_if_lost(
                context.name,
                lambda _: _Append(context, functools.cache(opener), given, options, checks, captured).run(),
                # The caller may still read what its own rewrite has computed.
                release=rewrite is None,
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
    """The steps from an input to its commit, and the reasons to repeat them.

    Attributes:
        open_input: Returns the same opened input for each attempt.
        captured: The log end on which the current attempt builds.
    """

    context: TopicContext
    open_input: Callable[[], TabularInput | RecordSource]
    given: Input
    options: AppendOptions
    checks: Checklist
    captured: CapturedEnd

    def attempt(self, now: int, *, fit: bool) -> Appended:
        """Open, map, check, stage and commit. With ``fit``, inferred types are widened to fit the input."""
        context = self.context
        checks = self.checks
        opened = self.open_input()
        with translate_mapping_errors(self.given.mapping):
            mapped = map_input(context, opened, self.given, self.options, checks, self.captured, now, fit=fit)
            request, options = checks.check_records(mapped.attempt, mapped.request)
            batch = append.stage_batch(context.log, request, options, mapped.captured.end, now, assume=True)
            request = replace(request, warnings={**request.warnings, **checks.check_batch(mapped.attempt, batch)})
            return _commit(context, request, batch, options, mapped.captured, now)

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
                with advise_on_renames(context.log, self.open_input(), self.given.mapping):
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
            return self.attempt(now, fit=True)
        try:
            return self.attempt(now, fit=False)
        except InvalidRecords:
            if not can_fit or options.is_shared:
                raise
        return self.attempt(now, fit=True)


class Mapped(NamedTuple):
    """An input as records of the topic, with the log end after any new columns, and what the checks need to know."""

    request: Request
    captured: CapturedEnd
    attempt: Attempt


def map_input(
    context: TopicContext,
    opened: TabularInput | RecordSource,
    given: Input,
    options: AppendOptions,
    checks: Checklist,
    captured: CapturedEnd,
    now: int,
    *,
    fit: bool,
) -> Mapped:
    """Turn an opened input into records. The topic gets new columns only if the records pass the ``checks``."""
    describe = functools.partial(describe_attempt, context, replace(given, opened=opened), options)

    def rehearse(wider: TopicLog, request: Request, end: LogEnd) -> None:
        attempt = describe(wider, request, end, now)
        checked = checks.check_records(attempt, request).request
        checks.check_batch(attempt, append.validate(wider, checked, options, end, now))

    request, captured = parse_and_evolve(context, opened, given.mapping, options, captured, now, rehearse, fit=fit)
    return Mapped(request, captured, describe(context.log, request, captured.end, now))


def open_source(
    context: TopicContext, source: Any, files: FileOptions, mapping: RowMapping = NO_MAPPING, types: Types | None = None
) -> TabularInput | RecordSource:
    """Open an input under the topic's limit on the size of a record. ``types`` replace the topic's own."""
    types = types or context.types
    limit = compute_record_limit(context.config.number("max.message.bytes"))
    drops_unknown = context.config.text("unknown.columns") == "ignore"
    aliases = parse_aliases(context.config.text(ALIASES))
    files = replace(files, mapping=mapping, aliases=aliases, drops_unknown=drops_unknown)
    replaces_merge = isinstance(source, Deliveries) and TAKEOVER in context.properties
    if isinstance(source, Deliveries) and isinstance(source.records, KafkaRecords):
        source = replace(source, records=replace(source.records, topic=context.log))
    opened = open_records(
        context.spark, source, files, types, limit, context.rule.columns, casts_like_merge=replaces_merge
    )
    if isinstance(opened, KafkaRecords):
        opened = replace(opened, topic=context.log)
    opened = fitting.clear_empty_texts(opened, types, mapping, context.config.names(INFERRED))
    return mark_partial(opened) if mapping.partial else opened


def build_opener(
    context: TopicContext, source: Any, files: FileOptions, mapping: RowMapping
) -> Callable[[], TabularInput | RecordSource]:
    """Return `open_source` for a step that may be repeated.

    Files and the input of a transform are opened again each time, because that can make checkpoints. Any other source
    may be an iterator, and is opened once.
    """
    opener = functools.partial(open_source, context, source, files, mapping)
    return opener if list_paths(source) or isinstance(source, Deliveries) else functools.cache(opener)


def _commit(
    context: TopicContext, request: Request, batch: Batch, options: AppendOptions, captured: CapturedEnd, now: int
) -> Appended:
    """Pass the gate and commit. Stage the request again if the write shows that staging has assumed too much."""
    log = context.log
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


def read_current_rows(context: TopicContext, wider: TopicLog, end: LogEnd) -> DataFrame:
    """Return each key's latest record at ``end``, in the types of ``wider``. Raises LOG_MOVED if the log is past it."""
    return CurrentRows(context.log, wider, end).read_all()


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
