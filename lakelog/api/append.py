"""Append one batch to the log."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api.configuration import require_publishable
from lakelog.api.context import TopicContext
from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidConfig, InvalidRecords, InvalidRequest, LakelogError
from lakelog.ingest.columns import list_awaited, list_names
from lakelog.ingest.inputs import fitting
from lakelog.ingest.inputs.drift import parse_with_drift
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.mapping import apply_mapping, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, list_paths, mark_partial, open_input
from lakelog.ingest.inputs.renames import advise_on_renames
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.limits import compute_record_limit
from lakelog.ingest.messages.moved_keys import order_moved_keys
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.sharing import MustSplit, find_widening_file
from lakelog.ingest.staging.spark import Batch
from lakelog.latest import adopted_keys, redelivery
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.latest.key_updates import flag_unknown_keys
from lakelog.latest.known_keys import find_unused_columns, read_known_keys
from lakelog.latest.partial import NO_RULES, complete_records
from lakelog.latest.skipped_rows import flag_skipped_rows
from lakelog.log import append
from lakelog.log.append import AppendOptions, CapturedEnd, Gate
from lakelog.log.append_conditions import LOG_MOVED, AppendConditions, require_same_settings
from lakelog.log.cdc import resolve_changes
from lakelog.log.ledger import CORRECTION, DUMP, SourceToken
from lakelog.log.tokens import Token
from lakelog.maintenance import configure
from lakelog.maintenance.revert import correction
from lakelog.metadata.tail import LogEnd
from lakelog.model.changes import UNAVAILABLE
from lakelog.model.config import INFERRED
from lakelog.model.input_settings import ALIASES, ALL_COLUMNS, parse_aliases
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, format_ddl, list_flat_columns
from lakelog.model.results import Appended
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import add_fields, plan_type_changes, widen_column
from lakelog.quality import quarantine, suite_loader
from lakelog.quality.file_gate import FileGate
from lakelog.quality.gate import AppendGate, OpenGate
from lakelog.quality.input_columns import list_input_columns
from lakelog.storage import frames, tables
from lakelog.storage.lost_executors import is_lost, repeat_if_lost

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

LOGGER = logging.getLogger("lakelog")
NO_MAPPING = RowMapping()
# Derives the records to append from the parsed ones and the topic's rows at a log end, given the current time. It
# returns the same request if the records do not depend on those rows.
Rewrite = Callable[[TopicLog, Request, LogEnd, int], Request]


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
) -> Appended:
    """Prepare the topic for writing, and append records through its quality gate."""
    context.prepare_write()
    if dump is not None and isinstance(token, SourceToken):
        token = replace(token, compared=token.compared or DUMP)
    options = AppendOptions(expected_offset, token, epoch, problems, dump=dump)
    expects_offset = any(offset >= 0 for offset in (expected_offset or {}).values())
    conditional = expects_offset and context.config.flag("check.expected.offsets")
    now = context.clock()
    deliveries = options.deliveries
    gate = create_append_gate(context, whole=conditional, now=now, named=token is not None, deliveries=deliveries)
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
            lambda _: _append_opened(context, opener(), mapping, options, captured, placed, is_plain=is_plain),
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


def _append_opened(
    context: TopicContext,
    opened: TabularInput | RecordSource,
    mapping: RowMapping,
    options: AppendOptions,
    captured: CapturedEnd,
    rewrite: Rewrite,
    *,
    is_plain: bool,
) -> Appended:
    """Parse an input and commit its records. ``is_plain`` means that the caller has no rewrite of its own."""
    exhausted = Conflict(
        f"{context.name}: other writers changed the log during each of {MAX_ATTEMPTS} attempts.",
        effect=NOTHING_WRITTEN,
        fix="Retry when the topic is less busy.",
        name=LOG_MOVED,
    )

    def parse_and_commit(captured: CapturedEnd, now: int, *, fit: bool) -> Appended:
        with translate_mapping_errors(mapping):
            parsed, captured = parse_and_evolve(context, opened, mapping, options, captured, now, rewrite, fit=fit)
            if is_plain:
                parsed = flag_undone_deletes(context, parsed, captured.end, is_shared=options.is_shared)
                parsed = flag_unknown_keys(context.log, parsed, captured.end, mapping)
                parsed = flag_skipped_rows(context.log, opened, mapping, parsed, captured.end, now)
            request = rewrite(context.log, parsed, captured.end, now)
            conditions = options if request is parsed else replace(options, as_of=captured.end)
            return _stage_and_commit(context, request, conditions, captured, now)

    attempts = Attempts(context.name, error=exhausted)
    # Repeats only for records that were derived from the topic's rows, if another writer has changed those.
    while attempts.start_next():
        if attempts.is_retry:
            require_same_settings(context.log)
            end = context.prepare_write()
            captured = append.capture_end(context.log, replace(options, epoch=captured.end.epoch), end)
        now = context.clock()
        try:
            with advise_on_renames(context.log, opened, mapping):
                return _fit_if_invalid(context, options, functools.partial(parse_and_commit, captured, now))
        except Conflict as error:
            if error.name != LOG_MOVED or options.as_of is not None:
                raise


def _fit_if_invalid(context: TopicContext, options: AppendOptions, attempt: Callable[..., Appended]) -> Appended:
    """Make an attempt, and fit the inferred types only if it finds invalid records, or would quarantine them."""
    can_fit = bool(context.config.names(INFERRED)) and options.as_of is None
    is_eager = can_fit and options.gate is not None and options.gate.rules.quarantine
    try:
        return attempt(fit=is_eager)
    except InvalidRecords:
        if is_eager or not can_fit or options.is_shared:
            raise
    return attempt(fit=True)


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
    if not mapping.partial and UNAVAILABLE not in request.events:
        return request
    with tables.translate_errors(log.name), tables.translate_input_errors():
        current = read_current_rows(context, log, end)
        rules = NO_RULES if gate is None else gate.rules
        return complete_records(log, request, current, now, ignore_nulls=mapping.ignore_nulls, rules=rules)


def read_current_rows(context: TopicContext, wider: TopicLog, end: LogEnd) -> DataFrame:
    """Return each key's latest record at ``end``, in the types of ``wider``. Raises LOG_MOVED if the log is past it."""
    state = read_topic_state(context.log, known=end)
    AppendConditions(as_of=end).require_unmoved(state.end)
    rows = read_fresh_rows(context.log, state)
    return rows.withColumn("value", widen_column(rows["value"], context.types.value, wider.types.value))


