"""The ordered list of checks that every append takes: with Spark, in bulk, and through the native writer.

`CHECKS`, at the end, has the order. A caller that must skip a check names it in `Checklist.without`. What can be seen
in the input alone, such as an invalid record or a missing column, is found by staging (`ingest.staging`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.checks import (
    adopted_keys,
    erased_native,
    guessed_keys,
    redelivery,
    revivals,
    source_times,
    unversioned_deletes,
)
from lakelog.checks.check import AppendCheck, Attempt, Checklist, Input
from lakelog.checks.dropped_deletes import flag_dropped_deletes
from lakelog.checks.erased_records import ErasureRule
from lakelog.checks.key_updates import flag_unknown_keys
from lakelog.checks.known_keys import CurrentRows
from lakelog.checks.partial import NO_RULES, complete_records
from lakelog.checks.partial_totals import flag_partial_totals
from lakelog.checks.skipped_rows import flag_skipped_rows
from lakelog.checks.soft_deletes import fill_deletes
from lakelog.checks.split_keys import find_split_keys
from lakelog.checks.unsynced_dumps import flag_unsynced_dump
from lakelog.errors import build_needs_spark_error
from lakelog.ingest.inputs.tabular import IS_UPDATE
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.request import Request
from lakelog.ingest.staging.spark import Batch
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.latest.erasure import erased_keys
from lakelog.latest.soft_deletes import find_flag
from lakelog.log.append import AppendOptions
from lakelog.log.ledger import CORRECTION
from lakelog.metadata.tail import LogEnd
from lakelog.model import input_settings
from lakelog.model.changes import UNAVAILABLE
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.hazards import is_reported
from lakelog.model.input_settings import HAZARD_POLICY, SKIP_OLDER
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import HAS_BARRIERS
from lakelog.recovery.revert import correction
from lakelog.storage import tables

if TYPE_CHECKING:
    from lakelog.ingest.values.native_records import Record


def describe_attempt(
    context: TopicContext, given: Input, options: AppendOptions, log: TopicLog, parsed: Request, end: LogEnd, now: int
) -> Attempt:
    """Collect what the checks need to know about records that Spark has parsed into the types of ``log``."""
    return Attempt(
        log=log,
        stored=context.log,
        properties=context.properties,
        end=end,
        erasures=erased_keys.read_erasures(context.log, end, context.properties),
        options=options,
        now=now,
        input=given,
        parsed=parsed,
    )


def _build_erasure_rule(attempt: Attempt) -> ErasureRule:
    return ErasureRule(attempt.stored, attempt.end, attempt.properties, attempt.erasures)


# Stores the time of each change for the history. The native writer does that once it knows each record's file.
SOURCE_TIMES = AppendCheck(
    name="source_times",
    applies=source_times.is_wanted,
    on_records=source_times.date_request,
    natively=lambda attempt, records: {},
)
# Keeps a source's old records of erased keys out, and warns of any other record that brings such a key back.
ERASED_KEYS = AppendCheck(
    name="erased_keys",
    applies=lambda attempt: bool(attempt.erasures) and attempt.options.dump is None,
    on_records=lambda attempt, request: _build_erasure_rule(attempt).apply(request, attempt.options.token),
    on_commit=lambda attempt, current: _build_erasure_rule(attempt).require_current(current),
    natively=lambda attempt, records: erased_native.check_native_records(attempt.log, records, attempt.erasures),
    needs_spark=lambda attempt: "whose source may have old records of erased keys" if attempt.source_token else None,
)
# The same for the differences of a dump. Leaving a row out before the comparison would delete its key.
ERASED_IN_DUMP = AppendCheck(
    name="erased_in_dump",
    applies=lambda attempt: bool(attempt.erasures and attempt.options.dump),
    on_records=lambda attempt, request: _build_erasure_rule(attempt).apply(
        request, attempt.options.token, is_dump=True
    ),
)
# Reports records that undo a sync's delete, because they have the same version.
TIED_DELETES = AppendCheck(
    name="tied_deletes",
    applies=lambda attempt: redelivery.is_checked(attempt.log, attempt.properties),
    on_records=lambda attempt, request: redelivery.flag_redeliveries(
        attempt.stored, request, attempt.end, is_shared=attempt.options.is_shared
    ),
    natively=lambda attempt, records: redelivery.check_native_records(attempt.log, records),
    needs_spark=lambda attempt: "where one file may undo another's delete" if attempt.options.is_shared else None,
)


def _find_adopted_version(attempt: Attempt) -> list[str | None]:
    return adopted_keys.find_newest_version(attempt.log, attempt.properties) or []


def _explain_rejection(attempt: Attempt) -> str | None:
    is_rejecting = attempt.log.config.text(adopted_keys.SETTING) == "reject"
    return f"which has {adopted_keys.SETTING}=reject" if is_rejecting else None


# Reports new keys with an old version, which may have been deleted before the table was adopted.
LATE_KEYS = AppendCheck(
    name="late_keys",
    applies=lambda attempt: bool(_find_adopted_version(attempt)),
    on_records=lambda attempt, request: adopted_keys.flag_late_keys(
        attempt.stored, request, attempt.end, _find_adopted_version(attempt), is_shared=attempt.options.is_shared
    ),
    natively=lambda attempt, records: adopted_keys.check_native_records(
        attempt.log, records, _find_adopted_version(attempt)
    ),
    needs_spark=_explain_rejection,
)
# Reports updates of keys that the topic lacks, which is how AWS DMS sends a changed primary key.
UNKNOWN_KEYS = AppendCheck(
    name="unknown_keys",
    applies=lambda attempt: attempt.parsed is not None and IS_UPDATE in attempt.parsed.rows.columns,
    on_records=flag_unknown_keys,
)


def _flag_skipped_rows(attempt: Attempt, request: Request) -> Request:
    given = attempt.input
    if given.opened is None:
        return request
    return flag_skipped_rows(
        attempt.stored, attempt.log, given.opened, given.mapping, request, attempt.end, attempt.now
    )


# Stops if ``where`` skips the newest row of a live key.
SKIPPED_ROWS = AppendCheck(
    name="skipped_rows", applies=lambda attempt: bool(attempt.input.mapping.where), on_records=_flag_skipped_rows
)


def _has_dropped_deletes(attempt: Attempt) -> bool:
    opened = attempt.input.opened
    has_fewer = isinstance(opened, TransformedInput) and opened.dropped_deletes is not None
    return has_fewer and is_reported(attempt.log.config, input_settings.DROPPED_DELETES)


def _flag_dropped_deletes(attempt: Attempt, request: Request) -> Request:
    assert isinstance(attempt.input.opened, TransformedInput)
    return flag_dropped_deletes(attempt.stored, attempt.input.opened, attempt.input.mapping, request)


# Stops if a key stays live because a transform has dropped its delete.
DROPPED_DELETES = AppendCheck(name="dropped_deletes", applies=_has_dropped_deletes, on_records=_flag_dropped_deletes)


def _flag_unsynced_dump(attempt: Attempt, request: Request) -> Request:
    assert attempt.source_token is not None
    current = CurrentRows(attempt.stored, attempt.log, attempt.end)
    return flag_unsynced_dump(attempt.log, request, current, attempt.source_token)


# Stops a source's file of changes that is a full dump, and lacks live keys.
UNSYNCED_DUMPS = AppendCheck(
    name="unsynced_dumps",
    applies=lambda attempt: attempt.source_token is not None and attempt.source_token.may_be_dump,
    on_records=_flag_unsynced_dump,
)


def _may_replace_totals(attempt: Attempt) -> bool:
    """A dump has all rows of its keys, so its totals are right."""
    is_partial = isinstance(attempt.input.opened, TransformedInput) and attempt.options.dump is None
    return is_partial and is_reported(attempt.log.config, input_settings.PARTIAL_TOTALS)


def _flag_partial_totals(attempt: Attempt, request: Request) -> Request:
    assert isinstance(attempt.input.opened, TransformedInput)
    current = CurrentRows(attempt.stored, attempt.log, attempt.end)
    return flag_partial_totals(attempt.log, attempt.input.opened, request, current)


# Stops if a transform's aggregate or window over one delivery would miss earlier rows.
PARTIAL_TOTALS = AppendCheck(name="partial_totals", applies=_may_replace_totals, on_records=_flag_partial_totals)


def _explain_carrying(attempt: Attempt) -> str | None:
    return next((f"which has {name}" for name in CARRYING_SETTINGS if select_columns(attempt.log, name)), None)


def _needs_completion(attempt: Attempt) -> bool:
    lacks_values = attempt.parsed is not None and UNAVAILABLE in attempt.parsed.events
    return attempt.input.mapping.partial or lacks_values or bool(select_columns(attempt.log, *CARRYING_SETTINGS))


def _complete_records(attempt: Attempt, request: Request) -> Request:
    gate = attempt.options.gate
    with tables.translate_errors(attempt.log.name), tables.translate_input_errors():
        return complete_records(
            attempt.log,
            request,
            CurrentRows(attempt.stored, attempt.log, attempt.end),
            attempt.now,
            ignore_nulls=attempt.input.mapping.ignore_nulls,
            rules=NO_RULES if gate is None else gate.rules,
        )


def carry_columns(context: TopicContext, log: TopicLog, request: Request, end: LogEnd, now: int) -> Request:
    """Apply only the `CARRYING_SETTINGS`, for a rewrite that skips `COMPLETION` because its rows are complete."""
    if not select_columns(log, *CARRYING_SETTINGS):
        return request
    with tables.translate_errors(log.name), tables.translate_input_errors():
        return complete_records(log, request, CurrentRows(context.log, log, end), now, ignore_nulls=False)


# Fills in partial updates, and the columns that keep their values, from the current rows.
COMPLETION = AppendCheck(
    name="completion",
    applies=_needs_completion,
    on_records=_complete_records,
    needs_spark=_explain_carrying,
    pins_log=True,
)


def _call_rewrite(attempt: Attempt, request: Request) -> Request:
    rewrite = attempt.input.rewrite
    return request if rewrite is None else rewrite(attempt.log, request, attempt.end, attempt.now)


# The place of the caller's own step. Here a sync replaces its dump with the differences.
REWRITE = AppendCheck(
    name="rewrite",
    applies=lambda attempt: attempt.input.rewrite is not None,
    on_records=_call_rewrite,
    pins_log=True,
)


def _may_be_correction(attempt: Attempt) -> bool:
    token = attempt.source_token
    # A direct sync states what the table is now.
    may_correct = attempt.options.dump is None if token is None else token.compared == CORRECTION
    return may_correct and bool(attempt.input.paths)


def _keep_later_loads(attempt: Attempt, request: Request) -> Request:
    log = attempt.log
    # A writer that names the epoch knows of the revert.
    is_new = attempt.source_token is None and attempt.options.epoch is not None
    found = correction.find_correction(log, attempt.end, attempt.input.paths, attempt.source_token, is_new=is_new)
    if found is None:
        return request
    with tables.translate_errors(log.name), tables.translate_input_errors():
        current = CurrentRows(attempt.stored, log, attempt.end)
        return correction.take_place(log, request, found, current, attempt.end, attempt.now)


# Gives a corrected or late file its place in the order of loads, so that it does not undo later ones.
CORRECTED_FILES = AppendCheck(
    name="corrected_files",
    applies=_may_be_correction,
    on_records=_keep_later_loads,
    pins_log=True,
)


def _may_be_redelivered(attempt: Attempt) -> bool:
    """Return whether `revivals` applies. A dump or a direct append says that its keys exist, so it is not checked."""
    is_from_source = attempt.source_token is not None or (attempt.parsed is not None and attempt.parsed.offsets)
    return is_from_source and attempt.options.dump is None and revivals.is_wanted(attempt.log)


def _leave_barriers_to_spark(attempt: Attempt, records: Sequence[Record]) -> dict[str, int]:
    """Raise NEEDS_SPARK if a source's records may follow a delete without a version."""
    may_have_barriers = HAS_BARRIERS in attempt.properties or any(record.tombstone for record in records)
    if may_have_barriers and _may_be_redelivered(attempt):
        raise build_needs_spark_error("Comparing records with the rows of deleted keys", attempt.log.root)
    return {}


