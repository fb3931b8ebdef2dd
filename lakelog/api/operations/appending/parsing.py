"""Parse the input of an append, and give the topic the columns and types that it needs."""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.topics.configuration import require_publishable
from lakelog.checks.cdc import resolve_changes
from lakelog.checks.known_keys import find_unused_columns, read_known_keys
from lakelog.checks.source_columns import flag_outdated_rows
from lakelog.checks.unapplied_updates import flag_unapplied_updates
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.ingest.columns import list_awaited, list_names
from lakelog.ingest.inputs import fitting, flagged
from lakelog.ingest.inputs.drift import parse_with_drift
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.inputs.variants import describe_variants, list_variants
from lakelog.ingest.messages.moved_keys import order_moved_keys
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.sharing import MustSplit, find_renaming_file, find_widening_file
from lakelog.log import append
from lakelog.log.append import AppendOptions, CapturedEnd, Gate
from lakelog.log.append_conditions import require_same_settings
from lakelog.maintenance import configure
from lakelog.metadata.tail import LogEnd
from lakelog.model.config import INFERRED
from lakelog.model.input_settings import ALL_COLUMNS
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, format_ddl, list_flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import add_fields, advise_on_views, plan_type_changes, widen_column
from lakelog.quality.gate import AppendGate
from lakelog.quality.input_columns import list_input_columns
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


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
    own_flag = flagged.find_own_flag(log, mapping)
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
                mapped = apply_mapping(
                    source, mapping, types, raw=raw, ignore_unknown=ignore_unknown, own_flag=own_flag
                )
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
        has_guessed_types = bool(source.text) if isinstance(source, TabularInput) else not source.states_types
        if has_guessed_types:
            for name in list_awaited(log.types.value, present):
                fitted = fitting.refine_new_column(fitted, name, request.rows)
        if fit and present:
            fitted = fitting.fit_types(fitted, present, lambda trial: parse(trial)[0].rows)
        if fitted != value or (fit and present):
            request, value = parse(fitted)
        request = order_moved_keys(request, log.rule)
        wider = replace(log, types=Types(log.types.key, value))
        if own_flag is not None:
            request = flagged.mark_records(wider, request, mapping, own_flag)
        if gate is not None:
            gate.log = wider
        if isinstance(gate, AppendGate):
            request = gate.bind(request)
    expected = [*list_names("value", log.types.value), *list_awaited(log.types.value, inferred)]
    request = resolve_changes(wider, request)
    new_columns = tuple(name for name in list_names("value", value) if name not in expected)
    request = replace(request, new_columns=new_columns)
    if request.changes is not None or request.offsets:
        request = flag_outdated_rows(log, wider, request, mapping)
        request = flag_unapplied_updates(log, wider, request, mapping)
    return wider, replace(
        request,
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
    rehearse: Callable[[TopicLog, Request, LogEnd], None],
    *,
    fit: bool,
) -> tuple[Request, CapturedEnd]:
    """Map and parse the input. Add and widen the columns that it needs, unless ``rehearse`` rejects its records."""
    # Adding columns changes the log's state, which ``as_of`` forbids.
    policy = context.config.text("unknown.columns") if options.as_of is None else "fail"
    checks_columns = isinstance(options.gate, AppendGate) and options.gate.needs_columns
    if options.is_shared and checks_columns and not isinstance(source, TabularInput):
        raise MustSplit("the suite checks which fields a file has", options.deliveries)
    if options.is_shared and mapping.expressions and isinstance(source, JsonLines):
        with tables.translate_errors(context.name), tables.translate_input_errors():
            renaming = find_renaming_file(source.origin.rows, mapping)
        if renaming:
            raise MustSplit("a file may have renamed a field that the mapping reads", renaming)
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
        advice = advise_on_views(context.types.value, wider.types.value)
        known_variants = list_variants(context.types.value)
        mixed = [name for name in list_variants(wider.types.value) if name not in known_variants]
        added = _add_columns(context, wider, functools.partial(rehearse, wider, request, captured.end), now)
        captured = append.capture_end(context.log, replace(options, epoch=captured.end.epoch), context.cached_end)
        if context.types == wider.types:
            notice = f"Added to the topic under unknown.columns=add: {added}."
            if not is_drift:
                notice = f"To fit the input, the topic now has {added}. See its setting {INFERRED}."
                notice = " ".join([notice, *advice])
            elif request.events:
                notice += (
                    " If the messages have no schemas, a decimal, binary, date or time column is stored undecoded:"
                    " declare a column of that type and fill it with select."
                )
            if mixed and isinstance(source, JsonLines):
                notice += f" {describe_variants(mixed)}"
            return replace(request, warnings={**request.warnings, notice: 0}), captured


def _add_columns(context: TopicContext, wider: TopicLog, check_input: Callable[[], None], now: int) -> str:
    """Check the input against wider types, then widen the topic. Return the changed columns as text."""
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
    check_input()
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