def create_append_gate(
    context: TopicContext, *, whole: bool, now: int, named: bool = False, deliveries: Mapping[str, str] | None = None
) -> AppendGate | None:
    """Create the append gate, or return None if the topic has no append suite and quarantines nothing."""
    suite = suite_loader.load_append_suite(context.log)
    if suite is None:
        return None
    if not deliveries:
        return AppendGate(context.log, suite, now, whole=whole, named=named)
    gate = FileGate(context.log, suite, now, whole=whole, named=named, deliveries=deliveries)
    gate.require_separable()
    return gate


def parse_input(
    log: TopicLog,
    source: TabularInput | RecordSource,
    mapping: RowMapping,
    policy: str,
    gate: Gate | None = None,
    *,
    fit: bool = False,
) -> tuple[TopicLog, Request]:
    """Map and parse the input under an ``unknown.columns`` policy. The returned log has the types that it needs.

    With ``fit``, that includes wider types for the inferred columns.
    """
    raw = gate is not None and gate.rules.quarantine
    inferred = log.config.names(INFERRED)
    if (
        policy == "add"
        and ALL_COLUMNS in inferred
        and isinstance(source, JsonLines)
        and not (fit or mapping.transforms)
    ):
        # Looking for new fields takes a pass over the input. Leave it to the attempt that follows an invalid record.
        policy = "fail"

    def parse(value: DataType) -> tuple[Request, DataType]:
        awaited = list_awaited(value, inferred)
        types = Types(log.types.key, fitting.accept_zones(value, fitting.list_present(value, inferred)))
        mapped = source
        ignore_unknown = policy == "ignore" and not awaited
        try:
            if mapping.transforms:
                mapped = apply_mapping(source, mapping, types, raw=raw, ignore_unknown=ignore_unknown)
            request, found = parse_with_drift(mapped, types, policy, raw=raw, awaited=awaited)
        except InvalidRequest as error:
            widened = fitting.widen_rejected_date(value, inferred, error)
            if widened == value:
                raise
            return parse(widened)
        if isinstance(gate, AppendGate) and gate.needs_columns:
            gate.columns = list_input_columns(source, mapped, mapping, found)
        if types.value == value:
            return request, found.value
        stored = add_fields(value, found.value)
        rows = request.rows.withColumn("value", widen_column(request.rows["value"], found.value, stored))
        return replace(request, rows=rows), stored

    with tables.translate_errors(log.name), tables.translate_input_errors():
        if isinstance(gate, AppendGate):
            source = gate.tap(source, mapping)
        request, value = parse(log.types.value)
        fitted = value
        present = fitting.list_present(value, inferred)
        if not isinstance(source, TabularInput) or source.text:
            for name in list_awaited(log.types.value, present):
                fitted = fitting.refine_new_column(fitted, name, request.rows)
        if fit and present:
            fitted = fitting.fit_types(fitted, present, lambda trial: parse(trial)[0].rows)
        if fitted != value or (fit and present):
            request, value = parse(fitted)
        request = order_moved_keys(request, log.rule)
        wider = replace(log, types=Types(log.types.key, value))
        if gate is not None:
            gate.log = wider
        if isinstance(gate, AppendGate):
            request = gate.bind(request)
    expected = [*list_names("value", log.types.value), *list_awaited(log.types.value, inferred)]
    return wider, replace(
        resolve_changes(wider, request),
        new_columns=tuple(name for name in list_names("value", value) if name not in expected),
        read_known_keys=functools.partial(read_known_keys, log),
        find_unused_columns=functools.partial(find_unused_columns, log),
    )