# Leaves out a source's records that are not newer than their key's deleted row.
OLDER_RECORDS = AppendCheck(
    name="older_records",
    applies=lambda attempt: attempt.log.config.flag(SKIP_OLDER) and _may_be_redelivered(attempt),
    on_records=lambda attempt, request: revivals.skip_older_records(
        attempt.stored, request, attempt.end, is_shared=attempt.options.is_shared
    ),
    natively=_leave_barriers_to_spark,
    pins_log=True,
)


def _fill_deletes(attempt: Attempt, request: Request) -> Request:
    gate = attempt.options.gate
    with tables.translate_errors(attempt.log.name), tables.translate_input_errors():
        return fill_deletes(
            attempt.log,
            request,
            CurrentRows(attempt.stored, attempt.log, attempt.end),
            attempt.now,
            rules=NO_RULES if gate is None else gate.rules,
        )


def _leave_deletes_to_spark(attempt: Attempt, records: Sequence[Record]) -> dict[str, int]:
    if any(record.tombstone for record in records):
        raise build_needs_spark_error("Giving a soft delete the values of its row", attempt.log.root)
    return {}


# Gives each tombstone the last values of its key. It follows every check that adds or removes records.
SOFT_DELETES = AppendCheck(
    name="soft_deletes",
    applies=lambda attempt: find_flag(attempt.log) is not None,
    on_records=_fill_deletes,
    natively=_leave_deletes_to_spark,
    pins_log=True,
)


def _guards_deleted_keys(attempt: Attempt) -> bool:
    """A topic that rejects hazards also guards the keys that were deleted directly."""
    return _may_be_redelivered(attempt) or attempt.log.config.text(HAZARD_POLICY) == "fail"


def _flag_revivals(attempt: Attempt, batch: Batch) -> dict[str, int]:
    log = attempt.stored
    warnings = {}
    had_barriers = HAS_BARRIERS in attempt.properties
    opened = attempt.input.opened
    # A key that is back in a table of current rows is live, whatever its version.
    is_doubtful = _may_be_redelivered(attempt) and not (isinstance(opened, TransformedInput) and opened.is_current)
    has_barriers = log.rule.barriers and batch.unversioned_deletes > 0
    if (had_barriers or has_barriers) and is_doubtful and not log.config.flag(SKIP_OLDER):
        warnings = revivals.check_batch(log, batch, attempt.end, is_shared=attempt.options.is_shared)
    if has_barriers and not had_barriers:
        redelivery.enable_check(log, HAS_BARRIERS)
    return warnings


def _mark_barriers(attempt: Attempt, records: Sequence[Record]) -> dict[str, str]:
    if HAS_BARRIERS in attempt.properties or not revivals.is_wanted(attempt.log):
        return {}
    has_barriers = any(revivals.is_barrier(attempt.log.rule, record) for record in records)
    return {HAS_BARRIERS: "true"} if has_barriers else {}