def parse_and_evolve(
    context: TopicContext,
    source: TabularInput | RecordSource,
    mapping: RowMapping,
    options: AppendOptions,
    captured: CapturedEnd,
    now: int,
    rewrite: Rewrite = lambda log, request, end, now: request,
    *,
    fit: bool = True,
) -> tuple[Request, CapturedEnd]:
    """Map and parse the input. Add and widen the columns that it needs, once it is known to be valid."""
    # Adding columns changes the log's state, which ``as_of`` forbids.
    policy = context.config.text("unknown.columns") if options.as_of is None else "fail"
    checks_columns = isinstance(options.gate, AppendGate) and options.gate.needs_columns
    if options.is_shared and checks_columns and not isinstance(source, TabularInput):
        raise MustSplit("the suite checks which fields a file has", options.deliveries)
    # Repeats only if another writer has changed the topic's types in the meantime.
    while True:
        wider, request = parse_input(context.log, source, mapping, policy, options.gate, fit=fit)
        if wider.types == context.types:
            return request, captured
        if options.is_shared:
            # The file that changes a type chooses it alone, and the files after it are judged by the new one.
            with tables.translate_errors(context.name), tables.translate_input_errors():
                first = find_widening_file(request.rows, context.types.value, wider.types.value)
            raise MustSplit("a file changes the topic's types", first)
        is_drift = policy == "add" and all(
            item.added for item in plan_type_changes(context.types.value, wider.types.value)
        )
        added = _add_columns(context, wider, rewrite(wider, request, captured.end, now), options, captured, now)
        captured = append.capture_end(context.log, replace(options, epoch=captured.end.epoch), context.cached_end)
        if context.types == wider.types:
            notice = f"Added to the topic under unknown.columns=add: {added}."
            if not is_drift:
                notice = f"To fit the input, the topic now has {added}. See its setting {INFERRED}."
            elif request.events:
                notice += (
                    " If the messages have no schemas, a decimal, binary, date or time column is stored undecoded:"
                    " declare a column of that type and fill it with select."
                )
            return replace(request, warnings={**request.warnings, notice: 0}), captured


def _add_columns(
    context: TopicContext, wider: TopicLog, request: Request, options: AppendOptions, captured: CapturedEnd, now: int
) -> str:
    """Validate a request against wider types, then widen the topic. Return the changed columns as text."""
    log = context.log
    value = wider.types.value
    added = ", ".join(
        f"{'.'.join(change.path[1:])} {change.kind}" for change in plan_type_changes(log.types.value, value)
    )
    try:
        list_flat_columns(log.types.key, frames.parse_type(context.spark, format_ddl(value), what="value"))
    except InvalidConfig as error:
        raise InvalidRequest(
            f"Cannot add {added}: {error}", effect=NOTHING_WRITTEN, fix="Rename, cast or drop the column with select."
        ) from error
    require_publishable(log, log.config, value)
    append.validate(wider, request, options, captured.end, now)
    context.prepare_write()
    try:
        if context.types == log.types:
            configure.widen(log, value, now=now)
    except InvalidConfig:
        context.prepare_write()
        if context.types == log.types:
            raise
    context.cached_end = None
    context.prepare_write()
    require_same_settings(log)
    return added