# Reports those records if the topic does not leave them out.
REVIVED_KEYS = AppendCheck(
    name="revived_keys",
    applies=_guards_deleted_keys,
    on_batch=_flag_revivals,
    natively=_leave_barriers_to_spark,
    new_properties=_mark_barriers,
)
# Stops if a delete loses because it has no version.
UNVERSIONED_DELETES = AppendCheck(
    name="unversioned_deletes",
    applies=lambda attempt: unversioned_deletes.is_wanted(attempt.log),
    on_batch=lambda attempt, batch: unversioned_deletes.check_batch(attempt.stored, attempt.log, batch),
    natively=lambda attempt, records: unversioned_deletes.check_native_records(attempt.log, records),
)


def _may_split_keys(attempt: Attempt) -> bool:
    opened = attempt.input.opened
    keeps_partitions = isinstance(opened, KafkaRecords) and opened.partitioned
    return keeps_partitions and attempt.log.partitions > 1 and attempt.log.config.text(HAZARD_POLICY) != "ignore"


# Warns if a stream that keeps Kafka's partitions has one key in two of them.
SPLIT_KEYS = AppendCheck(
    name="split_keys",
    applies=_may_split_keys,
    on_batch=lambda attempt, batch: find_split_keys(attempt.stored, batch, attempt.end),
)
# Stops at a file with several rows for a key that ``init`` has guessed.
GUESSED_KEYS = AppendCheck(
    name="guessed_keys",
    applies=guessed_keys.is_checked,
    on_batch=guessed_keys.check_batch,
    natively=guessed_keys.leave_repeats_to_spark,
)

CHECKS = Checklist(
    (
        DROPPED_DELETES,
        PARTIAL_TOTALS,
        SOURCE_TIMES,
        ERASED_KEYS,
        TIED_DELETES,
        LATE_KEYS,
        UNKNOWN_KEYS,
        SKIPPED_ROWS,
        UNSYNCED_DUMPS,
        COMPLETION,
        REWRITE,
        CORRECTED_FILES,
        OLDER_RECORDS,
        ERASED_IN_DUMP,
        SOFT_DELETES,
        REVIVED_KEYS,
        UNVERSIONED_DELETES,
        SPLIT_KEYS,
        GUESSED_KEYS,
    )
)
# For rows that state what the table is to hold: a dump, an adopted table's own rows, or requeued records. The skipped
# checks would take them for changes that arrive late or incomplete.
STATED_ROW_CHECKS = CHECKS.without(TIED_DELETES, LATE_KEYS, UNKNOWN_KEYS, SKIPPED_ROWS, COMPLETION)
# For records that copy the rows of a table, which also says whether a deleted row is still there.
COPIED_ROW_CHECKS = STATED_ROW_CHECKS.without(SOFT_DELETES)
